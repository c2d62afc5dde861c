//! The resource usage of the node and its pods, read from cgroups and the kernel through the crate `usage`.

mod sampler;
mod shared;
pub(crate) mod summary;

pub(crate) use sampler::sample_now;
pub(crate) use shared::Stats;
pub(crate) use summary::{ContainerStats, Cpu, CpuRate, NodeStats, PodStats, Summary, VolumeStats};
