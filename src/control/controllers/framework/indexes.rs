//! Reverse lookups that the state's own index cannot give, because they depend on the content of objects: the pods that
//! use a claim, the attachments of a node, and so on.
//!
//! Every lookup first reads the changes that the index has not seen, so it misses nothing that is still true.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource};
use state::{Event, EventKind, Revision, State, Stored};

use crate::Error;
use crate::framework::relations::{self, Relation};
use crate::framework::runner::{Controller, Requeue, versions};

/// Objects by their [`Relation`]s, shared by the controllers of a tenure.
///
/// It is a controller without keys, so that it follows the state and lookups have little to catch up on.
#[derive(Default)]
pub(crate) struct Indexes {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// The revision that the entries reflect; `None` before the first use.
    revision: Option<Revision>,
    /// Keys with the revisions that created their objects.
    entries: HashMap<Relation, BTreeSet<(Revision, Key)>>,
}

impl Indexes {
    /// Brings the index up to date. The first call reads all objects, and blocks every lookup meanwhile.
    pub fn update(&self, state: &State) {
        drop(self.current(state));
    }

    /// The objects that have a relation, oldest first. Objects that have changed since `state` may be missing or surplus.
    pub fn find<'a>(&self, state: &'a State, relation: &Relation) -> Vec<&'a Arc<Stored>> {
        self.oldest(state, relation, |count| count)
    }

    /// Whether any object has a relation, in `state` or a later one.
    pub fn any(&self, state: &State, relation: &Relation) -> bool {
        self.current(state).entries.contains_key(relation)
    }

    /// As [`Indexes::find`], but only as many as `limit` returns for the number of all such objects.
    pub fn oldest<'a>(
        &self,
        state: &'a State,
        relation: &Relation,
        limit: impl FnOnce(usize) -> usize,
    ) -> Vec<&'a Arc<Stored>> {
        let inner = self.current(state);
        let Some(entries) = inner.entries.get(relation) else { return Vec::new() };
        entries.iter().take(limit(entries.len())).filter_map(|(_, key)| state.get(key)).collect()
    }

    /// The index at the revision of `state` or a later one.
    fn current(&self, state: &State) -> MutexGuard<'_, Inner> {
        let mut inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        if inner.revision < Some(state.revision()) {
            // Without a revision meanwhile, so that the index is rebuilt after a panic.
            match inner.revision.take().filter(|known| *known >= state.compacted()) {
                Some(known) => inner.catch_up(state, known),
                None => inner.rebuild(state),
            }
            inner.revision = Some(state.revision());
        }
        inner
    }
}

impl Inner {
    fn rebuild(&mut self, state: &State) {
        self.entries.clear();
        for resource in relations::RESOURCES.iter() {
            state.list(resource).for_each(|stored| self.insert(stored));
        }
    }

    fn catch_up(&mut self, state: &State, known: Revision) {
        for resource in relations::RESOURCES.iter() {
            for event in state.events_after(resource, known).into_iter().flatten() {
                // A created object has no entries yet.
                if event.kind != EventKind::Created {
                    versions(event).last().into_iter().for_each(|before| self.remove(before));
                }
                if event.kind != EventKind::Deleted {
                    self.insert(&event.current);
                }
            }
        }
    }

    fn insert(&mut self, stored: &Stored) {
        for relation in relations::of(stored) {
            self.entries.entry(relation).or_default().insert((stored.created, stored.key.clone()));
        }
    }

    fn remove(&mut self, stored: &Stored) {
        for relation in relations::of(stored) {
            let entry = (stored.created, stored.key.clone());
            if self.entries.get_mut(&relation).is_some_and(|entries| entries.remove(&entry) && entries.is_empty()) {
                self.entries.remove(&relation);
            }
        }
    }
}

impl Controller for Indexes {
    fn name(&self) -> &'static str {
        "indexer"
    }

    fn resources(&self) -> Vec<Resource> {
        relations::RESOURCES.to_vec()
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        self.update(state);
        Vec::new()
    }

    fn keys_for_event(&self, _: &Event, state: &State) -> Vec<Key> {
        self.all_keys(state)
    }

    fn sync<'a>(&'a self, _: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        async { Ok(Requeue::Never) }.boxed()
    }
}

#[cfg(test)]
mod tests {
    use objects::{Object, kind};
    use serde_json::json;
    use state::Change;
    use store::testing::DirectProposer;

    use super::*;

    #[test]
    fn incrementally_updated_indexes_equal_rebuilt_ones() {
        let ((store, direct), mut dice) = (DirectProposer::start(), crate::tests::dice(7));
        let (followed, mut largest) = (Indexes::default(), 0);
        for _ in 0..300 {
            let key = Key::new("pods", "d", &format!("p{}", dice(8)));
            let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": format!("c{}", dice(3))}}]);
            let phase = if dice(2) == 0 { "Running" } else { "Failed" };
            let pod = json!({"apiVersion": "v1", "kind": "Pod",
                "metadata": {"name": &*key.name, "namespace": "d", "uid": "u"},
                "spec": {"containers": [], "volumes": if dice(3) == 0 { json!([]) } else { volumes }},
                "status": {"phase": phase}});
            let object = Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &pod).unwrap());
            let deletes = dice(3) == 0 && store.current().get(&key).is_some();
            direct.write(vec![if deletes { Change::Delete { key } } else { Change::Put { key, object } }]);
            if dice(4) == 0 {
                let (state, rebuilt) = (store.current(), Indexes::default());
                assert_eq!(followed.current(&state).entries, rebuilt.current(&state).entries);
                let claim = Key::new("persistentvolumeclaims", "d", "c0");
                largest = largest.max(followed.find(&state, &Relation::UsesClaim(claim)).len());
            }
        }
        assert!(largest > 1);
    }
}
