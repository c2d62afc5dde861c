//! The usage and the limits of one cgroup, with the same meaning on cgroup v1 and v2.

use crate::usage::text::{self, field};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The controllers of cgroup v1 that are read, in the order of [`Controller`].
pub(crate) const V1_CONTROLLERS: [&str; 5] = ["cpu", "cpuacct", "memory", "blkio", "pids"];

/// cgroup v1 shows "no memory limit" as a number near `i64::MAX`.
const V1_UNLIMITED: u64 = 1 << 62;

#[derive(Clone, Copy)]
enum Controller {
    Cpu,
    CpuAccounting,
    Memory,
    BlockIo,
    Pids,
}

/// Where the files of a cgroup are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Directories {
    V1(Box<[Option<PathBuf>; 5]>),
    V2(PathBuf),
}

/// A cgroup. A reading includes its descendants, and is `None` if the cgroup is gone or lacks the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cgroup {
    path: PathBuf,
    directories: Directories,
}

/// Memory usage, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Memory {
    /// Everything that is charged, including the page cache.
    pub usage: u64,
    /// `usage` without the inactive page cache.
    pub working_set: u64,
    /// Anonymous memory.
    pub rss: u64,
    /// The page cache.
    pub cache: u64,
    /// The number of page faults.
    pub page_faults: u64,
    /// The number of page faults that read from a disk.
    pub major_page_faults: u64,
}

impl std::ops::Add for Memory {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            usage: self.usage.saturating_add(other.usage),
            working_set: self.working_set.saturating_add(other.working_set),
            rss: self.rss.saturating_add(other.rss),
            cache: self.cache.saturating_add(other.cache),
            page_faults: self.page_faults.saturating_add(other.page_faults),
            major_page_faults: self.major_page_faults.saturating_add(other.major_page_faults),
        }
    }
}

/// How often a CPU limit took effect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Throttling {
    /// The periods in which the cgroup had work.
    pub periods: u64,
    /// Those in which it reached its limit.
    pub throttled_periods: u64,
    /// The time for which it was throttled.
    pub throttled_nanos: u64,
}

/// The CPU limit of a cgroup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CpuLimits {
    /// The CPU time for each period; `None` without a limit.
    pub quota_micros: Option<u64>,
    /// The length of a period.
    pub period_micros: u64,
}

/// Completed reads and writes on one block device.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeviceIo {
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Read operations.
    pub reads: u64,
    /// Write operations.
    pub writes: u64,
}

impl Cgroup {
    pub(crate) fn new(path: PathBuf, directories: Directories) -> Self {
        Self { path, directories }
    }

    /// Its path below the root of the hierarchy.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The CPU time used since its creation.
    pub fn cpu_nanos(&self) -> Option<u64> {
        if self.is_v2() {
            Some(field(&self.read(Controller::Cpu, "cpu.stat")?, "usage_usec")?.saturating_mul(1000))
        } else {
            self.number(Controller::CpuAccounting, "cpuacct.usage")
        }
    }

    /// How often its CPU limit took effect.
    pub fn throttling(&self) -> Option<Throttling> {
        let stat = self.read(Controller::Cpu, "cpu.stat")?;
        let micros = field(&stat, "throttled_usec").map(|micros| micros.saturating_mul(1000));
        Some(Throttling {
            periods: field(&stat, "nr_periods")?,
            throttled_periods: field(&stat, "nr_throttled")?,
            throttled_nanos: micros.or_else(|| field(&stat, "throttled_time"))?,
        })
    }

    /// Its CPU limit.
    pub fn cpu_limits(&self) -> Option<CpuLimits> {
        if self.is_v2() {
            let text = self.read(Controller::Cpu, "cpu.max")?;
            let (quota, period) = text.trim().split_once(' ')?;
            return Some(CpuLimits { quota_micros: quota.parse().ok(), period_micros: period.parse().ok()? });
        }
        let period_micros = self.number(Controller::Cpu, "cpu.cfs_period_us")?;
        Some(CpuLimits { quota_micros: self.number(Controller::Cpu, "cpu.cfs_quota_us"), period_micros })
    }

