//! How pods reach agents and masters that listen on loopback addresses, as those of a local cluster do.
//!
//! A node's uplink address stands for its own, and the API's cluster IP for those of the masters, whose certificates
//! include it. The agent relays these ports, for clients within the cluster only.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

use base::Stopping;
use client::Address;
use network_model::view::Protocol;
use router::rules::HostPort;

use crate::relays::{Relays, Targets};
use crate::{API_PORT, DNS_PORT, Routed};

/// The relays to this node's agent and to the masters.
pub(crate) struct LoopbackRelays {
    agent: Relays,
    masters: Relays,
}

impl LoopbackRelays {
    /// No relays yet.
    pub fn new(routed: &Routed) -> Self {
        let clients = routed.settings.cluster.pods;
        Self {
            agent: Relays::restricted(clients, None),
            masters: Relays::restricted(clients, Some(routed.router.clone())),
        }
    }

    /// Relays to those of `agent` and `masters` that are on loopback addresses.
    pub fn set(&mut self, routed: &Routed, agent: SocketAddr, masters: &[Address], stopping: &Stopping) {
        let own = routed.settings.own("", None);
        self.agent.set(&to_agent(own.uplink, agent), stopping);
        self.masters.set(&to_masters(own.api, masters), stopping);
    }
}

fn to_agent(uplink: Ipv4Addr, agent: SocketAddr) -> Targets {
    match agent {
        SocketAddr::V4(agent) if agent.ip().is_loopback() => {
            Targets::from([((Protocol::Tcp, SocketAddrV4::new(uplink, agent.port())), agent)])
        }
        _ => Targets::new(),
    }
}

/// The masters are those that the agent itself calls. Endpoints of the Service `kubernetes` could name any local port.
fn to_masters(api: Ipv4Addr, masters: &[Address]) -> Targets {
    let masters =
        masters.iter().filter_map(|master| Some(SocketAddrV4::new(master.host().parse().ok()?, master.port())));
    let relayed = masters.filter(|master| master.ip().is_loopback() && ![API_PORT, DNS_PORT].contains(&master.port()));
    // Sorted, because the order of the masters changes, and two may have the same port.
    let mut relayed: Vec<SocketAddrV4> = relayed.collect();
    relayed.sort();
    relayed.into_iter().map(|master| ((Protocol::Tcp, SocketAddrV4::new(api, master.port())), master)).collect()
}

/// The loopback address at which the agent relays a host port.
pub(crate) fn relayed_at(port: &HostPort) -> Option<Ipv4Addr> {
    let host = port.host.filter(|host| !host.is_unspecified());
    host.map_or(Some(Ipv4Addr::LOCALHOST), crate::v4).filter(Ipv4Addr::is_loopback)
}

/// A host port as the kernel forwards it. One at the node's loopback address is also open at the uplink address, which
/// is its pod's `hostIP`. Those at other loopback addresses are only relayed.
pub(crate) fn forwarded(port: HostPort, node: Ipv4Addr, uplink: Option<Ipv4Addr>) -> Option<HostPort> {
    match port.host {
        Some(host) if host.is_loopback() => {
            uplink.filter(|_| host == IpAddr::V4(node)).map(|uplink| HostPort { host: Some(uplink.into()), ..port })
        }
        _ => Some(port),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UPLINK: Ipv4Addr = Ipv4Addr::new(10, 130, 7, 254);

    fn shown(targets: &Targets) -> Vec<String> {
        targets.iter().map(|((_, listen), target)| format!("{listen} {target}")).collect()
    }

    #[test]
    fn only_loopback_addresses_are_relayed() {
        let agent = |address: &str| shown(&to_agent(UPLINK, address.parse().unwrap()));
        assert_eq!(agent("127.0.0.11:7001"), ["10.130.7.254:7001 127.0.0.11:7001"]);
        assert!(agent("192.0.2.7:10250").is_empty());

        let masters =
            [("127.0.0.1", 7003), ("127.0.0.1", 7002), ("127.0.0.1", 443), ("192.0.2.1", 6443), ("m.example", 6443)];
        let masters = masters.map(|(host, port)| Address::new(host, port).unwrap());
        let found = shown(&to_masters(Ipv4Addr::new(10, 70, 0, 1), &masters));
        assert_eq!(found, ["10.70.0.1:7002 127.0.0.1:7002", "10.70.0.1:7003 127.0.0.1:7003"]);
    }

    #[test]
    fn host_port_on_the_nodes_loopback_address_is_mapped_to_its_uplink_address() {
        let host = |host: Option<&str>| {
            let port = HostPort {
                host: host.map(|host| host.parse().unwrap()),
                port: 80,
                protocol: Protocol::Tcp,
                pod: Ipv4Addr::new(10, 130, 7, 2),
                ipv6_pod: None,
                pod_port: 8080,
            };
            forwarded(port, Ipv4Addr::new(127, 0, 0, 11), Some(UPLINK)).map(|port| port.host)
        };
        assert_eq!(host(Some("127.0.0.11")), Some(Some(UPLINK.into())));
        assert_eq!(host(Some("127.0.0.1")), None);
        assert_eq!(host(Some("192.0.2.7")), Some(Some([192, 0, 2, 7].into())));
        assert_eq!(host(None), Some(None));
    }
}
