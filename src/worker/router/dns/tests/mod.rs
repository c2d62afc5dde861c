//! Tests of the whole: which name has which answer, and what goes over the sockets.

mod names;
mod sockets;

use network_model::view::{Node, Service, Slice, View};
use serde_json::{Value, json};
use std::sync::Arc;

/// A small cluster with each kind of Service.
fn cluster() -> View {
    let service = |namespace: &str, name: &str, spec: Value| {
        let service = Service::read(&json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec}));
        (service.key(), Arc::new(service))
    };
    let slice = |name: &str, service: &str, port: u16, endpoints: Value| {
        let slice = Slice::read(&json!({
            "metadata": {"namespace": "shop", "name": name, "labels": {"kubernetes.io/service-name": service}},
            "ports": [{"name": "main", "port": port}], "endpoints": endpoints,
        }));
        (format!("shop/{name}"), Arc::new(slice))
    };
    let pod = |name: &str| json!({"kind": "Pod", "namespace": "shop", "name": name});
    let alias = |target: &str| json!({"type": "ExternalName", "externalName": target});
    let ports = json!([{"name": "main", "port": 80}, {"port": 81, "protocol": "UDP"}]);
    let services = [
        service("shop", "web", json!({"clusterIPs": ["10.96.0.7", "fd00::7"], "ports": ports})),
        service("shop", "db", json!({"clusterIP": "None", "ports": [{"name": "main", "port": 5432}]})),
        service("shop", "idle", json!({"clusterIP": "None", "ports": [{"name": "main", "port": 5432}]})),
        service("shop", "both", json!({"clusterIP": "None", "ports": [{"name": "main", "port": 25}]})),
        service("shop", "far", alias("www.example.org")),
        service("shop", "near", alias("web.shop.svc.cluster.local")),
        service("shop", "lost", alias("nobody.shop.svc.cluster.local")),
        service("shop", "round", alias("round.shop.svc.cluster.local")),
        service("shop", "number", alias("192.0.2.9")),
        service("kube-system", "kube-dns", json!({"clusterIP": "10.96.0.10"})),
    ];
    let slices = [
        slice("web-1", "web", 8080, json!([{"addresses": ["10.1.0.5"], "targetRef": pod("web-x")}])),
        slice(
            "db-1",
            "db",
            5432,
            json!([
                {"addresses": ["10.1.0.1"], "hostname": "db-0", "targetRef": pod("db-0")},
                {"addresses": ["10.1.0.2"]},
                {"addresses": ["10.1.0.3"], "conditions": {"ready": false}},
            ]),
        ),
        // While an endpoint moves from one slice to another it is in both.
        slice("db-2", "db", 5432, json!([{"addresses": ["10.1.0.1"], "hostname": "db-0"}])),
        // One slice for each family.
        slice("both-1", "both", 25, json!([{"addresses": ["10.1.0.6"], "hostname": "both-0"}])),
        slice(
            "both-2",
            "both",
            25,
            json!([{"addresses": ["fd12::6"], "hostname": "both-0", "targetRef": pod("both-0")}, {"addresses": ["fd12::8"]}]),
        ),
        slice("idle-1", "idle", 5432, json!([{"addresses": ["10.1.0.4"], "conditions": {"ready": false}}])),
    ];
    let node = Node::read(&json!({"metadata": {"name": "a"}, "spec": {"podCIDRs": ["10.1.0.0/24", "fd12::/64"]}}));
    View {
        services: Arc::new(services.into_iter().collect()),
        slices: Arc::new(slices.into_iter().collect()),
        nodes: Arc::new([("a".to_owned(), Arc::new(node))].into_iter().collect()),
    }
}
