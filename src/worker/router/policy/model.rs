//! What one node enforces, with all selectors resolved to addresses.

use ipnet::IpNet;
use network_model::policies::Direction;
use network_model::view::Protocol;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// The NetworkPolicies of one node. Clones share their content, and shared parts are compared by pointer: keep the
/// `Arc`s of whatever has not changed.
///
/// Names are arbitrary text. A name that refers to nothing allows nothing, and unused entries cost nothing in the kernel.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enforcement {
    /// The node's isolated pods by IPv4 address. An entry covers the pod's IPv6 traffic too, and may precede the pod.
    pub pods: Arc<BTreeMap<Ipv4Addr, Isolation>>,
    /// The policies that select them, by `namespace/name`.
    pub policies: Arc<BTreeMap<String, Arc<Policy>>>,
    /// Peer groups: the addresses, of both families, of the pods that a selector matches.
    pub groups: Arc<BTreeMap<String, Arc<BTreeSet<IpAddr>>>>,
    /// Named ports, each resolved in the destination pods that define it.
    pub named_ports: Arc<BTreeMap<String, Arc<BTreeSet<PodPort>>>>,
}

/// A port of one pod: address, protocol and number.
pub type PodPort = (IpAddr, Protocol, u16);

/// The policies that select a pod, by direction. Without any, the pod is not isolated in that direction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Isolation {
    /// Keys of [`Enforcement::policies`] with the type Ingress.
    pub ingress: BTreeSet<String>,
    /// Keys of those with the type Egress.
    pub egress: BTreeSet<String>,
}

/// What one policy allows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Allowed connections to its pods.
    pub ingress: Vec<Rule>,
    /// Allowed connections from its pods, except those to the cluster's DNS and API addresses.
    pub egress: Vec<Rule>,
    /// Which of those its egress rules allow.
    pub builtins: BTreeSet<Builtin>,
}

/// A service that agents provide at a cluster IP. No pod is behind it, so [`Rule`]s do not apply to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Builtin {
    /// Cluster DNS over UDP. It counts as port 53 of the pods `k8s-app: kube-dns` in `kube-system`.
    DnsUdp,
    /// Cluster DNS over TCP.
    DnsTcp,
    /// The Service `kubernetes`. It counts as the masters' addresses and ports.
    Api,
}

/// Allows connections that match both one of the peers and one of the ports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// Sources for ingress, destinations for egress. `None` matches all, an empty list nothing.
    pub peers: Option<Vec<Peer>>,
    /// Destination ports. `None` matches all traffic, ICMP included; an empty list nothing.
    pub ports: Option<Vec<Ports>>,
}

/// The other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Peer {
    /// A key of [`Enforcement::groups`].
    Group(String),
    /// An `ipBlock`. Blocks may overlap, and exceptions apply to their own block only.
    Block {
        /// The range.
        cidr: IpNet,
        /// Ranges that are left out.
        except: Vec<IpNet>,
    },
}

/// Destination ports.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ports {
    /// An inclusive range; 0 to 65535 for a protocol without a port.
    Range {
        /// The protocol.
        protocol: Protocol,
        /// The first port.
        first: u16,
        /// The last port.
        last: u16,
    },
    /// A key of [`Enforcement::named_ports`].
    Named(String),
}

impl Isolation {
    /// The policies of one direction.
    pub fn policies(&self, direction: Direction) -> &BTreeSet<String> {
        match direction {
            Direction::Ingress => &self.ingress,
            Direction::Egress => &self.egress,
        }
    }
}

impl Policy {
    /// The rules of one direction.
    pub fn rules(&self, direction: Direction) -> &[Rule] {
        match direction {
            Direction::Ingress => &self.ingress,
            Direction::Egress => &self.egress,
        }
    }
}

impl Enforcement {
    /// Whether no pod is isolated.
    pub fn is_empty(&self) -> bool {
        self.pods.values().all(|pod| pod.ingress.is_empty() && pod.egress.is_empty())
    }
}
