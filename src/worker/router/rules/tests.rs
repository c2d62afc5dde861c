//! Tests of the rules by what becomes of packets.

mod changes;
mod filter;
mod ipv6;
mod machine_ports;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use network_model::view::{Endpoint, Node, Port, Protocol, Service, Slice, SlicePort, View};

use self::filter::{Packet, Table};
use super::*;

const POD: &str = "10.1.2.9";
const HOST: &str = "10.1.2.254";
const STRANGER: &str = "198.51.100.5";

/// The table in the router.
fn router(view: &View, own: &Own) -> Rules {
    Planner::default().plan(view, own, "barque-1").0
}

/// The table on the machine.
fn host(view: &View, own: &Own) -> Rules {
    Planner::default().plan(view, own, "barque-1").1
}

fn ip(text: &str) -> Ipv4Addr {
    text.parse().unwrap()
}

/// Node `a` with pods in 10.1.2.0/24 at 192.0.2.7.
pub(super) fn own() -> Own {
    Own {
        node: "a".to_owned(),
        zone: Some("z".to_owned()),
        router: ip("10.1.2.1"),
        uplink: ip(HOST),
        hosts: vec![ip("192.0.2.7")],
        pods: "10.1.2.0/24".parse().unwrap(),
        cluster_pods: "10.1.0.0/16".parse().unwrap(),
        services: "10.96.0.0/16".parse().unwrap(),
        api: ip("10.96.0.1"),
        dns: ip("10.96.0.10"),
        host_ports: Vec::new(),
        port_addresses: Vec::new(),
        busy_ports: BTreeSet::new(),
        pod_ports: BTreeSet::new(),
        gone: BTreeSet::new(),
        sees_sockets: false,
        vxlan_port: None,
        ipv6: None,
        ipv6_hosts: Vec::new(),
    }
}

fn port(name: &str, protocol: Protocol, port: u16, node_port: Option<u16>) -> Port {
    Port { name: name.to_owned(), protocol, port, node_port }
}

/// A Service with TCP port 80.
fn service(name: &str, address: &str) -> Service {
    Service {
        namespace: "n".to_owned(),
        name: name.to_owned(),
        addresses: vec![IpAddr::V4(ip(address))],
        ports: vec![port("", Protocol::Tcp, 80, None)],
        ..Service::default()
    }
}

/// A ready endpoint. Those in 10.1.2.0/24 are on node `a`, others on `b`.
fn pod(address: &str) -> Endpoint {
    let node = if address.starts_with("10.1.2.") { "a" } else { "b" };
    Endpoint {
        address: IpAddr::V4(ip(address)),
        ready: true,
        serving: true,
        terminating: false,
        hostname: None,
        node: Some(node.to_owned()),
        pod: None,
        for_nodes: None,
        for_zones: None,
    }
}

/// A slice of endpoints at port 8080 of all protocols.
fn slice(service: &str, endpoints: Vec<Endpoint>) -> Slice {
    let port = |protocol| SlicePort { name: String::new(), protocol, port: Some(8080) };
    let ports = vec![port(Protocol::Tcp), port(Protocol::Udp)];
    Slice { revision: 0, service: format!("n/{service}"), ports, endpoints }
}

fn view(services: Vec<Service>, slices: Vec<Slice>) -> View {
    View {
        services: Arc::new(services.into_iter().map(|one| (one.key(), Arc::new(one))).collect()),
        slices: Arc::new(slices.into_iter().enumerate().map(|(i, one)| (format!("n/{i}"), Arc::new(one))).collect()),
        nodes: Arc::new(BTreeMap::new()),
    }
}

/// What can become of a client's packet to `ADDRESS:PORT/PROTOCOL` (TCP without).
fn fate(rules: &Rules, from: &str, to: &str) -> String {
    let fates = Table::new(&rules.create()).fates(packet(from, to));
    Vec::from_iter(fates).join(" ")
}

