//! The readings of all signals. They come from the kernel's memory, so they are taken without the blocking pool, which may
//! be busy or unable to start a thread.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use runtime::PodsCgroup;

use super::thresholds::Signal;
use super::tracker::{Reading, Source};
use crate::usage::{FileSystem, Hierarchy, machine};

/// Where the signals are read.
#[derive(Debug, Clone)]
pub(super) struct Meters {
    data_dir: PathBuf,
    /// `None` for simulated containers, and where this process cannot see the directory.
    engine_dir: Option<PathBuf>,
    /// Whether both directories are on one file system.
    is_one_disk: bool,
    /// `None` for simulated containers, which take no memory and no process ids.
    hierarchy: Option<Hierarchy>,
}

impl Meters {
    pub fn new(data_dir: &Path, engine_dir: Option<&Path>, is_simulated: bool) -> Self {
        let engine_dir = engine_dir.filter(|dir| device(dir).is_some());
        Self {
            data_dir: data_dir.to_owned(),
            is_one_disk: engine_dir.is_some_and(|dir| device(dir) == device(data_dir)),
            engine_dir: engine_dir.map(Path::to_owned),
            hierarchy: (!is_simulated).then(Hierarchy::detect),
        }
    }

    /// Whether images, writable layers and logs count for a signal.
    pub fn covers_engine(&self, signal: Signal) -> bool {
        match signal {
            Signal::ImageFs | Signal::ImageFsInodes => true,
            Signal::NodeFs | Signal::NodeFsInodes => self.is_one_disk,
            Signal::Memory | Signal::Pids => false,
        }
    }

    /// Whether the volumes of pods count for a disk signal.
    pub fn covers_volumes(&self, signal: Signal) -> bool {
        self.is_one_disk || matches!(signal, Signal::NodeFs | Signal::NodeFsInodes)
    }

    /// The disk of the container engine.
    pub fn engine_disk(&self) -> Option<FileSystem> {
        FileSystem::of(self.engine_dir.as_deref()?).ok()
    }

    /// All signals that can be read.
    pub fn read(&self, pods: Option<&PodsCgroup>) -> Vec<Reading> {
        let mut readings = Vec::new();
        let mut add = |signal: Signal, of_pods: bool, available: u64, capacity: u64| {
            // Some file systems have no fixed number of inodes.
            if capacity > 0 {
                readings.push(Reading { source: Source { signal, of_pods }, available, capacity });
            }
        };
        for (disk, space, inodes) in [
            (FileSystem::of(&self.data_dir).ok(), Signal::NodeFs, Signal::NodeFsInodes),
            (self.engine_disk(), Signal::ImageFs, Signal::ImageFsInodes),
        ] {
            let Some(disk) = disk else { continue };
            add(space, false, disk.available_bytes, disk.capacity_bytes);
            add(inodes, false, disk.inodes_free, disk.inodes);
        }
        let Some(hierarchy) = &self.hierarchy else { return readings };
        if let Some(memory) = machine::memory() {
            add(Signal::Memory, false, memory.available, memory.total);
        }
        if let Some(ids) = machine::process_ids() {
            add(Signal::Pids, false, ids.max.saturating_sub(ids.used), ids.max);
        }
        let Some(pods) = pods else { return readings };
        let cgroup = hierarchy.cgroup(&pods.path);
        for (signal, limit, used) in [
            (Signal::Memory, pods.memory_limit_bytes, cgroup.unreclaimable_memory()),
            (Signal::Pids, pods.pids_limit, cgroup.threads()),
        ] {
            if let Some((limit, used)) = limit.zip(used) {
                add(signal, true, limit.saturating_sub(used), limit);
            }
        }
        readings
    }
}

fn device(path: &Path) -> Option<u64> {
    std::fs::metadata(path).ok().map(|found| found.dev())
}
