//! Two machines with three pods, and probes whose fate is known without a timeout: they arrive, or a router counts them.

use super::super::*;
use crate::policy::Enforcement;
use network_model::view::{Node, Protocol, Service, Slice};
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use serde_json::json;
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

pub const HOSTS: [Ipv4Addr; 2] = [Ipv4Addr::new(192, 0, 2, 11), Ipv4Addr::new(192, 0, 2, 12)];
/// The cluster IPs of a Service whose TCP port 80 leads to port 8080 of `web`, as does [`NODE_PORT`].
pub const SERVICE: [&str; 2] = ["10.96.3.4", "fd12:2::4"];
pub const NODE_PORT: u16 = 30080;

/// The source port of the next SCTP probe.
static SCTP_PORT: AtomicU16 = AtomicU16::new(20_000);

pub struct Pod {
    pub place: Place,
    pub ipv4: Ipv4Addr,
    pub ipv6: Ipv6Addr,
}

/// A machine with one node.
pub struct Machine {
    pub place: Place,
    pub router: Router,
    pub own: Own,
}

pub struct Scene {
    /// Has `web` and `client`.
    pub east: Machine,
    /// Has `far`.
    pub west: Machine,
    pub web: Pod,
    pub client: Pod,
    pub far: Pod,
}

/// A packet that opens a connection: sender, protocol and destination.
pub type Probe<'a> = (&'a Place, Protocol, SocketAddr);

impl Pod {
    pub fn new(name: &str, machine: &Machine, last: u8) -> Self {
        let third = machine.own.router.octets()[2];
        let ipv4 = Ipv4Addr::new(10, 1, third, last);
        let pod = Self { place: Place::new(name), ipv4, ipv6: beside(ipv4, range(third), ipv6_range(third)) };
        machine.place.run(machine.router.attach(&pod.place.path(), ipv4, Some(pod.ipv6))).unwrap();
        pod
    }

    pub fn addresses(&self) -> [IpAddr; 2] {
        [self.ipv4.into(), self.ipv6.into()]
    }
}

impl Machine {
    pub fn enforce(&self, enforcement: &Enforcement) {
        self.place.run(self.router.enforce(enforcement)).unwrap();
    }

    pub fn repair(&self) -> bool {
        self.place.run(self.router.repair()).unwrap()
    }

    /// Runs `nft` in the router, or on the machine.
    pub fn nft(&self, in_router: bool, arguments: &[&str]) -> String {
        let namespace = in_router.then(|| self.router.namespace());
        String::from_utf8(self.place.run(order("nft", arguments, namespace, "")).unwrap()).unwrap()
    }

    fn dropped_packets(&self) -> u64 {
        here(self.router.recent_drops()).unwrap().iter().map(|dropped| dropped.packets).sum()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let cluster = setup(&self.own.node, 0, Ipv4Addr::LOCALHOST).cluster;
        let _ = self.place.run(Router::remove(&cluster, &self.own.node));
    }
}

impl Scene {
    pub fn new(name: &str) -> Self {
        let nodes = ["east", "west"].map(|side| format!("{name}-{side}"));
        let [east, west] = nodes.each_ref().map(|node| Place::new(node));
        let up = |address| format!("address add {address}/24 dev eth0\nlink set dev eth0 up\n");
        let cable = format!("link add name eth0 type veth peer name eth0 netns {}\n{}", west.0, up(HOSTS[0]));
        east.run(ip(None, &cable)).unwrap();
        west.run(ip(None, &up(HOSTS[1]))).unwrap();
        let peers = [peer(&nodes[0], 2, HOSTS[0]), peer(&nodes[1], 3, HOSTS[1])];
        let view = view(&peers);
        let [east, west] = [(east, 0), (west, 1)].map(|(place, index): (Place, usize)| {
            let (node, third, address) = (&nodes[index], [2, 3][index], HOSTS[index]);
            let router = place.open(node, third, address, &peers);
            let machine = Machine { place, router, own: setup(node, third, address).own };
            let (mut planner, table) = (Planner::default(), machine.router.host_table());
            let ipv6 = planner.plan_ipv6(&view, &machine.own, table).unwrap();
            for (inside, outside) in [planner.plan(&view, &machine.own, table), ipv6] {
                machine.place.run(machine.router.apply(&inside, &outside)).unwrap();
            }
            machine
        });
        let pod = |role: &str, machine: &Machine, last| Pod::new(&format!("{name}-{role}"), machine, last);
        let (web, client, far) = (pod("web", &east, 7), pod("client", &east, 8), pod("far", &west, 7));
        Self { east, west, web, client, far }
    }

