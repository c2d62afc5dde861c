//! Storage on disk: the Raft log, the vote, the rows of the state, and snapshot files. The only user of RocksDB.
//!
//! Keys and values are bytes: this crate knows neither Raft nor the state. Every call blocks, so async code calls it on
//! a thread of its own. There is one RocksDB instance, hence one write-ahead log and one order in which everything
//! becomes durable: a later write is never on disk without the earlier ones.
//!
//! [`Storage`] stands on two traits, [`engine::Engine`] and [`files::Files`], which the simulator implements too.

mod batch;
mod claim;
mod closed;
mod corruption;
pub mod engine;
mod error;
pub mod files;
mod folder;
mod owner;
mod paced;
mod raft_log;
mod rocks;
mod rows;
mod scrub;
pub mod snapshot;
mod storage;

#[cfg(test)]
mod tests;

pub use batch::{Batch, Durability, Table};
pub use closed::Closed;
pub use corruption::Corruption;
pub use error::Error;
pub use owner::Owner;
pub use paced::PacedFile;
pub use rocks::copy::copy;
pub use rocks::limit_write_buffers;
pub use rocks::replace::{complete as complete_replacement, replace};
pub use scrub::Page;
pub use storage::{CompactionSpace, Storage};