    /// Its memory usage.
    pub fn memory(&self) -> Option<Memory> {
        let (file, keys) = if self.is_v2() {
            ("memory.current", ["inactive_file", "anon", "file", "pgfault", "pgmajfault"])
        } else {
            let keys = ["total_inactive_file", "total_rss", "total_cache", "total_pgfault", "total_pgmajfault"];
            ("memory.usage_in_bytes", keys)
        };
        let (usage, stat) = (self.number(Controller::Memory, file)?, self.read(Controller::Memory, "memory.stat")?);
        let [inactive, rss, cache, page_faults, major_page_faults] = keys.map(|key| field(&stat, key).unwrap_or(0));
        Some(Memory { usage, working_set: usage.saturating_sub(inactive), rss, cache, page_faults, major_page_faults })
    }

    /// The bytes that the kernel cannot reclaim without swap: the usage without the page cache and the kernel's caches.
    pub fn unreclaimable_memory(&self) -> Option<u64> {
        let stat = self.read(Controller::Memory, "memory.stat")?;
        let (usage, caches) = if self.is_v2() {
            ("memory.current", ["inactive_file", "active_file", "slab_reclaimable"].map(|key| field(&stat, key)))
        } else {
            // cgroup v1 does not tell the kernel's caches from its other memory.
            let kernel = self.number(Controller::Memory, "memory.kmem.usage_in_bytes");
            ("memory.usage_in_bytes", [field(&stat, "total_inactive_file"), field(&stat, "total_active_file"), kernel])
        };
        Some(caches.into_iter().flatten().fold(self.number(Controller::Memory, usage)?, u64::saturating_sub))
    }

    /// Its own memory limit in bytes; `None` also without one.
    pub fn memory_limit(&self) -> Option<u64> {
        let file = if self.is_v2() { "memory.max" } else { "memory.limit_in_bytes" };
        self.number(Controller::Memory, file).filter(|limit| *limit < V1_UNLIMITED)
    }

    /// The bytes that it has in swap.
    pub fn swap(&self) -> Option<u64> {
        if self.is_v2() {
            self.number(Controller::Memory, "memory.swap.current")
        } else {
            field(&self.read(Controller::Memory, "memory.stat")?, "total_swap")
        }
    }

    /// How many of its processes were killed for lack of memory.
    pub fn oom_kills(&self) -> Option<u64> {
        let file = if self.is_v2() { "memory.events" } else { "memory.oom_control" };
        field(&self.read(Controller::Memory, file)?, "oom_kill")
    }

    /// The process ids that it uses: one for each thread.
    pub fn threads(&self) -> Option<u64> {
        self.number(Controller::Pids, "pids.current")
    }

    /// The number of its processes, without those in descendants.
    pub fn processes(&self) -> Option<u64> {
        u64::try_from(self.read(Controller::CpuAccounting, "cgroup.procs")?.lines().count()).ok()
    }

