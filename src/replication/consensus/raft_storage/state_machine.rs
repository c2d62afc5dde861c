//! The state machine, as openraft's interface [`RaftStateMachine`] asks for it: applies entries, publishes changes, and
//! provides and installs snapshots.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use database::Storage;
use futures::{Stream, TryStreamExt};
use objects::Sealer;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use serde::{Deserialize, Serialize};
use state::State;
use store::Replica;
use tokio::sync::{Mutex, watch};
use tracing::{info, warn};

use crate::counters::{Counters, count};
use crate::integrity::Checkpoints;
use crate::raft_storage::durability::Durability;
use crate::raft_storage::log_store::{blocking, weight};
use crate::raft_storage::snapshot::{Builder, last_index, read_meta, read_rows};
use crate::raft_storage::snapshot_file::SnapshotFile;
use crate::raft_storage::snapshot_policy::{Policy, state_bytes};
use crate::raft_storage::writer::{Job, Writer, table_from, table_of};
use crate::types::{Answers, DiskError, LogId, Membership, Meta, Snapshot, TypeConfig};
use crate::{Error, codec, formats};

/// Name of [`Applied`] in errors.
const APPLIED: &str = "the applied state";

/// The state, and where its changes are written and published.
pub struct StateMachine {
    storage: Storage,
    writer: Writer,
    durability: Arc<Durability>,
    counters: Arc<Counters>,
    replica: Arc<Replica>,
    /// Shared with the scrub. Locked from a change until its rows are queued, so that no row is ahead of it.
    state: Arc<Mutex<State>>,
    checkpoints: Arc<Checkpoints>,
    applied: Applied,
    /// Index of the last applied entry; published after the state.
    index: watch::Sender<u64>,
    /// The membership of `applied`; published before the index.
    membership: watch::Sender<Membership>,
    /// Time of the log; published before the index.
    time_ms: Arc<AtomicU64>,
    snapshots: Arc<Policy>,
    /// Last index of the newest snapshot that openraft has been given.
    newest_snapshot: Arc<AtomicU64>,
}

/// Written in the same batch as the rows that belong to it.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Applied {
    /// The last applied entry.
    #[serde(with = "formats")]
    pub last: Option<LogId>,
    /// The membership, as of that entry.
    #[serde(with = "formats")]
    pub membership: Membership,
}

impl Applied {
    /// Its record, which ends with the digest of the state from [`state::level::DIGESTS`] on.
    pub fn encode(&self, state: &State) -> Result<Vec<u8>, Error> {
        if state.level() < state::level::DIGESTS {
            return codec::encode(APPLIED, self);
        }
        codec::encode(APPLIED, &(self, state.digest()))
    }
}

impl StateMachine {
    /// Loads the state from `storage`, and publishes it in a replica.
    pub fn load(
        storage: Storage,
        writer: Writer,
        durability: Arc<Durability>,
        counters: Arc<Counters>,
        snapshots: Arc<Policy>,
        sealer: Option<Arc<dyn Sealer>>,
    ) -> Result<(Self, Arc<Replica>, watch::Receiver<u64>), Error> {
        let (applied, state) = load(&storage, sealer)?;
        check_digest(&storage, &state)?;
        let checkpoints = Arc::new(Checkpoints::default());
        applied.last.iter().for_each(|last| checkpoints.record(*last, state.digest()));
        let replica = Replica::new(state.reader_copy());
        let (index, watched) = watch::channel(applied.last.map_or(0, |id| id.index));
        let shown = Arc::clone(&replica);
        let time_ms = Arc::new(AtomicU64::new(state.time_ms()));
        snapshots.record(0, 0, state_bytes(state.bytes(), state.history_size().1));
        let machine = Self {
            storage,
            writer,
            durability,
            counters,
            replica,
            state: Arc::new(Mutex::new(state)),
            checkpoints,
            membership: watch::channel(applied.membership.clone()).0,
            applied,
            index,
            time_ms,
            snapshots,
            newest_snapshot: Arc::default(),
        };
        Ok((machine, shown, watched))
    }

    /// The applied membership, kept up to date. Unlike that of openraft's metrics, it is committed.
    pub fn membership(&self) -> watch::Receiver<Membership> {
        self.membership.subscribe()
    }

