//! Routers on machines that are network namespaces, joined by a link. Needs root: without it the tests are skipped with
//! the reason, or fail if `CI=true`.

mod changes;
mod deaths;
mod encryption;
mod floating;
mod ipv6;
mod listing;
mod policies;
pub(super) mod userspace;

use super::names::{Names, UPLINK};
use super::programs::{ip, order};
use super::state::State;
use super::{Encryption, Peer, Router, Setup};
use crate::rules::{Own, Planner};
use crate::{Ipv6, beside};
use ipnet::{Ipv4Net, Ipv6Net};
use network_model::view::View;
use nix::sched::{CloneFlags, setns};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;
use testkit::precondition::{is_root, program};

/// Far above what a connection takes: it only ends a test that has failed.
const PATIENCE: Duration = Duration::from_secs(20);

/// The range 10.1.THIRD.0/24.
fn range(third: u8) -> Ipv4Net {
    Ipv4Net::new_assert(Ipv4Addr::new(10, 1, third, 0), 24)
}

/// The range fd12:1:0:THIRD::/64.
fn ipv6_range(third: u8) -> Ipv6Net {
    Ipv6Net::new_assert(Ipv6Addr::new(0xfd12, 1, 0, third.into(), 0, 0, 0, 0), 64)
}

fn ipv6(third: u8) -> Ipv6 {
    let beside = |last| beside(Ipv4Addr::new(10, 1, third, last), range(third), ipv6_range(third));
    Ipv6 {
        router: beside(1),
        uplink: beside(254),
        pods: ipv6_range(third),
        cluster_pods: "fd12:1::/48".parse().unwrap(),
        services: "fd12:2::/112".parse().unwrap(),
    }
}

/// A node with the pods 10.1.THIRD.0/24 and fd12:1:0:THIRD::/64.
pub(super) fn setup(node: &str, third: u8, address: Ipv4Addr) -> Setup {
    let own = Own {
        node: node.to_owned(),
        zone: None,
        router: Ipv4Addr::new(10, 1, third, 1),
        uplink: Ipv4Addr::new(10, 1, third, 254),
        hosts: vec![address],
        pods: range(third),
        cluster_pods: Ipv4Net::new_assert(Ipv4Addr::new(10, 1, 0, 0), 16),
        services: Ipv4Net::new_assert(Ipv4Addr::new(10, 96, 0, 0), 12),
        api: Ipv4Addr::new(10, 96, 0, 1),
        dns: Ipv4Addr::new(10, 96, 0, 10),
        host_ports: Vec::new(),
        port_addresses: Vec::new(),
        busy_ports: BTreeSet::new(),
        pod_ports: BTreeSet::new(),
        gone: BTreeSet::new(),
        sees_sockets: true,
        vxlan_port: Some(4789),
        ipv6: Some(ipv6(third)),
        ipv6_hosts: Vec::new(),
    };
    Setup { cluster: format!("test-{}", std::process::id()), node: node.to_owned(), own, address, port: 4789 }
}

pub(super) fn peer(node: &str, third: u8, address: Ipv4Addr) -> Peer {
    Peer { name: node.to_owned(), address, range: range(third), ipv6_range: Some(ipv6_range(third)) }
}

/// A network namespace that stands for a machine or a pod.
struct Place(String);

impl Place {
    fn new(name: &str) -> Self {
        let place = Self(format!("bqtest-{}-{name}", std::process::id()));
        here(ip(None, &format!("netns add {}\n", place.0))).unwrap();
        place.run(ip(None, "link set dev lo up\n")).unwrap();
        place
    }

    fn path(&self) -> PathBuf {
        Path::new("/run/netns").join(&self.0)
    }

    /// Does something in this namespace.
    fn enter<T: Send>(&self, job: impl FnOnce() -> T + Send) -> T {
        enter(&self.path(), job)
    }

    /// As [`Place::enter`], for what an agent would do on this machine.
    fn run<T: Send>(&self, future: impl Future<Output = T> + Send) -> T {
        self.enter(|| here(future))
    }

    /// Makes the router of a node on this machine.
    fn open(&self, node: &str, third: u8, address: Ipv4Addr, peers: &[Peer]) -> Router {
        self.run(async {
            let router = Router::open(setup(node, third, address)).await.unwrap();
            router.set_peers(peers, &Encryption::default()).await.unwrap();
            router
        })
    }

    /// As [`Place::meets`], for a server at the address itself.
    fn reaches(&self, server: &Place, to: impl Into<SocketAddr>) -> IpAddr {
        let to = to.into();
        self.meets(server, to, to)
    }

