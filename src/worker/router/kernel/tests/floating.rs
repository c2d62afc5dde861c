//! Floating addresses with real packets: two nodes, a client and a foreign host on one bridge.

use super::super::programs::{ip, order};
use super::{Cleanup, PATIENCE, Place, can_route, peer, pod, pod_ipv6, setup};
use crate::announce::{self, Announcer, Mac, State};
use crate::kernel::{FormerHolders, Router};
use crate::rules::{Floating, Planner};
use base::Shutdown;
use network_model::view::{Service, Slice, View};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use testkit::until;

const NODES: [&str; 2] = ["float-a", "float-b"];
/// Host numbers in 192.0.2.0/24 and 2001:db8::/64.
const CLIENT: u8 = 1;
const FIRST_NODE: u8 = 11;
const WEB: u8 = 50;
const RESTRICTED: u8 = 51;
const FOREIGN: u8 = 52;
/// How long a connection that must be dropped is tried.
const SILENCE: Duration = Duration::from_millis(200);

fn addresses(host: u8) -> [IpAddr; 2] {
    [Ipv4Addr::new(192, 0, 2, host).into(), Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, host.into()).into()]
}

fn mac(host: u8) -> Mac {
    Mac([2, 0, 0, 0, 0, host])
}

fn configure(place: &Place, link: &str, host: u8) {
    let ([ipv4, ipv6], mac) = (addresses(host), mac(host));
    let addresses = format!("address add {ipv4}/24 dev {link}\naddress add {ipv6}/64 dev {link} nodad\n");
    place.run(ip(None, &format!("link set dev {link} address {mac} up\n{addresses}"))).unwrap();
}

fn plug(lan: &Place, place: &Place, host: u8) {
    let cable = format!("link add name port{host} type veth peer name eth0 netns {}\n", place.0);
    lan.run(ip(None, &format!("{cable}link set dev port{host} master lan up\n"))).unwrap();
    configure(place, "eth0", host);
}

/// Two dual-stack Services with the policy Local and a pod on each node. Only the foreign host may use the second.
fn view() -> View {
    let (mut services, mut slices) = (BTreeMap::new(), BTreeMap::new());
    let only_foreign = addresses(FOREIGN).map(|address| ipnet::IpNet::from(address).to_string());
    for (host, sources) in [(WEB, &[][..]), (RESTRICTED, &only_foreign[..])] {
        let name = format!("s{host}");
        let service = Service::read(&json!({
            "metadata": {"namespace": "n", "name": name},
            "spec": {
                "clusterIPs": [format!("10.96.0.{host}"), format!("fd12:2::{host}")], "ports": [{"port": 80}],
                "externalTrafficPolicy": "Local", "loadBalancerSourceRanges": sources,
            },
            "status": {"loadBalancer": {"ingress": addresses(host).map(|address| json!({"ip": address}))}},
        }));
        services.insert(service.key(), Arc::new(service));
        let endpoints = [(2, NODES[0]), (3, NODES[1])].map(|(third, node)| {
            [IpAddr::from(pod(third)), pod_ipv6(third).into()].map(|ip| json!({"addresses": [ip], "nodeName": node}))
        });
        let slice = Slice::read(&json!({
            "metadata": {"namespace": "n", "labels": {"kubernetes.io/service-name": name}},
            "ports": [{"port": 8080}], "endpoints": endpoints.concat(),
        }));
        slices.insert(format!("n/{name}"), Arc::new(slice));
    }
    View { services: Arc::new(services), slices: Arc::new(slices), ..View::default() }
}

/// A node with a router, a pod that listens, and an announcer.
struct Node<'a> {
    index: u8,
    machine: &'a Place,
    pod: Place,
    listener: TcpListener,
    router: Router,
    announcer: Announcer,
}

impl<'a> Node<'a> {
    fn new(index: u8, machine: &'a Place) -> Self {
        let address = |index: u8| Ipv4Addr::new(192, 0, 2, FIRST_NODE + index);
        for program in ["iptables", "ip6tables"] {
            // As Docker leaves it; a machine without iptables drops nothing.
            let _ = machine.run(order(program, &["-P", "FORWARD", "DROP"], None, ""));
        }
        let (name, third) = (NODES[usize::from(index)], 2 + index);
        let peers = [peer(NODES[0], 2, address(0)), peer(NODES[1], 3, address(1))];
        let router = machine.open(name, third, address(index), &peers);
        let place = Place::new(&format!("pod-{name}"));
        machine.run(router.attach(&place.path(), pod(third), Some(pod_ipv6(third)))).unwrap();
        let listener = place.enter(|| TcpListener::bind("[::]:8080")).unwrap();
        listener.set_nonblocking(true).unwrap();
        Self { index, machine, pod: place, listener, router, announcer: Announcer::new("cluster") }
    }

    fn mac(&self) -> Mac {
        mac(FIRST_NODE + self.index)
    }

    fn assign(&self, hosts: &[u8], term: u64) {
        self.announcer.set(hosts.iter().copied().flat_map(addresses).map(|address| (address, term)).collect());
    }

