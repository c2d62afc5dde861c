//! The state machine, as openraft's interface [`RaftStateMachine`] asks for it: applies entries, publishes changes, and
//! provides and installs snapshots.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use database::Storage;
use objects::Sealer;
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, ErrorVerb, OptionalSend, RaftSnapshotBuilder, Snapshot};
use serde::{Deserialize, Serialize};
use state::State;
use store::Replica;
use tokio::sync::{Notify, watch};
use tracing::{info, warn};

use crate::counters::{Counters, count};
use crate::raft_storage::durability::Durability;
use crate::raft_storage::log_store::{blocking, weight};
use crate::raft_storage::snapshot::{Builder, Meta, read_meta, read_rows};
use crate::raft_storage::snapshot_file::SnapshotFile;
use crate::raft_storage::snapshot_policy::Growth;
use crate::raft_storage::writer::{Job, Writer, table_from, table_of};
use crate::types::{Answers, DiskError, Entry, LogId, Membership, TypeConfig, disk_error};
use crate::{Error, codec};

/// The state, and where its changes are written and published.
pub struct StateMachine {
    storage: Storage,
    writer: Writer,
    durability: Arc<Durability>,
    counters: Arc<Counters>,
    replica: Arc<Replica>,
    state: State,
    applied: Applied,
    /// Index of the last applied entry; published after the state.
    index: watch::Sender<u64>,
    /// Time of the log; published before the index.
    time_ms: Arc<AtomicU64>,
    growth: Growth,
    /// The least number of entries between two snapshots, and the signal that one is due.
    snapshots: Option<(u64, Arc<Notify>)>,
}

/// Written in the same batch as the rows that belong to it.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Applied {
    /// The last applied entry.
    pub last: Option<LogId>,
    /// The membership, as of that entry.
    pub membership: Membership,
}

impl StateMachine {
    /// Loads the state from `storage`, and publishes it in a replica.
    pub fn load(
        storage: Storage,
        writer: Writer,
        durability: Arc<Durability>,
        counters: Arc<Counters>,
        sealer: Option<Arc<dyn Sealer>>,
    ) -> Result<(Self, Arc<Replica>, watch::Receiver<u64>), Error> {
        let (applied, state) = load(&storage, sealer)?;
        let replica = Replica::new(state.reader_copy());
        let (index, watched) = watch::channel(applied.last.map_or(0, |id| id.index));
        let shown = Arc::clone(&replica);
        let time_ms = Arc::new(AtomicU64::new(state.time_ms()));
        let (growth, snapshots) = (Growth::default(), None);
        let machine =
            Self { storage, writer, durability, counters, replica, state, applied, index, time_ms, growth, snapshots };
        Ok((machine, shown, watched))
    }

    /// Returns a signal that is given whenever a snapshot is due, at least `every` entries after the last one.
    pub fn signal_snapshots(&mut self, every: u64) -> Arc<Notify> {
        Arc::clone(&self.snapshots.insert((every, Arc::default())).1)
    }

