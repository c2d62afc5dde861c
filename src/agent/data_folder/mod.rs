//! The agent's data folder: the cluster it belongs to, the highest revision seen, the masters, this node's pods, and
//! their volumes.
//!
//! With it an agent that restarts while no master answers still runs its pods.

mod files;
mod memory_folders;
mod pulled_images;
mod unknown_pods;

pub use memory_folders::MemoryFolders;
pub(crate) use pulled_images::PulledImages;
pub(crate) use unknown_pods::{STOP, UnknownPods};

use crate::certificates::Authorities;
use crate::mounts::tmpfs;
use crate::{Error, Options};
use client::Seen;
pub(crate) use files::folder_usage;
use files::{create_private_folder, file_usage, replace_file};
use identity::Epoch;
use k8s_openapi::api::core::v1::Pod;
use memory_folders::{AgentMemoryFolder, SUBPATH_MOUNTS, remove_empty_folders, unmount_subpaths_in};
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

/// The folder for volumes in memory within the data folder, for machines without a tmpfs.
const MEMORY: &str = "memory";

/// The folder for what is mounted from other machines.
const MOUNTS: &str = "mounts";

/// The file with the authorities that replace those with which the node has joined.
const AUTHORITIES: &str = "authorities.json";
/// The file with the newest epoch of the cluster.
const EPOCH: &str = "epoch.json";

/// The file with the volumes of a pod's claims.
const CLAIMED_VOLUMES: &str = "claims.json";

/// The content of `seen.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Checkpoint {
    /// The cluster that the folder belongs to.
    cluster: String,
    /// The highest revision seen, and the evidence by which a rollback of the cluster is detected.
    #[serde(flatten)]
    seen: Seen,
}

/// An agent's data folder.
#[derive(Debug, Clone)]
pub(crate) struct DataFolder {
    dir: PathBuf,
    memory: AgentMemoryFolder,
    cluster: String,
}

/// The size of a file system and its free space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DiskSpace {
    /// Its size in bytes.
    pub bytes: u64,
    /// How many of them are free.
    pub free_bytes: u64,
    /// Its number of inodes; 0 without a limit.
    pub inodes: u64,
    /// How many of them are free.
    pub free_inodes: u64,
}

