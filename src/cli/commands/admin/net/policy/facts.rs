//! What is known about the NetworkPolicies of a cluster, and about both ends of a connection.

use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use network_model::findings::Dropped;
use serde_json::Value;

/// The last byte of a router's address in its node's pod range, and that of the machine's end of their link.
const ROUTER: u8 = 1;
const UPLINK: u8 = 254;

/// The default is a cluster without policies.
#[derive(Default)]
pub struct PolicyFacts {
    /// All policies of the cluster.
    pub policies: Vec<NetworkPolicy>,
    /// Whether the cluster's level is too low for them to be enforced.
    pub awaits_upgrade: bool,
    /// At least the source and the pods at the destination addresses.
    pub pods: Vec<Pod>,
    /// At least their namespaces, and `kube-system`.
    pub namespaces: Vec<Namespace>,
    pub nodes: Vec<NodeFacts>,
    /// The cluster IPs of DNS and the API.
    pub dns: Option<IpAddr>,
    pub api: Option<IpAddr>,
    /// The endpoints of the API.
    pub masters: Vec<SocketAddr>,
    /// The recent drops of the nodes at both ends, or why a node did not report them.
    pub drops: Vec<(String, Result<Vec<Dropped>, String>)>,
}

/// A node.
pub struct NodeFacts {
    pub node: network_model::view::Node,
    /// Why it does not enforce policies.
    pub problem: Option<String>,
}

impl NodeFacts {
    /// Reads a Node object.
    pub fn read(object: &Value) -> Self {
        let problem = objects::policy_enforcement::problem(&object["status"]).map(str::to_owned);
        Self { node: network_model::view::Node::read(object), problem }
    }

    /// Whether an address is the node's own, or its router's.
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.node.addresses.contains(&address)
            || [ROUTER, UPLINK].into_iter().any(|host| self.in_pod_range(host, address) == Some(address))
    }

    /// Whether an address is in one of its pod ranges.
    pub fn has_pod_address(&self, address: IpAddr) -> bool {
        self.node.ranges.iter().any(|range| range.contains(&address))
    }

    /// The source address that pods see when a program of this node connects to `destination`.
    pub fn source_for(&self, destination: IpAddr) -> Option<IpAddr> {
        self.in_pod_range(UPLINK, destination)
    }

    /// Whether both nodes run on one machine: they have the same address, or belong to a local cluster, where a node's
    /// address is that of its link to the router.
    pub fn shares_machine(&self, other: &Self) -> bool {
        let is_local = |one: &Self| one.node.addresses.iter().any(|address| one.has_pod_address(*address));
        (is_local(self) && is_local(other)) || self.node.addresses.iter().any(|own| other.node.addresses.contains(own))
    }

    fn in_pod_range(&self, host: u8, family: IpAddr) -> Option<IpAddr> {
        let mut networks = self.node.ranges.iter().map(|range| range.network());
        Some(match networks.find(|network| network.is_ipv4() == family.is_ipv4())? {
            IpAddr::V4(network) => IpAddr::V4((network.to_bits() | u32::from(host)).into()),
            IpAddr::V6(network) => IpAddr::V6((network.to_bits() | u128::from(host)).into()),
        })
    }
}

impl PolicyFacts {
    /// The node of this name.
    pub fn node(&self, name: &str) -> Option<&NodeFacts> {
        self.nodes.iter().find(|one| one.node.name == name)
    }

    /// Why policies are not enforced on a node, as a sentence.
    pub fn unenforced(&self, node: &str) -> Option<String> {
        if self.awaits_upgrade {
            return Some("NetworkPolicies are not enforced until you run `barque upgrade finish`.".to_owned());
        }
        let problem = self.node(node)?.problem.as_deref()?;
        Some(format!("Node {node} does not enforce NetworkPolicies reliably: {}.", problem.trim_end_matches('.')))
    }
}
