//! A proposer for tests: it has no log and no peers, and applies each transaction at once.
//!
//! Behind the feature `testing`, which only `dev-dependencies` enable.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use state::{Applied, Change, Command, Committed, Origin, State, Token, Transaction};
use tokio::time::Instant;

use crate::proposer::BoxFuture;
use crate::{Error, Liveness, NodeHeartbeat, Proposer, Replica, Store, UsageRequest, UsageResponse};

/// Checks a proposed transaction against the state before it.
type Inspector = fn(&State, &Transaction);

/// A write that is made just before the next proposal.
type Interleaved = Box<dyn FnOnce(&DirectProposer) + Send>;

/// Applies each transaction to its replica directly. Can be made to fail, and to let another write come first.
pub struct DirectProposer {
    /// The copy that is written to.
    pub replica: Arc<Replica>,
    /// Node heartbeats.
    pub liveness: Arc<Liveness>,
    index: Mutex<u64>,
    failure: Mutex<Option<Error>>,
    interleaved: Mutex<Option<Interleaved>>,
    inspector: Mutex<Option<Inspector>>,
    panics: AtomicUsize,
}

impl DirectProposer {
    /// A store over an empty state in which nothing is sealed, and its proposer.
    pub fn start() -> (Store, Arc<Self>) {
        Self::start_with(State::default())
    }

    /// A store over this state, and its proposer.
    pub fn start_with(state: State) -> (Store, Arc<Self>) {
        let replica = Replica::new(state);
        let direct = Arc::new(Self {
            replica: Arc::clone(&replica),
            liveness: Arc::default(),
            index: Mutex::default(),
            failure: Mutex::default(),
            interleaved: Mutex::default(),
            inspector: Mutex::default(),
            panics: AtomicUsize::default(),
        });
        (Store::new(replica, Arc::clone(&direct) as Arc<dyn Proposer>), direct)
    }

    /// Applies a command as the next entry of the log.
    ///
    /// # Panics
    /// When the state does not take it.
    pub fn apply(&self, command: &Command) -> Applied {
        let mut index = lock(&self.index);
        *index += 1;
        let mut state = self.replica.current();
        let applied = state.apply(*index, command).expect("the command applies");
        self.replica.publish(state, &applied.events);
        applied
    }

    /// Begins the tenure of a master; returns its fencing token.
    pub fn lead(&self, master: u64) -> Token {
        self.apply(&Command::Lead { master, incarnation: u128::from(master) });
        self.replica.current().tenure().expect("a tenure").token
    }

    /// Applies changes as a client, without preconditions.
    ///
    /// # Panics
    /// When the state refuses them.
    pub fn write(&self, changes: Vec<Change>) -> Committed {
        let origin = Origin::Client("test".into());
        let transaction = Store::prepare(origin, Vec::new(), changes);
        crate::check_size(&transaction).expect("not too large");
        self.transact(transaction).expect("nothing was demanded")
    }

    /// From now on every proposal, read and heartbeat fails like this; none does with `None`.
    pub fn fail(&self, failure: Option<Error>) {
        *lock(&self.failure) = failure;
    }

    /// Runs another write just before the next proposal: after the proposing code has read, and before it writes.
    pub fn before_next_proposal(&self, write: impl FnOnce(&Self) + Send + 'static) {
        *lock(&self.interleaved) = Some(Box::new(write));
    }

    /// From now on `inspector` sees every transaction before it is applied.
    pub fn inspect(&self, inspector: Inspector) {
        *lock(&self.inspector) = Some(inspector);
    }

    /// How often the inspector has panicked.
    pub fn panics(&self) -> usize {
        self.panics.load(Ordering::Relaxed)
    }

    fn transact(&self, transaction: Transaction) -> Result<Committed, Error> {
        let applied = self.apply(&Command::Transact(vec![transaction]));
        Ok(applied.answers.into_iter().next().expect("one answer")?)
    }

    fn failing(&self) -> Result<(), Error> {
        lock(&self.failure).clone().map_or(Ok(()), Err)
    }
}

impl Proposer for DirectProposer {
    fn propose(&self, transaction: Transaction, _: Instant) -> BoxFuture<'_, Result<Committed, Error>> {
        let outcome = self.failing().and_then(|()| {
            let interleaved = lock(&self.interleaved).take();
            if let Some(write) = interleaved {
                write(self);
            }
            let inspector = *lock(&self.inspector);
            if let Some(inspector) = inspector {
                // The proposing task may be one that is restarted after a panic.
                let state = self.replica.current();
                let inspected = catch_unwind(AssertUnwindSafe(|| inspector(&state, &transaction)));
                self.panics.fetch_add(usize::from(inspected.is_err()), Ordering::Relaxed);
            }
            self.transact(transaction)
        });
        Box::pin(async move { outcome })
    }

    fn read_barrier(&self, _: Instant) -> BoxFuture<'_, Result<(), Error>> {
        let outcome = self.failing();
        Box::pin(async move { outcome })
    }

    fn heartbeat(&self, heartbeat: NodeHeartbeat, _: Instant) -> BoxFuture<'_, Result<Vec<String>, Error>> {
        let outcome = self.failing().map(|()| self.liveness.record(heartbeat));
        Box::pin(async move { outcome })
    }

    fn usage(&self, request: UsageRequest, _: Instant) -> BoxFuture<'_, Result<UsageResponse, Error>> {
        let outcome = self.failing().map(|()| self.liveness.usage().handle(request));
        Box::pin(async move { outcome })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A test that panicked has failed already; the others have proposers of their own.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
