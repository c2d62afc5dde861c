//! Node pressure: shortages of memory, disk space, inodes and process ids, their node conditions, the eviction of pods,
//! and the limits of pods' ephemeral storage.
//!
//! `monitor` is the loop. `readings` and `pod_storage` measure; `tracker`, `victims` and `storage_limits` decide;
//! `reclaim` frees disk space without an eviction.

mod conditions;
mod monitor;
mod pod_storage;
mod readings;
mod reclaim;
mod storage_limits;
pub(crate) mod thresholds;
mod tracker;
mod victims;

pub(crate) use conditions::Conditions;
pub(crate) use monitor::Monitor;
pub(crate) use thresholds::Pressure;
pub use thresholds::{Amount, EvictionOptions, Signal};
pub(crate) use victims::after_oom_kill;
