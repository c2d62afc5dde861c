//! What load balancers want to know of a node: whether it has ready endpoints of a Service, asked at the Service's
//! `healthCheckNodePort`, and whether it takes traffic at all, asked at port 10256. Answers are those of upstream's
//! kube-proxy (`pkg/proxy/healthcheck`). Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use http::StatusCode;
use jiff::Timestamp;
use network_model::view::View;
use objects::time;
use serde_json::json;

/// Tells a load balancer how many endpoints a node has, for those that weigh nodes by it.
const WEIGHT: &str = "X-Load-Balancing-Endpoint-Weight";

/// The state that answers are made from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Health {
    /// Whether traffic that comes to the node reaches Services.
    pub network: bool,
    /// When that was so last.
    pub updated: Timestamp,
    /// Whether the node is there to stay, and is not cut off.
    pub eligible: bool,
    /// The Services that have a port for this question, by that port.
    pub services: BTreeMap<u16, ServiceHealth>,
}

/// A Service's endpoints on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServiceHealth {
    pub namespace: String,
    pub name: String,
    /// How many of this node's pods are ready endpoints.
    pub endpoints: usize,
}

/// What a port is there for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Question {
    /// The node itself.
    Node,
    /// The Service that has this port.
    Service(u16),
}

/// An answer over HTTP.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub status: StatusCode,
    pub weight: Option<(&'static str, usize)>,
    pub body: String,
}

impl Health {
    /// The health of a node by its view of the cluster. `network` says whether it has rules for Services.
    pub fn new(view: &View, node: &str, network: bool, now: Timestamp) -> Self {
        let asked = view.services.values().filter(|service| service.external_local && !service.foreign);
        let asked = asked.filter_map(|service| Some((service.health_port?, service)));
        let endpoints = ready_endpoints(view, node);
        let services = asked.map(|(port, service)| {
            let found = endpoints.get(service.key().as_str()).map_or(0, BTreeSet::len);
            let health =
                ServiceHealth { namespace: service.namespace.clone(), name: service.name.clone(), endpoints: found };
            (port, health)
        });
        Self {
            network,
            updated: now,
            eligible: view.nodes.get(node).is_some_and(|node| !node.leaving) && !is_cut_off(view, node),
            services: services.collect(),
        }
    }

    /// The answer at a port; `None` for a path that does not exist there.
    pub fn answer(&self, question: Question, path: &str, now: Timestamp) -> Option<Answer> {
        match question {
            Question::Node => self.answer_for_node(path, now),
            Question::Service(port) => self.services.get(&port).map(|service| service.answer(self.network)),
        }
    }

    fn answer_for_node(&self, path: &str, now: Timestamp) -> Option<Answer> {
        let updated = if self.network { now } else { self.updated };
        let mut body = json!({
            "lastUpdated": time::format_micro(updated), "currentTime": time::format_micro(now), "healthy": self.network,
        });
        let good = match path {
            "/livez" => self.network,
            "/healthz" => {
                body["nodeEligible"] = json!(self.eligible);
                self.network && self.eligible
            }
            _ => return None,
        };
        Some(Answer { status: status(good), weight: None, body: body.to_string() })
    }
}

impl ServiceHealth {
    fn answer(&self, network: bool) -> Answer {
        let Self { namespace, name, endpoints } = self;
        // Names need no escapes. Tabs as upstream's, for scripts that look for lines.
        let body = format!(
            "{{\n\t\"service\": {{\n\t\t\"namespace\": \"{namespace}\",\n\t\t\"name\": \"{name}\"\n\t}},\n\t\
             \"localEndpoints\": {endpoints},\n\t\"serviceProxyHealthy\": {network}\n}}"
        );
        Answer { status: status(network && *endpoints > 0), weight: Some((WEIGHT, *endpoints)), body }
    }
}

fn status(good: bool) -> StatusCode {
    if good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

/// The addresses of a node's ready endpoints, by Service. Those that terminate still serve, but load balancers are to
/// turn to other nodes. The same holds for those of a node that is cut off, if the Service has others.
fn ready_endpoints<'a>(view: &'a View, node: &str) -> HashMap<&'a str, BTreeSet<IpAddr>> {
    let mut all: HashMap<&str, BTreeSet<IpAddr>> = HashMap::new();
    for slice in view.slices.values() {
        let own = slice.endpoints.iter().filter(|one| one.ready && one.node.as_deref() == Some(node));
        let own: Vec<IpAddr> = own.map(|one| one.address).collect();
        if !own.is_empty() {
            all.entry(&slice.service).or_default().extend(own);
        }
    }
    if is_cut_off(view, node) {
        for slice in view.slices.values() {
            let mut serving = slice.endpoints.iter().filter(|one| one.ready).filter_map(|one| one.node.as_deref());
            if serving.any(|other| !is_cut_off(view, other)) {
                all.remove(slice.service.as_str());
            }
        }
    }
    all
}

