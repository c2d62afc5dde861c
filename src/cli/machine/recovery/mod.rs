//! The commands that recover a cluster, and those for the masters' backup files that they start from.

pub mod backup_file;
pub mod rebuild;
pub mod restore;
pub mod site;