fn packet(from: &str, to: &str) -> Packet {
    let (socket, protocol) = to.strip_suffix("/udp").map_or((to, Protocol::Tcp), |socket| (socket, Protocol::Udp));
    let (address, port) = socket.split_once(':').unwrap();
    Packet { from: ip(from), uplink: from != POD, to: (ip(address), protocol, port.parse().unwrap()) }
}

#[track_caller]
fn check(rules: &Rules, cases: &[(&str, &str, &str)]) {
    for (from, to, expected) in cases {
        assert_eq!(fate(rules, from, to), *expected, "from {from} to {to}");
    }
}

#[test]
fn serving_terminating_endpoints_are_used_only_if_none_is_ready() {
    let state = |address, ready, serving, terminating| Endpoint { ready, serving, terminating, ..pod(address) };
    let hint = |address, nodes: &[&str], zones: &[&str]| {
        let list = |names: &[&str]| (!names.is_empty()).then(|| names.iter().map(|name| (*name).to_owned()).collect());
        Endpoint { for_nodes: list(nodes), for_zones: list(zones), ..pod(address) }
    };
    let (here, there) = ("10.1.2.2", "10.1.3.2");
    let cases = [
        ("all are ready", vec![pod(there), pod(here)], "2.2 3.2", "2.2"),
        ("one is not", vec![state(here, false, true, false), pod(there)], "3.2", ""),
        ("one terminates", vec![state(here, false, true, true), pod(there)], "3.2", "2.2"),
        ("all terminate", vec![state(here, false, true, true), state(there, false, false, true)], "2.2", "2.2"),
        ("none serves", vec![state(here, false, false, true), state(there, false, true, false)], "", ""),
        ("for this node", vec![hint(here, &["b"], &["z"]), hint(there, &["a"], &["y"])], "3.2", "2.2"),
        ("for this zone", vec![hint(here, &["b"], &["y"]), hint(there, &["b"], &["z"])], "3.2", "2.2"),
        ("for others", vec![hint(here, &[], &["y"]), hint(there, &[], &["x"])], "2.2 3.2", "2.2"),
        ("one without a hint", vec![hint(here, &["a"], &["z"]), pod(there)], "2.2 3.2", "2.2"),
        ("never routed", vec![pod("127.0.0.1"), pod("169.254.1.2"), pod("10.96.0.7"), pod("0.0.0.0")], "", ""),
        ("metadata of a cloud", vec![pod("100.100.100.200"), pod(here)], "2.2", "2.2"),
    ];
    for (case, list, cluster, local) in cases {
        // The same endpoint twice counts once.
        let view = view(vec![service("s", "10.96.0.20")], vec![slice("s", list.clone()), slice("s", list)]);
        let one = &view.services["n/s"];
        let used = |reach| {
            let found = endpoints(&view, one, &one.ports[0], &own(), reach);
            let short = found.iter().map(|one| one.ip().to_string().replace("10.1.", ""));
            short.collect::<Vec<_>>().join(" ")
        };
        assert_eq!((used(Reach::Cluster).as_str(), used(Reach::Local).as_str()), (cluster, local), "{case}");
    }
}

#[test]
fn dead_nodes_and_local_traffic_policy_override_topology_hints() {
    let zoned = |address, zone: &str| Endpoint { for_zones: Some(vec![zone.to_owned()]), ..pod(address) };
    let (here, near, far) = (zoned("10.1.2.2", "y"), zoned("10.1.3.2", "z"), zoned("10.1.4.2", "y"));
    let unready = Endpoint { ready: false, ..pod("10.1.4.3") };
    let terminating = Endpoint { ready: false, terminating: true, ..near.clone() };
    let local = Service { internal_local: true, ..service("local", "10.96.0.21") };
    let services = vec![service("s", "10.96.0.20"), local, service("ending", "10.96.0.22")];
    let all = vec![here, near, far.clone(), unready];
    let view =
        view(services, vec![slice("s", all.clone()), slice("local", all), slice("ending", vec![terminating, far])]);
    let everywhere = "10.1.2.2:8080 10.1.3.2:8080 10.1.4.2:8080";
    // One planner: it must notice that only the node has changed.
    let mut planner = Planner::default();
    for (own, expected) in [
        (own(), "10.1.3.2:8080"),
        (Own { gone: [ip("10.1.3.2")].into(), ..own() }, "10.1.2.2:8080 10.1.4.2:8080"),
        (own(), "10.1.3.2:8080"),
        (Own { zone: None, ..own() }, everywhere),
        (Own { zone: Some("x".to_owned()), ..own() }, everywhere),
    ] {
        let rules = planner.plan(&view, &own, "barque-1").0;
        check(&rules, &[(POD, "10.96.0.20:80", expected), (HOST, "10.96.0.20:80", expected)]);
        check(&rules, &[(POD, "10.96.0.21:80", "10.1.2.2:8080"), (POD, "10.96.0.22:80", "10.1.4.2:8080")]);
    }
}