    /// Asserts that the policies of `east` drop each probe.
    #[track_caller]
    pub fn blocks(&self, probes: &[Probe<'_>]) {
        let expected = self.east.dropped_packets() + probes.len() as u64;
        for (from, protocol, to) in probes {
            from.enter(|| match protocol {
                // Gives up before the SYN is repeated.
                Protocol::Tcp => drop(TcpStream::connect_timeout(to, Duration::from_millis(1)).unwrap_err()),
                _ => send(*protocol, *to),
            });
        }
        let shown = Vec::from_iter(probes.iter().map(|(from, protocol, to)| format!("{} to {to}/{protocol}", from.0)));
        testkit::until(&format!("all are dropped: {shown:?}"), || self.east.dropped_packets() == expected);
    }
}

/// Asserts that a probe arrives in `server`, at its destination's port.
#[track_caller]
pub fn passes(probe: Probe<'_>, server: &Place) {
    arrives(probe, &server.path(), SocketAddr::new(any(probe.2), probe.2.port()));
}

/// Asserts that a probe arrives at a socket in a network namespace.
#[track_caller]
pub fn arrives((from, protocol, to): Probe<'_>, namespace: &Path, at: SocketAddr) {
    let outcome = if protocol == Protocol::Tcp {
        let listener = bound(namespace, || TcpListener::bind(at));
        from.enter(|| TcpStream::connect_timeout(&to, PATIENCE)).and_then(|_client| listener.accept().map(drop))
    } else {
        let server = bound(namespace, || if protocol == Protocol::Udp { UdpSocket::bind(at) } else { Ok(sctp(at)) });
        server.set_read_timeout(Some(PATIENCE)).unwrap();
        from.enter(|| send(protocol, to));
        server.recv(&mut [0; 100]).map(drop)
    };
    assert!(outcome.is_ok(), "{} to {to}/{protocol}: {outcome:?}", from.0);
}

/// Opens a socket in a namespace. A process that another test is starting may hold the last probe's port for a moment.
fn bound<T: Send>(namespace: &Path, bind: impl Fn() -> std::io::Result<T> + Sync) -> T {
    testkit::until("the port is free", || enter(namespace, &bind))
}

/// The wildcard address of a socket address's family.
fn any(like: SocketAddr) -> IpAddr {
    if like.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

fn send(protocol: Protocol, to: SocketAddr) {
    let sent = match protocol {
        Protocol::Sctp => sctp(to).send_to(&sctp_init(to.port()), (to.ip(), 0)),
        _ => UdpSocket::bind((any(to), 0)).unwrap().send_to(b"probe", to),
    };
    sent.unwrap();
}

/// A raw socket: many kernels track SCTP but have no sockets for it.
fn sctp(like: SocketAddr) -> UdpSocket {
    let family = if like.is_ipv6() { AddressFamily::Inet6 } else { AddressFamily::Inet };
    socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Sctp).unwrap().into()
}

/// The first packet of an association (RFC 9260), with its CRC32c.
fn sctp_init(port: u16) -> Vec<u8> {
    let ports = [SCTP_PORT.fetch_add(1, Ordering::Relaxed), port].map(u16::to_be_bytes).concat();
    let chunk = [1, 0, 0, 20, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1];
    let mut packet = [ports, vec![0; 8], chunk.to_vec()].concat();
    let shift = |crc: u32, _: u8| (crc >> 1) ^ (0x82f6_3b78 * (crc & 1));
    let crc = !packet.iter().fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift));
    packet[8..12].copy_from_slice(&crc.to_le_bytes());
    packet
}

fn view(peers: &[Peer]) -> View {
    let node = |peer: &Peer| {
        let node = Node { name: peer.name.clone(), ranges: vec![peer.range.into()], ready: true, ..Node::default() };
        (peer.name.clone(), Arc::new(node))
    };
    let service = Service::read(&json!({
        "metadata": {"namespace": "n", "name": "s"},
        "spec": {"type": "NodePort", "clusterIPs": SERVICE, "ports": [{"port": 80, "nodePort": NODE_PORT}]},
    }));
    let slice = |(kind, address): (&str, IpAddr)| {
        let slice = Slice::read(&json!({
            "metadata": {"namespace": "n", "name": kind, "labels": {"kubernetes.io/service-name": "s"}},
            "addressType": kind, "endpoints": [{"addresses": [address], "nodeName": peers[0].name}],
            "ports": [{"port": 8080}],
        }));
        (format!("n/{kind}"), Arc::new(slice))
    };
    View {
        services: Arc::new([(service.key(), Arc::new(service))].into()),
        slices: Arc::new([("IPv4", IpAddr::V4(pod(2))), ("IPv6", IpAddr::V6(pod_ipv6(2)))].map(slice).into()),
        nodes: Arc::new(peers.iter().map(node).collect()),
    }
}
