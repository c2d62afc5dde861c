//! What a node finds out about its network when it is asked: the ways to other nodes, to its name server and to the
//! API, and the way from one of its pods to a Service.
//!
//! Only endpoints and pod addresses are probed: the right to read `nodes/proxy` must not allow scans of other networks.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use ipnet::Ipv4Net;
use network_model::findings::{
    Dropped, EndpointFindings, NodeFindings, PodLink, PortFindings, Probe, RouterFindings, WayFindings, WayQuery,
};
use network_model::view::{Port, Protocol, Service, View};
use router::rules::{Own, Reach, endpoints, ipv6_endpoints};
use runtime::Sandbox;
use tokio::time::timeout;

use crate::collisions::{self, Collisions};
use crate::context::Context;
use crate::taken::Taken;
use crate::{API_PORT, DNS_PORT, Mode, Routed, echo, masters, probe, v4};

/// How many questions are under way at a time.
const PARALLEL: usize = 128;
/// How long a network may take to come. Whoever asks waits for fifteen seconds.
const START_MAX: Duration = Duration::from_secs(5);
/// How many endpoints of a port are tried.
const ENDPOINTS_MAX: usize = 32;
/// The question for the address of `kubernetes.default.svc.cluster.local`, behind the id.
const DNS_QUESTION: &[u8] =
    b"\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x0akubernetes\x07default\x03svc\x07cluster\x05local\x00\x00\x01\x00\x01";

/// Tries what this node's pods need to reach, all at once.
pub fn check(context: &Context) -> BoxFuture<'_, NodeFindings> {
    Box::pin(async move {
        // That of a node that has just started is about to come.
        let _ = timeout(START_MAX, context.network.settled()).await;
        let mode = context.network.mode.borrow().clone();
        let routed = match mode {
            Mode::Pending(reason) | Mode::NoRange(reason) | Mode::Bridge(reason) => {
                return NodeFindings::NoRouter(reason);
            }
            Mode::Routed(routed) => routed,
        };
        let own = routed.settings.own(&context.node, None);
        let view = context.network.view().unwrap_or_default();
        let asked = stream::iter(routers(&view, &own.node))
            .map(|(node, router)| echo::ask(routed.clone(), own.router, node, router))
            .buffered(PARALLEL)
            .collect::<Vec<_>>();
        let api = async {
            match &context.router {
                Some(options) => {
                    let address = SocketAddrV4::new(own.api, API_PORT);
                    probe::connect_tls(&routed.router, address, options.tls.clone()).await
                }
                None => Probe::Failed("this agent runs without a router".to_owned()),
            }
        };
        let (peers, dns, api, collisions) =
            tokio::join!(asked, ask_dns(&routed, &own), api, collisions::find(context, &routed.settings));
        let Collisions { refused, wider } = collisions.unwrap_or_default();
        let taken = context.network.taken.borrow().iter().map(Taken::warning).collect();
        NodeFindings::Router(RouterFindings {
            address: routed.settings.address,
            vxlan_port: context.router.as_ref().map_or(0, |options| options.vxlan_port),
            encryption: context.network.encryption_report.borrow().clone().flatten().map(Box::new),
            peers,
            dns,
            api,
            bridged: bridged(context, routed.settings.pods),
            warnings: [refused, wider, taken].concat(),
        })
    })
}

