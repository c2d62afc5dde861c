//! Nodes on machines of their own ([`Machines`]), with both address families.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use harness::network::{MACHINES, Machines, OUTSIDE, Setup, nft};
use harness::{Error, Timers};
use serde_json::json;
use testkit::require;

use super::pod::{DEADLINE, LOST, Pod, inside, page, visit};
use super::{Api, BARQUE, is_possible, objects, service};

/// The address by which the world knows the first machine. Nobody has it: a cloud would translate it.
const EXTERNAL: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);
/// Where load balancers ask for a node's health.
const HEALTH_PORT: u16 = 10_256;
/// So long after a machine's death new connections may still be sent there.
const NEW_MAX: Duration = Duration::from_secs(6);
/// So long its old connections may hang.
const OLD_MAX: Duration = Duration::from_secs(8);
/// More than any link takes in one packet, and than a socket keeps.
const LARGE: usize = 4 << 20;
/// The pause between two rounds of new connections.
const PAUSE: Duration = Duration::from_millis(20);

/// Three machines with a web server on every node.
struct Site {
    machines: Machines,
    /// In the order of their machines.
    web: Vec<Pod>,
}

impl Site {
    /// `None` where pods cannot have a network.
    fn start(timers: Timers) -> Option<Self> {
        if !is_possible() {
            return None;
        }
        let setup = Setup { timers, ipv6: true, external_address: Some(EXTERNAL) };
        let machines = Machines::start_with(Path::new(BARQUE), setup).unwrap_or_else(|error| panic!("{error}"));
        let mut site = Self { machines, web: Vec::new() };
        site.apply(&objects("NodePort"));
        site.kubectl("rollout status daemonset/web --timeout=60s");
        site.web = site.pods("app=web");
        site.web.sort_by(|one, other| one.node.cmp(&other.node));
        assert_eq!(site.web.len(), usize::from(MACHINES), "{:?}", site.web);
        Some(site)
    }
}

impl Api for Site {
    fn run_kubectl(&self, arguments: &[&str]) -> Result<String, Error> {
        self.machines.kubectl(arguments)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let shown = self.run_kubectl(&["get", "nodes,pods", "-A", "-o", "wide", "--request-timeout=5s"]);
            eprintln!("{}", shown.unwrap_or_else(|error| error.to_string()));
        } else {
            self.machines.forget_logs();
        }
    }
}

#[test]
fn pods_services_and_dns_work_across_three_machines() {
    require!(let Some(site) = Site::start(Timers::CALM), "root and a Docker engine");
    let web = site.service("web", 80);
    for pod in &site.web {
        site.eventually(&format!("a name from {}", pod.node), || pod.asks("web"));
        for other in site.web.iter().filter(|other| other.name != pod.name) {
            let there = SocketAddr::new(other.address, 8080);
            let seen = site.eventually(&format!("{} from {}", other.node, pod.node), || pod.visits(there));
            assert_eq!((&seen.server, seen.client), (&other.name, pod.address), "no address is changed on the way");
        }
        site.eventually(&format!("the API from {}", pod.node), || pod.asks_api(None));
    }

    // Packets as large as the pods' interfaces allow arrive.
    let [server, .., client] = &site.web[..] else { panic!("{:?}", site.web) };
    let listener = server.within(|| TcpListener::bind("0.0.0.0:9000")).expect("a free port");
    let target = SocketAddr::new(server.address, 9000);
    let mut near = client.within(|| TcpStream::connect_timeout(&target, DEADLINE)).expect("a connection");
    let mut far = listener.accept().expect("the other end").0;
    far.set_read_timeout(Some(DEADLINE)).expect("a deadline");
    let received = std::thread::scope(|scope| {
        scope.spawn(move || near.write_all(&vec![7; LARGE]));
        let mut received = Vec::new();
        far.read_to_end(&mut received).map(|_| received.len())
    });
    assert_eq!(received.expect("all of it"), LARGE);

    // From another machine, by every node.
    let port = site.get("service web")["spec"]["ports"][0]["nodePort"].as_u64().expect("a node port");
    for machine in 1..=MACHINES {
        let node_port = SocketAddr::from((Machines::address(machine), u16::try_from(port).expect("a port")));
        site.eventually(&format!("{node_port} from outside"), || {
            inside(&Machines::place(OUTSIDE), || visit(node_port)).map(Some)
        });
    }
    // Programs of a machine reach Services as well.
    site.eventually("a Service from a machine", || inside(&Machines::place(1), || visit(web)).map(Some));

    super::encryption::assert_switch_works(&site.machines, || {
        site.eventually("a pod on another machine", || client.visits(SocketAddr::new(server.address, 8080)));
    });
    why_names_a_closed_port(&site);
}

