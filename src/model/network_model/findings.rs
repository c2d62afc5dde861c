//! What a node finds out about its network: the JSON of the agent's server, which `barque net` reads.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::pod_encryption;
use crate::policies::Direction;
use crate::view::Protocol;

/// The outcome of a question over the network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Probe {
    /// The answer came after this many microseconds.
    Micros(u64),
    /// The other side was reached, but nothing listens there.
    Refused,
    /// There was no answer, for this reason.
    Failed(String),
}

/// The network of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeFindings {
    /// The node has no router, for this reason.
    NoRouter(String),
    /// What its router reaches.
    Router(RouterFindings),
}

/// What a node's router reaches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouterFindings {
    /// The node's own address.
    pub address: Ipv4Addr,
    /// The UDP port of VXLAN.
    pub vxlan_port: u16,
    /// The node's phase of encryption; `None` if the switch was never turned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Box<pod_encryption::Report>>,
    /// The routers of the other nodes.
    pub peers: Vec<PeerFindings>,
    /// The node's name server, asked for a name of the cluster.
    pub dns: Probe,
    /// A master, at the cluster IP of the API.
    pub api: Probe,
    /// Pods on the container engine's bridge, as `namespace/name`: they are older than the router.
    pub bridged: Vec<String>,
    /// What may disturb traffic; agents of earlier releases do not say.
    #[serde(default)]
    pub warnings: Vec<Warning>,
}

/// Something that is no fault of the network, but may surprise.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Warning {
    /// What was found, as part of a sentence.
    pub problem: String,
    /// What to do about it.
    pub remedy: String,
}

/// Whether the router of another node answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerFindings {
    /// The other node.
    pub node: String,
    /// A small packet.
    pub small: Probe,
    /// The largest packet that the links carry; `None` if the small one had no answer.
    pub full: Option<Probe>,
    /// The size of the largest packet in bytes; 0 where it is not known.
    pub full_bytes: usize,
}

/// The way from a pod to a Service, as the pod's node knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WayFindings {
    /// The pod's own network.
    pub pod: PodLink,
    /// The Service's ports; `None` if the node does not know the Service.
    pub ports: Option<Vec<PortFindings>>,
    /// The outcome for each port of [`WayQuery::address`] that was tried.
    #[serde(default)]
    pub connections: Vec<(u16, Probe)>,
    /// Whether connections were made from the pod. Agents of earlier releases connect from the router, which
    /// NetworkPolicies treat differently.
    #[serde(default)]
    pub from_pod: bool,
    /// Where the pod's own programs accept TCP connections; `None` in the host network, and from earlier releases.
    #[serde(default)]
    pub listeners: Option<Vec<SocketAddr>>,
    /// The same for UDP.
    #[serde(default)]
    pub udp_listeners: Option<Vec<SocketAddr>>,
}

/// The query of a request for [`WayFindings`]. Agents of earlier releases ignore it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct WayQuery {
    /// Whether to use the Service's IPv6 endpoints.
    pub ipv6: bool,
    /// An address to connect to directly; ignored unless a pod can have it.
    pub address: Option<IpAddr>,
    /// Its TCP ports, separated by commas.
    pub ports: String,
}

/// How a pod is linked to the network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PodLink {
    /// By the node's router.
    Routed,
    /// By the container engine's bridge, because the pod is older than the node's router.
    Bridged,
    /// By the container engine's bridge, because the node has no router, for this reason.
    NoRouter(String),
    /// Not at all: it does not run.
    NotRunning,
}

/// Where connections to a port of a Service lead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortFindings {
    /// The port's name; may be empty.
    pub name: String,
    /// The port at the Service's address.
    pub port: u16,
    /// `tcp`, `udp` or `sctp`.
    pub protocol: String,
    /// The endpoints that get new connections from this node.
    pub endpoints: Vec<EndpointFindings>,
    /// How many endpoints the Service has, ready or not.
    pub known: usize,
}

/// An endpoint of a Service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointFindings {
    /// Its address and port.
    pub address: SocketAddr,
    /// Its node.
    pub node: Option<String>,
    /// Its pod, as `namespace/name`.
    pub pod: Option<String>,
    /// The outcome of a connection; `None` if none was tried.
    pub connection: Option<Probe>,
}

/// Packets that policies have dropped recently, with the same addresses and destination port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dropped {
    /// `Egress` if the source's policies dropped them, `Ingress` if the destination's did.
    pub direction: Direction,
    /// The source address.
    pub source: IpAddr,
    /// The destination address: an endpoint's rather than its Service's, except for the cluster's DNS and API.
    pub destination: IpAddr,
    /// Protocol and destination port; `None` for other protocols, such as ICMP.
    pub port: Option<(Protocol, u16)>,
    /// The number of packets.
    pub packets: u64,
    /// Seconds since the last one.
    pub age_seconds: u64,
}
