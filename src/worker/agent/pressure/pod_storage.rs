//! What pods have on a disk right now, measured within milliseconds: a walk of all their files can take longer than a
//! writer needs to fill the disk.
//!
//! The result is the largest of three lower bounds: the last complete walk, a walk of the first entries, and the files
//! that the pod has open for writing, which may be deleted ones.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use pods::observed::ObservedPod;
use pods::view;
use runtime::Runtime;

use super::readings::Contents;
use crate::stats::PodStats;
use crate::usage;
use crate::usage::{DiskUsage, Hierarchy, directory_usage, rotated_file_usage};

/// The directory entries that are visited for all pods together, and at least for each directory.
const ENTRIES_MAX: usize = 20_000;
const ENTRIES_EACH_MIN: usize = 100;

/// The processes of a container, and the file descriptors of each, that are looked at.
const PROCESSES_MAX: usize = 32;
const DESCRIPTORS_MAX: usize = 256;

/// Where one pod has files on the disk that is short.
#[derive(Debug, Default)]
pub(super) struct Places {
    empty_dirs: Vec<PathBuf>,
    /// Whether writable layers count.
    has_layers: bool,
    logs: Vec<PathBuf>,
    running: Vec<Running>,
    /// The result of the last complete walk.
    known: DiskUsage,
}

#[derive(Debug)]
struct Running {
    id: String,
    pid: u32,
    /// Its writable layer, if the engine names one.
    layer: Option<PathBuf>,
    /// The paths in the container at which volumes are mounted, and whether their files count.
    mounts: Vec<(PathBuf, bool)>,
}

impl Places {
    /// The places of a pod whose volumes are in `volumes_dir`.
    pub fn of(
        pod: &Pod,
        (observed, runtime): (Option<&ObservedPod>, &dyn Runtime),
        stats: Option<&PodStats>,
        volumes_dir: &Path,
        disk: Contents,
    ) -> Self {
        let volumes = view::spec(pod).volumes.iter().flatten().filter(|_| disk.volumes);
        let on_disk =
            volumes.filter(|it| it.empty_dir.as_ref().is_some_and(|it| it.medium.as_deref() != Some("Memory")));
        let names: Vec<&String> = on_disk.map(|volume| &volume.name).collect();
        let instances = || observed.into_iter().flat_map(|observed| &observed.containers);
        let running = instances().filter(|it| it.state.is_running()).filter_map(|instance| {
            let (container, location) = (view::container(pod, &instance.name)?, runtime.locate(&instance.id)?);
            let mounts = container.volume_mounts.iter().flatten();
            let mounts = mounts.map(|it| (Path::new("/").join(&it.mount_path), names.contains(&&it.name))).collect();
            Some(Running {
                id: instance.id.clone(),
                pid: location.pid?,
                layer: location.writable_layer.clone(),
                mounts,
            })
        });
        let known_volumes = stats.iter().flat_map(|it| &it.volumes).filter(|it| names.contains(&&it.name));
        let containers = stats.iter().flat_map(|it| &it.containers);
        let known_containers =
            containers.flat_map(|it| [it.rootfs.filter(|_| disk.layers), it.logs.filter(|_| disk.logs)]);
        let known = known_volumes.map(|it| it.used).chain(known_containers.flatten());
        Self {
            empty_dirs: names.iter().map(|name| volumes_dir.join(name)).collect(),
            has_layers: disk.layers,
            logs: instances().filter(|_| disk.logs).filter_map(|it| runtime.locate(&it.id)?.log.clone()).collect(),
            running: running.collect(),
            known: sum(known),
        }
    }