#[test]
fn cluster_ips_route_to_endpoints_and_everything_else_is_refused() {
    let foreign = Service { foreign: true, ..service("foreign", "10.96.0.22") };
    let both = Service {
        ports: vec![port("", Protocol::Tcp, 53, None), port("", Protocol::Udp, 53, None)],
        ..service("both", "10.96.0.23")
    };
    let local = Service { internal_local: true, ..service("local", "10.96.0.24") };
    let api = service("api", "10.96.0.1");
    let services = vec![service("s", "10.96.0.20"), service("empty", "10.96.0.21"), foreign, both, local, api];
    let slices = ["s", "foreign", "both", "api"].map(|name| slice(name, vec![pod("10.1.2.2"), pod("10.1.3.2")]));
    let slices = slices.into_iter().chain([slice("local", vec![pod("10.1.3.2")])]).collect();
    let rules = router(&view(services, slices), &own());
    let two = "10.1.2.2:8080 10.1.3.2:8080";
    check(
        &rules,
        &[
            (POD, "10.96.0.20:80", two),
            (HOST, "10.96.0.20:80", two),
            (POD, "10.96.0.20:81", "refused"),
            (POD, "10.96.0.20:80/udp", "refused"),
            (POD, "10.96.0.21:80", "refused"),
            (POD, "10.96.0.22:80", "refused"),
            (POD, "10.96.0.23:53", two),
            (POD, "10.96.0.23:53/udp", two),
            (POD, "10.96.0.24:80", "dropped"),
            (POD, "10.96.77.7:80", "refused"),
            (POD, "10.96.0.1:80", "passed"),
            (POD, "10.96.0.10:53/udp", "passed"),
            (POD, "203.0.113.1:80", "passed"),
            (POD, "10.1.3.2:80", "passed"),
        ],
    );
}

#[test]
fn slices_are_merged_and_may_have_different_ports() {
    let mut one = service("s", "10.96.0.20");
    one.ports = vec![port("web", Protocol::Tcp, 80, None), port("admin", Protocol::Tcp, 81, None)];
    let named = |address, ports: &[(&str, u16)]| Slice {
        revision: 0,
        service: "n/s".to_owned(),
        ports: ports
            .iter()
            .map(|(name, port)| SlicePort { name: (*name).to_owned(), protocol: Protocol::Tcp, port: Some(*port) })
            .collect(),
        endpoints: vec![pod(address)],
    };
    let slices = vec![named("10.1.2.2", &[("web", 8080), ("admin", 9090)]), named("10.1.3.2", &[("web", 8000)])];
    let rules = router(&view(vec![one], slices), &own());
    let cases = [(POD, "10.96.0.20:80", "10.1.2.2:8080 10.1.3.2:8000"), (POD, "10.96.0.20:81", "10.1.2.2:9090")];
    check(&rules, &cases);
}

