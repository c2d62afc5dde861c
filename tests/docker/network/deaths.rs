//! What pods notice when masters and agents are frozen or killed, and what a machine keeps of a cluster that is taken down.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use harness::{Cluster, Error, Master, Node, Shape};
use nix::sys::signal::Signal;
use testkit::require;

use super::pod::{DEADLINE, page};
use super::{Api, PATIENCE, Site, cluster};

/// How long masters are away: longer than it takes them to give up a silent node.
const AWAY: Duration = Duration::from_secs(8);
/// How long names may be unknown after an agent's start.
const NAMES_GAP_MAX: Duration = Duration::from_secs(5);
/// New connections from each pod in one round.
const CONNECTIONS: usize = 20;

/// Traffic that needs neither master nor agent, once it is set up.
struct Traffic<'a> {
    site: &'a Site,
    web: SocketAddr,
    name_server: IpAddr,
    /// Both ends of a connection between pods of two nodes, by a Service.
    ends: [TcpStream; 2],
}

impl<'a> Traffic<'a> {
    fn start(site: &'a Site) -> Self {
        let [server, client, _] = &site.web[..] else { panic!("{:?}", site.web) };
        let (web, kept) = (site.service("web", 80), site.service("chosen", 9000));
        let listener = server.within(|| TcpListener::bind("0.0.0.0:9000")).expect("a free port");
        site.kubectl(&format!("label pod {} chosen=yes", server.name));
        let near = site.eventually("a connection between pods", || {
            let connected = client.within(|| TcpStream::connect_timeout(&kept, DEADLINE));
            connected.map(Some).map_err(Error::system("connect"))
        });
        let (far, from) = listener.accept().expect("the other end");
        assert_eq!(from.ip(), client.address, "the client's own address arrives");
        let ends = [near, far];
        for end in &ends {
            end.set_read_timeout(Some(DEADLINE)).expect("a deadline");
        }
        for pod in &site.web {
            site.eventually(&format!("an answer for {}", pod.node), || pod.asks("web"));
        }
        Self { site, web, name_server: client.name_server(), ends }
    }

    /// The open connection carries bytes both ways, and new ones to the Service succeed from every node.
    fn flows(&self, when: &str) {
        for (from, to) in [(0, 1), (1, 0)] {
            let mut read = [0; 5];
            let passed = (&self.ends[from]).write_all(b"bytes").and_then(|()| (&self.ends[to]).read_exact(&mut read));
            passed.unwrap_or_else(|error| panic!("{when}, on the open connection: {error}"));
            assert_eq!(&read, b"bytes", "{when}");
        }
        for pod in &self.site.web {
            let pages = pod.within(|| (0..CONNECTIONS).try_for_each(|_| page(self.web, "/").map(drop)));
            pages.unwrap_or_else(|error| panic!("{when}, a new connection from {}: {error}", pod.node));
        }
    }

    /// As [`Traffic::flows`], and all names resolve.
    fn flows_by_name(&self, when: &str) {
        self.flows(when);
        for pod in &self.site.web {
            let seen = pod.asks("web.net").and_then(|_| pod.finds("each.net.svc.cluster.local"));
            let seen = seen.unwrap_or_else(|error| panic!("{when}, by name from {}: {error}", pod.node));
            assert_eq!(seen.len(), self.site.web.len(), "{when}, from {}: {seen:?}", pod.node);
        }
    }

    fn flows_for(&self, time: Duration, when: &str) {
        let began = Instant::now();
        while began.elapsed() < time {
            self.flows_by_name(when);
        }
    }
}

fn signal_all(cluster: &Cluster, masters: &[Master], signal: Signal) {
    for master in masters {
        cluster.signal(master.pid, signal).expect("it runs");
    }
}

