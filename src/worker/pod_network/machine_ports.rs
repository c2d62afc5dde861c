//! The machine's addresses and listeners: where Services and host ports are published, and which ports they must leave alone.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use network_model::ports_in_use::{self, Socket, UNPUBLISHED_ADDRESSES};
use network_model::view::{Protocol, View};
use router::announce::{LocalAddress, local_addresses};
use router::rules::{Floating, Own, port_conflicts};

use crate::{Annotations, listeners, taken};

/// The most addresses in the annotation [`UNPUBLISHED_ADDRESSES`].
const UNPUBLISHED_MAX: usize = 8;

/// The machine at one moment.
#[derive(Debug, Default)]
pub(crate) struct MachinePorts {
    addresses: Vec<LocalAddress>,
    listeners: BTreeSet<Socket>,
}

impl MachinePorts {
    /// Asks the kernel, which takes milliseconds.
    pub fn read() -> io::Result<Self> {
        Ok(Self { addresses: local_addresses()?, listeners: listeners::of_machine()? })
    }

    /// The addresses that the ranges of `portAddresses` select.
    pub fn selected(&self, ranges: &[IpNet]) -> Vec<IpAddr> {
        self.publishable().filter(|address| ranges.iter().any(|range| range.contains(address))).collect()
    }

    /// The ports that are in use at an address of the machine. A wildcard counts for both families, because the
    /// kernel's tables do not show `IPV6_V6ONLY`.
    pub fn ports_at(&self, address: IpAddr) -> impl Iterator<Item = (Protocol, u16)> {
        let bound = self.listeners.iter().filter(move |(bound, ..)| bound.is_unspecified() || *bound == address);
        bound.map(|(_, protocol, port)| (*protocol, *port))
    }

    /// The ports in use at all addresses of the machine. An `external` address on no interface is translated to that of
    /// the `node`, and so has its listeners.
    pub fn busy(&self, node: IpAddr, external: Option<IpAddr>) -> BTreeSet<Socket> {
        // A node on a loopback address binds its ports there, so the listeners may be its own.
        let localhost = (!node.is_loopback()).then_some(IpAddr::V4(Ipv4Addr::LOCALHOST));
        let local = self.addresses.iter().map(|one| one.address).chain(localhost).map(|address| (address, address));
        let translated = external.filter(|external| !self.has(*external)).map(|external| (external, node));
        let sockets = local.chain(translated).flat_map(|(address, arrives_at)| {
            self.ports_at(arrives_at).map(move |(protocol, port)| (address, protocol, port))
        });
        sockets.collect()
    }

    /// Lets a Service keep its port at a translated address if the listener is its own endpoint. Only nodes and pods
    /// send to that address untranslated, and many routers would not send their packets back.
    pub fn keep_hairpins(&self, view: &View, own: &mut Own) {
        for (service, socket @ (address, _, port)) in port_conflicts(view, own) {
            if !self.has(address) && taken::is_endpoint(view, service, own, port) {
                own.busy_ports.remove(&socket);
            }
        }
    }

    /// The ports that other nodes report as in use. No report closes a port at an address of this machine, and a dead
    /// node's closes none at a floating address.
    pub fn busy_elsewhere(&self, view: &View, node: &str, floating: &Floating) -> Vec<Socket> {
        let reported = view.nodes.values().filter(|other| other.name != node).flat_map(|other| {
            other.ports_in_use.iter().filter(move |(address, ..)| other.ready || !floating.all.contains(address))
        });
        let is_here = |address: &IpAddr| address.is_loopback() || self.has(*address) || floating.held.contains(address);
        reported.filter(|(address, ..)| !is_here(address)).copied().collect()
    }

    /// What the Node reports. `own` has only this machine's busy ports.
    pub fn annotations(&self, view: &View, own: &Own, lacks_port_addresses: bool) -> Annotations {
        let is_internal_ip = |address: &IpAddr| own.node_addresses().any(|known| known == *address);
        let conflicts = port_conflicts(view, own).into_iter();
        let forwarded_by_others =
            conflicts.filter(|(service, (address, ..))| service.balancer.contains(address) && !is_internal_ip(address));
        let in_use = ports_in_use::encode(&forwarded_by_others.map(|(_, socket)| socket).collect());

        let others = self.publishable().filter(|one| !is_internal_ip(one) && (one.is_ipv4() || own.ipv6.is_some()));
        let others: Vec<String> = others.take(UNPUBLISHED_MAX).map(|address| address.to_string()).collect();
        let unpublished = (lacks_port_addresses && !others.is_empty()).then(|| others.join(","));
        Annotations::from([(ports_in_use::ANNOTATION, in_use), (UNPUBLISHED_ADDRESSES, unpublished)])
    }

    fn has(&self, address: IpAddr) -> bool {
        self.addresses.iter().any(|one| one.address == address)
    }

