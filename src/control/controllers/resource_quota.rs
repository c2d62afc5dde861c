//! ResourceQuotas: recalculate the usage of a namespace when objects are deleted, terminate or request less.
//!
//! As upstream's `controller/resourcequota`. Additional usage is charged in the transaction that causes it
//! (`admission::quota`); the recalculated usage is written only if nothing was charged meanwhile, so that no charge is
//! lost.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use admission::quota::{Recalculation, Tally};
use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use objects::{Key, Resource, kind};
use registry::value_of;
use serde_json::Value;
use state::{Event, EventKind, Revision, State};

use crate::extensions::custom_resources::{CustomResources, crds};
use crate::framework::reads;
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::watches::Cursor;
use crate::framework::writes::update_status;
use crate::{Context, Error};

const QUOTAS: &str = "resourcequotas";

/// The controller.
pub(crate) struct ResourceQuotas {
    context: Context,
    custom_resources: CustomResources,
    tallies: Mutex<Tallies>,
}

/// The usage of all quotas that were counted.
#[derive(Default)]
struct Tallies {
    cursor: Cursor,
    /// By namespace and name.
    all: HashMap<Arc<str>, HashMap<Arc<str>, Tally>>,
}

impl Tallies {
    /// Records an event of a watch.
    fn observe(&mut self, event: &Event) {
        if self.cursor.pass(event) {
            self.apply(event);
        }
    }

    fn apply(&mut self, event: &Event) {
        let near = self.all.get_mut(&event.key().namespace).into_iter().flat_map(HashMap::values_mut);
        near.for_each(|tally| tally.apply(event));
    }

    /// Applies the unread events of these resources up to `state`, which must be the current one.
    fn catch_up(&mut self, state: &State, resources: &[Resource]) {
        for resource in resources {
            match self.cursor.unread(state, resource) {
                Some(events) => events.iter().for_each(|event| self.apply(event)),
                None => self.discard(resource),
            }
        }
    }

    /// Drops the tallies that count a resource, so that the next sync of their quotas counts again.
    fn discard(&mut self, resource: &Resource) {
        self.all.retain(|_, near| {
            near.retain(|_, tally| tally.resources().all(|counted| counted != resource));
            !near.is_empty()
        });
    }

    fn get(&self, key: &Key) -> Option<&Tally> {
        self.all.get(&key.namespace)?.get(&key.name)
    }

    /// The status of a quota in the current state; `None` when it has to be counted first.
    fn status(&mut self, state: &State, key: &Key, quota: &Value, now: Timestamp) -> Option<Recalculation> {
        let resources: Vec<Resource> = self.get(key)?.resources().cloned().collect();
        self.catch_up(state, &resources);
        self.get(key).filter(|tally| tally.is_valid_for(quota)).map(|tally| tally.status(state, now))
    }

    /// Adds a tally that was counted at an earlier revision than that of the current state, unless the events since
    /// then are compacted.
    fn insert(&mut self, state: &State, key: &Key, mut tally: Tally, counted: Revision) {
        let resources: Vec<Resource> = tally.resources().cloned().collect();
        self.catch_up(state, &resources);
        for resource in &resources {
            let Some(events) = state.events_after(resource, counted) else { return };
            events.for_each(|event| tally.apply(event));
        }
        self.all.entry(Arc::clone(&key.namespace)).or_default().insert(Arc::clone(&key.name), tally);
    }

    fn remove(&mut self, key: &Key) {
        if self.all.get_mut(&key.namespace).is_some_and(|near| near.remove(&key.name).is_some() && near.is_empty()) {
            self.all.remove(&key.namespace);
        }
    }
}

impl ResourceQuotas {
    pub fn new(context: Context) -> Self {
        Self { context, custom_resources: CustomResources::default(), tallies: Mutex::default() }
    }

    fn tallies(&self) -> MutexGuard<'_, Tallies> {
        self.tallies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (store, state, now) = (&self.context.store, self.context.store.current(), base::clock::now());
        let Some(stored) = state.get(key).filter(|quota| !quota.meta().deleting) else {
            self.tallies().remove(key);
            return Ok(Requeue::Never);
        };
        let quota = value_of(stored)?;
        let counted = self.tallies().status(&state, key, &quota, now);
        let Some(counted) = counted else {
            let namespace = Arc::clone(&key.namespace);
            let tally = reads::scan(state.clone(), move |state| Tally::count(state, &namespace, &quota)).await;
            self.tallies().insert(&store.current(), key, tally, state.revision());
            return Ok(Requeue::Now);
        };
        update_status(store, stored, &quota, counted.status).await?;
        let wait = counted.again_at.map(|at| at.duration_since(now).unsigned_abs());
        // At that time itself the usage is still counted.
        Ok(wait.map_or(Requeue::Never, |wait| Requeue::After(wait + std::time::Duration::from_millis(1))))
    }
}

