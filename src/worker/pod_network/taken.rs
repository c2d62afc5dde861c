//! Ports of Services at which a program of this machine listens. They stay the program's, so that they do not lead to
//! the Service here: its events and `barque net check` say so.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use router::{Protocol, View};
use tokio::sync::watch;

use crate::context::Context;
use crate::findings::Warning;
use crate::notices::report;

/// The most ports that are told apart; a machine has few programs that listen.
const TAKEN_MAX: usize = 256;

/// A port at the node's address that is not its Service's.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Taken {
    namespace: String,
    service: String,
    port: u16,
    protocol: Protocol,
}

impl Taken {
    /// What `barque net check` says about it.
    pub fn warning(&self) -> Warning {
        let Self { namespace, service, port, protocol } = self;
        Warning {
            problem: format!(
                "port {port}/{protocol} is in use by a host process, so it is not forwarded to Service \
                 {namespace}/{service} on this node"
            ),
            remedy: format!("stop the process (`ss -lntup sport = {port}`), or give the Service another port"),
        }
    }
}

/// Keeps the list of taken ports up to date by what is in use, `busy`, and reports each port once, until it is free
/// again. The first look does not count: a port may be in use for a moment only.
pub(crate) async fn watch(
    context: Arc<Context>,
    address: IpAddr,
    mut busy: watch::Receiver<BTreeSet<(Protocol, u16)>>,
) {
    let (mut seen, mut told) = (BTreeSet::new(), BTreeSet::new());
    while busy.changed().await.is_ok() {
        let view = context.network.view().unwrap_or_default();
        let found = find(&view, address, &busy.borrow_and_update());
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
    let Taken { namespace, service, port, protocol } = taken;
    let message = format!(
        "Port {port}/{protocol} on node {} is in use by a host process, so it is not forwarded to this Service: stop \
         the process (`ss -lntup sport = {port}`), or give the Service another port",
        context.node
    );
    report(context, namespace, service, "PortInUse", message).await
}

/// The ports of Services among those in use: node ports, and the ports of load balancers at the node's own `address`. A
/// program that is the Service's endpoint there, as an ingress controller with host networking, has its port rightly.
fn find(view: &View, address: IpAddr, busy: &BTreeSet<(Protocol, u16)>) -> BTreeSet<Taken> {
    let mut found = BTreeSet::new();
    for service in view.services.values().filter(|service| !service.foreign) {
        let is_balanced = service.balancer.contains(&address);
        let key = service.key();
        let serves = |number: u16| {
            let slices = view.slices.values().filter(|slice| slice.service == key);
            let mut own = slices.filter(|slice| slice.endpoints.iter().any(|endpoint| endpoint.address == address));
            own.any(|slice| slice.ports.iter().any(|port| port.port == Some(number)))
        };
        for port in &service.ports {
            let numbers = port.node_port.into_iter().chain(is_balanced.then_some(port.port));
            for number in numbers.filter(|number| busy.contains(&(port.protocol, *number)) && !serves(*number)) {
                found.insert(Taken {
                    namespace: service.namespace.clone(),
                    service: service.name.clone(),
                    port: number,
                    protocol: port.protocol,
                });
            }
        }
    }
    found.into_iter().take(TAKEN_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use router::{Service, Slice};
    use serde_json::json;
    use std::collections::BTreeMap;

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
        for (busy, expected) in [
            (vec![(Protocol::Tcp, 22), (Protocol::Tcp, 53), (Protocol::Udp, 30_080)], ""),
            (vec![(Protocol::Tcp, 80), (Protocol::Tcp, 443), (Protocol::Udp, 53)], "near 53/udp, near 80/tcp"),
            (vec![(Protocol::Tcp, 30_080), (Protocol::Tcp, 30_081)], "far 30081/tcp, near 30080/tcp"),
        ] {
            let found = find(&view, "192.0.2.1".parse().unwrap(), &busy.iter().copied().collect());
            let shown = found.iter().map(|one| format!("{} {}/{}", one.service, one.port, one.protocol));
            assert_eq!(shown.collect::<Vec<_>>().join(", "), expected, "{busy:?}");
        }
    }
}
