//! Snapshots of mounted volumes by device-mapper, for disks whose file system has no reflinks.
//!
//! A volume is mounted through an origin device on its loop device, which removes itself when its last user has gone. Its
//! target is `snapshot-origin` only during a backup, because that has no discards, and otherwise `linear`.

use std::fs;
use std::path::Path;

use crate::programs::run;

/// The sectors that are copied together when one of them is first overwritten: 64 KiB.
const CHUNK_SECTORS: u32 = 128;

/// A device-mapper device.
pub(crate) struct Mapped {
    name: String,
    /// Its device file, which does not depend on udev.
    pub path: String,
}

impl Mapped {
    /// The origin device on a loop device.
    pub fn origin(device: &str) -> Option<Self> {
        Self::holder(device, &name("origin", device))
    }

    /// The snapshot whose copied chunks are on this loop device.
    pub fn snapshot(store: &str) -> Option<Self> {
        Self::holder(store, &name("snapshot", store))
    }

    fn holder(device: &str, name: &str) -> Option<Self> {
        let mut holders = fs::read_dir(sysfs(device, "holders")).ok()?.flatten();
        let found =
            holders.find(|one| fs::read_to_string(one.path().join("dm/name")).is_ok_and(|it| it.trim() == name))?;
        Some(Self { name: name.to_owned(), path: format!("/dev/{}", found.file_name().display()) })
    }

    /// Creates the origin device of a loop device that is not mounted.
    pub async fn create_origin(device: &str) -> Result<(), String> {
        let name = name("origin", device);
        dmsetup(&["create", &name, "--table", &linear_table(device)?]).await?;
        // A container may have the control device, but none of those that it creates.
        if Self::origin(device).is_none_or(|created| fs::File::open(created.path).is_err()) {
            dmsetup(&["remove", "--retry", &name]).await?;
            return Err(format!("{name} has no device file"));
        }
        Ok(())
    }

    /// Gives an origin the size of its loop device. That has to wait for the end of a snapshot.
    pub async fn resize(&self, device: &str) -> Result<(), String> {
        if sectors(&self.path)? == sectors(device)? {
            return Ok(());
        }
        self.pass_through(device).await
    }

    /// Makes an origin linear, unless it has a snapshot. The caller holds the volume's lock.
    pub async fn pass_through(&self, device: &str) -> Result<(), String> {
        if !fs::read_dir(sysfs(device, "holders")).is_ok_and(|holders| holders.count() == 1) {
            return Err("a backup is reading a snapshot of the volume".to_owned());
        }
        dmsetup(&["reload", &self.name, "--table", &linear_table(device)?]).await?;
        self.resume().await
    }

    /// Takes a snapshot of this origin. `store` is the loop device for the chunks that are overwritten afterwards.
    pub async fn take_snapshot(&self, device: &str, store: &str) -> Result<Self, String> {
        let (origin, snapshot) = (self.name.clone(), name("snapshot", store));
        let length = sectors(&self.path)?;
        let table = format!("0 {length} snapshot {device} {store} N {CHUNK_SECTORS}");
        // An agent that died between the next two steps has left an empty device.
        let _ = dmsetup(&["remove", &snapshot]).await;
        dmsetup(&["create", &snapshot, "--notable"]).await?;
        dmsetup(&["load", &snapshot, "--table", &table]).await?;
        dmsetup(&["load", &origin, "--table", &format!("0 {length} snapshot-origin {device}")]).await?;
        // One process that outlives the agent, so that writes always resume. The file system is not frozen: the snapshot
        // is crash-consistent, and a hook may have frozen it already.
        let script = r#"trap '' TERM PIPE; exec 2>&1; dm() { dmsetup --noudevsync --nolockfs "$@"; }
            dm suspend "$0" && dm resume "$1"; taken=$?; dm resume "$0" && exit $taken"#;
        let switch = move || std::process::Command::new("sh").args(["-c", script, &origin, &snapshot]).output();
        let output = base::blocking(switch).await?;
        let taken = Self::snapshot(store).filter(|_| output.status.success());
        taken.ok_or_else(|| format!("dmsetup: {}", String::from_utf8_lossy(&output.stdout).trim()))
    }

    /// Whether a snapshot has overflowed, so that reads of it fail.
    pub async fn is_invalid(&self) -> Result<bool, String> {
        Ok(dmsetup(&["status", &self.name]).await?.contains("Invalid"))
    }

    /// Lets I/O continue, with the table that was loaded last.
    pub async fn resume(&self) -> Result<(), String> {
        dmsetup(&["resume", "--nolockfs", &self.name]).await.map(drop)
    }

    /// Removes the device as soon as nothing uses it. Blocks briefly.
    pub fn release(&self) {
        let removed =
            std::process::Command::new("dmsetup").args(["--noudevsync", "remove", "--deferred", &self.name]).output();
        if !removed.is_ok_and(|output| output.status.success()) {
            tracing::debug!(name = self.name, "failed to remove device-mapper device; it may have removed itself");
        }
    }
}

/// Whether the kernel has device-mapper.
pub(super) fn is_available() -> bool {
    Path::new("/dev/mapper/control").exists()
}

fn name(role: &str, device: &str) -> String {
    format!("barque-{role}-{}", device.trim_start_matches("/dev/"))
}

fn sysfs(device: &str, file: &str) -> String {
    format!("/sys/block/{}/{file}", device.trim_start_matches("/dev/"))
}

fn sectors(device: &str) -> Result<String, String> {
    let size = fs::read_to_string(sysfs(device, "size"));
    Ok(size.map_err(|error| format!("failed to read the size of {device}: {error}"))?.trim().to_owned())
}

fn linear_table(device: &str) -> Result<String, String> {
    Ok(format!("0 {} linear {device} 0", sectors(device)?))
}

async fn dmsetup(arguments: &[&str]) -> Result<String, String> {
    run("dmsetup", &[&["--noudevsync"], arguments].concat()).await
}
