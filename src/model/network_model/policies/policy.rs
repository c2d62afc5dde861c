//! A parsed NetworkPolicy.

use ipnet::IpNet;
use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use objects::selector::Labels;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

use crate::policies::{NamedPort, Pod, Protocol};

/// The direction of a connection, as seen from a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Direction {
    /// To the pod.
    Ingress,
    /// From the pod.
    Egress,
}

impl Direction {
    /// Both directions.
    pub const ALL: [Self; 2] = [Self::Ingress, Self::Egress];

    /// `ingress` or `egress`, which is also the field of a policy's spec.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        }
    }
}

/// A NetworkPolicy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The pods of its namespace that it applies to.
    pub pods: Labels,
    /// The ingress rules, in the order of the spec; `None` if it does not isolate in this direction.
    pub ingress: Option<Vec<Rule>>,
    /// The same for egress.
    pub egress: Option<Vec<Rule>>,
}

/// Allows connections with any of its peers at any of its ports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// `None` for all peers.
    pub peers: Option<Vec<Peer>>,
    /// `None` for all protocols and ports.
    pub ports: Option<Vec<Port>>,
}

/// An entry of `from` or `to`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Peer {
    /// Pods that both selectors match.
    Pods {
        /// `None` for the namespace of the policy.
        namespaces: Option<Labels>,
        /// Selects the pods in those namespaces.
        pods: Labels,
    },
    /// Addresses, whoever has them.
    Block(Block),
}

/// An `ipBlock`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The range, without host bits.
    pub cidr: IpNet,
    /// The ranges that are left out, without host bits. They may lie outside of `cidr`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<IpNet>,
}

/// An entry of `ports`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// The protocol.
    pub protocol: Protocol,
    /// The ports of the destination.
    pub ports: Ports,
}

/// Destination ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Ports {
    /// From the first to the last, both included.
    Range(u16, u16),
    /// The port with this name in the destination pod.
    Named(String),
}

impl Policy {
    /// Parses a policy. Selectors, blocks and ports that are not valid match nothing.
    pub fn new(policy: &NetworkPolicy) -> Self {
        let empty = Default::default();
        let spec = policy.spec.as_ref().unwrap_or(&empty);
        let (ingress, egress) = (spec.ingress.iter().flatten(), spec.egress.iter().flatten());
        let isolates = |name: &str, by_default: bool| match spec.policy_types.as_deref() {
            None | Some([]) => by_default,
            Some(types) => types.iter().any(|one| one == name),
        };
        Self {
            namespace: policy.metadata.namespace.clone().unwrap_or_default(),
            name: policy.metadata.name.clone().unwrap_or_default(),
            pods: spec.pod_selector.as_ref().map_or_else(Labels::everything, selector),
            ingress: isolates("Ingress", true)
                .then(|| ingress.map(|rule| Rule::new(rule.from.as_deref(), rule.ports.as_deref())).collect()),
            egress: isolates("Egress", egress.clone().next().is_some())
                .then(|| egress.map(|rule| Rule::new(rule.to.as_deref(), rule.ports.as_deref())).collect()),
        }
    }

    /// Whether it applies to a pod.
    pub fn selects(&self, pod: &Pod) -> bool {
        pod.namespace == self.namespace && self.pods.matches(&pod.labels)
    }

    /// Its rules for a direction; `None` if it does not isolate in that direction.
    pub fn rules(&self, direction: Direction) -> Option<&[Rule]> {
        match direction {
            Direction::Ingress => self.ingress.as_deref(),
            Direction::Egress => self.egress.as_deref(),
        }
    }
}

impl Rule {
    fn new(peers: Option<&[NetworkPolicyPeer]>, ports: Option<&[NetworkPolicyPort]>) -> Self {
        Self {
            peers: peers.filter(|all| !all.is_empty()).map(|all| all.iter().filter_map(Peer::parse).collect()),
            ports: ports.filter(|all| !all.is_empty()).map(|all| all.iter().filter_map(Port::parse).collect()),
        }
    }
}

impl Peer {
    fn parse(peer: &NetworkPolicyPeer) -> Option<Self> {
        match (&peer.ip_block, &peer.namespace_selector, &peer.pod_selector) {
            (Some(block), ..) => Block::parse(block).map(Self::Block),
            (None, None, None) => None,
            (None, namespaces, pods) => Some(Self::Pods {
                namespaces: namespaces.as_ref().map(selector),
                pods: pods.as_ref().map_or_else(Labels::everything, selector),
            }),
        }
    }
}

impl Block {
    fn parse(block: &IPBlock) -> Option<Self> {
        let range = |text: &String| text.parse::<IpNet>().ok().map(|range| range.trunc());
        let except = block.except.iter().flatten().map(range).collect::<Option<_>>()?;
        Some(Self { cidr: range(&block.cidr)?, except })
    }

    /// Whether an address is in the block.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.cidr.contains(&address) && !self.except.iter().any(|range| range.contains(&address))
    }
}

impl Port {
    fn parse(port: &NetworkPolicyPort) -> Option<Self> {
        let ports = match &port.port {
            None => Ports::Range(0, u16::MAX),
            Some(IntOrString::String(name)) => Ports::Named(name.clone()),
            Some(IntOrString::Int(first)) => {
                let last = port.end_port.unwrap_or(*first).max(*first);
                Ports::Range(u16::try_from(*first).ok()?, u16::try_from(last).ok()?)
            }
        };
        Some(Self { protocol: Protocol::parse(port.protocol.as_deref())?, ports })
    }

    /// Whether it covers a port of a destination that has the `named` ports.
    pub fn matches(&self, protocol: Protocol, port: u16, named: &[NamedPort]) -> bool {
        self.protocol == protocol
            && match &self.ports {
                Ports::Range(first, last) => (*first..=*last).contains(&port),
                Ports::Named(name) => {
                    named.iter().any(|one| one.name == *name && one.protocol == protocol && one.port == port)
                }
            }
    }
}

fn selector(selector: &LabelSelector) -> Labels {
    let value = serde_json::to_value(selector).unwrap_or_default();
    Labels::from_value(&value).unwrap_or_else(|_| Labels::nothing())
}
