//! The measurement of writable layers, logs and volumes. Blocks.
//!
//! Each round measures everything that is small. A large directory is continued between rounds, in turn with the other
//! large ones, so that it delays nothing but its own figure. Each directory walk holds one file descriptor.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Instant;

use pods::observed::ObservedPod;
use runtime::Runtime;
use volumes::{Backing, Location};

use super::external::ExternalVolumes;
use super::figures::{Figure, Figures, Key, Part};
use crate::limits::WALK_STEP_ENTRIES;
use crate::usage;
use crate::usage::{DiskUsage, FileSystem, Walk};

/// What is measured for a figure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Target {
    Layer(PathBuf),
    Logs(Vec<PathBuf>),
    Volume(PathBuf, Backing),
}

/// The parts of a pod that take storage.
pub(super) fn targets(observed: &ObservedPod, volumes: Vec<Location>, runtime: &dyn Runtime) -> Vec<(Part, Target)> {
    let (mut targets, mut logs) = (Vec::new(), BTreeMap::<&str, Vec<PathBuf>>::new());
    for instance in &observed.containers {
        let Some(location) = runtime.locate(&instance.id) else { continue };
        logs.entry(&instance.name).or_default().extend(location.log.clone());
        // An engine that stores images in containerd does not name the layer.
        let layer = || location.writable_layer.clone().or_else(|| usage::process::writable_layer(location.pid?));
        if let Some(path) = instance.state.is_running().then(layer).flatten() {
            let part = Part::Layer { container: instance.name.clone(), attempt: instance.attempt };
            targets.push((part, Target::Layer(path)));
        }
    }
    targets
        .extend(logs.into_iter().map(|(name, files)| (Part::Logs { container: name.to_owned() }, Target::Logs(files))));
    targets.extend(volumes.into_iter().map(|Location { name, claim, path, backing }| {
        (Part::Volume { name, claim, is_ephemeral: backing == Backing::Ephemeral }, Target::Volume(path, backing))
    }));
    targets
}

/// The measurements in progress.
#[derive(Debug, Default)]
pub(super) struct Storage {
    /// The next to be continued is first.
    walks: VecDeque<Walking>,
    external: ExternalVolumes,
}

#[derive(Debug)]
struct Walking {
    key: Key,
    walk: Walk,
    fs: FileSystem,
    /// The size of a local volume that is a plain directory.
    capacity: Option<u64>,
}

impl Storage {
    /// Measures all `targets`, except for those that are still being walked, and forgets all others.
    pub fn round(&mut self, targets: &BTreeMap<Key, Target>, figures: &Figures) {
        self.walks.retain(|walking| targets.contains_key(&walking.key));
        let mut external = Vec::new();
        for (key, target) in targets {
            match target {
                _ if self.walks.iter().any(|walking| walking.key == *key) => {}
                Target::Layer(path) => self.start_walk(key, path, FileSystem::default(), None, figures),
                Target::Logs(files) => {
                    let used =
                        files.iter().fold(DiskUsage::default(), |sum, file| sum + usage::rotated_file_usage(file));
                    figures.set(key, (used.inodes > 0).then_some(Figure { used, fs: FileSystem::default() }));
                }
                Target::Volume(path, Backing::External) => {
                    let path = path.clone();
                    external.push((key.clone(), move || FileSystem::of(&path).ok()));
                }
                Target::Volume(path, backing) => self.measure_volume(key, path, *backing, figures),
            }
        }
        self.external.measure(external, Instant::now(), figures);
        figures.retain(|key| targets.contains_key(key));
    }

    /// Whether large directories remain to be walked.
    pub fn is_walking(&self) -> bool {
        !self.walks.is_empty()
    }

    /// Continues the walks in turn: at least one step, and further ones until `end`.
    pub fn continue_walks(&mut self, end: Instant, figures: &Figures) {
        while let Some(walking) = self.walks.pop_front() {
            self.step(walking, figures);
            if Instant::now() >= end {
                break;
            }
        }
    }

