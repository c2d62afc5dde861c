//! The network of real pods: Services, names and the API from every node, through rolling updates, and while masters and
//! agents die.

mod charts;
mod custom_dns;
mod dashboard;
mod deaths;
mod encryption;
mod entrances;
mod faults;
mod ingress;
mod ingress_updates;
mod isolation;
mod machines;
mod names;
mod pod;
mod restarts;
mod scraping;
mod services;
mod updates;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use harness::{Cluster, Error, IMAGE, Shape};
use serde_json::{Value, json};
use testkit::PATIENCE;

use pod::Pod;

/// The program.
const BARQUE: &str = env!("CARGO_BIN_EXE_barque");
const SHAPE: Shape = Shape { masters: 3, nodes: 3, runtime: "docker" };
/// The namespace of all pods and Services here.
const NAMESPACE: &str = "net";

/// Serves `/`, and at `/cgi-bin/who` the pod's name and the address of the client that it sees. When it is told to end, it closes
/// its listener and finishes what is open.
const SERVER: &str = r#"mkdir -p /site/cgi-bin
cat > /site/cgi-bin/who <<'END'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
echo "`hostname` $REMOTE_ADDR"
END
busybox chmod 755 /site/cgi-bin/who
echo page > /site/index.html
trap 'kill $server' TERM
httpd -f -p 8080 -h /site & server=$!
wait
while busybox pidof httpd > /dev/null; do busybox usleep 20000; done"#;

/// A cluster as kubectl shows it.
trait Api {
    /// Runs kubectl and returns what it printed.
    fn run_kubectl(&self, arguments: &[&str]) -> Result<String, Error>;

    /// The same in the namespace of the tests, where it must succeed.
    fn kubectl(&self, line: &str) -> String {
        let arguments: Vec<&str> = ["-n", NAMESPACE].into_iter().chain(line.split(' ')).collect();
        self.run_kubectl(&arguments).unwrap_or_else(|error| panic!("{error}"))
    }

    fn apply(&self, object: &Value) {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("object.json");
        std::fs::write(&path, object.to_string()).expect("a file");
        // By default kubectl parses the OpenAPI document again for each object that exists, as those of the shared site do.
        self.kubectl(&format!("apply --openapi-patch=false -f {}", path.display()));
    }

    /// An object or a list of them.
    fn get(&self, what: &str) -> Value {
        serde_json::from_str(&self.kubectl(&format!("get {what} -o json"))).expect("JSON")
    }

    /// The pods with a label that are not about to end.
    fn pods(&self, label: &str) -> Vec<Pod> {
        let list = self.get(&format!("pods -l {label}"));
        let pods = list["items"].as_array().expect("a list").iter();
        let staying = pods.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
        staying.map(|pod| Pod::read(pod).unwrap_or_else(|error| panic!("{error}"))).collect()
    }

    /// A port at a Service's cluster IP.
    fn service(&self, name: &str, port: u16) -> SocketAddr {
        let object = self.get(&format!("service {name}"));
        let address: IpAddr = object["spec"]["clusterIP"].as_str().and_then(|ip| ip.parse().ok()).expect("an address");
        (address, port).into()
    }

    /// Waits until `look` finds something.
    fn eventually<T>(&self, what: &str, look: impl Fn() -> Result<Option<T>, Error>) -> T {
        harness::wait_blocking(what, PATIENCE, look).unwrap_or_else(|error| panic!("{error}"))
    }
}

/// A cluster with a web server on every node and Services in front of them.
struct Site {
    cluster: Cluster,
    /// The web servers, which are the clients, too.
    web: Vec<Pod>,
}

impl Site {
    /// The site of all tests that leave the cluster's processes alone; `None` where pods cannot have a network.
    ///
    /// Only this site may have node ports: all local clusters use the same loopback addresses, and allocate independently.
    fn shared() -> Option<Self> {
        Self::start(|binary, shape| Cluster::shared(binary, shape, "network"), "NodePort")
    }

    /// A site for a test in which processes fail; `None` where pods cannot have a network.
    fn own() -> Option<Self> {
        let site = Self::start(Cluster::for_failover, "ClusterIP")?;
        let ports = site.kubectl("get services -A -o jsonpath={.items[*].spec.ports[*].nodePort}");
        assert_eq!(ports.trim(), "", "these node ports may collide with those of the shared site");
        Some(site)
    }

