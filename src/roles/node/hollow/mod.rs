//! Hollow nodes: many simulated nodes in one process, for capacity tests of a cluster.
//!
//! Each runs the agent's pod logic (`agent::run_hollow`) on the simulated container runtime, with its own certificate
//! and its own connection to the API. They use no files, ports or threads of their own.

mod checks;
mod error;
mod fleet;
mod options;

pub use error::Error;
pub use fleet::{Cluster, Fleet};
pub use options::Options;
