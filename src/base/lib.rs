//! Basics that all other crates use: clock, randomness, back-off, shutdown, supervised tasks, deadlines, telemetry,
//! metrics, a limit on log lines, parsing and encoding of URLs, a relay between connections, atomic writes of files,
//! free ports, host name resolution, the list of mounts, the state of a process, the differences between operating
//! systems, and the seam for a simulator.
//!
//! It knows nothing about the domain: code that knows what a pod, a master or a revision is belongs to a higher crate.

pub mod backoff;
mod blocking;
#[cfg(unix)]
pub mod claims;
pub mod clock;
pub mod deadline;
mod error;
pub mod files;
pub mod host;
pub mod keyed_metrics;
pub mod listen;
pub mod log_limit;
pub mod metrics;
#[cfg(unix)]
pub mod mountinfo;
pub mod percent;
pub mod platform;
#[cfg(unix)]
pub mod ports;
pub mod process;
mod query;
pub mod random;
mod relay;
pub mod resolve;
pub mod shutdown;
pub mod task;
pub mod telemetry;

pub use backoff::Backoff;
pub use blocking::{Blocker, BlockingTask, DedicatedThread, blocking, spawn_blocking};
pub use deadline::{Elapsed, within};
pub use error::Error;
pub use log_limit::LogLimit;
pub use query::Query;
pub use relay::relay;
pub use shutdown::{Shutdown, Stopping};
pub use task::{Ending, Task, TaskGroup};
