//! Repair of the allocation records of Services (cluster IPs and node ports): deletes stale records and creates missing
//! ones.
//!
//! The API writes a Service and its records in one transaction, so that they differ only after a Service was deleted
//! otherwise (with its namespace, or by garbage collection) or a record by a user. As upstream's
//! `service/ipallocator/controller/repairip.go`.

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::allocation::{ADDRESSES, Holder, NODE_PORTS, ServiceResource, held, is_ours};
use objects::{Key, Resource};
use registry::{Draft, value_of};
use serde_json::Value;
use state::{Event, Precondition, State, Stored};

use super::services;
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::{Context, Error};

const COMPONENT: &str = "service-allocation-controller";

/// The controller.
pub(crate) struct AllocationRepair {
    context: Context,
}

impl AllocationRepair {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(stored) = state.get(key) else {
            return Ok(Requeue::Never);
        };
        let draft = match ServiceResource::of(key) {
            Some(resource) => free(&state, stored, resource)?,
            None => self.complete(&state, stored)?,
        };
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }

    /// Creates the missing records of a Service.
    fn complete(&self, state: &State, service: &Stored) -> Result<Draft, Error> {
        let (mut draft, me) = (Draft::new(), Holder::of(&service.key));
        for resource in held(&value_of(service)?) {
            match state.get(&resource.key()) {
                None => {
                    draft.require_unchanged(service);
                    draft.allow_split();
                    draft.record(resource.key(), resource.record(&me, &base::random::uid(), base::clock::now())?);
                }
                Some(record) if Holder::named_by(&value_of(record)?).as_ref() == Some(&me) => {}
                Some(_) => {
                    let (reason, what) = match resource {
                        ServiceResource::Address(address) => {
                            ("ClusterIPAlreadyAllocated", format!("Cluster IP {address}"))
                        }
                        ServiceResource::Port(port) => ("PortAlreadyAllocated", format!("Port {port}")),
                    };
                    let message = format!("{what} was assigned to multiple services; please recreate service");
                    self.context.record_event(COMPONENT, service, true, reason, message);
                }
            }
        }
        Ok(draft)
    }
}

/// Deletes a record whose Service is gone or has released the address or port.
fn free(state: &State, record: &Stored, resource: ServiceResource) -> Result<Draft, Error> {
    let mut draft = Draft::new();
    let holder = Holder::named_by(&value_of(record)?).filter(|_| is_ours(&record.key, record.meta()));
    let Some(holder) = holder else {
        // The record was created by a user or another controller.
        return Ok(draft);
    };
    match state.get(&holder.key()) {
        None => draft.require(Precondition::Absent(holder.key())),
        Some(service) if held(&value_of(service)?).contains(&resource) => return Ok(draft),
        Some(service) => draft.require_unchanged(service),
    }
    draft.forget(record);
    Ok(draft)
}

impl Controller for AllocationRepair {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        vec![services(), ADDRESSES.into(), NODE_PORTS.into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        keys_of(self.resources().iter().flat_map(|resource| state.list(resource)))
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        let (key, mut keys) = (event.key(), vec![event.key().clone()]);
        // Also the records that a Service had before the change, or the Service that a record had.
        let before = event.previous.as_ref().and_then(|previous| value_of(previous).ok()).unwrap_or(Value::Null);
        if key.resource == services() {
            keys.extend(held(&before).iter().map(ServiceResource::key));
        } else {
            keys.extend(Holder::named_by(&before).map(|holder| holder.key()));
        }
        keys
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
