//! The cluster's network on a Docker engine: one bridge per cluster, so that all pods on the engine reach each other,
//! whichever node they belong to.

use super::convert::label_filter;
use super::engine::Docker;
use crate::image::hex_sha256;
use crate::labels::{CLUSTER, Labels};
use crate::limits::{CREATE_DEADLINE, DIAL_DEADLINE, QUERY_DEADLINE, REMOVE_DEADLINE};
use crate::{Connection, Error, Result, Sandbox};
use bollard::models::{Network, NetworkCreateRequest};
use bollard::query_parameters::ListNetworksOptions;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpStream;
use tracing::{debug, info};

/// The engine's option for the name of a network's bridge.
const BRIDGE_NAME: &str = "com.docker.network.bridge.name";

/// The engine's option for the longest packet of a network, in bytes.
const MTU: &str = "com.docker.network.driver.mtu";

/// The kernel's routes, and its links.
const ROUTES: &str = "/proc/net/route";
const LINKS: &str = "/sys/class/net";

/// The network that a cluster's pods are on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClusterNetwork {
    pub id: String,
    /// Its address range (CIDR).
    pub range: String,
}

/// Connects to a port of a sandbox; one with host networking is looked for at the address `node`.
pub(super) async fn dial(sandbox: &Sandbox, node: IpAddr, port: u16) -> Result<Connection> {
    let host = if sandbox.host_network { Some(node) } else { sandbox.address };
    let host = host.ok_or_else(|| Error::NotRunning { id: sandbox.id.clone() })?;
    let address = SocketAddr::new(host, port);
    let closed = |reason: String| Error::PortClosed { address: address.to_string(), reason };
    match tokio::time::timeout(DIAL_DEADLINE, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => opened(stream).map_err(|error| closed(error.to_string())),
        Ok(Err(error)) => Err(closed(format!("connect: {}", words(&error)))),
        Err(_) => Err(closed("i/o timeout".to_owned())),
    }
}

/// A connection that was just made.
pub(super) fn opened(stream: TcpStream) -> std::io::Result<Connection> {
    // What is typed at the other end must not wait for more.
    stream.set_nodelay(true)?;
    Ok(Box::pin(stream))
}

/// The text of a system error, as Go shows it.
fn words(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        std::io::ErrorKind::HostUnreachable => "no route to host".to_owned(),
        std::io::ErrorKind::NetworkUnreachable => "network is unreachable".to_owned(),
        _ => error.to_string(),
    }
}

impl Docker {
    /// The cluster's network, made if there is none.
    pub(super) async fn network(&self) -> Result<ClusterNetwork> {
        let known = self.cached_network().clone();
        if let Some(network) = known {
            return Ok(network);
        }
        let network = match self.find_network().await? {
            Some(network) => network,
            None => self.make_network().await?,
        };
        *self.cached_network() = Some(network.clone());
        Ok(network)
    }

    /// The cluster's network, if there is one: of several the oldest.
    pub(super) async fn find_network(&self) -> Result<Option<ClusterNetwork>> {
        let networks = self.cluster_networks().await?;
        let oldest = networks.into_iter().min_by_key(|network| (network.created.clone(), network.id.clone()));
        Ok(oldest.and_then(|network| {
            let range = network.ipam.and_then(|ipam| ipam.config)?.into_iter().find_map(|config| config.subnet)?;
            Some(ClusterNetwork { id: network.id?, range })
        }))
    }

    async fn cluster_networks(&self) -> Result<Vec<Network>> {
        let cluster = &self.scope.cluster;
        let options = ListNetworksOptions { filters: Some(label_filter(&[(CLUSTER, cluster)])) };
        let call = |client: bollard::Docker| async move { client.list_networks(Some(options)).await };
        let mut networks = self.call("listing networks", QUERY_DEADLINE, call).await?;
        networks.retain(|network| network.labels.as_ref().is_some_and(|own| own.value(CLUSTER) == Some(cluster)));
        Ok(networks)
    }

