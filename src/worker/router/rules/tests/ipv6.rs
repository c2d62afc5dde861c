//! Tests of IPv6: it gets the same decisions as IPv4.

use std::net::Ipv6Addr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::changes::Numbers;
use super::*;
use crate::Ipv6;

/// The IPv6 address that stands for an IPv4 address in these tests.
fn twin(address: Ipv4Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits((0xfd00 << 112) + u128::from(address.to_bits()))
}

fn twin_range(range: Ipv4Net) -> Ipv6Net {
    Ipv6Net::new(twin(range.network()), range.prefix_len() + 96).unwrap()
}

fn with_twins(addresses: &mut Vec<IpAddr>) {
    let twins: Vec<IpAddr> = addresses.iter().map(|one| twin_of(*one)).collect();
    addresses.extend(twins);
}

fn twin_of(address: IpAddr) -> IpAddr {
    if let IpAddr::V4(address) = address { twin(address).into() } else { address }
}

fn own_with_ipv6() -> Own {
    let own = own();
    let ipv6 = Ipv6 {
        router: twin(own.router),
        uplink: twin(own.uplink),
        pods: twin_range(own.pods),
        cluster_pods: twin_range(own.cluster_pods),
        services: twin_range(own.services),
    };
    Own { ipv6: Some(ipv6), ipv6_hosts: own.hosts.iter().copied().map(twin).collect(), ..own }
}

/// The same cluster with both families everywhere.
fn dual(view: &View) -> View {
    let mut view = view.clone();
    for service in Arc::make_mut(&mut view.services).values_mut() {
        let service = Arc::make_mut(service);
        with_twins(&mut service.addresses);
        with_twins(&mut service.balancer);
        let twins: Vec<IpNet> = service
            .sources
            .iter()
            .filter_map(|range| if let IpNet::V4(range) = range { Some(twin_range(*range).into()) } else { None })
            .collect();
        service.sources.extend(twins);
    }
    let slices = Arc::make_mut(&mut view.slices);
    let twins: Vec<_> = slices
        .iter()
        .map(|(key, slice)| {
            let mut slice = Slice::clone(slice);
            slice.endpoints.iter_mut().for_each(|one| one.address = twin_of(one.address));
            (format!("{key}-ipv6"), Arc::new(slice))
        })
        .collect();
    slices.extend(twins);
    view
}

/// The commands that make a table, with IPv4 addresses in place of their twins, and without the chains in which the
/// families differ.
fn commands(rules: &Rules, view: &View, own: &Own) -> BTreeSet<String> {
    let mut text = rules.create();
    let endpoints = view.slices.values().flat_map(|slice| &slice.endpoints).map(|one| one.address);
    let services = view.services.values().flat_map(|one| one.addresses.iter().chain(&one.balancer).copied());
    let sources = view.services.values().flat_map(|one| one.sources.iter().map(IpNet::network));
    let ranges = [own.pods, own.cluster_pods, own.services].map(|range| range.network());
    let pods = own.host_ports.iter().map(|one| one.pod).chain(own.gone.clone());
    let fixed = ranges.into_iter().chain([own.router, own.uplink]).chain(own.hosts.clone()).chain(pods);
    let all = endpoints.chain(services).chain(sources).chain(fixed.map(IpAddr::V4));
    let ipv4 = all.filter_map(|address| if let IpAddr::V4(address) = address { Some(address) } else { None });
    let mut names: Vec<(String, String)> = ipv4.map(|one| (twin(one).to_string(), one.to_string())).collect();
    names.sort_by_key(|(twin, _)| std::cmp::Reverse(twin.len()));
    for (twin, address) in &names {
        text = text.replace(&format!("[{twin}]"), address).replace(twin, address);
        text = text.replace(&twin.replace(':', "."), address);
    }
    for (ipv6, ipv4) in [("ip6 ", "ip "), ("ipv6_addr", "ipv4_addr"), ("/120", "/24"), ("/112", "/16"), ("/104", "/8")]
    {
        text = text.replace(ipv6, ipv4);
    }
    let different = [
        " dns-in",
        " dns-out",
        " strangers-in",
        " away-in",
        " foreign-in",
        " refuse-in",
        " refusal",
        "snat-out ip saddr",
    ];
    let lines = text.lines().filter(|line| !different.iter().any(|chain| line.contains(chain)));
    lines.map(str::to_owned).collect()
}

