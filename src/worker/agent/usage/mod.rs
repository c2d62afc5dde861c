//! Resource usage as the kernel reports it: cgroups (v1 and v2), `/proc`, file systems and directories.
//!
//! All functions are synchronous and keep no state. Those for cgroups and `/proc` take microseconds. [`FileSystem::of`]
//! blocks as long as the server of a network file system does, and a [`Walk`] advances in bounded steps.
//!
//! Not here: which container belongs to which pod, rates, and when to read (`agent/stats/`).

mod cgroup;
mod file_system;
mod hierarchy;
pub mod machine;
pub mod process;
mod text;
mod walk;

pub use cgroup::{Cgroup, CpuLimits, DeviceIo, Memory, Throttling};
pub use file_system::{FileSystem, is_mount_point};
pub use hierarchy::Hierarchy;
pub use walk::{DiskUsage, Walk, directory_usage, rotated_file_usage};
