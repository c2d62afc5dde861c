//! Encryption between two machines, through all phases, with restarts and failures.

use super::super::names::{VXLAN, WIREGUARD};
use super::super::wireguard::control_name;
use super::super::{EncryptionStatus, KeyPair, Unreached};
use super::*;
use crate::encryption::{PORT, PeerKey, Phase};
use network_model::view::{Service, Slice};
use serde_json::json;
use std::collections::BTreeMap;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use testkit::until;

const NODE_PORT: u16 = 30080;

/// A node with one pod, and its machine.
struct Machine {
    name: String,
    third: u8,
    place: Arc<Place>,
    pod: Place,
    router: Router,
    key: KeyPair,
}

fn address(third: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, third)
}

fn can_encrypt() -> bool {
    let has_programs = ["wg", "wireguard-go"].iter().all(|name| program(name).is_some());
    can_route() && testkit::precondition::has_ipv6() && has_programs && Path::new("/dev/net/tun").exists()
}

fn new_key() -> KeyPair {
    here(KeyPair::load_or_create(&tempfile::tempdir().unwrap().path().join("key"))).unwrap()
}

/// Two machines on a cable, with encryption off. A node port leads to the pod of the second.
fn machines(test: &str) -> [Machine; 2] {
    let places = ["east", "west"].map(|side| Place::new(&format!("{test}-{side}")));
    places[0].run(ip(None, &format!("link add name eth0 type veth peer name eth0 netns {}\n", places[1].0))).unwrap();
    let [east, west] = places;
    let [east, west] = [(east, 2), (west, 3)].map(|(place, third)| {
        let name = format!("{test}{third}");
        place.run(ip(None, &format!("address add {}/24 dev eth0\nlink set dev eth0 up\n", address(third)))).unwrap();
        let router = place.run(Router::open(setup(&name, third, address(third)))).unwrap();
        Machine { pod: Place::new(&format!("{name}-pod")), name, third, place: Arc::new(place), router, key: new_key() }
    });
    for (one, other) in [(&east, &west), (&west, &east)] {
        one.start();
        one.switch(Phase::Off, other);
    }
    [east, west]
}

impl Machine {
    fn names(&self) -> Names {
        Names::new(&self.setup().cluster, &self.name)
    }

    fn setup(&self) -> Setup {
        setup(&self.name, self.third, address(self.third))
    }

    /// Attaches the pod and applies the rules.
    fn start(&self) {
        let service = Service::read(&json!({
            "metadata": {"namespace": "n", "name": "s"},
            "spec": {"clusterIP": "10.96.0.20", "ports": [{"port": 80, "nodePort": NODE_PORT}]},
        }));
        let slice = Slice::read(&json!({
            "metadata": {"namespace": "n", "labels": {"kubernetes.io/service-name": "s"}},
            "endpoints": [{"addresses": [pod(3).to_string()]}], "ports": [{"port": 8080}],
        }));
        let view = View {
            services: Arc::new([("n/s".to_owned(), Arc::new(service))].into()),
            slices: Arc::new([("n/s-1".to_owned(), Arc::new(slice))].into()),
            ..View::default()
        };
        let (router, own) = (&self.router, self.setup().own);
        self.place.run(async {
            router.attach(&self.pod.path(), pod(self.third), Some(pod_ipv6(self.third))).await.unwrap();
            let mut planner = Planner::default();
            let (inside, outside) = planner.plan(&view, &own, router.host_table());
            router.apply(&inside, &outside).await.unwrap();
            let (inside, outside) = planner.plan_ipv6(&view, &own, router.host_table()).unwrap();
            router.apply(&inside, &outside).await.unwrap();
        });
    }

    /// Opens the router as a new agent does.
    fn reopen(&mut self) {
        self.router = self.place.run(Router::open(self.setup())).unwrap();
    }

    fn switch(&self, phase: Phase, other: &Self) {
        self.tell(phase, &[(&other.name, other.third, Some(&other.key))]);
    }

