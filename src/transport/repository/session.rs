//! Opening and creation of a repository.

use std::sync::Arc;

use backup_model::{JobError, Secret};
use jiff::Timestamp;
use ring::digest::{SHA512, digest};
use rustic_core::repofile::{KeyId, MasterKey, SnapshotFile, SnapshotId};
use rustic_core::{
    ConfigOptions, Credentials, IndexedFullStatus, KeyOptions, OpenStatus, Repository, RepositoryBackends,
    RepositoryOptions, RusticError, RusticResult, WriteBackend,
};

use crate::backend::Backend;
use crate::monitor::Monitor;

/// A repository with its index in memory.
pub(crate) type Indexed = Repository<IndexedFullStatus>;

/// Converts the library's errors. Those of the store and of local files reach the monitor first, and take precedence. So
/// what remains is a file that cannot be decrypted or decoded.
pub(crate) trait OrDamage<T> {
    fn or_damage(self) -> Result<T, JobError>;
}

impl<T> OrDamage<T> for RusticResult<T> {
    fn or_damage(self) -> Result<T, JobError> {
        self.map_err(|error| JobError::damage(message_of(&error)))
    }
}

/// The message of one of the library's errors, on one line.
pub(crate) fn message_of(error: &RusticError) -> String {
    let text = error.display_log();
    text.trim_start_matches("Error: ").split(" (kind:").next().unwrap_or_default().to_owned()
}

/// What all operations of a job share.
pub(crate) struct Session {
    pub backend: Arc<Backend>,
    pub monitor: Arc<Monitor>,
    pub password: Secret,
}

impl Session {
    pub fn open(&self) -> Result<Repository<OpenStatus>, JobError> {
        self.closed()?.open(&self.credentials()).or_damage()
    }

    /// Opens the repository through a backend that wraps the session's.
    pub fn open_through(&self, backend: Arc<dyn WriteBackend>) -> Result<Repository<OpenStatus>, JobError> {
        closed(backend)?.open(&self.credentials()).or_damage()
    }

    /// Creates the configuration, unless an interrupted attempt has.
    pub fn create(&self) -> Result<(), JobError> {
        if self.closed()?.config_id().or_damage()?.is_none() {
            // Packs have a fixed size, and chunks a low limit, because both are held in memory.
            let mut config = ConfigOptions::default().set_datapack_growfactor(0_u32).set_treepack_growfactor(0_u32);
            config.set_datapack_size = "8 MiB".parse().ok();
            config.set_treepack_size = "1 MiB".parse().ok();
            config.set_chunk_size = "512 KiB".parse().ok();
            config.set_chunk_min_size = "512 KiB".parse().ok();
            config.set_chunk_max_size = "4 MiB".parse().ok();
            self.closed()?.init(&self.credentials(), &KeyOptions::default(), &config).or_damage()?;
        }
        Ok(())
    }

    /// The same for the key file.
    pub fn create_key(&self) -> Result<(), JobError> {
        if self.closed()?.list::<KeyId>().or_damage()?.next().is_none() {
            self.open()?.add_key(&self.password.0, &KeyOptions::default()).or_damage()?;
        }
        Ok(())
    }

    /// The times and ids of the snapshots. One that cannot be decoded does not hide the others.
    pub fn list(&self) -> Result<Vec<(Timestamp, String)>, JobError> {
        let repository = self.open()?;
        let read = |id: SnapshotId| {
            let snapshot: SnapshotFile = repository.get_file(&id).ok()?;
            Some((snapshot.time.timestamp(), id.to_hex().as_str().to_owned()))
        };
        Ok(repository.list().or_damage()?.filter_map(read).collect())
    }

    pub fn closed(&self) -> Result<Repository<()>, JobError> {
        closed(self.backend.clone())
    }

    /// The master key is derived from the password, which is random. So only `restic` needs the key file, whose
    /// derivation takes 128 MiB, or as much as the node that wrote it has chosen.
    pub fn credentials(&self) -> Credentials {
        let (hash, mut key) = (digest(&SHA512, self.password.0.as_bytes()), MasterKey::new());
        let bytes = hash.as_ref();
        (key.encrypt, key.mac.k, key.mac.r) = (bytes[..32].to_vec(), bytes[32..48].to_vec(), bytes[48..].to_vec());
        Credentials::Masterkey(key)
    }
}

fn closed(backend: Arc<dyn WriteBackend>) -> Result<Repository<()>, JobError> {
    let backends = RepositoryBackends::new(backend, None);
    Repository::new(&RepositoryOptions::default().no_cache(true), &backends).or_damage()
}
