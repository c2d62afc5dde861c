//! This node in the cluster: its Node object, heartbeats and Lease.

mod annotations;
mod announcement;
mod authorities;
mod clone_signs;
mod device_resources;
mod epoch;
mod heartbeat;
mod lease;
mod registration;
mod revocations;
mod status;
mod usage_report;

pub use announcement::announce_restart;
pub use clone_signs::CloneSigns;
pub(crate) use epoch::save_epoch;
pub(crate) use heartbeat::send_heartbeats;
pub(crate) use lease::renew_lease;
pub(crate) use registration::keep_registered;
pub(crate) use revocations::until_revoked;
pub(crate) use status::{NodeFacts, version};
pub(crate) use usage_report::report_usage;
