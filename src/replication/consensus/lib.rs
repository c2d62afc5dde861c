//! The replicated log of all masters: openraft with its storage, its network and the proposer of the store. The only
//! user of openraft.
//!
//! - `quorum`: whether enough masters answer, in words.
//! - `raft_storage`: log, vote, state machine and snapshots, as openraft asks for them.
//! - `formats`: the bytes of Raft's records and messages.
//! - `leadership`: elections, the tenure of a leader, transfer of leadership.
//! - `membership`: learners, voters and their addresses.
//! - `levels`: which masters know the next level of the cluster.
//! - `announcement`: what each master has to know before the leader goes on.
//! - `proposer`: writes and linearizable reads of the store, on any master.
//! - `network`: connections between masters over mutual TLS.
//! - `replacement`: dead masters whose place another one of their name takes.
//! - `removal`: masters that leave for good, and are refused from then on.
//! - `rollback`: masters whose disk went back in time.
//! - `integrity`: masters whose data is damaged, and their repair.
//! - `search`: masters that have moved, all at once.
//! - `recovery`: goes on with a cluster from the state of one master.
//! - `backup`: the file of a backup.
//! - `inspect`: the records on disk, as the simulator reads them.
//! - `cluster_identity`: makes the copy of a cluster a cluster of its own.
//!
//! Decisions are pure functions (when to hold an election, what to batch, which learners to promote); the loops around
//! them only wait and call. All of it also runs in the simulator (`docs/internals/simulator.md`), so it reaches sockets
//! only through `transport`, threads only through `base`, and the time only through tokio and `base`.
#![allow(clippy::result_large_err, reason = "openraft's errors are that large, and its traits return them")]

mod announcement;
pub mod backup;
mod cluster_identity;
mod codec;
mod consensus;
mod counters;
mod error;
mod formats;
pub mod inspect;
mod integrity;
mod leadership;
mod levels;
mod membership;
mod network;
mod options;
mod proposer;
mod quorum;
mod raft_storage;
mod recent_syncs;
mod recovery;
mod removal;
mod replacement;
mod rollback;
mod search;
mod serving;
mod status;
mod types;

#[cfg(test)]
mod tests;

pub use cluster_identity::assign_to_cluster;
pub use consensus::Consensus;
pub use error::Error;
pub use integrity::{Applicant, Clearance, Denial, LastKnown, RepairOptions, Salvage};
pub use leadership::Leadership;
pub use leadership::api_address::Announcing;
pub use network::tls::{TlsDialer, TlsListener, answers};
pub use network::transport;
pub use options::{Limits, Options, Timers};
pub use recovery::Remains;
pub use status::{MemberStatus, Role, Status};
pub use types::Member;