#[test]
fn local_external_traffic_policy_applies_only_to_external_clients() {
    let exposed = |name, address, node_port, external_local| Service {
        ports: vec![port("", Protocol::Tcp, 80, Some(node_port))],
        external_local,
        ..service(name, address)
    };
    let services = vec![
        exposed("all", "10.96.0.20", 30080, false),
        exposed("near", "10.96.0.21", 30081, true),
        exposed("far", "10.96.0.22", 30082, true),
        exposed("empty", "10.96.0.23", 30083, true),
    ];
    let two = || vec![pod("10.1.2.2"), pod("10.1.3.2")];
    let slices = vec![slice("all", two()), slice("near", two()), slice("far", vec![pod("10.1.3.2")])];
    let rules = router(&view(services, slices), &own());
    let both = "10.1.2.2:8080 10.1.3.2:8080";
    check(
        &rules,
        &[
            (STRANGER, "10.1.2.1:30080", both),
            (STRANGER, "10.1.2.1:30081", "10.1.2.2:8080"),
            (STRANGER, "10.1.2.1:30082", "dropped"),
            (STRANGER, "10.1.2.1:30083", "refused"),
            ("192.0.2.7", "10.1.2.1:30081", both),
            (POD, "192.0.2.7:30081", both),
            (POD, "192.0.2.7:30082", "10.1.3.2:8080"),
            (POD, "192.0.2.7:30083", "refused"),
        ],
    );
}

#[test]
fn node_and_host_ports_are_forwarded_unless_a_host_process_listens_on_them() {
    let node_ports = [(Protocol::Tcp, 30080), (Protocol::Udp, 30080), (Protocol::Tcp, 30022)];
    let ports = node_ports.iter().zip(80..).map(|((protocol, node), number)| port("", *protocol, number, Some(*node)));
    let exposed = Service { ports: ports.collect(), ..service("s", "10.96.0.20") };
    let host_port = |host: Option<&str>, port, last| HostPort {
        host: host.map(|host| ip(host).into()),
        port,
        protocol: Protocol::Tcp,
        pod: Ipv4Addr::new(10, 1, 2, last),
        ipv6_pod: None,
        pod_port: 80,
    };
    let own = Own {
        hosts: vec![ip("192.0.2.7"), ip("192.0.2.8")],
        busy_ports: [(7, 22), (7, 30022), (8, 22), (8, 30022)]
            .map(|(last, port)| (IpAddr::from([192, 0, 2, last]), Protocol::Tcp, port))
            .into(),
        host_ports: vec![
            host_port(None, 22, 2),
            host_port(Some("192.0.2.7"), 8080, 3),
            host_port(Some("192.0.2.8"), 8080, 4),
            host_port(Some("127.0.0.1"), 8081, 5),
            host_port(Some("0.0.0.0"), 8082, 6),
        ],
        ..own()
    };
    let view = view(vec![exposed], vec![slice("s", vec![pod("10.1.2.2")])]);
    let table = Table::new(&host(&view, &own).create());
    let expected = [
        "192.0.2.7 . tcp . 30080 : 10.1.2.1 . 30080",
        "192.0.2.7 . tcp . 8080 : 10.1.2.3 . 80",
        "192.0.2.7 . tcp . 8082 : 10.1.2.6 . 80",
        "192.0.2.7 . udp . 30080 : 10.1.2.1 . 30080",
        "192.0.2.8 . tcp . 30080 : 10.1.2.1 . 30080",
        "192.0.2.8 . tcp . 8080 : 10.1.2.4 . 80",
        "192.0.2.8 . tcp . 8082 : 10.1.2.6 . 80",
        "192.0.2.8 . udp . 30080 : 10.1.2.1 . 30080",
    ];
    let ports = &table.sets["ports"].1;
    assert_eq!(ports.iter().map(|(key, value)| format!("{key} : {value}")).collect::<Vec<_>>(), expected);
    let cases =
        [(POD, "192.0.2.8:8080", "10.1.2.4:80"), (POD, "192.0.2.7:22", "passed"), (POD, "192.0.2.7:30022", "passed")];
    check(&router(&view, &own), &cases);
}

