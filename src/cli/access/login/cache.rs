//! The session for one cluster, in `~/.kube/cache/barque`.

use std::fs::File;
use std::path::PathBuf;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::Error;

#[derive(Serialize, Deserialize)]
pub struct Cached {
    pub token: String,
    pub expires: Timestamp,
}

/// The file, locked so that concurrent commands cause one login.
pub struct Cache {
    path: PathBuf,
    _lock: File,
}

impl Cache {
    /// Waits for other logins to the cluster with this CA, which have a deadline.
    pub fn lock(ca_hash: &str) -> Result<Self, Error> {
        let home = std::env::home_dir().ok_or_else(|| Error::Access("there is no home directory: set HOME".into()))?;
        let dir = home.join(".kube/cache/barque");
        base::files::create_private_folder(&dir).map_err(|error| Error::Access(error.to_string()))?;
        let [path, lock] = ["json", "lock"].map(|extension| dir.join(format!("{ca_hash}.{extension}")));
        let locked = File::create(&lock).and_then(|file| file.lock().map(|()| file));
        Ok(Self { path, _lock: locked.map_err(Error::file("lock", &lock))? })
    }

    /// A damaged file counts as none.
    pub fn read(&self) -> Option<Cached> {
        serde_json::from_slice(&std::fs::read(&self.path).ok()?).ok()
    }

    pub fn write(&self, session: &Cached) -> Result<(), Error> {
        Ok(identity::files::write_private(&self.path, serde_json::json!(session).to_string().as_bytes())?)
    }

    pub fn remove(&self) -> Result<(), Error> {
        std::fs::remove_file(&self.path).map_err(Error::file("remove", &self.path))
    }
}
