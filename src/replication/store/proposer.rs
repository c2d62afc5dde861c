//! Interface between the store and consensus. Declared here and implemented by `consensus`, so that users of the store
//! need to know nothing about Raft.

use std::future::Future;
use std::pin::Pin;

use state::{Committed, Transaction};
use tokio::time::Instant;

use crate::{Error, NodeHeartbeat, UsageRequest, UsageResponse};

/// A boxed future, because the trait is used as an object.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Proposes transactions to the leader and asks it for read indexes, from any master.
pub trait Proposer: Send + Sync + 'static {
    /// Proposes a transaction and waits until it is applied on the leader **and on this master**, so that a client
    /// reads its own writes here.
    ///
    /// Dropping the future does not withdraw the transaction.
    ///
    /// # Errors
    /// [`Error::Refused`], [`Error::Unavailable`] (certainly not applied), [`Error::Unknown`], [`Error::TooLarge`].
    fn propose(&self, transaction: Transaction, deadline: Instant) -> BoxFuture<'_, Result<Committed, Error>>;

    /// Returns once this master has applied everything that any master acknowledged before the call.
    ///
    /// # Errors
    /// [`Error::Unavailable`] without a quorum, or when the deadline passes.
    fn read_barrier(&self, deadline: Instant) -> BoxFuture<'_, Result<(), Error>>;

    /// Reports a node's heartbeat to the leader's [`crate::Liveness`], and returns the nodes to probe.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when no leader could be reached by the deadline.
    fn heartbeat(&self, heartbeat: NodeHeartbeat, deadline: Instant) -> BoxFuture<'_, Result<Vec<String>, Error>>;

    /// See [`crate::Store::usage`].
    ///
    /// # Errors
    /// [`Error::Unavailable`] when no leader could be reached by the deadline.
    fn usage(&self, request: UsageRequest, deadline: Instant) -> BoxFuture<'_, Result<UsageResponse, Error>>;
}
