//! `barque init` and `barque join`: make this machine a member of a cluster.
//!
//! Both check everything first. Then, for each role, they found or join in this process, write the configuration file and
//! start the unit. Every step is skipped if its result exists, so a repeated command completes an interrupted one, and a
//! refused join leaves neither a configuration file nor a service behind.

pub(crate) mod address;
mod config_files;
pub mod init;
mod installation;
pub mod join;
mod name;
mod proxy_file;
mod ranges;
mod steps;
mod summary;

use crate::Error;

/// A refusal before the first change.
fn refused(reason: impl std::fmt::Display) -> Error {
    Error::Machine(format!("{reason}. Nothing was changed"))
}
