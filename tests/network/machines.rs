//! Nodes on machines of their own: network namespaces on one bridge, without a way to the real network. They share an engine,
//! which leaves the network of pods to the agents and so knows nothing of the machines.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use chaos::Error;
use serde_json::{Value, json};
use testkit::require;

use super::deaths::id_on_machine;
use super::pod::{DEADLINE, LOST, Pod, inside, page, visit};
use super::{Api, BARQUE, LOOK_EVERY, is_possible, objects, service};

const MACHINES: u8 = 3;
/// The place of the bridge; from there all machines are reached.
const OUTSIDE: u8 = 0;
const API_PORT: u16 = 6443;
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

/// Three machines, each with a master and a node, and a web server on every node.
struct Machines {
    folder: tempfile::TempDir,
    processes: Vec<(u8, Child)>,
    web: Vec<Pod>,
}

/// The address of a machine, or of the place outside.
fn address(machine: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, 10 + machine)
}

/// Its IPv6 address.
fn ipv6_address(machine: u8) -> Ipv6Addr {
    Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 10 + u16::from(machine))
}

/// The name of its network namespace.
fn namespace(machine: u8) -> String {
    format!("bqtest-{}-{machine}", std::process::id())
}

fn path(machine: u8) -> PathBuf {
    Path::new("/run/netns").join(namespace(machine))
}

fn api(machine: u8) -> String {
    format!("{}:{API_PORT}", address(machine))
}

/// A command on a machine; `nsenter` becomes it.
fn on(machine: u8, program: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", path(machine).display())).arg("--").arg(program);
    command
}

fn output(command: &mut Command) -> Result<String, Error> {
    let output = command.output().map_err(Error::system(format!("run {command:?}")))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    if output.status.success() { Ok(text) } else { Err(Error::Answer(format!("{command:?}: {errors}"))) }
}

fn ip(arguments: &str) {
    output(Command::new("ip").args(arguments.split(' '))).unwrap_or_else(|error| panic!("{error}"));
}

impl Machines {
    /// `None` where pods cannot have a network.
    fn start() -> Option<Self> {
        if !is_possible() {
            return None;
        }
        let folder = tempfile::Builder::new().prefix("barque-").tempdir().expect("a folder");
        let mut machines = Self { folder, processes: Vec::new(), web: Vec::new() };
        machines.connect();
        machines.found_cluster();
        let masters = machines.token("master", MACHINES - 1);
        let nodes = machines.token("node", MACHINES);
        for machine in 2..=MACHINES {
            machines.start_master(machine, Some(&masters));
        }
        let servers: Vec<String> = (1..=MACHINES).map(api).collect();
        for machine in 1..=MACHINES {
            let external = (machine == 1).then_some(EXTERNAL);
            let more = json!({"masters": servers, "externalAddress": external, "tokenFile": nodes, "address": address(machine), "runtime": "docker",
                "gateway": "127.0.0.1:7443", "share": MACHINES});
            machines.start_process(machine, "node", more);
        }
        machines.settle();
        machines.apply(&objects());
        machines.kubectl("rollout status daemonset/web --timeout=60s");
        machines.web = machines.pods("app=web");
        // In the order of their machines.
        machines.web.sort_by(|one, other| one.node.cmp(&other.node));
        assert_eq!(machines.web.len(), usize::from(MACHINES), "{:?}", machines.web);
        Some(machines)
    }

    /// Makes the namespaces and joins them.
    fn connect(&self) {
        for machine in OUTSIDE..=MACHINES {
            ip(&format!("netns add {}", namespace(machine)));
            ip(&format!("-n {} link set lo up", namespace(machine)));
        }
        let outside = namespace(OUTSIDE);
        ip(&format!("-n {outside} link add hosts type bridge forward_delay 0"));
        ip(&format!("-n {outside} addr add {}/24 dev hosts", address(OUTSIDE)));
        ip(&format!("-n {outside} addr add {}/64 dev hosts nodad", ipv6_address(OUTSIDE)));
        ip(&format!("-n {outside} link set hosts up"));
        for machine in 1..=MACHINES {
            let name = namespace(machine);
            ip(&format!("-n {outside} link add machine-{machine} type veth peer name eth0 netns {name}"));
            ip(&format!("-n {outside} link set machine-{machine} master hosts up"));
            ip(&format!("-n {name} addr add {}/24 dev eth0", address(machine)));
            ip(&format!("-n {name} addr add {}/64 dev eth0 nodad", ipv6_address(machine)));
            ip(&format!("-n {name} link set eth0 up"));
            ip(&format!("-n {name} route add {EXTERNAL} via {}", address(OUTSIDE)));
        }
    }

