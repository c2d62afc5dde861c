//! openraft's storage interfaces: the log and the vote, the state machine and snapshots, all kept by the crate
//! `database`.

pub mod durability;
pub mod log_store;
pub mod snapshot;
pub mod snapshot_file;
pub mod snapshot_policy;
pub mod snapshot_receiver;
pub mod state_machine;
pub mod writer;
