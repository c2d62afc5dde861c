//! The folder for volumes in memory, which must not reach a disk: Secrets, tokens, emptyDir of medium Memory.
//!
//! Each agent mounts a tmpfs of its own. An agent that may not mount uses `/dev/shm`. There systemd-logind deletes a
//! user's files when that user logs out (`RemoveIPC`), and containers may run under the same uid.

use crate::mounts::{tmpfs, unmount_all};
use base::files::{DiskError, create_private_folder};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The folder for mounts of subpaths, among those of pods' volumes in memory.
pub(crate) const SUBPATH_MOUNTS: &str = ".pins";

/// The folders of this machine for volumes in memory.
#[derive(Debug, Clone)]
pub struct MemoryFolders {
    /// The folder in which each agent mounts a tmpfs of its own.
    pub own: PathBuf,
    /// A tmpfs that all users may write to, for agents that may not mount. Agents of older releases have left volumes
    /// there.
    pub shared: PathBuf,
}

impl Default for MemoryFolders {
    fn default() -> Self {
        Self { own: "/run/barque".into(), shared: "/dev/shm".into() }
    }
}

/// The folder of one agent for volumes in memory.
#[derive(Debug, Clone)]
pub(crate) struct AgentMemoryFolder {
    pub path: PathBuf,
    /// Whether it is a tmpfs that the agent has mounted.
    pub own_tmpfs: bool,
    /// The folder that older releases used, where volumes may still be in use.
    pub previous: Option<PathBuf>,
}

impl MemoryFolders {
    /// Chooses the folder of a node's agent. It is a tmpfs of its own where the agent may mount one and the engine sees
    /// its mounts; `fallback` is for machines without any tmpfs.
    pub(crate) fn choose(
        &self,
        cluster: &str,
        node: &str,
        engine_shares_mounts: bool,
        fallback: PathBuf,
    ) -> AgentMemoryFolder {
        let is_tmpfs = statfs(&self.shared).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC);
        let shared = is_tmpfs.then(|| self.shared.join(format!("barque-{cluster}-{node}")));
        let own = self.own.join(cluster).join(node);
        let mounted = if engine_shares_mounts {
            create_private_folder(&own)
                .and_then(|()| tmpfs::mount_at(&own, "mode=0700").map_err(DiskError::of("mount a tmpfs at", &own)))
                .map_err(|error| error.to_string())
        } else {
            Err("the agent's mounts are not visible to the container engine".to_owned())
        };
        // The folder of agents that do not mount, and of older releases.
        let folder = shared.unwrap_or(fallback);
        match mounted {
            Ok(()) => {
                let previous = Some(folder).filter(|folder| folder.is_dir());
                AgentMemoryFolder { path: own, own_tmpfs: true, previous }
            }
            Err(reason) => {
                tracing::info!(
                    folder = %folder.display(), reason,
                    "failed to mount tmpfs, using an existing directory for in-memory volumes; in /dev/shm, \
                     systemd-logind may delete files of users who log out (RemoveIPC)"
                );
                AgentMemoryFolder { path: folder, own_tmpfs: false, previous: None }
            }
        }
    }

    /// Deletes the volumes of a cluster's agents.
    pub(crate) fn delete_cluster(&self, cluster: &str) -> Result<(), DiskError> {
        if cluster.is_empty() {
            return Ok(());
        }
        let own = self.own.join(cluster);
        for folder in entries(&own)? {
            unmount_subpaths_in(&folder)?;
            tmpfs::unmount(&folder).map_err(DiskError::of("unmount", &folder))?;
            fs::remove_dir_all(&folder).map_err(DiskError::of("delete", &folder))?;
        }
        remove_empty_folders(&own, 2);
        let prefix = format!("barque-{cluster}-");
        for folder in entries(&self.shared)? {
            if folder.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&prefix)) {
                unmount_subpaths_in(&folder)?;
                fs::remove_dir_all(&folder).map_err(DiskError::of("delete", &folder))?;
            }
        }
        Ok(())
    }
}

/// Unmounts the subpaths that a killed agent has left in a folder for volumes in memory.
pub(crate) fn unmount_subpaths_in(memory_dir: &Path) -> Result<(), DiskError> {
    let folder = memory_dir.join(SUBPATH_MOUNTS);
    unmount_all(&folder).map_err(DiskError::of("unmount everything in", &folder))
}

/// Deletes `folder` and its parents, `levels` in all, until one is not empty.
pub(crate) fn remove_empty_folders(folder: &Path, levels: usize) {
    let _ = folder.ancestors().take(levels).try_for_each(fs::remove_dir);
}

fn entries(folder: &Path) -> Result<Vec<PathBuf>, DiskError> {
    match fs::read_dir(folder) {
        Ok(entries) => Ok(entries.flatten().map(|entry| entry.path()).collect()),
        // A folder that cannot be read belongs to an agent of another user.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            Ok(Vec::new())
        }
        Err(error) => Err(DiskError::of("read", folder)(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};

    /// What is logged meanwhile.
    fn logged(act: impl FnOnce()) -> String {
        let log = Arc::new(Mutex::new(Vec::new()));
        let writer = log.clone();
        let subscriber = tracing_subscriber::fmt().with_writer(move || Writer(writer.clone())).finish();
        tracing::subscriber::with_default(subscriber, act);
        String::from_utf8(log.lock().unwrap().clone()).unwrap()
    }

    struct Writer(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Writer {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn agent_without_its_own_tmpfs_logs_the_fallback_location() {
        let dir = tempfile::tempdir().unwrap();
        let folders = MemoryFolders { own: dir.path().join("own"), shared: dir.path().join("no-tmpfs") };
        let fallback = dir.path().join("fallback");
        let log = logged(|| {
            let chosen = folders.choose("c", "n", false, fallback.clone());
            assert_eq!((chosen.path, chosen.own_tmpfs), (fallback.clone(), false));
        });
        for words in [&*fallback.display().to_string(), "not visible to the container engine", "RemoveIPC"] {
            assert!(log.contains(words), "{words}: {log}");
        }
    }

    #[test]
    fn deleting_a_clusters_memory_volumes_keeps_those_of_other_clusters() {
        let dir = tempfile::tempdir().unwrap();
        let folders = MemoryFolders { own: dir.path().join("own"), shared: dir.path().to_owned() };
        for name in ["barque-c1-n1", "barque-c1-n2", "barque-c2-n1", "other", "own/c1/n1/u", "own/c2/n1/u"] {
            fs::create_dir_all(dir.path().join(name)).unwrap();
        }
        folders.delete_cluster("c1").unwrap();
        folders.delete_cluster("").unwrap();
        let left = |folder: &Path| {
            let mut left: Vec<_> = fs::read_dir(folder).unwrap().map(|it| it.unwrap().file_name()).collect();
            left.sort();
            left
        };
        assert_eq!(left(dir.path()), ["barque-c2-n1", "other", "own"]);
        assert_eq!(left(&folders.own), ["c2"]);
    }
}
