//! Traffic from outside to Services: node ports and the addresses of load balancers.
//!
//! The host hands such packets to its node's router, at the router's own address. There the port alone tells the
//! Service: it is the node port, or a spare port for a load balancer's port without a node port.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use network_model::ports_in_use::Socket;
use network_model::view::{Port, Protocol, Service, View};

use super::elements::{Key, Value};
use super::endpoints::is_routed;
use super::side::{Family, Side};
use super::table::{Kind, Rules};
use super::{Own, PodPort};

/// The rule that reads a map of restricted ports. Established connections go on, and their packets cost no lookup.
pub(super) fn sources(family: Family, map: &str) -> String {
    format!("ct state new {} daddr . meta l4proto . th dport vmap @{map}", family.word())
}
/// Spare ports of the router: the first, and how many there are. They lie above the usual node ports.
const FIRST: usize = 40_000;
const COUNT: usize = 20_000;

/// Spare ports by Service, and by protocol and port of the Service.
pub(super) type SparePorts = BTreeMap<String, BTreeMap<(Protocol, u16), u16>>;

/// Which addresses and ports lead from outside to Services, for one node.
pub(super) struct Outside<'a> {
    own: &'a Side,
    /// The addresses of other nodes, which decide themselves what their ports lead to.
    others: HashSet<IpAddr>,
    spare_ports: &'a SparePorts,
}

/// The Services that have traffic of a family and are not handled by somebody else.
pub(super) fn served(view: &View, family: Family) -> impl Iterator<Item = (&str, &Service)> {
    let all = view.services.iter().map(|(key, service)| (key.as_str(), &**service));
    all.filter(move |(_, one)| !one.foreign && !one.headless && one.external_name.is_none() && family.serves(one))
}

/// The addresses and ports that would lead to a Service if they were not busy.
pub fn port_conflicts<'a>(view: &'a View, own: &Own) -> Vec<(&'a Service, Socket)> {
    let (busy, spare_ports, mut found) = (numbers(&own.busy_ports), SparePorts::new(), Vec::new());
    let may_be_busy =
        |port: &&Port| port.node_port.into_iter().chain([port.port]).any(|one| busy.contains(&(port.protocol, one)));
    for side in std::iter::once(Side::ipv4(own)).chain(Side::ipv6(own, view)) {
        let outside = Outside::new(view, &side, &spare_ports);
        for (_, service) in served(view, side.family) {
            for port in service.ports.iter().filter(may_be_busy) {
                let wanted = outside.node_ports(port).chain(outside.balancers(service, port));
                found.extend(wanted.filter(|socket| own.busy_ports.contains(socket)).map(|socket| (service, socket)));
            }
        }
    }
    found
}

/// The protocols and port numbers of sockets.
fn numbers(sockets: &BTreeSet<Socket>) -> BTreeSet<(Protocol, u16)> {
    sockets.iter().map(|(_, protocol, port)| (*protocol, *port)).collect()
}

impl<'a> Outside<'a> {
    pub fn new(view: &View, own: &'a Side, spare_ports: &'a SparePorts) -> Self {
        let others = view.nodes.values().filter(|node| node.name != own.node);
        Self { own, others: others.flat_map(|node| node.addresses.clone()).collect(), spare_ports }
    }

    /// The port of the router that stands for a Service's port; `None` if nothing outside leads there.
    pub fn router_port(&self, key: &str, port: &Port) -> Option<u16> {
        port.node_port.or_else(|| self.spare_ports.get(key)?.get(&(port.protocol, port.port)).copied())
    }

    /// The addresses and ports outside the cluster's ranges that lead to a Service's port.
    pub fn entries(&self, service: &Service, port: &Port) -> Vec<Key> {
        self.free(self.node_ports(port).chain(self.balancers(service, port)))
    }

    /// A Service's node port at the addresses that this node publishes.
    fn node_ports(&self, port: &Port) -> impl Iterator<Item = Socket> {
        self.own.published.iter().filter_map(move |host| Some((*host, port.protocol, port.node_port?)))
    }

    /// The load balancer's addresses that this node answers for, with a Service's port. The node's own address stands
    /// for all that it publishes, unless the Service has chosen it in `externalIPs`.
    fn balancers(&self, service: &Service, port: &Port) -> BTreeSet<Socket> {
        let own = self.own;
        let addresses = service.balancer.iter().copied().filter(|address| own.family.has(*address));
        let usable = addresses.filter(|address| {
            let inside = own.cluster_pods.contains(address) || own.services.contains(address);
            let other = inside || self.others.contains(address);
            own.hosts.contains(address) || (is_routed(*address) && !other)
        });
        let is_on_node =
            own.hosts.iter().any(|host| service.balancer.contains(host) && !service.external_ips.contains(host));
        let further = own.published.iter().copied().filter(|address| is_on_node && !own.hosts.contains(address));
        usable.chain(further).map(|address| (address, port.protocol, port.port)).collect()
    }

