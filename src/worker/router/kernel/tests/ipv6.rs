//! IPv6 on a machine with two pods, beside a neighbour.

use network_model::view::{Endpoint, Port, Protocol, Service, Slice, SlicePort};

use super::super::names::TABLE;
use super::*;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::UdpSocket;
use std::sync::Arc;

const MACHINE: &str = "2001:db8::11";
const NEIGHBOUR: &str = "2001:db8::12";
const SERVICE: &str = "fd12:2::7";

/// A machine with a router, two pods, and a neighbour on its link.
struct Scene {
    machine: Place,
    neighbour: Place,
    pods: [Place; 2],
    router: Router,
}

fn socket(address: &str, port: u16) -> SocketAddr {
    SocketAddr::new(address.parse().unwrap(), port)
}

/// The address of one of the pods.
fn of_pod(pod: usize) -> IpAddr {
    let address = Ipv4Addr::new(10, 1, 2, 7 + u8::try_from(pod).unwrap());
    beside(address, range(2), ipv6_range(2)).into()
}

impl Scene {
    fn new() -> Self {
        let (machine, neighbour) = (Place::new("six"), Place::new("six-next"));
        let address = Ipv4Addr::new(192, 0, 2, 11);
        for place in [&machine, &neighbour] {
            // New links would look for duplicates of their addresses first, which takes seconds.
            place.enter(|| std::fs::write("/proc/sys/net/ipv6/conf/default/accept_dad", "0")).unwrap();
        }
        let cable = format!("link add name eth0 type veth peer name eth0 netns {}\n", neighbour.0);
        let up = |address: &str| format!("link set dev eth0 up\naddress add {address}/64 dev eth0 nodad\n");
        machine.run(ip(None, &format!("{cable}address add {address}/24 dev eth0\n{}", up(MACHINE)))).unwrap();
        neighbour.run(ip(None, &up(NEIGHBOUR))).unwrap();
        let router = machine.open("six", 2, address, &[]);
        let pods = [Place::new("six-a"), Place::new("six-b")];
        for (last, pod) in (7..).zip(&pods) {
            let address = Ipv4Addr::new(10, 1, 2, last);
            let ipv6 = beside(address, range(2), ipv6_range(2));
            machine.run(router.attach(&pod.path(), address, Some(ipv6))).unwrap();
        }
        Self { machine, neighbour, pods, router }
    }

    /// Leads TCP and UDP port 80 of a Service, and TCP node port 30080, to port 8080 of these pods.
    fn serve(&self, pods: &[usize]) {
        let ports = [(Protocol::Tcp, Some(30080)), (Protocol::Udp, None)];
        let port = |(protocol, node_port)| Port { name: String::new(), protocol, port: 80, node_port };
        let service = Service {
            namespace: "n".to_owned(),
            name: "s".to_owned(),
            addresses: vec![SERVICE.parse().unwrap()],
            ports: ports.map(port).into(),
            ..Service::default()
        };
        let endpoint = |pod: &usize| Endpoint {
            address: of_pod(*pod),
            ready: true,
            serving: true,
            terminating: false,
            hostname: None,
            node: None,
            pod: None,
            for_nodes: None,
            for_zones: None,
        };
        let slice = Slice {
            revision: 1,
            service: "n/s".to_owned(),
            ports: ports.map(|(protocol, _)| SlicePort { name: String::new(), protocol, port: Some(8080) }).into(),
            endpoints: pods.iter().map(endpoint).collect(),
        };
        let view = View {
            services: Arc::new(BTreeMap::from([("n/s".to_owned(), Arc::new(service))])),
            slices: Arc::new(BTreeMap::from([("n/s-1".to_owned(), Arc::new(slice))])),
            ..View::default()
        };
        self.machine.run(async {
            let own = setup("six", 2, Ipv4Addr::new(192, 0, 2, 11)).own;
            let own = Own { ipv6_hosts: self.router.host_ipv6().await.into_iter().collect(), ..own };
            let mut planner = Planner::default();
            let (inside, outside) = planner.plan(&view, &own, self.router.host_table());
            self.router.apply(&inside, &outside).await.unwrap();
            let (inside, outside) = planner.plan_ipv6(&view, &own, self.router.host_table()).unwrap();
            self.router.apply(&inside, &outside).await.unwrap();
        });
    }

    /// How an attempt of the first pod to connect fails.
    fn refused(&self, to: SocketAddr) -> ErrorKind {
        self.pods[0].enter(|| TcpStream::connect_timeout(&to, PATIENCE)).unwrap_err().kind()
    }
}

/// As [`can_route`], for IPv6.
fn can_route_ipv6() -> bool {
    let can = can_route() && testkit::precondition::has_ipv6();
    if can {
        assert_eq!(Router::ipv6_missing(), None);
    }
    can
}

