//! EndpointSlices of Services with a selector.
//!
//! As upstream's `controller/endpointslice`. They are garbage collected with their Service.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Service;
use objects::{Key, Resource};
use serde_json::json;
use state::{Event, EventKind, State, Stored};

use super::cut_off::{Selected, changes_readiness, read_pods};
use super::endpoint_builder::EndpointBuilder;
use super::endpoint_pod::EndpointPod;
use super::hints::{self, Mode, Obstacle};
use super::packing::Group;
use super::selection::ServiceSelectors;
use super::zones::{ZONE, Zones};
use super::{HEADLESS, SERVICE_NAME, SLICE_MANAGED_BY, SliceWriter, endpoint_slices, labels_of, services};
use crate::framework::runner::{Controller, Requeue, keys_of, versions};
use crate::pods::{on_node, pods};
use crate::{Context, Error};

const MANAGER: &str = "endpointslice-controller.k8s.io";

/// The controller.
pub(crate) struct EndpointSlices {
    context: Context,
    selectors: ServiceSelectors,
    zones: Mutex<Zones>,
}

impl EndpointSlices {
    pub fn new(context: Context) -> Self {
        Self { context, selectors: ServiceSelectors::new(), zones: Mutex::default() }
    }

    fn zones(&self) -> MutexGuard<'_, Zones> {
        self.zones.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(service) = state.get(key) else {
            return Ok(Requeue::Never);
        };
        let typed = service.typed::<Service>()?;
        let Some((builder, selector)) = EndpointBuilder::of(&key.name, &typed) else {
            return Ok(Requeue::Never);
        };
        let mut selected = Vec::new();
        for Selected { uid, pod, node } in read_pods(&state, &typed, state.select(&pods(), &key.namespace, &selector))?
        {
            let zone =
                if pod.node.is_none() { Some("") } else { node.map(|node| node.meta().label(ZONE).unwrap_or("")) };
            selected.push((uid, pod, zone));
        }
        let mut labels = labels_of(service);
        labels.retain(|label, _| label != HEADLESS);
        if builder.headless {
            labels.insert(HEADLESS.into(), json!(""));
        }
        let writer = SliceWriter { controller: MANAGER, service: key, owner: service, labels };
        let mut groups = groups(&builder, &selected);
        let mut outcomes = Vec::new();
        for &family in &builder.families {
            let same = groups.iter_mut().filter(|group| group.address_type == family);
            let endpoints = same.flat_map(|group| &mut group.endpoints);
            match Mode::of(&typed) {
                Mode::Off => {}
                Mode::SameZone => hints::prefer_close(endpoints, false),
                Mode::SameNode => hints::prefer_close(endpoints, true),
                Mode::Auto => {
                    let capacity = self.zones().capacity();
                    outcomes.push((family, hints::divide(endpoints, &capacity)));
                }
            }
        }
        writer.write(&self.context, &state, groups).await?;
        for (family, outcome) in outcomes {
            self.report(service, family, &outcome);
        }
        Ok(Requeue::Never)
    }

    /// Records an Event when a Service gets automatic hints, loses them, or lacks them for another reason than before.
    fn report(&self, service: &Stored, family: &'static str, outcome: &Result<(), Obstacle>) {
        if !self.zones().record_outcome(&service.key, family, outcome) {
            return;
        }
        let (reason, message) = match outcome {
            Ok(()) => ("TopologyAwareHintsEnabled", format!("The {family} endpoints have topology hints")),
            Err(obstacle) => {
                ("TopologyAwareHintsDisabled", format!("The {family} endpoints have no topology hints: {obstacle}"))
            }
        };
        self.context.record_event(self.name(), service, outcome.is_err(), reason, message);
    }
}

/// The endpoints of a Service, by address type and ports. Without endpoints there is one empty group for each address
/// type.
fn groups(builder: &EndpointBuilder, pods: &[(&str, Arc<EndpointPod>, Option<&str>)]) -> Vec<Group> {
    let mut groups = Vec::new();
    for family in &builder.families {
        let mut by_ports: BTreeMap<String, Group> = BTreeMap::new();
        for (uid, pod, zone) in pods {
            let (Some(ports), Some(endpoint)) = (builder.ports(pod), builder.endpoint(uid, pod, family, *zone)) else {
                continue;
            };
            let group = by_ports.entry(ports.to_string());
            let group = group.or_insert_with(|| Group { address_type: family, ports, endpoints: Vec::new() });
            group.endpoints.push(endpoint);
        }
        if by_ports.is_empty() {
            groups.push(Group { address_type: family, ports: json!([]), endpoints: Vec::new() });
        }
        groups.extend(by_ports.into_values());
    }
    groups
}

impl Controller for EndpointSlices {
    fn name(&self) -> &'static str {
        "endpointslice-controller"
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn resources(&self) -> Vec<Resource> {
        vec![services(), pods(), endpoint_slices(), "nodes".into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        self.selectors.reset(state);
        *self.zones() = Zones::read(state);
        keys_of(state.list(&services()))
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        match key.resource.as_str() {
            "services" => {
                self.selectors.update(event);
                self.zones().update_service(event);
                vec![key.clone()]
            }
            "pods" => self.selectors.affected_by(event),
            "nodes" => {
                let mut keys = self.zones().update_node(event);
                // Endpoints require that the node exists, and contain its zone.
                let zone = |node: &Stored| node.meta().label(ZONE).map(str::to_owned);
                let moved = event.previous.as_ref().is_some_and(|previous| zone(previous) != zone(&event.current));
                if event.kind != EventKind::Updated || moved || changes_readiness(event) {
                    keys.extend(on_node(state, &key.name).flat_map(|pod| self.selectors.selecting(pod)));
                }
                keys
            }
            _ => {
                let managed = versions(event).filter(|slice| slice.meta().label(SLICE_MANAGED_BY) == Some(MANAGER));
                let names = managed.filter_map(|slice| slice.meta().label(SERVICE_NAME));
                names.map(|name| Key::new(services(), &key.namespace, name)).collect()
            }
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn pod(name: &str, ip: &str, web: u16) -> Arc<EndpointPod> {
        let value: Value = json!({"metadata": {"name": name, "namespace": "n"},
            "spec": {"containers": [{"name": "c", "ports": [{"name": "web", "containerPort": web}]}]},
            "status": {"podIP": ip, "conditions": [{"type": "Ready", "status": "True"}]}});
        Arc::new(EndpointPod::new(&serde_json::from_value(value).unwrap()))
    }

    #[test]
    fn endpoints_are_grouped_by_family_and_ports() {
        let service = json!({"metadata": {"name": "s"}, "spec": {"selector": {"a": "b"}, "ipFamilies": ["IPv4", "IPv6"],
            "ports": [{"port": 80, "targetPort": "web"}]}});
        let (builder, _) = EndpointBuilder::of("s", &serde_json::from_value(service).unwrap()).unwrap();
        let pods = [
            ("1", pod("p1", "10.0.0.1", 80), Some("")),
            ("2", pod("p2", "10.0.0.2", 81), Some("")),
            ("3", pod("p3", "10.0.0.3", 80), Some("")),
        ];
        let found: Vec<String> = groups(&builder, &pods)
            .iter()
            .map(|group| format!("{} {} {}", group.address_type, group.ports[0]["port"], group.endpoints.len()))
            .collect();
        assert_eq!(found, ["IPv4 80 2", "IPv4 81 1", "IPv6 null 0"]);
        assert_eq!(groups(&builder, &[]).len(), 2);
    }
}
