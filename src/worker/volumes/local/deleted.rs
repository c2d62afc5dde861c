//! Deleted volumes: kept for a day in case that somebody wants one back, unless their room is needed.

use super::expiry::{Expiry, purge};
use super::{LocalVolume, image};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

/// The folder of deleted volumes within that of the volumes.
pub(super) const FOLDER: &str = "deleted";

/// Puts the data of a volume away. Data that are gone already are fine.
pub(super) fn soft_delete(folder: &Path, volume: &LocalVolume) -> io::Result<()> {
    let bin = folder.join(FOLDER);
    fs::create_dir_all(&bin)?;
    let point = folder.join(&volume.name);
    match fs::rename(image::path(folder, &volume.name), image::path(&bin, &volume.name)) {
        Ok(()) => {
            // The day begins now.
            fs::File::open(image::path(&bin, &volume.name))?.set_modified(SystemTime::now())?;
            // An empty mount point.
            let _ = fs::remove_dir(&point);
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            // On a machine without loop devices the folder is the volume.
            match fs::rename(&point, bin.join(&volume.name)) {
                Ok(()) => fs::File::open(bin.join(&volume.name))?.set_modified(SystemTime::now())?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Err(error) => return Err(error),
    }
    fs::File::open(folder)?.sync_all()
}

/// Brings a deleted volume back; returns whether there was one.
pub(super) fn restore(folder: &Path, name: &str) -> io::Result<bool> {
    let bin = folder.join(FOLDER);
    for (from, to) in [(image::path(&bin, name), image::path(folder, name)), (bin.join(name), folder.join(name))] {
        match fs::rename(from, to) {
            Ok(()) => {
                tracing::info!(volume = name, "restored deleted volume");
                fs::File::open(folder)?.sync_all()?;
                return Ok(true);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

/// Deletes the oldest deleted volume for good; returns whether there was one.
pub(super) fn remove_oldest(folder: &Path) -> bool {
    Expiry::load(folder.join(FOLDER)).oldest().is_some_and(|path| {
        // XFS frees the blocks of a removed file later, and those of a truncated one at once. A folder is only removed.
        let file = fs::File::options().write(true).open(&path).ok();
        let is_removed = purge(&path);
        if let Some(file) = file.filter(|file| file.metadata().is_ok_and(|found| found.nlink() == 0)) {
            let _ = file.set_len(0);
        }
        is_removed
    })
}
