//! What a router and its host should have: links, addresses and routes, apart from those of pods and peers.

use super::Setup;
use super::names::{Names, UPLINK, VXLAN, WIREGUARD};
use super::state::{Link, Plan, Route, State};
use super::tunnels::VXLAN_BYTES;
use crate::Ipv6;
use ipnet::{Ipv4Net, Ipv6Net};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The router's address on its links to pods and to the host, by which IPv6 routes lead.
pub(super) const ROUTER: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
/// The address at the other end of these links.
pub(super) const NEIGHBOUR: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 2);

/// The MTU of Ethernet, where no link tells one.
const ETHERNET: u32 = 1500;
/// The largest MTU of a veth.
const LARGEST: u32 = 65_535;

/// The commands that make missing links: first those for the router, then those for the host, in whose namespace the
/// VXLAN device has to be made, since its packets come and go there. Without `with_vxlan` that device is deleted.
pub(super) fn links(setup: &Setup, names: &Names, host: &State, router: &State, with_vxlan: bool) -> (String, String) {
    let (mut inner, mut outer) = (String::new(), String::new());
    let Names { namespace, uplink, mac, vni, .. } = names;
    let mtu = mtu(setup, host, router);
    let ends = (host.link(uplink), router.link(UPLINK));
    if !matches!(ends, (Some(outside), Some(inside)) if outside.joins(inside)) {
        // The rest of a router that is gone; with one end goes the other.
        if ends.0.is_some() {
            outer += &format!("link delete dev {uplink}\n");
        }
        if ends.1.is_some() {
            inner += &format!("link delete dev {UPLINK}\n");
        }
        outer +=
            &format!("link add name {uplink} mtu {mtu} type veth peer name {UPLINK} mtu {mtu} netns {namespace}\n");
    }
    let wanted = Some((u64::from(*vni), setup.address, u64::from(setup.port)));
    let device = router.link(VXLAN);
    let is_right = device.is_some_and(|device| device.vxlan == wanted && device.mac == *mac);
    if device.is_some() && !(is_right && with_vxlan) {
        inner += &format!("link delete dev {VXLAN}\n");
    }
    if with_vxlan && !is_right {
        outer += &format!(
            "link add name {VXLAN} netns {namespace} address {mac} mtu {mtu} type vxlan id {vni} local {} dstport {} \
             nolearning\n",
            setup.address, setup.port
        );
    }
    (inner, outer)
}

/// The links to other machines that a router has.
pub(super) fn tunnel_links(router: &State) -> impl Iterator<Item = &'static str> {
    [VXLAN, WIREGUARD].into_iter().filter(|name| router.link(name).is_some())
}

/// The router's own part.
pub(super) fn router(setup: &Setup, ipv6: Option<&Ipv6>, with_vxlan: bool) -> Plan {
    let own = &setup.own;
    let mut uplink = vec![IpAddr::from(own.router)];
    let mut routes = vec![
        Route::new(Ipv4Net::default(), UPLINK).via(own.uplink).from(own.router),
        Route::new(IpAddr::from(own.uplink), UPLINK).from(own.router),
        // Nothing for an address that nobody has leaves by the default route.
        Route::unreachable(own.cluster_pods),
        Route::unreachable(own.services),
    ];
    if let Some(ipv6) = ipv6 {
        uplink.extend([IpAddr::from(ipv6.router), ROUTER.into()]);
        routes.extend([
            Route::new(Ipv6Net::default(), UPLINK).via(NEIGHBOUR).from(ipv6.router),
            Route::new(IpAddr::from(ipv6.uplink), UPLINK).from(ipv6.router),
            Route::unreachable(ipv6.cluster_pods),
            Route::unreachable(ipv6.services),
        ]);
    }
    let mut links = vec![("lo".to_owned(), vec![own.api.into(), own.dns.into()]), (UPLINK.to_owned(), uplink)];
    links.extend(with_vxlan.then(|| (VXLAN.to_owned(), Vec::new())));
    Plan { links, routes: routes.into_iter().collect() }
}

