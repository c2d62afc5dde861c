//! Builds the inputs of [`maintenance_model::stop::decide`], for the leader and for commands. Pure.

mod masters;
mod volumes;
mod workloads;

pub use masters::{from_leader, from_observation};
pub use volumes::volume;
pub use workloads::workloads;