    fn tell(&self, phase: Phase, nodes: &[(&str, u8, Option<&KeyPair>)]) {
        let peers = Vec::from_iter(nodes.iter().map(|(name, third, _)| peer(name, *third, address(*third))));
        let keys = nodes
            .iter()
            .filter_map(|(name, _, key)| Some(((*name).to_owned(), PeerKey { key: (*key)?.public(), accepts: true })));
        let encryption = Encryption { phase, key: Some(self.key.clone()), peers: keys.collect() };
        self.place.run(self.router.set_peers(&peers, &encryption)).unwrap();
    }

    fn status(&self) -> EncryptionStatus {
        self.place.run(self.router.encryption_status())
    }

    fn wait_for_handshake(&self) {
        until("a handshake", || self.status().unreached.is_empty());
    }

    fn repair(&self) -> bool {
        self.place.run(self.router.repair()).unwrap()
    }

    fn state(&self) -> State {
        here(State::read(Some(self.router.namespace()))).unwrap()
    }

    /// The links by which both ranges of another node are routed.
    fn links_to(&self, other: &Self) -> Vec<String> {
        let ranges = [range(other.third).into(), ipv6_range(other.third).into()];
        let routes = self.state().routes.into_iter().filter(|route| ranges.contains(&route.destination));
        routes.filter_map(|route| route.device).collect()
    }

    fn wg(&self, verb: &str, arguments: &[&str]) -> String {
        let name = control_name(&self.names());
        let arguments = [&[verb, &name], arguments].concat();
        String::from_utf8(here(order("wg", &arguments, None, "")).unwrap()).unwrap()
    }

    fn nft(&self, text: &str) {
        self.place.run(order("nft", &["-f", "-"], None, text)).unwrap();
    }

    fn pod_mtu(&self) -> u32 {
        here(State::read(Some(&self.pod.path()))).unwrap().link("eth0").unwrap().mtu
    }

    fn pod_addresses(&self) -> [IpAddr; 2] {
        [pod(self.third).into(), pod_ipv6(self.third).into()]
    }

    fn remove(&self) {
        let _ = self.place.run(Router::remove(&self.setup().cluster, &self.name));
        userspace::stop(&self.names());
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.remove();
    }
}

/// TCP and UDP connections between the pods in both families, which stay open.
struct Connections(Vec<[TcpStream; 2]>, Vec<[UdpSocket; 2]>);

impl Connections {
    fn open(east: &Machine, west: &Machine) -> Self {
        let mut all = Self(Vec::new(), Vec::new());
        for (from, to) in east.pod_addresses().into_iter().zip(west.pod_addresses()) {
            let listener = west.pod.enter(|| TcpListener::bind((to, 0))).unwrap();
            let client = east.pod.enter(|| TcpStream::connect_timeout(&listener.local_addr().unwrap(), PATIENCE));
            all.0.push([client.unwrap(), listener.accept().unwrap().0]);
            let ends =
                [(east, from), (west, to)].map(|(side, own)| side.pod.enter(|| UdpSocket::bind((own, 0))).unwrap());
            ends[0].connect(ends[1].local_addr().unwrap()).unwrap();
            ends[1].connect(ends[0].local_addr().unwrap()).unwrap();
            all.1.push(ends);
        }
        all
    }

    /// Sends full-size packets each way. `mtu` is the smaller one of the pods.
    fn check(&self, mtu: u32, when: &str) {
        for (from, to) in [(0, 1), (1, 0)] {
            for ends in &self.0 {
                let (sent, mut received) = (vec![7; 20_000], vec![0; 20_000]);
                (&ends[from]).write_all(&sent).expect(when);
                ends[to].set_read_timeout(Some(PATIENCE)).unwrap();
                (&ends[to]).read_exact(&mut received).expect(when);
            }
            for ends in &self.1 {
                let headers = if ends[from].local_addr().unwrap().is_ipv4() { 28 } else { 48 };
                let length = ends[from].send(&vec![7; mtu as usize - headers]).expect(when);
                ends[to].set_read_timeout(Some(PATIENCE)).unwrap();
                assert_eq!(ends[to].recv(&mut [0; 2000]).expect(when), length);
            }
        }
    }
}

