//! Endpoints objects of Services with a selector, for clients that do not read EndpointSlices.
//!
//! As upstream's `controller/endpoint/endpoints_controller.go`.

use std::collections::BTreeMap;

use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Service;
use objects::{CompactSort, Key, Resource};
use registry::Draft;
use serde_json::{Map, Value, json};
use state::{Event, EventKind, State};

use super::cut_off::{Selected, changes_readiness, read_pods};
use super::endpoint_builder::EndpointBuilder;
use super::selection::ServiceSelectors;
use super::{HEADLESS, endpoints, labels_of, services};
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::writes::{background, kind_named, map_at};
use crate::pods::{on_node, pods};
use crate::{Context, Error};

/// Label of Endpoints that a controller manages.
const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const MANAGER: &str = "endpoint-controller";
/// Annotation of Endpoints that lack addresses.
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// Addresses of one object at most; upstream's.
const ADDRESSES_MAX: usize = 1000;

/// The controller.
pub(crate) struct LegacyEndpoints {
    context: Context,
    selectors: ServiceSelectors,
}

impl LegacyEndpoints {
    pub fn new(context: Context) -> Self {
        Self { context, selectors: ServiceSelectors::new() }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (state, now) = (self.context.store.current(), base::clock::now());
        let known = state.get(&Key::new(endpoints(), &key.namespace, &key.name));
        let mut draft = Draft::new();
        let Some(service) = state.get(key) else {
            if let Some(known) = known {
                draft.require(state::Precondition::Absent(key.clone()));
                draft.delete(known, &background(), now)?;
                draft.commit(&self.context.store).await?;
            }
            return Ok(Requeue::Never);
        };
        let typed = service.typed::<Service>()?;
        let Some((builder, selector)) = EndpointBuilder::of(&key.name, &typed) else {
            return Ok(Requeue::Never);
        };
        let mut found = Vec::new();
        for Selected { uid, pod, .. } in read_pods(&state, &typed, state.select(&pods(), &key.namespace, &selector))? {
            if let (Some(ports), Some((address, ready))) = (builder.ports(&pod), builder.address(uid, &pod)) {
                found.push((ports, address, ready));
            }
        }
        let (subsets, truncated) = subsets(found);
        let mut labels = labels_of(service);
        labels.retain(|label, _| label != HEADLESS);
        labels.insert(MANAGED_BY.into(), json!(MANAGER));
        if builder.headless {
            labels.insert(HEADLESS.into(), json!(""));
        }
        match known {
            None => {
                draft.require_exists(service);
                let mut metadata = json!({"name": &*key.name, "namespace": &*key.namespace, "labels": labels});
                if truncated {
                    metadata["annotations"] = json!({OVER_CAPACITY: "truncated"});
                }
                let made = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": metadata, "subsets": subsets});
                draft.create(&self.context.registry, &state, kind_named("v1", "Endpoints")?, made).await?;
            }
            Some(known) => {
                draft.edit(known, |value| {
                    value["subsets"] = Value::Array(subsets);
                    let metadata = map_at(value, "metadata");
                    metadata["labels"] = Value::Object(labels);
                    mark(metadata, truncated);
                })?;
            }
        }
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }
}

/// Sets or removes the annotation about missing addresses.
fn mark(metadata: &mut Value, truncated: bool) {
    if truncated {
        map_at(metadata, "annotations")[OVER_CAPACITY] = json!("truncated");
    } else if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut) {
        annotations.remove(OVER_CAPACITY);
    }
}

/// The subsets for pods, given as ports, address and readiness, in an order that does not depend on that of the pods;
/// and whether some were left out, unready ones first.
fn subsets(mut pods: Vec<(Value, Value, bool)>) -> (Vec<Value>, bool) {
    let text = |value: &Value| value["ip"].to_string() + &value["targetRef"]["uid"].to_string();
    pods.compact_sort_by_key(|(_, address, ready)| (!ready, text(address)));
    let truncated = pods.len() > ADDRESSES_MAX;
    pods.truncate(ADDRESSES_MAX);
    let mut by_ports: BTreeMap<String, Map<String, Value>> = BTreeMap::new();
    for (ports, address, ready) in pods {
        let subset = by_ports.entry(ports.to_string()).or_default();
        if ports.as_array().is_some_and(|ports| !ports.is_empty()) {
            subset.insert("ports".into(), unnamed(ports));
        }
        let list = subset.entry(if ready { "addresses" } else { "notReadyAddresses" }).or_insert_with(|| json!([]));
        if let Some(list) = list.as_array_mut() {
            list.push(address);
        }
    }
    (by_ports.into_values().map(Value::Object).collect(), truncated)
}

