//! Whether the process runs as root, and the lock of the commands that change the machine.

use std::fs::{File, TryLockError};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::Error;

/// Locked by commands that change the machine. Not in /run/lock, where any user could create and hold it.
const LOCK_FILE: &str = "/run/barque-setup.lock";

/// Whether the process runs as root.
pub fn is_root() -> bool {
    nix::unistd::geteuid().is_root()
}

/// Held while a command changes the machine. The kernel releases it when the process exits.
pub struct Lock {
    _file: File,
}

/// Takes the machine's lock for `barque COMMAND`. Fails without root, and while another command holds it.
pub fn lock(command: &str) -> Result<Lock, Error> {
    if !is_root() {
        return Err(Error::Machine(format!("`barque {command}` needs root: run it again with sudo")));
    }
    lock_file(Path::new(LOCK_FILE))
}

fn lock_file(path: &Path) -> Result<Lock, Error> {
    let file = File::options().append(true).create(true).mode(0o600).open(path).map_err(Error::file("open", path))?;
    match file.try_lock() {
        Ok(()) => Ok(Lock { _file: file }),
        Err(TryLockError::WouldBlock) => Err(Error::Machine(
            "another `barque init`, `join` or `leave` is running on this machine: wait until it has finished".into(),
        )),
        Err(TryLockError::Error(source)) => Err(Error::file("lock", path)(source)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_command_is_refused_while_the_lock_is_held() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let _held = lock_file(&path).unwrap();
        assert!(lock_file(&path).is_err_and(|error| error.to_string().contains("is running on this machine")));
    }
}
