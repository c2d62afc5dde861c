//! Commands that create, change and delete objects.

use std::os::unix::fs::PermissionsExt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use identity::KeyRequest;

use super::{Shell, WEB};

pub fn objects_are_created_and_modified(shell: &Shell) {
    let dir = shell.folder;
    let file = client::Kubeconfig::load(&shell.cluster.kubeconfig()).expect("a kubeconfig");
    let credential = file.credential.expect("a credential");
    let (certificate, key) = (dir.join("tls.crt"), dir.join("tls.key"));
    std::fs::write(&certificate, credential.certificate_pem()).expect("it is written");
    std::fs::write(&key, credential.key_pem()).expect("it is written");
    let tls = format!("create secret tls pair --cert={} --key={}", certificate.display(), key.display());
    shell.does(&[
        ("create configmap settings --from-literal=colour=blue", "configmap/settings created"),
        ("create secret generic plain --from-literal=a=1", "secret/plain created"),
        (
            "create secret docker-registry login --docker-server=r --docker-username=u --docker-password=p",
            "secret/login created",
        ),
        (&tls, "secret/pair created"),
        ("create service clusterip inner --tcp=80:8080", "service/inner created"),
        ("create service nodeport outer --tcp=80", "service/outer created"),
        ("create service loadbalancer wide --tcp=80", "service/wide created"),
        ("create service externalname other --external-name=a.example.com", "service/other created"),
        ("create deployment web --image=web:1 --replicas=0 --port=80", "deployment.apps/web created"),
        ("create cronjob often --image=web:1 --schedule='*/5 * * * *' -- true", "cronjob.batch/often created"),
        ("create job once --image=web:1 -- true", "job.batch/once created"),
        ("create job now --from=cronjob/often", "job.batch/now created"),
        ("create ingress way --rule=a.example.com/path=inner:80", "ingress.networking.k8s.io/way created"),
        ("create quota many --hard=secrets=100", "resourcequota/many created"),
        (
            "create poddisruptionbudget some --min-available=1 --selector=app=web",
            "poddisruptionbudget.policy/some created",
        ),
        ("create serviceaccount robot", "serviceaccount/robot created"),
        ("create token robot --duration=10m", "eyJ"),
        ("create role reader --verb=get,list --resource=pods", "role.rbac.authorization.k8s.io/reader created"),
        (
            "create rolebinding readers --role=reader --user=ann",
            "rolebinding.rbac.authorization.k8s.io/readers created",
        ),
        ("create clusterrole of-NS --verb=get --resource=nodes", "clusterrole.rbac.authorization.k8s.io/of-"),
        ("create clusterrolebinding of-NS --clusterrole=of-NS --serviceaccount=NS:robot", "created"),
        ("create priorityclass of-NS --value=10 --description=d", "created"),
        ("create deployment tried --image=web:1 --dry-run=server -o name", "=deployment.apps/tried"),
        ("set image deployment/web web=web:2", "image updated"),
        ("set env deployment/web A=1", "env updated"),
        ("set resources deployment/web --limits=cpu=1,memory=64Mi", "resource requirements updated"),
        ("set serviceaccount deployment/web robot", "serviceaccount updated"),
        ("set selector service inner app=web", "selector updated"),
        ("set subject rolebinding readers --user=bob", "subjects updated"),
        ("label configmap settings tier=front", "labeled"),
        ("label configmap settings tier-", "unlabeled"),
        ("annotate configmap settings note=hello", "annotated"),
        ("get configmap -l tier!=front,note -o name", "="),
        (r#"patch configmap settings --type=merge -p '{"data":{"colour":"red"}}'"#, "patched"),
        (r#"patch configmap settings --type=merge -p '{"data":{"colour":"red"}}'"#, "patched (no change)"),
        (
            r#"patch configmap settings --type=json -p '[{"op":"replace","path":"/data/colour","value":"green"}]'"#,
            "patched",
        ),
        ("get configmap settings -o jsonpath={.data.colour}", "=green"),
        ("get secret plain -o jsonpath={.data.a}", "=MQ=="),
        (
            r#"patch deployment web -p '{"spec":{"template":{"spec":{"containers":[{"name":"web","tty":true}]}}}}'"#,
            "patched",
        ),
        (r#"patch deployment web --subresource=scale --type=merge -p '{"spec":{"replicas":0}}'"#, "patched"),
        ("expose deployment web --port=80 --name=exposed", "service/exposed exposed"),
        ("autoscale deployment web --min=1 --max=3", "autoscaled"),
        ("scale deployment web --current-replicas=0 --replicas=1", "scaled"),
        ("run one --image=web:1 --restart=Never --labels=a=b", "pod/one created"),
        ("wait pod/one --for=condition=Ready --timeout=60s", "condition met"),
        ("get deployment web -o jsonpath={.spec.template.spec.containers[0]}", "web:2|\"A\"|64Mi|\"tty\":true"),
    ]);
    shell.settle();
    shell.does(&[
        ("describe cronjob often", "Schedule:|*/5 * * * *"),
        ("describe job once", "Completions:|Pods Statuses:"),
        ("describe ingress way", "Rules:|a.example.com|/path|inner:80"),
        ("describe quota many", "Resource|Used|Hard|secrets"),
        ("describe poddisruptionbudget some", "Min available:|app=web"),
        ("describe horizontalpodautoscaler web", "Deployment/web|Min replicas:"),
        ("describe secret plain", "Opaque|1 bytes"),
        ("describe role reader", "PolicyRule:|pods|[get list]"),
        ("describe rolebinding readers", "Subjects:|ann|bob"),
        ("delete configmap settings", "configmap \"settings\" deleted"),
        ("delete pods -l a=b --now", "pod \"one\""),
        ("delete deployment web --cascade=orphan", "deleted"),
        ("get replicasets -l app=web -o name", "replicaset.apps/web-"),
        ("delete replicasets -l app=web", "deleted"),
        ("delete jobs,cronjobs --all", "\"once\"|\"now\"|\"often\""),
        ("delete service inner outer wide other exposed --wait=false", "\"exposed\""),
    ]);
    shell.refuses("create deployment tried", "", "required flag(s) \"image\" not set");
    shell.refuses("get deployment tried", "", "NotFound");
    shell.refuses("create quota many", "", "resourcequotas \"many\" already exists");
    shell.refuses("create configmap a -n nowhere", "", "namespaces \"nowhere\" not found");
    let stale = "apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: robot, resourceVersion: \"1\"}\n";
    shell.refuses("replace -f -", stale, "Conflict|please apply your changes to the latest version and try again");

    // Whoever asks for a certificate gets what somebody else decides.
    for (name, decision, condition) in [("good", "approve", "Approved"), ("bad", "deny", "Denied")] {
        let request = KeyRequest::generate("ann").expect("a key");
        let request = STANDARD.encode(request.request_pem());
        let object = format!(
            "apiVersion: certificates.k8s.io/v1\nkind: CertificateSigningRequest\nmetadata: {{name: {name}-{0}}}\nspec:\n  request: {request}\n  \
             signerName: kubernetes.io/kube-apiserver-client\n  usages: [client auth]\n",
            shell.namespace
        );
        shell.reads("create -f -", &object, "created");
        shell.does(&[
            (&format!("certificate {decision} {name}-NS"), if decision == "approve" { "approved" } else { "denied" }),
            (&format!("get csr {name}-NS"), condition),
        ]);
    }
    // This command looks for the namespace that the object itself names.
    let role = format!(
        "apiVersion: rbac.authorization.k8s.io/v1\nkind: Role\nmetadata: {{name: reader, namespace: {}}}\n\
         rules: [{{apiGroups: [\"\"], resources: [services], verbs: [get]}}]\n",
        shell.namespace
    );
    shell.reads("auth reconcile -f -", &role, "reconciled");
    shell.does(&[("delete namespace NS --timeout=60s", "deleted")]);
    shell.refuses("get namespace NS", "", "NotFound");
}

pub fn manifests_are_applied_compared_and_edited(shell: &Shell) {
    let map = |name: &str, colour: &str| {
        let labelled = format!("{{name: {name}, labels: {{set: one}}}}");
        format!("---\napiVersion: v1\nkind: ConfigMap\nmetadata: {labelled}\ndata: {{colour: {colour}}}\n")
    };
    let both = map("a", "blue") + &map("b", "blue");
    shell.reads("apply -f -", &both, "configmap/a created|configmap/b created");
    shell.reads("apply -f -", &both, "configmap/a unchanged|configmap/b unchanged");
    shell.reads("diff -f -", &both, "=");
    shell.refuses("diff -f -", &map("a", "green"), "-  colour: blue|+  colour: green");
    shell.reads("apply --dry-run=server -f -", &map("a", "green"), "configured (server dry run)");
    shell.reads("apply --prune -l set=one -f -", &map("a", "green"), "configmap/a configured|configmap/b pruned");
    shell.refuses("get configmap b", "", "NotFound");
    shell.reads("apply view-last-applied configmap a", "", "colour: green");
    shell.reads("apply --server-side -f -", &map("a", "green"), "configmap/a serverside-applied");
    shell.refuses("apply --server-side --field-manager=other -f -", &map("a", "red"), "conflict|.data.colour");
    shell.reads(
        "apply --server-side --field-manager=other --force-conflicts -f -",
        &map("a", "red"),
        "serverside-applied",
    );
    shell.reads("replace -f -", &map("a", "white"), "configmap/a replaced");
    shell.reads("replace --force -f -", &map("a", "blue"), "configmap/a");
    let strict = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndatta: {a: b}\n";
    shell.refuses("apply -f -", strict, "unknown field \"datta\"");

    deployments_are_applied(shell);

    let editor = shell.folder.join("editor");
    std::fs::write(&editor, "#!/bin/sh\nsed -i 's/colour: blue/colour: black/' \"$1\"\n").expect("an editor");
    let mode = PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&editor, mode).expect("an editor that runs");
    shell.does(&[
        ("edit configmap a", "configmap/a edited"),
        ("get configmap a -o jsonpath={.data.colour}", "=black"),
        ("edit configmap a", "Edit cancelled, no changes made"),
    ]);

    let folder = shell.folder.join("kustomized");
    std::fs::create_dir_all(&folder).expect("a folder");
    std::fs::write(folder.join("map.yaml"), map("k", "blue")).expect("a resource");
    std::fs::write(folder.join("kustomization.yaml"), "namePrefix: my-\nresources: [map.yaml]\n")
        .expect("a kustomization");
    let folder = folder.display();
    shell.does(&[
        (&format!("kustomize {folder}"), "name: my-k"),
        (&format!("apply -k {folder}"), "configmap/my-k created"),
        (&format!("get -k {folder}"), "my-k"),
        (&format!("delete -k {folder}"), "deleted"),
    ]);
}

/// What a manifest no longer names is gone, and who else writes a field is told of its owner.
fn deployments_are_applied(shell: &Shell) {
    let fewer = WEB.replace("replicas: 2", "replicas: 1").replace(", ports: [{containerPort: 80}]", "");
    let generation = "get deployment web -o jsonpath={.metadata.generation}";
    let replicas = "get deployment web -o jsonpath={.spec.replicas}";
    shell.reads("apply -f -", WEB, "deployment.apps/web created|service/web created");
    shell.reads("apply -f -", WEB, "deployment.apps/web unchanged|service/web unchanged");
    shell.does(&[(generation, "=1")]);
    shell.reads("apply -f -", &fewer, "deployment.apps/web configured");
    shell
        .does(&[(generation, "=2"), ("get deployment web -o jsonpath={.spec.template.spec.containers[0].ports}", "=")]);
    shell.reads("diff -f -", &fewer, "=");
    shell.reads("apply --dry-run=server -f -", WEB, "deployment.apps/web configured (server dry run)");
    shell.does(&[(replicas, "=1")]);
    shell.refuses("apply --server-side --field-manager=other -f -", WEB, "conflict|.spec.replicas");
    shell.reads("apply --server-side --field-manager=other --force-conflicts -f -", WEB, "serverside-applied");
    shell.does(&[(replicas, "=2")]);
}
