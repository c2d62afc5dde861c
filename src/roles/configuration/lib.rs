//! The configuration of masters and nodes: their files, the checks of their values, and the join token.
//!
//! The doc comments of the files' keys are the text of `docs/configuration.md`. Not here: flags and environment variables
//! (`barque`).

mod error;
mod files;
pub mod first_start;
mod join_token;
mod log_file;
mod master_file;
mod node_file;
mod pressure_file;

pub use error::Error;
pub use files::{read, read_token, write};
pub use join_token::Invitation;
pub use log_file::LogFile;
pub use master_file::{AuditFile, AuditMode, BackupsFile, JoinFile, MasterFile, PortFile, TimersFile};
pub use node_file::{FailoverFile, NodeFile, PodNetwork, ReservedFile, RuntimeChoice, ShutdownFile};
pub use pressure_file::{AmountFile, EvictionFile, ImageCleanupFile};
