//! Notices that files of the database are lost while the master runs, and saves their content from memory.
//!
//! A clean-up of logs or a mistyped `rm` may hit all masters at once, so the others cannot be relied on. The master
//! halts, and its owner writes the [`Salvage`] into a new database and starts it again. That database has the vote, the
//! state and every entry after the state. For Raft this is a restart with a purged log: no promise is forgotten, and no
//! other master has to agree.
//!
//! Corrupted tables are salvaged only if the others cannot repair this master, because its memory may be the cause.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use database::{Batch, Closed, Durability, Owner, Storage};
use state::State;
use state::damage::Stage;
use store::Replica;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;
use tracing::{debug, error};

use super::{Checkpoints, Findings};
use crate::quorum::is_quorum;
use crate::raft_storage::log_store::{LogCopy, LogStore};
use crate::raft_storage::state_machine::Applied;
use crate::raft_storage::writer::table_of;
use crate::rollback::{Halt, Monitor};
use crate::types::Membership;
use crate::{Error, formats};

/// Interval between checks of the files.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a master that stops waits for the last check, on a disk that may hang.
const LAST_CHECK_DEADLINE: Duration = Duration::from_secs(5);

/// The content of a stopped master's database, in memory. It may be the only copy.
pub struct Salvage {
    reason: String,
    owner: Owner,
    state: State,
    applied: Applied,
    log: LogCopy,
    /// The record of `rollback`.
    progress: Vec<u8>,
    former_database: Closed,
}

impl Salvage {
    /// The file that was lost, and how.
    pub fn reason(&self) -> &str {
        &self.reason
    }

    /// For waiting until the former database has closed. RocksDB then deletes the files at its path that it does not know,
    /// and the lock of a deleted directory keeps no new database out.
    pub fn former_database(&self) -> &Closed {
        &self.former_database
    }

    /// Makes an empty storage that of the master. Blocks.
    ///
    /// # Errors
    /// [`Error::Storage`] when it cannot be written.
    pub fn write(&self, storage: &Storage) -> Result<(), Error> {
        storage.claim(&self.owner)?;
        if self.applied.last.is_some() {
            let rows = self.state.rows().map(|row| -> Result<_, Error> {
                let row = row?;
                Ok((table_of(row.table), row.key, row.value))
            });
            storage.install(rows, &self.applied.encode(&self.state)?)?;
        }
        let mut batch = Batch::new();
        if let Some(vote) = &self.log.vote {
            batch.vote(formats::encode("the vote", vote)?);
        }
        if let Some(purged) = &self.log.purged {
            batch.purge(purged.index, formats::encode("the last purged log id", purged)?);
        }
        for entry in &self.log.entries {
            batch.append(entry.log_id.index, formats::encode("a log entry", entry)?);
        }
        batch.progress(self.progress.clone());
        Ok(storage.write(&batch, Durability::Synced)?)
    }
}

impl std::fmt::Debug for Salvage {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(&self.reason)
    }
}

/// Checks the files of the database, which it keeps open.
pub struct FileWatch {
    pub owner: Owner,
    pub storage: Storage,
    pub log: LogStore,
    pub state: Arc<Mutex<State>>,
    pub replica: Arc<Replica>,
    pub applied_membership: watch::Receiver<Membership>,
    pub checkpoints: Arc<Checkpoints>,
    pub findings: Arc<Findings>,
    pub monitor: Arc<Monitor>,
    /// The first loss that was found. A file that returns may lack the writes since then.
    pub loss: OnceLock<String>,
}

impl FileWatch {
    /// Checks until it is dropped, and halts this master when its database must be written again.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let Some(reason) = self.find_loss().await else { continue };
            // Halting without a salvage would give up the state too. An unreadable entry may yet be replaced.
            match self.copy(&reason).await {
                Ok(_) => self.monitor.halt(Halt::Damaged(reason)),
                Err(error) => {
                    error!(reason, %error, "cannot write the database again yet; run `barque backup file create`")
                }
            }
        }
    }

    /// Checks once more, after openraft has stopped. Returns the content of the database if that must be written again.
    pub async fn finish(self: Arc<Self>) -> Option<Salvage> {
        let reason = timeout(LAST_CHECK_DEADLINE, self.find_loss()).await.ok()??;
        // After the deadline the copy is still safe: it has the entries that the state lacks.
        let _ = timeout(LAST_CHECK_DEADLINE, self.state_machine_ended()).await;
        let copied = self.copy(&reason).await;
        copied.inspect_err(|error| error!(reason, %error, "failed to save the database from memory")).ok()
    }

    /// Waits until the state machine is dropped. It may still be applying entries when openraft has stopped.
    async fn state_machine_ended(&self) {
        let mut membership = self.applied_membership.clone();
        while membership.changed().await.is_ok() {}
    }

    async fn find_loss(&self) -> Option<String> {
        if let Some(reason) = self.loss.get() {
            return Some(reason.clone());
        }
        let storage = self.storage.clone();
        let reason = match base::spawn_blocking(move || storage.check_files()).await.ok()? {
            Err(database::Error::Damaged { place, reason }) => format!("{}: {reason}", place.display()),
            Err(error) => {
                debug!(%error, "failed to check the files of the database, retrying");
                return None;
            }
            Ok(()) if self.others_can_repair() => return None,
            Ok(()) => self.storage.corruption().found()?.to_owned(),
        };
        Some(self.loss.get_or_init(|| reason).clone())
    }

    /// Whether enough other masters have reported no damage. They may be down for now.
    fn others_can_repair(&self) -> bool {
        let applied = self.applied_membership.borrow().clone();
        let is_intact = |id: u64| self.findings.damage(id).is_none_or(|damage| damage.stage == Stage::Refilling);
        let intact = applied.membership().voter_ids().filter(|id| *id != self.owner.id && is_intact(*id)).collect();
        self.replica.shared().level() >= state::level::DIGESTS
            && is_quorum(applied.membership().get_joint_config(), &intact)
    }

    async fn copy(&self, reason: &str) -> Result<Salvage, Error> {
        // The state machine records checkpoints and memberships under this lock.
        let state = self.state.lock().await;
        let last = self.checkpoints.newest().map(|(entry, _)| entry);
        let membership = self.applied_membership.borrow().clone();
        let log = self.log.copy(last).await.map_err(|error| Error::Damaged(error.to_string()))?;
        Ok(Salvage {
            reason: reason.to_owned(),
            owner: self.owner.clone(),
            state: state.clone(),
            applied: Applied { last, membership },
            log,
            progress: self.monitor.encoded_record()?,
            former_database: self.storage.closed(),
        })
    }
}
