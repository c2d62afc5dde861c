//! ServiceCIDRs: create the default one, add the cluster's IPv6 range to it, and delete none while addresses of it are in
//! use.
//!
//! As upstream's `controller/servicecidrs` and `controlplane/controller/defaultservicecidr`.

use std::net::IpAddr;

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::allocation::{ADDRESSES, AddressRange, DEFAULT_RANGE, RANGES};
use objects::{Key, Resource, conditions};
use registry::Draft;
use serde_json::{Value, json};
use state::{Event, EventKind, State, Stored};

use crate::framework::finalizers;
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::writes::{kind_named, map_at};
use crate::{Context, Error};

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
const IN_USE: &str =
    "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR";

/// The controller.
pub(crate) struct ServiceCidrs {
    context: Context,
}

impl ServiceCidrs {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (state, now) = (self.context.store.current(), base::clock::now());
        let mut draft = Draft::new();
        let own: Vec<String> =
            self.context.options.network.service_ranges().iter().map(AddressRange::to_string).collect();
        match state.get(key) {
            None if &*key.name == DEFAULT_RANGE => {
                let made = json!({"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
                    "metadata": {"name": DEFAULT_RANGE, "finalizers": [FINALIZER]}, "spec": {"cidrs": own}});
                draft
                    .create(&self.context.registry, &state, kind_named("networking.k8s.io/v1", "ServiceCIDR")?, made)
                    .await?;
            }
            None => {}
            Some(stored) if !stored.meta().deleting => {
                let ready = json!({"type": "Ready", "status": "True", "reason": "", "message": "Kubernetes Service CIDR is ready"});
                draft.edit(stored, |value| {
                    conditions::set(map_at(value, "status"), ready, now);
                    // The cluster had IPv4 addresses only when it was created.
                    if &*key.name == DEFAULT_RANGE && value["spec"]["cidrs"] == json!(own[..1]) {
                        value["spec"]["cidrs"] = json!(own);
                    }
                    finalizers::add(value, FINALIZER);
                })?;
            }
            Some(stored) if in_use(&state, stored)? => {
                let ending = json!({"type": "Ready", "status": "False", "reason": "Terminating", "message": IN_USE});
                draft.edit(stored, |value| conditions::set(map_at(value, "status"), ending, now))?;
            }
            Some(stored) => {
                // The object is deleted with its last finalizer. A new address requires that its ServiceCIDR is not
                // being deleted.
                draft.edit(stored, |value| finalizers::remove(value, FINALIZER))?;
            }
        }
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }
}

fn ranges_of(stored: &Stored) -> Result<Vec<AddressRange>, Error> {
    let value = stored.typed::<Value>()?;
    let cidrs = value["spec"]["cidrs"].as_array().into_iter().flatten().filter_map(Value::as_str);
    Ok(cidrs.filter_map(|text| text.parse().ok()).collect())
}

/// Whether an allocated address lies in this ServiceCIDR and in no other that is not being deleted.
fn in_use(state: &State, deleted: &Stored) -> Result<bool, Error> {
    let own = ranges_of(deleted)?;
    let mut others = Vec::new();
    for other in state.list(&RANGES.into()).filter(|other| other.key != deleted.key && !other.meta().deleting) {
        others.extend(ranges_of(other)?);
    }
    let within = |ranges: &[AddressRange], address: IpAddr| ranges.iter().any(|range| range.contains(address));
    let mut addresses = state.list(&ADDRESSES.into()).filter_map(|record| record.key.name.parse().ok());
    Ok(addresses.any(|address| within(&own, address) && !within(&others, address)))
}

impl Controller for ServiceCidrs {
    fn name(&self) -> &'static str {
        "service-cidr-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![RANGES.into(), ADDRESSES.into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        let mut keys = keys_of(state.list(&RANGES.into()));
        keys.push(Key::new(RANGES, "", DEFAULT_RANGE));
        keys.dedup();
        keys
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let deleting = state.list(&RANGES.into()).filter(|one| one.meta().deleting).map(|one| one.key.clone());
        match event.key().resource.as_str() {
            RANGES => deleting.chain([event.key().clone()]).collect(),
            _ if event.kind == EventKind::Deleted => deleting.collect(),
            _ => Vec::new(),
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