    /// Starts the first master and writes the kubeconfig.
    fn found_cluster(&mut self) {
        self.start_master(1, None);
        let founder = self.folder.path().join("master-1");
        self.eventually("a cluster", || Ok(founder.join("master.json").exists().then_some(())));
        let servers: Vec<String> = (1..=MACHINES).map(api).collect();
        let mut command = Command::new(BARQUE);
        command.args(["kubeconfig", "--servers", &servers.join(","), "--dir"]).arg(&founder);
        let text = output(&mut command).unwrap_or_else(|error| panic!("{error}"));
        std::fs::write(self.kubeconfig(), text).expect("a file");
        // Where tokens are kept.
        self.eventually("the system's namespace", || self.run_kubectl(&["get", "namespace", "kube-system"]).map(Some));
    }

    /// Waits until all masters vote and all nodes are Ready.
    fn settle(&self) {
        for machine in 1..=MACHINES {
            let server = format!("https://{}", api(machine));
            self.eventually(&format!("the vote of master {machine}"), || {
                let text = self.run_kubectl(&["--server", &server, "get", "--raw", "/barque/v1/status"])?;
                let status: Value = serde_json::from_str(&text).map_err(|error| Error::Answer(error.to_string()))?;
                Ok(matches!(status["role"].as_str(), Some("leader" | "follower")).then_some(()))
            });
            let ready = "jsonpath={.status.conditions[?(@.type=='Ready')].status}";
            self.eventually(&format!("node {machine} Ready"), || {
                let text = self.run_kubectl(&["get", "node", &format!("node-{machine}"), "-o", ready])?;
                Ok((text == "True").then_some(()))
            });
        }
    }

    fn kubeconfig(&self) -> PathBuf {
        self.folder.path().join("kubeconfig")
    }

    /// A file with a token for so many joins.
    fn token(&self, role: &str, uses: u8) -> PathBuf {
        let mut command = on(OUTSIDE, BARQUE);
        command.args(["token", "create", "--role", role, "--uses", &uses.to_string(), "--kubeconfig"]);
        let token = output(command.arg(self.kubeconfig())).unwrap_or_else(|error| panic!("{error}"));
        let path = self.folder.path().join(format!("token-{role}"));
        std::fs::write(&path, token).expect("a file");
        path
    }

    fn start_master(&mut self, machine: u8, token: Option<&Path>) {
        let port = |port: u16| json!({"listen": SocketAddr::from((address(machine), port))});
        let mut more = json!({"api": port(API_PORT), "peers": port(API_PORT + 1),
            "podRangeIPv6": "fd12:3456:789a::/56", "serviceRangeIPv6": "fd12:3456:789a:ff00::/112"});
        if let Some(token) = token {
            more["join"] = json!({"masters": [api(1)], "tokenFile": token});
        }
        self.start_process(machine, "master", more);
    }

    fn start_process(&mut self, machine: u8, role: &str, mut config: Value) {
        let name = format!("{role}-{machine}");
        let file = |ending: &str| self.folder.path().join(format!("{name}.{ending}"));
        config["name"] = json!(name);
        config["dir"] = json!(self.folder.path().join(&name));
        std::fs::write(file("json"), config.to_string()).expect("a file");
        let log = File::create(file("log")).expect("a log");
        let mut command = on(machine, BARQUE);
        command.args([role, "--config"]).arg(file("json")).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("a log")).stderr(log);
        self.processes.push((machine, command.spawn().expect("it starts")));
    }

    /// Cuts a machine's power, as others see it: nothing comes from it any more.
    fn kill(&mut self, machine: u8) {
        ip(&format!("-n {} link set eth0 down", namespace(machine)));
        for (_, process) in self.processes.iter_mut().filter(|(place, _)| *place == machine) {
            process.kill().and_then(|()| process.wait()).expect("it runs");
        }
    }
}

