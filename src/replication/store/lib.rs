//! The store of the cluster's state: get, list, watch and transact. All other crates reach the state through it.
//!
//! Reads come from this master's own copy ([`Replica`]); a linearizable read first asks the leader how far that copy
//! must be. Writes go to an implementation of [`Proposer`], the only way to the replicated log.

pub mod error;
pub mod fenced;
mod filter;
pub mod heartbeat_interval;
mod limit;
pub mod liveness;
pub mod proposer;
pub mod replica;
mod sandbox;
mod sealing;
mod size;
mod subscriptions;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod usage;
mod watch;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod watch_tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use state::{Change, Committed, Origin, Precondition, RequestId, Revision, State, Transaction};
use tokio::time::Instant;

pub use error::Error;
pub use fenced::FencedStore;
pub use filter::{Filter, Property};
pub use heartbeat_interval::HeartbeatInterval;
pub use limit::{STATE_BYTES_MAX, Shares};
pub use liveness::{Liveness, NodeHeartbeat, RouterHistory, RouterProbes};
pub use proposer::Proposer;
pub use replica::Replica;
pub use sandbox::sandbox;
pub use size::{BATCH_BYTES, OBJECT_BYTES_MAX, check_size, check_system_object};
pub use usage::{UsageRequest, UsageResponse};
pub use watch::Watch;

/// How long a transaction or read may take where the caller has no deadline of its own: longer than any failover.
pub const DEADLINE: Duration = Duration::from_secs(10);

/// Access to the state on one master. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    replica: Arc<Replica>,
    proposer: Arc<dyn Proposer>,
    bytes_max: Arc<AtomicU64>,
    /// Size limit of the state while disks are nearly full, in bytes; [`u64::MAX`] while they are not.
    disk_pressure_max: Arc<AtomicU64>,
    allowance: Arc<limit::Allowance>,
}

impl Store {
    /// A store that reads from `replica` and writes through `proposer`; its state may hold [`STATE_BYTES_MAX`].
    pub fn new(replica: Arc<Replica>, proposer: Arc<dyn Proposer>) -> Self {
        Self {
            replica,
            proposer,
            bytes_max: Arc::new(AtomicU64::new(STATE_BYTES_MAX)),
            disk_pressure_max: Arc::new(AtomicU64::new(u64::MAX)),
            allowance: Arc::default(),
        }
    }

    /// The same store with a size limit of its own, in bytes as [`State::bytes`] counts them.
    #[must_use]
    pub fn limited_to(self, bytes_max: u64) -> Self {
        Self { bytes_max: Arc::new(AtomicU64::new(bytes_max)), allowance: Arc::default(), ..self }
    }

