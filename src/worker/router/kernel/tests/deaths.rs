//! What pods notice of an agent that is away and of a machine that is dead.

use super::*;
use network_model::view::{Node, Service, Slice};
use serde_json::json;
use std::io::ErrorKind;
use std::net::UdpSocket;
use std::sync::Arc;

/// How long a connection that nobody ends is watched.
const A_WHILE: Duration = Duration::from_millis(300);

/// Two hosts with a node each, `a` and `b`, a pod on each, and a Service that leads to the pod of `b`.
struct Pair {
    hosts: [Place; 2],
    pods: [Place; 2],
    a: Router,
    b: Router,
    view: View,
}

const SERVICE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 96, 3, 4), 80);
const HOSTS: [Ipv4Addr; 2] = [Ipv4Addr::new(192, 0, 2, 11), Ipv4Addr::new(192, 0, 2, 12)];

impl Pair {
    fn new(name: &str) -> Self {
        let hosts = ["east", "west"].map(|side| Place::new(&format!("{name}-{side}")));
        let pods = ["a", "b"].map(|node| Place::new(&format!("{name}-{node}")));
        let up = |address| format!("address add {address}/24 dev eth0\nlink set dev eth0 up\n");
        let cable = format!("link add name eth0 type veth peer name eth0 netns {}\n{}", hosts[1].0, up(HOSTS[0]));
        hosts[0].run(ip(None, &cable)).unwrap();
        hosts[1].run(ip(None, &up(HOSTS[1]))).unwrap();
        let peers = [peer("a", 2, HOSTS[0]), peer("b", 3, HOSTS[1])];
        let (a, b) = (hosts[0].open("a", 2, HOSTS[0], &peers), hosts[1].open("b", 3, HOSTS[1], &peers));
        hosts[0].run(a.attach(&pods[0].path(), pod(2), None)).unwrap();
        hosts[1].run(b.attach(&pods[1].path(), pod(3), None)).unwrap();
        let node = |name: &str, range: &str| {
            let ranges = vec![range.parse().unwrap()];
            (name.to_owned(), Arc::new(Node { name: name.to_owned(), ranges, ready: true, ..Node::default() }))
        };
        let service = Service::read(&json!({
            "metadata": {"namespace": "n", "name": "s"},
            "spec": {"clusterIP": SERVICE.ip(), "ports": [{"port": SERVICE.port()}]},
        }));
        let slice = Slice::read(&json!({
            "metadata": {"namespace": "n", "name": "s-1", "labels": {"kubernetes.io/service-name": "s"}},
            "endpoints": [{"addresses": [pod(3)], "nodeName": "b"}], "ports": [{"port": 8080}],
        }));
        let view = View {
            services: Arc::new([(service.key(), Arc::new(service))].into()),
            slices: Arc::new([("n/s-1".to_owned(), Arc::new(slice))].into()),
            nodes: Arc::new([node("a", "10.1.2.0/24"), node("b", "10.1.3.0/24")].into()),
        };
        let pair = Self { hosts, pods, a, b, view };
        pair.apply(&pair.hosts[0], &pair.a, setup("a", 2, HOSTS[0]).own);
        pair.apply(&pair.hosts[1], &pair.b, setup("b", 3, HOSTS[1]).own);
        pair
    }

    fn apply(&self, host: &Place, router: &Router, own: Own) {
        let (inside, outside) = Planner::default().plan(&self.view, &own, router.host_table());
        host.run(router.apply(&inside, &outside)).unwrap();
    }
}

