//! A node's copy of the cluster's Services, EndpointSlices and nodes. It follows [`compact`] watches.

use std::net::IpAddr;
use std::sync::Arc;

use client::{Client, ListWatch, Reflector, RevisionFloor};
use network_model::view::compact::{self, DeclaredService};
use network_model::view::{Node, Service, Slice, View};
use tokio::sync::watch;

/// The reflectors behind a [`View`].
pub(crate) struct Mirror {
    services: Reflector<Service>,
    slices: Reflector<Slice>,
    nodes: Reflector<Node>,
    changes: [watch::Receiver<u64>; 3],
}

/// What else leads to a Service on a node beside the addresses that its status shows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entrances {
    /// The node's address.
    pub own: IpAddr,
    /// The address that the world uses instead.
    pub external: Option<IpAddr>,
    /// Whether the `externalIPs` of Services count.
    pub external_ips: bool,
}

impl Mirror {
    /// Starts to list and watch until `stopping`.
    pub fn start(client: &Arc<Client>, floor: &RevisionFloor, stopping: &base::Stopping, entrances: Entrances) -> Self {
        let query = format!("{}={}", compact::PARAMETER, compact::VERSION);
        let source = |path: String| ListWatch { path, floor: floor.clone() };
        let client = || (**client).clone();
        let path = format!("/api/v1/services?{query}");
        let services = Reflector::start_incremental(client(), source(path), stopping, move |object, _| {
            compact::decode_service(&object).map(|declared| entrances.add_to(declared))
        });
        let path = format!("/apis/discovery.k8s.io/v1/endpointslices?{query}");
        let slices = Reflector::start_incremental(client(), source(path), stopping, |object, known| {
            compact::decode_slice(&object, known)
        });
        // Hollow nodes have no router, and their pods get no traffic.
        let path = format!("/api/v1/nodes?labelSelector=%21{}&{query}", identity::node_labels::HOLLOW);
        let nodes =
            Reflector::start_incremental(client(), source(path), stopping, |object, _| compact::decode_node(&object));
        let changes = [services.subscribe(), slices.subscribe(), nodes.subscribe()];
        Self { services, slices, nodes, changes }
    }

    /// What is known now; `None` until all three were listed.
    pub fn view(&self) -> Option<View> {
        let (services, slices, nodes) = (self.services.snapshot(), self.slices.snapshot(), self.nodes.snapshot());
        let synced = services.synced && slices.synced && nodes.synced;
        synced.then_some(View { services: services.objects, slices: slices.objects, nodes: nodes.objects })
    }

    /// The revision up to which the EndpointSlices of a later [`Self::view`] are complete; 0 while there is no view.
    pub fn revision(&self) -> u64 {
        let revision = self.slices.snapshot().revision;
        self.view().map_or(0, |_| revision)
    }

    /// Waits for the next change.
    pub async fn changed(&mut self) {
        let [services, slices, nodes] = &mut self.changes;
        // The reflectors live as long as this mirror.
        tokio::select! {
            _ = services.changed() => {}
            _ = slices.changed() => {}
            _ = nodes.changed() => {}
        }
    }
}

impl Entrances {
    /// A Service with all addresses at which this node serves it like a load balancer.
    fn add_to(self, DeclaredService { mut service, external_ips }: DeclaredService) -> Service {
        // Traffic from the world arrives at the inner address, after the cloud has translated it.
        let inner = self.external.filter(|external| service.balancer.contains(external)).map(|_| self.own);
        if let Some(inner) = inner.filter(|inner| !service.balancer.contains(inner)) {
            service.balancer.push(inner);
        }
        for address in external_ips {
            if self.external_ips && !service.balancer.contains(&address) {
                service.balancer.push(address);
                service.external_ips.push(address);
            }
        }
        service
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn node_also_serves_its_internal_address_behind_nat_and_enabled_external_ips() {
        let (own, external, other) = ("10.0.0.7", "203.0.113.7", "203.0.113.8");
        for (shown, known, external_ips, expected) in [
            (vec![external, other], Some(external), false, vec![external, other, own]),
            (vec![other], Some(external), false, vec![other]),
            (vec![external], None, false, vec![external]),
            (vec![own, external], Some(external), false, vec![own, external]),
            (vec![], None, true, vec!["198.51.100.1"]),
            (vec!["198.51.100.1"], None, true, vec!["198.51.100.1"]),
        ] {
            let ingress: Vec<Value> = shown.iter().map(|address| json!({"ip": address})).collect();
            let service = json!({
                "spec": {"clusterIP": "10.96.0.7", "externalIPs": ["198.51.100.1"]},
                "status": {"loadBalancer": {"ingress": ingress}},
            });
            let external = known.map(|address| address.parse().unwrap());
            let entrances = Entrances { own: own.parse().unwrap(), external, external_ips };
            let service = entrances.add_to(compact::decode_service(&service).unwrap());
            let found: Vec<String> = service.balancer.iter().map(IpAddr::to_string).collect();
            assert_eq!(found, expected);
        }
    }
}
