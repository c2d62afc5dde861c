//! Snapshots of local volumes: copies of their files in the folder `snapshots`.
//!
//! Nothing is frozen: the copy is crash-consistent, and an agent that dies meanwhile leaves no pod stuck. Snapshots
//! with reserved space get their own blocks.

use super::copies::{Uncopied, copy, reserve};
use super::{LocalVolume, LocalVolumes, image};
use crate::mounts::tmpfs::is_mounted;
use base::blocking;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::SystemTime;

/// The folder of snapshots within that of the volumes.
pub(super) const FOLDER: &str = "snapshots";

/// A snapshot that is complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Taken {
    /// The size of a volume with its data.
    pub bytes: u64,
    /// The moment that they are of.
    pub at: SystemTime,
}

impl LocalVolumes {
    /// Takes a snapshot of a volume, unless there is one of that name. `in_use` tells the volumes that pods use; `reserved` says
    /// whether the snapshot is to take all of its room at once.
    ///
    /// # Errors
    /// [`Uncopied::InUse`] when it can be taken only once no pod uses the volume.
    pub async fn take_snapshot(
        &self,
        volume: &str,
        name: &str,
        in_use: impl FnOnce() -> io::Result<BTreeSet<String>> + Send + 'static,
        reserved: bool,
    ) -> Result<Taken, Uncopied> {
        self.place.check()?;
        let lock = self.lock(volume);
        let guard = lock.lock().await;
        let folder = self.snapshots();
        fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        let taken = image::path(&folder, name);
        if !taken.is_file() {
            self.replica_device(volume, false)?;
            let source = self.image(volume);
            if !source.is_file() {
                return Err(Uncopied::Failed(match self.unlimited_because() {
                    _ if volume.is_empty() => format!("{} not found", taken.display()),
                    Some(reason) => format!("directory-backed volumes do not support snapshots: {reason}"),
                    None => format!("the data of volume {volume} is missing from {}", self.place.path().display()),
                }));
            }
            let mut is_used = blocking(in_use).await?.contains(volume);
            if is_used {
                self.flush(volume).await?;
            } else {
                self.release(volume).await?;
                image::wait_until_free(&source, volume).await;
                // An engine that is late may have something to write yet.
                is_used = image::attached(self.place.path()).iter().any(|(_, name)| name == volume);
            }
            copy(self.place.path(), &source, &folder, name, is_used).await?;
        }
        // The rest may take long, and does not concern the volume.
        drop(guard);
        let (root, made) = (self.place.path().to_owned(), taken.clone());
        let finish = move || -> io::Result<Taken> {
            let found = fs::metadata(&made)?;
            let at = found.modified()?;
            if reserved {
                reserve(&root, &made)?;
                // Only the time at which it was taken says something.
                fs::File::options().write(true).open(&made)?.set_modified(at)?;
            }
            Ok(Taken { bytes: found.len(), at })
        };
        blocking(finish).await.map_err(Uncopied::Failed)
    }

    /// Deletes a snapshot for good. One that is gone already is fine.
    ///
    /// # Errors
    /// With a message, while its disk is missing.
    pub async fn delete_snapshot(&self, name: &str) -> Result<(), String> {
        self.place.check()?;
        match fs::remove_file(image::path(&self.snapshots(), name)) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Makes the data of a new volume as a copy of a snapshot or of another volume.
    pub(super) async fn make_copy(&self, source: &str, volume: &LocalVolume) -> Result<(), String> {
        let snapshot = image::path(&self.snapshots(), source);
        // No pod gets the volume that is copied before the copy is complete.
        let lock = self.lock(source);
        let _guard = lock.lock().await;
        let (file, is_used) = if snapshot.is_file() {
            (snapshot, false)
        } else {
            self.replica_device(source, false)?;
            self.flush(source).await?;
            let is_attached = image::attached(self.place.path()).iter().any(|(_, name)| name == source);
            (self.image(source), is_attached || self.opened().contains(source))
        };
        if !file.is_file() {
            return Err(format!("the volume's data source, {source}, is not on this node"));
        }
        image::check_length(&file, volume.copy_bytes)?;
        match copy(self.place.path(), &file, self.place.path(), &volume.name, is_used).await {
            Ok(()) => Ok(()),
            Err(Uncopied::InUse) => Err(format!(
                "volume {source} is in use, and the file system of {} cannot clone it while mounted: stop the pods \
                 that use it until this pod has started. A backup in progress uses it too",
                self.place.path().display()
            )),
            Err(Uncopied::Failed(reason)) => Err(reason),
        }
    }

    /// Writes what pods have written to a mounted volume into its file.
    pub(super) async fn flush(&self, volume: &str) -> Result<(), String> {
        let point = self.mount_point(volume);
        if !is_mounted(&point) {
            return Ok(());
        }
        blocking(move || rustix::fs::syncfs(fs::File::open(point)?).map_err(io::Error::from)).await
    }

    /// Whether there ever was a snapshot on this node.
    pub fn has_snapshots(&self) -> bool {
        self.snapshots().is_dir()
    }

    fn snapshots(&self) -> PathBuf {
        self.place.path().join(FOLDER)
    }
}
