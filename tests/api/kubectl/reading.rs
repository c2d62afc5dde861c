//! Commands that only read.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::{PATIENCE, Shell, WEB};

pub fn read_commands_show_existing_objects(shell: &Shell) {
    shell.reads("apply -f -", WEB, "deployment.apps/web created|service/web created|configmap/settings created");
    shell.does(&[
        ("rollout status deployment/web --timeout=60s", "successfully rolled out"),
        ("wait deployment/web --for=condition=Available --timeout=60s", "condition met"),
        ("wait deployment/web --for=jsonpath={.status.readyReplicas}=2 --timeout=60s", "condition met"),
        ("get deploy,svc,cm", "deployment.apps/web|service/web|configmap/settings"),
        ("get all", "pod/web-|service/web|deployment.apps/web|replicaset.apps/web-"),
        ("get deployment web", "2/2"),
        ("get pods --sort-by=.metadata.name", "web-"),
        ("get pods --sort-by=.metadata.creationTimestamp -o wide", "NODE|node-"),
        ("get pods --chunk-size=1", "web-"),
        ("get pods -l app=web --show-labels", "LABELS|app=web"),
        ("get pods -L app", "APP"),
        ("get pods -A --field-selector=status.phase=Running", "NAMESPACE|Running"),
        ("get deployment web --subresource=scale -o jsonpath={.kind}", "=Scale"),
        ("get deployment web --subresource=scale", "DESIRED|AVAILABLE"),
        ("get nodes -o wide", "INTERNAL-IP|CONTAINER-RUNTIME|127.0.0.11|Ready"),
        ("get namespaces", "default|kube-system|kube-public|kube-node-lease|Active"),
        ("describe deployment web", "RollingUpdate|ScalingReplicaSet|Available"),
        ("describe service web", "IP Family Policy|Endpoints:"),
        ("describe pods -l app=web", "Containers:|Ready|Scheduled"),
        ("describe configmap settings", "colour|blue"),
        ("describe namespace NS", "Active|No resource quota"),
        ("describe node node-1", "Capacity|Allocatable|KubeletReady"),
        ("explain deployment.spec.strategy", "rollingUpdate"),
        ("explain deployment.spec.replicas", "FIELD: replicas <integer>"),
        ("explain pods --recursive", "containers|ephemeralContainers"),
        ("explain cronjob.spec.schedule --api-version=batch/v1", "schedule <string>"),
        // The only command that still reads version 2 of OpenAPI.
        ("explain pod.spec.containers --output=plaintext-openapiv2", "RESOURCE: containers <[]Object>|livenessProbe"),
        ("events", "ScalingReplicaSet"),
        ("events --for deployment/web --types=Normal", "Scaled up replica set"),
        ("api-resources", "deployments|deploy|apps/v1|configmaps|cm|leases"),
        ("api-resources --namespaced=true --verbs=list,get -o name", "deployments.apps|pods|configmaps"),
        ("api-resources --api-group=apps -o wide", "deploy|CATEGORIES|all"),
        ("api-versions", "apps/v1|batch/v1|rbac.authorization.k8s.io/v1"),
        ("cluster-info", "control plane"),
        ("cluster-info dump --namespaces=NS", "DaemonSetList|START logs for container main|started"),
        ("version", "Server Version: v1.37.0+barque"),
        ("version -o json", "serverVersion|+barque"),
        ("auth can-i create pods", "=yes"),
        ("auth can-i --list", "Resources|[*]"),
        ("auth whoami", "system:masters"),
        ("get --raw /livez", "=ok"),
        ("get --raw /metrics", "apiserver_request_total"),
        ("get --raw /openid/v1/jwks", "ES256"),
    ]);
    shell.refuses("get pods none", "", "Error from server (NotFound): pods \"none\" not found");
    shell.refuses("get nonsense", "", "the server doesn't have a resource type");
    shell.until("top node node-1", "MEMORY(bytes)|Mi");
    // Simulated containers have no usage.
    shell.refuses("top pods", "", "metrics not available yet");
    every_output(shell);

    let mut watching = shell.starts("get configmaps --watch");
    watching.says("settings");
    shell.does(&[("create configmap seen", "created")]);
    watching.says("seen");
    let mut proxy = shell.starts("proxy --port=0");
    let line = proxy.says("Starting to serve on");
    let address = line.trim().rsplit(' ').next().expect("an address");
    let mut stream = TcpStream::connect(address).expect("kubectl listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a time limit");
    let request =
        format!("GET /api/v1/namespaces/{}/configmaps/seen HTTP/1.0\r\nHost: localhost\r\n\r\n", shell.namespace);
    stream.write_all(request.as_bytes()).expect("it is sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    assert!(answer.contains("200 OK") && answer.contains("\"ConfigMap\""), "{answer}");
}

fn every_output(shell: &Shell) {
    let file = |name: &str, text: &str| {
        let path = shell.folder.join(name);
        std::fs::write(&path, text).expect("a file");
        path.display().to_string()
    };
    let columns = file("columns", "CALLED WANTED\n.metadata.name .spec.replicas\n");
    let (path, template) = (file("path", "{.spec.replicas}"), file("template", "{{.spec.replicas}}"));
    let columns = format!("custom-columns-file={columns}");
    let (path, template) = (format!("jsonpath-file={path}"), format!("go-template-file={template}"));
    for (output, words) in [
        ("yaml", "kind: Deployment|replicas: 2"),
        ("json", "\"kind\": \"Deployment\""),
        ("name", "=deployment.apps/web"),
        ("wide", "CONTAINERS|IMAGES|SELECTOR|web:1"),
        ("jsonpath={.spec.replicas}", "=2"),
        ("jsonpath-as-json={.metadata.name}", "[|\"web\""),
        (path.as_str(), "=2"),
        ("custom-columns=CALLED:.metadata.name,WANTED:.spec.replicas", "CALLED|WANTED|web"),
        (columns.as_str(), "CALLED|WANTED|web"),
        ("go-template={{.metadata.name}}", "=web"),
        (template.as_str(), "=2"),
    ] {
        shell.reads(&format!("get deployment web -o {output}"), "", words);
    }
    // Younger than the other client.
    if shell.client == "kubectl-1.37" {
        shell.reads("get deployment web -o kyaml", "", "kind: \"Deployment\",|replicas: 2,");
    }
}