impl Controller for ResourceQuotas {
    fn name(&self) -> &'static str {
        "resourcequota-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        // Events are never counted, and there are many.
        let counted = kind::stored().filter(|kind| kind.namespaced && kind.kind != "Event");
        counted.map(|kind| kind.resource()).chain([crds()]).collect()
    }

    fn dynamic_resources(&self, state: &State) -> Vec<(Resource, Revision)> {
        self.custom_resources.watched(state)
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        *self.tallies() = Tallies { cursor: Cursor::at(state), all: HashMap::new() };
        keys_of(state.list(&QUOTAS.into()))
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let (key, mut tallies) = (event.key(), self.tallies());
        tallies.observe(event);
        if key.resource.as_str() == QUOTAS && event.kind == EventKind::Deleted {
            tallies.remove(key);
        }
        let quotas = || keys_of(state.list_in(&QUOTAS.into(), &key.namespace));
        if key.resource.as_str() == QUOTAS && event.kind == EventKind::Created {
            // Other quotas may count it.
            return quotas();
        }
        if !key.namespace.is_empty() && admission::quota::needs_recalculation(event) { quotas() } else { Vec::new() }
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

#[cfg(test)]
mod tests {
    use objects::Object;
    use serde_json::json;
    use state::{Change, Command};
    use store::testing::DirectProposer;

    use super::*;

    #[tokio::test]
    async fn incrementally_tracked_quota_usage_equals_a_recount() {
        let (store, direct) = DirectProposer::start();
        let (key, kind) = (Key::new(QUOTAS, "d", "q"), kind::by_kind("v1", "Pod").unwrap());
        let quota = json!({"spec": {"hard": {"pods": "9", "count/pods": "9", "requests.cpu": "9"}}});
        let now: Timestamp = "2026-01-01T00:00:20Z".parse().unwrap();
        let (mut tallies, mut roll) = (Tallies::default(), crate::tests::dice(5));
        let mut counted = store.current();
        for round in 0..400 {
            let pod = Key::new("pods", ["d", "d", "other"][roll(3) as usize], &format!("p{}", roll(4)));
            let (cpu, phase) = (1 + roll(3), ["Pending", "Running", "Succeeded"][roll(3) as usize]);
            let mut value = json!({"apiVersion": "v1", "kind": "Pod", "status": {"phase": phase},
                "metadata": {"name": &*pod.name, "namespace": &*pod.namespace, "uid": "u", "generation": cpu},
                "spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": format!("{cpu}00m")}}}]}});
            if roll(4) == 0 {
                value["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
                value["metadata"]["deletionGracePeriodSeconds"] = json!([10, 30][roll(2) as usize]);
            }
            let object = Arc::new(Object::new(kind, &value).unwrap());
            let before = store.current().revision();
            let deletes = roll(4) == 0 && store.current().get(&pod).is_some();
            direct.write(vec![if deletes { Change::Delete { key: pod } } else { Change::Put { key: pod, object } }]);
            let state = store.current();
            let deliver = |tallies: &mut Tallies| {
                state.events_after(&kind.resource(), before).unwrap().for_each(|event| tallies.observe(event));
            };
            // The watch delivers the event before or after the sync.
            let is_early = roll(2) == 0;
            if is_early {
                deliver(&mut tallies);
            }
            if round % 100 == 0 {
                tallies.insert(&state, &key, Tally::count(&counted, "d", &quota), counted.revision());
                counted = state.clone();
            }
            let expected = Tally::count(&state, "d", &quota).status(&state, now);
            assert_eq!(tallies.status(&state, &key, &quota, now), Some(expected), "round {round}");
            if !is_early {
                deliver(&mut tallies);
            }
        }
    }

    #[tokio::test]
    async fn a_quota_is_counted_again_if_unread_events_were_compacted() {
        let (store, direct) = DirectProposer::start();
        let (key, quota) = (Key::new(QUOTAS, "d", "q"), json!({"spec": {"hard": {"pods": "9"}}}));
        let (mut tallies, now, empty) = (Tallies::default(), base::clock::now(), store.current());
        tallies.insert(&empty, &key, Tally::count(&empty, "d", &quota), empty.revision());
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "d", "uid": "u"},
            "spec": {"containers": [{"name": "c"}]}});
        let object = Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &pod).unwrap());
        direct.write(vec![Change::Put { key: Key::new("pods", "d", "p"), object }]);
        direct.apply(&Command::Compact { until: store.current().revision() });
        let state = store.current();
        assert_eq!(tallies.status(&state, &key, &quota, now), None);
        tallies.insert(&state, &key, Tally::count(&state, "d", &quota), state.revision());
        assert_eq!(tallies.status(&state, &key, &quota, now).unwrap().status["used"]["pods"], "1");
    }
}