    fn measure(&self, hierarchy: &Hierarchy, entries: usize) -> DiskUsage {
        let layers = self.running.iter().filter(|_| self.has_layers);
        let layers = layers.filter_map(|it| it.layer.clone().or_else(|| usage::process::writable_layer(it.pid)));
        let walked = self.empty_dirs.iter().cloned().chain(layers).map(|path| directory_usage(&path, entries));
        let walked = sum(walked.chain(self.logs.iter().map(|path| rotated_file_usage(path))));
        let mut open = BTreeMap::new();
        for container in &self.running {
            let pids = hierarchy.container(container.pid, &container.id).map(|it| it.process_ids()).unwrap_or_default();
            // The newest processes are the likeliest writers.
            for pid in pids.into_iter().rev().take(PROCESSES_MAX) {
                add_open_files(pid, &container.mounts, self.has_layers, &mut open);
            }
        }
        let open = open.into_values().fold(0, u64::saturating_add);
        DiskUsage { bytes: walked.bytes.max(self.known.bytes).max(open), inodes: walked.inodes.max(self.known.inodes) }
    }
}

/// The usage of each pod. Blocks.
pub(super) fn measure(pods: &[Places]) -> Vec<DiskUsage> {
    let hierarchy = Hierarchy::detect();
    let directories: usize = pods.iter().map(|it| it.empty_dirs.len() + it.running.len()).sum();
    let entries = (ENTRIES_MAX / directories.max(1)).max(ENTRIES_EACH_MIN);
    pods.iter().map(|places| places.measure(&hierarchy, entries)).collect()
}

fn sum(usages: impl Iterator<Item = DiskUsage>) -> DiskUsage {
    usages.fold(DiskUsage::default(), |sum, usage| sum + usage)
}

/// Adds the sizes of the files that a process has open for writing, by device and inode.
fn add_open_files(pid: u32, mounts: &[(PathBuf, bool)], has_layer: bool, found: &mut BTreeMap<(u64, u64), u64>) {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    for descriptor in descriptors.take(DESCRIPTORS_MAX) {
        // The link has the permissions with which the file was opened.
        let is_written = descriptor.metadata().is_ok_and(|link| link.mode() & 0o200 != 0);
        let link = descriptor.path();
        // The path decides first: a file of another volume may be on a server that does not answer.
        if is_written
            && fs::read_link(&link).is_ok_and(|path| counts(&path, mounts, has_layer))
            && let Ok(file) = fs::metadata(&link)
            && file.is_file()
        {
            found.insert((file.dev(), file.ino()), base::files::file_usage(&file));
        }
    }
}

/// Whether a path in a container is on the disk that is short.
fn counts(path: &Path, mounts: &[(PathBuf, bool)], has_layer: bool) -> bool {
    let innermost = mounts.iter().filter(|(mount, _)| path.starts_with(mount)).max_by_key(|(it, _)| it.iter().count());
    let is_in_memory = path.starts_with("/dev") || path.as_os_str().as_encoded_bytes().starts_with(b"/memfd:");
    innermost.map_or(has_layer && path.is_absolute() && !is_in_memory, |(_, counts)| *counts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn only_files_in_empty_dirs_and_the_writable_layer_count_as_pod_storage() {
        let mounts = [("/claim", false), ("/claim/scratch", true)].map(|(path, counts)| (PathBuf::from(path), counts));
        for (path, has_layer, expected) in [
            ("/claim/rows", true, false),
            ("/claim/scratch/a (deleted)", false, true),
            ("/claimed", true, true),
            ("/claimed", false, false),
            ("/dev/shm/a", true, false),
            ("/memfd:a (deleted)", true, false),
            ("pipe:[7]", true, false),
        ] {
            assert_eq!(counts(Path::new(path), &mounts, has_layer), expected, "{path}");
        }
    }

    #[test]
    fn a_deleted_file_counts_while_it_is_open_for_writing() {
        let dir = tempfile::tempdir().unwrap();
        let mut written = tempfile::tempfile_in(dir.path()).unwrap();
        written.write_all(&[1; 8192]).unwrap();
        fs::write(dir.path().join("read"), [1; 8192]).unwrap();
        let _read = fs::File::open(dir.path().join("read")).unwrap();
        let mut found = BTreeMap::new();
        add_open_files(std::process::id(), &[(dir.path().canonicalize().unwrap(), true)], false, &mut found);
        let file = written.metadata().unwrap();
        assert_eq!(found, [((file.dev(), file.ino()), base::files::file_usage(&file))].into());
    }
}