#[test]
fn services_and_external_hosts_are_reached_or_refused_over_ipv6() {
    testkit::require!(can_route_ipv6(), "root, ip, nft and IPv6");
    let scene = Scene::new();
    let _cleanup = Cleanup(&scene.machine, &["six"]);
    let [one, other] = &scene.pods;
    let everywhere = socket("::", 8080);
    assert_eq!(scene.machine.run(scene.router.host_ipv6()), MACHINE.parse().ok());

    scene.serve(&[1]);
    let service = socket(SERVICE, 80);
    assert_eq!(one.meets(other, service, everywhere), of_pod(0), "the client's address stays");
    scene.machine.meets(other, service, everywhere);
    let node_port = socket(MACHINE, 30080);
    assert_eq!(scene.neighbour.meets(other, node_port, everywhere), socket(NEIGHBOUR, 0).ip());
    one.meets(other, node_port, everywhere);
    // A pod that is its own endpoint would not take an answer from itself.
    scene.serve(&[0]);
    assert_eq!(one.meets(one, service, everywhere), IpAddr::from(ipv6(2).router));

    // A reset ends an attempt at once; a message that there is no route is taken for a passing fault.
    scene.serve(&[]);
    for nowhere in [service, socket(SERVICE, 81), socket("fd12:2::8", 80), socket("fd12:1:0:2::99", 80)] {
        assert_eq!(scene.refused(nowhere), ErrorKind::ConnectionRefused, "{nowhere}");
    }
    assert_eq!(
        scene.refused(socket("2001:db8:1::1", 80)),
        ErrorKind::ConnectionRefused,
        "there is no way to the world"
    );
    let near = socket(NEIGHBOUR, 8080);
    assert_eq!(one.meets(&scene.neighbour, near, near), socket(MACHINE, 0).ip(), "under the machine's address");
    let (far, way) = (socket("2001:db8:1::1", 8080), format!("route add ::/0 via {NEIGHBOUR}\n"));
    scene.machine.run(ip(None, &way)).unwrap();
    scene.neighbour.run(ip(None, &format!("address add {}/128 dev lo nodad\n", far.ip()))).unwrap();
    assert_eq!(one.meets(&scene.neighbour, far, far), socket(MACHINE, 0).ip());
}

#[test]
fn reply_with_ttl_2_reaches_a_pod_and_one_with_ttl_1_does_not() {
    testkit::require!(can_route_ipv6(), "root, ip, nft and IPv6");
    let scene = Scene::new();
    let _cleanup = Cleanup(&scene.machine, &["six"]);
    scene.serve(&[]);
    scene.neighbour.run(ip(None, "address add 192.0.2.12/24 dev eth0\n")).unwrap();
    for (any, address, setting) in
        [("0.0.0.0", "192.0.2.12", "ipv4/ip_default_ttl"), ("::", NEIGHBOUR, "ipv6/conf/eth0/hop_limit")]
    {
        let server = scene.neighbour.enter(|| UdpSocket::bind(socket(address, 8080))).unwrap();
        let client = scene.pods[0].enter(|| UdpSocket::bind(socket(any, 0))).unwrap();
        for end in [&server, &client] {
            end.set_read_timeout(Some(PATIENCE)).unwrap();
        }
        let mut buffer = [0];
        client.send_to(b"?", socket(address, 8080)).unwrap();
        let (_, sender) = server.recv_from(&mut buffer).unwrap();
        for hops in ["1", "2"] {
            scene.neighbour.enter(|| std::fs::write(format!("/proc/sys/net/{setting}"), hops)).unwrap();
            server.send_to(hops.as_bytes(), sender).unwrap();
        }
        client.recv(&mut buffer).unwrap();
        assert_eq!(&buffer, b"2", "from {address}");
    }
}

#[test]
fn ipv6_udp_flow_switches_to_the_new_endpoint_when_endpoints_change() {
    testkit::require!(can_route_ipv6(), "root, ip, nft and IPv6");
    let scene = Scene::new();
    let _cleanup = Cleanup(&scene.machine, &["six"]);
    let open = |place: &Place, port| place.enter(|| UdpSocket::bind(socket("::", port))).unwrap();
    let (client, servers) = (open(&scene.pods[0], 0), scene.pods.each_ref().map(|pod| open(pod, 8080)));
    let mut buffer = [0; 9];
    // First to none: the socket is told so, and goes on.
    scene.serve(&[]);
    client.send_to(b"lost", socket(SERVICE, 80)).unwrap();
    for pod in [1, 0, 1] {
        scene.serve(&[pod]);
        servers[pod].set_read_timeout(Some(PATIENCE)).unwrap();
        // An earlier refusal is told by the next call.
        while client.send_to(b"question", socket(SERVICE, 80)).is_err() {}
        assert_eq!(servers[pod].recv(&mut buffer).unwrap(), 8, "pod {pod}");
    }
}