    fn publishable(&self) -> impl Iterator<Item = IpAddr> {
        self.addresses.iter().filter(|one| !one.is_internal).map(|one| one.address)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use network_model::view::{Node, Service, Slice};
    use serde_json::json;

    use super::*;
    use crate::settings::{ClusterRanges, Settings};

    pub(crate) fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    /// The node `a` at 192.0.2.1.
    pub(crate) fn own() -> Own {
        let [pods, services, range] = ["10.1.0.0/16", "10.2.0.0/16", "10.1.1.0/24"].map(|one| one.parse().unwrap());
        let cluster = ClusterRanges { pods, services, ipv6: None };
        Settings::new(cluster, range, [192, 0, 2, 1].into(), None).unwrap().own("a", None)
    }

    /// A machine with a program at port 22 of an address.
    fn machine(listener: &str) -> MachinePorts {
        let addresses = [("172.17.0.1", true), ("192.0.2.1", false), ("203.0.113.1", false), ("2001:db8::1", false)];
        MachinePorts {
            addresses: addresses
                .map(|(address, is_internal)| LocalAddress { address: ip(address), is_internal })
                .into(),
            listeners: [(ip(listener), Protocol::Tcp, 22)].into(),
        }
    }

    #[test]
    fn port_is_busy_at_every_address_that_reaches_its_listener() {
        for (listener, external, expected) in [
            ("0.0.0.0", "203.0.113.1", "127.0.0.1 172.17.0.1 192.0.2.1 203.0.113.1 2001:db8::1"),
            ("::", "198.51.100.1", "127.0.0.1 172.17.0.1 192.0.2.1 198.51.100.1 203.0.113.1 2001:db8::1"),
            ("192.0.2.1", "198.51.100.1", "192.0.2.1 198.51.100.1"),
            ("192.0.2.1", "203.0.113.1", "192.0.2.1"),
            ("2001:db8::1", "198.51.100.1", "2001:db8::1"),
            ("127.0.0.1", "198.51.100.1", "127.0.0.1"),
        ] {
            let busy = machine(listener).busy(ip("192.0.2.1"), Some(ip(external)));
            let addresses: Vec<String> = busy.iter().map(|(address, ..)| address.to_string()).collect();
            assert_eq!(addresses.join(" "), expected, "{listener} {external}");
        }
    }

    #[test]
    fn ranges_select_addresses_except_those_of_container_bridges() {
        let selected = |range: &str| machine("::").selected(&[range.parse().unwrap()]);
        assert_eq!(selected("0.0.0.0/0"), [ip("192.0.2.1"), ip("203.0.113.1")]);
        assert_eq!(selected("203.0.113.0/24"), [ip("203.0.113.1")]);
        assert_eq!(selected("::/0"), [ip("2001:db8::1")]);
        assert!(machine("::").selected(&[]).is_empty());
    }

    #[test]
    fn other_nodes_learn_of_busy_ports_at_addresses_that_they_forward() {
        let service = Service::read(&json!({
            "spec": {"clusterIP": "10.2.0.9", "ports": [{"port": 22}, {"port": 80}]},
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}, {"ip": "203.0.113.1"}]}},
        }));
        let mut view = View { services: Arc::new([(service.key(), Arc::new(service))].into()), ..View::default() };
        let machine = machine("0.0.0.0");
        let own = Own { busy_ports: machine.busy(ip("192.0.2.1"), None), ..own() };
        let annotations = machine.annotations(&view, &own, true);
        assert_eq!(annotations[UNPUBLISHED_ADDRESSES].as_deref(), Some("203.0.113.1"));
        assert_eq!(machine.annotations(&view, &own, false)[UNPUBLISHED_ADDRESSES], None);

        let node = Node::read(&json!({"metadata": {"name": "a", "annotations": annotations}}));
        view.nodes = Arc::new([("a".to_owned(), Arc::new(node))].into());
        let (public, other, none) = (ip("203.0.113.1"), MachinePorts::default(), Floating::default());
        assert_eq!(other.busy_elsewhere(&view, "b", &none), [(public, Protocol::Tcp, 22)]);
        assert!(other.busy_elsewhere(&view, "a", &none).is_empty(), "its own report");
        assert!(machine.busy_elsewhere(&view, "b", &none).is_empty(), "the address has moved to b");
        let held = Floating { held: [public].into(), ..Floating::default() };
        assert!(other.busy_elsewhere(&view, "b", &held).is_empty(), "b holds the address");
        let floating = Floating { all: [public].into(), ..Floating::default() };
        assert!(other.busy_elsewhere(&view, "b", &floating).is_empty(), "a is not Ready");
    }

    #[test]
    fn service_keeps_only_a_translated_address_and_only_for_its_own_endpoint() {
        for (external, endpoint, is_busy) in [
            ("198.51.100.1", "192.0.2.1", false),
            ("198.51.100.1", "10.1.1.2", true),
            ("203.0.113.1", "192.0.2.1", true),
        ] {
            let service = Service::read(&json!({
                "spec": {"clusterIP": "10.2.0.9", "ports": [{"port": 22}]},
                "status": {"loadBalancer": {"ingress": [{"ip": external}]}},
            }));
            let mut slice = Slice::read(&json!({"ports": [{"port": 22}], "endpoints": [{"addresses": [endpoint]}]}));
            slice.service = service.key();
            let slices = Arc::new([(service.key(), Arc::new(slice))].into());
            let view =
                View { services: Arc::new([(service.key(), Arc::new(service))].into()), slices, ..View::default() };
            let machine = machine("0.0.0.0");
            let mut own = Own { busy_ports: machine.busy(ip("192.0.2.1"), Some(ip(external))), ..own() };
            machine.keep_hairpins(&view, &mut own);
            assert_eq!(own.busy_ports.contains(&(ip(external), Protocol::Tcp, 22)), is_busy, "{external} {endpoint}");
        }
    }
}