impl Api for Machines {
    fn run_kubectl(&self, arguments: &[&str]) -> Result<String, Error> {
        let mut command = on(OUTSIDE, &chaos::kubectl_binary().display().to_string());
        // No proxy of this machine leads there.
        command.env("NO_PROXY", "*");
        output(command.arg("--kubeconfig").arg(self.kubeconfig()).args(arguments))
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let shown = self.run_kubectl(&["get", "nodes,pods", "-A", "-o", "wide", "--request-timeout=5s"]);
            eprintln!("{}", shown.unwrap_or_else(|error| error.to_string()));
            let kept = std::env::temp_dir().join(namespace(OUTSIDE));
            let mut copy = Command::new("sh");
            copy.args(["-c", r#"mkdir "$1" && cp "$0"/*.log "$1""#]).arg(self.folder.path()).arg(&kept);
            eprintln!("== logs are in {}: {:?}", kept.display(), output(&mut copy));
        }
        // What has ended by itself needs no end; whatever is missing is not left over.
        for (_, process) in &mut self.processes {
            let _ = process.kill().and_then(|()| process.wait());
        }
        let record = std::fs::read(self.folder.path().join("master-1/master.json")).unwrap_or_default();
        let record: Value = serde_json::from_slice(&record).unwrap_or_default();
        if let Some(cluster) = record["cluster"].as_str() {
            let label = format!("label=io.barque.cluster={cluster}");
            let containers = output(Command::new("docker").args(["ps", "-aq", "--filter", &label])).unwrap_or_default();
            let _ =
                output(Command::new("docker").args(["rm", "--force", "--volumes"]).args(containers.split_whitespace()));
            let _ = agent::delete_memory_volumes(cluster);
            for machine in 1..=MACHINES {
                let router = format!("barque-{}", id_on_machine(cluster, &format!("node-{machine}")));
                let _ = output(Command::new("ip").args(["netns", "del", &router]));
            }
        }
        for machine in OUTSIDE..=MACHINES {
            let _ = output(Command::new("ip").args(["netns", "del", &namespace(machine)]));
        }
    }
}

#[test]
fn pods_services_and_names_join_three_machines() {
    require!(let Some(machines) = Machines::start(), "root and a Docker engine");
    let web = machines.service("web", 80);
    for pod in &machines.web {
        machines.eventually(&format!("a name from {}", pod.node), || pod.asks("web"));
        for other in machines.web.iter().filter(|other| other.name != pod.name) {
            let there = SocketAddr::new(other.address, 8080);
            let seen = machines.eventually(&format!("{} from {}", other.node, pod.node), || pod.visits(there));
            assert_eq!((&seen.server, seen.client), (&other.name, pod.address), "no address is changed on the way");
        }
        machines.eventually(&format!("the API from {}", pod.node), || pod.asks_api(None));
    }

    // Packets as large as the pods' interfaces allow arrive.
    let [server, .., client] = &machines.web[..] else { panic!("{:?}", machines.web) };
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
    let port = machines.get("service web")["spec"]["ports"][0]["nodePort"].as_u64().expect("a node port");
    for machine in 1..=MACHINES {
        let node_port = SocketAddr::from((address(machine), u16::try_from(port).expect("a port")));
        machines
            .eventually(&format!("{node_port} from outside"), || inside(&path(OUTSIDE), || visit(node_port)).map(Some));
    }
    // Programs of a machine reach Services as well.
    machines.eventually("a Service from a machine", || inside(&path(1), || visit(web)).map(Some));
}

#[test]
fn a_service_with_both_families_is_reached_by_both_from_every_machine() {
    require!(let Some(machines) = Machines::start(), "root and a Docker engine");
    let ports = json!([{"port": 80, "targetPort": 8080}]);
    let spec =
        json!({"type": "NodePort", "ipFamilyPolicy": "RequireDualStack", "selector": {"app": "web"}, "ports": ports});
    machines.apply(&service("both", spec));
    let both = machines.get("service both");
    let addresses = both["spec"]["clusterIPs"].as_array().expect("a list").iter();
    let addresses: Vec<IpAddr> = addresses.filter_map(|one| one.as_str()?.parse().ok()).collect();
    assert!(matches!(addresses[..], [IpAddr::V4(_), IpAddr::V6(_)]), "{addresses:?}");

    for pod in &machines.web {
        let own = [pod.address, pod.ipv6.expect("an IPv6 address")];
        for other in machines.web.iter().filter(|other| other.name != pod.name) {
            let there = SocketAddr::new(other.ipv6.expect("an IPv6 address"), 8080);
            let seen = machines.eventually(&format!("{there} from {}", pod.node), || pod.visits(there));
            assert_eq!((&seen.server, seen.client), (&other.name, own[1]), "no address is changed on the way");
        }
        for (address, own) in addresses.iter().zip(own) {
            let service = SocketAddr::new(*address, 80);
            machines.eventually(&format!("{service} from another machine at {}", pod.node), || {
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
        for address in [IpAddr::from(address(machine)), ipv6_address(machine).into()] {
            let node_port = SocketAddr::new(address, port);
            machines.eventually(&format!("{node_port} from outside"), || {
                inside(&path(OUTSIDE), || visit(node_port)).map(Some)
            });
        }
    }
}

#[test]
fn a_node_is_reached_by_its_external_address() {
    require!(let Some(machines) = Machines::start(), "root and a Docker engine");
    machines.apply(&service(
        "entrance",
        json!({"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 8080}]}),
    ));
    let shown: BTreeSet<String> = machines.eventually("addresses", || {
        let service = machines.get("service entrance");
        let all = service["status"]["loadBalancer"]["ingress"].as_array().cloned().unwrap_or_default();
        let all: BTreeSet<String> = all.iter().filter_map(|one| Some(one["ip"].as_str()?.to_owned())).collect();
        Ok((all.len() == usize::from(MACHINES)).then_some(all))
    });
    assert_eq!(shown, BTreeSet::from([EXTERNAL, address(2), address(3)].map(|address| address.to_string())));
    let external = SocketAddr::from((EXTERNAL, 8080));
    for pod in &machines.web {
        machines.eventually(&format!("{external} from a pod of {}", pod.node), || pod.visits(external));
    }
    for machine in 1..=MACHINES {
        machines.eventually(&format!("{external} from machine {machine}"), || {
            inside(&path(machine), || visit(external)).map(Some)
        });
        let translated = SocketAddr::from((address(machine), 8080));
        machines.eventually(&format!("{translated} from outside"), || {
            inside(&path(OUTSIDE), || visit(translated)).map(Some)
        });
        let health = SocketAddr::from((address(machine), HEALTH_PORT));
        machines.eventually(&format!("a healthy node at {health}"), || {
            let answer = inside(&path(OUTSIDE), || page(health, "/healthz")).map_err(Error::system("ask"))?;
            let is_healthy = answer.contains("\"nodeEligible\":true") && answer.contains("\"healthy\":true");
            if is_healthy { Ok(Some(())) } else { Err(Error::Answer(answer)) }
        });
    }
}

#[test]
fn a_dead_machine_is_avoided_and_its_connections_end() {
    require!(let Some(mut machines) = Machines::start(), "root and a Docker engine");
    let web = machines.service("web", 80);
    for pod in &machines.web {
        machines.eventually(&format!("an answer for {}", pod.node), || pod.visits(web));
    }
    let [.., client, victim] = &machines.web[..] else { panic!("{:?}", machines.web) };
    let target = SocketAddr::new(victim.address, 9000);
    let listener = victim.within(|| TcpListener::bind("0.0.0.0:9000")).expect("a free port");
    let mut open = client.within(|| TcpStream::connect_timeout(&target, DEADLINE)).expect("a connection");
    let _far = listener.accept().expect("the other end");
    // Others only wait for bytes.
    machines.kubectl(&format!("label pod {} chosen=yes", victim.name));
    let service = machines.service("chosen", 9000);
    let mut waiting = [target, service].map(|to| {
        machines.eventually("a connection that waits", || {
            let connected = client.within(|| TcpStream::connect_timeout(&to, DEADLINE));
            connected.map(Some).map_err(Error::system("connect"))
        })
    });
    let _others = waiting.each_ref().map(|_| listener.accept().expect("the other end"));

    machines.kill(MACHINES);
    let died = Instant::now();
    let [alive @ .., _] = &machines.web[..] else { panic!("{:?}", machines.web) };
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
            std::thread::sleep(LOOK_EVERY);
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