#[test]
fn load_balancer_ip_works_without_node_ports_and_honors_source_ranges() {
    let balanced = |name, address, balancer: &[&str]| Service {
        balancer: balancer.iter().map(|one| IpAddr::V4(ip(one))).collect(),
        ..service(name, address)
    };
    let some = Service {
        sources: ["10.1.2.0/24", "10.1.2.0/25", "203.0.113.0/24"].map(|one| one.parse().unwrap()).to_vec(),
        ..balanced("some", "10.96.0.21", &["198.51.100.2"])
    };
    // Addresses of another node, of a pod and of the machine's loopback are not a balancer's.
    let wrong = balanced("wrong", "10.96.0.22", &["192.0.2.9", "10.1.3.3", "127.0.0.1"]);
    let services = vec![balanced("all", "10.96.0.20", &["198.51.100.1"]), some, wrong];
    let slices =
        ["all", "some", "wrong"].iter().zip(2..).map(|(name, last)| slice(name, vec![pod(&format!("10.1.2.{last}"))]));
    let mut view = view(services, slices.collect());
    let other = Node { name: "b".to_owned(), addresses: vec![IpAddr::V4(ip("192.0.2.9"))], ..Node::default() };
    view.nodes = Arc::new(BTreeMap::from([("b".to_owned(), Arc::new(other))]));

    let (inside, outside) = (router(&view, &own()), host(&view, &own()));
    check(
        &inside,
        &[
            (POD, "198.51.100.1:80", "10.1.2.2:8080"),
            (POD, "198.51.100.2:80", "10.1.2.3:8080"),
            (STRANGER, "198.51.100.2:80", "dropped"),
            (POD, "192.0.2.9:80", "passed"),
            (POD, "10.1.3.3:80", "passed"),
        ],
    );
    let table = Table::new(&outside.create());
    let ports = &table.sets["ports"].1;
    assert_eq!(ports.len(), 2);
    for (balancer, pod) in [("198.51.100.1", "10.1.2.2:8080"), ("198.51.100.2", "10.1.2.3:8080")] {
        let entry = ports[&format!("{balancer} . tcp . 80")].replace(" . ", ":");
        check(&inside, &[(STRANGER, entry.as_str(), pod)]);
    }
    assert_eq!(table.sets["restricted"].1.keys().collect::<Vec<_>>(), ["198.51.100.2 . tcp . 80"]);
}

#[test]
fn session_affinity_spans_all_addresses_of_a_service() {
    let sticky = Service {
        affinity: Some(Duration::from_secs(7)),
        ports: vec![port("", Protocol::Tcp, 80, Some(30080))],
        ..service("s", "10.96.0.20")
    };
    let rules = router(&view(vec![sticky], vec![slice("s", vec![pod("10.1.2.2"), pod("10.1.3.2")])]), &own());
    let table = Table::new(&rules.create());
    let chains: BTreeSet<&String> = table.sets["services"].1.values().collect();
    assert_eq!(table.sets["services"].1.len(), 3);
    assert_eq!(Vec::from_iter(chains), ["goto sticky-n/s/tcp-80"]);
    assert!(table.chains["to-10.1.2.2-8080-n/s/tcp-80"].1[0].ends_with("{ ip saddr timeout 7s }"));
    check(&rules, &[(POD, "192.0.2.7:30080", "10.1.2.2:8080 10.1.3.2:8080")]);
}

#[test]
fn endpoints_on_dead_nodes_are_used_only_if_there_are_no_others() {
    let services = vec![service("s", "10.96.0.20"), service("lost", "10.96.0.21")];
    let slices = vec![slice("s", vec![pod("10.1.2.2"), pod("10.1.3.2")]), slice("lost", vec![pod("10.1.3.2")])];
    let dead = Node { ranges: vec!["10.1.3.0/24".parse().unwrap()], ..Node::default() };
    let own = Own { gone: pods_of(&dead), ..own() };
    let rules = router(&view(services, slices), &own);
    check(&rules, &[(POD, "10.96.0.20:80", "10.1.2.2:8080"), (POD, "10.96.0.21:80", "10.1.3.2:8080")]);
    let table = Table::new(&rules.create());
    assert!(table.sets["gone"].1.contains_key("10.1.3.2"));
    assert_eq!(table.sets["self"].1.keys().collect::<Vec<_>>(), ["10.1.2.2 . 10.1.2.2"]);
}