    /// Sends more than a packet to a server in another place, and back; returns the client's address as it is seen.
    fn meets(&self, server: &Place, to: SocketAddr, listen: SocketAddr) -> IpAddr {
        let listener = server.enter(|| TcpListener::bind(listen)).unwrap();
        let connect = || TcpStream::connect_timeout(&to, PATIENCE).unwrap();
        let mut stream = self.enter(connect);
        let (mut accepted, client) = listener.accept().unwrap();
        for end in [&stream, &accepted] {
            end.set_read_timeout(Some(PATIENCE)).unwrap();
            end.set_write_timeout(Some(PATIENCE)).unwrap();
        }
        let sent = vec![7; 100_000];
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let mut received = vec![0; sent.len()];
                accepted.read_exact(&mut received).unwrap();
                accepted.write_all(&received).unwrap();
            });
            stream.write_all(&sent).unwrap();
            let mut received = vec![0; sent.len()];
            stream.read_exact(&mut received).unwrap();
            assert!(received == sent);
        });
        client.ip()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let _ = here(ip(None, &format!("netns delete {}\n", self.0)));
    }
}

/// Does something in a network namespace.
fn enter<T: Send>(namespace: &Path, job: impl FnOnce() -> T + Send) -> T {
    let thread = || {
        setns(File::open(namespace).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
        job()
    };
    std::thread::scope(|scope| scope.spawn(thread).join()).unwrap()
}

fn here<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// Whether this machine has what routers are made with. If so, [`Router::missing`] must agree.
fn can_route() -> bool {
    let can = is_root() && program("ip").is_some() && program("nft").is_some();
    if can {
        assert_eq!(Router::missing(), Vec::<String>::new());
    }
    can
}

/// Removes routers also when a test fails.
struct Cleanup<'a>(&'a Place, &'static [&'static str]);

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        for node in self.1 {
            let cluster = setup(node, 0, Ipv4Addr::LOCALHOST).cluster;
            let _ = self.0.run(Router::remove(&cluster, node));
        }
    }
}

fn pod(third: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 1, third, 7)
}

fn pod_ipv6(third: u8) -> Ipv6Addr {
    beside(pod(third), range(third), ipv6_range(third))
}

#[test]
fn pods_reach_each_other_on_one_host_and_between_hosts() {
    testkit::require!(can_route(), "root, ip and nft");
    let (east, west) = (Place::new("east"), Place::new("west"));
    let _cleanup = (Cleanup(&east, &["a", "b"]), Cleanup(&west, &["c"]));
    let (there, yonder) = (Ipv4Addr::new(192, 0, 2, 11), Ipv4Addr::new(192, 0, 2, 12));
    east.run(async {
        let cable = format!("link add name eth0 type veth peer name eth0 netns {}\n", west.0);
        ip(None, &format!("{cable}address add {there}/24 dev eth0\nlink set dev eth0 up\n")).await.unwrap();
        // As Docker leaves it; a machine without iptables drops nothing.
        let _ = order("iptables", &["-P", "FORWARD", "DROP"], None, "").await;
    });
    west.run(ip(None, &format!("address add {yonder}/24 dev eth0\nlink set dev eth0 up\n"))).unwrap();

    let peers = [peer("a", 2, there), peer("b", 3, there), peer("c", 4, yonder)];
    let a = east.open("a", 2, there, &peers);
    let b = east.open("b", 3, there, &peers);
    let c = west.open("c", 4, yonder, &peers);
    // The link of b was not there when a was told.
    assert!(east.run(a.repair()).unwrap());
    let pods = [Place::new("pod-a"), Place::new("pod-b"), Place::new("pod-c")];
    east.run(a.attach(&pods[0].path(), pod(2), Some(pod_ipv6(2)))).unwrap();
    east.run(b.attach(&pods[1].path(), pod(3), Some(pod_ipv6(3)))).unwrap();
    west.run(c.attach(&pods[2].path(), pod(4), Some(pod_ipv6(4)))).unwrap();

    for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 1)] {
        let ipv4 = |index: u8| IpAddr::from(pod(index + 2));
        let ipv6 = |index: u8| IpAddr::from(pod_ipv6(index + 2));
        for (client, server) in [(ipv4(from), ipv4(to)), (ipv6(from), ipv6(to))] {
            let seen = pods[usize::from(from)].reaches(&pods[usize::from(to)], (server, 8080));
            assert_eq!(seen, client, "from {from} to {to}");
        }
    }
    // Programs of a host reach pods on others, too.
    east.reaches(&pods[2], (pod(4), 8081));
    east.reaches(&pods[2], (pod_ipv6(4), 8081));
    // VXLAN's 50 bytes less than the cable between the hosts.
    assert_eq!(east.run(State::read(None)).unwrap().link(&uplink("a")).unwrap().mtu, 1450);
}

