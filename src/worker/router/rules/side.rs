//! One address family's side of a node. IPv4 and IPv6 have tables of their own, with the same chains and maps.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ipnet::IpNet;
use network_model::ports_in_use::Socket;
use network_model::view::{Protocol, Service, View};

use super::{HostPort, Own, PodPort};
use crate::beside;

/// An address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Ipv4,
    Ipv6,
}

/// What the rules of one family depend on; see [`Own`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Side {
    pub family: Family,
    pub node: String,
    pub zone: Option<String>,
    pub router: IpAddr,
    pub uplink: IpAddr,
    pub hosts: Vec<IpAddr>,
    /// `hosts`, and the further addresses at which ports are published.
    pub published: Vec<IpAddr>,
    pub pods: IpNet,
    pub cluster_pods: IpNet,
    pub services: IpNet,
    /// The cluster IPs at which the router itself answers.
    pub answered: Vec<IpAddr>,
    /// Addresses and ports of the host that lead to pods. The host's own ports are left out.
    pub host_ports: Vec<(IpAddr, Protocol, u16, SocketAddr)>,
    pub busy_ports: BTreeSet<Socket>,
    pub pod_ports: BTreeSet<PodPort>,
    pub gone: BTreeSet<IpAddr>,
    pub sees_sockets: bool,
    pub vxlan_port: Option<u16>,
}

impl Family {
    /// Its name in rules.
    pub fn word(self) -> &'static str {
        match self {
            Self::Ipv4 => "ip",
            Self::Ipv6 => "ip6",
        }
    }

    /// Whether an address is one of this family.
    pub fn has(self, address: IpAddr) -> bool {
        address.is_ipv6() == (self == Self::Ipv6)
    }

    /// Whether a Service has a cluster IP of this family.
    pub fn serves(self, service: &Service) -> bool {
        service.addresses.iter().any(|address| self.has(*address))
    }
}

impl Side {
    /// The side that every node has.
    pub fn ipv4(own: &Own) -> Self {
        let mut side = Self {
            family: Family::Ipv4,
            node: own.node.clone(),
            zone: own.zone.clone(),
            router: own.router.into(),
            uplink: own.uplink.into(),
            hosts: own.hosts.iter().copied().map(IpAddr::V4).collect(),
            published: own.published().into_iter().filter(IpAddr::is_ipv4).collect(),
            pods: own.pods.into(),
            cluster_pods: own.cluster_pods.into(),
            services: own.services.into(),
            answered: vec![own.api.into(), own.dns.into()],
            host_ports: Vec::new(),
            busy_ports: own.busy_ports.clone(),
            pod_ports: own.pod_ports.clone(),
            gone: own.gone.iter().copied().map(IpAddr::V4).collect(),
            sees_sockets: own.sees_sockets,
            vxlan_port: own.vxlan_port,
        };
        side.host_ports = side.open_host_ports(&own.host_ports, |port| Some(port.pod.into()));
        side
    }

    /// That of a node with IPv6.
    pub fn ipv6(own: &Own, view: &View) -> Option<Self> {
        let ipv6 = own.ipv6.as_ref()?;
        let mut side = Self {
            family: Family::Ipv6,
            router: ipv6.router.into(),
            uplink: ipv6.uplink.into(),
            hosts: own.ipv6_hosts.iter().copied().map(IpAddr::V6).collect(),
            published: own.published().into_iter().filter(IpAddr::is_ipv6).collect(),
            pods: ipv6.pods.into(),
            cluster_pods: ipv6.cluster_pods.into(),
            services: ipv6.services.into(),
            answered: Vec::new(),
            host_ports: Vec::new(),
            gone: gone(view, &own.gone),
            vxlan_port: None,
            ..Self::ipv4(own)
        };
        side.host_ports = side.open_host_ports(&own.host_ports, |port| port.ipv6_pod.map(IpAddr::V6));
        Some(side)
    }

    fn open_host_ports(
        &self,
        ports: &[HostPort],
        pod: impl Fn(&HostPort) -> Option<IpAddr>,
    ) -> Vec<(IpAddr, Protocol, u16, SocketAddr)> {
        let mut open = Vec::new();
        for one in ports {
            let Some(pod) = pod(one) else { continue };
            let addresses = if pod.is_loopback() { std::slice::from_ref(&pod) } else { &self.published[..] };
            let wanted = addresses.iter().filter(|host| one.is_wanted_at(**host));
            let hosts = wanted.filter(|host| !self.busy_ports.contains(&(**host, one.protocol, one.port)));
            open.extend(hosts.map(|host| (*host, one.protocol, one.port, SocketAddr::new(pod, one.pod_port))));
        }
        open
    }
}

/// The IPv6 addresses beside those of dead nodes' pods.
fn gone(view: &View, ipv4: &BTreeSet<Ipv4Addr>) -> BTreeSet<IpAddr> {
    let ranges = view.nodes.values().filter_map(|node| Some((node.ipv4_range()?, node.ipv6_range()?)));
    let pods = ranges.flat_map(|(range, ipv6)| {
        let own = ipv4.range(range.network()..=range.broadcast());
        own.map(move |address| beside(*address, range, ipv6).into())
    });
    pods.collect()
}