    fn measure_volume(&mut self, key: &Key, path: &Path, backing: Backing, figures: &Figures) {
        let (root, capacity) = match backing {
            Backing::Local(bytes) => (path.parent().unwrap_or(path), Some(bytes)),
            _ => (path, None),
        };
        match FileSystem::of(path) {
            Ok(fs) if usage::is_mount_point(root) => figures.set(key, Some(Figure::whole(fs))),
            Ok(fs) => self.start_walk(key, path, fs, capacity, figures),
            Err(_) => figures.set(key, None),
        }
    }

    fn start_walk(&mut self, key: &Key, path: &Path, fs: FileSystem, capacity: Option<u64>, figures: &Figures) {
        match Walk::new(path) {
            Ok(walk) => self.step(Walking { key: key.clone(), walk, fs, capacity }, figures),
            Err(_) => figures.set(key, None),
        }
    }

    fn step(&mut self, mut walking: Walking, figures: &Figures) {
        let has_ended = walking.walk.advance(WALK_STEP_ENTRIES);
        let (mut used, mut fs) = (walking.walk.usage(), walking.fs);
        if !has_ended || walking.walk.was_interrupted() {
            // A partial result is a lower bound: it can show that a limit is exceeded.
            let last = figures.get(&walking.key).unwrap_or_default().used;
            used = DiskUsage { bytes: used.bytes.max(last.bytes), inodes: used.inodes.max(last.inodes) };
        }
        if let Some(capacity) = walking.capacity {
            (fs.capacity_bytes, fs.available_bytes) =
                (capacity, fs.available_bytes.min(capacity.saturating_sub(used.bytes)));
        }
        figures.set(&walking.key, Some(Figure { used, fs }));
        if !has_ended {
            self.walks.push_back(walking);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn key(uid: &str) -> Key {
        (uid.to_owned(), Part::Volume { name: "data".into(), claim: None, is_ephemeral: true })
    }

    #[test]
    fn huge_directory_does_not_delay_the_measurement_of_other_volumes() {
        let (huge, small) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let files = 3 * WALK_STEP_ENTRIES;
        for number in 0..files {
            fs::write(huge.path().join(number.to_string()), "").unwrap();
        }
        let target = |path: &Path| Target::Volume(path.to_owned(), Backing::Ephemeral);
        let mut targets = BTreeMap::from([(key("huge"), target(huge.path())), (key("small"), target(small.path()))]);
        let (figures, mut storage) = (Figures::default(), Storage::default());
        let inodes = |uid| figures.get(&key(uid)).map(|figure| usize::try_from(figure.used.inodes).unwrap());

        storage.round(&targets, &figures);
        assert_eq!((inodes("huge"), inodes("small")), (Some(WALK_STEP_ENTRIES + 1), Some(1)));
        fs::write(small.path().join("new"), "").unwrap();
        storage.continue_walks(Instant::now(), &figures);
        storage.round(&targets, &figures);
        assert_eq!((inodes("huge"), inodes("small")), (Some(2 * WALK_STEP_ENTRIES + 1), Some(2)));
        while storage.is_walking() {
            storage.continue_walks(Instant::now(), &figures);
        }
        assert_eq!(inodes("huge"), Some(files + 1));

        storage.round(&targets, &figures);
        assert_eq!(inodes("huge"), Some(files + 1), "a partial walk lowers no figure");
        targets.remove(&key("huge"));
        storage.round(&targets, &figures);
        assert_eq!((inodes("huge"), storage.is_walking()), (None, false));
    }

    #[test]
    fn a_local_volume_that_is_a_plain_directory_has_the_capacity_of_its_claim() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        fs::create_dir(&data).unwrap();
        fs::write(data.join("file"), vec![1; 1 << 20]).unwrap();
        for (capacity, is_full) in [(4 << 20, false), (1 << 19, true)] {
            let (figures, target) = (Figures::default(), Target::Volume(data.clone(), Backing::Local(capacity)));
            Storage::default().round(&[(key("a"), target)].into(), &figures);
            let Figure { used, fs } = figures.get(&key("a")).unwrap();
            assert!((1 << 20..2 << 20).contains(&used.bytes), "{used:?}");
            assert_eq!(
                (fs.capacity_bytes, fs.available_bytes),
                (capacity, if is_full { 0 } else { capacity - used.bytes })
            );
        }
    }
}
