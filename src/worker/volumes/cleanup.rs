//! Removes what the volumes of an agent that has ended leave on a machine.

use crate::memory_folders::{MemoryFolders, unmount_subpaths_in};
use crate::pod_folders::{MEMORY, MOUNTS};
use base::files::DiskError;
use std::path::{Path, PathBuf};

/// Deletes the volumes in memory that the agents of a cluster have left on this machine. The agents must have
/// ended.
///
/// # Errors
/// When something cannot be deleted.
pub fn delete_memory_volumes(cluster: &str) -> Result<(), DiskError> {
    MemoryFolders::default().delete_cluster(cluster)
}

/// Unmounts the subpaths of volumes that a killed agent has left in its data folder. Must be done before the folder is
/// deleted, which would delete the files in the volumes.
///
/// # Errors
/// When something cannot be unmounted.
pub fn unmount_subpaths(dir: &Path) -> Result<(), DiskError> {
    unmount_subpaths_in(&dir.join(MEMORY))
}

/// Unmounts the volumes in an agent's data folder, those of other machines included. Must be done before the folder is deleted, with
/// all that can be reached through it; the agent must have ended.
///
/// # Errors
/// When one cannot be unmounted.
pub fn unmount_volumes(dir: &Path) -> Result<(), DiskError> {
    let mounts = dir.join(MOUNTS);
    for point in crate::mounts::mounts_below(&mounts).map_err(DiskError::of("read the mounts in", &mounts))? {
        // By a program: a server that does not answer must not keep this process.
        let unmounted = std::process::Command::new("umount").args(["--lazy", "--no-canonicalize"]).arg(&point).status();
        if !unmounted.is_ok_and(|status| status.success()) {
            return Err(DiskError::of("unmount", &point)(std::io::Error::other("umount failed")));
        }
    }
    let place = crate::local::Place::own(dir);
    unmount_local_volumes(place.path())
}

/// Unmounts the local volumes in a directory for volumes and frees their loop devices. The agent must have exited.
///
/// # Errors
/// When one cannot be unmounted.
pub fn unmount_local_volumes(dir: &Path) -> Result<(), DiskError> {
    crate::local::unmount_all(dir).map_err(DiskError::of("unmount the volumes in", dir))
}

/// The mount points at and below a canonical path, the oldest first.
///
/// # Errors
/// When the kernel's list cannot be read.
pub fn mount_points(dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    crate::mounts::mounts_below(dir).map_err(DiskError::of("read the mounts in", dir))
}