/// The host's part: by the uplink it reaches own pods, other nodes' pods and Services. Several nodes of a cluster on
/// one host have routes to the latter two, each with its own metric, and one stands in for another.
pub(super) fn host(setup: &Setup, ipv6: Option<&Ipv6>, names: &Names) -> Plan {
    let own = &setup.own;
    let shared = |route| Route { metric: names.metric, ..route };
    let mut addresses = vec![IpAddr::from(own.uplink)];
    let route = |destination: Ipv4Net| Route::new(destination, &names.uplink).via(own.router).from(own.uplink);
    let mut routes = vec![route(own.pods), shared(route(own.cluster_pods)), shared(route(own.services))];
    if let Some(ipv6) = ipv6 {
        addresses.extend([IpAddr::from(ipv6.uplink), NEIGHBOUR.into()]);
        let route = |destination: Ipv6Net| Route::new(destination, &names.uplink).via(ROUTER).from(ipv6.uplink);
        routes.extend([route(ipv6.pods), shared(route(ipv6.cluster_pods)), shared(route(ipv6.services))]);
    }
    Plan { links: vec![(names.uplink.clone(), addresses)], routes: routes.into_iter().collect() }
}

/// The MTU of new links: that of the links that are there, else one that suits peers on other hosts, too.
pub(super) fn mtu(setup: &Setup, host: &State, router: &State) -> u32 {
    let present = router.link(UPLINK).or_else(|| router.link(VXLAN));
    present.map_or_else(|| plain_mtu(host, setup.address) - VXLAN_BYTES, |link| link.mtu)
}

/// The MTU of the host's way to the world: by its default route, else by the link with the node's address.
pub(super) fn plain_mtu(host: &State, address: Ipv4Addr) -> u32 {
    let default = host.routes.iter().find(|route| route.destination == Ipv4Net::default().into());
    let by_route = default.and_then(|route| host.link(route.device.as_deref()?));
    let by_address = || host.links.iter().find(|link| link.name != "lo" && link.addresses.contains(&address.into()));
    by_route.or_else(by_address).map_or(ETHERNET, usable)
}

/// A link's MTU, within what our own links can have.
pub(super) fn usable(link: &Link) -> u32 {
    link.mtu.clamp(576 + VXLAN_BYTES, LARGEST)
}

#[cfg(test)]
mod tests {
    use super::super::tests::setup;
    use super::*;

    fn link(name: &str, index: u64, peer: u64) -> Link {
        Link { name: name.to_owned(), index, peer: Some(peer), mtu: 1400, up: true, ..Link::default() }
    }

    #[test]
    fn plan_changes_only_missing_or_wrong_state() {
        let setup = setup("a", 2, Ipv4Addr::new(192, 0, 2, 11));
        let names = Names::new(&setup.cluster, &setup.node);
        let mut host = State { links: vec![link(&names.uplink, 5, 2)], ..State::default() };
        let vxlan = Some((u64::from(names.vni), setup.address, 4789));
        let device = Link { vxlan, mac: names.mac.clone(), ..link(VXLAN, 3, 3) };
        let mut router = State { links: vec![link(UPLINK, 2, 5), device], ..State::default() };
        assert_eq!(links(&setup, &names, &host, &router, true), (String::new(), String::new()));

        router.links[1].vxlan = Some((1, setup.address, 4789));
        let (inner, outer) = links(&setup, &names, &host, &router, true);
        assert_eq!(inner, "link delete dev bqvx\n");
        assert!(outer.starts_with("link add name bqvx") && outer.contains("mtu 1400") && outer.lines().count() == 1);

        // The uplink leads to a router that is gone.
        let (inner, outer) = links(&setup, &names, &host, &State::default(), true);
        let lines: Vec<&str> = outer.lines().collect();
        assert!(inner.is_empty() && lines.len() == 3 && lines[0].starts_with("link delete dev bq"), "{outer}");
        host.links.clear();
        assert_eq!(links(&setup, &names, &host, &State::default(), true).1.lines().count(), 2);
    }

    #[test]
    fn mtu_comes_from_the_default_route_or_else_the_node_address_interface() {
        let address = Ipv4Addr::new(192, 0, 2, 11);
        let mut host = State { links: vec![link("eth0", 2, 3)], ..State::default() };
        assert_eq!(plain_mtu(&host, address), 1500);
        host.links[0].addresses.insert(address.into());
        assert_eq!(plain_mtu(&host, address), 1400);
        host.links.push(Link { mtu: 9000, ..link("eth1", 3, 4) });
        host.routes.insert(Route::new(Ipv4Net::default(), "eth1").from(address));
        assert_eq!(plain_mtu(&host, address), 9000);
    }
}
