//! Sizes of the stored objects by namespace and by consumer, so that the store can tell who fills the state. Counted
//! along with each change; neither stored nor replicated.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use imbl::OrdMap;
use objects::{IndexedMeta, Key, Owner, Resource};

use crate::Stored;

/// The objects of one resource in one namespace that have the same controller, or that have none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Consumer {
    /// The resource of the objects.
    pub resource: Resource,
    /// The namespace of the objects; empty for cluster-scoped ones.
    pub namespace: Arc<str>,
    /// The controller of the objects.
    pub controller: Option<Owner>,
}

/// How much of the state a [`Consumer`] takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Consumption {
    /// The number of objects.
    pub count: u64,
    /// The size of all objects, as [`State::bytes`](crate::State::bytes) counts it.
    pub bytes: u64,
    /// The number of pods in the phase `Pending`.
    pub pending_count: u64,
    /// The size of the pending pods.
    pub pending_bytes: u64,
}

/// The totals of all consumers and namespaces that have objects.
#[derive(Clone, Default)]
pub(crate) struct Consumers {
    by_id: OrdMap<u64, (Arc<Consumer>, Consumption)>,
    bytes_by_namespace: OrdMap<Arc<str>, u64>,
}

impl Consumers {
    /// Counts an object that takes `bytes`.
    pub fn add(&mut self, stored: &Stored, bytes: u64) {
        let key = &stored.key;
        *self.bytes_by_namespace.entry(Arc::clone(&key.namespace)).or_default() += bytes;
        let (_, used) = self.by_id.entry(consumer_id(key, stored.meta())).or_insert_with(|| {
            let consumer = Consumer {
                resource: key.resource.clone(),
                namespace: Arc::clone(&key.namespace),
                controller: stored.meta().controller().cloned(),
            };
            (Arc::new(consumer), Consumption::default())
        });
        used.count += 1;
        used.bytes += bytes;
        if is_pending_pod(stored) {
            used.pending_count += 1;
            used.pending_bytes += bytes;
        }
    }

    /// Takes back [`Consumers::add`].
    pub fn subtract(&mut self, stored: &Stored, bytes: u64) {
        if let Some(left) = self.bytes_by_namespace.get_mut(&stored.key.namespace) {
            *left -= bytes;
            if *left == 0 {
                self.bytes_by_namespace.remove(&stored.key.namespace);
            }
        }
        let id = consumer_id(&stored.key, stored.meta());
        let Some((_, used)) = self.by_id.get_mut(&id) else { return };
        used.count -= 1;
        used.bytes -= bytes;
        if is_pending_pod(stored) {
            used.pending_count -= 1;
            used.pending_bytes -= bytes;
        }
        if used.count == 0 {
            self.by_id.remove(&id);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Consumer, Consumption)> {
        self.by_id.values().map(|(consumer, used)| (&**consumer, *used))
    }

    pub fn get(&self, key: &Key, meta: &IndexedMeta) -> Option<(&Consumer, Consumption)> {
        self.by_id.get(&consumer_id(key, meta)).map(|(consumer, used)| (&**consumer, *used))
    }

    pub fn bytes_in(&self, namespace: &str) -> u64 {
        self.bytes_by_namespace.get(namespace).copied().unwrap_or(0)
    }
}

/// A hash that stands for an object's consumer, so that a lookup allocates nothing. Two consumers with the same hash
/// would merely be counted as one.
fn consumer_id(key: &Key, meta: &IndexedMeta) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&key.resource, &key.namespace, meta.controller().map(|owner| &owner.uid)).hash(&mut hasher);
    hasher.finish()
}

fn is_pending_pod(stored: &Stored) -> bool {
    stored.key.resource.as_str() == "pods" && stored.meta().field("status.phase") == "Pending"
}
