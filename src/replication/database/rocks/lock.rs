//! Exclusive use of a data folder, from before its checks until after its database is closed.
//!
//! RocksDB's own lock is a POSIX record lock on its file `LOCK`. It excludes other processes, including older releases,
//! but not this one, which also loses it by closing any descriptor of that file. So the folder itself is locked first,
//! with `flock`, which has neither property.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

use crate::error::Error;
use crate::folder::DATABASE_FOLDER;

/// The file that RocksDB locks while a database is open.
pub const LOCK: &str = "LOCK";

/// Both locks of a data folder. RocksDB can open the database in this process while they are held.
pub struct FolderLock {
    dir: PathBuf,
    folder: File,
    database: Option<File>,
}

impl FolderLock {
    /// Locks the folder, and RocksDB's lock file if it exists. Changes nothing on disk.
    ///
    /// # Errors
    /// [`Error::InUse`] or [`Error::Disk`].
    pub fn acquire(dir: &Path) -> Result<Self, Error> {
        let folder = File::open(dir).map_err(|error| Error::from_io(dir, "opening", &error))?;
        folder.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => in_use(dir),
            TryLockError::Error(error) => Error::from_io(dir, "locking", &error),
        })?;
        let mut lock = Self { dir: dir.to_owned(), folder, database: None };
        if dir.join(DATABASE_FOLDER).join(LOCK).exists() {
            lock.include_database()?;
        }
        Ok(lock)
    }

    /// Creates and locks RocksDB's lock file, if it was missing.
    ///
    /// # Errors
    /// As [`FolderLock::acquire`].
    pub fn include_database(&mut self) -> Result<(), Error> {
        if self.database.is_none() {
            self.database = Some(lock_database(&self.dir)?);
        }
        Ok(())
    }
}

impl Drop for FolderLock {
    fn drop(&mut self) {
        // First, because closing it later would release the lock of the next user in this process.
        self.database = None;
        // Closing is not enough while a child process that is being started shares the descriptor.
        let _ = self.folder.unlock();
    }
}

/// Takes RocksDB's lock in the data folder `dir`, until the returned file is dropped.
///
/// # Errors
/// [`Error::InUse`] when another process holds it; [`Error::Disk`].
pub fn lock_database(dir: &Path) -> Result<File, Error> {
    let path = dir.join(DATABASE_FOLDER).join(LOCK);
    let opened = File::options().write(true).create(true).truncate(false).open(&path);
    let file = opened.map_err(|error| Error::from_io(&path, "opening", &error))?;
    let whole =
        libc::flock { l_type: libc::F_WRLCK as i16, l_whence: libc::SEEK_SET as i16, l_start: 0, l_len: 0, l_pid: 0 };
    fcntl(&file, FcntlArg::F_SETLK(&whole)).map_err(|errno| match errno {
        Errno::EACCES | Errno::EAGAIN => in_use(dir),
        errno => Error::from_io(&path, "locking", &errno.into()),
    })?;
    Ok(file)
}

fn in_use(dir: &Path) -> Error {
    Error::InUse { dir: dir.to_owned(), reason: "it is locked".into() }
}
