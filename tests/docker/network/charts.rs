//! NetworkPolicies in the shape that Bitnami's PostgreSQL and Redis charts have with `allowExternal` and
//! `allowExternalEgress` off, and what `barque net` says about them.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use harness::{Error, IMAGE};
use serde_json::{Value, json};
use testkit::require;

use super::pod::{LOST, Pod};
use super::{Api, BARQUE, SERVER, Site};

const DATABASES: &str = "charts";
const TENANT: &str = "charts-tenant";
const POSTGRESQL: u16 = 5432;
const REDIS: u16 = 6379;

/// A namespace of the shared site, which is deleted afterwards.
struct Namespace<'a> {
    site: &'a Site,
    name: &'static str,
}

impl Api for Namespace<'_> {
    fn run_kubectl(&self, arguments: &[&str]) -> Result<String, Error> {
        // The first two name the site's own namespace.
        self.site.run_kubectl(&[&["-n", self.name][..], &arguments[2..]].concat())
    }
}

impl<'a> Namespace<'a> {
    fn create(site: &'a Site, name: &'static str, items: &[Value]) -> Self {
        let namespace = Self { site, name };
        namespace.kubectl(&format!("create namespace {name}"));
        namespace.eventually("the default service account", || {
            site.run_kubectl(&["-n", name, "get", "serviceaccount", "default"]).map(Some)
        });
        namespace.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}));
        namespace
    }

    fn pod(&self, name: &str) -> Pod {
        self.kubectl(&format!("wait pod/{name} --for=condition=Ready --timeout=60s"));
        Pod::read(&self.get(&format!("pod {name}"))).expect("a running pod")
    }

    /// Runs `barque net`, and returns whether it succeeded and its output.
    fn net(&self, line: &str) -> (bool, String) {
        let mut command = Command::new(BARQUE);
        command.arg("net").args(line.split(' ')).arg("--kubeconfig").arg(self.site.cluster.kubeconfig());
        let output = command.output().expect("the program");
        eprint!(
            "== barque net {line}\n{}",
            String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat())
        );
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// The steps of `barque net why` as one text, and its whole JSON output.
    fn why(&self, line: &str, succeeds: bool) -> (String, Value) {
        let (succeeded, output) = self.net(&format!("why {line} -n {} -o json", self.name));
        assert_eq!(succeeded, succeeds, "{output}");
        let found: Value = serde_json::from_str(&output).expect("JSON");
        let steps = found["steps"].as_array().expect("steps").iter();
        (steps.filter_map(|step| step["text"].as_str()).collect::<Vec<_>>().join("\n"), found)
    }
}

impl Drop for Namespace<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.kubectl(&format!("delete namespace {} --wait=false", self.name));
        }
    }
}

fn labels(chart: &str) -> Value {
    json!({"app.kubernetes.io/name": chart, "app.kubernetes.io/instance": "shop"})
}

/// A pod with a web server at `port`, whose readiness probe no policy allows.
fn pod(name: &str, node: &str, labels: Value, port: u16) -> Value {
    let container = json!({
        "name": "main", "image": IMAGE, "command": ["sh", "-c", SERVER.replace("8080", &port.to_string())],
        "ports": [{"name": "main", "containerPort": port}],
        "readinessProbe": {"tcpSocket": {"port": port}, "periodSeconds": 1},
    });
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": labels},
        "spec": {"nodeName": node, "terminationGracePeriodSeconds": 1, "containers": [container]}})
}

/// The policy and the Service of a chart. Its pods reach DNS by `dns_protocols` and each other, and clients need a label.
fn chart(name: &str, port: u16, dns_protocols: &[&str]) -> [Value; 2] {
    let own = json!({"podSelector": {"matchLabels": labels(name)}});
    let clients = json!({"podSelector": {"matchLabels": {(format!("shop-{name}-client")): "true"}}});
    let dns: Vec<Value> = dns_protocols.iter().map(|protocol| json!({"port": 53, "protocol": protocol})).collect();
    let metadata = json!({"name": format!("shop-{name}")});
    [
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": {
            "podSelector": own["podSelector"],
            "policyTypes": ["Ingress", "Egress"],
            "egress": [{"ports": dns}, {"ports": [{"port": port}], "to": [own]}],
            "ingress": [{"ports": [{"port": port}], "from": [own, clients]}],
        }}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata,
            "spec": {"selector": labels(name), "ports": [{"port": port, "targetPort": "main"}]}}),
    ]
}

