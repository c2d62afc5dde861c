//! Finds autoscalers that have the same target or select the same pods.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use k8s_openapi::api::autoscaling::v2::CrossVersionObjectReference;
use objects::selector::Labels;
use objects::{Key, Resource};
use state::Stored;

use crate::framework::selector_index::SelectorIndex;

/// The target and the selector of each autoscaler, as of its last evaluation.
pub(super) struct Rivals {
    selectors: SelectorIndex,
    targets: Mutex<Targets>,
}

#[derive(Default)]
struct Targets {
    by_autoscaler: HashMap<Key, Key>,
    autoscalers: HashMap<Key, BTreeSet<Key>>,
}

impl Rivals {
    pub fn new() -> Self {
        Self { selectors: SelectorIndex::new(|_| None), targets: Mutex::default() }
    }

    /// Forgets all autoscalers.
    pub fn clear(&self) {
        self.selectors.reset([]);
        *self.lock() = Targets::default();
    }

    /// Records the target of an autoscaler, and the selector of its pods.
    pub fn set(&self, key: &Key, reference: &CrossVersionObjectReference, selector: Option<Labels>) {
        let group =
            reference.api_version.as_deref().and_then(|text| text.split_once('/')).map_or("", |(group, _)| group);
        let target = Key::new(Resource::new(group, &reference.kind), &key.namespace, &reference.name);
        self.selectors.set(key, selector);
        let mut targets = self.lock();
        targets.remove(key);
        targets.autoscalers.entry(target.clone()).or_default().insert(key.clone());
        targets.by_autoscaler.insert(key.clone(), target);
    }

    /// Forgets an autoscaler that is gone or has no target.
    pub fn remove(&self, key: &Key) {
        self.selectors.set(key, None);
        self.lock().remove(key);
    }

    /// The names of the other autoscalers that have its target or select one of these pods, in order.
    pub fn of(&self, key: &Key, pods: &[Arc<Stored>]) -> Vec<String> {
        let mut found = {
            let targets = self.lock();
            targets
                .by_autoscaler
                .get(key)
                .and_then(|target| targets.autoscalers.get(target))
                .cloned()
                .unwrap_or_default()
        };
        for alike in pods.chunk_by(|left, right| left.meta().labels == right.meta().labels) {
            found.extend(self.selectors.selecting(&alike[0]));
        }
        found.iter().filter(|other| *other != key).map(|other| other.name.to_string()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Targets> {
        self.targets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Targets {
    fn remove(&mut self, key: &Key) {
        if let Some(target) = self.by_autoscaler.remove(key)
            && self.autoscalers.get_mut(&target).is_some_and(|keys| keys.remove(key) && keys.is_empty())
        {
            self.autoscalers.remove(&target);
        }
    }
}