impl DataFolder {
    /// Opens the folder, or creates it, and returns what was seen of the cluster. `engine_shares_mounts` says whether the
    /// container engine sees what this process mounts.
    ///
    /// # Errors
    /// [`Error::OtherCluster`] for the folder of another cluster, [`Error::Disk`] when it cannot be used. A damaged
    /// `seen.json` is an error too: with revision 0 an outdated list of pods could stop healthy ones.
    pub fn open(options: &Options, engine_shares_mounts: bool) -> Result<(Self, Seen), Error> {
        let dir = options.dir.clone();
        let on_disk = dir.join(MEMORY);
        let memory = match &options.memory_dir {
            Some(folders) => folders.choose(&options.cluster, &options.node, engine_shares_mounts, on_disk),
            None => AgentMemoryFolder { path: on_disk, own_tmpfs: false, previous: None },
        };
        let folder = Self { dir, memory, cluster: options.cluster.clone() };
        for path in [folder.dir.clone(), folder.pods_dir(), folder.memory.path.clone(), folder.subpath_mounts_dir()] {
            create_private_folder(&path)?;
        }
        unmount_subpaths_in(&folder.memory.path)?;
        if let Some(previous) = &folder.memory.previous {
            unmount_subpaths_in(previous)?;
            let _ = fs::remove_dir(previous.join(SUBPATH_MOUNTS));
            let _ = fs::remove_dir(previous);
        }
        let path = folder.checkpoint_path();
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                if let Err(error) = folder.save_seen(Seen::default()) {
                    tracing::warn!(%error, "failed to create revision marker file, retrying later");
                }
                return Ok((folder, Seen::default()));
            }
            Err(error) => return Err(Error::disk("read", &path)(error)),
        };
        let checkpoint: Checkpoint = serde_json::from_slice(&bytes)
            .map_err(|error| Error::disk("parse", &path)(std::io::Error::other(error)))?;
        if checkpoint.cluster != options.cluster {
            let (expected, found) = (options.cluster.clone(), checkpoint.cluster);
            return Err(Error::OtherCluster { path: folder.dir, expected, found });
        }
        Ok((folder, checkpoint.seen))
    }

    /// The space on the file system of the data folder, on which the pods' volumes lie.
    pub fn disk_space(&self) -> Result<DiskSpace, Error> {
        let found =
            nix::sys::statvfs::statvfs(&self.dir).map_err(|errno| Error::disk("measure", &self.dir)(errno.into()))?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
        Ok(DiskSpace {
            bytes: bytes(found.blocks()),
            free_bytes: bytes(found.blocks_available()),
            inodes: found.files(),
            free_inodes: found.files_available(),
        })
    }

    /// Unmounts the agent's own tmpfs if no pod has a volume there. The agent must have ended.
    pub fn close(&self) {
        if !self.memory.own_tmpfs {
            return;
        }
        let _ = fs::remove_dir(self.subpath_mounts_dir());
        let empty = fs::read_dir(&self.memory.path).is_ok_and(|mut entries| entries.next().is_none());
        if empty {
            match tmpfs::unmount(&self.memory.path) {
                Ok(()) => remove_empty_folders(&self.memory.path, 3),
                Err(error) => tracing::warn!(%error, "failed to unmount tmpfs"),
            }
        }
    }

    /// Saves the highest revision seen. Must be done before the agent acts on that revision.
    pub fn save_seen(&self, seen: Seen) -> Result<(), Error> {
        let (path, checkpoint) = (self.checkpoint_path(), Checkpoint { cluster: self.cluster.clone(), seen });
        match self.write_json(&path, &checkpoint) {
            // On a full disk there is no room for another file, but the old one can be overwritten.
            Err(error) => overwrite(&path, &checkpoint).map_err(|_| error),
            Ok(()) => Ok(()),
        }
    }

    /// Saves the list of masters.
    pub fn save_masters(&self, masters: &[client::Address]) -> Result<(), Error> {
        self.write_json(&self.dir.join("masters.json"), &masters)
    }

    /// The saved list of masters; empty without one.
    pub fn masters(&self) -> Vec<client::Address> {
        read_masters(&self.dir)
    }

    /// Saves the newest epoch of the cluster.
    pub fn save_epoch(&self, epoch: &Epoch) -> Result<(), Error> {
        self.write_json(&self.dir.join(EPOCH), &epoch.to_string())
    }

    /// The newest epoch of the cluster that was saved.
    pub fn epoch(&self) -> Epoch {
        read_epoch(&self.dir)
    }

    /// Saves the authorities that this agent trusts.
    pub fn save_authorities(&self, authorities: &Authorities) -> Result<(), Error> {
        self.write_json(&self.dir.join(AUTHORITIES), authorities)
    }

    /// The authorities that were saved; empty without any.
    pub fn authorities(&self) -> Authorities {
        read_authorities(&self.dir).unwrap_or_default()
    }

    /// Saves the pods that the cluster does not know.
    pub fn save_unknown_pods(&self, pods: &UnknownPods) -> Result<(), Error> {
        self.write_json(&self.dir.join("unknown-pods.json"), pods)
    }

    /// The pods that the cluster does not know, as they were saved.
    pub fn unknown_pods(&self) -> UnknownPods {
        let bytes = fs::read(self.dir.join("unknown-pods.json")).ok();
        bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }

    /// Saves the state of the pod network, in JSON.
    pub fn save_network(&self, json: &[u8]) -> Result<(), Error> {
        replace_file(&self.dir.join("network.json"), json)
    }

    /// The saved state of the pod network.
    pub fn network(&self) -> Option<Vec<u8>> {
        fs::read(self.dir.join("network.json")).ok()
    }

    /// Saves the record of pulled images.
    pub fn save_pulled_images(&self, images: &PulledImages) -> Result<(), Error> {
        self.write_json(&self.dir.join("images.json"), images)
    }

    /// The saved record of pulled images; empty without one.
    pub fn pulled_images(&self) -> PulledImages {
        let bytes = fs::read(self.dir.join("images.json")).ok();
        bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }

    /// The file with the volumes of a pod's claims.
    pub fn claimed_volumes_file(&self, uid: &str) -> PathBuf {
        self.pod_dir(uid).join(CLAIMED_VOLUMES)
    }

    /// Saves the volumes of a pod's claims.
    pub fn save_claimed_volumes<T: Serialize>(&self, uid: &str, volumes: &T) -> Result<(), Error> {
        create_private_folder(&self.pod_dir(uid))?;
        self.write_json(&self.claimed_volumes_file(uid), volumes)
    }

    /// Forgets the volumes of a pod's claims.
    pub fn forget_claimed_volumes(&self, uid: &str) -> Result<(), Error> {
        let path = self.claimed_volumes_file(uid);
        match fs::remove_file(&path) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(Error::disk("delete", &path)(error)),
        }
    }

    /// The folder for what is mounted for a pod from other machines. It lies outside of the pod's folder, which is deleted with all
    /// that is in it.
    pub fn mounts_dir(&self, uid: &str) -> PathBuf {
        self.dir.join(MOUNTS).join(safe_name(uid))
    }

    /// Saves a pod.
    pub fn save_pod(&self, uid: &str, pod: &Pod) -> Result<(), Error> {
        create_private_folder(&self.pod_dir(uid))?;
        self.write_json(&self.pod_dir(uid).join("pod.json"), pod)
    }

    /// The saved pods. One that cannot be parsed is left out, with a warning.
    pub fn saved_pods(&self) -> Vec<Pod> {
        let Ok(entries) = fs::read_dir(self.pods_dir()) else { return Vec::new() };
        let mut pods = Vec::new();
        for entry in entries.flatten() {
            let path = entry.path().join("pod.json");
            let Ok(bytes) = fs::read(&path) else { continue };
            match objects::json::view(&bytes) {
                Ok(pod) => pods.push(pod),
                Err(error) => tracing::warn!(path = %path.display(), %error, "failed to parse pod checkpoint"),
            }
        }
        pods
    }

    /// The files with the volumes of all pods' claims.
    ///
    /// # Errors
    /// When the pods' folders cannot be listed.
    pub fn claimed_volumes_files(&self) -> std::io::Result<Vec<PathBuf>> {
        let folders = fs::read_dir(self.pods_dir())?;
        folders.map(|folder| folder.map(|folder| folder.path().join(CLAIMED_VOLUMES))).collect()
    }

    /// The uids of all pods that have a folder here.
    pub fn pod_uids(&self) -> Vec<String> {
        let Ok(entries) = fs::read_dir(self.pods_dir()) else { return Vec::new() };
        entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    /// The disk usage of each pod in bytes, by uid, without its `pod.json`. Walks all of their files.
    pub fn pod_usage(&self) -> Vec<(String, u64)> {
        let bytes = |uid: String| {
            let folder = self.pod_dir(&uid);
            let own = fs::symlink_metadata(folder.join("pod.json")).map_or(0, |found| file_usage(&found));
            (uid, folder_usage(&folder).saturating_sub(own))
        };
        self.pod_uids().into_iter().map(bytes).collect()
    }

    /// Deletes a pod's folder and its volumes.
    pub fn delete_pod(&self, uid: &str) -> Result<(), Error> {
        let in_memory = self.memory.path.join(safe_name(uid));
        if self.memory.own_tmpfs {
            // Each emptyDir of medium Memory is a tmpfs of its own.
            for volume in fs::read_dir(&in_memory).into_iter().flatten().flatten() {
                tmpfs::unmount(&volume.path()).map_err(Error::disk("unmount", &volume.path()))?;
            }
        }
        let previous = self.memory.previous.as_ref().map(|folder| folder.join(safe_name(uid)));
        for folder in previous.into_iter().chain([in_memory, self.pod_dir(uid)]) {
            match fs::remove_dir_all(&folder) {
                Ok(()) => {}
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(Error::disk("delete", &folder)(error)),
            }
        }
        if let Some(folder) = &self.memory.previous {
            // Fails until the last pod with volumes there is deleted.
            let _ = fs::remove_dir(folder);
        }
        Ok(())
    }

    /// The folder of a pod's volumes on disk.
    pub fn volumes_dir(&self, uid: &str) -> PathBuf {
        self.pod_dir(uid).join("volumes")
    }

    /// The folder of a pod's volumes in memory. Volumes that an agent of an older release made stay where they are,
    /// because the pod's containers have them mounted.
    pub fn memory_volumes_dir(&self, uid: &str) -> PathBuf {
        let name = safe_name(uid);
        let previous = self.memory.previous.as_ref().map(|folder| folder.join(&name)).filter(|folder| folder.is_dir());
        previous.unwrap_or_else(|| self.memory.path.join(name))
    }

    /// Whether the agent may mount a tmpfs at `volume`.
    pub fn allows_mount_at(&self, volume: &Path) -> bool {
        self.memory.own_tmpfs && volume.starts_with(&self.memory.path)
    }

    /// The folder of a pod's own files, such as termination messages.
    pub fn pod_dir(&self, uid: &str) -> PathBuf {
        self.pods_dir().join(safe_name(uid))
    }

    /// The folder for mounts of subpaths. No pod has a folder of that name.
    pub fn subpath_mounts_dir(&self) -> PathBuf {
        self.memory.path.join(SUBPATH_MOUNTS)
    }

    fn pods_dir(&self) -> PathBuf {
        self.dir.join("pods")
    }

    fn checkpoint_path(&self) -> PathBuf {
        self.dir.join("seen.json")
    }

    fn write_json<T: Serialize + ?Sized>(&self, path: &Path, value: &T) -> Result<(), Error> {
        let bytes =
            serde_json::to_vec(value).map_err(|error| Error::disk("encode", path)(std::io::Error::other(error)))?;
        replace_file(path, &bytes)
    }
}