    fn reach(&self, host: u8, state: &State) {
        until(&format!("{state:?} for host {host} on node {}", self.index), || {
            let states = self.announcer.states().borrow().clone();
            let is_reached = addresses(host).iter().all(|address| states.get(address) == Some(state));
            is_reached.then_some(()).ok_or_else(|| format!("{states:?}"))
        });
    }

    /// Applies the rules for the announcer's present states, as the agent does.
    fn apply(&self) {
        let states = self.announcer.states().borrow().clone();
        let held = states.into_iter().filter(|(_, state)| *state == State::Holding).map(|(address, _)| address);
        let all = [WEB, RESTRICTED, FOREIGN].into_iter().flat_map(addresses).collect();
        let mut planner = Planner::default();
        planner.set_floating(Floating { all, held: held.collect() });
        let address = Ipv4Addr::new(192, 0, 2, FIRST_NODE + self.index);
        let own = setup(NODES[usize::from(self.index)], 2 + self.index, address).own;
        let table = self.router.host_table();
        for (inside, outside) in [planner.plan(&view(), &own, table), planner.plan_ipv6(&view(), &own, table).unwrap()]
        {
            self.machine.run(self.router.apply(&inside, &outside)).unwrap();
        }
    }

    /// Asserts that this node's pod gets the connections from `client` to a Service, with the client's address. Returns
    /// the client's and the pod's end of one connection of each family.
    fn serves(&self, (client, number): (&Place, u8), host: u8) -> Vec<(TcpStream, TcpStream)> {
        let mut connections = Vec::new();
        for (from, to) in addresses(number).into_iter().zip(addresses(host)) {
            let stream = connect(client, (to, 80), PATIENCE).unwrap();
            let port = stream.local_addr().unwrap().port();
            let mut accepted = None;
            until(&format!("a connection from {from}"), || {
                accepted = self.listener.accept().ok();
                accepted.as_ref().is_some_and(|(_, seen)| (seen.ip().to_canonical(), seen.port()) == (from, port))
            });
            let (accepted, _) = accepted.unwrap();
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            accepted.set_read_timeout(Some(PATIENCE)).unwrap();
            connections.push((stream, accepted));
        }
        connections
    }

    /// Takes the address of the Service `WEB`, and waits until the client knows.
    fn take_over(&self, lan: &Place, term: u64) {
        self.assign(&[WEB], term);
        self.reach(WEB, &State::Holding);
        // The client sends nothing, so only an announcement can change its cache.
        for address in addresses(WEB).map(|address| address.to_string()) {
            until("the client to learn the new holder", || {
                let entry = lan.run(order("ip", &["neighbour", "show", &address], None, "")).unwrap();
                String::from_utf8_lossy(&entry).contains(&self.mac().to_string())
            });
        }
    }

    fn packet_sockets(&self) -> usize {
        self.machine.enter(|| std::fs::read_to_string("/proc/thread-self/net/packet")).unwrap().lines().count() - 1
    }
}

fn connect(from: &Place, to: (IpAddr, u16), timeout: Duration) -> io::Result<TcpStream> {
    from.enter(|| TcpStream::connect_timeout(&to.into(), timeout))
}

/// Asserts that a port which no Service has is refused.
fn assert_refused(from: &Place, host: u8) {
    for address in addresses(host) {
        let tcp = connect(from, (address, 22), PATIENCE).err().map(|error| error.kind());
        assert_eq!(tcp, Some(ErrorKind::ConnectionRefused), "TCP from {} to {address}", from.0);
    }
}

fn answers(from: &Place, host: u8) -> [BTreeSet<Mac>; 2] {
    addresses(host).map(|address| from.run(announce::probe_all(address)).unwrap())
}

#[test]
fn floating_address_routes_to_its_service_and_can_move() {
    testkit::require!(can_route(), "root, ip and nft");
    let [lan, east, west, foreign] = ["float-lan", "float-east", "float-west", "float-foreign"].map(Place::new);
    let _cleanup = (Cleanup(&east, &["float-a"]), Cleanup(&west, &["float-b"]));
    lan.run(ip(None, "link add name lan type bridge forward_delay 0\n")).unwrap();
    configure(&lan, "lan", CLIENT);
    for (place, host) in [(&east, FIRST_NODE), (&west, FIRST_NODE + 1), (&foreign, FOREIGN)] {
        plug(&lan, place, host);
    }
    let (a, b) = (Node::new(0, &east), Node::new(1, &west));
    let subnets: Vec<String> = east.enter(announce::networks).unwrap().iter().map(ToString::to_string).collect();
    assert_eq!(subnets, ["192.0.2.11/24", "2001:db8::b/64"]);
    std::thread::scope(|scope| {
        let end = Shutdown::new().trigger_on_drop();
        for node in [&a, &b] {
            let stopping = end.stopping();
            scope.spawn(move || node.machine.run(stopping.unless(node.announcer.run())));
        }
        one_holder(&lan, &foreign, &a, &b);
        planned_move(&lan, &a, &b);
        partition(&lan, &a, &b);
        for node in [&a, &b] {
            node.assign(&[], 0);
            until("the sockets to close", || node.packet_sockets() == 0);
        }
        assert!(answers(&lan, WEB).iter().all(BTreeSet::is_empty));
    });
}

