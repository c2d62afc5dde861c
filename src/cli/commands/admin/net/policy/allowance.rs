//! The smallest NetworkPolicies that allow a connection which is dropped now.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::networking::v1::NetworkPolicy;
use network_model::policies;
use network_model::policies::{Connection, Direction, End, Pod, Protocol};
use serde_json::{Map, Value, json};

/// Labels that differ between the pods of a workload, or change with its next release.
const VOLATILE: [&str; 13] = [
    "app.kubernetes.io/managed-by",
    "app.kubernetes.io/version",
    "apps.kubernetes.io/pod-index",
    "batch.kubernetes.io/controller-uid",
    "batch.kubernetes.io/job-completion-index",
    "batch.kubernetes.io/job-name",
    "controller-revision-hash",
    "controller-uid",
    "helm.sh/chart",
    "job-name",
    "pod-template-generation",
    "pod-template-hash",
    "statefulset.kubernetes.io/pod-name",
];
/// Labels that name a pod's application.
const APPLICATION: [&str; 4] = ["app.kubernetes.io/name", "app", "k8s-app", "run"];

/// One policy with one rule.
#[derive(Debug, Clone)]
pub struct Allowance {
    namespace: String,
    name: String,
    direction: Direction,
    selector: Value,
    peers: Vec<Value>,
    ports: BTreeSet<(u16, Protocol)>,
    /// The pods without labels, as `namespace/name`: no selector fits exactly them.
    pub unlabeled: Vec<String>,
}

impl Allowance {
    /// Allows a connection at the end `pod`, which the policy `isolating` isolates in this direction.
    pub fn new(connection: &Connection<'_>, direction: Direction, pod: &Pod, isolating: &NetworkPolicy) -> Self {
        let other = match direction {
            Direction::Egress => connection.destination,
            Direction::Ingress => connection.source,
        };
        let mut ports = BTreeSet::from([(connection.port, connection.protocol)]);
        let mut described = vec![pod];
        let peers = match other {
            End::Pod(peer, address) | End::Dns(peer, address) => {
                described.push(peer);
                vec![if peer.labels.is_empty() { block(address) } else { pod_peer(peer, &pod.namespace) }]
            }
            End::Node(_, address) | End::Address(address) => vec![block(address)],
            End::Api(masters) => {
                ports = masters.iter().map(|master| (master.port(), Protocol::Tcp)).collect();
                masters.iter().map(|master| master.ip()).collect::<BTreeSet<_>>().into_iter().map(block).collect()
            }
        };
        if matches!(other, End::Dns(..)) {
            // Resolvers fall back to TCP for large responses.
            ports.extend([Protocol::Udp, Protocol::Tcp].map(|protocol| (connection.port, protocol)));
        }
        let unlabeled = described.iter().filter(|one| one.labels.is_empty());
        Self {
            namespace: pod.namespace.clone(),
            name: format!(
                "allow-{}-to-{}-{}",
                word(connection.source),
                word(connection.destination),
                direction.as_str()
            ),
            direction,
            selector: selector_within(pod, isolating),
            peers,
            ports,
            unlabeled: unlabeled.map(|one| format!("{}/{}", one.namespace, one.name)).collect(),
        }
    }

    fn to_object(&self, name: &str) -> Value {
        let (kind, peers) = match self.direction {
            Direction::Ingress => ("Ingress", "from"),
            Direction::Egress => ("Egress", "to"),
        };
        let ports = self.ports.iter().map(|(port, protocol)| json!({"port": port, "protocol": protocol.as_str()}));
        let rule = json!({peers: self.peers, "ports": ports.collect::<Vec<_>>()});
        json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": {"name": name, "namespace": self.namespace},
            "spec": {"podSelector": self.selector, "policyTypes": [kind], (self.direction.as_str()): [rule]},
        })
    }
}

/// A `List` with the allowances, merged where they differ only in ports. No name is that of an `existing` policy, which
/// `kubectl apply` would overwrite.
pub fn manifest(allowances: &[Allowance], existing: &[policies::Policy]) -> Option<Value> {
    let mut merged: Vec<Allowance> = Vec::new();
    for new in allowances {
        let is_alike = |one: &&mut Allowance| {
            (&one.namespace, one.direction, &one.selector, &one.peers)
                == (&new.namespace, new.direction, &new.selector, &new.peers)
        };
        match merged.iter_mut().find(is_alike) {
            Some(one) => one.ports.extend(new.ports.iter().copied()),
            None => merged.push(new.clone()),
        }
    }
    let mut taken: BTreeSet<(String, String)> =
        existing.iter().map(|policy| (policy.namespace.clone(), policy.name.clone())).collect();
    let mut items = Vec::new();
    for one in &merged {
        let (mut name, mut number) = (one.name.clone(), 1);
        while !taken.insert((one.namespace.clone(), name.clone())) {
            number += 1;
            name = format!("{}-{number}", one.name);
        }
        items.push(one.to_object(&name));
    }
    (!items.is_empty()).then(|| json!({"apiVersion": "v1", "kind": "List", "items": items}))
}

/// The labels of a pod that its replacement will have too; all of them if there are no such labels.
fn lasting_labels(pod: &Pod) -> Map<String, Value> {
    let is_lasting = |key: &str| !VOLATILE.contains(&key);
    let has_lasting = pod.labels.iter().any(|(key, _)| is_lasting(key));
    let labels = pod.labels.iter().filter(|(key, _)| !has_lasting || is_lasting(key));
    labels.map(|(key, value)| (key.to_string(), Value::from(&**value))).collect()
}

/// Selects a pod, and no pod that `isolating` does not select: a new policy would isolate those and break their traffic.
fn selector_within(pod: &Pod, isolating: &NetworkPolicy) -> Value {
    let outer = isolating.spec.as_ref().and_then(|spec| spec.pod_selector.as_ref());
    let mut selector = outer.map_or_else(|| json!({}), |outer| json!(outer));
    for (key, value) in lasting_labels(pod) {
        selector["matchLabels"][key] = value;
    }
    selector
}

fn pod_peer(pod: &Pod, policy_namespace: &str) -> Value {
    let mut peer = json!({"podSelector": {"matchLabels": lasting_labels(pod)}});
    if pod.namespace != policy_namespace {
        peer["namespaceSelector"] = json!({"matchLabels": {"kubernetes.io/metadata.name": pod.namespace}});
    }
    peer
}

fn block(address: IpAddr) -> Value {
    json!({"ipBlock": {"cidr": format!("{address}/{}", if address.is_ipv4() { 32 } else { 128 })}})
}

/// An end of a connection, as part of an object's name.
fn word(end: End<'_>) -> String {
    let text = match end {
        End::Pod(pod, _) => {
            let label = |wanted: &&str| pod.labels.iter().find(|(key, value)| **key == **wanted && !value.is_empty());
            APPLICATION.iter().find_map(label).map_or_else(|| pod.name.clone(), |(_, value)| value.to_string())
        }
        End::Node(name, _) => name.to_owned(),
        End::Address(address) => address.to_string(),
        End::Dns(..) => "dns".to_owned(),
        End::Api(_) => "api".to_owned(),
    };
    text.chars().take(63).map(|one| if one.is_ascii_alphanumeric() { one.to_ascii_lowercase() } else { '-' }).collect()
}
