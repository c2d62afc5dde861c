//! Refill of a follower that has lost entries which it had acknowledged.
//!
//! openraft never lowers what it has matched at a follower: told of a conflict below that, it panics or stalls. So it is
//! not told. The follower counts as unreachable while it is sent the lost entries from here, and afterwards what openraft
//! knows of it is true again.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::RaftLogReader;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest};
use openraft::storage::RaftLogStorage;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::time::Instant;

use super::message::{Request, Response};
use super::peer::Peer;
use crate::rollback::Handles;
use crate::types::{Entry, LogId, Vote};

/// Deadline for one chunk of a snapshot; the last one includes writing the whole state.
pub const SNAPSHOT_CHUNK_DEADLINE: Duration = Duration::from_secs(60);
/// Deadline for one append of a refill.
const APPEND_DEADLINE: Duration = Duration::from_secs(10);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// What each follower has acknowledged to this master in its latest term as the leader.
#[derive(Default)]
pub struct Followers(Mutex<Term>);

#[derive(Default)]
struct Term {
    number: u64,
    followers: HashMap<u64, Follower>,
}

#[derive(Default)]
struct Follower {
    acknowledged: Option<LogId>,
    refilling: bool,
}

impl Followers {
    /// Records that a follower has acknowledged all entries up to `last`.
    pub fn acknowledge(&self, id: u64, vote: Vote, last: Option<LogId>) {
        self.with(id, vote, |follower| follower.acknowledged = follower.acknowledged.max(last));
    }

    /// The last entry that a follower has acknowledged.
    pub fn acknowledged(&self, id: u64, vote: Vote) -> Option<LogId> {
        self.with(id, vote, |follower| follower.acknowledged)
    }

    /// Whether a follower is being refilled.
    pub fn is_refilling(&self, id: u64, vote: Vote) -> bool {
        self.with(id, vote, |follower| follower.refilling)
    }

    /// Sets whether a follower is being refilled; returns whether it was.
    pub fn set_refilling(&self, id: u64, vote: Vote, refilling: bool) -> bool {
        self.with(id, vote, |follower| std::mem::replace(&mut follower.refilling, refilling))
    }

    /// Calls `work` with the follower; for an earlier term with one that is not kept.
    fn with<T>(&self, id: u64, vote: Vote, work: impl FnOnce(&mut Follower) -> T) -> T {
        let mut term: MutexGuard<'_, Term> = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let number = vote.leader_id().get_term();
        if number > term.number {
            *term = Term { number, followers: HashMap::new() };
        }
        if number == term.number { work(term.followers.entry(id).or_default()) } else { work(&mut Follower::default()) }
    }
}

/// One attempt to refill a follower.
pub struct Refill<'a> {
    pub handles: &'a Handles,
    pub peer: &'a Peer,
    /// The vote with which this master leads.
    pub vote: Vote,
}

impl Refill<'_> {
    /// Sends what the follower lacks up to the entry `target`.
    pub async fn run(&self, target: LogId) -> Result<(), Failure> {
        let mut prev = self.find_match(target).await?;
        while prev < Some(target) {
            let start = prev.map_or(0, |prev| prev.index + 1);
            let entries = self
                .read(start, (start + self.handles.raft.config().max_payload_entries).min(target.index + 1))
                .await?;
            let last = entries.last().map(|entry| entry.log_id);
            if !self.append(prev, entries).await? {
                return Err("the follower has lost entries again".into());
            }
            prev = last;
        }
        Ok(())
    }

    /// An entry that the follower has, looked for in growing steps back from `target`. Sends a snapshot if the log has
    /// none.
    async fn find_match(&self, target: LogId) -> Result<Option<LogId>, Failure> {
        let purged = self.handles.log.clone().get_log_state().await?.last_purged_log_id;
        let mut back = 0_u64;
        while let Some(index) = target.index.checked_sub(back).filter(|index| Some(*index) > purged.map(|id| id.index))
        {
            let candidate = self.read(index, index + 1).await?.first().map(|entry| entry.log_id);
            if self.append(candidate, Vec::new()).await? {
                return Ok(candidate);
            }
            back = 2 * back + 1;
        }
        if self.append(purged, Vec::new()).await? { Ok(purged) } else { self.send_snapshot().await }
    }

    /// At least one entry of the range.
    async fn read(&self, start: u64, end: u64) -> Result<Vec<Entry>, Failure> {
        let entries = self.handles.log.clone().limited_get_log_entries(start, end).await?;
        if self.handles.raft.metrics().borrow().vote != self.vote {
            return Err("this master is no longer the leader".into());
        }
        if entries.first().is_none_or(|first| first.log_id.index != start) {
            return Err("the entries have been purged".into());
        }
        Ok(entries)
    }

    /// Whether the follower has `prev`, and has taken the entries. They name no commit index, so that it does not take
    /// itself for caught up too early.
    async fn append(&self, prev: Option<LogId>, entries: Vec<Entry>) -> Result<bool, Failure> {
        let append = AppendEntriesRequest { vote: self.vote, prev_log_id: prev, entries, leader_commit: None };
        let request = Request::AppendEntries(append);
        match self.peer.call(&request, Instant::now() + APPEND_DEADLINE).await? {
            Response::AppendEntries(Ok(AppendEntriesResponse::Success)) => Ok(true),
            Response::AppendEntries(Ok(AppendEntriesResponse::Conflict)) => Ok(false),
            other => Err(format!("the follower refused an append: {other:?}").into()),
        }
    }

    /// Sends the newest snapshot; returns its last entry.
    async fn send_snapshot(&self) -> Result<Option<LogId>, Failure> {
        let mut snapshot = self.handles.raft.get_snapshot().await?.ok_or("there is no snapshot")?;
        snapshot.snapshot.rewind().await?;
        let (mut offset, chunk_bytes) = (0, self.handles.raft.config().snapshot_max_chunk_size);
        loop {
            let mut data = Vec::new();
            let bytes = (&mut snapshot.snapshot).take(chunk_bytes).read_to_end(&mut data).await? as u64;
            let done = bytes < chunk_bytes;
            let chunk = InstallSnapshotRequest { vote: self.vote, meta: snapshot.meta.clone(), offset, data, done };
            let request = Request::InstallSnapshot(chunk);
            match self.peer.call(&request, Instant::now() + SNAPSHOT_CHUNK_DEADLINE).await? {
                Response::InstallSnapshot(Ok(answer)) if answer.vote == self.vote => offset += bytes,
                other => return Err(format!("the follower refused a snapshot: {other:?}").into()),
            }
            if done {
                return Ok(snapshot.meta.last_log_id);
            }
        }
    }
}
