//! The cgroup below which all pods of a node run, and its limits.

use std::path::{Path, PathBuf};

/// Where the cgroup hierarchies are mounted.
pub(crate) const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// The limits of all pods of a node together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PodsLimits {
    /// The memory limit. Swap is not granted beyond it.
    pub memory_bytes: u64,
    /// The maximum number of processes and threads; `None` means no limit.
    pub pids: Option<u64>,
    /// The CPU weight against the rest of the machine, in the unit of cgroup v1 (1024 for a system service).
    pub cpu_shares: u64,
}

/// The parent cgroup of a node's sandboxes and containers. Those that an earlier release has started are not below it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodsCgroup {
    /// Its path in each hierarchy, as in `/proc/PID/cgroup`: with a leading slash.
    pub path: String,
    /// 1 or 2.
    pub version: u8,
    /// The memory limit in force; `None` without the memory controller.
    pub memory_limit_bytes: Option<u64>,
    /// The limit of processes and threads in force; `None` without one.
    pub pids_limit: Option<u64>,
}

impl PodsCgroup {
    /// The directory with the files of a controller, such as `memory`, `cpuacct` or `pids`.
    pub fn directory(&self, controller: &str) -> PathBuf {
        let hierarchy = if self.version == 2 { "" } else { controller };
        Path::new(CGROUP_ROOT).join(hierarchy).join(self.path.trim_start_matches('/'))
    }
}