#[test]
fn ipv6_rules_are_equivalent_to_ipv4_rules_for_dual_stack_services() {
    for seed in 0..100 {
        let view = Numbers(seed).view();
        let pod_port = HostPort {
            host: None,
            port: 8080,
            protocol: Protocol::Tcp,
            pod: ip("10.1.2.5"),
            ipv6_pod: Some(twin(ip("10.1.2.5"))),
            pod_port: 80,
        };
        let mut view = dual(&view);
        let ranges = vec!["10.1.3.0/24".parse().unwrap(), twin_range("10.1.3.0/24".parse().unwrap()).into()];
        let node = Node { name: "b".to_owned(), ranges, ..Node::default() };
        let gone = if seed % 3 == 0 { pods_of(&node) } else { BTreeSet::new() };
        view.nodes = Arc::new([("b".to_owned(), Arc::new(node))].into());
        let own = Own { host_ports: vec![pod_port], gone, ..own_with_ipv6() };
        let mut planner = Planner::default();
        let (inside, outside) = planner.plan(&view, &own, "barque-1");
        let (ipv6_inside, ipv6_outside) = planner.plan_ipv6(&view, &own, "barque-1").unwrap();
        for (ipv4, ipv6) in [(inside, ipv6_inside), (outside, ipv6_outside)] {
            assert_eq!(commands(&ipv6, &view, &own), commands(&ipv4, &view, &own), "seed {seed}");
        }
    }
}

#[test]
fn ipv6_rules_include_only_ipv6_services_and_routable_ipv6_endpoints() {
    let ipv6 = |address: &str| Endpoint { address: address.parse().unwrap(), ..pod("10.1.2.2") };
    let exposed = |name: &str, address: &str, node_port| Service {
        addresses: vec![address.parse().unwrap()],
        ports: vec![port("", Protocol::Tcp, 80, Some(node_port))],
        ..service(name, "10.96.0.20")
    };
    let services = vec![exposed("old", "10.96.0.20", 30080), exposed("new", "fd00::a60:15", 30081)];
    // Loopback, link-local and metadata addresses are never led to, nor the IPv4 addresses that others stand for.
    let never =
        ["::1", "fe80::1", "fd00:ec2::254", "::ffff:10.1.2.2", "64:ff9b::169.254.169.254", "64:ff9b::127.0.0.1"];
    let endpoints = never.into_iter().chain(["fd00::a01:202", "64:ff9b::192.0.2.1"]).map(ipv6).chain([pod("10.1.2.2")]);
    let view = view(services, vec![slice("old", vec![pod("10.1.2.2")]), slice("new", endpoints.collect())]);
    let (inside, outside) = Planner::default().plan_ipv6(&view, &own_with_ipv6(), "barque-1").unwrap();
    let elements = |rules: &Rules, set: &str| {
        let table = Table::new(&rules.create());
        table.sets[set].1.iter().map(|(key, value)| format!("{key} : {value}")).collect::<Vec<_>>()
    };
    assert_eq!(elements(&outside, "ports"), ["fd00::c000:207 . tcp . 30081 : fd00::a01:201 . 30081"]);
    assert_eq!(elements(&inside, "slot-0")[0], "fd00::a01:201 . tcp . 30081 : 64:ff9b::c000:201 . 8080");
    assert_eq!(elements(&inside, "slot-1")[0], "fd00::a01:201 . tcp . 30081 : fd00::a01:202 . 8080");
    assert!(elements(&inside, "slot-2").is_empty());
    assert!(Planner::default().plan_ipv6(&view, &own(), "barque-1").is_none());
}