/// Follows the way from a pod of this node to a Service (`namespace/name`); `None` if the node has no such pod.
pub async fn way(
    context: &Context,
    namespace: &str,
    pod: &str,
    service: &str,
    query: &WayQuery,
) -> Option<WayFindings> {
    let pod = context.pods.by_name(namespace, pod)?;
    let sandbox = context.sandbox(pod.metadata.uid.as_deref().unwrap_or_default());
    let mode = context.network.mode.borrow().clone();
    let routed = match mode {
        Mode::Pending(reason) | Mode::NoRange(reason) | Mode::Bridge(reason) => {
            return Some(WayFindings {
                pod: PodLink::NoRouter(reason),
                ports: None,
                connections: Vec::new(),
                from_pod: true,
                listeners: None,
                udp_listeners: None,
            });
        }
        Mode::Routed(routed) => routed,
    };
    let view = context.network.view().unwrap_or_default();
    let known = view.slices.values().filter(|slice| slice.service == service).map(|slice| slice.endpoints.len()).sum();
    let masters = masters::addresses(context.client.endpoints(), &context.network.named_masters.borrow());
    let view = masters::Filter::default().apply(&view, masters);
    let node = &context.node;
    let own = routed.settings.own(node, view.nodes.get(node).and_then(|node| node.zone.clone()));
    let mut ports = view.services.get(service).map(|service| ports(&view, service, &own, query.ipv6));
    ports.iter_mut().flatten().for_each(|port| port.known = known);
    let (listeners, udp_listeners) = match sandbox.as_ref().and_then(|sandbox| sandbox.namespace.as_deref()) {
        Some(namespace) => (
            crate::listeners::of_pod(namespace, Protocol::Tcp).await,
            crate::listeners::of_pod(namespace, Protocol::Udp).await,
        ),
        None => (None, None),
    };
    let pod = link(sandbox.as_ref(), own.pods);
    let mut way = WayFindings { pod, ports, connections: Vec::new(), from_pod: true, listeners, udp_listeners };
    if let Some(sandbox) = sandbox
        && way.pod == PodLink::Routed
        && (sandbox.host_network || sandbox.namespace.is_some())
    {
        connect(&sandbox, direct(query, &own), &mut way).await;
    }
    Some(way)
}

/// The addresses and ports of a query that may be tried. Only those that pods can have: the right to read
/// `nodes/proxy`, which metrics scrapers have, must not allow port scans of machines and other networks.
fn direct(query: &WayQuery, own: &Own) -> Vec<SocketAddr> {
    // In each node's range, 1 is the router and 254 the machine.
    let is_pod = |host: u8| (2..254).contains(&host);
    let address = query.address.filter(|address| match address {
        IpAddr::V4(address) => own.cluster_pods.contains(address) && is_pod(address.octets()[3]),
        IpAddr::V6(address) => {
            own.ipv6.as_ref().is_some_and(|ipv6| ipv6.cluster_pods.contains(address)) && is_pod(address.octets()[15])
        }
    });
    let ports = query.ports.split(',').filter_map(|port| port.parse::<u16>().ok()).take(ENDPOINTS_MAX);
    ports.filter_map(|port| Some(SocketAddr::new(address?, port))).collect()
}

/// Connects from a pod to the TCP endpoints in `way` and to `direct`, and records the outcomes.
async fn connect(sandbox: &Sandbox, direct: Vec<SocketAddr>, way: &mut WayFindings) {
    let tcp = way.ports.iter_mut().flatten().filter(|port| port.protocol == Protocol::Tcp.as_str());
    let untried: Vec<&mut EndpointFindings> =
        tcp.flat_map(|port| port.endpoints.iter_mut().take(ENDPOINTS_MAX)).collect();
    let addresses: Vec<SocketAddr> = untried.iter().map(|one| one.address).chain(direct.iter().copied()).collect();
    let namespace = sandbox.namespace.clone();
    let attempts = stream::iter(addresses).map(move |address| probe::connect(namespace.clone(), address));
    let mut outcomes = attempts.buffered(PARALLEL).collect::<Vec<_>>().await.into_iter();
    for endpoint in untried {
        endpoint.connection = outcomes.next();
    }
    way.connections = direct.iter().map(SocketAddr::port).zip(outcomes).collect();
}

/// The packets that NetworkPolicies have dropped on this node recently; none on a node without a router.
///
/// # Errors
/// When the kernel's sets cannot be read.
pub async fn recent_drops(context: &Context) -> Result<Vec<Dropped>, router::kernel::Error> {
    let mode = context.network.mode.borrow().clone();
    let Mode::Routed(routed) = mode else { return Ok(Vec::new()) };
    routed.router.recent_drops().await
}

