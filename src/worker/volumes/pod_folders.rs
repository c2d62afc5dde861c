//! The folders of a node's pods: those on disk, those in memory, and those for mounts from other machines.

use crate::memory_folders::{
    AgentMemoryFolder, MemoryFolders, SUBPATH_MOUNTS, remove_empty_folders, unmount_subpaths_in,
};
use crate::mounts::tmpfs;
use base::files::{DiskError, create_private_folder, replace_file};
use serde::Serialize;
use std::fs;
use std::path::{Path, PathBuf};

/// The folder for volumes in memory within the data folder, for machines without a tmpfs.
pub(crate) const MEMORY: &str = "memory";

/// The folder for what is mounted from other machines.
pub(crate) const MOUNTS: &str = "mounts";

/// The file with the volumes of a pod's claims.
const CLAIMED_VOLUMES: &str = "claims.json";

/// The folders of a node's pods.
#[derive(Debug, Clone)]
pub struct PodFolders {
    /// The agent's data folder.
    dir: PathBuf,
    memory: AgentMemoryFolder,
}

impl PodFolders {
    /// Creates the folders in an agent's data folder, and unmounts the subpaths that a killed agent has left. Without
    /// `memory`, volumes in memory are in `dir` too. `engine_shares_mounts` says whether the container engine sees what
    /// this process mounts.
    ///
    /// # Errors
    /// When a folder cannot be created, or a subpath not unmounted.
    pub fn open(
        dir: &Path,
        memory: Option<&MemoryFolders>,
        cluster: &str,
        node: &str,
        engine_shares_mounts: bool,
    ) -> Result<Self, DiskError> {
        let on_disk = dir.join(MEMORY);
        let memory = match memory {
            Some(folders) => folders.choose(cluster, node, engine_shares_mounts, on_disk),
            None => AgentMemoryFolder { path: on_disk, own_tmpfs: false, previous: None },
        };
        let folder = Self { dir: dir.to_owned(), memory };
        for path in [folder.dir.clone(), folder.pods_dir(), folder.memory.path.clone(), folder.subpath_mounts_dir()] {
            create_private_folder(&path)?;
        }
        unmount_subpaths_in(&folder.memory.path)?;
        if let Some(previous) = &folder.memory.previous {
            unmount_subpaths_in(previous)?;
            let _ = fs::remove_dir(previous.join(SUBPATH_MOUNTS));
            let _ = fs::remove_dir(previous);
        }
        Ok(folder)
    }

    /// Folders that are not created, for a node that sets up no volumes.
    pub fn unopened(dir: &Path) -> Self {
        let memory = AgentMemoryFolder { path: dir.join(MEMORY), own_tmpfs: false, previous: None };
        Self { dir: dir.to_owned(), memory }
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

    /// The folder of a pod's own files, such as termination messages.
    pub fn pod_dir(&self, uid: &str) -> PathBuf {
        self.pods_dir().join(safe_name(uid))
    }

    /// The folder with the folders of all pods.
    pub fn pods_dir(&self) -> PathBuf {
        self.dir.join("pods")
    }

    /// The uids of all pods that have a folder here.
    pub fn pod_uids(&self) -> Vec<String> {
        let Ok(entries) = fs::read_dir(self.pods_dir()) else { return Vec::new() };
        entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    /// Deletes a pod's folder and its volumes.
    pub fn delete_pod(&self, uid: &str) -> Result<(), DiskError> {
        let in_memory = self.memory.path.join(safe_name(uid));
        if self.memory.own_tmpfs {
            // Each emptyDir of medium Memory is a tmpfs of its own.
            for volume in fs::read_dir(&in_memory).into_iter().flatten().flatten() {
                tmpfs::unmount(&volume.path()).map_err(DiskError::of("unmount", &volume.path()))?;
            }
        }
        let previous = self.memory.previous.as_ref().map(|folder| folder.join(safe_name(uid)));
        for folder in previous.into_iter().chain([in_memory, self.pod_dir(uid)]) {
            match fs::remove_dir_all(&folder) {
                Ok(()) => {}
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(DiskError::of("delete", &folder)(error)),
            }
        }
        if let Some(folder) = &self.memory.previous {
            // Fails until the last pod with volumes there is deleted.
            let _ = fs::remove_dir(folder);
        }
        Ok(())
    }

    /// The folder for mounts of subpaths. No pod has a folder of that name.
    pub fn subpath_mounts_dir(&self) -> PathBuf {
        self.memory.path.join(SUBPATH_MOUNTS)
    }

    /// The folder of a pod's volumes on disk.
    pub fn volumes_dir(&self, uid: &str) -> PathBuf {
        self.pod_dir(uid).join("volumes")
    }

    /// The folder of a pod's volumes in memory. Volumes that an agent of an older release made stay where they are,
    /// because the pod's containers have them mounted.
    pub(crate) fn memory_volumes_dir(&self, uid: &str) -> PathBuf {
        let name = safe_name(uid);
        let previous = self.memory.previous.as_ref().map(|folder| folder.join(&name)).filter(|folder| folder.is_dir());
        previous.unwrap_or_else(|| self.memory.path.join(name))
    }

    /// Whether the agent may mount a tmpfs at `volume`.
    pub(crate) fn allows_mount_at(&self, volume: &Path) -> bool {
        self.memory.own_tmpfs && volume.starts_with(&self.memory.path)
    }

    /// The folder for what is mounted for a pod from other machines. It lies outside of the pod's folder, which is deleted with all
    /// that is in it.
    pub(crate) fn mounts_dir(&self, uid: &str) -> PathBuf {
        self.dir.join(MOUNTS).join(safe_name(uid))
    }

    /// The file with the volumes of a pod's claims.
    pub(crate) fn claimed_volumes_file(&self, uid: &str) -> PathBuf {
        self.pod_dir(uid).join(CLAIMED_VOLUMES)
    }

    /// The files with the volumes of all pods' claims.
    ///
    /// # Errors
    /// When the pods' folders cannot be listed.
    pub(crate) fn claimed_volumes_files(&self) -> std::io::Result<Vec<PathBuf>> {
        let folders = fs::read_dir(self.pods_dir())?;
        folders.map(|folder| folder.map(|folder| folder.path().join(CLAIMED_VOLUMES))).collect()
    }

    /// Saves the volumes of a pod's claims.
    pub(crate) fn save_claimed_volumes<T: Serialize>(&self, uid: &str, volumes: &T) -> Result<(), DiskError> {
        create_private_folder(&self.pod_dir(uid))?;
        let path = self.claimed_volumes_file(uid);
        let bytes = serde_json::to_vec(volumes).map_err(|error| DiskError::of("encode", &path)(error.into()))?;
        replace_file(&path, &bytes)
    }

    /// Forgets the volumes of a pod's claims.
    pub(crate) fn forget_claimed_volumes(&self, uid: &str) -> Result<(), DiskError> {
        let path = self.claimed_volumes_file(uid);
        match fs::remove_file(&path) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(DiskError::of("delete", &path)(error)),
        }
    }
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

    #[test]
    fn agent_mounts_its_own_tmpfs_and_leaves_older_releases_volumes_in_place() {
        testkit::require!(testkit::precondition::is_root(), "root");
        let dir = tempfile::tempdir().unwrap();
        let folders = MemoryFolders { own: dir.path().join("own"), shared: dir.path().join("shared") };
        fs::create_dir(&folders.shared).unwrap();
        tmpfs::mount_at(&folders.shared, "size=1m").unwrap();
        let data = dir.path().join("d");
        let open = |shares_mounts| PodFolders::open(&data, Some(&folders), "c", "n", shares_mounts).unwrap();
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