#[track_caller]
fn assert_dropped(from: &Pod, to: SocketAddr) {
    let outcome = from.within(|| TcpStream::connect_timeout(&to, LOST)).map(drop).map_err(|error| error.kind());
    assert_eq!(outcome, Err(ErrorKind::TimedOut), "{} to {to}", from.name);
}

#[test]
fn chart_policies_admit_labeled_clients_and_net_why_explains_the_rest() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    let [first, second, third] = [0, 1, 2].map(|index| site.web[index].node.as_str());
    let admitted = json!({"app": "shop", "shop-postgresql-client": "true", "shop-redis-client": "true"});
    let pods = [
        pod("postgresql", first, labels("postgresql"), POSTGRESQL),
        pod("redis", second, labels("redis"), REDIS),
        pod("client", third, admitted.clone(), 8080),
        // Shares a node with PostgreSQL, whose router may always reach it.
        pod("stranger", first, json!({"app": "stranger"}), 8080),
    ];
    let charts = [chart("postgresql", POSTGRESQL, &["UDP", "TCP"]), chart("redis", REDIS, &["UDP"])];
    let databases = Namespace::create(&site, DATABASES, &[charts.as_flattened(), &pods[..]].concat());
    let tenant = Namespace::create(&site, TENANT, &[pod("impostor", third, admitted, 8080)]);
    let [postgresql, redis, client, stranger] =
        ["postgresql", "redis", "client", "stranger"].map(|name| databases.pod(name));
    let impostor = tenant.pod("impostor");

    for (server, port) in [(&postgresql, POSTGRESQL), (&redis, REDIS)] {
        let name = format!("shop-{}", server.name);
        let seen = site.eventually("the labeled client", || client.asks(&format!("{name}:{port}")));
        assert_eq!((&seen.server, seen.client), (&server.name, client.address));
        site.eventually("DNS under the egress rule", || {
            server.resolves(server.name_server(), "kubernetes.default.svc.cluster.local")
        });
        assert_dropped(&stranger, databases.service(&name, port));
        assert_dropped(&impostor, (server.address, port).into());
        assert_dropped(server, (client.address, 8080).into());
    }

    // Policies keep out the client's router, which must not look like a fault.
    let (steps, _) = databases.why("client shop-redis", true);
    assert!(steps.contains("accepts connections") && steps.contains("charts/shop-redis allows it"), "{steps}");
    databases.why(&format!("client {}", databases.service("shop-postgresql", POSTGRESQL)), true);
    databases.why(&format!("client {}", redis.address), true);
    assert!(databases.net("check").0);

    let (steps, found) = databases.why("stranger shop-postgresql", false);
    assert!(steps.contains("but NetworkPolicy charts/shop-postgresql drops the connection"), "{steps}");
    assert!(steps.contains("isolates the destination for ingress"), "{steps}");
    let is_recorded = |one: &Value| one["direction"] == "ingress" && one["node"] == first && one["port"] == POSTGRESQL;
    assert!(found["drops"].as_array().expect("drops").iter().any(is_recorded), "{found}");

    // Both ends drop this one. The printed policies are applied as they are.
    let (succeeded, text) = databases.net(&format!("why redis pod/postgresql -n {DATABASES}"));
    assert!(!succeeded && text.contains("charts/shop-redis isolates the source for egress"), "{text}");
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), text.split_once("\n---\n").expect("a manifest").1).expect("a file");
    databases.kubectl(&format!("create --warnings-as-errors -f {}", file.path().display()));
    site.eventually("the allowed connection", || redis.visits((postgresql.address, POSTGRESQL).into()));
    databases.why("redis pod/postgresql:main", true);
    assert_dropped(&stranger, (postgresql.address, POSTGRESQL).into());
}
