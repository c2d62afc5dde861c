//! Ports of Services and pods at which a program of this machine listens. They stay the program's; events and
//! `barque net check` say at which addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use messages::ports_in_use::{PORT_IN_USE, PortTakenOnNode};
use network_model::findings::Warning;
use network_model::ports_in_use::Socket;
use network_model::view::{Protocol, Service, View};
use pods::events::{AgentEvent, Involved};
use router::rules::{HostPort, Own, PodPort, port_conflicts};
use tokio::sync::watch;

use crate::context::Context;
use crate::loopback;
use crate::notices::report;

/// The most ports that are told apart; a machine has few programs that listen.
const TAKEN_MAX: usize = 256;

/// A port that is not forwarded to the Service or pod that asks for it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Taken {
    claimant: Claimant,
    port: u16,
    protocol: Protocol,
    addresses: BTreeSet<IpAddr>,
}

/// A Service or a pod.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Claimant {
    namespace: String,
    name: String,
    /// `None` for a Service.
    pod_uid: Option<String>,
    has_source_ranges: bool,
}

impl Taken {
    /// What `barque net check` says about it.
    pub fn warning(&self) -> Warning {
        let Self { claimant: Claimant { namespace, name, .. }, port, protocol, .. } = self;
        let (kind, addresses) = (self.kind(), self.addresses());
        Warning {
            problem: format!(
                "port {port}/{protocol} is in use by a host process, so it is not forwarded to {kind} \
                 {namespace}/{name} at {addresses}"
            ),
            remedy: self.remedy(),
        }
    }

    fn kind(&self) -> &'static str {
        if self.claimant.pod_uid.is_some() { "Pod" } else { "Service" }
    }

    fn addresses(&self) -> String {
        Vec::from_iter(self.addresses.iter().map(IpAddr::to_string)).join(", ")
    }

    fn remedy(&self) -> String {
        let (port, kind) = (self.port, self.kind());
        let flags = if self.protocol == Protocol::Sctp { "-lnSp" } else { "-lntup" };
        let ranges = if self.claimant.has_source_ranges {
            "; loadBalancerSourceRanges do not restrict who reaches the process"
        } else {
            ""
        };
        format!("stop the process (`ss {flags} sport = {port}`), or give the {kind} another port{ranges}")
    }
}

/// Keeps the list of taken ports up to date by the results of [`find`], and reports each port once, until it is free
/// again. The first look does not count: a port may be in use for a moment only.
pub(crate) async fn watch(context: Arc<Context>, mut results: watch::Receiver<BTreeSet<Taken>>) {
    let (mut seen, mut told) = (BTreeSet::new(), BTreeSet::new());
    while results.changed().await.is_ok() {
        let found = results.borrow_and_update().clone();
        let lasting: BTreeSet<Taken> = found.intersection(&seen).cloned().collect();
        seen = found;
        told.retain(|one| lasting.contains(one));
        context.network.taken.send_replace(lasting.clone());
        for one in lasting {
            if !told.contains(&one) && tell(&context, &one).await {
                told.insert(one);
            }
        }
    }
}

async fn tell(context: &Context, taken: &Taken) -> bool {
    let Taken { claimant: Claimant { namespace, name, pod_uid, .. }, port, protocol, .. } = taken.clone();
    let kind = taken.kind();
    let message = PortTakenOnNode {
        port: &format!("{port}/{protocol}"),
        node: &context.node,
        kind,
        addresses: &taken.addresses(),
        remedy: &taken.remedy(),
    }
    .to_string();
    let Some(uid) = pod_uid else { return report(context, &namespace, &name, PORT_IN_USE, message).await };
    let object = Involved { kind, namespace, name, uid };
    context.events.record(AgentEvent {
        object,
        field_path: None,
        warning: true,
        reason: PORT_IN_USE.to_owned(),
        message,
    });
    true
}

/// The ports that the rules of `own` leave out, and those that relays have failed to bind (`unrelayed`). `address` is the
/// node's.
pub(crate) fn find(
    view: &View,
    mut own: Own,
    address: Ipv4Addr,
    host_ports: &[(Arc<Pod>, HostPort)],
    unrelayed: BTreeSet<Socket>,
) -> BTreeSet<Taken> {
    own.busy_ports.extend(unrelayed);
    own.hosts.extend(address.is_loopback().then_some(address));
    let mut found = BTreeMap::<(Claimant, u16, Protocol), BTreeSet<IpAddr>>::new();
    for (service, (address, protocol, port)) in port_conflicts(view, &own) {
        let has_source_ranges = !service.sources.is_empty();
        let is_of_pod = own.pod_ports.contains(&PodPort { service: service.key(), protocol, port });
        let is_unrestricted = has_source_ranges && (!is_of_pod || own.node_addresses().any(|host| host == address));
        if is_unrestricted || !is_endpoint(view, service, &own, port) {
            let claimant = Claimant {
                namespace: service.namespace.clone(),
                name: service.name.clone(),
                pod_uid: None,
                has_source_ranges,
            };
            found.entry((claimant, port, protocol)).or_default().insert(address);
        }
    }
    let published = own.published();
    for (pod, port) in host_ports {
        let wanted = published.iter().copied().filter(|address| port.is_wanted_at(*address));
        let wanted = wanted.chain(loopback::relayed_at(port).map(IpAddr::V4));
        for address in wanted.filter(|address| own.busy_ports.contains(&(*address, port.protocol, port.port))) {
            let [namespace, name, uid] = [&pod.metadata.namespace, &pod.metadata.name, &pod.metadata.uid]
                .map(|text| text.clone().unwrap_or_default());
            let claimant = Claimant { namespace, name, pod_uid: Some(uid), has_source_ranges: false };
            found.entry((claimant, port.port, port.protocol)).or_default().insert(address);
        }
    }
    let found = found.into_iter().take(TAKEN_MAX);
    found.map(|((claimant, port, protocol), addresses)| Taken { claimant, port, protocol, addresses }).collect()
}

