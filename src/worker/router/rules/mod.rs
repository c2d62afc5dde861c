//! The rules of a node's packet filter: which packets of Services, node ports and host ports go to which pods.
//!
//! A [`Planner`] gives the content of the table in the node's router and that of the table on the machine itself. The
//! chains hardly ever change. What belongs to single Services lies in maps, so that a change among thousands of Services
//! is a few elements. Everything here is pure: [`Rules::create`] and [`Rules::steps`] return text for `nft -f -`.
//!
//! IPv4 and IPv6 have tables of their own, with the same chains and maps.
//!
//! Only session affinity needs chains of its own. A chain per Service and endpoint, as in kube-proxy, would make every
//! sync grow with the cluster.

mod away;
mod destinations;
mod elements;
mod endpoints;
mod floating;
mod flows;
mod host;
mod outside;
mod planner;
mod router;
mod side;
mod steps;
mod sticky;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::Ipv4Net;
use network_model::ports_in_use::Socket;
use network_model::view::Protocol;

use crate::Ipv6;

pub(crate) use elements::{ElementGroup, Key, Value};
pub use endpoints::{Reach, endpoints, ipv6_endpoints, pods_of};
pub use floating::Floating;
pub use flows::{Flow, stale_flows, withdrawn};
pub use outside::port_conflicts;
pub use planner::Planner;
pub use table::Rules;

/// What a node's rules depend on besides the cluster's Services: its own addresses and ports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Own {
    /// The node's name.
    pub node: String,
    /// Its zone.
    pub zone: Option<String>,
    /// The address of its router, the pods' gateway.
    pub router: Ipv4Addr,
    /// The host's end of the link between host and router.
    pub uplink: Ipv4Addr,
    /// The node's own addresses, at which node ports and host ports are reached.
    pub hosts: Vec<Ipv4Addr>,
    /// The range of its pods.
    pub pods: Ipv4Net,
    /// The range of all pods of the cluster.
    pub cluster_pods: Ipv4Net,
    /// The range of cluster IPs.
    pub services: Ipv4Net,
    /// The cluster IP of the API, where the router itself answers.
    pub api: Ipv4Addr,
    /// The cluster IP of DNS, where the router itself answers.
    pub dns: Ipv4Addr,
    /// The host ports of the node's pods.
    pub host_ports: Vec<HostPort>,
    /// Further addresses of the machine at which ports are published, of both families.
    pub port_addresses: Vec<IpAddr>,
    /// Where programs of this or another machine listen. Nothing is forwarded there.
    pub busy_ports: BTreeSet<Socket>,
    /// Where a Service's source ranges apply although a program listens, because that is its own pod. Not at `hosts`,
    /// where the cluster reaches that endpoint.
    pub pod_ports: BTreeSet<PodPort>,
    /// Pods of dead nodes ([`pods_of`]). TCP connections to them are reset, and other endpoints are preferred.
    pub gone: BTreeSet<Ipv4Addr>,
    /// Whether rules can tell if a socket waits for a packet ([`Router::sees_sockets`]).
    ///
    /// [`Router::sees_sockets`]: crate::kernel::Router::sees_sockets
    pub sees_sockets: bool,
    /// The UDP port of VXLAN, to which pods must not send; `None` leaves it open.
    pub vxlan_port: Option<u16>,
    /// The node's IPv6 part, if it has one.
    pub ipv6: Option<Ipv6>,
    /// The node's own IPv6 addresses, at which node ports and host ports are reached.
    pub ipv6_hosts: Vec<Ipv6Addr>,
}

impl Own {
    /// The node's own addresses, of both families.
    pub fn node_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.hosts.iter().copied().map(IpAddr::V4).chain(self.ipv6_hosts.iter().copied().map(IpAddr::V6))
    }

    /// All addresses at which node ports and host ports are reached.
    pub fn published(&self) -> BTreeSet<IpAddr> {
        self.node_addresses().chain(self.port_addresses.iter().copied()).collect()
    }
}

/// A port of a Service at which its pod with `hostNetwork` listens on this machine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodPort {
    /// The Service, as `namespace/name`.
    pub service: String,
    /// The protocol.
    pub protocol: Protocol,
    /// The number.
    pub port: u16,
}

/// A port of the node that leads to one of its pods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    /// The address of the node to which it is restricted (`hostIP`); `None` means all.
    pub host: Option<IpAddr>,
    /// The port at the node's addresses.
    pub port: u16,
    /// Its protocol.
    pub protocol: Protocol,
    /// The pod's address. With a loopback address, the port leads from there to the agent's relay at `pod_port`.
    pub pod: Ipv4Addr,
    /// The pod's IPv6 address, if it has one.
    pub ipv6_pod: Option<Ipv6Addr>,
    /// The port at the pod.
    pub pod_port: u16,
}

impl HostPort {
    /// Whether it is wanted at one of the addresses that the node publishes.
    pub fn is_wanted_at(&self, address: IpAddr) -> bool {
        self.host.is_none_or(|host| host.is_unspecified() || host == address)
            && (address.is_ipv4() || self.ipv6_pod.is_some())
    }
}
