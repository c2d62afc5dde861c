//! The other nodes, as a router reaches them: through the host if they are on the same one, else by WireGuard or
//! by VXLAN with fixed entries. Nothing is learned from packets.

use super::names::{Names, UPLINK, VXLAN, WIREGUARD};
use super::plan::{NEIGHBOUR, plain_mtu, usable};
use super::programs::{bridge, ip};
use super::rtnetlink::{self, NeighbourEntry};
use super::state::{Route, State};
use super::tunnels::{Peer, Tunnels};
use super::{Error, Setup};
use crate::Ipv6;
use netlink_packet_route::AddressFamily;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

/// The kernel's table of the links in a thread's network namespace.
const LINKS: &str = "/proc/thread-self/net/dev";

/// How a router reaches other nodes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Ways {
    /// To the ranges of their pods.
    routes: BTreeSet<Route>,
    /// The MAC addresses of their VXLAN devices, by the gateways in `routes`.
    neighbours: BTreeMap<IpAddr, String>,
    /// Host and network identifier, by MAC address.
    tunnels: BTreeMap<String, (Ipv4Addr, u64)>,
}

impl Ways {
    /// The ways to peers. A peer without one is unreachable, by the router's route for all pods.
    pub fn plan(
        setup: &Setup,
        ipv6: Option<&Ipv6>,
        peers: &[Peer],
        tunnels: &Tunnels,
        host: &State,
        has_wireguard: bool,
    ) -> Self {
        let (mut ways, own) = (Self::default(), &setup.own);
        let both = |peer: &Peer| ipv6.and_then(|ipv6| Some((peer.ipv6_range?, ipv6.router)));
        for peer in peers.iter().filter(|peer| peer.name != setup.node) {
            if host.link(&Names::new(&setup.cluster, &peer.name).uplink).is_some() {
                ways.routes.insert(Route::new(peer.range, UPLINK).via(own.uplink).from(own.router));
                ways.routes.extend(both(peer).map(|(range, own)| Route::new(range, UPLINK).via(NEIGHBOUR).from(own)));
            }
        }
        for remote in &tunnels.remotes {
            let peer = &remote.peer;
            if has_wireguard && tunnels.encrypts_to(remote) {
                ways.routes.insert(Route::new(peer.range, WIREGUARD).from(own.router));
                ways.routes.extend(both(peer).map(|(range, own)| Route::new(range, WIREGUARD).from(own)));
            } else if tunnels.needs_vxlan() {
                let names = Names::new(&setup.cluster, &peer.name);
                let router = Ipv4Addr::from_bits(peer.range.network().to_bits() + 1);
                ways.routes.insert(Route::new(peer.range, VXLAN).via(router).from(own.router));
                ways.neighbours.insert(router.into(), names.mac.clone());
                if let Some((range, own)) = both(peer) {
                    let router = link_local(router);
                    ways.routes.insert(Route::new(range, VXLAN).via(router).from(own));
                    ways.neighbours.insert(router.into(), names.mac.clone());
                }
                ways.tunnels.insert(names.mac, (peer.address, u64::from(names.vni)));
            }
        }
        ways
    }

    /// Brings a router from what it has to these ways; says whether anything was different.
    pub async fn settle(&self, namespace: &Path, router: &State) -> Result<bool, Error> {
        let have = Self::read(namespace, router).await?;
        if have == *self {
            return Ok(false);
        }
        let [tunnels, routes, rest] = have.commands(self);
        bridge(Some(namespace), &tunnels).await?;
        ip(Some(namespace), &routes).await?;
        bridge(Some(namespace), &rest).await?;
        Ok(true)
    }

    async fn read(namespace: &Path, router: &State) -> Result<Self, Error> {
        let (neighbours, tunnels) = rtnetlink::query(Some(namespace), "neighbours", |socket| {
            let read = |family| rtnetlink::neighbours(socket, family);
            Ok((read(AddressFamily::Unspec)?, read(AddressFamily::Bridge)?))
        })
        .await?;
        let device = router.link(VXLAN).map(|link| link.index);
        let neighbours = neighbours.into_iter().filter(|entry| Some(entry.link) == device && entry.permanent);
        let tunnel = |entry: NeighbourEntry| match entry.address {
            IpAddr::V4(host) if Some(entry.link) == device => Some((entry.mac, (host, entry.vni?))),
            _ => None,
        };
        let is_to_peer = |route: &&Route| route.gateway.is_some() || route.device.as_deref() == Some(WIREGUARD);
        Ok(Self {
            // The default route is the router's own.
            routes: router.routes.iter().filter(is_to_peer).filter(|it| !it.is_default()).cloned().collect(),
            neighbours: neighbours.map(|entry| (entry.address, entry.mac)).collect(),
            tunnels: tunnels.into_iter().filter_map(tunnel).collect(),
        })
    }

    /// The commands that lead from these ways to the wanted ones: for `bridge`, for `ip`, and again for `bridge`. A
    /// route comes after the entries that it needs, and goes before them.
    fn commands(&self, wanted: &Self) -> [String; 3] {
        let new = wanted.tunnels.iter().filter(|(mac, way)| self.tunnels.get(*mac) != Some(*way));
        let tunnels = new.map(|(mac, (host, vni))| format!("fdb replace {mac} dev {VXLAN} dst {host} vni {vni}\n"));
        let old = self.tunnels.iter().filter(|(mac, _)| !wanted.tunnels.contains_key(*mac));
        let rest = old.map(|(mac, (host, vni))| format!("fdb delete {mac} dev {VXLAN} dst {host} vni {vni}\n"));

        let mut routes = String::new();
        for (router, mac) in wanted.neighbours.iter().filter(|(router, mac)| self.neighbours.get(*router) != Some(*mac))
        {
            routes += &format!("neigh replace {router} lladdr {mac} dev {VXLAN} nud permanent\n");
        }
        for route in wanted.routes.difference(&self.routes) {
            routes += &format!("route replace {route}\n");
        }
        for route in self.routes.difference(&wanted.routes) {
            // Others have been replaced.
            if !wanted.routes.iter().any(|other| other.destination == route.destination) {
                routes += &format!("route delete {route}\n");
            }
        }
        for router in self.neighbours.keys().filter(|router| !wanted.neighbours.contains_key(*router)) {
            routes += &format!("neigh delete {router} dev {VXLAN}\n");
        }
        [tunnels.collect(), routes, rest.collect()]
    }
}

