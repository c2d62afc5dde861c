//! Sizes of the stored objects, in total and by resource: for the size limit of the state and for metrics. Counted
//! along with each change and recomputed from the rows of a snapshot; not replicated.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use objects::{IndexedMeta, Key, Object, Owner, Resource, kind};

use crate::consumers::{Consumer, Consumers, Consumption};
use crate::{Change, State, Stored};

/// Overhead of an object beside its content: its row, its names and its place in memory.
pub(crate) const PLACE_BYTES: u64 = 256;

/// How many labels and finalizers [`PLACE_BYTES`] covers.
const ENTRIES_INCLUDED: usize = 16;
/// Overhead of each further one. A short label takes five times its JSON in memory, with its index entry.
const ENTRY_BYTES: u64 = 32;

/// Sizes of the present objects.
#[derive(Clone, Default)]
pub(crate) struct Sizes {
    all: u64,
    /// Bytes and number of objects.
    by_resource: OrdMap<Resource, (u64, usize)>,
    consumers: Consumers,
}

impl Sizes {
    /// Adds the size of a stored object.
    pub fn add(&mut self, stored: &Stored) {
        let bytes = size(&stored.object);
        self.all += bytes;
        self.consumers.add(stored, bytes);
        let (total, count) = self.by_resource.entry(stored.key.resource.clone()).or_default();
        *total += bytes;
        *count += 1;
    }

    /// Subtracts the size of a removed object.
    pub fn subtract(&mut self, stored: &Stored) {
        let (bytes, resource) = (size(&stored.object), &stored.key.resource);
        self.all -= bytes;
        self.consumers.subtract(stored, bytes);
        if let Some((left, count)) = self.by_resource.get_mut(resource) {
            *left -= bytes;
            *count -= 1;
            // Resources come and go with their definitions.
            if *left == 0 {
                self.by_resource.remove(resource);
            }
        }
    }

    /// Bytes of all objects.
    pub fn all(&self) -> u64 {
        self.all
    }

    /// Bytes of each resource that has objects.
    pub fn by_resource(&self) -> impl Iterator<Item = (&Resource, u64)> {
        self.by_resource.iter().map(|(resource, (bytes, _))| (resource, *bytes))
    }

    /// Number of objects of a resource.
    pub fn count(&self, resource: &Resource) -> usize {
        self.by_resource.get(resource).map_or(0, |(_, count)| *count)
    }
}

impl State {
    /// The value of [`State::bytes`] after these changes.
    pub fn bytes_after(&self, changes: &[Change]) -> u64 {
        // Of several changes of one object the last one counts.
        let new: BTreeMap<&Key, u64> = changes.iter().map(|change| (change.key(), size_after(change))).collect();
        let old = new.keys().map(|key| self.get(key).map_or(0, |stored| size(&stored.object))).sum::<u64>();
        self.bytes() - old + new.values().sum::<u64>()
    }

    /// All consumers, in no particular order.
    pub fn consumers(&self) -> impl Iterator<Item = (&Consumer, Consumption)> {
        self.sizes().consumers.iter()
    }

    /// The consumer that an object with this key and metadata belongs to; `None` if it has no objects yet.
    pub fn consumer_of(&self, key: &Key, meta: &IndexedMeta) -> Option<(&Consumer, Consumption)> {
        self.sizes().consumers.get(key, meta)
    }

    /// Size of the objects in a namespace.
    pub fn bytes_in(&self, namespace: &str) -> u64 {
        self.sizes().consumers.bytes_in(namespace)
    }

    /// The built-in object that people edit to shrink a consumer: its controller, or the Deployment of that ReplicaSet.
    pub fn workload_of(&self, consumer: &Consumer) -> Option<&Arc<Stored>> {
        let find = |owner: &Owner| {
            let resource = kind::by_kind(&owner.api_version, &owner.kind)?.resource();
            self.get(&Key::new(resource, &consumer.namespace, &owner.name)).filter(|it| it.meta().uid == owner.uid)
        };
        let controller = find(consumer.controller.as_ref()?)?;
        let deployment = controller.meta().controller().filter(|owner| &*owner.kind == "Deployment");
        deployment.and_then(find).or(Some(controller))
    }
}

/// Size of an object.
fn size(object: &Object) -> u64 {
    let entries = (object.meta.labels.len() + object.meta.finalizers.len()).saturating_sub(ENTRIES_INCLUDED);
    object.size() as u64 + PLACE_BYTES + entries as u64 * ENTRY_BYTES
}

/// Size of the object after a change.
fn size_after(change: &Change) -> u64 {
    match change {
        Change::Put { object, .. } | Change::Rewrite { object, .. } => size(object),
        Change::Delete { .. } => 0,
    }
}
