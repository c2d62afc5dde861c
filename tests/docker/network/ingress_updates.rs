//! Rolling updates of an Ingress's backends and of Traefik, under steady requests from outside. No pod has a preStop hook.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use harness::Error;
use harness::network::{MACHINES, Machines, OUTSIDE};
use serde_json::json;
use testkit::require;

use super::ingress::{Edge, ingress, request};
use super::pod::{DEADLINE, LOST, inside};
use super::{Api, NAMESPACE, servers, service};

const HOST: &str = "rolling.test";
const TRAEFIK: &str = "app.kubernetes.io/name=barque-ingress,app.kubernetes.io/component=proxy";
/// Traefik's default, and so that of its Helm chart. With Barque's shorter interval it is late only on a busy machine.
const DEFAULT_THROTTLE: &str = "TRAEFIK_PROVIDERS_PROVIDERSTHROTTLEDURATION=2s";
/// The pause of each client between two requests.
const PAUSE: Duration = Duration::from_millis(40);
/// The fewest requests that make the result of an update meaningful.
const REQUESTS_MIN: usize = 100;
/// Where routers answer whether a connection was opened to a pod's own address.
const ORIGINS_PORT: u16 = 113;

/// A status code and a body.
type Response = io::Result<(u16, String)>;

/// A client that keeps its connection alive.
struct KeepAlive {
    server: SocketAddr,
    connection: Option<BufReader<TcpStream>>,
}

impl KeepAlive {
    /// A server may close an idle connection at any time, so a request that gets no byte of a response on a reused
    /// connection is sent on a new one (RFC 9112, 9.3.1). Nothing else is retried.
    fn get(&mut self) -> Response {
        if let Some(mut connection) = self.connection.take() {
            match send(&mut connection) {
                Ok(()) => return self.receive(connection),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => return Err(error),
                Err(error) => eprintln!("reconnecting to {}: {error}", self.server),
            }
        }
        let stream = TcpStream::connect_timeout(&self.server, DEADLINE)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        let mut connection = BufReader::new(stream);
        send(&mut connection)?;
        self.receive(connection)
    }

    fn receive(&mut self, mut connection: BufReader<TcpStream>) -> Response {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && connection.read_line(&mut head)? > 0 {}
        let status = head.split(' ').nth(1).and_then(|status| status.parse::<u16>().ok());
        let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse::<usize>().ok());
        let (status, length) = status.zip(length).ok_or_else(|| io::Error::other(format!("bad response: {head:?}")))?;
        let mut body = vec![0; length];
        connection.read_exact(&mut body)?;
        self.connection = (!head.contains("Connection: close")).then_some(connection);
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    }
}

