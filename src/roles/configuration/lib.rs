//! The configuration of nodes, and what masters share with them: files, and checks of values.
//!
//! The doc comments of the files' keys are the text of `docs/reference/configuration.md`. Not here: the master's file
//! (`master::config`), flags and environment variables (`commands`).

mod error;
mod files;
pub mod first_start;
pub mod maintenance;
mod node_file;
mod pressure_file;

pub use error::Error;
pub use files::{NODE_DIR, parse, read, read_token, write};
pub use node_file::{
    DeviceFile, FailoverFile, NodeFile, PodNetwork, ReplicasFile, ReservedFile, ShutdownFile, backend,
};
pub use pressure_file::{AmountFile, EvictionFile, ImageCleanupFile};
