//! Finds the workloads that an event concerns, without reading the others of their namespace.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use objects::{Key, Resource};
use state::{Event, EventKind, State};

use crate::Error;
use crate::framework::controller_refs::{ControllerRefs, selector_of};
use crate::framework::runner::{Requeue, keys_of, versions};
use crate::framework::selector_index::SelectorIndex;

const QUOTAS: &str = "resourcequotas";
const SERVICE_ACCOUNTS: &str = "serviceaccounts";

/// A controller's index of the owners of one kind.
pub(crate) struct OwnerIndex {
    refs: &'static ControllerRefs,
    selectors: SelectorIndex,
    /// Owners whose last sync failed or had pods refused, and those that are being synced and may yet have.
    waiting: Mutex<BTreeSet<Key>>,
}

impl OwnerIndex {
    pub fn new(refs: &'static ControllerRefs) -> Self {
        Self { refs, selectors: SelectorIndex::new(selector_of), waiting: Mutex::default() }
    }

    /// What a controller that creates pods watches: the owners, their pods, and the quotas and service accounts that
    /// owners of refused pods wait for.
    pub fn watched_with_pods(&self) -> Vec<Resource> {
        vec![self.refs.resource(), self.refs.managed.into(), QUOTAS.into(), SERVICE_ACCOUNTS.into()]
    }

    /// Indexes all owners, and returns their keys.
    pub fn all_keys(&self, state: &State) -> Vec<Key> {
        let owners: Vec<_> = state.list(&self.refs.resource()).collect();
        self.selectors.reset(owners.iter().copied());
        keys_of(owners)
    }

    /// The owners that a change of an owner, a managed object, a quota or a service account may concern.
    pub fn keys_for_event(&self, event: &Event) -> Vec<Key> {
        let key = event.key();
        match key.resource.as_str() {
            resource if resource == self.refs.owners => {
                if changes_spec(event) {
                    self.selectors.update(event);
                }
                vec![key.clone()]
            }
            // Pods are refused until their service account exists.
            SERVICE_ACCOUNTS if event.kind == EventKind::Created => self.waiting_in(&key.namespace),
            SERVICE_ACCOUNTS => Vec::new(),
            QUOTAS => {
                let waiting = self.waiting_in(&key.namespace);
                if !waiting.is_empty() && admission::quota::may_admit_more(event) { waiting } else { Vec::new() }
            }
            _ => {
                // The owners before and after the change: one may have released the object, and another adopted it.
                let mut keys: Vec<Key> = versions(event).filter_map(|one| self.refs.controller_key(one)).collect();
                if event.current.meta().controller().is_none() {
                    keys.extend(self.selectors.selecting(&event.current));
                }
                keys
            }
        }
    }

    /// Runs the sync of an owner, and remembers whether it may wait for a quota or a service account.
    pub async fn track(&self, key: &Key, sync: impl Future<Output = Result<Requeue, Error>>) -> Result<Requeue, Error> {
        self.waiting().insert(key.clone());
        let outcome = sync.await;
        if !matches!(outcome, Err(_) | Ok(Requeue::Refused(_))) {
            self.waiting().remove(key);
        }
        outcome
    }

    fn waiting_in(&self, namespace: &str) -> Vec<Key> {
        let (waiting, first) = (self.waiting(), Key::new(self.refs.resource(), namespace, ""));
        waiting.range(first..).take_while(|key| &*key.namespace == namespace).cloned().collect()
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeSet<Key>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether an event creates or deletes an object, or may change its spec.
pub(crate) fn changes_spec(event: &Event) -> bool {
    let now = event.current.meta();
    let before = event.previous.as_ref().filter(|_| event.kind == EventKind::Updated).map(|before| before.meta());
    before.is_none_or(|before| before.uid != now.uid || before.generation != now.generation || now.generation == 0)
}