/// Sends a request and waits for the first byte of its response.
fn send(connection: &mut BufReader<TcpStream>) -> io::Result<()> {
    connection.get_mut().write_all(format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes())?;
    if connection.fill_buf()?.is_empty() { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
}

/// The load balancer's address on each machine.
fn entrances() -> impl Iterator<Item = SocketAddr> {
    (1..=MACHINES).map(|machine| (Machines::address(machine), 80).into())
}

/// Sends requests until `done`; returns their number and the failures.
fn load(server: SocketAddr, keeps_alive: bool, done: &AtomicBool) -> (usize, Vec<String>) {
    let (mut client, mut count, mut failures) = (KeepAlive { server, connection: None }, 0, Vec::new());
    while !done.load(Ordering::Relaxed) {
        count += 1;
        let response = if keeps_alive { client.get() } else { request(server, HOST, "/") };
        if !matches!(&response, Ok((200, body)) if body == "page\n") {
            failures.push(format!("request {count} to {server} (keep-alive: {keeps_alive}): {response:?}"));
        }
        std::thread::sleep(PAUSE);
    }
    (count, failures)
}

/// Runs a kubectl command that replaces the pods of `workload`, and waits until the old ones are gone.
fn roll(edge: &Edge, namespace: &str, workload: &str, label: &str, command: &str) -> Result<(), Error> {
    let kubectl =
        |line: &str| edge.run_kubectl(&["-n", namespace].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
    let pods = || kubectl(&format!("get pods -l {label} -o name"));
    let old = pods()?;
    if old.trim().is_empty() {
        return Err(Error::Answer(format!("no pods of {workload}")));
    }
    kubectl(command)?;
    kubectl(&format!("rollout status {workload} --timeout=120s"))?;
    harness::wait_blocking("the end of the old pods", testkit::PATIENCE, || {
        Ok(pods()?.lines().all(|pod| old.lines().all(|old| old != pod)).then_some(()))
    })
}

/// Runs `update` under load on all machines; describes the lost requests, if there are any.
fn losses(what: &str, update: impl FnOnce() -> Result<(), Error>) -> Option<String> {
    let done = &AtomicBool::new(false);
    let (updated, reports) = std::thread::scope(|scope| {
        let start = |server, keeps_alive| {
            scope.spawn(move || inside(&Machines::place(OUTSIDE), || load(server, keeps_alive, done)))
        };
        let clients: Vec<_> = entrances().flat_map(|server| [start(server, false), start(server, true)]).collect();
        // A panic here would wait for the clients for ever.
        let updated = update();
        done.store(true, Ordering::Relaxed);
        (updated, clients.into_iter().map(|client| client.join().expect("no panic")).collect::<Vec<_>>())
    });
    updated.unwrap_or_else(|error| panic!("{what}: {error}"));
    let count: usize = reports.iter().map(|(count, _)| count).sum();
    let failures: Vec<&String> = reports.iter().flat_map(|(_, failures)| failures).collect();
    let summary = format!("{what}: lost {} of {count} requests", failures.len());
    eprintln!("{summary}");
    assert!(count >= REQUESTS_MIN, "{summary}");
    (!failures.is_empty()).then(|| format!("{summary}: {:#?}", &failures[..failures.len().min(10)]))
}

/// A pod waits for a client whose router does not answer, so broken replies would lose no request: they would only delay
/// every pod. The packets are spelled out because nodes of different releases exchange them.
fn assert_routers_report_origins(edge: &Edge) {
    let pods = edge.pods("app=rolling");
    let server = &pods[0];
    let machine = |node: &str| node.trim_start_matches("node-").parse::<u8>().expect("a machine's number");
    let other = machine(&server.node) % MACHINES + 1;
    let range = edge.get(&format!("node node-{other}"))["spec"]["podCIDR"].as_str().expect("a range").to_owned();
    let router: IpAddr = format!("{}.1", range.rsplit_once('.').expect("an IPv4 range").0).parse().expect("an address");
    edge.kubectl(&format!("label pod {} chosen=yes", server.name));
    edge.apply(&service("chosen", json!({"selector": {"chosen": "yes"}, "ports": [{"port": 9000}]})));
    let _listener = server.within(|| TcpListener::bind("0.0.0.0:9000")).expect("a free port");
    let own = SocketAddr::new(server.address, 9000);
    let asker = edge.machines.router(machine(&server.node)).expect("a router");
    for (target, expected) in [(edge.service("chosen", 9000), b"other!!\n"), (own, b"direct!\n")] {
        let stream = edge.eventually(&format!("a connection to {target}"), || {
            let connected = inside(&Machines::place(other), || TcpStream::connect_timeout(&target, DEADLINE));
            connected.map(Some).map_err(Error::system("connect"))
        });
        let mut query = b"origin?\n".to_vec();
        for socket in [stream.local_addr().expect("an address"), own] {
            let SocketAddr::V4(socket) = socket else { panic!("{socket}") };
            query.extend(socket.ip().octets().into_iter().chain(socket.port().to_be_bytes()));
        }
        let ask = || -> io::Result<Vec<u8>> {
            let (socket, mut reply) = (UdpSocket::bind("0.0.0.0:0")?, [0; 64]);
            socket.set_read_timeout(Some(LOST))?;
            socket.send_to(&query, (router, ORIGINS_PORT))?;
            let length = socket.recv(&mut reply)?;
            Ok(reply[..length].to_vec())
        };
        let reply = edge.eventually("a reply", || inside(&asker, ask).map(Some).map_err(Error::system("ask a router")));
        assert_eq!(reply, [&expected[..], &query[expected.len()..]].concat(), "{target}");
        assert!(server.within(ask).is_err(), "a pod got a reply");
    }
}

#[test]
fn rolling_the_backends_or_traefik_loses_no_request() {
    require!(let Some(edge) = Edge::start(), "root and a Docker engine");
    let ports = json!([{"port": 80, "targetPort": 8080}]);
    edge.apply(&service("rolling", json!({"selector": {"app": "rolling"}, "ports": ports})));
    edge.apply(&servers("Deployment", "rolling", json!({"replicas": 2})));
    edge.apply(&ingress("rolling", HOST, "rolling"));
    edge.enable();
    edge.kubectl("rollout status deployment/rolling --timeout=60s");
    for server in entrances() {
        edge.eventually(&format!("a page from {server}"), || {
            let response = inside(&Machines::place(OUTSIDE), || request(server, HOST, "/"));
            Ok((response.map_err(Error::system("request"))?.0 == 200).then_some(()))
        });
    }
    assert_routers_report_origins(&edge);

    let backends = || roll(&edge, NAMESPACE, "deployment/rolling", "app=rolling", "rollout restart deployment/rolling");
    let slow_down = format!("set env daemonset/barque-ingress {DEFAULT_THROTTLE}");
    let lost = [
        losses("backends", backends),
        losses("Traefik", || roll(&edge, "kube-system", "daemonset/barque-ingress", TRAEFIK, &slow_down)),
        losses("backends behind a slow Traefik", backends),
    ];
    let lost: Vec<String> = lost.into_iter().flatten().collect();
    // Without the dump of the cluster, which says nothing about lost requests and would bury them.
    let late = edge.machines.agent_log_lines("may still get connections");
    drop(edge);
    assert!(lost.is_empty(), "{}\n{late:#?}", lost.join("\n"));
}
