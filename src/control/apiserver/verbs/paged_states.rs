//! The states of lists that are being read in pages, so that later pages need not undo the history again.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use objects::Resource;
use state::{Revision, State};
use store::Store;
use tokio::time::Instant;

/// Most states that are kept.
const STATES_MAX: usize = 16;
/// How long a state is kept after a page.
const LIFE: Duration = Duration::from_secs(10);
/// How often expired states are removed.
const EXPIRE_EVERY: Duration = Duration::from_millis(250);

/// A cache: any master can still serve any page from its history.
pub struct PagedStates {
    store: Store,
    kept: Arc<Mutex<Kept>>,
}

#[derive(Default)]
struct Kept {
    /// Least recently used first, with the time of expiry.
    states: VecDeque<(Resource, State, Instant)>,
    /// Whether a task runs that removes expired states.
    expiring: bool,
}

impl PagedStates {
    /// An empty cache.
    pub fn new(store: Store) -> Self {
        Self { store, kept: Arc::default() }
    }

    /// The state of a resource at a revision, if it is kept.
    pub fn get(&self, resource: &Resource, revision: Revision) -> Option<State> {
        let kept = lock(&self.kept);
        let found = kept.states.iter().find(|(of, state, _)| of == resource && state.revision() == revision);
        found.map(|(_, state, _)| state.clone())
    }

    /// Keeps a state for the next page.
    pub fn keep(&self, resource: Resource, state: &State) {
        let mut kept = lock(&self.kept);
        kept.states.retain(|(of, known, _)| *of != resource || known.revision() != state.revision());
        if kept.states.len() == STATES_MAX {
            kept.states.pop_front();
        }
        kept.states.push_back((resource, state.objects_only(), Instant::now() + LIFE));
        if !std::mem::replace(&mut kept.expiring, true) {
            tokio::spawn(expire(self.store.clone(), Arc::clone(&self.kept)));
        }
    }
}

/// Removes expired states until none is left. A state also expires when its revision is compacted: until then the
/// history keeps the replaced objects in memory anyway.
async fn expire(store: Store, kept: Arc<Mutex<Kept>>) {
    loop {
        tokio::time::sleep(EXPIRE_EVERY).await;
        let compacted = store.shared().compacted();
        let (mut guard, now) = (lock(&kept), Instant::now());
        guard.states.retain(|(_, state, expiry)| *expiry > now && state.revision() >= compacted);
        if guard.states.is_empty() {
            guard.expiring = false;
            return;
        }
    }
}

fn lock(kept: &Mutex<Kept>) -> MutexGuard<'_, Kept> {
    kept.lock().unwrap_or_else(PoisonError::into_inner)
}
