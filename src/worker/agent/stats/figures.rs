//! The newest storage figures of all pods. The storage task writes them, and samples copy them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::summary::{PodStats, VolumeStats};
use crate::usage::{DiskUsage, FileSystem};

/// A change of this many bytes is published without waiting for the next periodic sample.
const NOTABLE_BYTES: u64 = 1 << 20;

/// Something of a pod that takes storage.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// The writable layer of an instance of a container.
    Layer {
        container: String,
        attempt: u32,
    },
    /// The logs of all instances of a container.
    Logs {
        container: String,
    },
    Volume {
        name: String,
        claim: Option<String>,
        is_ephemeral: bool,
    },
}

/// A pod's uid and one of its parts.
pub(super) type Key = (String, Part);

/// The storage that a part takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Figure {
    pub used: DiskUsage,
    /// Only for volumes.
    pub fs: FileSystem,
}

impl Figure {
    /// The figure of a volume that has a file system to itself.
    pub fn whole(fs: FileSystem) -> Self {
        Self { used: DiskUsage { bytes: fs.used_bytes, inodes: fs.inodes_used() }, fs }
    }
}

/// The newest storage figures.
#[derive(Debug, Default)]
pub(super) struct Figures(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    figures: BTreeMap<Key, Figure>,
    has_news: bool,
}

impl Figures {
    pub fn get(&self, key: &Key) -> Option<Figure> {
        self.lock().figures.get(key).copied()
    }

    /// Sets a figure; `None` means that it cannot be measured.
    pub fn set(&self, key: &Key, figure: Option<Figure>) {
        let mut state = self.lock();
        let Some(figure) = figure else {
            state.figures.remove(key);
            return;
        };
        let last = state.figures.insert(key.clone(), figure);
        state.has_news |= last.is_none_or(|last| last.used.bytes.abs_diff(figure.used.bytes) >= NOTABLE_BYTES);
    }

    pub fn retain(&self, keep: impl Fn(&Key) -> bool) {
        self.lock().figures.retain(|key, _| keep(key));
    }

    /// Whether a figure has appeared or changed notably since the last call.
    pub fn take_news(&self) -> bool {
        std::mem::take(&mut self.lock().has_news)
    }

    /// Adds the figures of a pod to its sample. `attempt_of` gives the running instance of a container.
    pub fn fill(&self, pod: &mut PodStats, attempt_of: impl Fn(&str) -> Option<u32>) {
        let state = self.lock();
        let first = (pod.pod.uid.clone(), Part::Layer { container: String::new(), attempt: 0 });
        for ((uid, part), &Figure { used, fs }) in state.figures.range(first..) {
            if *uid != pod.pod.uid {
                break;
            }
            let mut containers = pod.containers.iter_mut();
            let is_ephemeral = match part {
                Part::Layer { container, attempt } => {
                    let is_running = attempt_of(container) == Some(*attempt);
                    if let Some(stats) = containers.find(|it| is_running && it.name == *container) {
                        stats.rootfs = Some(used);
                    }
                    is_running
                }
                Part::Logs { container } => {
                    if let Some(stats) = containers.find(|it| it.name == *container) {
                        stats.logs = Some(used);
                    }
                    true
                }
                Part::Volume { name, claim, is_ephemeral } => {
                    pod.volumes.push(VolumeStats { name: name.clone(), claim: claim.clone(), used, fs });
                    *is_ephemeral
                }
            };
            if is_ephemeral {
                pod.ephemeral_storage = Some(pod.ephemeral_storage.unwrap_or_default() + used);
            }
        }
        pod.volumes.shrink_to_fit();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::summary::ContainerStats;

    fn figure(bytes: u64) -> Option<Figure> {
        Some(Figure { used: DiskUsage { bytes, inodes: 1 }, fs: FileSystem::default() })
    }

    #[test]
    fn ephemeral_storage_sums_running_layers_logs_and_disk_volumes() {
        let volume = |name: &str, is_ephemeral| Part::Volume { name: name.into(), claim: None, is_ephemeral };
        let figures = Figures::default();
        for (uid, part, bytes) in [
            ("a", volume("disk", true), 1000),
            ("b", Part::Layer { container: "main".into(), attempt: 0 }, 2000),
            ("b", Part::Layer { container: "main".into(), attempt: 1 }, 1),
            ("b", Part::Logs { container: "main".into() }, 2),
            ("b", Part::Logs { container: "init".into() }, 4),
            ("b", volume("disk", true), 8),
            ("b", volume("memory", false), 4000),
            ("c", volume("disk", true), 8000),
        ] {
            figures.set(&(uid.into(), part), figure(bytes));
        }
        let containers = vec![ContainerStats { name: "main".into(), ..Default::default() }];
        let mut pod = PodStats { containers, ..Default::default() };
        pod.pod.uid = "b".into();
        figures.fill(&mut pod, |_| Some(1));
        let found = [pod.containers[0].rootfs, pod.containers[0].logs, pod.ephemeral_storage];
        assert_eq!(found.map(|used| used.unwrap().bytes), [1, 2, 15]);
        assert_eq!(pod.volumes.iter().map(|volume| volume.used.bytes).collect::<Vec<_>>(), [8, 4000]);
    }

    #[test]
    fn only_new_stats_and_large_changes_are_published_early() {
        let (figures, key) = (Figures::default(), ("a".to_owned(), Part::Logs { container: "main".into() }));
        for (bytes, expected) in [(0, true), (4096, false), (2 << 20, true), (2 << 20, false), (0, true)] {
            figures.set(&key, figure(bytes));
            assert_eq!(figures.take_news(), expected, "{bytes}");
        }
    }
}
