//! The additional wait of a terminating pod for proxies, such as ingress controllers. They connect to pod addresses,
//! and learn of a removed endpoint later than the routers: Traefik applies changes at most every two seconds.
//!
//! A proxy cannot be asked what it has applied, so it is recognized by its connections. A connection to a Service looks
//! the same once it has left the client's node, so that node is asked ([`crate::origins`]).
//!
//! The wait lasts three to five seconds; a fixed delay would slow every pod down. If the client's node does not reply,
//! the pod waits. An ingress controller gets longer: on a busy node it is slow, and what it sends comes from users. Other
//! direct clients, such as the peers of a database, may never stop sending.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::StreamExt;
use network_model::view::{Protocol, Service, SlicePort, View};
use router::kernel::{Connection, Error};
use router::rules::Own;
use tokio::time::Instant;

use crate::{Routed, origins, v4};

/// How long proxies get to notice that an endpoint terminates.
const WAIT_MIN: Duration = Duration::from_secs(3);
/// How long a pod waits for a direct client that keeps sending.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The same for a client that takes traffic from outside the cluster.
pub(crate) const INGRESS_WAIT_MAX: Duration = Duration::from_secs(15);
/// A proxy that has sent nothing for longer than this has stopped using the pod.
const QUIET: Duration = Duration::from_secs(1);
/// Clients that have been idle for longer are ignored. Conntrack keeps a closed connection for the same time.
const RECENT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The most clients of a pod that are examined. With more, all are treated as proxies.
const CLIENTS_MAX: usize = 256;
/// How many queries to other nodes one pod has in flight.
const QUERIES_MAX: usize = 8;

/// A terminating pod on this node.
pub(crate) struct Backend<'a> {
    pub routed: &'a Routed,
    pub own: Own,
    pub address: Ipv4Addr,
    /// The ports that it has in EndpointSlices.
    pub ports: Vec<SlicePort>,
}

/// How the wait for proxies ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    Quiet,
    /// A direct client may still be sending.
    InUse,
}

impl Backend<'_> {
    /// Waits until the pod's proxies, if it has any, no longer use it. To be called when its endpoint has become
    /// terminating, with [`INGRESS_WAIT_MAX`] as the deadline.
    pub async fn wait_for_proxies(&self, view: &View) -> Result<Ended, Error> {
        let began = Instant::now();
        let proxies = self.proxies(view).await?;
        if proxies.is_empty() {
            return Ok(Ended::Quiet);
        }
        tracing::debug!(address = %self.address, ?proxies, "delaying pod termination for direct clients");
        wait_until_quiet(began, &proxies, || exposed(view, &proxies), || self.clients()).await
    }

    /// The clients that have recently connected to the pod's own address.
    async fn proxies(&self, view: &View) -> Result<BTreeSet<Ipv4Addr>, Error> {
        let clients = self.clients().await?;
        let (mut proxies, mut queries) = (BTreeSet::new(), Vec::new());
        for (connection, idle) in &clients {
            match classify(view, &self.own, *connection.client.ip(), *idle) {
                Client::Ignored => {}
                Client::Remote(router) if clients.len() < CLIENTS_MAX => {
                    queries.push(self.confirm(router, *connection));
                }
                Client::Proxy | Client::Remote(_) => proxies.extend([*connection.client.ip()]),
            }
        }
        let confirmed: Vec<_> = futures::stream::iter(queries).buffer_unordered(QUERIES_MAX).collect().await;
        proxies.extend(confirmed.into_iter().flatten());
        Ok(proxies)
    }

    /// The client's address, unless its router says that it connected to a Service.
    async fn confirm(&self, router: Ipv4Addr, connection: Connection) -> Option<Ipv4Addr> {
        let is_direct = origins::is_direct(self.routed, self.own.router, router, connection).await;
        is_direct.unwrap_or(true).then_some(*connection.client.ip())
    }

    async fn clients(&self) -> Result<Vec<(Connection, Duration)>, Error> {
        let ports = self.ports.clone();
        let is_wanted = move |connection: &Connection| serves(&ports, connection.server.port());
        self.routed.router.clients(self.address, is_wanted, CLIENTS_MAX).await
    }
}