/// A socket that an agent would have in its router.
fn name_server(router: &Router, address: Ipv4Addr) -> UdpSocket {
    let socket = enter(router.namespace(), || UdpSocket::bind((address, 53))).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

/// Sends a question and has this server answer it.
fn asks(client: &UdpSocket, server: &UdpSocket, word: &[u8]) {
    client.send(word).unwrap();
    let mut read = [0; 16];
    let (length, from) = server.recv_from(&mut read).unwrap();
    assert_eq!(&read[..length], word);
    server.send_to(word, from).unwrap();
    // A connected socket takes answers from the address that was asked only.
    assert_eq!(client.recv(&mut read).unwrap(), word.len());
}

#[test]
fn another_node_serves_dns_and_the_api_while_an_agent_is_down() {
    testkit::require!(can_route(), "root, ip and nft");
    let pair = Pair::new("away");
    let _cleanup = (Cleanup(&pair.hosts[0], &["a"]), Cleanup(&pair.hosts[1], &["b"]));
    let [own, other] = [2, 3].map(|third| setup("a", third, Ipv4Addr::LOCALHOST).own);
    let there = name_server(&pair.b, other.router);
    let client = |place: &Place| {
        let socket = place.enter(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.connect((own.dns, 53)).unwrap();
        socket
    };
    for place in [&pair.pods[0], &pair.hosts[0]] {
        let client = client(place);
        for _ in 0..2 {
            let here = name_server(&pair.a, own.dns);
            asks(&client, &here, b"at home");
            drop(here);
            asks(&client, &there, b"elsewhere");
        }
    }

    let api = |router: &Router, address| enter(router.namespace(), || TcpListener::bind((address, 443))).unwrap();
    let connect = || pair.pods[0].enter(|| TcpStream::connect_timeout(&(own.api, 443).into(), PATIENCE)).unwrap();
    let there = api(&pair.b, other.router);
    connect();
    there.accept().unwrap();
    let here = api(&pair.a, own.api);
    connect();
    here.accept().unwrap();
}

#[test]
fn idle_connections_to_pods_of_a_dead_machine_are_aborted() {
    testkit::require!(can_route(), "root, ip and nft");
    let pair = Pair::new("waits");
    let _cleanup = (Cleanup(&pair.hosts[0], &["a"]), Cleanup(&pair.hosts[1], &["b"]));
    let direct = SocketAddrV4::new(pod(3), 8080);
    let server = pair.pods[1].enter(|| TcpListener::bind(direct)).unwrap();
    // A server on the living node whose client is dead, and a connection between the living.
    let living = SocketAddrV4::new(pod(2), 9000);
    let listener = pair.pods[0].enter(|| TcpListener::bind(living)).unwrap();
    let connect = |place: &Place, to: SocketAddrV4| {
        let stream = place.enter(|| TcpStream::connect_timeout(&to.into(), PATIENCE)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
    };
    let mut waiting: Vec<TcpStream> =
        [(&pair.pods[0], SERVICE), (&pair.pods[0], direct), (&pair.hosts[0], SERVICE), (&pair.hosts[0], direct)]
            .map(|(place, to)| connect(place, to))
            .into();
    let _servers: Vec<TcpStream> = waiting.iter().map(|_| server.accept().unwrap().0).collect();
    let _client = connect(&pair.pods[1], living);
    waiting.push(listener.accept().unwrap().0);
    let mut kept = connect(&pair.hosts[0], living);
    let _other_end = listener.accept().unwrap();

    // Nothing comes from the dead machine any more.
    pair.hosts[1].run(ip(None, "link set dev eth0 down\n")).unwrap();
    for _ in 0..2 {
        assert!(!pair.hosts[0].run(pair.a.end_connections([pod(3)].into())).unwrap());
    }
    for (number, stream) in waiting.iter_mut().enumerate() {
        let error = stream.read(&mut [0]).expect_err("the connection ends");
        assert_eq!(error.kind(), ErrorKind::ConnectionAborted, "{number}");
    }
    kept.set_read_timeout(Some(A_WHILE)).unwrap();
    assert_eq!(kept.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock, "between the living");
    connect(&pair.hosts[0], living);
}

#[test]
fn only_the_clients_router_distinguishes_direct_from_service_connections() {
    testkit::require!(can_route(), "root, ip and nft");
    let pair = Pair::new("clients");
    let _cleanup = (Cleanup(&pair.hosts[0], &["a"]), Cleanup(&pair.hosts[1], &["b"]));
    let server = SocketAddrV4::new(pod(3), 8080);
    let listener = pair.pods[1].enter(|| TcpListener::bind(server)).unwrap();
    for (to, is_direct) in [(SERVICE, false), (server, true)] {
        let stream = pair.pods[0].enter(|| TcpStream::connect_timeout(&to.into(), PATIENCE)).unwrap();
        let _accepted = listener.accept().unwrap();
        let client = SocketAddrV4::new(pod(2), stream.local_addr().unwrap().port());
        let listed = |router: &Router| here(router.clients(pod(3), move |one| one.client == client, 10)).unwrap();
        let [(connection, idle)] = listed(&pair.b)[..] else { panic!("no single connection to {to}") };
        assert_eq!(connection.server, server);
        assert!(idle <= PATIENCE, "the kernel's default timeouts have changed: idle for {idle:?}");
        assert_eq!(here(pair.a.is_direct(connection)).unwrap(), is_direct, "{to}");
        assert_eq!(listed(&pair.a).len(), usize::from(is_direct), "{to}");
    }
    assert_eq!(here(pair.b.clients(pod(3), |_| true, 10)).unwrap().len(), 1, "one connection for each client");
    assert_eq!(here(pair.b.clients(pod(3), |_| true, 0)).unwrap(), []);
    assert_eq!(here(pair.b.clients(pod(2), |_| true, 10)).unwrap(), []);
}
