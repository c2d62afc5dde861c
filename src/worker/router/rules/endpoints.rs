//! The choice of endpoints: which of a Service's endpoints get new connections.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};

use ipnet::IpNet;
use network_model::view::{Endpoint, Node, Port, Service, Slice, View};

use super::Own;
use super::side::Side;

/// Whose endpoints a Service may use, by its traffic policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Those of all nodes.
    Cluster,
    /// Those of this node.
    Local,
}

/// The IPv4 endpoints that get new connections to a port of a Service, sorted, each once.
///
/// These are the ready ones; if there is none, those that terminate and still serve. Topology hints count if every
/// ready endpoint has one and one fits this node, else this zone.
pub fn endpoints(view: &View, service: &Service, port: &Port, own: &Own, reach: Reach) -> Vec<SocketAddrV4> {
    let chosen = choose(view, &slices_of(view, service), port, &Side::ipv4(own), reach).into_iter();
    let ipv4 = |socket| if let SocketAddr::V4(socket) = socket { Some(socket) } else { None };
    chosen.filter_map(ipv4).collect()
}

/// The same for IPv6; none on a node without it.
pub fn ipv6_endpoints(view: &View, service: &Service, port: &Port, own: &Own, reach: Reach) -> Vec<SocketAddr> {
    Side::ipv6(own, view).map(|side| choose(view, &slices_of(view, service), port, &side, reach)).unwrap_or_default()
}

fn slices_of<'a>(view: &'a View, service: &Service) -> Vec<&'a Slice> {
    let key = service.key();
    view.slices.values().map(|slice| &**slice).filter(|slice| slice.service == key).collect()
}

/// All IPv4 addresses that pods of a node can have, whether or not a Service leads there.
pub fn pods_of(node: &Node) -> BTreeSet<Ipv4Addr> {
    let ranges = node.ranges.iter().filter_map(|range| match range {
        IpNet::V4(range) => Some(range.hosts()),
        IpNet::V6(_) => None,
    });
    ranges.flatten().collect()
}

/// All slices by their Service (`namespace/name`).
pub(super) fn by_service(view: &View) -> HashMap<&str, Vec<&Slice>> {
    let mut all: HashMap<&str, Vec<&Slice>> = HashMap::new();
    for slice in view.slices.values() {
        all.entry(&slice.service).or_default().push(slice);
    }
    all
}

/// [`endpoints`] of a Service whose slices are known.
pub(super) fn choose(view: &View, slices: &[&Slice], port: &Port, own: &Side, reach: Reach) -> Vec<SocketAddr> {
    let mut all = candidates(slices, port, own);
    all.retain(|(socket, one)| is_reached(view, own, socket.ip(), one));
    let within = |endpoint: &Endpoint| reach == Reach::Cluster || endpoint.node.as_deref() == Some(own.node.as_str());
    let mut ready: Vec<Candidate> = all.iter().copied().filter(|(_, one)| one.ready && within(one)).collect();
    if ready.iter().any(|(socket, _)| !own.gone.contains(&socket.ip())) {
        ready.retain(|(socket, _)| !own.gone.contains(&socket.ip()));
    }
    if reach == Reach::Cluster {
        follow_hints(&mut ready, own);
    }
    if ready.is_empty() {
        ready = all.into_iter().filter(|(_, one)| one.serving && one.terminating && within(one)).collect();
    }
    let sorted: BTreeSet<SocketAddr> = ready.into_iter().map(|(socket, _)| socket).collect();
    sorted.into_iter().collect()
}

type Candidate<'a> = (SocketAddr, &'a Endpoint);

/// The endpoints that have the port, ready or not. The port's number may differ from slice to slice.
fn candidates<'a>(slices: &[&'a Slice], port: &Port, own: &Side) -> Vec<Candidate<'a>> {
    let mut found = Vec::new();
    for slice in slices {
        let same = slice.ports.iter().filter(|one| one.name == port.name && one.protocol == port.protocol);
        for number in same.filter_map(|one| one.port) {
            for endpoint in &slice.endpoints {
                let address = endpoint.address;
                if own.family.has(address)
                    && (is_routed(address) || own.cluster_pods.contains(&address))
                    && !own.services.contains(&address)
                {
                    found.push((SocketAddr::new(address, number), endpoint));
                }
            }
        }
    }
    found
}

/// Whether packets find their way from this node. Pods that are on their container engine's bridge are reached by their
/// own machine only.
fn is_reached(view: &View, own: &Side, address: IpAddr, endpoint: &Endpoint) -> bool {
    if endpoint.pod.is_none() || own.cluster_pods.contains(&address) {
        return true;
    }
    let Some(node) = &endpoint.node else { return true };
    // With host networking a pod has its node's address.
    *node == own.node || view.nodes.get(node).is_some_and(|node| node.addresses.contains(&address))
}

/// Metadata services of clouds that have no link-local address: of Alibaba Cloud, Azure and Oracle Cloud.
const METADATA: [Ipv4Addr; 3] =
    [Ipv4Addr::new(100, 100, 100, 200), Ipv4Addr::new(168, 63, 129, 16), Ipv4Addr::new(192, 0, 0, 192)];

/// The same in IPv6, of Amazon, Google and Oracle.
const IPV6_METADATA: [Ipv6Addr; 3] = [
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe),
];

/// Whether an address can be that of another machine or pod. Loopback and link-local addresses would lead to the node's
/// own programs and to the metadata service of a cloud.
pub(super) fn is_routed(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            !(address.is_loopback()
                || address.is_link_local()
                || address.is_multicast()
                || address.is_broadcast()
                || address.octets()[0] == 0
                || METADATA.contains(&address))
        }
        IpAddr::V6(address) => {
            !(address.is_loopback()
                || address.is_unspecified()
                || address.is_unicast_link_local()
                || address.is_multicast()
                || address.to_ipv4_mapped().is_some()
                || IPV6_METADATA.contains(&address)
                || translated(address).is_some_and(|address| !is_routed(address.into())))
        }
    }
}

/// The IPv4 address to which a translator (64:ff9b::/96) leads packets for an IPv6 address.
fn translated(address: Ipv6Addr) -> Option<Ipv4Addr> {
    let [.., a, b, c, d] = address.octets();
    (address.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0]).then(|| Ipv4Addr::new(a, b, c, d))
}

/// Whether an endpoint is meant for this node; `None` without a hint.
type Hint<'a> = dyn Fn(&Endpoint) -> Option<bool> + 'a;

/// Leaves the endpoints that topology hints give to this node, else those for its zone, else all.
fn follow_hints(ready: &mut Vec<Candidate>, own: &Side) {
    let for_node = |one: &Endpoint| Some(one.for_nodes.as_ref()?.contains(&own.node));
    let for_zone = |one: &Endpoint| Some(one.for_zones.as_ref()?.iter().any(|zone| Some(zone) == own.zone.as_ref()));
    let hints: [&Hint; 2] = [&for_node, &for_zone];
    for hint in hints {
        let complete = ready.iter().all(|(_, one)| hint(one).is_some());
        if complete && ready.iter().any(|(_, one)| hint(one) == Some(true)) {
            ready.retain(|(_, one)| hint(one) == Some(true));
            return;
        }
    }
}
