//! Raft log and vote, as openraft's interface [`RaftLogStorage`] asks for them.
//!
//! The newest entries are also kept in memory: replication and `apply` read what was just written without touching the
//! disk, and an entry is readable while its fsync still runs.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use database::Storage;
use futures::future::BoxFuture;
use futures::{Stream, stream};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};

use crate::raft_storage::durability::Durability;
use crate::raft_storage::writer::{Job, Writer};
use crate::types::{DiskError, Entry, LogId, TypeConfig, Vote, disk_error, gone};
use crate::{Limits, formats};

/// Memory of an entry beside its payload.
const ENTRY_OVERHEAD: usize = 200;

/// Queues the writes that must be on disk whenever the next vote is.
pub type BeforeVote = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// The log. Clones are readers of the same log.
#[derive(Clone)]
pub struct LogStore {
    limits: Limits,
    /// Begins as [`Limits::append_entries`].
    append_entries: Arc<AtomicU64>,
    /// Begins as [`Limits::append_bytes`].
    append_bytes: Arc<AtomicUsize>,
    storage: Storage,
    writer: Writer,
    durability: Arc<Durability>,
    tail: Arc<Mutex<Tail>>,
    submitted: Arc<Mutex<Submitted>>,
    before_vote: BeforeVote,
}

/// The vote and the end of the log, with the writes that are still queued. Known once openraft has started.
#[derive(Default)]
struct Submitted {
    vote: Option<Vote>,
    /// The index after the last entry.
    end: Option<u64>,
}

/// A vote and a log that can replace those on disk.
pub struct LogCopy {
    pub vote: Option<Vote>,
    /// The entry before the first of `entries`.
    pub purged: Option<LogId>,
    pub entries: Vec<Entry>,
}

/// The newest entries, without a gap.
#[derive(Default)]
struct Tail {
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl LogStore {
    /// The log in `storage`.
    pub fn new(
        limits: Limits,
        storage: Storage,
        writer: Writer,
        durability: Arc<Durability>,
        before_vote: BeforeVote,
    ) -> Self {
        Self {
            limits,
            append_entries: Arc::new(limits.append_entries.into()),
            append_bytes: Arc::new(limits.append_bytes.into()),
            storage,
            writer,
            durability,
            tail: Arc::default(),
            submitted: Arc::default(),
            before_vote,
        }
    }

    #[cfg(test)]
    pub fn storage(&self) -> Storage {
        self.storage.clone()
    }

    /// Changes [`Limits::append_entries`] and [`Limits::append_bytes`] for all readers.
    pub fn set_append_limits(&self, limits: Limits) {
        self.append_entries.store(limits.append_entries.max(1), Ordering::Relaxed);
        self.append_bytes.store(limits.append_bytes, Ordering::Relaxed);
    }

    /// Copies the vote and every entry after `applied`. Applied entries are included if they are in memory, which spares
    /// a follower that lags a snapshot.
    ///
    /// # Errors
    /// When an entry after `applied` is neither in memory nor readable.
    pub async fn copy(&self, applied: Option<LogId>) -> Result<LogCopy, DiskError> {
        let mut purged = applied;
        // Just after the installation of a snapshot, the tail may be of another history.
        if self.tail().entries.iter().any(|entry| Some(entry.log_id) == applied) {
            purged = self.tail().entries.front().map(|oldest| oldest.log_id);
        }
        let end = self.submitted().end.ok_or_else(|| gone("the log"))?;
        let range = purged.map_or(0, |id| id.index + 1)..end;
        let entries = self.read(range.clone(), usize::MAX).await?;
        if !entries.iter().map(|entry| entry.log_id.index).eq(range.clone()) {
            return Err(disk_error(&format!("the log lacks some of the entries {range:?}")));
        }
        Ok(LogCopy { vote: self.submitted().vote, purged, entries })
    }

    fn submitted(&self) -> MutexGuard<'_, Submitted> {
        self.submitted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        // The tail stays consistent whatever panics while it is held.
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, DiskError> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let (recent, before) = self.tail().read(&range, bytes_max);
        if before <= range.start {
            return Ok(recent);
        }
        let (storage, older) = (self.storage.clone(), range.start..before);
        let mut entries = blocking(move || read_disk(&storage, older, bytes_max)).await?;
        let complete = entries.last().is_none_or(|last| last.log_id.index + 1 == before);
        if complete && bytes_max == usize::MAX {
            entries.extend(recent);
        }
        Ok(entries)
    }

    /// Fails if an entry of `range` is missing before the end of the log.
    async fn read_all(&mut self, range: Range<u64>) -> Result<Vec<Entry>, DiskError> {
        let entries = self.read(range.clone(), usize::MAX).await?;
        let next = range.start + entries.len() as u64;
        if next < range.end && self.get_log_state().await?.last_log_id.is_some_and(|last| next <= last.index) {
            return Err(disk_error(&format!("the log lacks some of the entries {range:?}")));
        }
        Ok(entries)
    }
}

impl Tail {
    /// The entries of `range` that are in memory, and the index before which the disk must be read.
    fn read(&self, range: &Range<u64>, bytes_max: usize) -> (Vec<Entry>, u64) {
        let Some(first) = self.entries.front().map(|entry| entry.log_id.index) else {
            return (Vec::new(), range.end);
        };
        let (mut found, mut bytes) = (Vec::new(), 0_usize);
        let skip = usize::try_from(range.start.saturating_sub(first)).unwrap_or(usize::MAX);
        for entry in self.entries.iter().skip(skip).take_while(|entry| entry.log_id.index < range.end) {
            bytes = bytes.saturating_add(weight(entry));
            if bytes > bytes_max && !found.is_empty() {
                break;
            }
            found.push(entry.clone());
        }
        (found, first.min(range.end))
    }