    /// The newest time in the state, kept up to date.
    pub fn time_ms(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.time_ms)
    }

    #[cfg(test)]
    pub fn durability(&self) -> Arc<Durability> {
        Arc::clone(&self.durability)
    }

    async fn write_rows(&self, writes: Vec<state::Write>) -> Result<(), DiskError> {
        let applied =
            codec::encode("the applied state", &self.applied).map_err(|error| disk_error(ErrorVerb::Write, &error))?;
        // The write is not awaited: the entries are on disk, so after a crash before it they are applied again.
        self.writer.send(Job::Rows { writes, applied }).await
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), DiskError> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Answers>, DiskError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let Some(last) = entries.last().map(|entry| entry.log_id) else { return Ok(Vec::new()) };
        self.durability.settled(last.index).await?;
        let (mut answers, mut events, mut writes) = (Vec::with_capacity(entries.len()), Vec::new(), Vec::new());
        let mut changed = false;
        for entry in &entries {
            let index = entry.log_id.index;
            self.growth.entries += 1;
            self.growth.bytes += weight(entry) as u64;
            match &entry.payload {
                EntryPayload::Blank => answers.push(Answers::default()),
                EntryPayload::Membership(membership) => {
                    self.applied.membership = Membership::new(Some(entry.log_id), membership.clone());
                    answers.push(Answers::default());
                }
                EntryPayload::Normal(payload) => {
                    let step = payload.command().and_then(|command| self.state.apply(index, command));
                    let step = step.map_err(|error| disk_error(ErrorVerb::Write, &error))?;
                    changed = true;
                    events.extend(step.events);
                    writes.extend(step.writes);
                    answers.push(Answers(step.answers));
                }
            }
        }
        self.applied.last = Some(last);
        self.write_rows(writes).await?;
        if changed {
            self.replica.publish(self.state.reader_copy(), &events);
            self.time_ms.store(self.state.time_ms(), Ordering::SeqCst);
        }
        self.index.send_replace(last.index);
        if let Some((every, due)) = &self.snapshots
            && self.growth.is_due(*every, self.state.bytes())
        {
            due.notify_one();
        }
        Ok(answers)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.growth = Growth::default();
        Builder {
            storage: self.storage.clone(),
            counters: Arc::clone(&self.counters),
            state: self.state.clone(),
            last_applied: self.applied.last,
            membership: self.applied.membership.clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotFile>, DiskError> {
        let snapshots = self.storage.snapshots().clone();
        let create = move || SnapshotFile::receive(&snapshots).map_err(|error| disk_error(ErrorVerb::Write, &error));
        blocking(create).await.map(Box::new)
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: Box<SnapshotFile>) -> Result<(), DiskError> {
        // No rows of the old state may be written after the new ones.
        self.writer.complete(Job::Barrier).await?;
        let applied = Applied { last: meta.last_log_id, membership: meta.last_membership.clone() };
        let (storage, record, sealer) = (self.storage.clone(), applied.clone(), self.state.sealer().cloned());
        let state = blocking(move || {
            install(&storage, &snapshot, &record, sealer).map_err(|error| disk_error(ErrorVerb::Write, &error))
        })
        .await?;
        count(&self.counters.snapshots_installed);
        info!(last = ?meta.last_log_id, revision = %state.revision(), "installed a snapshot from the leader");
        (self.state, self.applied, self.growth) = (state, applied, Growth::default());
        self.replica.replace(self.state.reader_copy());
        self.time_ms.store(self.state.time_ms(), Ordering::SeqCst);
        self.index.send_replace(meta.last_log_id.map_or(0, |id| id.index));
        Ok(())
    }

    /// The newest snapshot; a new one when it is damaged, or when the log no longer reaches back to it. openraft builds
    /// none by itself here: a leader without a snapshot would have to end when a follower needs one.
    ///
    /// The file is checked completely each time, so that damage of the disk never reaches another master. That happens
    /// when a follower needs it, which is seldom, and applying waits meanwhile (about a tenth of a second for 100 MiB).
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, DiskError> {
        let storage = self.storage.clone();
        let found = blocking(move || {
            let latest = storage.snapshots().latest().map_err(|error| disk_error(ErrorVerb::Read, &error))?;
            Ok(latest.map(|path| check_snapshot(&storage, path)))
        })
        .await?;
        let (meta, file) = match found {
            None => return Ok(None),
            Some(Ok(snapshot)) => snapshot,
            Some(Err(error)) => {
                warn!(%error, "failed to load the latest snapshot, building a new one");
                return self.get_snapshot_builder().await.build_snapshot().await.map(Some);
            }
        };
        Ok(Some(Snapshot { meta, snapshot: Box::new(file) }))
    }
}

/// Reads the state on disk, and up to which entry it is applied.
pub fn load(storage: &Storage, sealer: Option<Arc<dyn Sealer>>) -> Result<(Applied, State), Error> {
    let applied = storage.applied()?.map(|bytes| codec::decode("the applied state", &bytes)).transpose()?;
    let rows = storage.rows().map(|row| {
        let (table, key, value) = row?;
        Ok(state::Row { table: table_from(table), key, value })
    });
    Ok((applied.unwrap_or_default(), load_rows(rows, sealer)?))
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

fn check_snapshot(storage: &Storage, path: PathBuf) -> Result<(Meta, SnapshotFile), Error> {
    let file = SnapshotFile::open(storage.snapshots(), path.clone())?;
    database::snapshot::check(file.file(), &path)?;
    let meta = read_meta(&file)?;
    let purged: Option<LogId> = match storage.last_purged()? {
        Some(bytes) => Some(codec::decode("the last purged log id", &bytes)?),
        None => None,
    };
    if meta.last_log_id >= purged {
        return Ok((meta, file));
    }
    let reason = "the log does not reach back to it".into();
    Err(database::Error::Damaged { place: path, reason }.into())
}

/// Checks the file, then replaces the rows, then makes the file the newest snapshot.
fn install(
    storage: &Storage,
    file: &SnapshotFile,
    applied: &Applied,
    sealer: Option<Arc<dyn Sealer>>,
) -> Result<State, Error> {
    let state = load_rows(read_rows(file)?, sealer)?;
    let record = codec::encode("the applied state", applied)?;
    storage.install(read_rows(file)?.map(|row| row.map(|row| (table_of(row.table), row.key, row.value))), &record)?;
    storage.snapshots().commit(file.path())?;
    Ok(state)
}
