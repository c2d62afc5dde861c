//! One sample of the usage of a node and its pods. A figure is `None` where it could not be read, or not yet.

use std::time::Duration;

use jiff::Timestamp;
use objects::CompactSort;
use runtime::PodRef;

use crate::usage::machine::ProcessIds;
use crate::usage::{DiskUsage, FileSystem, Memory};

/// The usage of a node and its pods.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Summary {
    /// When CPU and memory were read; the epoch before the first sample. Storage figures are up to 10 s older.
    pub time: Timestamp,
    pub node: NodeStats,
    /// The pods with a running sandbox, ordered by uid. Simulated ones are left out.
    pub pods: Vec<PodStats>,
}

/// The usage of a node: that of the machine, or where agents share one, that of this agent and its pods.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct NodeStats {
    pub cpu: Option<Cpu>,
    pub memory: Option<Memory>,
    /// The bytes of memory that the node can still use.
    pub memory_available: Option<u64>,
    /// The file system of the agent's data directory.
    pub fs: Option<FileSystem>,
    /// The file system of images and writable layers.
    pub image_fs: Option<FileSystem>,
    /// The file system of containers' logs.
    pub log_fs: Option<FileSystem>,
    pub process_ids: Option<ProcessIds>,
}

/// CPU usage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Cpu {
    /// The CPU time used so far.
    pub total_nanos: u64,
    /// `None` until there are two samples about a second apart.
    pub rate: Option<CpuRate>,
}

/// The mean CPU usage in the `window` that ends at the sample.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CpuRate {
    pub nano_cores: u64,
    pub window: Duration,
}

/// The usage of a pod.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct PodStats {
    pub pod: PodRef,
    /// When its sandbox started.
    pub started: Option<Timestamp>,
    /// Of its sandbox and containers, including those that have exited.
    pub cpu: Cpu,
    /// Of its sandbox and running containers; `None` without the memory controller.
    pub memory: Option<Memory>,
    /// The process ids that it uses: one for each thread.
    pub processes: Option<u64>,
    /// Its running containers, ordered by name.
    pub containers: Vec<ContainerStats>,
    /// Its measured volumes, ordered by name.
    pub volumes: Vec<VolumeStats>,
    /// What counts against `ephemeral-storage`: writable layers, logs, and volumes on the node's disk other than claims.
    pub ephemeral_storage: Option<DiskUsage>,
}

/// The usage of a running container.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ContainerStats {
    pub name: String,
    pub started: Option<Timestamp>,
    pub cpu: Cpu,
    /// `None` without the memory controller.
    pub memory: Option<Memory>,
    /// Its writable layer.
    pub rootfs: Option<DiskUsage>,
    /// Its logs, including rotated ones and those of its previous instance.
    pub logs: Option<DiskUsage>,
}

/// The usage of a volume.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct VolumeStats {
    /// Its name in the pod.
    pub name: String,
    /// The name of its PersistentVolumeClaim.
    pub claim: Option<String>,
    pub used: DiskUsage,
    /// The file system that it is on, which may hold other files too.
    pub fs: FileSystem,
}

impl Summary {
    /// The pods, ordered by namespace and name. Of two with the same name, as after a forced deletion, only the newer one.
    pub fn newest_pods(&self) -> Vec<&PodStats> {
        let mut pods: Vec<&PodStats> = self.pods.iter().collect();
        pods.compact_sort_by_key(|&it| (&it.pod.namespace, &it.pod.name, std::cmp::Reverse(it.started)));
        pods.dedup_by(|one, other| (&one.pod.namespace, &one.pod.name) == (&other.pod.namespace, &other.pod.name));
        pods
    }
}
