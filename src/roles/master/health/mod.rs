//! The facts that `barque status` and monitoring judge a cluster by: their collection and their metrics.

mod former_masters;
mod lag;
mod largest_consumer;
mod metrics;
mod monitor;
mod node_clocks;
mod operation;
mod saved_keys;
mod workloads;

pub(crate) use former_masters::FormerMasters;
pub(crate) use largest_consumer::largest_consumer;
pub(crate) use metrics::{backup_store_exposition, exposition, volume_exposition};
pub(crate) use monitor::Monitor;
pub(crate) use operation::maintenance_facts;
pub use saved_keys::record_saved_keys;
pub(crate) use workloads::WorkloadMonitor;
