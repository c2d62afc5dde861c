//! Reads the policies of a cluster, both ends of the connections, and the nodes' recent drops.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use client::Client;
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use network_model::findings::Dropped;
use serde_json::Value;
use views::View;

use super::facts::{NodeFacts, PolicyFacts};
use crate::Error;
use crate::admin::agent_findings;
use crate::admin::net::destination::addresses;

/// How many nodes are asked for their recent drops.
const NODES_MAX: usize = 16;

/// The facts for connections from `source` to `destinations`, whose pods are mostly in `namespace`.
pub async fn gather(
    client: &Client,
    source: Pod,
    destinations: &BTreeSet<IpAddr>,
    namespace: Option<&str>,
) -> Result<PolicyFacts, Error> {
    let policies: Vec<NetworkPolicy> = list(client, "/apis/networking.k8s.io/v1/networkpolicies").await?;
    if policies.is_empty() {
        return Ok(PolicyFacts::default());
    }
    let level = client.get("/barque/v1/status").await?["level"]["cluster"].as_u64().unwrap_or(1);
    let nodes = nodes(client).await?;
    let mut pods = vec![source];
    pods.extend(pods_at(client, &nodes, destinations, namespace).await?);
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?labelSelector=kubernetes.io/service-name%3Dkubernetes";
    let mut facts = PolicyFacts {
        policies,
        awaits_upgrade: level < u64::from(state::level::NETWORK_POLICIES),
        pods,
        namespaces: list(client, "/api/v1/namespaces").await?,
        nodes,
        dns: cluster_ip(client, "kube-system", "kube-dns").await?,
        api: cluster_ip(client, "default", "kubernetes").await?,
        masters: list::<EndpointSlice>(client, slices).await?.iter().flat_map(endpoints).collect(),
        drops: Vec::new(),
    };
    facts.drops = recent_drops(client, &facts).await;
    Ok(facts)
}

/// Asks the nodes of the pods, that of the source first.
async fn recent_drops(client: &Client, facts: &PolicyFacts) -> Vec<(String, Result<Vec<Dropped>, String>)> {
    let mut seen = BTreeSet::new();
    let nodes = facts.pods.iter().filter_map(|pod| pod.spec.as_ref()?.node_name.as_deref());
    let asked = nodes.filter(|node| !facts.awaits_upgrade && seen.insert(*node)).take(NODES_MAX);
    join_all(asked.map(|node| async move { (node.to_owned(), agent_findings::ask(client, node, "drops").await) })).await
}

/// All nodes.
pub async fn nodes(client: &Client) -> Result<Vec<NodeFacts>, Error> {
    Ok(list::<Value>(client, "/api/v1/nodes").await?.iter().map(NodeFacts::read).collect())
}

/// The pods at these addresses. They are looked for in `namespace` first, and then on the nodes whose ranges have them.
pub async fn pods_at(
    client: &Client,
    nodes: &[NodeFacts],
    wanted: &BTreeSet<IpAddr>,
    namespace: Option<&str>,
) -> Result<Vec<Pod>, Error> {
    let is_wanted = |pod: &Pod| {
        pod.spec.as_ref().is_some_and(|spec| spec.host_network != Some(true))
            && addresses(pod).iter().any(|address| wanted.contains(address))
    };
    let mut pods: Vec<Pod> = match namespace {
        Some(namespace) => list(client, &format!("/api/v1/namespaces/{namespace}/pods")).await?,
        None => Vec::new(),
    };
    pods.retain(is_wanted);
    let found: BTreeSet<IpAddr> = pods.iter().flat_map(addresses).collect();
    for node in nodes.iter().filter(|node| wanted.difference(&found).any(|address| node.has_pod_address(*address))) {
        let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}", node.node.name);
        pods.extend(list::<Pod>(client, &path).await?.into_iter().filter(is_wanted));
    }
    Ok(pods)
}

/// The items of a list.
pub async fn list<T: View>(client: &Client, path: &str) -> Result<Vec<T>, Error> {
    views::items(&client.list(path).await?)
        .map_err(|error| Error::Network(format!("failed to decode the response to GET {path}: {error}")))
}

async fn cluster_ip(client: &Client, namespace: &str, name: &str) -> Result<Option<IpAddr>, Error> {
    let path = format!("/api/v1/namespaces/{namespace}/services?fieldSelector=metadata.name%3D{name}");
    let services: Vec<Service> = list(client, &path).await?;
    Ok(services.iter().find_map(|service| service.spec.as_ref()?.cluster_ip.as_ref()?.parse().ok()))
}

fn endpoints(slice: &EndpointSlice) -> Vec<SocketAddr> {
    let ports: Vec<u16> = slice.ports.iter().flatten().filter_map(|port| u16::try_from(port.port?).ok()).collect();
    let addresses = slice.endpoints.iter().flatten().flat_map(|endpoint| &endpoint.addresses);
    let addresses = addresses.filter_map(|address| address.parse::<IpAddr>().ok());
    addresses.flat_map(|address| ports.iter().map(move |port| SocketAddr::new(address, *port))).collect()
}
