//! Deletion of namespaces: deletes all objects of a namespace that is being deleted, and then its finalizer.
//!
//! As upstream's `controller/namespace/deletion`. No object is created meanwhile, because each creation requires that
//! its namespace is not being deleted. Pods are deleted first, so that none runs without the policies that apply to it
//! (CVE-2024-7598).

mod aggregated;
mod report;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource, kind};
use registry::{Draft, value_of};
use state::{Event, EventKind, Revision, State, Stored, Term};
use tokio::sync::Semaphore;

use crate::extensions::custom_resources::{CustomResources, crds};
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::writes::{delete_all, has_undeleted};
use crate::pods::in_namespace;
use crate::{Context, Error};
use aggregated::api_services;
use report::Remaining;

/// The finalizer of this controller in `spec.finalizers`.
const FINALIZER: &str = "kubernetes";
/// Delay before objects are deleted again that changed during their deletion.
const RETRY: Duration = Duration::from_millis(100);
/// Delay after failures, and while aggregated API servers keep objects, as there is no notification when that changes.
const FAILED_RETRY: Duration = Duration::from_secs(5);
/// Keys for which requests to aggregated API servers are made at the same time. Fewer than the runner syncs at the same
/// time, so that the pods of other namespaces are deleted while servers do not respond.
const REQUESTING_MAX: usize = 2;

/// The controller.
pub(crate) struct Namespaces {
    context: Context,
    custom_resources: CustomResources,
    requesting: Semaphore,
}

impl Namespaces {
    pub fn new(context: Context) -> Self {
        Self { context, custom_resources: CustomResources::default(), requesting: Semaphore::new(REQUESTING_MAX) }
    }

    async fn update_condition(&self, key: &Key) -> Result<Requeue, Error> {
        let Ok(_requesting) = self.requesting.try_acquire() else { return Ok(Requeue::After(RETRY)) };
        aggregated::update_condition(&self.context, key).await
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(stored) = state.get(key).filter(|namespace| namespace.meta().deleting) else {
            return Ok(Requeue::Never);
        };
        let failures = delete_all(&self.context.store, self.due(&state, &key.name)).await?;
        // Objects of aggregated API servers may protect pods, too. The deletion of the last pod queues the namespace
        // again.
        let pods_are_gone = in_namespace(&self.context.store.current(), &key.name).next().is_none();
        let mut remaining = if pods_are_gone {
            let Ok(_requesting) = self.requesting.try_acquire() else { return Ok(Requeue::After(RETRY)) };
            aggregated::delete_content(&self.context, stored).await?
        } else {
            Remaining::default()
        };
        let is_aggregated = !remaining.is_nothing();
        let state = self.context.store.current();
        let left = self.due(&state, &key.name);
        let Some(stored) = state.get(key).filter(|now| now.meta().uid == stored.meta().uid) else {
            return Ok(Requeue::Never);
        };
        for object in &left {
            remaining.count(&object.key.resource, 1, object.meta().finalizers.iter().map(|finalizer| &**finalizer));
        }
        let has_failed = !failures.is_empty();
        // Objects that could not be deleted may be gone by now.
        if !left.is_empty() {
            remaining.failures.extend(failures);
        }
        let is_empty = pods_are_gone && remaining.is_nothing();
        let mut draft = Draft::new();
        let now = base::clock::now();
        draft.edit(stored, |value| {
            remaining.report(&mut value["status"], now);
            if is_empty && let Some(list) = value["spec"]["finalizers"].as_array_mut() {
                // The namespace is deleted with its last finalizer.
                list.retain(|finalizer| finalizer != FINALIZER);
            }
        })?;
        draft.commit(&self.context.store).await?;
        Ok(if has_undeleted(&left) && !has_failed {
            Requeue::After(RETRY)
        } else if is_aggregated || has_failed {
            Requeue::After(FAILED_RETRY)
        } else {
            Requeue::Never
        })
    }

    /// The objects of a namespace to delete now: its pods, and once the last of them is gone all others.
    fn due(&self, state: &State, namespace: &str) -> Vec<Arc<Stored>> {
        let pods: Vec<Arc<Stored>> = in_namespace(state, namespace).cloned().collect();
        if pods.is_empty() { self.content(state, namespace) } else { pods }
    }

    /// All objects of a namespace.
    fn content(&self, state: &State, namespace: &str) -> Vec<Arc<Stored>> {
        let namespaced = kind::all().iter().filter(|kind| kind.namespaced).map(|kind| kind.resource());
        let custom_resources = self.custom_resources.of(state);
        let custom = custom_resources.iter().filter(|one| one.namespaced).map(|one| one.resource.clone());
        let mut resources: Vec<Resource> = namespaced.chain(custom).collect();
        resources.sort();
        resources.dedup();
        resources.iter().flat_map(|resource| state.list_in(resource, namespace)).cloned().collect()
    }
}

impl Controller for Namespaces {
    fn name(&self) -> &'static str {
        "namespace-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        let mut resources: Vec<Resource> =
            kind::all().iter().filter(|kind| kind.namespaced).map(|kind| kind.resource()).collect();
        resources.extend([resource(), crds(), api_services()]);
        resources.sort();
        resources.dedup();
        resources
    }

    fn dynamic_resources(&self, state: &State) -> Vec<(Resource, Revision)> {
        self.custom_resources.watched(state)
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        let mut keys = deleting(state);
        keys.extend(keys_of(state.list(&api_services())));
        keys
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        if key.namespace.is_empty() && key.resource == api_services() {
            // Namespaces may wait for a server that is available again, or whose APIService was deleted.
            let mut keys = deleting(state);
            keys.push(key.clone());
            return keys;
        }
        if !is_relevant(event) {
            return Vec::new();
        }
        let name = if key.resource == resource() { &key.name } else { &key.namespace };
        let key = Key::new(resource(), "", name);
        state.get(&key).filter(|namespace| namespace.meta().deleting).map(|_| key).into_iter().collect()
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        if key.resource == api_services() { self.update_condition(key).boxed() } else { self.reconcile(key).boxed() }
    }
}

/// The keys of the namespaces that are being deleted.
fn deleting(state: &State) -> Vec<Key> {
    keys_of(state.find(&resource(), "", Term::Deleting))
}

/// Whether a change may allow the deletion of a namespace to progress. Changes of its status do not, as this controller
/// makes them itself; nor do changes of objects that are kept by finalizers.
fn is_relevant(event: &Event) -> bool {
    let (now, Some(before)) = (&event.current, &event.previous) else { return true };
    let deletion = |stored: &Stored| (stored.meta().deleting, stored.meta().finalizers.clone());
    let spec = |stored: &Stored| value_of(stored).map(|value| value["spec"].clone()).ok();
    event.kind == EventKind::Deleted
        || deletion(before) != deletion(now)
        || event.key().resource.as_str() == "namespaces" && spec(before) != spec(now)
}

fn resource() -> Resource {
    "namespaces".into()
}