fn why_names_a_closed_port(site: &Site) {
    let firewall =
        "table inet closed {\n chain input {\n type filter hook input priority -10; udp dport 4789 drop\n }\n}";
    nft(&Machines::place(2), firewall).expect("a firewall");
    let finding = || {
        let output = site.machines.tool(Path::new(BARQUE)).args(["why", "service/web"]).output().expect("the program");
        let text = String::from_utf8_lossy(&output.stdout);
        if text.starts_with("There is no route for pod traffic") { Ok(()) } else { Err(format!("{output:?}")) }
    };
    testkit::until("a finding", finding);
    site.run_kubectl(&["delete", "events", "--all", "-A", "--wait=false"]).expect("no events");
    testkit::until("the finding without events", finding);
}

#[test]
fn a_service_with_both_families_is_reached_by_both_from_every_machine() {
    require!(let Some(site) = Site::start(Timers::CALM), "root and a Docker engine");
    let ports = json!([{"port": 80, "targetPort": 8080}]);
    let spec =
        json!({"type": "NodePort", "ipFamilyPolicy": "RequireDualStack", "selector": {"app": "web"}, "ports": ports});
    site.apply(&service("both", spec));
    let both = site.get("service both");
    let addresses = both["spec"]["clusterIPs"].as_array().expect("a list").iter();
    let addresses: Vec<IpAddr> = addresses.filter_map(|one| one.as_str()?.parse().ok()).collect();
    assert!(matches!(addresses[..], [IpAddr::V4(_), IpAddr::V6(_)]), "{addresses:?}");

    for pod in &site.web {
        let own = [pod.address, pod.ipv6.expect("an IPv6 address")];
        for other in site.web.iter().filter(|other| other.name != pod.name) {
            let there = SocketAddr::new(other.ipv6.expect("an IPv6 address"), 8080);
            let seen = site.eventually(&format!("{there} from {}", pod.node), || pod.visits(there));
            assert_eq!((&seen.server, seen.client), (&other.name, own[1]), "no address is changed on the way");
        }
        for (address, own) in addresses.iter().zip(own) {
            let service = SocketAddr::new(*address, 80);
            site.eventually(&format!("{service} from another machine at {}", pod.node), || {
                let seen = pod.visits(service)?.filter(|seen| seen.server != pod.name);
                Ok(seen.map(|seen| assert_eq!(seen.client, own)))
            });
        }
        let listed = pod.says("busybox nslookup -type=aaaa both.net.svc.cluster.local").expect("an answer");
        assert!(listed.contains(&addresses[1].to_string()), "{listed}");
        let local = pod.within(|| page(SocketAddr::from((Ipv6Addr::LOCALHOST, 8080)), "/"));
        assert_eq!(local.expect("the pod itself"), "page\n");
        // Nobody has a way to the world here: programs are told so, and try IPv4.
        let world = SocketAddr::from((Ipv6Addr::new(0x2001, 0xdb8, 1, 0, 0, 0, 0, 1), 80));
        let refused = pod.within(|| TcpStream::connect_timeout(&world, DEADLINE)).expect_err("there is nobody");
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    }
    let port = both["spec"]["ports"][0]["nodePort"].as_u64().and_then(|port| u16::try_from(port).ok()).expect("a port");
    for machine in 1..=MACHINES {
        for address in [IpAddr::from(Machines::address(machine)), Machines::ipv6_address(machine).into()] {
            let node_port = SocketAddr::new(address, port);
            site.eventually(&format!("{node_port} from outside"), || {
                inside(&Machines::place(OUTSIDE), || visit(node_port)).map(Some)
            });
        }
    }
}

