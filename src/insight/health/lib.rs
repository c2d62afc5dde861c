//! What is wrong with a cluster, for `barque status`, the metrics and notifications.
//!
//! [`survey`] asks the masters, and is the only I/O. [`observation`] decodes their answers into [`facts`], and [`findings`]
//! judges them.

pub mod capacity;
pub mod facts;
pub mod finding;
pub mod findings;
pub mod maintenance;
pub mod observation;
#[cfg(any(test, feature = "testing"))]
pub mod samples;
pub mod stop_facts;
pub mod survey;
