//! The clock, the other machines and the rest of the master, as this crate uses them. Tests replace them.

use futures::future::BoxFuture;
use jiff::Timestamp;
use maintenance_model::orders::Ask;
use maintenance_model::stop;
use objects::{Key, Status};
use plan_model::Drain;
use serde_json::Value;
use state::{Stored, Token};

/// The services that every master needs to start an operation. The caller sets the deadlines of asks.
pub trait Environment: Send + Sync + 'static {
    /// The wall clock.
    fn now(&self) -> Timestamp;

    /// The names of all masters.
    fn master_names(&self) -> Vec<String>;

    /// Asks all masters for their status. Returns the name of the leader, and the facts without volumes.
    fn survey_masters(&self) -> BoxFuture<'_, Result<(String, stop::Cluster), String>>;

    /// Asks a master for its report.
    fn ask_master<'a>(&'a self, name: &'a str, ask: &'a Ask) -> BoxFuture<'a, Result<Value, Status>>;

    /// Asks the agent of a node for its report.
    fn ask_agent<'a>(&'a self, node: &'a Stored, ask: &'a Ask) -> BoxFuture<'a, Result<Value, Status>>;

    /// Whether any master that answers has the package with this digest.
    fn has_package<'a>(&'a self, sha256: &'a str) -> BoxFuture<'a, bool>;

    /// Runs `barque plan --drain` for a node.
    fn plan_drain<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<Drain, String>>;
}

/// The services that only the leader needs.
pub trait LeaderEnvironment: Send + Sync + 'static {
    /// The masters as the leader sees them. One counts as current only if it has answered after this call began.
    fn observe_masters(&self) -> BoxFuture<'_, Result<Masters, String>>;

    /// Moves or evicts a pod, with the admission and the budgets that a client's eviction has.
    fn evict<'a>(&'a self, token: Token, pod: &'a Key, uid: &'a str) -> BoxFuture<'a, Result<(), Status>>;

    /// Passes leadership to the master of this name. That ends the tenure.
    fn transfer_leadership<'a>(&'a self, successor: &'a str) -> BoxFuture<'a, Result<(), String>>;

    /// Backs up the state on this master.
    fn back_up(&self) -> BoxFuture<'_, Result<(), String>>;
}

/// The masters, as the leader sees them.
#[derive(Debug, Clone, Default)]
pub struct Masters {
    /// The facts for the decision to stop a machine, without volumes.
    pub cluster: stop::Cluster,
    /// The other masters that had the leader's state digest in the last comparison.
    pub agreeing: Vec<String>,
}