#[test]
fn a_node_is_reached_by_its_external_address() {
    require!(let Some(site) = Site::start(Timers::CALM), "root and a Docker engine");
    site.apply(&service(
        "entrance",
        json!({"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 8080}]}),
    ));
    let shown: BTreeSet<String> = site.eventually("addresses", || {
        let service = site.get("service entrance");
        let all = service["status"]["loadBalancer"]["ingress"].as_array().cloned().unwrap_or_default();
        let all: BTreeSet<String> = all.iter().filter_map(|one| Some(one["ip"].as_str()?.to_owned())).collect();
        Ok((all.len() == usize::from(MACHINES)).then_some(all))
    });
    assert_eq!(
        shown,
        BTreeSet::from([EXTERNAL, Machines::address(2), Machines::address(3)].map(|address| address.to_string()))
    );
    let external = SocketAddr::from((EXTERNAL, 8080));
    for pod in &site.web {
        site.eventually(&format!("{external} from a pod of {}", pod.node), || pod.visits(external));
    }
    for machine in 1..=MACHINES {
        site.eventually(&format!("{external} from machine {machine}"), || {
            inside(&Machines::place(machine), || visit(external)).map(Some)
        });
        let translated = SocketAddr::from((Machines::address(machine), 8080));
        site.eventually(&format!("{translated} from outside"), || {
            inside(&Machines::place(OUTSIDE), || visit(translated)).map(Some)
        });
        let health = SocketAddr::from((Machines::address(machine), HEALTH_PORT));
        site.eventually(&format!("a healthy node at {health}"), || {
            let answer =
                inside(&Machines::place(OUTSIDE), || page(health, "/healthz")).map_err(Error::system("ask"))?;
            let is_healthy = answer.contains("\"nodeEligible\":true") && answer.contains("\"healthy\":true");
            if is_healthy { Ok(Some(())) } else { Err(Error::Answer(answer)) }
        });
    }
}

#[test]
fn a_dead_machine_is_avoided_and_its_connections_end() {
    require!(let Some(mut site) = Site::start(Timers::PRODUCTION), "root and a Docker engine");
    let web = site.service("web", 80);
    for pod in &site.web {
        site.eventually(&format!("an answer for {}", pod.node), || pod.visits(web));
    }
    let [.., client, victim] = &site.web[..] else { panic!("{:?}", site.web) };
    let target = SocketAddr::new(victim.address, 9000);
    let listener = victim.within(|| TcpListener::bind("0.0.0.0:9000")).expect("a free port");
    let mut open = client.within(|| TcpStream::connect_timeout(&target, DEADLINE)).expect("a connection");
    let _far = listener.accept().expect("the other end");
    // Others only wait for bytes.
    site.kubectl(&format!("label pod {} chosen=yes", victim.name));
    let service = site.service("chosen", 9000);
    let mut waiting = [target, service].map(|to| {
        site.eventually("a connection that waits", || {
            let connected = client.within(|| TcpStream::connect_timeout(&to, DEADLINE));
            connected.map(Some).map_err(Error::system("connect"))
        })
    });
    let _others = waiting.each_ref().map(|_| listener.accept().expect("the other end"));

    site.machines.cut_power(MACHINES).expect("it runs");
    let died = Instant::now();
    let [alive @ .., _] = &site.web[..] else { panic!("{:?}", site.web) };
    let (ended, waited, lost) = std::thread::scope(|scope| {
        let waits = waiting.each_mut().map(|stream| {
            scope.spawn(move || {
                stream.set_read_timeout(Some(3 * OLD_MAX)).expect("a deadline");
                (stream.read(&mut [0]).map_err(|error| error.kind()), died.elapsed())
            })
        });
        // Its client goes on to send, as one that waits for an answer does when the kernel asks whether anybody is there.
        let old = scope.spawn(move || {
            while died.elapsed() < 3 * OLD_MAX {
                if let Err(error) = open.write_all(b"anybody there?") {
                    return Some((error.kind(), died.elapsed()));
                }
                std::thread::sleep(LOST / 10);
            }
            None
        });
        while died.elapsed() < NEW_MAX {
            for pod in alive {
                let _ = pod.within(|| TcpStream::connect_timeout(&web, LOST));
            }
            // Each connection takes a port of its pod for a minute.
            std::thread::sleep(PAUSE);
        }
        let ask = |pod: &Pod| pod.within(|| (0..50).find_map(|_| page(web, "/").err()));
        let lost: Vec<_> = alive.iter().flat_map(ask).collect();
        let waited = waits.map(|wait| wait.join().expect("it does not panic"));
        (old.join().expect("it does not panic"), waited, lost)
    });
    assert!(lost.is_empty(), "{NEW_MAX:?} after a machine's death: {lost:?}");
    let (kind, after) = ended.expect("the old connection ends");
    let is_over = matches!(kind, ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted);
    assert!(is_over && after <= OLD_MAX, "{kind:?} after {after:?}");
    for (outcome, after) in waited {
        assert!(outcome == Err(ErrorKind::ConnectionAborted) && after <= OLD_MAX, "{outcome:?} after {after:?}");
    }
}