/// Polls the pod's `clients` until its proxies are quiet. After [`WAIT_MAX`] only the `exposed` ones count.
async fn wait_until_quiet<F: Future<Output = Result<Vec<(Connection, Duration)>, Error>>>(
    began: Instant,
    proxies: &BTreeSet<Ipv4Addr>,
    exposed: impl FnOnce() -> BTreeSet<Ipv4Addr>,
    clients: impl Fn() -> F,
) -> Result<Ended, Error> {
    tokio::time::sleep_until(began + WAIT_MIN).await;
    if let Ok(quiet) = tokio::time::timeout_at(began + WAIT_MAX, poll_until_quiet(proxies, &clients)).await {
        return quiet.map(|()| Ended::Quiet);
    }
    let exposed = exposed();
    if !exposed.is_empty() {
        poll_until_quiet(&exposed, &clients).await?;
    }
    Ok(if exposed == *proxies { Ended::Quiet } else { Ended::InUse })
}

async fn poll_until_quiet<F: Future<Output = Result<Vec<(Connection, Duration)>, Error>>>(
    proxies: &BTreeSet<Ipv4Addr>,
    clients: impl Fn() -> F,
) -> Result<(), Error> {
    while is_in_use(&clients().await?, proxies) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// What a client of a pod is.
#[derive(Debug, PartialEq, Eq)]
enum Client {
    Ignored,
    Proxy,
    /// Only the router with this address knows.
    Remote(Ipv4Addr),
}

/// Classifies a client whose connection reached this node's router addressed to the pod.
fn classify(view: &View, own: &Own, client: Ipv4Addr, idle: Duration) -> Client {
    // The node's own addresses are the source of probes.
    if idle > RECENT || client == own.uplink || client == own.router || own.hosts.contains(&client) {
        return Client::Ignored;
    }
    match origins::router_of(view, client).filter(|_| !own.pods.contains(&client)) {
        // A router forwards external traffic for a Service under its own address.
        Some(router) if router == client => Client::Ignored,
        Some(router) => Client::Remote(router),
        None => Client::Proxy,
    }
}

/// The clients that take traffic from outside the cluster: endpoints of a Service with a load balancer or a node port.
fn exposed(view: &View, clients: &BTreeSet<Ipv4Addr>) -> BTreeSet<Ipv4Addr> {
    let is_exposed =
        |service: &Service| !service.balancer.is_empty() || service.ports.iter().any(|port| port.node_port.is_some());
    let slices =
        view.slices.values().filter(|slice| view.services.get(&slice.service).is_some_and(|it| is_exposed(it)));
    let endpoints = slices.flat_map(|slice| &slice.endpoints).filter_map(|endpoint| v4(endpoint.address));
    endpoints.filter(|address| clients.contains(address)).collect()
}

/// Whether `number` is a TCP port of the endpoint.
pub(crate) fn serves(ports: &[SlicePort], number: u16) -> bool {
    ports.iter().any(|port| port.protocol == Protocol::Tcp && port.port.is_none_or(|port| port == number))
}

/// Whether a proxy still sends to the pod, on a new connection or on one that it keeps alive.
fn is_in_use(clients: &[(Connection, Duration)], proxies: &BTreeSet<Ipv4Addr>) -> bool {
    clients.iter().any(|(connection, idle)| *idle <= QUIET && proxies.contains(connection.client.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClusterRanges;
    use crate::settings::Settings;
    use network_model::view::{Node, Port, Slice};
    use serde_json::json;
    use std::net::SocketAddrV4;
    use std::sync::Arc;

    fn ip(text: &str) -> Ipv4Addr {
        text.parse().unwrap()
    }

    #[test]
    fn probes_forwarded_traffic_and_idle_clients_are_not_proxies() {
        let range = |text: &str| text.parse().unwrap();
        let cluster = ClusterRanges { pods: range("10.1.0.0/16"), services: range("10.96.0.0/12"), ipv6: None };
        let own = Settings::new(cluster, range("10.1.1.0/24"), ip("192.0.2.1"), None).unwrap().own("a", None);
        let node = |name: &str, range: &str| {
            let node = Node { name: name.to_owned(), ranges: vec![range.parse().unwrap()], ..Node::default() };
            (name.to_owned(), Arc::new(node))
        };
        let nodes = [node("a", "10.1.1.0/24"), node("b", "10.1.2.0/24")];
        let view = View { nodes: Arc::new(nodes.into()), ..View::default() };
        for (client, idle, expected) in [
            ("10.1.1.7", QUIET, Client::Proxy),
            ("10.1.1.7", RECENT, Client::Proxy),
            ("10.1.1.7", RECENT + QUIET, Client::Ignored),
            ("10.1.1.1", QUIET, Client::Ignored),
            ("10.1.1.254", QUIET, Client::Ignored),
            ("192.0.2.1", QUIET, Client::Ignored),
            ("10.1.2.1", QUIET, Client::Ignored),
            ("10.1.2.7", QUIET, Client::Remote(ip("10.1.2.1"))),
            // A proxy in another node's host network.
            ("10.1.2.254", QUIET, Client::Remote(ip("10.1.2.1"))),
            // A load balancer with a route to the pods.
            ("192.0.2.99", QUIET, Client::Proxy),
        ] {
            assert_eq!(classify(&view, &own, ip(client), idle), expected, "{client} {idle:?}");
        }
    }

    #[test]
    fn only_clients_behind_a_load_balancer_or_a_node_port_are_exposed() {
        let port = |node_port| vec![Port { name: String::new(), protocol: Protocol::Tcp, port: 80, node_port }];
        let services = [
            ("balanced", "10.1.2.1", Service { balancer: vec![ip("192.0.2.1").into()], ..Service::default() }),
            ("node-port", "10.1.2.2", Service { ports: port(Some(30_080)), ..Service::default() }),
            ("internal", "10.1.2.3", Service { ports: port(None), ..Service::default() }),
            ("no-client", "10.1.2.9", Service { ports: port(Some(30_081)), ..Service::default() }),
        ];
        let slice = |(name, address, _): &(&str, &str, Service)| {
            let metadata = json!({"namespace": "n", "name": name, "labels": {"kubernetes.io/service-name": name}});
            let slice = Slice::read(&json!({"metadata": metadata, "endpoints": [{"addresses": [address]}]}));
            (format!("n/{name}"), Arc::new(slice))
        };
        let view = View {
            slices: Arc::new(services.iter().map(slice).collect()),
            services: Arc::new(services.map(|(name, _, service)| (format!("n/{name}"), Arc::new(service))).into()),
            ..View::default()
        };
        let clients = ["10.1.2.1", "10.1.2.2", "10.1.2.3", "10.1.2.4"].map(ip).into();
        assert_eq!(exposed(&view, &clients), ["10.1.2.1", "10.1.2.2"].map(ip).into());
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_exposed_proxy_that_keeps_sending_delays_a_pod_beyond_five_seconds() {
        let (proxy, server) = (ip("10.1.2.7"), SocketAddrV4::new(ip("10.1.1.9"), 8080));
        let (connection, proxies) = (Connection { client: SocketAddrV4::new(proxy, 40_000), server }, [proxy].into());
        for (is_exposed, sends_for, expected) in [
            (false, 0, (Ended::Quiet, 3_000)),
            (false, 12, (Ended::InUse, 5_000)),
            (true, 0, (Ended::Quiet, 3_000)),
            (true, 12, (Ended::Quiet, 13_500)),
        ] {
            let began = Instant::now();
            let last_sent = began + Duration::from_secs(sends_for);
            let clients = || std::future::ready(Ok(vec![(connection, last_sent.elapsed())]));
            let exposed = || is_exposed.then_some(proxy).into_iter().collect();
            let ended = tokio::time::timeout(INGRESS_WAIT_MAX, wait_until_quiet(began, &proxies, exposed, clients));
            assert_eq!((ended.await.unwrap().unwrap(), began.elapsed().as_millis()), expected, "{is_exposed}");
        }
    }

    #[test]
    fn only_tcp_ports_of_the_endpoint_slice_count_as_served() {
        let port = |protocol, port| SlicePort { name: String::new(), protocol, port };
        let ports = [port(Protocol::Tcp, Some(8080)), port(Protocol::Udp, Some(53))];
        assert_eq!([8080, 53, 9090].map(|number| serves(&ports, number)), [true, false, false]);
        assert!(serves(&[port(Protocol::Tcp, None)], 9090));
    }

    #[test]
    fn only_a_recently_active_proxy_connection_extends_the_drain() {
        let server = SocketAddrV4::new(ip("10.1.1.9"), 8080);
        let client = |address, idle| (Connection { client: SocketAddrV4::new(ip(address), 40_000), server }, idle);
        let proxies = BTreeSet::from([ip("10.1.2.7")]);
        assert!(is_in_use(&[client("10.1.2.8", RECENT), client("10.1.2.7", QUIET)], &proxies));
        assert!(!is_in_use(&[client("10.1.2.8", QUIET), client("10.1.2.7", QUIET * 2)], &proxies));
        assert!(!is_in_use(&[], &proxies));
    }
}