#[test]
fn traffic_survives_master_loss_and_open_connections_survive_agent_loss() {
    require!(let Some(site) = Site::own(), "root and a Docker engine");
    let cluster = &site.cluster;
    let traffic = Traffic::start(&site);
    traffic.flows_by_name("with everybody there");

    // The leader dies: the API goes on for pods as soon as there is another one.
    let dead = cluster.leader().expect("a leader");
    cluster.signal(dead.pid, Signal::SIGKILL).expect("it runs");
    for pod in &site.web {
        site.eventually(&format!("the API from {}", pod.node), || pod.asks_api(None));
    }
    for pod in &site.web {
        for _ in 0..5 {
            pod.asks_api(None).unwrap_or_else(|error| panic!("{} still meets the dead master: {error}", pod.node));
        }
    }
    cluster.ended(dead.pid).expect("it ends");
    cluster.up().expect("all masters");

    // First no master answers, then none is there.
    let masters = cluster.masters().expect("a status");
    signal_all(cluster, &masters, Signal::SIGSTOP);
    traffic.flows_for(AWAY, "with frozen masters");
    signal_all(cluster, &masters, Signal::SIGCONT);
    signal_all(cluster, &masters, Signal::SIGKILL);
    traffic.flows_for(AWAY, "without masters");
    for master in &masters {
        cluster.ended(master.pid).expect("it ends");
    }
    cluster.up().expect("masters again");
    traffic.flows_by_name("after the masters' return");

    // Agents die: only names are gone, and not for long.
    kill(cluster, &cluster.nodes().expect("a status"));
    traffic.flows("without agents");
    let started = Instant::now();
    let gap = std::thread::scope(|scope| {
        let up = scope.spawn(|| cluster.up());
        for pod in &site.web {
            let look = || pod.resolves(traffic.name_server, "web.net.svc.cluster.local");
            site.eventually(&format!("names on {}", pod.node), look);
        }
        let gap = started.elapsed();
        up.join().expect("it does not panic").expect("agents again");
        gap
    });
    assert!(gap <= NAMES_GAP_MAX, "names were back after {gap:?}");
    traffic.flows_by_name("after the agents' return");
}

/// Ends agents as a crash does.
fn kill(cluster: &Cluster, agents: &[Node]) {
    for agent in agents {
        cluster.signal(agent.pid, Signal::SIGKILL).expect("it runs");
    }
    for agent in agents {
        cluster.ended(agent.pid).expect("it ends");
    }
}

#[test]
fn other_nodes_answer_for_a_dead_agents_dns_and_api_endpoints() {
    require!(let Some(site) = Site::own(), "root and a Docker engine");
    let (cluster, agents) = (&site.cluster, site.cluster.nodes().expect("a status"));
    let [away, others @ ..] = &agents[..] else { panic!("{agents:?}") };
    let pod = site.web.iter().find(|pod| pod.node == away.name).expect("one on each node");
    let name_server = pod.name_server();
    let names = || pod.resolves(name_server, "web.net.svc.cluster.local");
    site.eventually("names", names);
    site.eventually("the API", || pod.asks_api(None));

    kill(cluster, std::slice::from_ref(away));
    let died = Instant::now();
    site.eventually("names without the agent", names);
    let gap = died.elapsed();
    assert!(gap <= NAMES_GAP_MAX, "names were back after {gap:?}");
    site.eventually("the API without the agent", || pod.asks_api(None));

    // With the agent back its node needs no other. It may be Ready before it takes the router over.
    cluster.up().expect("the agent again");
    kill(cluster, others);
    site.eventually("names without the others", names);
    site.eventually("the API without the others", || pod.asks_api(None));
    cluster.up().expect("the others again");
}

/// What the names of a node's namespace, link and table have in common: they come from a hash.
fn id_on_machine(cluster: &str, node: &str) -> String {
    let hash = Command::new("sh").args(["-c", &format!("printf %s {cluster}/{node} | sha256sum")]).output();
    let hash = String::from_utf8(hash.expect("a shell").stdout).expect("digits");
    hash.get(..10).expect("a hash").to_owned()
}

/// What this machine has for the network of a cluster's nodes.
fn remains(cluster: &str, nodes: u8) -> Vec<String> {
    let output = |program: &str, arguments: &[&str]| {
        let output = Command::new(program).args(arguments).output();
        output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
    };
    let (tables, rules) = (output("nft", &["list", "tables"]), output("iptables", &["-S"]));
    let mut found = Vec::new();
    for number in 1..=nodes {
        let id = id_on_machine(cluster, &format!("node-{number}"));
        for path in [format!("/run/netns/barque-{id}"), format!("/sys/class/net/bq{id}")] {
            found.extend(Path::new(&path).exists().then_some(path));
        }
        let name = format!("barque-{id}");
        found.extend(tables.lines().chain(rules.lines()).filter(|line| line.contains(&name)).map(str::to_owned));
    }
    found
}

#[test]
fn nothing_of_the_network_is_left_on_the_machine_after_down() {
    const NODES: u8 = 2;
    let shape = Shape { masters: 1, nodes: NODES, runtime: "docker" };
    require!(let Some(cluster) = cluster(shape, Cluster::start), "root and a Docker engine");
    let id = cluster.id().expect("an id");
    let there = cluster.wait("namespace, link and table of each node", PATIENCE, || {
        let found = remains(&id, NODES);
        Ok((found.len() >= 3 * usize::from(NODES)).then_some(found))
    });
    there.unwrap_or_else(|error| panic!("{error}; there is {:?}", remains(&id, NODES)));
    cluster.barque(&["down"]).expect("it ends");
    assert_eq!(remains(&id, NODES), Vec::<String>::new());
}