    /// The newest time in the state, kept up to date.
    pub fn time_ms(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.time_ms)
    }

    /// The state itself, for the scrub.
    pub fn state(&self) -> Arc<Mutex<State>> {
        Arc::clone(&self.state)
    }

    /// The digests after the last entries, kept up to date.
    pub fn checkpoints(&self) -> Arc<Checkpoints> {
        Arc::clone(&self.checkpoints)
    }

    /// Records the error that ends the state machine. openraft loses it if it is just sending another command.
    fn fail(&self, error: &impl ToString) -> DiskError {
        self.durability.fail(&error.to_string());
        self.durability.error()
    }

    #[cfg(test)]
    pub fn durability(&self) -> Arc<Durability> {
        Arc::clone(&self.durability)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), DiskError> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), DiskError>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, DiskError>> + Unpin + OptionalSend,
    {
        let entries: Vec<EntryResponder<TypeConfig>> =
            entries.try_collect().await.map_err(|error| self.fail(&error))?;
        let Some(last) = entries.last().map(|(entry, _)| entry.log_id) else { return Ok(()) };
        self.durability.settled(last.index).await?;
        let (mut answers, mut events, mut writes) = (Vec::with_capacity(entries.len()), Vec::new(), Vec::new());
        let (mut state, mut changed) = (self.state.lock().await, false);
        for (entry, _) in &entries {
            let index = entry.log_id.index;
            match &entry.payload {
                EntryPayload::Blank => answers.push(Answers::default()),
                EntryPayload::Membership(membership) => {
                    self.applied.membership = Membership::new(Some(entry.log_id), membership.clone());
                    self.membership.send_replace(self.applied.membership.clone());
                    answers.push(Answers::default());
                }
                EntryPayload::Normal(payload) => {
                    let step = payload.command().and_then(|command| state.apply(index, command));
                    let step = step.map_err(|error| self.fail(&error))?;
                    changed = true;
                    events.extend(step.events);
                    writes.extend(step.writes);
                    answers.push(Answers(step.answers));
                }
            }
            self.checkpoints.record(entry.log_id, state.digest());
        }
        self.applied.last = Some(last);
        let applied = self.applied.encode(&state).map_err(|error| self.fail(&error))?;
        // The write is not awaited: the entries are on disk, so after a crash before it they are applied again.
        self.writer.send(Job::Rows { writes, applied }).await?;
        if changed {
            self.replica.publish(state.reader_copy(), &events);
            self.time_ms.store(state.time_ms(), Ordering::SeqCst);
        }
        self.index.send_replace(last.index);
        let bytes = entries.iter().map(|(entry, _)| weight(entry)).sum::<usize>() as u64;
        self.snapshots.record(entries.len() as u64, bytes, state_bytes(state.bytes(), state.history_size().1));
        for ((_, responder), answers) in entries.into_iter().zip(answers) {
            if let Some(responder) = responder {
                responder.send(answers);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.snapshots.reset();
        Builder {
            storage: self.storage.clone(),
            counters: Arc::clone(&self.counters),
            newest: Arc::clone(&self.newest_snapshot),
            state: self.state.lock().await.clone(),
            last_applied: self.applied.last,
            membership: self.applied.membership.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: SnapshotFile) -> Result<(), DiskError> {
        let mut state = self.state.lock().await;
        // No rows of the old state may be written after the new ones.
        self.writer.complete(Job::Barrier).await?;
        let applied = Applied { last: meta.last_log_id, membership: meta.last_membership.clone() };
        let (storage, record, sealer) = (self.storage.clone(), applied.clone(), state.sealer().cloned());
        let installed = blocking(move || Ok(install(&storage, &snapshot, &record, sealer))).await?;
        *state = installed.map_err(|error| self.fail(&error))?;
        count(&self.counters.snapshots_installed);
        info!(index = last_index(meta), revision = %state.revision(), "installed a snapshot from the leader");
        self.membership.send_replace(applied.membership.clone());
        self.applied = applied;
        meta.last_log_id.iter().for_each(|last| self.checkpoints.record(*last, state.digest()));
        self.snapshots.reset();
        self.replica.replace(state.reader_copy());
        self.time_ms.store(state.time_ms(), Ordering::SeqCst);
        self.newest_snapshot.fetch_max(last_index(meta), Ordering::SeqCst);
        self.index.send_replace(last_index(meta));
        Ok(())
    }

    /// The newest snapshot; a new one when it is missing or unreadable, or when the log no longer reaches back to it.
    /// openraft builds one only at the start: a leader without a snapshot would have to end when a follower needs one.
    ///
    /// Applying waits meanwhile, so only the header is read; `snapshot_sender` checks the rest.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, DiskError> {
        let (storage, newest) = (self.storage.clone(), self.newest_snapshot.load(Ordering::SeqCst));
        let applied = self.applied.last;
        match blocking(move || Ok(latest_snapshot(&storage, newest, applied))).await? {
            Ok(snapshot) => {
                let index = snapshot.as_ref().map_or(0, |snapshot| last_index(&snapshot.meta));
                self.newest_snapshot.fetch_max(index, Ordering::SeqCst);
                Ok(snapshot)
            }
            Err(error) => {
                warn!(%error, "failed to load the latest snapshot, building a new one");
                self.get_snapshot_builder().await.build_snapshot().await.map(Some).map_err(|error| self.fail(&error))
            }
        }
    }
}

/// Reads up to which entry the state on disk is applied.
pub fn load_applied(storage: &Storage) -> Result<Applied, Error> {
    Ok(storage.applied()?.map(|bytes| codec::decode(APPLIED, &bytes)).transpose()?.unwrap_or_default())
}

/// Reads the state on disk, and up to which entry it is applied.
pub fn load(storage: &Storage, sealer: Option<Arc<dyn Sealer>>) -> Result<(Applied, State), Error> {
    let rows = storage.rows().map(|row| {
        let (table, key, value) = row?;
        Ok(state::Row { table: table_from(table), key, value })
    });
    Ok((load_applied(storage)?, load_rows(rows, sealer)?))
}

/// Fails if the state that was loaded is not the one that was written. A rebuild does not check this, so that it can go on
/// with what is left.
pub fn check_digest(storage: &Storage, state: &State) -> Result<(), Error> {
    let stored = storage.applied()?.and_then(|bytes| codec::decode::<(Applied, u64)>(APPLIED, &bytes).ok());
    if stored.is_some_and(|(_, digest)| digest != state.digest()) {
        return Err(Error::Damaged(format!("the rows in {} do not match their digest", storage.dir().display())));
    }
    Ok(())
}

/// Builds a state from rows. A read error names the file, and is the cause of whatever the state then lacks.
pub fn load_rows(
    rows: impl Iterator<Item = Result<state::Row, Error>>,
    sealer: Option<Arc<dyn Sealer>>,
) -> Result<State, Error> {
    let mut failed = None;
    let state = State::load(rows.map_while(|row| row.map_err(|error| failed = Some(error)).ok()), sealer);
    failed.map_or(Ok(()), Err)?;
    Ok(state?)
}

/// The newest snapshot, which must have all purged entries and reach the index `known`. `None` if none is needed yet.
fn latest_snapshot(storage: &Storage, known: u64, applied: Option<LogId>) -> Result<Option<Snapshot>, Error> {
    let purged: Option<LogId> =
        storage.last_purged()?.map(|bytes| formats::decode("the last purged log id", &bytes)).transpose()?;
    let snapshot = match storage.snapshots().latest()? {
        Some(path) => {
            let file = SnapshotFile::open(storage.snapshots(), path)?;
            Some(Snapshot { meta: read_meta(&file)?, snapshot: file })
        }
        None => None,
    };
    let needed = known.max(purged.map_or(0, |id| id.index));
    if snapshot.as_ref().map_or(0, |snapshot| last_index(&snapshot.meta)) < needed {
        return Err(Error::Refused(format!("no snapshot file reaches entry {needed}")));
    }
    // A power cut has lost the last rows, and the log has their entries. openraft would install the file instead, and
    // could never start if it is damaged.
    if snapshot.as_ref().is_some_and(|snapshot| snapshot.meta.last_log_id > applied) {
        return Err(Error::Refused("the snapshot file is ahead of the state".into()));
    }
    Ok(snapshot)
}

/// Checks the file, then replaces the rows, then makes the file the newest snapshot.
fn install(
    storage: &Storage,
    file: &SnapshotFile,
    applied: &Applied,
    sealer: Option<Arc<dyn Sealer>>,
) -> Result<State, Error> {
    let state = load_rows(read_rows(file)?, sealer)?;
    let record = applied.encode(&state)?;
    storage.install(read_rows(file)?.map(|row| row.map(|row| (table_of(row.table), row.key, row.value))), &record)?;
    storage.snapshots().commit(file.path())?;
    Ok(state)
}
