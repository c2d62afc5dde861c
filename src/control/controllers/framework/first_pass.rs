//! Keeps the controllers' first pass out of the way of new work.
//!
//! In its *first pass* a controller lists all of its keys and reconciles each once. Few of them need work, but the dozens
//! of controllers of a new leader would occupy every thread, and delay each step of a request or a binding. So they take
//! turns, and a turn begins once the scheduler has handled the current state. Keys that have changed need no turn, nor
//! do the controllers of node failures.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{CompactSort, Key};
use state::{Revision, State};
use store::FencedStore;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::time::{Instant, timeout};

/// The longest time for which a turn waits for the scheduler.
pub(crate) const SCHEDULER_WAIT_MAX: Duration = Duration::from_millis(100);

/// The newest revision that the scheduler has handled; `None` before its first plan.
pub type SchedulerProgress = watch::Receiver<Option<Revision>>;

/// The turns of all controllers of one tenure.
pub(crate) struct FirstPass {
    store: FencedStore,
    scheduler: Option<SchedulerProgress>,
    ordinary: TurnQueue,
    urgent: TurnQueue,
}

/// Controllers that wait for a turn, in the order of their arrival. The value is the time until which their turns begin
/// without waiting for the scheduler.
type TurnQueue = Arc<Mutex<Instant>>;

/// The right to work on a first pass, until this value is dropped.
pub(crate) struct Turn {
    _lock: OwnedMutexGuard<Instant>,
}

impl FirstPass {
    pub fn new(store: FencedStore, scheduler: Option<SchedulerProgress>) -> Self {
        let queue = || Arc::new(Mutex::new(Instant::now()));
        Self { store, scheduler, ordinary: queue(), urgent: queue() }
    }

    /// Waits for a turn.
    pub async fn turn(&self) -> Turn {
        self.turn_in(&self.ordinary).await
    }

    /// Waits for a turn to list the keys of a controller that has events to handle, which it cannot do before that.
    /// Ordinary turns do not delay this one.
    pub async fn urgent_turn(&self) -> Turn {
        self.turn_in(&self.urgent).await
    }

    async fn turn_in(&self, queue: &TurnQueue) -> Turn {
        let mut skip_wait_until = Arc::clone(queue).lock_owned().await;
        let began = Instant::now();
        if began >= *skip_wait_until {
            self.wait_for_scheduler().await;
            // The first pass gets as much time as it has waited, so that a busy scheduler cannot starve it.
            *skip_wait_until = Instant::now() + began.elapsed();
        }
        Turn { _lock: skip_wait_until }
    }

    async fn wait_for_scheduler(&self) {
        let Some(mut progress) = self.scheduler.clone() else { return };
        let current = self.store.current().revision();
        let handled = progress.wait_for(|handled| *handled >= Some(current));
        // The turn also begins if the scheduler is slow, or has stopped.
        let _ = timeout(SCHEDULER_WAIT_MAX, handled).await;
    }
}

/// One controller's claim to a [`Turn`], for a loop that does other work while it waits.
pub(crate) struct Ticket<'a> {
    /// `None` for a controller that takes no turns.
    first_pass: Option<&'a FirstPass>,
    waiting: Option<BoxFuture<'a, Turn>>,
    turn: Option<Turn>,
}

impl<'a> Ticket<'a> {
    pub fn new(first_pass: Option<&'a FirstPass>) -> Self {
        Self { first_pass, waiting: None, turn: None }
    }

    pub fn lacks_turn(&self) -> bool {
        self.first_pass.is_some() && self.turn.is_none()
    }

    /// Waits for a turn. A cancelled call keeps its place in the queue, and so blocks the others once it is first: call
    /// this again soon, or call [`Ticket::withdraw`].
    pub async fn wait(&mut self) {
        let Some(first_pass) = self.first_pass else { return };
        let waiting = self.waiting.get_or_insert_with(|| first_pass.turn().boxed());
        self.turn = Some(waiting.await);
        self.waiting = None;
    }

    /// Ends the turn, if it has begun.
    pub fn end_turn(&mut self) {
        self.turn = None;
    }

    /// Ends the turn, or gives up the place in the queue.
    pub fn withdraw(&mut self) {
        self.waiting = None;
        self.turn = None;
    }
}

/// Orders the keys of a first pass. Work that the last leader has left undone is most likely at keys without an object,
/// and at the objects that changed last.
pub(crate) fn newest_first(mut keys: Vec<Key>, state: &State) -> Vec<Key> {
    keys.compact_sort_by_key(|key| Reverse(state.get(key).map_or(Revision(u64::MAX), |stored| stored.revision)));
    keys
}
