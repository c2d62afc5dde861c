//! Takes a snapshot of a local volume, and mounts it so that a backup can read it. A local volume is an *image*, a file with
//! a file system of its own, or on machines without loop devices a plain directory.
//!
//! The snapshot is a reflink of the image where the node's disk has reflinks, and otherwise a device-mapper snapshot. If
//! neither is possible, the backup reads the live volume. No file system is frozen.
//!
//! On a disk without reflinks, a node that has `dmsetup` mounts volumes through device-mapper even while backups are off, so
//! enabling them needs no restart of pods.

use std::fs;
use std::path::{Path, PathBuf};

use backup_model::job::Data;
use base::blocking;

use super::mapper::{self, Mapped};
use super::scratch::{self, Scratch};
use super::{DATA, LocalVolume, LocalVolumes, copies, image};
use crate::backup_error::BackupError;
use crate::mounts::tmpfs::is_mounted;
use crate::programs::run;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The content of a volume at one instant.
pub(crate) enum BackupSnapshot {
    /// A reflink of the volume's image, in the scratch directory.
    Reflink,
    DeviceMapper(Mapped),
}

pub(crate) enum SnapshotAttempt {
    Taken(BackupSnapshot),
    /// This machine cannot take a snapshot of the volume. The text tells the user why, and what would change that.
    Unavailable(&'static str),
}

impl BackupSnapshot {
    /// Fails if the snapshot has run out of space, which makes reads of it fail.
    pub async fn check(&self) -> Result<(), BackupError> {
        if let Self::DeviceMapper(snapshot) = self
            && snapshot.is_invalid().await?
        {
            return Err(BackupError::SnapshotOverflowed);
        }
        Ok(())
    }
}

impl LocalVolumes {
    /// Creates a scratch directory on the volumes' disk.
    pub fn scratch(&self) -> Result<Scratch, BackupError> {
        self.place.check()?;
        Ok(Scratch::create(self.place.path())?)
    }

    /// Cleans up after an agent that died during a backup or a restore.
    pub async fn recover_from_backups(&self) -> Result<(), BackupError> {
        let scratches = fs::read_dir(self.place.path().join(scratch::FOLDER));
        let has_scratches = scratches.is_ok_and(|mut entries| entries.next().is_some());
        // A failed disk lists no directories, but may still have their mounts.
        if !has_scratches && self.place.check_readable().is_ok() {
            return Ok(());
        }

        // The agent may have died while it had suspended a volume's *origin*, the device-mapper device through which pods
        // write, to take its snapshot.
        let attached = image::attached(self.place.path());
        for (device, _) in &attached {
            if let Some(origin) = Mapped::origin(device) {
                origin.resume().await?;
            }
        }

        let folder = self.place.path().to_owned();
        blocking(move || scratch::remove_all(&folder)).await?;
        for (_, name) in &attached {
            self.end_backup(name).await;
        }
        Ok(())
    }

    /// Lets a volume accept discards again, and retries the VolumeSnapshots that wait for it. Call it after the backup's
    /// snapshot was removed.
    pub async fn end_backup(&self, name: &str) {
        let lock = self.lock(name);
        let _guard = lock.lock().await;
        if let Some(device) = image::device_of(self.place.path(), name)
            && let Some(origin) = Mapped::origin(&device)
            && let Err(reason) = origin.pass_through(&device).await
        {
            tracing::debug!(name, reason, "the volume has no discards until its next backup has ended");
        }
        self.released.send_modify(|count| *count += 1);
    }

    /// Takes a snapshot of a volume, if this machine can.
    pub async fn snapshot_for_backup(
        &self,
        volume: &LocalVolume,
        scratch: &Scratch,
    ) -> Result<SnapshotAttempt, BackupError> {
        let lock = self.lock(&volume.name);
        let _guard = lock.lock().await;
        // This fails for a replicated volume that another node serves.
        self.resolve(volume)?;
        // This also brings back deleted data that the node still keeps. It does not restore a backup.
        if !self.exist_or_restore(&volume.name)? {
            return Err(BackupError::DataMissing { directory: self.place.path().to_owned() });
        }

        let volume_image = self.image(&volume.name);
        if !volume_image.is_file() {
            return Ok(SnapshotAttempt::Unavailable("its volume is a plain directory"));
        }
        image::check_length(&volume_image, volume.recorded_bytes)?;
        if image::free_bytes(&scratch.0)? < scratch::FREE_BYTES_MIN {
            return Ok(SnapshotAttempt::Unavailable("the disk of the node's volumes is too full for a snapshot"));
        }

        self.flush(&volume.name).await?;
        let reflink = snapshot_file(scratch);
        let has_reflink = blocking(move || copies::share(&volume_image, &reflink)).await?;
        if has_reflink {
            return Ok(SnapshotAttempt::Taken(BackupSnapshot::Reflink));
        }
        self.snapshot_with_device_mapper(volume, scratch).await
    }

