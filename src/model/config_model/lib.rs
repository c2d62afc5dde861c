//! The settings that both flags and configuration files have. Pure.
//!
//! The files are defined in `configuration` and `master::config`.

mod log_file;
mod runtime_choice;

pub use log_file::LogFile;
pub use runtime_choice::RuntimeChoice;