/// The list of masters that an agent has saved in its data folder; empty without one.
pub fn read_masters(dir: &Path) -> Vec<client::Address> {
    fs::read(dir.join("masters.json")).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

/// The authorities that an agent has saved in its data folder; `None` while those hold with which the node has joined.
pub fn read_authorities(dir: &Path) -> Option<Authorities> {
    fs::read(dir.join(AUTHORITIES)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok())
}

/// Forgets the authorities that were saved: the node joins anew.
///
/// # Errors
/// [`Error::Disk`] when the file cannot be removed.
pub fn forget_authorities(dir: &Path) -> Result<(), Error> {
    let path = dir.join(AUTHORITIES);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(Error::disk("remove", &path)(error)),
        _ => Ok(()),
    }
}

/// The newest epoch of the cluster that an agent has saved in its data folder; the first one without any.
pub fn read_epoch(dir: &Path) -> Epoch {
    let text: Option<String> = fs::read(dir.join(EPOCH)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    // Text is always an epoch.
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// Deletes the volumes in memory that agents of a deleted cluster have left on this machine. The agents must have
/// ended.
///
/// # Errors
/// [`Error::Disk`] when something cannot be deleted.
pub fn delete_memory_volumes(cluster: &str) -> Result<(), Error> {
    MemoryFolders::default().delete_cluster(cluster)
}

/// Unmounts the subpaths of volumes that a killed agent has left in its data folder. Must be done before the folder is
/// deleted, which would delete the files in the volumes.
///
/// # Errors
/// [`Error::Disk`] when something cannot be unmounted.
pub fn unmount_subpaths(dir: &Path) -> Result<(), Error> {
    unmount_subpaths_in(&dir.join(MEMORY))
}

/// Unmounts the volumes in an agent's data folder, those of other machines included. Must be done before the folder is deleted, with
/// all that can be reached through it; the agent must have ended.
///
/// # Errors
/// [`Error::Disk`] when one cannot be unmounted.
pub fn unmount_volumes(dir: &Path) -> Result<(), Error> {
    let mounts = dir.join(MOUNTS);
    for point in crate::mounts::mounts_below(&mounts).map_err(Error::disk("read the mounts in", &mounts))? {
        // By a program: a server that does not answer must not keep this process.
        let unmounted = std::process::Command::new("umount").args(["--lazy", "--no-canonicalize"]).arg(&point).status();
        if !unmounted.is_ok_and(|status| status.success()) {
            return Err(Error::disk("unmount", &point)(std::io::Error::other("umount failed")));
        }
    }
    let place = crate::local_volumes::Place::own(dir);
    unmount_local_volumes(place.path())
}

/// Unmounts the local volumes in a directory for volumes and frees their loop devices. The agent must have exited.
///
/// # Errors
/// [`Error::Disk`] when one cannot be unmounted.
pub fn unmount_local_volumes(dir: &Path) -> Result<(), Error> {
    crate::local_volumes::unmount_all(dir).map_err(Error::disk("unmount the volumes in", dir))
}

/// The mount points at and below a canonical path, the oldest first.
///
/// # Errors
/// [`Error::Disk`] when the kernel's list cannot be read.
pub fn mount_points(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    crate::mounts::mounts_below(dir).map_err(Error::disk("read the mounts in", dir))
}

/// Overwrites the file in place, which takes no room on the disk. Both contents have the same length but for a digit,
/// and are far shorter than what a disk writes atomically.
fn overwrite(path: &Path, checkpoint: &Checkpoint) -> std::io::Result<()> {
    let bytes = serde_json::to_vec(checkpoint)?;
    let mut file = fs::OpenOptions::new().write(true).open(path)?;
    file.write_all(&bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_all()
}

/// A uid as a file name. API servers make UUIDs; other characters are replaced, so that no name leads out of the
/// folder.
fn safe_name(uid: &str) -> String {
    let safe = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let name: String = uid.chars().map(|c| if safe(c) { c } else { '_' }).take(200).collect();
    if name.is_empty() { "_".to_owned() } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(dir: &Path, cluster: &str) -> Options {
        let mut options = Options::new("n", cluster, dir, ([127, 0, 0, 1], 0).into(), [127, 0, 0, 1].into());
        options.memory_dir = None;
        options
    }

    #[test]
    fn a_data_folder_keeps_its_state_and_belongs_to_one_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, seen) = DataFolder::open(&options(dir.path(), "c"), false).unwrap();
        assert_eq!(seen, Seen::default());
        folder.save_seen(Seen { revision: 7, ..seen }).unwrap();
        let pod = Pod { metadata: Default::default(), ..Default::default() };
        folder.save_pod("../evil", &pod).unwrap();
        folder.save_pod("u", &pod).unwrap();
        let (folder, seen) = DataFolder::open(&options(dir.path(), "c"), false).unwrap();
        assert_eq!((seen.revision, folder.saved_pods().len()), (7, 2));
        assert!(folder.pod_dir("../evil").starts_with(dir.path().join("pods")));
        folder.delete_pod("u").unwrap();
        assert_eq!(folder.saved_pods().len(), 1);
        assert!(matches!(DataFolder::open(&options(dir.path(), "d"), false), Err(Error::OtherCluster { .. })));
        std::fs::write(dir.path().join("seen.json"), "{").unwrap();
        assert!(matches!(DataFolder::open(&options(dir.path(), "c"), false), Err(Error::Disk { .. })));
    }

    #[test]
    fn an_agent_has_its_own_tmpfs_and_keeps_volumes_of_older_releases() {
        testkit::require!(testkit::precondition::is_root(), "root");
        let dir = tempfile::tempdir().unwrap();
        let folders = MemoryFolders { own: dir.path().join("own"), shared: dir.path().join("shared") };
        fs::create_dir(&folders.shared).unwrap();
        tmpfs::mount_at(&folders.shared, "size=1m").unwrap();
        let mut options =
            Options::new("n", "c", dir.path().join("d"), ([127, 0, 0, 1], 0).into(), [127, 0, 0, 1].into());
        options.memory_dir = Some(folders.clone());
        let open = |engine_shares_mounts| DataFolder::open(&options, engine_shares_mounts).unwrap().0;

        // Without shared mounts the volumes lie in the shared folder, as with older releases.
        let older = open(false);
        let old = older.memory_volumes_dir("old");
        assert_eq!(old, folders.shared.join("barque-c-n/old"));
        fs::create_dir(&old).unwrap();

        let folder = open(true);
        assert_eq!(folder.memory_volumes_dir("old"), old, "its containers have it mounted");
        let new = folder.memory_volumes_dir("new");
        assert_eq!(new, folders.own.join("c/n/new"));
        assert!(tmpfs::is_mounted(new.parent().unwrap()));
        fs::create_dir(&new).unwrap();
        folder.close();
        let folder = open(true);
        assert!(new.is_dir(), "a restarted agent finds its pods' volumes");

        folder.delete_pod("old").unwrap();
        assert!(!folders.shared.join("barque-c-n").exists());
        folder.delete_pod("new").unwrap();
        folder.close();
        assert!(!folders.own.exists(), "an unused tmpfs is unmounted");

        fs::create_dir(open(true).memory_volumes_dir("new")).unwrap();
        folders.delete_cluster("c").unwrap();
        assert!(!folders.own.exists());
        tmpfs::unmount(&folders.shared).unwrap();

        // Without any tmpfs, older releases had the volumes in the data folder.
        let on_disk = dir.path().join("on-disk");
        fs::create_dir(&on_disk).unwrap();
        let chosen =
            MemoryFolders { shared: dir.path().join("none"), ..folders.clone() }.choose("c", "n", true, on_disk);
        assert!(chosen.own_tmpfs && chosen.previous == Some(dir.path().join("on-disk")), "{chosen:?}");
        folders.delete_cluster("c").unwrap();
    }
}
