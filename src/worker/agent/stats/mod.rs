//! The resource usage of the node and its pods, read from cgroups and the kernel through `crate::usage`.
//!
//! Two tasks run (`sampler`). One reads CPU and memory (`collector`), the other measures storage (`storage`), which can
//! take long, and leaves its `figures` for the next sample. What only scrapers need is read when they ask (`details`).
//!
//! The engine's statistics are not used, because they take a second per call. Pods have no cgroup of their own, so a
//! pod's usage is the sum of its containers'.

mod collector;
mod details;
mod external;
mod figures;
#[cfg(test)]
mod fixtures;
mod meter;
mod sampler;
mod shared;
mod simulated;
mod storage;
mod summary;

pub(crate) use details::{ContainerDetails, Details, PodDetails};
pub(crate) use sampler::{render, sample_now, spawn_tasks};
pub(crate) use shared::Stats;
#[cfg(test)]
pub(crate) use summary::NodeStats;
pub(crate) use summary::{ContainerStats, Cpu, CpuRate, PodStats, Summary, VolumeStats};