/// The routers of the other nodes: each has the first address of its node's range.
pub(crate) fn routers(view: &View, own: &str) -> Vec<(String, Ipv4Addr)> {
    let others = view.nodes.values().filter(|node| node.name != own);
    others.filter_map(|node| Some((node.name.clone(), node.ipv4_range()?.hosts().next()?))).collect()
}

async fn ask_dns(routed: &Routed, own: &Own) -> Probe {
    let socket = match routed.router.bind(SocketAddrV4::new(own.router, 0)).await {
        Ok(socket) => socket,
        Err(error) => return Probe::Failed(error.to_string()),
    };
    if let Err(error) = socket.connect(SocketAddrV4::new(own.dns, DNS_PORT)).await {
        return probe::failure(&error);
    }
    let id: [u8; 2] = base::random::bytes();
    let question = [&id[..], DNS_QUESTION].concat();
    probe::ask(&socket, &question, |packet| has_address(packet, id)).await
}

/// Whether a DNS message answers the question with this id, with at least one record.
fn has_address(message: &[u8], id: [u8; 2]) -> bool {
    message.len() > DNS_QUESTION.len()
        && message[..2] == id
        && message[2] & 0x80 != 0
        && message[3] & 0x0f == 0
        && message[6..8] != [0, 0]
}

/// Running pods whose address is not of the node's range.
fn bridged(context: &Context, range: Ipv4Net) -> Vec<String> {
    let snapshot = context.snapshot();
    let all = snapshot.pods.values();
    let bridged = all.filter(|(_, observed)| link(observed.sandbox(), range) == PodLink::Bridged);
    let mut pods: Vec<String> = bridged.map(|(pod, _)| pod.to_string()).collect();
    pods.sort();
    pods
}

/// How a pod is linked on a node with a router.
fn link(sandbox: Option<&Sandbox>, range: Ipv4Net) -> PodLink {
    match sandbox {
        None => PodLink::NotRunning,
        Some(sandbox) if sandbox.host_network => PodLink::Routed,
        Some(sandbox) => match sandbox.address.and_then(v4) {
            Some(address) if range.contains(&address) => PodLink::Routed,
            _ => PodLink::Bridged,
        },
    }
}

