//! The readings of all signals. They come from the kernel's memory, so they are taken without the blocking pool, which may
//! be busy or unable to start a thread.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::{PodsCgroup, Runtime};

use super::thresholds::Signal;
use super::tracker::{Reading, Scope, Source};
use crate::usage::{FileSystem, Hierarchy, machine};

/// Where the signals are read.
#[derive(Clone)]
pub(super) struct Meters {
    data_dir: PathBuf,
    /// Asked for its directories at each reading, because they can change.
    runtime: Arc<dyn Runtime>,
    /// `None` for simulated containers, which take no memory and no process ids.
    hierarchy: Option<Hierarchy>,
}

/// Which files of pods are on a disk.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Contents {
    pub volumes: bool,
    /// Images and writable layers.
    pub layers: bool,
    pub logs: bool,
}

impl Contents {
    /// Whether removing containers or images can free space.
    pub fn is_reclaimable(self) -> bool {
        self.layers || self.logs
    }
}

impl Meters {
    pub fn new(data_dir: &Path, runtime: Arc<dyn Runtime>) -> Self {
        Self { data_dir: data_dir.to_owned(), hierarchy: (!runtime.is_simulated()).then(Hierarchy::detect), runtime }
    }

    /// What is on the disk of a reading.
    pub fn contents(&self, source: Source) -> Contents {
        let engine = self.runtime.data_dirs().map(|dirs| (device(&dirs.images), device(&dirs.logs)));
        let (volumes, (layers, logs)) = (device(&self.data_dir), engine.unwrap_or_default());
        let disk = match source.signal {
            Signal::NodeFs | Signal::NodeFsInodes => volumes,
            Signal::ImageFs | Signal::ImageFsInodes if source.scope == Scope::Logs => logs,
            Signal::ImageFs | Signal::ImageFsInodes => layers,
            Signal::Memory | Signal::Pids => None,
        };
        let [volumes, layers, logs] = [volumes, layers, logs].map(|other| disk.is_some() && other == disk);
        Contents { volumes, layers, logs }
    }

    /// The disk of images and writable layers.
    pub fn image_disk(&self) -> Option<FileSystem> {
        FileSystem::of(&self.runtime.data_dirs()?.images).ok()
    }

    /// The disk of logs, if that is another one.
    fn log_disk(&self) -> Option<FileSystem> {
        let dirs = self.runtime.data_dirs().filter(|dirs| device(&dirs.logs) != device(&dirs.images))?;
        FileSystem::of(&dirs.logs).ok()
    }

    /// All signals that can be read.
    pub fn read(&self, pods: Option<&PodsCgroup>) -> Vec<Reading> {
        let mut readings = Vec::new();
        let mut add = |signal: Signal, scope: Scope, available: u64, capacity: u64| {
            // Some file systems have no fixed number of inodes.
            if capacity > 0 {
                readings.push(Reading { source: Source { signal, scope }, available, capacity });
            }
        };
        for (disk, scope, space, inodes) in [
            (FileSystem::of(&self.data_dir).ok(), Scope::Machine, Signal::NodeFs, Signal::NodeFsInodes),
            (self.image_disk(), Scope::Machine, Signal::ImageFs, Signal::ImageFsInodes),
            (self.log_disk(), Scope::Logs, Signal::ImageFs, Signal::ImageFsInodes),
        ] {
            let Some(disk) = disk else { continue };
            add(space, scope, disk.available_bytes, disk.capacity_bytes);
            add(inodes, scope, disk.inodes_free, disk.inodes);
        }
        let Some(hierarchy) = &self.hierarchy else { return readings };
        if let Some(memory) = machine::memory() {
            add(Signal::Memory, Scope::Machine, memory.available, memory.total);
        }
        if let Some(ids) = machine::process_ids() {
            add(Signal::Pids, Scope::Machine, ids.max.saturating_sub(ids.used), ids.max);
        }
        let Some(pods) = pods else { return readings };
        let cgroup = hierarchy.cgroup(&pods.path);
        for (signal, limit, used) in [
            (Signal::Memory, pods.memory_limit_bytes, cgroup.unreclaimable_memory()),
            (Signal::Pids, pods.pids_limit, cgroup.threads()),
        ] {
            if let Some((limit, used)) = limit.zip(used) {
                add(signal, Scope::Pods, limit.saturating_sub(used), limit);
            }
        }
        readings
    }
}

fn device(path: &Path) -> Option<u64> {
    std::fs::metadata(path).ok().map(|found| found.dev())
}
