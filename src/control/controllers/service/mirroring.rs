//! EndpointSlices that mirror Endpoints created by users, for clients that read EndpointSlices only.
//!
//! As upstream's `controller/endpointslicemirroring`.

use std::collections::BTreeMap;

use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Service;
use objects::{Key, Resource};
use registry::Draft;
use serde_json::{Value, json};
use state::{Event, State, Stored};

use super::packing::Group;
use super::{
    SERVICE_NAME, SLICE_MANAGED_BY, SliceWriter, endpoint_slices, endpoints, labels_of, managed_slices, services,
};
use crate::framework::runner::{Controller, Requeue, keys_of, versions};
use crate::framework::writes::background;
use crate::{Context, Error};

const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
/// Label of Endpoints that are not mirrored.
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
/// Annotation of Endpoints that are used for leader election only.
const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";
/// Addresses of a subset at most; upstream's default.
const SUBSET_MAX: usize = 1000;

/// The controller.
pub(crate) struct EndpointSliceMirroring {
    context: Context,
}

impl EndpointSliceMirroring {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let service = Key::new(services(), &key.namespace, &key.name);
        let (made, of) = (state.get(key), state.get(&service));
        let made = match (made, of) {
            (Some(made), Some(of)) if mirrored(made, &*of.typed::<Service>()?)? => made,
            _ => {
                let old: Vec<_> = managed_slices(&state, &service, MANAGER).cloned().collect();
                for slice in old {
                    let mut draft = Draft::new();
                    draft.delete(&slice, &background(), base::clock::now())?;
                    draft.commit(&self.context.store).await?;
                }
                return Ok(Requeue::Never);
            }
        };
        let writer = SliceWriter { controller: MANAGER, service: &service, owner: made, labels: labels_of(made) };
        writer.write(&self.context, &state, groups(&*made.typed::<Value>()?)).await?;
        Ok(Requeue::Never)
    }
}

/// Whether these Endpoints are to be mirrored.
fn mirrored(made: &Stored, service: &Service) -> Result<bool, Error> {
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let selects = selector.is_some_and(|selector| !selector.is_empty());
    if selects || made.meta().deleting || made.meta().label(SKIP) == Some("true") {
        return Ok(false);
    }
    Ok(made.typed::<Value>()?["metadata"]["annotations"].get(LEADER).is_none())
}

/// The addresses of Endpoints, by address type and ports.
fn groups(endpoints: &Value) -> Vec<Group> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut groups: BTreeMap<(&str, String), Group> = BTreeMap::new();
    for subset in list(&endpoints["subsets"]) {
        let mut ports = list(&subset["ports"]);
        for port in &mut ports {
            if port["name"].is_null() {
                port["name"] = json!("");
            }
        }
        let ready = list(&subset["addresses"]).into_iter().map(|address| (address, true));
        let waiting = list(&subset["notReadyAddresses"]).into_iter().map(|address| (address, false));
        for (address, ready) in ready.chain(waiting).take(SUBSET_MAX) {
            let Some(ip) = address["ip"].as_str() else { continue };
            let family = if ip.contains(':') { "IPv6" } else { "IPv4" };
            let mut endpoint = json!({"addresses": [ip], "conditions": {"ready": ready}});
            for field in ["hostname", "nodeName", "targetRef"] {
                if !address[field].is_null() {
                    endpoint[field] = address[field].clone();
                }
            }
            let ports = Value::Array(ports.clone());
            let group = groups.entry((family, ports.to_string()));
            group
                .or_insert_with(|| Group { address_type: family, ports, endpoints: Vec::new() })
                .endpoints
                .push(endpoint);
        }
    }
    groups.into_values().collect()
}

impl Controller for EndpointSliceMirroring {
    fn name(&self) -> &'static str {
        "endpointslicemirroring-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![endpoints(), services(), endpoint_slices()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        let mut keys = keys_of(state.list(&endpoints()));
        keys.extend(state.list(&endpoint_slices()).filter_map(|slice| mirrored_key(slice)));
        keys.sort();
        keys.dedup();
        keys
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        let key = event.key();
        match key.resource.as_str() {
            "endpoints" => vec![key.clone()],
            "services" => vec![Key::new(endpoints(), &key.namespace, &key.name)],
            _ => versions(event).filter_map(|slice| mirrored_key(slice)).collect(),
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

/// The key of the Endpoints that a slice mirrors.
fn mirrored_key(slice: &Stored) -> Option<Key> {
    let meta = slice.meta();
    let name = meta.label(SERVICE_NAME).filter(|_| meta.label(SLICE_MANAGED_BY) == Some(MANAGER))?;
    Some(Key::new(endpoints(), &slice.key.namespace, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_subsets_are_mirrored_into_groups_by_address_type_and_ports() {
        let made = json!({"subsets": [
            {"addresses": [{"ip": "10.0.0.1", "hostname": "h", "nodeName": "n"}, {"ip": "fd00::1"}],
                "notReadyAddresses": [{"ip": "10.0.0.2"}], "ports": [{"port": 80, "protocol": "TCP"}]},
            {"addresses": [{"ip": "10.0.0.3"}, {}], "ports": [{"name": "b", "port": 81, "protocol": "TCP"}]},
            {"notReadyAddresses": [{"ip": "10.0.0.4"}]}]});
        let found: Vec<String> = groups(&made)
            .into_iter()
            .map(|group| format!("{} {} {}", group.address_type, group.ports, Value::Array(group.endpoints)))
            .collect();
        assert_eq!(
            found,
            [
                r#"IPv4 [] [{"addresses":["10.0.0.4"],"conditions":{"ready":false}}]"#,
                r#"IPv4 [{"name":"","port":80,"protocol":"TCP"}] [{"addresses":["10.0.0.1"],"conditions":{"ready":true},"hostname":"h","nodeName":"n"},{"addresses":["10.0.0.2"],"conditions":{"ready":false}}]"#,
                r#"IPv4 [{"name":"b","port":81,"protocol":"TCP"}] [{"addresses":["10.0.0.3"],"conditions":{"ready":true}}]"#,
                r#"IPv6 [{"name":"","port":80,"protocol":"TCP"}] [{"addresses":["fd00::1"],"conditions":{"ready":true}}]"#,
            ]
        );
        assert_eq!(groups(&json!({})), []);
    }
}