fn is_cut_off(view: &View, node: &str) -> bool {
    view.nodes.get(node).is_some_and(|node| node.probes.is_cut_off())
}

#[cfg(test)]
mod tests {
    use super::*;
    use network_model::view::{Node, Service, Slice};
    use serde_json::Value;
    use std::sync::Arc;

    fn view() -> View {
        let service = |name: &str, policy: &str, port: u16| {
            let service = Service::read(&json!({
                "metadata": {"namespace": "d", "name": name},
                "spec": {"type": "LoadBalancer", "clusterIP": "10.2.0.9", "externalTrafficPolicy": policy,
                    "healthCheckNodePort": port},
            }));
            (service.key(), Arc::new(service))
        };
        let slice = |name: &str, endpoints: Value| {
            let slice = Slice::read(&json!({
                "metadata": {"namespace": "d", "name": name, "labels": {"kubernetes.io/service-name": "web"}},
                "ports": [{"port": 8080}], "endpoints": endpoints,
            }));
            (name.to_owned(), Arc::new(slice))
        };
        let node = |name: &str, metadata: Value, taint: &str| {
            let mut node = json!({"metadata": metadata, "spec": {"taints": [{"key": taint}]}});
            node["metadata"]["name"] = json!(name);
            (name.to_owned(), Arc::new(Node::read(&node)))
        };
        let slices = [
            slice(
                "web-1",
                json!([
                    {"addresses": ["10.1.1.2"], "nodeName": "a"},
                    {"addresses": ["10.1.1.3"], "nodeName": "a"},
                    {"addresses": ["10.1.1.4"], "nodeName": "a", "conditions": {"ready": false, "serving": true}},
                    {"addresses": ["10.1.2.2"], "nodeName": "b", "conditions": {"ready": false}},
                ]),
            ),
            // The other slice of the same pods, for a port with another number.
            slice("web-2", json!([{"addresses": ["10.1.1.2"], "nodeName": "a"}])),
        ];
        View {
            services: Arc::new(BTreeMap::from([service("web", "Local", 30_100), service("all", "Cluster", 0)])),
            slices: Arc::new(BTreeMap::from(slices)),
            nodes: Arc::new(BTreeMap::from([
                node("a", json!({}), "mine"),
                node("b", json!({"deletionTimestamp": "2026-01-01T00:00:00Z"}), "mine"),
                node("c", json!({}), "ToBeDeletedByClusterAutoscaler"),
            ])),
        }
    }

    #[test]
    fn service_health_check_passes_on_nodes_with_ready_endpoints() {
        let (view, now) = (view(), Timestamp::UNIX_EPOCH);
        for (node, network, status, endpoints) in [("a", true, 200, 2), ("a", false, 503, 2), ("b", true, 503, 0)] {
            let health = Health::new(&view, node, network, now);
            assert_eq!(health.services.keys().collect::<Vec<_>>(), [&30_100], "only Services that keep traffic local");
            let answer = health.answer(Question::Service(30_100), "/any", now).unwrap();
            assert_eq!(
                (answer.status.as_u16(), answer.weight),
                (status, Some((WEIGHT, endpoints))),
                "{node} {network}"
            );
            let wanted = json!({"service": {"namespace": "d", "name": "web"}, "localEndpoints": endpoints,
                "serviceProxyHealthy": network});
            assert_eq!(serde_json::from_str::<Value>(&answer.body).unwrap(), wanted);
        }
    }

    #[test]
    fn healthz_passes_only_for_a_serving_node_with_a_network() {
        let (view, now) = (view(), Timestamp::UNIX_EPOCH);
        for (node, network, healthz, livez) in [
            ("a", true, 200, 200),
            ("a", false, 503, 503),
            ("b", true, 503, 200),
            ("c", true, 503, 200),
            ("deleted", true, 503, 200),
        ] {
            let health = Health::new(&view, node, network, now);
            let status = |path: &str| health.answer(Question::Node, path, now).map(|answer| answer.status.as_u16());
            assert_eq!((status("/healthz"), status("/livez")), (Some(healthz), Some(livez)), "{node} {network}");
            assert_eq!(status("/metrics"), None);
        }
    }
}
