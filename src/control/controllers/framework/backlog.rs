//! Which controllers have work left: keys in their queue, or changes that they have not read yet.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use objects::Resource;
use state::{Revision, State};
use store::FencedStore;

/// The work that the controllers have left. Keys that wait for a time, or that have failed many times, do not count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backlog {
    /// The revision at which this holds.
    pub revision: Revision,
    /// Names of the controllers that have work left.
    pub busy: Vec<&'static str>,
}

/// What a controller has last reported.
#[derive(Debug, Clone)]
pub(crate) enum Activity {
    /// It is starting, or has keys to reconcile.
    Working,
    /// Its queue is empty, and it has read each of these resources up to a revision.
    Waiting(Vec<(Resource, Revision)>),
}

impl Activity {
    fn is_busy(&self, state: &State) -> bool {
        let has_unread = |(resource, read): &(Resource, Revision)| {
            // The position of a watch without events can be older than the history.
            state
                .events_after(resource, state.history_start(resource).max(*read))
                .is_some_and(|mut events| events.next().is_some())
        };
        match self {
            Self::Working => true,
            Self::Waiting(positions) => positions.iter().any(has_unread),
        }
    }
}

/// The activities of all controllers of one tenure.
pub(crate) struct Activities {
    store: FencedStore,
    /// With the names of the controllers, which need not be unique.
    all: Mutex<Vec<(&'static str, Activity)>>,
}

impl Activities {
    pub fn new(store: FencedStore) -> Arc<Self> {
        Arc::new(Self { store, all: Mutex::default() })
    }

    /// Adds a controller that is about to start.
    pub fn add(self: &Arc<Self>, name: &'static str) -> Reporter {
        let mut all = self.lock();
        all.push((name, Activity::Working));
        Reporter { activities: Arc::clone(self), index: all.len() - 1 }
    }

    pub fn backlog(&self) -> Backlog {
        let all = self.lock().clone();
        // Read second, so that it has all writes of the controllers that were waiting.
        let state = self.store.current();
        let busy = all.iter().filter(|(_, activity)| activity.is_busy(&state)).map(|(name, _)| *name).collect();
        Backlog { revision: state.revision(), busy }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(&'static str, Activity)>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Where one controller reports its activity.
#[derive(Clone)]
pub(crate) struct Reporter {
    activities: Arc<Activities>,
    index: usize,
}

impl Reporter {
    pub fn report(&self, activity: Activity) {
        self.activities.lock()[self.index].1 = activity;
    }
}