#[test]
fn non_namespace_file_is_replaceable_but_an_unreadable_path_is_an_error() {
    testkit::require!(can_route(), "root, ip and nft");
    let setup = setup("a", 2, Ipv4Addr::LOCALHOST);
    assert!(!here(super::fits(Path::new("/proc/self/status"), &setup)).unwrap());
    // What cannot be looked at may be a router with running pods.
    assert!(here(super::fits(Path::new("/proc/self/missing"), &setup)).is_err());
}

#[test]
fn reopening_a_router_changes_nothing() {
    testkit::require!(can_route(), "root, ip and nft");
    let (host, pod_place) = (Place::new("again"), Place::new("pod-again"));
    let _cleanup = Cleanup(&host, &["again"]);
    let address = Ipv4Addr::new(192, 0, 2, 11);
    host.run(ip(
        None,
        &format!("link add eth0 type veth peer name eth1\naddress add {address}/24 dev eth0\nlink set eth0 up\n"),
    ))
    .unwrap();
    let peers = [peer("far", 9, Ipv4Addr::new(192, 0, 2, 12))];
    let apply = |router: &Router| {
        let own = setup("again", 2, address).own;
        let (view, table) = (View::default(), router.host_table().to_owned());
        let (inside, outside) = Planner::default().plan(&view, &own, &table);
        host.run(router.apply(&inside, &outside)).unwrap();
    };
    let state = |router: &Router| {
        host.run(async {
            let path = router.namespace();
            // A recreated table has different handles.
            let tables = order("nft", &["-a", "-s", "list", "ruleset"], Some(path), "").await.unwrap();
            (State::read(None).await.unwrap(), State::read(Some(path)).await.unwrap(), tables)
        })
    };
    let first = host.open("again", 2, address, &peers);
    host.run(first.attach(&pod_place.path(), pod(2), Some(pod_ipv6(2)))).unwrap();
    apply(&first);
    let before = state(&first);
    drop(first);

    let second = host.open("again", 2, address, &peers);
    host.run(second.attach(&pod_place.path(), pod(2), Some(pod_ipv6(2)))).unwrap();
    apply(&second);
    assert!(!host.run(second.repair()).unwrap());
    assert_eq!(state(&second), before);

    // Pods reach the agent's sockets at the router's addresses, and two agents may share a port.
    let dns = SocketAddrV4::new(setup("again", 2, address).own.dns, 53);
    host.run(async {
        let (one, _other) = (second.listen(dns).await.unwrap(), second.listen(dns).await.unwrap());
        let _datagrams = (second.bind(dns).await.unwrap(), second.bind(dns).await.unwrap());
        assert_eq!(one.local_addr().unwrap(), SocketAddr::from(dns));
        pod_place.enter(|| TcpStream::connect_timeout(&dns.into(), PATIENCE)).unwrap();
    });
}

#[test]
fn rules_are_restored_after_a_firewall_flush_and_removed_on_cleanup() {
    testkit::require!(can_route(), "root, ip and nft");
    let host = Place::new("wiped");
    let _cleanup = Cleanup(&host, &["wiped"]);
    let address = Ipv4Addr::new(192, 0, 2, 11);
    let tables = || host.run(order("nft", &["list", "tables"], None, "")).unwrap();
    let before = (host.run(State::read(None)).unwrap(), tables());

    let router = host.open("wiped", 2, address, &[]);
    let own = setup("wiped", 2, address).own;
    let view = View::default();
    let (inner, outer) = Planner::default().plan(&view, &own, router.host_table());
    host.run(router.apply(&inner, &outer)).unwrap();
    assert!(!host.run(router.repair()).unwrap());
    let whole = tables();
    for place in [None, Some(router.namespace())] {
        for wipe in ["flush ruleset", "flush table"] {
            let table = if place.is_some() { super::names::TABLE } else { router.host_table() };
            let text = if wipe == "flush table" { format!("flush table ip {table}\n") } else { format!("{wipe}\n") };
            host.run(order("nft", &["-f", "-"], place, &text)).unwrap();
            assert!(host.run(router.repair()).unwrap(), "{text}");
            assert!(!host.run(router.repair()).unwrap(), "{text}");
        }
    }
    host.run(ip(None, &format!("route flush dev {}\n", uplink("wiped")))).unwrap();
    assert!(host.run(router.repair()).unwrap());
    assert_eq!(tables(), whole);

    let cluster = setup("wiped", 2, address).cluster;
    host.run(Router::remove(&cluster, "wiped")).unwrap();
    host.run(Router::remove(&cluster, "wiped")).unwrap();
    assert_eq!((host.run(State::read(None)).unwrap(), tables()), before);
    assert!(!router.namespace().exists());
}

fn uplink(node: &str) -> String {
    Names::new(&setup(node, 2, Ipv4Addr::LOCALHOST).cluster, node).uplink
}