    fn start(make: impl FnOnce(&Path, Shape) -> Result<Cluster, Error>, web_type: &str) -> Option<Self> {
        let mut site = Self { cluster: cluster(SHAPE, make)?, web: Vec::new() };
        // Of two tests that create the same object at once, one would fail.
        let lock = std::fs::File::create(site.cluster.dir().join("objects.lock")).expect("a file");
        lock.lock().expect("a lock");
        site.apply(&objects(web_type));
        drop(lock);
        site.kubectl("rollout status daemonset/web --timeout=60s");
        assert_no_agent_uses_the_bridge(&site.cluster);
        site.web = site.pods("app=web");
        let nodes = site.web.iter().map(|pod| &pod.node).collect::<BTreeSet<_>>().len();
        assert_eq!(nodes, usize::from(SHAPE.nodes), "{:?}", site.web);
        Some(site)
    }
}

impl Api for Site {
    fn run_kubectl(&self, arguments: &[&str]) -> Result<String, Error> {
        self.cluster.kubectl(arguments)
    }
}

impl Drop for Site {
    /// Prints what a person would look at when a test fails.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for line in ["get nodes -o wide", "get pods,services,endpointslices -A -o wide", "get events -A"] {
            let arguments: Vec<&str> = line.split(' ').chain(["--request-timeout=5s"]).collect();
            let text = self.cluster.kubectl(&arguments).unwrap_or_else(|error| error.to_string());
            eprintln!("== kubectl {line}\n{text}");
        }
        match self.cluster.keep_logs() {
            Ok(folder) => eprintln!("== logs are in {}", folder.display()),
            Err(error) => eprintln!("== no logs: {error}"),
        }
    }
}

/// A cluster of real containers; `None` where its pods cannot have a network.
fn cluster(shape: Shape, make: impl FnOnce(&Path, Shape) -> Result<Cluster, Error>) -> Option<Cluster> {
    let cluster = is_possible().then(|| make(Path::new(BARQUE), shape).expect("a cluster"))?;
    assert_no_agent_uses_the_bridge(&cluster);
    Some(cluster)
}

/// Without a router, requests to Services would leave the machine by its default route.
fn assert_no_agent_uses_the_bridge(cluster: &Cluster) {
    let condition = r#"jsonpath={.items[*].status.conditions[?(@.type=="PodsOnBridge")].status}"#;
    let statuses = cluster.kubectl(&["get", "nodes", "-o", condition]).expect("the nodes");
    assert!(!statuses.contains("True"), "an agent has no router: its log has the reason");
}

/// Whether this machine can have networks for real pods.
fn is_possible() -> bool {
    if !testkit::precondition::is_root() || !harness::engine_answers() {
        return false;
    }
    harness::ensure_image().expect("the test image");
    true
}

/// A container with the web server.
fn server() -> Value {
    json!({
        "name": "main", "image": IMAGE, "command": ["sh", "-c", SERVER],
        "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1},
    })
}

/// A set of web servers with the label `app`; `more` is added to its spec.
fn servers(kind: &str, name: &str, more: Value) -> Value {
    let template = json!({"metadata": {"labels": {"app": name, "site": name}},
        "spec": {"terminationGracePeriodSeconds": 10, "containers": [server()]}});
    let mut spec = json!({"selector": {"matchLabels": {"app": name}}, "template": template});
    for (key, value) in more.as_object().expect("an object") {
        spec[key] = value.clone();
    }
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec})
}

fn service(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec})
}

/// The objects of a site; `web_type` is the type of the Service `web`.
fn objects(web_type: &str) -> Value {
    let web = json!([{"name": "http", "port": 80, "targetPort": 8080}]);
    let shared = json!([
        {"name": "tcp", "port": 80, "targetPort": 8080},
        {"name": "udp", "port": 80, "targetPort": 8080, "protocol": "UDP"},
        {"name": "kept", "port": 9000}]);
    // Services first: a pod's environment names those that are there when it starts.
    json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
        service("web", json!({"type": web_type, "selector": {"app": "web"}, "ports": web})),
        service("sticky", json!({"sessionAffinity": "ClientIP", "selector": {"app": "web"}, "ports": web})),
        service("empty", json!({"selector": {"app": "nobody"}, "ports": web})),
        service("each", json!({"clusterIP": "None", "selector": {"site": "web"}, "ports": web})),
        service("chosen", json!({"selector": {"chosen": "yes"}, "ports": shared})),
        service("alias", json!({"type": "ExternalName", "externalName": "web.net.svc.cluster.local"})),
        servers("DaemonSet", "web", json!({})),
    ]})
}