    /// Takes a device-mapper snapshot. That is possible only while the volume is mounted through device-mapper.
    async fn snapshot_with_device_mapper(
        &self,
        volume: &LocalVolume,
        scratch: &Scratch,
    ) -> Result<SnapshotAttempt, BackupError> {
        if let Some(device) = image::device_of(self.place.path(), &volume.name)
            && is_mounted(&self.mount_point(&volume.name))
            && let Some(origin) = Mapped::origin(&device)
        {
            let cow_device = create_cow_device(volume, scratch).await?;
            let snapshot = origin.take_snapshot(&device, &cow_device).await?;
            return Ok(SnapshotAttempt::Taken(BackupSnapshot::DeviceMapper(snapshot)));
        }

        let reason = if volume.is_block {
            "snapshots of block volumes need volumesDir on XFS or btrfs"
        } else if mapper::is_available() {
            "its volume was mounted without device-mapper; install the program dmsetup, and stop all its pods once"
        } else {
            "its node has neither device-mapper nor volumesDir on XFS or btrfs"
        };
        Ok(SnapshotAttempt::Unavailable(reason))
    }

    /// Returns the data that a backup reads: the snapshot, or without one the live volume. A file system is mounted in the
    /// scratch directory, so that it stays readable when the volume's pods stop.
    pub async fn mount_for_backup(
        &self,
        volume: &LocalVolume,
        snapshot: Option<&BackupSnapshot>,
        scratch: &Scratch,
    ) -> Result<Data, BackupError> {
        let volume_image = self.image(&volume.name);
        if volume.is_block {
            return Ok(Data::Image(if snapshot.is_some() { snapshot_file(scratch) } else { volume_image }));
        }

        let mount_point = scratch.mount_point();
        match snapshot {
            Some(BackupSnapshot::Reflink) => {
                let device = image::attach(&snapshot_file(scratch), volume).await?;
                mount_snapshot(&device, &mount_point, volume).await?;
            }
            Some(BackupSnapshot::DeviceMapper(snapshot)) => {
                mount_snapshot(&snapshot.path, &mount_point, volume).await?
            }
            None if volume_image.is_file() => self.mount_live_volume(volume, &mount_point).await?,
            // The volume is a plain directory.
            None => return Ok(Data::Directory(self.mount_point(&volume.name).join(DATA))),
        }
        Ok(Data::Directory(mount_point.join(DATA)))
    }

    async fn mount_live_volume(&self, volume: &LocalVolume, mount_point: &Path) -> Result<(), BackupError> {
        let lock = self.lock(&volume.name);
        let _guard = lock.lock().await;
        let pods_mount = self.mount_point(&volume.name);
        if is_mounted(&pods_mount) {
            run("mount", &["--bind", &pods_mount.to_string_lossy(), &mount_point.to_string_lossy()]).await?;
        } else {
            image::mount(&self.image(&volume.name), mount_point, &self.resolve(volume)?, false).await??;
        }
        Ok(())
    }
}

/// Returns the path of the reflink, or of a device-mapper snapshot's copy-on-write file.
fn snapshot_file(scratch: &Scratch) -> PathBuf {
    image::path(&scratch.0, "copy")
}

/// Creates the loop device on which device-mapper saves the blocks that pods overwrite during the backup. Its file is
/// sparse, so it takes only the space of those blocks.
async fn create_cow_device(volume: &LocalVolume, scratch: &Scratch) -> Result<String, BackupError> {
    let wanted_bytes = volume.bytes.saturating_mul(2).max(GIB);
    let allowed_bytes = image::free_bytes(&scratch.0)? / 2;
    let whole_mib = wanted_bytes.min(allowed_bytes) / MIB;

    let path = snapshot_file(scratch);
    fs::File::create(&path)
        .and_then(|file| file.set_len(whole_mib * MIB))
        .map_err(|error| BackupError::create(&path, error))?;
    Ok(image::attach(&path, &LocalVolume { is_block: true, ..volume.clone() }).await?)
}

/// Mounts a snapshot read-only. The device itself is writable, so that the file system can replay its journal.
async fn mount_snapshot(device: &str, mount_point: &Path, volume: &LocalVolume) -> Result<(), BackupError> {
    // XFS refuses to mount a second file system with the same UUID.
    let options = if volume.file_system == "xfs" { "ro,nosuid,nodev,nouuid" } else { "ro,nosuid,nodev" };
    let mount_point = mount_point.to_string_lossy();
    run("mount", &["--no-canonicalize", "-t", &volume.file_system, "-o", options, device, &mount_point]).await?;
    Ok(())
}
