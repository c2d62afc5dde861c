//! Stores the session token of `barque login` in `~/.kube/cache/barque`, where kubectl's credential plugin finds it.
//!
//! Each pair of cluster and kubeconfig has up to three files with a common name:
//!
//! - `NAME.json` holds the session.
//! - `NAME.lock` is locked during a login by the plugin, so that concurrent kubectl commands cause only one.
//! - `NAME.attempt` exists from the start of a browser login until one succeeds.

use std::fs::{File, TryLockError};
use std::path::PathBuf;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Error, kubeconfig};

/// A session's bearer token, and its expiry.
#[derive(PartialEq, Serialize, Deserialize)]
pub struct Cached {
    pub token: String,
    pub expires: Timestamp,
}

/// The files of one session.
pub struct Cache {
    path: PathBuf,
}

impl Cache {
    /// Selects the files for a cluster and a kubeconfig's session `name`, and creates the directory if necessary. The
    /// file name depends on the hash of the cluster's CA, so that the token is never sent to another cluster.
    pub fn new(ca_hash: &str, name: &str) -> Result<Self, Error> {
        let no_home = || Error::Access("there is no home directory: set HOME".into());
        let dir = kubeconfig::kube_directory().ok_or_else(no_home)?.join("cache").join("barque");
        base::files::create_private_folder(&dir).map_err(|error| Error::Access(error.to_string()))?;
        let file_name = access_model::digest(&format!("{ca_hash} {name}")) + ".json";
        Ok(Self { path: dir.join(file_name) })
    }

    /// Takes the login lock, which is held until the returned file is dropped. Returns `None` if another process has
    /// it.
    pub fn try_lock(&self) -> Result<Option<File>, Error> {
        let path = self.path.with_extension("lock");
        // The file is not truncated, because a lock on Windows keeps other processes from changing it.
        let file = File::options().write(true).create(true).truncate(false).open(&path);
        let file = file.map_err(Error::file("create", &path))?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => Ok(None),
            // Any other error is ignored, because some network file systems have no locks.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(Some(file)),
        }
    }

    /// Returns the session, or `None` if its file is missing or damaged.
    pub fn read(&self) -> Option<Cached> {
        serde_json::from_slice(&std::fs::read(&self.path).ok()?).ok()
    }

    /// Saves a session, readable only by the user, and marks the login attempt as successful.
    pub fn write(&self, session: &Cached) -> Result<(), Error> {
        identity::files::write_private(&self.path, serde_json::json!(session).to_string().as_bytes())?;
        crate::files::warn_if_exposed(&self.path);
        // The file does not exist after a login with `--device`.
        let _ = std::fs::remove_file(self.attempt_path());
        Ok(())
    }

    /// Records that a browser login begins. Returns whether the previous one has failed or was abandoned.
    pub fn begin_attempt(&self) -> Result<bool, Error> {
        let path = self.attempt_path();
        let previous_has_failed = path.exists();
        File::create(&path).map_err(Error::file("create", &path))?;
        Ok(previous_has_failed)
    }

    fn attempt_path(&self) -> PathBuf {
        self.path.with_extension("attempt")
    }

    pub fn remove(&self) -> Result<(), Error> {
        std::fs::remove_file(&self.path).map_err(Error::file("remove", &self.path))
    }
}