#[test]
fn connections_survive_each_step_of_turning_encryption_on_and_off() {
    testkit::require!(can_encrypt(), "root, ip, nft, IPv6, wg and wireguard-go");
    let [east, west] = &machines("walk");
    // As many networks do.
    for machine in [east, west] {
        machine.nft(
            "add table ip net\nadd chain ip net in { type filter hook prerouting priority -450 ; }\n\
             add rule ip net in iifname eth0 ip frag-off & 0x3fff != 0 drop\n",
        );
    }
    let client = Place::new("walk-client");
    let cable = format!("link add name eth1 type veth peer name eth0 netns {}\n", client.0);
    east.place.run(ip(None, &format!("{cable}address add 198.51.100.1/24 dev eth1\nlink set dev eth1 up\n"))).unwrap();
    let way = "address add 198.51.100.2/24 dev eth0\nlink set dev eth0 up\nroute add default via 198.51.100.1\n";
    client.run(ip(None, way)).unwrap();

    let connections = Connections::open(east, west);
    connections.check(1450, "at first");
    for phase in [Phase::Prepared, Phase::Preferred, Phase::Required, Phase::Preferred, Phase::Prepared, Phase::Off] {
        for (one, other) in [(east, west), (west, east)] {
            one.switch(phase, other);
            let when = format!("{} in {phase}", one.name);
            assert_eq!(one.pod_mtu(), if phase == Phase::Off { 1450 } else { 1440 }, "{when}");
            let link = if phase >= Phase::Preferred { WIREGUARD } else { VXLAN };
            assert_eq!(one.links_to(other), [link; 2], "{when}");
            let links = [VXLAN, WIREGUARD].map(|link| one.state().link(link).is_some());
            assert_eq!(links, [phase != Phase::Required, phase != Phase::Off], "{when}");
            connections.check(one.pod_mtu().min(other.pod_mtu()), &when);
            assert!(!one.repair(), "{when}");
        }
        for machine in [east, west] {
            machine.wait_for_handshake();
            assert_eq!(machine.status(), EncryptionStatus { phase: Some(phase), ..Default::default() });
        }
        // Clients on the machine, and from outside through a node port of the other node.
        for server in west.pod_addresses() {
            east.place.reaches(&west.pod, (server, 8081));
        }
        let seen = client.meets(&west.pod, (address(2), NODE_PORT).into(), (pod(3), 8080).into());
        assert_eq!(seen, east.setup().own.router, "{phase}");
    }
}

#[test]
fn required_encryption_survives_a_restart_is_repaired_and_fails_closed() {
    testkit::require!(can_encrypt(), "root, ip, nft, IPv6, wg and wireguard-go");
    let [mut east, west] = machines("closed");
    east.switch(Phase::Required, &west);
    west.switch(Phase::Required, &east);
    east.wait_for_handshake();
    let connections = Connections::open(&east, &west);

    // Neither a new agent nor other peers end the session.
    let (before, handshake) = (east.state(), east.wg("show", &["latest-handshakes"]));
    east.reopen();
    assert_eq!(east.state(), before);
    east.start();
    let other_key = new_key();
    let known = (west.name.as_str(), 3, Some(&west.key));
    east.tell(Phase::Required, &[known, ("silent", 4, Some(&other_key)), ("old", 5, None)]);
    let silent = Unreached::NoHandshake(SocketAddrV4::new(address(4), PORT));
    let unreached = BTreeMap::from([("silent".to_owned(), silent), ("old".to_owned(), Unreached::NoKey)]);
    assert_eq!(east.status().unreached, unreached);
    east.switch(Phase::Required, &west);
    assert_eq!((east.state(), east.wg("show", &["latest-handshakes"])), (before, handshake));
    connections.check(1440, "after a restart");

    // The first check subscribes to the kernel's news, which tell nothing of WireGuard's peers.
    assert!(!east.repair() && !east.repair());
    east.wg("set", &["peer", &west.key.public().to_string(), "allowed-ips", ""]);
    assert!(east.repair() && !east.repair());
    connections.check(1440, "after a peer was restored");
    here(ip(Some(east.router.namespace()), &format!("link delete dev {WIREGUARD}\n"))).unwrap();
    assert!(east.repair() && !east.repair());
    east.wait_for_handshake();
    connections.check(1440, "after the link was restored");

    // The other machine sends by VXLAN, and this one reboots without the module.
    west.switch(Phase::Off, &east);
    east.remove();
    userspace::set_module(&east.names(), false);
    east.reopen();
    east.start();
    east.switch(Phase::Required, &west);
    assert!(!east.repair());
    assert!(east.status().problem.unwrap().contains("modprobe wireguard"));
    assert!(east.links_to(&west).is_empty() && east.state().link(VXLAN).is_none());
    for to in west.pod_addresses() {
        let error = east.pod.enter(|| TcpStream::connect_timeout(&(to, 80).into(), PATIENCE)).unwrap_err();
        assert_ne!(error.kind(), std::io::ErrorKind::TimedOut, "the router refuses at once");
    }
    let listener = east.pod.enter(|| UdpSocket::bind((pod(2), 9))).unwrap();
    listener.set_read_timeout(Some(PATIENCE)).unwrap();
    let send = |text: &[u8]| west.pod.enter(|| UdpSocket::bind((pod(3), 0))?.send_to(text, (pod(2), 9))).unwrap();
    send(b"clear");

    // The module is back. The packet in the clear would be first in the socket.
    userspace::set_module(&east.names(), true);
    assert!(east.repair());
    west.switch(Phase::Required, &east);
    west.wait_for_handshake();
    send(b"encrypted");
    assert_eq!(listener.recv(&mut [0; 20]).unwrap(), b"encrypted".len());
    assert_eq!(east.status().problem, None);
}