/// Endpoints omit empty names of ports.
fn unnamed(mut ports: Value) -> Value {
    for port in ports.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        if port.get("name").is_some_and(|name| name == "") {
            port.remove("name");
        }
    }
    ports
}

impl Controller for LegacyEndpoints {
    fn name(&self) -> &'static str {
        "endpoint-controller"
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn resources(&self) -> Vec<Resource> {
        vec![services(), pods(), endpoints(), "nodes".into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        self.selectors.reset(state);
        let managed = state.list(&endpoints()).filter(|one| one.meta().label(MANAGED_BY) == Some(MANAGER));
        let mut keys = keys_of(state.list(&services()));
        keys.extend(managed.map(|one| Key::new(services(), &one.key.namespace, &one.key.name)));
        keys.sort();
        keys.dedup();
        keys
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        match key.resource.as_str() {
            "services" => {
                self.selectors.update(event);
                vec![key.clone()]
            }
            "pods" => self.selectors.affected_by(event),
            "nodes" if changes_readiness(event) => {
                on_node(state, &key.name).flat_map(|pod| self.selectors.selecting(pod)).collect()
            }
            "nodes" => Vec::new(),
            _ => {
                // Endpoints that a user creates before their Service are not managed here.
                let service = Key::new(services(), &key.namespace, &key.name);
                let managed =
                    event.kind != EventKind::Deleted && event.current.meta().label(MANAGED_BY) == Some(MANAGER);
                (managed || state.get(&service).is_some()).then_some(service).into_iter().collect()
            }
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(port: u16, last: usize, ready: bool) -> (Value, Value, bool) {
        let ports = json!([{"name": "", "port": port, "protocol": "TCP"}]);
        (ports, json!({"ip": format!("10.0.{}.{}", last / 250, last % 250)}), ready)
    }

    #[test]
    fn addresses_are_grouped_by_ports_and_sorted() {
        let (found, truncated) = subsets(vec![pod(80, 3, true), pod(80, 1, false), pod(81, 2, true), pod(80, 2, true)]);
        assert!(!truncated);
        assert_eq!(
            json!(found),
            json!([
                {"ports": [{"port": 80, "protocol": "TCP"}], "addresses": [{"ip": "10.0.0.2"}, {"ip": "10.0.0.3"}],
                    "notReadyAddresses": [{"ip": "10.0.0.1"}]},
                {"ports": [{"port": 81, "protocol": "TCP"}], "addresses": [{"ip": "10.0.0.2"}]},
            ])
        );
        let (found, _) = subsets(vec![(json!([]), json!({"ip": "10.0.0.1"}), true)]);
        assert_eq!(json!(found), json!([{"addresses": [{"ip": "10.0.0.1"}]}]));
        assert_eq!(subsets(vec![]), (vec![], false));
    }

    #[test]
    fn truncation_at_the_address_limit_drops_unready_addresses_first() {
        let pods = (0..ADDRESSES_MAX + 2).map(|number| pod(80, number, number > 0 && number != 7)).collect();
        let (found, truncated) = subsets(pods);
        assert!(truncated);
        assert_eq!(found[0]["addresses"].as_array().map(Vec::len), Some(ADDRESSES_MAX));
        assert_eq!(found[0].get("notReadyAddresses"), None);
        let mut metadata = json!({});
        mark(&mut metadata, true);
        assert_eq!(metadata["annotations"][OVER_CAPACITY], "truncated");
        mark(&mut metadata, false);
        assert_eq!(metadata["annotations"], json!({}));
    }
}