    /// Changes the size limit of this store and all its clones.
    pub fn set_bytes_max(&self, bytes_max: u64) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// How many bytes the state may hold for writes through this store.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max.load(Ordering::Relaxed)
    }

    /// Sets another, lower size limit for all clones of this store, because the disks of the masters are nearly full;
    /// `None` lifts it again.
    pub fn limit_for_disk_pressure(&self, bytes: Option<u64>) {
        self.disk_pressure_max.store(bytes.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Whether a limit of [`Self::limit_for_disk_pressure`] is in force.
    pub fn has_disk_pressure(&self) -> bool {
        self.disk_pressure_max.load(Ordering::Relaxed) != u64::MAX
    }

    /// Checks the size limits of the state and of the disks.
    fn check_room(&self, state: &State, transaction: &Transaction) -> Result<Option<limit::Charge>, Error> {
        let bytes_max = self.bytes_max();
        let disk_pressure_max = self.disk_pressure_max.load(Ordering::Relaxed);
        if state.bytes() <= bytes_max.min(disk_pressure_max) {
            self.allowance.renew();
        }
        let charge = limit::check(state, transaction, bytes_max, &self.allowance)?;
        if disk_pressure_max == u64::MAX {
            return Ok(charge);
        }
        Ok(limit::check_under_disk_pressure(state, transaction, disk_pressure_max, &self.allowance)?.or(charge))
    }

    /// This master's copy of the state, which may be behind the leader's. For loops that are woken by changes anyway.
    pub fn current(&self) -> State {
        self.replica.current()
    }

    /// As [`Self::current`], for hot paths: one reference count instead of a copy.
    pub fn shared(&self) -> Arc<State> {
        self.replica.shared()
    }

    /// A linearizable read: a copy that holds every write acknowledged before this call, by any master.
    ///
    /// # Errors
    /// [`Error::Unavailable`] without a quorum, or when the deadline passes first.
    pub async fn fresh(&self, deadline: Instant) -> Result<State, Error> {
        self.proposer.read_barrier(deadline).await?;
        Ok(self.replica.current())
    }

    /// A copy at `revision` or later; waits for it.
    ///
    /// # Errors
    /// [`Error::Future`] when this master has not got there by the deadline.
    pub async fn not_older_than(&self, revision: Revision, deadline: Instant) -> Result<State, Error> {
        let mut changes = self.replica.changes();
        loop {
            let state = self.replica.current();
            if state.revision() >= revision {
                return Ok(state);
            }
            let changed = tokio::time::timeout_at(deadline, changes.changed()).await;
            if !matches!(changed, Ok(Ok(()))) {
                return Err(Error::Future { asked: revision, have: state.revision() });
            }
        }
    }

    /// Changes of one resource after `from`, in order and without a gap.
    pub fn watch(&self, resource: impl Into<objects::Resource>, from: Revision) -> Watch {
        self.watch_filtered(resource, Filter::default(), from)
    }

    /// As [`Self::watch`], but only changes of objects that match `filter` before or after the change. Other changes
    /// neither wake the watch nor are read by it.
    pub fn watch_filtered(&self, resource: impl Into<objects::Resource>, filter: Filter, from: Revision) -> Watch {
        Watch::new(Arc::clone(&self.replica), resource.into(), filter, from)
    }

    /// Wakes at every change of the state. The value is the revision; the start of a tenure wakes too.
    pub fn changes(&self) -> tokio::sync::watch::Receiver<Revision> {
        self.replica.changes()
    }

    /// A transaction with a new request id and the present time.
    fn prepare(origin: Origin, preconditions: Vec<Precondition>, changes: Vec<Change>) -> Transaction {
        Transaction {
            id: RequestId(base::random::u128()),
            origin,
            at_ms: u64::try_from(base::clock::millis()).unwrap_or(0),
            preconditions,
            changes,
        }
    }

    /// Checks the size limits of a transaction and of its objects.
    fn check_sizes(&self, transaction: &Transaction) -> Result<(), Error> {
        size::check_objects(transaction, || self.current())?;
        check_size(transaction)
    }

    /// Applies all of `changes`, or none. Secrets are sealed before they leave this master.
    ///
    /// After a change of leader it is sent again under the same request id until `deadline`, so that the outcome is
    /// known whenever there is time to learn it.
    ///
    /// # Errors
    /// [`Error::Refused`] when a precondition does not hold; [`Error::Unavailable`] when certainly nothing was written;
    /// [`Error::Unknown`] when the deadline passed after the transaction was sent: it may still be applied;
    /// [`Error::TooLarge`]; one for which [`Error::is_full`] holds when there is no room for the growth.
    pub async fn transact(
        &self,
        origin: Origin,
        preconditions: Vec<Precondition>,
        changes: Vec<Change>,
        deadline: Instant,
    ) -> Result<Committed, Error> {
        if changes.iter().any(sealing::is_due) {
            return sealing::transact(self, origin, preconditions, changes, deadline).await;
        }
        self.propose(origin, preconditions, changes, deadline).await
    }

    async fn propose(
        &self,
        origin: Origin,
        preconditions: Vec<Precondition>,
        changes: Vec<Change>,
        deadline: Instant,
    ) -> Result<Committed, Error> {
        let transaction = Self::prepare(origin, preconditions, changes);
        self.check_sizes(&transaction)?;
        let room = self.check_room(&self.shared(), &transaction);
        let charge = match room {
            Ok(charge) => charge,
            // Room may have been made through another master; and a create of what exists must fail for that reason,
            // not for the limit.
            Err(_) => self.check(&transaction, deadline).await?,
        };
        let committed = self.proposer.propose(transaction, deadline).await?;
        if let Some(charge) = charge {
            self.allowance.spend(&charge);
        }
        Ok(committed)
    }

    /// A dry run: whether [`Self::transact`] would succeed now. Changes nothing.
    ///
    /// # Errors
    /// As [`Self::transact`].
    pub async fn dry_run(
        &self,
        origin: Origin,
        preconditions: Vec<Precondition>,
        changes: Vec<Change>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let transaction = Self::prepare(origin, preconditions, changes);
        self.check_sizes(&transaction)?;
        self.check(&transaction, deadline).await.map(drop)
    }

    /// Checks a transaction against the newest state.
    async fn check(&self, transaction: &Transaction, deadline: Instant) -> Result<Option<limit::Charge>, Error> {
        let state = self.fresh(deadline).await?;
        transaction.preconditions.iter().try_for_each(|precondition| state.check(precondition))?;
        self.check_room(&state, transaction)
    }

    /// Reports a node's heartbeat to the leader, and returns the nodes whose routers its agent is to probe.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when no leader received it: the agent should try another master.
    pub async fn heartbeat(&self, heartbeat: NodeHeartbeat, deadline: Instant) -> Result<Vec<String>, Error> {
        self.proposer.heartbeat(heartbeat, deadline).await
    }

    /// Sends a report or a lookup to the leader's [`usage::UsageTable`]. A leader of a release without that table drops
    /// reports, and its responses are empty.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when no leader could be reached by the deadline.
    pub async fn usage(&self, request: UsageRequest, deadline: Instant) -> Result<UsageResponse, Error> {
        self.proposer.usage(request, deadline).await
    }
}