fn one_holder(lan: &Place, foreign: &Place, a: &Node<'_>, b: &Node<'_>) {
    a.assign(&[WEB, RESTRICTED, FOREIGN], 1);
    for (host, state) in [(WEB, State::Holding), (RESTRICTED, State::Holding), (FOREIGN, State::Conflict(mac(FOREIGN)))]
    {
        a.reach(host, &state);
    }
    a.apply();
    b.apply();
    assert_eq!((a.packet_sockets(), b.packet_sockets()), (4, 0));
    a.serves((lan, CLIENT), WEB);
    a.serves((foreign, FOREIGN), RESTRICTED);
    for address in addresses(RESTRICTED) {
        let outcome = connect(lan, (address, 80), SILENCE).err().map(|error| error.kind());
        assert_eq!(outcome, Some(ErrorKind::TimedOut), "{address}");
    }

    let _server = foreign.enter(|| TcpListener::bind("[::]:53")).unwrap();
    for from in [a.machine, b.machine, &a.pod, &b.pod] {
        for (web, other) in addresses(WEB).into_iter().zip(addresses(FOREIGN)) {
            connect(from, (web, 80), PATIENCE).unwrap_or_else(|error| panic!("{} to {web}: {error}", from.0));
            connect(from, (other, 53), PATIENCE).unwrap_or_else(|error| panic!("{} to {other}: {error}", from.0));
        }
        assert_refused(from, WEB);
    }
    assert_refused(lan, WEB);
    for (own, address) in addresses(CLIENT).into_iter().zip(addresses(WEB)) {
        let socket = lan.enter(|| UdpSocket::bind(SocketAddr::new(own, 0))).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.connect((address, 80)).and_then(|()| socket.send(b"hello")).unwrap();
        assert_eq!(socket.recv(&mut [0; 8]).unwrap_err().kind(), ErrorKind::ConnectionRefused, "UDP to {address}");
    }
}

/// Sends a word each way.
fn converse((client, server): &(TcpStream, TcpStream)) -> io::Result<()> {
    for (mut sender, mut receiver) in [(client, server), (server, client)] {
        sender.write_all(b"hello")?;
        receiver.read_exact(&mut [0; 5])?;
    }
    Ok(())
}

fn planned_move(lan: &Place, a: &Node<'_>, b: &Node<'_>) {
    let (short, long) = (a.serves((lan, CLIENT), WEB), a.serves((lan, CLIENT), WEB));
    let mut former_holders = FormerHolders::new("cluster", NODES[1]);
    let moved = addresses(WEB).into_iter().zip(addresses(FIRST_NODE)).collect();
    b.machine.run(former_holders.set(&moved)).unwrap();
    b.take_over(lan, 2);
    a.apply();
    b.apply();

    let new = b.serves((lan, CLIENT), WEB);
    for connection in short.iter().chain(&long).chain(&new) {
        converse(connection).unwrap();
    }
    for (client, mut server) in short {
        drop(client);
        assert_eq!(server.read(&mut [0]).unwrap(), 0, "the end of the connection has not arrived");
    }

    let has_tables = || {
        let tables = b.machine.run(order("nft", &["list", "tables"], None, "")).unwrap();
        String::from_utf8_lossy(&tables).contains("former")
    };
    b.machine.run(former_holders.remove_leftovers());
    assert!(has_tables(), "the agent has removed its own tables");
    b.machine.run(FormerHolders::new("cluster", NODES[1]).remove_leftovers());
    assert!(!has_tables(), "the next agent has kept the tables");
    b.machine.run(former_holders.set(&moved)).unwrap();
    b.machine.run(former_holders.set(&BTreeMap::new())).unwrap();
    assert!(!has_tables());
    for (mut client, _server) in long {
        client.write_all(b"hello").unwrap();
        assert_eq!(client.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
    drop(new);
    b.assign(&[], 0);
    a.take_over(lan, 3);
    a.apply();
    b.apply();
}

fn partition(lan: &Place, a: &Node<'_>, b: &Node<'_>) {
    lan.run(ip(None, &format!("link set dev port{FIRST_NODE} nomaster\n"))).unwrap();
    b.take_over(lan, 4);
    b.serves((lan, CLIENT), WEB);

    lan.run(ip(None, &format!("link set dev port{FIRST_NODE} master lan\n"))).unwrap();
    a.reach(WEB, &State::Superseded(b.mac()));
    until("one answer", || answers(lan, WEB).iter().all(|macs| *macs == BTreeSet::from([b.mac()])));

    // The former holder refuses a client that still sends to it. Forwarded packets would be dropped by its firewall.
    a.apply();
    for (address, node) in addresses(WEB).into_iter().zip(addresses(FIRST_NODE)) {
        lan.run(ip(None, &format!("route add {address} via {node}\n"))).unwrap();
    }
    assert_refused(lan, WEB);
    a.serves((lan, CLIENT), WEB);
}
