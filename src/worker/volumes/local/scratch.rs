//! The directory of one backup, drill or restore, with its mounts and devices. It is on the volumes' disk, because a
//! reflink and a rename cannot leave that.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::image;
use super::mapper::Mapped;
use crate::mounts::mounts_below;
use crate::mounts::tmpfs::unmount;

/// The directory among the volumes that has all scratch directories.
pub(super) const FOLDER: &str = "scratch";
/// The only mount point in a scratch directory.
const MOUNT: &str = "mount";
/// Snapshots, drills and restores are given up before they leave less than this to the volumes.
pub(super) const FREE_BYTES_MIN: u64 = 256 << 20;
/// The part of the disk that a drill leaves free, so that it causes no disk pressure.
const DRILL_SPARE_PERCENT: u64 = 20;

/// A scratch directory. It stays until [`Self::remove`], or until the agent's next start.
#[derive(Debug)]
pub struct Scratch(pub(super) PathBuf);

impl Scratch {
    pub(super) fn create(volumes: &Path) -> Result<Self, String> {
        let scratch = Self(volumes.join(FOLDER).join(base::random::suffix(12)));
        base::files::create_private_folder(&scratch.mount_point()).map_err(|error| error.to_string())?;
        Ok(scratch)
    }

    pub(super) fn mount_point(&self) -> PathBuf {
        self.0.join(MOUNT)
    }

    /// Whether a drill may write this many bytes.
    pub(super) fn has_space(&self, bytes: u64) -> bool {
        nix::sys::statvfs::statvfs(&self.0).is_ok_and(|disk| {
            let usable = disk.blocks_available().saturating_sub(disk.blocks() / 100 * DRILL_SPARE_PERCENT);
            usable.saturating_mul(disk.fragment_size()) > bytes.saturating_add(FREE_BYTES_MIN)
        })
    }

    /// Returns, with a message, when the disk is nearly full.
    pub async fn until_disk_full(&self) -> String {
        let mut checks = tokio::time::interval(Duration::from_millis(250));
        while !image::free_bytes(&self.0).is_ok_and(|free| free < FREE_BYTES_MIN) {
            checks.tick().await;
        }
        format!("the disk of the node's volumes has less than {} MiB free: free up disk space", FREE_BYTES_MIN >> 20)
    }

    /// Unmounts and deletes everything in it.
    pub async fn remove(self) {
        if let Err(error) = base::blocking(move || remove(&self.0)).await {
            tracing::warn!(error, "failed to remove a scratch directory, retrying at the next start");
        }
    }
}

/// Removes the scratch directories that an agent has left.
pub(super) fn remove_all(volumes: &Path) -> io::Result<()> {
    // On a failed disk the directories cannot be read, but their mounts would keep the disk busy.
    let folder = super::as_listed(volumes).join(FOLDER);
    mounts_below(&folder)?.iter().filter(|point| point.ends_with(MOUNT)).try_for_each(|point| unmount(point))?;
    fs::read_dir(volumes.join(FOLDER)).into_iter().flatten().try_for_each(|entry| remove(&entry?.path()))
}

fn remove(scratch: &Path) -> io::Result<()> {
    let point = scratch.join(MOUNT);
    unmount(&point)?;
    // This fails while anything is mounted there, which may be a volume in use.
    match fs::remove_dir(&point) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    image::attached(scratch).iter().filter_map(|(device, _)| Mapped::snapshot(device)).for_each(|it| it.release());
    image::detach_all(scratch);
    fs::remove_dir_all(scratch)
}
