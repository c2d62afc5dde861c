//! Claims of names, such as port numbers, that all programs of this machine share. A claim is a symbolic link to its owner,
//! a directory or a process, and lasts as long as the owner exists.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::{DirBuilder, File, Permissions, TryLockError};
use std::io::Result;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Mode of a directory of claims: all users may add claims, and remove only their own.
const SHARED: u32 = 0o1777;
/// How long to wait for the lock.
const LOCK_DEADLINE: Duration = Duration::from_secs(10);
/// Interval between attempts to lock.
const LOCK_INTERVAL: Duration = Duration::from_millis(5);

/// The directory of claims of ports.
pub fn ports_dir() -> PathBuf {
    std::env::temp_dir().join("barque-ports")
}

/// The directory of claims of the address ranges of local clusters.
pub fn ranges_dir() -> PathBuf {
    std::env::temp_dir().join("barque-ranges")
}

/// A directory of claims, locked until this is dropped.
#[derive(Debug)]
pub struct Claims<'a> {
    dir: &'a Path,
    _lock: File,
}

impl<'a> Claims<'a> {
    /// Locks the directory, and creates it if it is missing.
    ///
    /// # Errors
    /// When it cannot be opened, or another process keeps the lock.
    pub fn lock(dir: &'a Path) -> Result<Self> {
        if DirBuilder::new().mode(SHARED).create(dir).is_ok() {
            // The umask may have removed what other users need.
            std::fs::set_permissions(dir, Permissions::from_mode(SHARED))?;
        }
        let file = File::open(dir)?;
        let end = Instant::now() + LOCK_DEADLINE;
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(Self { dir, _lock: file }),
                Err(TryLockError::WouldBlock) if Instant::now() < end => std::thread::sleep(LOCK_INTERVAL),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// The claimed names. Claims whose owner is gone are removed.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn taken(&self) -> Result<BTreeSet<String>> {
        let mut taken = BTreeSet::new();
        for entry in std::fs::read_dir(self.dir)? {
            let entry = entry?;
            let owner_exists = std::fs::read_link(entry.path()).and_then(|owner| owner.try_exists());
            // Another user's claim stays until that user claims something.
            if owner_exists.is_ok_and(|exists| !exists) && std::fs::remove_file(entry.path()).is_ok() {
                continue;
            }
            taken.extend(entry.file_name().into_string());
        }
        Ok(taken)
    }

    /// Claims a name that is not taken. `owner` must exist, and be an absolute path.
    ///
    /// # Errors
    /// When the name is taken, or the link cannot be created.
    pub fn add(&self, name: impl Display, owner: &Path) -> Result<()> {
        symlink(owner, self.dir.join(name.to_string()))
    }
}