/// The address of another node's router among the neighbours of a VXLAN device, by its IPv4 address.
fn link_local(router: Ipv4Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits(NEIGHBOUR.to_bits() >> 64 << 64 | u128::from(router.to_bits()))
}

/// The routers' links on this host, without a program; `None` if the kernel does not tell.
pub(super) fn uplinks() -> Option<BTreeSet<String>> {
    std::fs::read_to_string(LINKS).ok().map(|table| uplinks_in(&table))
}

fn uplinks_in(table: &str) -> BTreeSet<String> {
    let names = table.lines().filter_map(|line| Some(line.split_once(':')?.0.trim()));
    names.filter(|name| name.starts_with("bq")).map(str::to_owned).collect()
}

/// The MTU of a router's links: what the narrowest link to another host leaves, or the host's own MTU if all peers are
/// on it. `None` while no route leads to any of them.
pub(super) async fn mtu(setup: &Setup, host: &State, tunnels: &Tunnels) -> Result<Option<u32>, Error> {
    let hosts = tunnels.hosts();
    if hosts.is_empty() {
        return Ok(Some(plain_mtu(host, setup.address)));
    }
    let used: BTreeSet<u64> = rtnetlink::query(None, "routes to other nodes", |socket| {
        Ok(hosts.into_iter().filter_map(|host| rtnetlink::link_to(socket, host)).collect())
    })
    .await?;
    let links = host.links.iter().filter(|link| used.contains(&link.index));
    Ok(links.map(|link| usable(link) - tunnels.overhead()).min())
}

/// The commands that give links an MTU.
pub(super) fn resize(state: &State, mtu: u32, ours: impl Fn(&str) -> bool) -> String {
    let wrong = state.links.iter().filter(|link| link.mtu != mtu && ours(&link.name));
    wrong.map(|link| format!("link set dev {} mtu {mtu}\n", link.name)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::state::Link;
    use super::super::tests::{peer, setup};
    use super::*;

    #[test]
    fn routers_on_this_host_are_identified_by_their_interfaces() {
        let table = "Inter-|   Receive  |  Transmit\n face |bytes packets|bytes\n    lo: 1 2 3\nbq00aa11bb22: 4 5 6\n";
        assert_eq!(uplinks_in(table), BTreeSet::from(["bq00aa11bb22".to_owned()]));
    }

    #[test]
    fn peers_on_this_host_are_routed_via_the_uplink_and_others_via_vxlan() {
        let address = Ipv4Addr::new(192, 0, 2, 11);
        let setup = setup("a", 2, address);
        let near = Names::new(&setup.cluster, "b").uplink;
        let links = vec![
            Link { name: near, ..Link::default() },
            Link { name: "eth0".to_owned(), addresses: [address.into()].into(), ..Link::default() },
        ];
        let host = State { links, ..State::default() };
        let far = Ipv4Addr::new(192, 0, 2, 12);
        let peers = [peer("a", 2, address), peer("b", 3, address), peer("c", 4, far), peer("gone", 5, address)];
        let tunnels = |peers: &[Peer]| Tunnels::plan(&setup, peers, &Default::default(), &host);
        let plan = |ipv6, peers: &[Peer]| Ways::plan(&setup, ipv6, peers, &tunnels(peers), &host, false);
        let ways = plan(setup.own.ipv6.as_ref(), &peers);
        let routes: Vec<String> = ways.routes.iter().map(Route::to_string).collect();
        assert_eq!(
            routes,
            [
                "10.1.3.0/24 via 10.1.2.254 dev up0 onlink src 10.1.2.1",
                "10.1.4.0/24 via 10.1.4.1 dev bqvx onlink src 10.1.2.1",
                "fd12:1:0:3::/64 via fe80::2 dev up0 src fd12:1:0:2::1 metric 1024",
                "fd12:1:0:4::/64 via fe80::a01:401 dev bqvx src fd12:1:0:2::1 metric 1024",
            ]
        );
        assert_eq!(tunnels(&peers).hosts(), BTreeSet::from([far]));
        assert_eq!(ways.commands(&ways), [const { String::new() }; 3]);

        // A node that moves keeps its MAC address: its entry is replaced, and nothing removed.
        let moved = [peer("b", 3, address), peer("c", 4, Ipv4Addr::new(192, 0, 2, 13))];
        let moved = plan(setup.own.ipv6.as_ref(), &moved);
        let [tunnels, routes, rest] = ways.commands(&moved);
        assert!(tunnels.contains("dst 192.0.2.13") && routes.is_empty() && rest.is_empty(), "{tunnels}{routes}{rest}");

        let [tunnels, routes, rest] = ways.commands(&Ways::default());
        assert_eq!((tunnels.as_str(), routes.lines().count(), rest.lines().count()), ("", 6, 1));
        assert!(routes.ends_with("neigh delete 10.1.4.1 dev bqvx\nneigh delete fe80::a01:401 dev bqvx\n"));
        let without = plan(None, &peers);
        assert_eq!((without.routes.len(), without.neighbours.len()), (2, 1), "this machine has no IPv6");
    }
}
