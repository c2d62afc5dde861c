//! The targets of the Prometheus chart, scraped from a pod of a local cluster.

use std::net::{IpAddr, SocketAddr};
use std::process::Command;

use harness::Error;
use serde_json::{Value, json};
use testkit::require;

use super::pod::{Pod, page};
use super::{Api, NAMESPACE, SHAPE, Site, server, service};

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn socket(address: &Value, port: &Value) -> SocketAddr {
    let text = format!("{}:{port}", address.as_str().unwrap_or_default());
    text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// What Prometheus' role `node` finds: the InternalIP of each node, with the agent's port.
fn node_targets(site: &Site) -> Vec<SocketAddr> {
    let target = |node: &Value| {
        let status = &node["status"];
        let internal: Vec<&Value> = list(&status["addresses"]).iter().filter(|it| it["type"] == "InternalIP").collect();
        assert_eq!(internal.len(), 1, "scripts select the address by its type: {status}");
        socket(&internal[0]["address"], &status["daemonEndpoints"]["kubeletEndpoint"]["Port"])
    };
    list(&site.get("nodes")["items"]).iter().map(target).collect()
}

/// What its role `endpointslice` finds for the Service `kubernetes`.
fn api_targets(site: &Site) -> Vec<SocketAddr> {
    let slices = site.get("endpointslices --all-namespaces -l kubernetes.io/service-name=kubernetes");
    let targets = list(&slices["items"]).iter().flat_map(|slice| {
        list(&slice["endpoints"]).iter().map(move |it| socket(&it["addresses"][0], &slice["ports"][0]["port"]))
    });
    targets.collect()
}

/// Waits until a GET from the pod has this status code and contains `words`; returns the body.
fn scrape(site: &Site, pod: &Pod, options: &[&str], url: &str, (code, words): (&str, &str)) -> String {
    site.eventually(&format!("{code} from {url}"), || {
        let text = pod.curl(&[options, &["--write-out", "%{http_code}", url]].concat())?;
        if text.ends_with(code) && text.contains(words) { Ok(Some(text)) } else { Err(Error::Answer(text)) }
    })
}

#[test]
fn a_pod_scrapes_every_node_and_master() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    site.kubectl("create serviceaccount scraper");
    let metadata = json!({"name": "scraper"});
    site.apply(&json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": metadata,
    "rules": [
        {"verbs": ["get"], "apiGroups": [""], "resources": ["nodes/metrics", "nodes/stats"]},
        {"verbs": ["get"], "nonResourceURLs": ["/metrics"]},
    ]}));
    site.kubectl(&format!(
        "create clusterrolebinding scraper --clusterrole=scraper --serviceaccount={NAMESPACE}:scraper"
    ));
    let bearer = |account| format!("Authorization: Bearer {}", site.kubectl(&format!("create token {account}")).trim());
    let (allowed, other) = (bearer("scraper"), bearer("default"));
    let pod = &site.web[0];

    // The chart does not verify the certificates of nodes.
    let nodes = node_targets(&site);
    assert_eq!(nodes.len(), usize::from(SHAPE.nodes));
    for (number, node) in (1..).zip(&nodes) {
        let name = format!("kubelet_node_name{{node=\"node-{number}\"}} 1");
        for (path, words) in [
            ("/metrics", name.as_str()),
            ("/metrics/cadvisor", "container_memory_working_set_bytes"),
            ("/metrics/resource", "node_cpu_usage_seconds_total"),
            ("/stats/summary", "nodeName"),
        ] {
            scrape(&site, pod, &["--insecure", "--header", &allowed], &format!("https://{node}{path}"), ("200", words));
        }
    }
    for (header, path, answer) in [
        ("Accept: */*", "/metrics", ("401", "")),
        ("Authorization: Bearer unknown", "/metrics", ("401", "")),
        (other.as_str(), "/metrics", ("403", "nodes/metrics")),
        (allowed.as_str(), "/pods", ("403", "use the API server")),
    ] {
        let url = format!("https://{}{path}", nodes[0]);
        scrape(&site, pod, &["--insecure", "--http1.1", "--header", header], &url, answer);
    }

    // It verifies those of API servers, by their addresses. Each target is another master: only one of them leads.
    let masters = site.eventually("all masters as endpoints", || {
        Ok(Some(api_targets(&site)).filter(|found| found.len() == usize::from(SHAPE.masters)))
    });
    site.eventually("exactly one leader among the targets", || {
        let is_leader = |master: &&SocketAddr| {
            let url = format!("https://{master}/metrics");
            let text = scrape(&site, pod, &["--header", &allowed], &url, ("200", "barque_raft_leader "));
            text.contains("\nbarque_raft_leader 1\n")
        };
        Ok((masters.iter().filter(is_leader).count() == 1).then_some(()))
    });

    // Clients with a source address outside the cluster, as other machines have, are turned away.
    let reaches = |source: IpAddr| {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--insecure", "--noproxy", "*", "--max-time", "10", "--interface", &source.to_string()]);
        curl.arg(format!("https://{}/metrics", nodes[0])).output().expect("curl").status.success()
    };
    assert_eq!([nodes[0].ip(), [127, 0, 0, 1].into()].map(reaches), [true, false]);
}

/// The chart's node exporter is such a pod.
#[test]
fn a_pod_reaches_another_nodes_host_network_and_host_ports_at_its_host_ip() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    let [port, host_port] = base::ports::for_process().expect("free ports");
    let (client, node) = (&site.web[0], &site.web[1].node);
    let exporter = json!({
        "name": "main", "image": harness::IMAGE,
        "command": ["sh", "-c", format!("echo page > /tmp/index.html; exec httpd -f -p $HOST_IP:{port} -h /tmp")],
        "env": [{"name": "HOST_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}}],
        "readinessProbe": {"httpGet": {"port": port}, "periodSeconds": 1},
    });
    let mut published = server();
    published["ports"] = json!([{"containerPort": 8080, "hostPort": host_port}]);
    let pods = [("exporter", exporter, true, "podIP", port), ("published", published, false, "hostIP", host_port)];
    for (name, container, host_network, ..) in &pods {
        site.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
            "nodeName": node, "hostNetwork": host_network, "terminationGracePeriodSeconds": 1, "containers": [container],
        }}));
    }
    site.kubectl("wait --for=condition=Ready pod/exporter pod/published --timeout=60s");
    site.kubectl("label pod exporter app=exporter");
    site.apply(&service(
        "exporter",
        json!({"selector": {"app": "exporter"}, "ports": [{"port": 80, "targetPort": port}]}),
    ));
    let addresses =
        pods.map(|(name, _, _, field, port)| socket(&site.get(&format!("pod {name}"))["status"][field], &json!(port)));
    for address in addresses.into_iter().chain([site.service("exporter", 80)]) {
        let found = site.eventually(&format!("a page from {address}"), || {
            client.within(|| page(address, "/index.html")).map(Some).map_err(Error::system("read the page"))
        });
        assert_eq!(found.trim(), "page");
    }
    site.kubectl("delete pod/exporter pod/published service/exporter --wait=false");
}
