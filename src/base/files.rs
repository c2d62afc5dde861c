//! Private folders, atomic writes, and the disk usage of files.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use crate::platform;

/// A failed operation on a file or folder.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {}: {source}", path.display())]
pub struct DiskError {
    /// The operation, as a verb.
    pub action: &'static str,
    /// The file or folder.
    pub path: PathBuf,
    /// The error of the system.
    pub source: std::io::Error,
}

impl DiskError {
    /// For `map_err` on file operations.
    pub fn of(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self { action, path, source }
    }
}

/// Creates a folder that only its owner may enter, and its missing parents.
pub fn create_private_folder(folder: &Path) -> Result<(), DiskError> {
    platform::create_private_folders(folder).map_err(DiskError::of("make", folder))
}

/// Replaces a file atomically: after a crash it holds the old or the new content.
pub fn replace_file(path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
    let temporary = path.with_extension("new");
    let write = || -> std::io::Result<()> {
        let mut file = platform::private_file_options().create(true).truncate(true).open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        platform::rename_durably(&temporary, path)
    };
    write().map_err(|error| {
        // An incomplete file is of no use, and takes room.
        let _ = fs::remove_file(&temporary);
        DiskError::of("write", path)(error)
    })
}

/// The disk usage of a file in bytes.
pub fn file_usage(found: &fs::Metadata) -> u64 {
    platform::allocated_bytes(found)
}

/// The disk usage of all files in a folder in bytes. Links are not followed.
pub fn folder_usage(folder: &Path) -> u64 {
    let (mut bytes, mut folders) = (0, vec![folder.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let Ok(found) = entry.metadata() else { continue };
            bytes += file_usage(&found);
            if found.is_dir() {
                folders.push(entry.path());
            }
        }
    }
    bytes
}
