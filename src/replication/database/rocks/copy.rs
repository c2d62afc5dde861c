//! Copies of a data folder that no process uses.

use std::fs::{self, File};
use std::path::Path;

use super::lock::{LOCK, lock_database};
use crate::error::Error;
use crate::folder::{DATABASE_FOLDER, make_private};

/// Extension of tables, which are never changed.
const TABLE: &str = "sst";

/// Copies the data folder `from` to `to`, which must not exist, without its snapshots. What never changes is linked where
/// that is possible. Nobody can open the original until the returned file is dropped.
///
/// # Errors
/// [`Error::InUse`] when a process uses the folder, [`Error::Disk`] when it cannot be read or written.
pub fn copy(from: &Path, to: &Path) -> Result<File, Error> {
    let held = lock_database(from)?;
    make_private(to)?;
    copy_files(from, to)?;
    copy_files(&from.join(DATABASE_FOLDER), &to.join(DATABASE_FOLDER))?;
    Ok(held)
}

/// Copies the files of a folder, not those of folders in it.
fn copy_files(from: &Path, to: &Path) -> Result<(), Error> {
    make_private(to)?;
    for entry in fs::read_dir(from).map_err(|error| Error::from_io(from, "reading the directory", &error))? {
        let entry = entry.map_err(|error| Error::from_io(from, "reading the directory", &error))?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        if entry.file_name() == LOCK || !source.is_file() {
            continue;
        }
        let is_table = source.extension().is_some_and(|extension| extension == TABLE);
        if is_table && fs::hard_link(&source, &target).is_ok() {
            continue;
        }
        let copied = fs::copy(&source, &target).and_then(|_| File::open(&target)?.sync_all());
        copied.map_err(|error| Error::from_io(&target, "copying", &error))?;
    }
    File::open(to).and_then(|folder| folder.sync_all()).map_err(|error| Error::from_io(to, "syncing", &error))
}