#[test]
fn encryption_skips_nodes_on_the_same_machine_and_opens_their_wireguard_ports() {
    let has_all = can_encrypt() && program("iptables").is_some();
    testkit::require!(has_all, "root, ip, nft, iptables, IPv6, wg and wireguard-go");
    let [east, west] = &machines("shared");
    let (name, place, pod) = ("shared4".to_owned(), east.place.clone(), Place::new("shared4-pod"));
    let router = place.run(Router::open(setup(&name, 4, address(2)))).unwrap();
    let second = &Machine { name, third: 4, place, pod, router, key: new_key() };
    second.start();

    let nodes = [(east, 2), (west, 3), (second, 2)];
    let peers = nodes.map(|(node, host)| peer(&node.name, node.third, address(host)));
    let keys = nodes.map(|(node, _)| (node.name.clone(), PeerKey { key: node.key.public(), accepts: true }));
    for (node, _) in nodes {
        node.place.run(order("iptables", &["-P", "INPUT", "DROP"], None, "")).unwrap();
        let encryption = Encryption { phase: Phase::Required, key: Some(node.key.clone()), peers: keys.clone().into() };
        node.place.run(node.router.set_peers(&peers, &encryption)).unwrap();
    }
    assert_eq!(east.links_to(second), [UPLINK; 2]);
    assert_eq!(west.links_to(second), [WIREGUARD; 2]);
    for (one, other) in [(east, second), (second, west), (west, east)] {
        one.wait_for_handshake();
        Connections::open(one, other).check(1440, &one.name);
    }
    let rules = String::from_utf8(east.place.run(order("iptables", &["-S"], None, "")).unwrap()).unwrap();
    assert_eq!([4789, PORT, PORT + 1].map(|port| rules.contains(&format!("--dport {port} "))), [false, true, true]);
}

#[test]
fn wireguard_key_file_is_private_reused_and_rejected_if_truncated() {
    testkit::require!(can_encrypt(), "root, ip, nft, IPv6, wg and wireguard-go");
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("wireguard.key");
    let key = here(KeyPair::load_or_create(&path)).unwrap();
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!format!("{key:?}").contains("private") && key != new_key());
    std::fs::write(&path, format!("\u{feff}{}\r\n", key.secret())).unwrap();
    assert_eq!(here(KeyPair::load_or_create(&path)).unwrap(), key);

    std::fs::write(&path, &key.secret()[..40]).unwrap();
    let error = here(KeyPair::load_or_create(&path)).unwrap_err().to_string();
    assert!(error.contains("wireguard.key") && error.contains("delete the file"), "{error}");
    assert!(!error.contains(&key.secret()[..40]));
}
