//! Failover leases, the one exception to failing static: pods that opted in are stopped when the agent cannot renew its
//! Lease, so that the leader may replace them on another node.
//!
//! With each renewal the agent promises: "these pods have stopped `stopped_after` after this write, unless I write
//! again". The leader counts that time from when it sees the write, and deletes the pods on the condition that the Lease
//! is unchanged. The agent keeps the promise by these rules:
//!
//! 1. A pod's permit is on disk before a write names the pod, and is enforced first when the agent starts.
//! 2. A permit counts from before the write was sent, and is extended only when that write was committed.
//! 3. An expired permit is extended or released only if a linearizable read, after the write, still finds the pod.
//! 4. A write that names pods is conditional on the Lease's revision, so a delayed one cannot follow a withdrawal.
//! 5. No supervisor restarts an agent that was told to stop, so it withdraws its promise or stops the pods.
//!
//! A renewal is a committed write and not a heartbeat, because a deposed leader still answers heartbeats. Nodes without
//! such pods write nothing more.

mod guard;
mod options;
mod permits;
mod renewal;
mod watchdog;

pub use guard::FailoverGuard;
pub(crate) use guard::try_uptime;
pub use options::{FailoverOptions, Supervisor};
pub(crate) use permits::is_requested;
pub(crate) use renewal::{Renewal, renewal_interval};
