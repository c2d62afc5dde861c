//! Carries out a machine's orders in rolling reboots and upgrades. It runs in the machine's master, or else in its agent.
//!
//! The decisions are in `maintenance_model::machine`. The process that begins an order is usually replaced during it, so
//! restarts and installations are *jobs*: they run in a transient unit of their own, and report through a file in `/run`.
//! The guard of a trial is such a job.

mod actions;
mod cleanup;
mod crash_loop;
mod facts;
mod files;
mod installed;
mod job;
mod maintainer;
mod options;
mod package_manager;
mod reboot_required;
mod stage;
mod stall;
mod system;
mod systemd;
#[cfg(test)]
mod tests;
mod trial_units;
mod unmanaged;
mod worker;

pub use cleanup::remove_all;
pub use crash_loop::handle_exit;
pub use job::run_job;
pub use maintainer::Maintainer;
pub use options::{CHECK_COMMAND, Cluster, EXIT_COMMAND, JOB_COMMAND, Options, Role, Settings};
pub use systemd::JOB_UNIT;
