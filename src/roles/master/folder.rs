//! Checks of a master's folder before anything is written into it, and the lock that commands hold while they do.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use database::Storage;
use identity::Authority;
use rustix::fs::FlockOperation;

use crate::Error;
use crate::record::{AUTHORITY, DATA, FILE, KEYS, NEW_DATA, PENDING};

/// Creates the folder if necessary, and locks it against other commands that found, join, rebuild or restore in it.
pub fn lock(dir: &Path) -> Result<File, Error> {
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    let folder = created.and_then(|()| File::open(dir)).map_err(Error::file("open", dir))?;
    match rustix::fs::flock(&folder, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(folder),
        Err(_) => {
            Err(Error::Refused(format!("another command is using {}: wait until it has finished", dir.display())))
        }
    }
}

/// Checks that a cluster can be founded or joined in a folder without a record.
///
/// # Errors
/// [`Error::Refused`] when it has the data or the keys of a master.
pub fn check_unused(dir: &Path) -> Result<(), Error> {
    check_no_data(dir)?;
    let shown = dir.display();
    if has_data(&dir.join(NEW_DATA))? {
        return Err(Error::Refused(format!(
            "{shown} contains {NEW_DATA} from an interrupted restore: repeat `barque master restore`, or move the \
             directory aside to create or join a cluster"
        )));
    }
    if has_keys(dir)? && !dir.join(PENDING).exists() {
        return Err(Error::Refused(format!(
            "{shown} contains cluster keys ({KEYS}), but no {FILE} and no data. Nothing was changed. If other masters \
             are running, move the directory aside and join again; otherwise restore a backup with these keys (barque \
             master restore)"
        )));
    }
    Ok(())
}

/// Checks that a backup with these keys can be restored into the folder. Keys that are there already must be the same, as
/// after an interrupted restore.
pub fn check_restorable(dir: &Path, keys: &Authority) -> Result<(), Error> {
    if dir.join(FILE).exists() {
        return Err(Error::Refused(format!(
            "{} already contains a master. If its data is intact, start it or rebuild the cluster from it (barque \
             master rebuild); otherwise move the directory aside and restore into an empty one",
            dir.display()
        )));
    }
    check_no_data(dir)?;
    if Authority::load(&dir.join(AUTHORITY))?.is_some_and(|present| present.bundle() != keys.bundle()) {
        return Err(Error::Refused(format!(
            "{} contains different keys, which a restore would overwrite: move the directory aside and restore into an \
             empty one",
            dir.join(KEYS).display()
        )));
    }
    Ok(())
}

/// Refuses a folder that has lost its record but not its data.
fn check_no_data(dir: &Path) -> Result<(), Error> {
    if !has_data(&dir.join(DATA))? {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "{} is missing, but the directory contains a master's data. Nothing was changed. Restore the file; or, if \
         other masters are running, move the directory aside and join again; or rebuild the cluster from this data \
         (barque master rebuild)",
        dir.join(FILE).display()
    )))
}

fn has_keys(dir: &Path) -> Result<bool, Error> {
    let path = dir.join(KEYS);
    // A link to a disk that is not mounted counts.
    match fs::symlink_metadata(&path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Error::file("read", &path)(error)),
    }
}

/// Whether a data folder has any part of a database.
pub fn has_data(folder: &Path) -> Result<bool, Error> {
    match fs::read_dir(folder) {
        Ok(mut entries) => {
            Ok(entries.any(|entry| !entry.is_ok_and(|entry| !Storage::owns(&entry.file_name().to_string_lossy()))))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Error::file("read", folder)(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder_with(files: &[&str]) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        for path in files.iter().map(|file| folder.path().join(file)) {
            identity::files::write_private(&path, b"x").unwrap();
        }
        folder
    }

    #[test]
    fn only_a_folder_without_keys_and_data_is_unused() {
        for files in [
            &[][..],
            &["audit.log", "joining.json"],
            &["data/lost+found/1", "data/.keep"],
            &[PENDING],
            &[PENDING, KEYS],
        ] {
            assert!(check_unused(folder_with(files).path()).is_ok(), "{files:?}");
        }
        for (files, remedy) in [
            (&["data/FORMAT", KEYS][..], "barque master rebuild"),
            (&["data/db/CURRENT"], "barque master rebuild"),
            (&["data/FORMAT", PENDING, KEYS], "barque master rebuild"),
            (&[KEYS], "restore a backup"),
            (&["data.new/FORMAT", KEYS], "repeat `barque master restore`"),
        ] {
            let error = check_unused(folder_with(files).path()).unwrap_err().to_string();
            assert!(error.contains(remedy), "{files:?}: {error}");
        }
    }

    #[test]
    fn restore_refuses_a_directory_with_data_or_different_keys() {
        let [own, other] = ["own", "other"].map(|id| Authority::generate(id).unwrap());
        let interrupted = folder_with(&["data.new/FORMAT"]);
        own.save(&interrupted.path().join(AUTHORITY)).unwrap();
        check_restorable(interrupted.path(), &own).unwrap();
        assert!(check_restorable(interrupted.path(), &other).unwrap_err().to_string().contains("different keys"));
        for file in [FILE, KEYS, "data/FORMAT"] {
            assert!(check_restorable(folder_with(&[file]).path(), &own).is_err(), "{file}");
        }
    }
}