    /// Those at which no program listens.
    fn free(&self, sockets: impl Iterator<Item = Socket>) -> Vec<Key> {
        let free = sockets.filter(|socket| !self.own.busy_ports.contains(socket));
        free.map(|(address, protocol, port)| Key::Port(address, protocol, port)).collect()
    }

    /// Adds the map `restricted`: load balancers' addresses that only some clients may use.
    pub fn restrict(&self, rules: &mut Rules, view: &View) {
        // The first Service of an address and port counts, with or without a restriction.
        let mut entries = BTreeMap::new();
        for (key, service) in served(view, self.own.family).filter(|(_, service)| !service.balancer.is_empty()) {
            let chain = (!service.sources.is_empty()).then(|| sources_chain(key));
            for entry in self.free(service.ports.iter().flat_map(|port| self.balancers(service, port))) {
                entries.entry(entry).or_insert_with(|| chain.clone());
            }
            if let Some(chain) = chain {
                rules.chain(&*chain, "", allowed(&service.sources, self.own.family));
            }
        }
        let restricted = entries.into_iter().filter_map(|(entry, chain)| Some((entry, Value::Goto(chain?))));
        rules.set("restricted", Kind::Verdicts, restricted.collect());
    }
}

/// The map `restricted-pods`: as `restricted`, for [`PodPort`]s. Each Service's chain comes with that map.
pub(super) fn restricted_pods(view: &View, own: &Side, spare_ports: &SparePorts) -> BTreeMap<Key, Value> {
    let mut entries = BTreeMap::new();
    if own.pod_ports.is_empty() {
        return entries;
    }
    let outside = Outside::new(view, own, spare_ports);
    for (key, service) in served(view, own.family).filter(|(_, service)| !service.sources.is_empty()) {
        let is_of_pod = |one: &&Port| {
            own.pod_ports.contains(&PodPort { service: key.to_owned(), protocol: one.protocol, port: one.port })
        };
        let sockets = service.ports.iter().filter(is_of_pod).flat_map(|port| outside.balancers(service, port));
        for (address, protocol, port) in sockets.filter(|(address, ..)| !own.hosts.contains(address)) {
            entries.entry(Key::Port(address, protocol, port)).or_insert_with(|| Value::Goto(sources_chain(key)));
        }
    }
    entries
}

fn sources_chain(service: &str) -> Arc<str> {
    Arc::from(format!("sources-{service}"))
}

/// The rules that let only `sources` pass.
fn allowed(sources: &[IpNet], family: Family) -> Vec<String> {
    let ranges = sources.iter().filter(|range| family.has(range.addr())).map(IpNet::trunc);
    // Ranges in one set must not overlap.
    let ranges: Vec<String> = IpNet::aggregate(&ranges.collect()).iter().map(IpNet::to_string).collect();
    let ip = family.word();
    let pass = (!ranges.is_empty()).then(|| format!("{ip} saddr {{ {} }} accept", ranges.join(", ")));
    pass.into_iter().chain(["drop".to_owned()]).collect()
}

/// Spare ports for load balancers' ports without node port. A port depends on the Service's name, not on other
/// Services, unless two meet: the later one by name moves on to the next free port.
pub(super) fn spare_ports(view: &View, family: Family) -> SparePorts {
    let needs_some = |service: &Service| service.ports.iter().any(|port| port.node_port.is_none());
    let balanced = served(view, family).filter(|(_, service)| !service.balancer.is_empty() && needs_some(service));
    let mut balanced = balanced.peekable();
    if balanced.peek().is_none() {
        return SparePorts::new();
    }
    let ports = served(view, family).flat_map(|(_, service)| &service.ports);
    let mut taken: BTreeSet<(Protocol, u16)> =
        ports.filter_map(|port| Some((port.protocol, port.node_port?))).collect();
    let mut all = SparePorts::new();
    for (key, service) in balanced {
        for port in service.ports.iter().filter(|port| port.node_port.is_none()) {
            let name = format!("{key}/{}", port.port);
            let start = name.bytes().fold(0, |sum: usize, byte| (sum * 31 + usize::from(byte)) % COUNT);
            let mut numbers = (0..COUNT).filter_map(|step| u16::try_from(FIRST + (start + step) % COUNT).ok());
            if let Some(number) = numbers.find(|number| taken.insert((port.protocol, *number))) {
                all.entry(key.to_owned()).or_default().insert((port.protocol, port.port), number);
            }
        }
    }
    all
}