#[test]
fn incremental_element_updates_equal_a_full_nft_load() {
    testkit::require!(can_route_ipv6(), "root, ip, nft and IPv6");
    let scene = Scene::new();
    let _cleanup = Cleanup(&scene.machine, &["six"]);
    let table = scene.router.host_table().to_owned();
    let (inside, outside) = (Some(scene.router.namespace()), None);
    let places = [(inside, "ip", TABLE), (inside, "ip6", TABLE), (outside, "ip", &*table), (outside, "ip6", &*table)];
    // The kernel lists elements in no order.
    let listed = || {
        let list = |(place, family, name): (Option<&Path>, &str, &str)| {
            let text = scene.machine.run(order("nft", &["-s", "list", "table", family, name], place, "")).unwrap();
            let text = String::from_utf8(text).unwrap();
            let mut words: Vec<String> =
                text.split([',', '\n', '{', '}', '=']).map(|word| word.trim().to_owned()).collect();
            words.sort();
            words
        };
        places.map(list)
    };
    for pods in [&[][..], &[0], &[0, 1], &[1], &[1, 0]] {
        scene.serve(pods);
    }
    assert!(!scene.machine.run(scene.router.repair()).unwrap());
    let changed = listed();
    assert!(changed[1].iter().any(|word| word.contains(SERVICE)), "{changed:?}");
    for (place, family, name) in places {
        let wipe = format!("delete table {family} {name}\n");
        scene.machine.run(order("nft", &["-f", "-"], place, &wipe)).unwrap();
    }
    assert!(scene.machine.run(scene.router.repair()).unwrap());
    assert_eq!(listed(), changed);
}

#[test]
fn pending_connection_to_a_withdrawn_endpoint_is_redirected_to_another() {
    testkit::require!(can_route_ipv6(), "root, ip, nft and IPv6");
    let scene = Scene::new();
    let _cleanup = Cleanup(&scene.machine, &["six"]);
    let [client, silent] = &scene.pods;
    let nft = |text: &str| silent.run(order("nft", &["-f", "-"], None, text)).unwrap();
    nft("add table inet cut\nadd chain inet cut in { type filter hook input priority 0; }\n\
         add rule inet cut in tcp dport 8080 counter drop\n");
    scene.serve(&[1]);
    let _listener = client.enter(|| TcpListener::bind(socket("::", 8080))).unwrap();
    std::thread::scope(|scope| {
        let connecting = scope.spawn(|| client.enter(|| TcpStream::connect_timeout(&socket(SERVICE, 80), PATIENCE)));
        let dropped = || {
            let listed = silent.run(order("nft", &["list", "table", "inet", "cut"], None, "")).unwrap();
            !String::from_utf8(listed).unwrap().contains("packets 0 ")
        };
        testkit::until("a dropped packet", dropped);
        scene.serve(&[0]);
        let withdrawn = scene.router.withdrawn();
        assert!(!withdrawn.is_empty());
        scene.machine.run(scene.router.redirect(withdrawn)).unwrap();
        connecting.join().unwrap().unwrap();
    });
}

#[test]
fn pod_cannot_spoof_its_ipv6_source_address() {
    testkit::require!(can_route_ipv6(), "root, ip, nft and IPv6");
    let scene = Scene::new();
    let _cleanup = Cleanup(&scene.machine, &["six"]);
    scene.serve(&[]);
    let foreign = socket("fd12:1:0:2::66", 0);
    let command = format!("address add {}/128 dev eth0 nodad\n", foreign.ip());
    scene.pods[0].run(ip(None, &command)).unwrap();
    let server = scene.pods[1].enter(|| UdpSocket::bind(socket("::", 8080))).unwrap();
    server.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut buffer = [0; 9];
    for (from, sent) in [(foreign, "foreign"), (SocketAddr::new(of_pod(0), 0), "own")] {
        let client = scene.pods[0].enter(|| UdpSocket::bind(from)).unwrap();
        client.send_to(sent.as_bytes(), (of_pod(1), 8080)).unwrap();
    }
    let length = server.recv(&mut buffer).unwrap();
    assert_eq!(&buffer[..length], b"own");
}

#[test]
fn router_repairs_lost_ipv6_addresses_and_can_toggle_ipv6() {
    testkit::require!(can_route_ipv6(), "root, ip, nft and IPv6");
    let scene = Scene::new();
    let _cleanup = Cleanup(&scene.machine, &["six"]);
    let state = || scene.machine.run(async { State::read(Some(scene.router.namespace())).await.unwrap() });
    let before = state();
    let part = Some(ipv6(2));
    scene.machine.run(async {
        let wiped = format!("-6 address flush dev {UPLINK}");
        let words: Vec<&str> = wiped.split(' ').collect();
        order("ip", &words, Some(scene.router.namespace()), "").await.unwrap();
        assert!(scene.router.repair().await.unwrap());
        assert!(!scene.router.repair().await.unwrap());
        scene.router.set_ipv6(None).await.unwrap();
        scene.router.set_ipv6(part).await.unwrap();
        assert!(!scene.router.repair().await.unwrap());
    });
    assert_eq!(state(), before);
}