/// Whether the program at a port is the Service's own endpoint, such as an ingress controller with host networking.
pub(crate) fn is_endpoint(view: &View, service: &Service, own: &Own, port: u16) -> bool {
    let key = service.key();
    view.slices.values().filter(|slice| slice.service == key).any(|slice| {
        slice.ports.iter().any(|one| one.port == Some(port))
            && slice.endpoints.iter().any(|endpoint| own.node_addresses().any(|address| address == endpoint.address))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine_ports::tests::{ip, own as node};
    use network_model::view::Slice;
    use serde_json::json;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

    #[test]
    fn host_port_conflict_names_only_the_addresses_where_the_port_is_wanted_and_busy() {
        let socket = |address: &str| (ip(address), Protocol::Tcp, 53);
        let busy_ports = [socket("203.0.113.1"), socket("172.17.0.1")].into();
        let own = Own { port_addresses: vec![ip("203.0.113.1")], busy_ports, ..node() };
        for (host, expected) in [(None, "127.0.0.1, 203.0.113.1"), (Some(ip("192.0.2.1")), "")] {
            let pod = Ipv4Addr::new(10, 1, 1, 2);
            let port = HostPort { host, port: 53, protocol: Protocol::Tcp, pod, ipv6_pod: None, pod_port: 53 };
            let pods = [(Arc::default(), port)];
            let found = find(&View::default(), own.clone(), ADDRESS, &pods, [socket("127.0.0.1")].into());
            assert_eq!(found.iter().map(Taken::addresses).collect::<String>(), expected);
        }
    }

    #[test]
    fn service_port_conflicts_are_detected_on_the_addresses_the_node_serves() {
        let service = |name: &str, balancer: &str, ports| {
            let service = Service::read(&json!({
                "metadata": {"namespace": "d", "name": name},
                "spec": {"clusterIP": "10.2.0.9", "ports": ports},
                "status": {"loadBalancer": {"ingress": [{"ip": balancer}]}},
            }));
            (service.key(), Arc::new(service))
        };
        let services = [
            service("near", "192.0.2.1", json!([{"port": 80, "nodePort": 30_080}, {"port": 53, "protocol": "UDP"}])),
            service("far", "198.51.100.1", json!([{"port": 80, "nodePort": 30_081}])),
            service("own", "192.0.2.1", json!([{"port": 443}])),
        ];
        let own = Slice::read(&json!({
            "metadata": {"namespace": "d", "name": "own-1", "labels": {"kubernetes.io/service-name": "own"}},
            "ports": [{"port": 443}], "endpoints": [{"addresses": ["192.0.2.1"]}],
        }));
        let slices = Arc::new(BTreeMap::from([("d/own-1".to_owned(), Arc::new(own))]));
        let view = View { services: Arc::new(BTreeMap::from(services)), slices, ..View::default() };
        let restricted =
            Service { sources: vec!["10.0.0.0/8".parse().unwrap()], ..Service::clone(&view.services["d/own"]) };
        let services = Arc::new([(restricted.key(), Arc::new(restricted))].into());
        let public = ip("203.0.113.1");
        let own = Own {
            busy_ports: [ADDRESS.into(), public].map(|address| (address, Protocol::Tcp, 443)).into(),
            port_addresses: vec![public],
            pod_ports: [PodPort { service: "d/own".to_owned(), protocol: Protocol::Tcp, port: 443 }].into(),
            ..node()
        };
        let found = find(&View { services, ..view.clone() }, own, ADDRESS, &[], BTreeSet::new());
        assert_eq!(found.first().unwrap().addresses(), "192.0.2.1", "the ranges restrict its pod at the other");
        assert!(found.first().unwrap().remedy().contains("loadBalancerSourceRanges do not"), "even for its endpoint");
        for (busy, expected) in [
            (vec![(Protocol::Tcp, 22), (Protocol::Tcp, 53), (Protocol::Udp, 30_080)], ""),
            (vec![(Protocol::Tcp, 80), (Protocol::Tcp, 443), (Protocol::Udp, 53)], "near 53/udp, near 80/tcp"),
            (vec![(Protocol::Tcp, 30_080), (Protocol::Tcp, 30_081)], "far 30081/tcp, near 30080/tcp"),
        ] {
            let busy_ports = busy.iter().map(|(protocol, port)| (ADDRESS.into(), *protocol, *port)).collect();
            let found = find(&view, Own { busy_ports, ..node() }, ADDRESS, &[], BTreeSet::new());
            let shown = found.iter().map(|one| format!("{} {}/{}", one.claimant.name, one.port, one.protocol));
            assert_eq!(shown.collect::<Vec<_>>().join(", "), expected, "{busy:?}");
        }
    }
}