    /// Makes the network, or finds the one that another node is making at the same time.
    ///
    /// Engines before 25 take any number of networks of one name, and then start nothing on any of them ("ambiguous").
    /// The name of the bridge is theirs alone, so that it decides who is first.
    async fn make_network(&self) -> Result<ClusterNetwork> {
        let cluster = &self.scope.cluster;
        let (name, bridge) = (network_name(cluster), bridge_name(cluster));
        let request = network_request(cluster, link_mtu());
        let call = |client: bollard::Docker| async move { client.create_network(request).await };
        match self.call("creating the cluster's network", CREATE_DEADLINE, call).await {
            Ok(made) => info!(%cluster, id = %made.id, "created cluster network"),
            Err(Error::Engine { status: 403 | 409, message, .. }) => {
                debug!(%cluster, message, "cluster network is being created by another node");
            }
            Err(error) => return Err(error),
        }
        // The first one holds the bridge before its network is listed.
        let mut backoff = base::Backoff::doubling(Duration::from_millis(20), Duration::from_secs(1));
        let appearing = async {
            loop {
                match self.find_network().await {
                    Ok(None) => backoff.wait().await,
                    Ok(Some(network)) => return Ok(network),
                    Err(error) => return Err(error),
                }
            }
        };
        base::within(QUERY_DEADLINE, "finding the cluster's network", appearing).await.unwrap_or_else(|_| {
            Err(Error::invalid(format!(
                "network {name} or bridge {bridge} already exists without Barque's label: remove it (docker network rm)"
            )))
        })
    }

    async fn remove_network(&self, id: &str) -> Result<()> {
        let call = |client: bollard::Docker| async move { client.remove_network(id).await };
        match self.call("removing a network", REMOVE_DEADLINE, call).await {
            Err(Error::NotFound { .. }) => Ok(()),
            outcome => outcome,
        }
    }

    pub(super) async fn remove_cluster_networks(&self) -> Result<usize> {
        let networks = self.cluster_networks().await?;
        let count = networks.len();
        for id in networks.into_iter().filter_map(|network| network.id) {
            self.remove_network(&id).await?;
        }
        Ok(count)
    }
}

/// The request for a cluster's network, on a machine that sends packets of up to `mtu` bytes.
fn network_request(cluster: &str, mtu: Option<u32>) -> NetworkCreateRequest {
    let mut options = HashMap::from([(BRIDGE_NAME.to_owned(), bridge_name(cluster))]);
    // The engine takes 1500 whatever the machine has: pods' longer packets would be lost on the way out.
    options.extend(mtu.map(|mtu| (MTU.to_owned(), mtu.to_string())));
    NetworkCreateRequest {
        name: network_name(cluster),
        driver: Some("bridge".to_owned()),
        labels: Some(HashMap::from([(CLUSTER.to_owned(), cluster.to_owned())])),
        options: Some(options),
        ..Default::default()
    }
}

fn network_name(cluster: &str) -> String {
    format!("barque_{cluster}")
}

/// The longest packet of the link over which this machine reaches others, in bytes; `None` where it has no default
/// route.
pub(crate) fn link_mtu() -> Option<u32> {
    std::fs::read_to_string(format!("{LINKS}/{}/mtu", default_interface()?)).ok()?.trim().parse().ok()
}

/// The interface of this machine's default IPv4 route.
pub fn default_interface() -> Option<String> {
    default_link(&std::fs::read_to_string(ROUTES).ok()?).map(str::to_owned)
}

/// The link of the default route, of several that of the lowest metric.
fn default_link(routes: &str) -> Option<&str> {
    let routes = routes.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    let defaults = routes.filter_map(|fields| match fields[..] {
        [link, "00000000", _, _, _, _, metric, "00000000", ..] => Some((metric.parse::<u32>().ok()?, link)),
        _ => None,
    });
    defaults.min().map(|(_, link)| link)
}

/// The name of a cluster's bridge: always the same, and no longer than the kernel's 15 bytes.
fn bridge_name(cluster: &str) -> String {
    format!("bq{}", &hex_sha256(cluster.as_bytes())[..12])
}

#[cfg(test)]
mod tests {
    use super::{MTU, default_link, network_request};

    #[test]
    fn network_is_created_with_the_host_mtu_when_known() {
        for (mtu, option) in [(Some(1400), Some("1400")), (Some(9000), Some("9000")), (None, None)] {
            let options = network_request("c", mtu).options.unwrap();
            assert_eq!(options.get(MTU).map(String::as_str), option);
        }
    }

    #[test]
    fn default_route_determines_the_interface() {
        let head = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n";
        let routes = |lines: &str| format!("{head}{lines}");
        for (lines, link) in [
            ("eth0\t00000000\t010200C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n", Some("eth0")),
            (
                "eth0 00000000 010200C0 0003 0 0 600 00000000 0 0 0\nwg0 00000000 0 0003 0 0 50 00000000 0 0 0\n",
                Some("wg0"),
            ),
            ("docker0 000011AC 00000000 0001 0 0 0 0000FFFF 0 0 0\n", None),
            ("half 00000000 00000000 0001 0 0 0 00000080 0 0 0\n", None),
            ("", None),
        ] {
            assert_eq!(default_link(&routes(lines)), link, "{lines}");
        }
    }
}
