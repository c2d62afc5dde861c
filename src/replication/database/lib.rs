//! Storage on disk: the Raft log, the vote, the rows of the state, and snapshot files. The only user of RocksDB.
//!
//! Keys and values are bytes: this crate knows neither Raft nor the state. Every call blocks, so async code calls it on
//! a thread of its own. There is one RocksDB instance, hence one write-ahead log and one order in which everything
//! becomes durable: a later write is never on disk without the earlier ones.

mod batch;
mod compaction;
mod copy;
mod corruption;
mod database;
mod error;
mod manifest;
mod owner;
mod paced;
mod raft_log;
mod rows;
pub mod snapshot;
mod wal;

#[cfg(test)]
mod tests;

pub use batch::{Batch, Durability, Table};
pub use compaction::CompactionSpace;
pub use copy::copy;
pub use database::{Closed, FORMAT, Storage};
pub use error::Error;
pub use owner::Owner;
pub use paced::PacedFile;
