//! The states of lists that are being read in pages, so that later pages need not undo the history again.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use objects::Resource;
use state::{Revision, State};
use tokio::time::Instant;

/// Most states that are kept. Each keeps the objects in memory that were replaced since.
const STATES_MAX: usize = 16;
/// How long a state is kept after a page, at least; at most twice as long.
const LIFE: Duration = Duration::from_secs(10);

/// A cache: any master can still serve any page from its history.
#[derive(Default)]
pub struct PagedStates(Arc<Mutex<Kept>>);

#[derive(Default)]
struct Kept {
    /// Least recently used first, with the time of expiry.
    states: VecDeque<(Resource, State, Instant)>,
    /// Whether a task runs that removes expired states.
    expiring: bool,
}

impl PagedStates {
    /// The state of a resource at a revision, if it is kept.
    pub fn get(&self, resource: &Resource, revision: Revision) -> Option<State> {
        let kept = lock(&self.0);
        let found = kept.states.iter().find(|(of, state, _)| of == resource && state.revision() == revision);
        found.map(|(_, state, _)| state.clone())
    }

    /// Keeps a state for the next page.
    pub fn keep(&self, resource: Resource, state: State) {
        let mut kept = lock(&self.0);
        kept.states.retain(|(of, known, _)| *of != resource || known.revision() != state.revision());
        if kept.states.len() == STATES_MAX {
            kept.states.pop_front();
        }
        kept.states.push_back((resource, state, Instant::now() + LIFE));
        if !std::mem::replace(&mut kept.expiring, true) {
            tokio::spawn(expire(Arc::clone(&self.0)));
        }
    }
}

/// Removes expired states until none is left.
async fn expire(kept: Arc<Mutex<Kept>>) {
    loop {
        tokio::time::sleep(LIFE).await;
        let (mut guard, now) = (lock(&kept), Instant::now());
        guard.states.retain(|(_, _, expiry)| *expiry > now);
        if guard.states.is_empty() {
            guard.expiring = false;
            return;
        }
    }
}

fn lock(kept: &Mutex<Kept>) -> MutexGuard<'_, Kept> {
    kept.lock().unwrap_or_else(PoisonError::into_inner)
}