/// The ports of a Service with the endpoints that this node uses, none of them tried yet.
fn ports(view: &View, service: &Service, own: &Own, ipv6: bool) -> Vec<PortFindings> {
    let key = service.key();
    let slices = || view.slices.values().filter(|slice| slice.service == key);
    let reach = if service.internal_local { Reach::Local } else { Reach::Cluster };
    let router = service.addresses.iter().copied().find_map(v4).filter(|address| [own.api, own.dns].contains(address));
    let findings = |port: &Port| {
        let used = match router {
            // The router itself answers for the API and DNS.
            Some(address) => vec![SocketAddr::from((address, port.port))],
            None if ipv6 => ipv6_endpoints(view, service, port, own, reach),
            None => endpoints(view, service, port, own, reach).into_iter().map(SocketAddr::V4).collect(),
        };
        let found = |address: SocketAddr| {
            let mut all = slices().flat_map(|slice| &slice.endpoints);
            let endpoint = all.find(|endpoint| endpoint.address == address.ip());
            let node = endpoint.and_then(|endpoint| endpoint.node.clone());
            EndpointFindings {
                address,
                node: node.or_else(|| router.map(|_| own.node.clone())),
                pod: endpoint.and_then(|endpoint| endpoint.pod.clone()),
                connection: None,
            }
        };
        PortFindings {
            name: port.name.clone(),
            port: port.port,
            protocol: port.protocol.to_string(),
            endpoints: used.into_iter().map(found).collect(),
            known: slices().map(|slice| slice.endpoints.len()).sum(),
        }
    };
    service.ports.iter().map(findings).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClusterRanges;
    use crate::settings::Settings;
    use network_model::view::{Node, Slice};
    use serde_json::json;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    fn view() -> View {
        let service = |name: &str, address: &str| {
            let service = Service::read(&json!({
                "metadata": {"namespace": "d", "name": name},
                "spec": {"clusterIP": address, "ports": [{"port": 80}]},
            }));
            (service.key(), Arc::new(service))
        };
        let slice = Slice::read(&json!({
            "metadata": {"namespace": "d", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
            "ports": [{"port": 8080}],
            "endpoints": [
                {"addresses": ["10.1.3.2"], "nodeName": "b", "targetRef": {"kind": "Pod", "namespace": "d", "name": "w"}},
                {"addresses": ["10.1.3.3"], "nodeName": "b", "conditions": {"ready": false}},
            ],
        }));
        let node = |name: &str, range: &str| {
            (name.to_owned(), Arc::new(Node::read(&json!({"metadata": {"name": name}, "spec": {"podCIDR": range}}))))
        };
        View {
            services: Arc::new(BTreeMap::from([service("web", "10.2.0.77"), service("api", "10.2.0.1")])),
            slices: Arc::new(BTreeMap::from([("d/web-1".to_owned(), Arc::new(slice))])),
            nodes: Arc::new(BTreeMap::from([node("a", "10.1.2.0/24"), node("b", "10.1.3.0/24"), node("c", "")])),
        }
    }

    #[test]
    fn check_resolves_services_to_ready_endpoints_and_the_api_to_the_router() {
        let ranges = json!({"network": {"pods": "10.1.0.0/16", "services": "10.2.0.0/16"}});
        let ranges = ClusterRanges::read(&ranges).unwrap();
        let own = Settings::new(ranges, "10.1.2.0/24".parse().unwrap(), Ipv4Addr::new(192, 0, 2, 1), None).unwrap();
        let (own, view) = (own.own("a", None), view());
        let found = |service: &str| {
            let port = ports(&view, &view.services[service], &own, false).remove(0);
            let endpoint = port.endpoints.into_iter().map(|one| (one.address.to_string(), one.node.unwrap(), one.pod));
            (port.known, endpoint.collect::<Vec<_>>())
        };
        assert_eq!(found("d/web"), (2, vec![("10.1.3.2:8080".into(), "b".into(), Some("d/w".into()))]));
        assert_eq!(found("d/api"), (0, vec![("10.2.0.1:80".into(), "a".into(), None)]));
        assert_eq!(routers(&view, "a"), [("b".to_owned(), Ipv4Addr::new(10, 1, 3, 1))]);
    }

    #[test]
    fn only_pod_addresses_are_probed_directly() {
        let ranges = json!({"network": {"pods": "10.1.0.0/16", "services": "10.2.0.0/16"}});
        let ranges = ClusterRanges::read(&ranges).unwrap();
        let own = Settings::new(ranges, "10.1.2.0/24".parse().unwrap(), Ipv4Addr::new(192, 0, 2, 1), None).unwrap();
        let count = |address: &str, ports: &str| {
            let query = WayQuery { address: address.parse().ok(), ports: ports.to_owned(), ipv6: false };
            direct(&query, &own.own("a", None)).len()
        };
        assert_eq!(count("10.1.3.2", "80,x,70000,443"), 2);
        assert_eq!(count("10.1.3.2", &"80,".repeat(100)), ENDPOINTS_MAX);
        for address in ["", "127.0.0.1", "192.0.2.1", "10.1.3.1", "10.1.3.254", "fd00::2"] {
            assert_eq!(count(address, "80"), 0, "{address}");
        }
    }

    #[test]
    fn dns_check_passes_only_on_a_matching_response_with_a_record() {
        let mut answer = [&b"\x07\x09"[..], DNS_QUESTION, b"\xc0\x0c"].concat();
        assert!(!has_address(&answer, [7, 9]), "the question");
        answer[2] |= 0x80;
        assert!(!has_address(&answer, [7, 9]), "no records");
        answer[7] = 1;
        assert!(has_address(&answer, [7, 9]) && !has_address(&answer, [7, 8]));
        answer[3] |= 3;
        assert!(!has_address(&answer, [7, 9]), "no such name");
    }
}