    /// The ids of its processes, without those in descendants.
    pub fn process_ids(&self) -> Vec<u32> {
        let listed = self.read(Controller::CpuAccounting, "cgroup.procs").unwrap_or_default();
        listed.lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Its block I/O by device number, such as `8:0`.
    pub fn block_io(&self) -> BTreeMap<String, DeviceIo> {
        let read = |file| self.read(Controller::BlockIo, file).unwrap_or_default();
        let mut devices = if self.is_v2() {
            v2_io(&read("io.stat"))
        } else {
            v1_io(&read("blkio.throttle.io_service_bytes_recursive"), &read("blkio.throttle.io_serviced_recursive"))
        };
        devices.retain(|_, io| *io != DeviceIo::default());
        devices
    }

    fn is_v2(&self) -> bool {
        matches!(self.directories, Directories::V2(_))
    }

    fn read(&self, controller: Controller, file: &str) -> Option<String> {
        text::read(match &self.directories {
            Directories::V1(directories) => directories[controller as usize].as_ref()?.join(file),
            Directories::V2(directory) => directory.join(file),
        })
    }

    fn number(&self, controller: Controller, file: &str) -> Option<u64> {
        self.read(controller, file)?.trim().parse().ok()
    }
}

/// Parses lines such as `8:0 rbytes=1 wbytes=2 rios=3 wios=4`.
fn v2_io(stat: &str) -> BTreeMap<String, DeviceIo> {
    let device = |line: &str| {
        let value = |key: &str| line.split(' ').find_map(|word| word.strip_prefix(key)?.parse().ok()).unwrap_or(0);
        let [read_bytes, written_bytes, reads, writes] = ["rbytes=", "wbytes=", "rios=", "wios="].map(value);
        // Some kernels print idle devices before the one that the numbers belong to.
        let number = line.split(' ').rfind(|word| word.contains(':'))?;
        Some((number.to_owned(), DeviceIo { read_bytes, written_bytes, reads, writes }))
    };
    stat.lines().filter_map(device).collect()
}

/// Parses two files with lines such as `8:0 Read 1`.
fn v1_io(bytes: &str, operations: &str) -> BTreeMap<String, DeviceIo> {
    let device = |line: &str| {
        let (number, _) = line.split_once(" Read ")?;
        let value = |text: &str, kind: &str| field(text, &format!("{number} {kind}")).unwrap_or(0);
        let io = DeviceIo {
            read_bytes: value(bytes, "Read"),
            written_bytes: value(bytes, "Write"),
            reads: value(operations, "Read"),
            writes: value(operations, "Write"),
        };
        Some((number.to_owned(), io))
    };
    bytes.lines().filter_map(device).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    fn cgroup(is_v2: bool, files: &[(&str, &str)]) -> (Cgroup, TempDir) {
        let dir = tempfile::tempdir().unwrap();
        for (name, content) in files {
            std::fs::write(dir.path().join(name), content).unwrap();
        }
        let v1 = Directories::V1(Box::new(std::array::from_fn(|_| Some(dir.path().to_owned()))));
        (Cgroup::new("/c".into(), if is_v2 { Directories::V2(dir.path().to_owned()) } else { v1 }), dir)
    }

    #[test]
    fn cgroup_v1_and_v2_give_the_same_readings() {
        let v1 = [
            ("cpuacct.usage", "7000\n"),
            ("cpu.stat", "nr_periods 10\nnr_throttled 4\nthrottled_time 3000\n"),
            ("cpu.cfs_quota_us", "20000\n"),
            ("cpu.cfs_period_us", "100000\n"),
            ("memory.usage_in_bytes", "1000\n"),
            ("memory.limit_in_bytes", "4096\n"),
            ("memory.oom_control", "oom_kill_disable 0\nunder_oom 0\noom_kill 2\n"),
            (
                "memory.stat",
                "rss 1\ninactive_file 1\ntotal_cache 400\ntotal_rss_huge 9\ntotal_rss 550\ntotal_swap 8\n\
                 total_pgfault 6\ntotal_pgmajfault 5\ntotal_inactive_file 300\n",
            ),
            (
                "blkio.throttle.io_service_bytes_recursive",
                "7:0 Read 0\n7:0 Write 0\n8:0 Read 1\n8:0 Write 2\nTotal 3\n",
            ),
            ("blkio.throttle.io_serviced_recursive", "8:0 Read 3\n8:0 Write 4\n8:0 Total 7\nTotal 7\n"),
            ("pids.current", "3\n"),
            ("cgroup.procs", "11\n12\n"),
        ];
        let v2 = [
            ("cpu.stat", "usage_usec 7\nuser_usec 5\nnr_periods 10\nnr_throttled 4\nthrottled_usec 3\n"),
            ("cpu.max", "20000 100000\n"),
            ("memory.current", "1000\n"),
            ("memory.max", "4096\n"),
            ("memory.swap.current", "8\n"),
            ("memory.events", "max 9\noom 3\noom_kill 2\n"),
            ("memory.stat", "anon 550\nfile_mapped 9\nfile 400\ninactive_file 300\npgfault 6\npgmajfault 5\n"),
            ("io.stat", "7:1 \n7:0 8:0 rbytes=1 wbytes=2 rios=3 wios=4 dbytes=0 dios=0\n"),
            ("pids.current", "3\n"),
            ("cgroup.procs", "11\n12\n"),
        ];
        for (cgroup, _dir) in [cgroup(false, &v1), cgroup(true, &v2)] {
            assert_eq!(cgroup.cpu_nanos(), Some(7000));
            assert_eq!(
                cgroup.throttling(),
                Some(Throttling { periods: 10, throttled_periods: 4, throttled_nanos: 3000 })
            );
            assert_eq!(cgroup.cpu_limits(), Some(CpuLimits { quota_micros: Some(20_000), period_micros: 100_000 }));
            let memory =
                Memory { usage: 1000, working_set: 700, rss: 550, cache: 400, page_faults: 6, major_page_faults: 5 };
            assert_eq!(cgroup.memory(), Some(memory));
            let counts =
                [cgroup.memory_limit(), cgroup.swap(), cgroup.oom_kills(), cgroup.threads(), cgroup.processes()];
            assert_eq!(counts, [4096, 8, 2, 3, 2].map(Some));
            let io = DeviceIo { read_bytes: 1, written_bytes: 2, reads: 3, writes: 4 };
            assert_eq!(cgroup.block_io(), [("8:0".to_owned(), io)].into());
        }
    }

    #[test]
    fn caches_count_as_reclaimable_memory() {
        let v1 = [
            ("memory.usage_in_bytes", "1000\n"),
            ("memory.kmem.usage_in_bytes", "1\n"),
            ("memory.stat", "total_inactive_file 100\ntotal_active_file 10\n"),
        ];
        let v2 =
            [("memory.current", "1000\n"), ("memory.stat", "inactive_file 100\nactive_file 10\nslab_reclaimable 1\n")];
        for (cgroup, _dir) in [cgroup(false, &v1), cgroup(true, &v2)] {
            assert_eq!(cgroup.unreclaimable_memory(), Some(889));
        }
    }

    #[test]
    fn unlimited_cgroup_value_is_read_as_no_limit() {
        let v1 = [
            ("memory.limit_in_bytes", "9223372036854771712\n"),
            ("cpu.cfs_quota_us", "-1\n"),
            ("cpu.cfs_period_us", "100000\n"),
        ];
        for (cgroup, _dir) in
            [cgroup(false, &v1), cgroup(true, &[("memory.max", "max\n"), ("cpu.max", "max 100000\n")])]
        {
            assert_eq!(cgroup.memory_limit(), None);
            assert_eq!(cgroup.cpu_limits(), Some(CpuLimits { quota_micros: None, period_micros: 100_000 }));
        }
    }

    #[test]
    fn without_the_memory_controller_cpu_is_still_read() {
        let (cgroup, _dir) = cgroup(true, &[("cpu.stat", "usage_usec 7\n")]);
        assert_eq!((cgroup.cpu_nanos(), cgroup.memory(), cgroup.throttling()), (Some(7000), None, None));
    }

    #[test]
    fn the_working_set_is_never_negative() {
        let (cgroup, _dir) = cgroup(true, &[("memory.current", "10\n"), ("memory.stat", "inactive_file 20\n")]);
        assert_eq!(cgroup.memory().unwrap().working_set, 0);
    }
}
