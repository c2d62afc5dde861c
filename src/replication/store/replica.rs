//! This master's copy of the state, and the notification of its watchers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use state::{Event, Revision, State};
use tokio::sync::watch;

use crate::subscriptions::Subscriptions;

/// This master's copy of the state. Consensus publishes into it; the store reads from it.
///
/// Publishing never waits for a reader: watchers are only told which revisions concern them, and read at their own
/// pace.
pub struct Replica {
    state: RwLock<Arc<State>>,
    all: watch::Sender<Revision>,
    subscriptions: Mutex<Subscriptions>,
}

impl Replica {
    /// A copy that starts at `state`.
    pub fn new(state: State) -> Arc<Self> {
        let (all, _) = watch::channel(state.revision());
        Arc::new(Self { state: RwLock::new(Arc::new(state)), all, subscriptions: Mutex::default() })
    }

    /// The present state; a cheap copy.
    pub fn current(&self) -> State {
        State::clone(&self.shared())
    }

    /// The present state, without a copy.
    pub fn shared(&self) -> Arc<State> {
        Arc::clone(&self.state.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Publishes a newer state. Call only after it is written to the disk's log, in order.
    pub fn publish(&self, state: State, events: &[Arc<Event>]) {
        let revision = state.revision();
        let _old = self.swap(state);
        self.subscriptions().notify(events);
        self.all.send_replace(revision);
    }

    /// Publishes a state that does not follow from the last one by events, because a snapshot was installed. Wakes
    /// every watcher.
    pub fn replace(&self, state: State) {
        let revision = state.revision();
        let old = self.swap(state);
        self.subscriptions().notify_all(old.revision());
        self.all.send_replace(revision);
    }

    /// Returns the old state, so that it is freed outside of the lock.
    fn swap(&self, state: State) -> Arc<State> {
        let state = Arc::new(state);
        std::mem::replace(&mut *self.state.write().unwrap_or_else(PoisonError::into_inner), state)
    }

    /// The newest revision that is published and of which every watcher has been notified.
    pub(crate) fn notified(&self) -> Revision {
        *self.all.borrow()
    }

    /// Wakes at every publication.
    pub fn changes(&self) -> watch::Receiver<Revision> {
        self.all.subscribe()
    }

    /// The watches of this replica.
    pub(crate) fn subscriptions(&self) -> MutexGuard<'_, Subscriptions> {
        self.subscriptions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