    fn append(&mut self, entries: &[Entry], bytes_max: usize, settled: impl Fn(u64) -> bool) {
        for entry in entries {
            let next = self.entries.back().map(|last| last.log_id.index + 1);
            if next.is_some_and(|next| next != entry.log_id.index) {
                // A snapshot was installed between them; earlier entries are no longer needed.
                self.clear();
            }
            self.bytes += weight(entry);
            self.entries.push_back(entry.clone());
        }
        while self.bytes > bytes_max
            && self.entries.len() > 1
            && self.entries.front().is_some_and(|oldest| settled(oldest.log_id.index))
        {
            self.bytes -= self.entries.pop_front().as_ref().map_or(0, weight);
        }
    }

    fn truncate(&mut self, from: u64) {
        while self.entries.back().is_some_and(|last| last.log_id.index >= from) {
            self.bytes -= self.entries.pop_back().as_ref().map_or(0, weight);
        }
    }

    fn purge(&mut self, upto: u64) {
        while self.entries.front().is_some_and(|first| first.log_id.index <= upto) {
            self.bytes -= self.entries.pop_front().as_ref().map_or(0, weight);
        }
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

/// Memory of an entry, in bytes.
pub fn weight(entry: &Entry) -> usize {
    ENTRY_OVERHEAD
        + match &entry.payload {
            openraft::EntryPayload::Normal(payload) => payload.size(),
            _ => 0,
        }
}

fn read_disk(storage: &Storage, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, DiskError> {
    let records = storage.read_log(range, bytes_max).map_err(|error| disk_error(&error))?;
    records.iter().map(|(_, bytes)| read_record("a log entry", bytes)).collect()
}

fn read_record<T: formats::Format>(what: &'static str, bytes: &[u8]) -> Result<T, DiskError> {
    formats::decode(what, bytes).map_err(|error| disk_error(&error))
}

fn write_record<T: formats::Format>(what: &'static str, value: &T) -> Result<Vec<u8>, DiskError> {
    formats::encode(what, value).map_err(|error| disk_error(&error))
}

/// Runs disk reads on a thread for blocking work.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DiskError> + Send + 'static,
) -> Result<T, DiskError> {
    base::spawn_blocking(work).await.map_err(|_| gone("a disk task"))?
}

fn bounds(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, DiskError> {
        self.read(bounds(&range), usize::MAX).await
    }

    /// The entries to apply. openraft would not notice a missing one.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, DiskError>> + OptionalSend {
        stream::iter(match self.read_all(bounds(&range)).await {
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, DiskError> {
        let end = end.min(start.saturating_add(self.append_entries.load(Ordering::Relaxed)));
        self.read(start..end, self.append_bytes.load(Ordering::Relaxed)).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, DiskError> {
        let storage = self.storage.clone();
        let bytes = blocking(move || storage.vote().map_err(|error| disk_error(&error))).await?;
        let vote = bytes.map(|bytes| read_record("the vote", &bytes)).transpose()?;
        let mut submitted = self.submitted();
        submitted.vote = submitted.vote.or(vote);
        Ok(vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, DiskError> {
        let newest = self.tail().entries.back().map(|entry| entry.log_id);
        let storage = self.storage.clone();
        let state: LogState<TypeConfig> = blocking(move || {
            let disk = |error: database::Error| disk_error(&error);
            let purged: Option<LogId> = match storage.last_purged().map_err(disk)? {
                Some(bytes) => Some(read_record("the last purged log id", &bytes)?),
                None => None,
            };
            let last = match storage.log_bounds().map_err(disk)? {
                Some((_, last)) => read_disk(&storage, last..last.saturating_add(1), usize::MAX)?.pop(),
                None => None,
            };
            let last = newest.max(last.map(|entry| entry.log_id)).max(purged);
            Ok(LogState { last_purged_log_id: purged, last_log_id: last })
        })
        .await?;
        self.submitted().end.get_or_insert(state.last_log_id.map_or(0, |last| last.index + 1));
        Ok(state)
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), DiskError> {
        let bytes = write_record("the vote", vote)?;
        (self.before_vote)().await;
        self.submitted().vote = Some(*vote);
        self.writer.complete(|done| Job::Vote(bytes, done)).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), DiskError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let Some(last) = entries.last().map(|entry| entry.log_id) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        self.durability.begin(last.index);
        self.tail().append(&entries, self.limits.tail_bytes, |index| self.durability.is_settled(index));
        self.submitted().end = Some(last.index + 1);
        self.writer.send(Job::Append { entries, last, flushed: callback }).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), DiskError> {
        let from = last.map_or(0, |last| last.index + 1);
        self.tail().truncate(from);
        if let Some(end) = &mut self.submitted().end {
            *end = from.min(*end);
        }
        self.writer.complete(|done| Job::Truncate(from, done)).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), DiskError> {
        let bytes = write_record("the last purged log id", &log_id)?;
        self.tail().purge(log_id.index);
        self.writer.complete(|done| Job::Purge(log_id.index, bytes, done)).await
    }
}
