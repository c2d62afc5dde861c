//! Refill of a follower that has lost entries which it had acknowledged.
//!
//! openraft never lowers what it has matched at a follower: told of a conflict below that, it panics or stalls. So it is
//! not told. The follower counts as unreachable while it is sent the lost entries from here, and afterwards what openraft
//! knows of it is true again.

use std::time::Duration;

use openraft::RaftLogReader;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::storage::RaftLogStorage;
use tokio::time::Instant;

use super::match_search::MatchSearch;
use super::message::{Request, Response};
use super::snapshot_sender::SnapshotSender;
use crate::rollback::Handles;
use crate::types::{Entry, LogId};

/// Deadline for one append of a refill.
const APPEND_DEADLINE: Duration = Duration::from_secs(10);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// One attempt to refill a follower.
pub struct Refill<'a> {
    pub handles: &'a Handles,
    pub sender: SnapshotSender<'a>,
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
        let mut search = MatchSearch::new(Some(target.index));
        while let Some(index) = search.next(purged) {
            let candidate = self.read(index, index + 1).await?.first().map(|entry| entry.log_id);
            if self.append(candidate, Vec::new()).await? {
                return Ok(candidate);
            }
            search.record(false);
        }
        if self.append(purged, Vec::new()).await? { Ok(purged) } else { self.send_snapshot().await }
    }

    /// At least one entry of the range.
    async fn read(&self, start: u64, end: u64) -> Result<Vec<Entry>, Failure> {
        let entries = self.handles.log.clone().limited_get_log_entries(start, end).await?;
        if self.handles.raft.metrics().borrow().vote != self.sender.vote {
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
        self.sender.network.check(self.sender.target, self.sender.vote)?;
        let append = AppendEntriesRequest { vote: self.sender.vote, prev_log_id: prev, entries, leader_commit: None };
        let request = Request::AppendEntries(append);
        match self.sender.peer.send(&request, Instant::now() + APPEND_DEADLINE).await?.response().await? {
            Response::AppendEntries(Ok(AppendEntriesResponse::Success)) => {
                self.sender.network.followers.record_progress(self.sender.target, self.sender.vote);
                Ok(true)
            }
            Response::AppendEntries(Ok(AppendEntriesResponse::Conflict)) => Ok(false),
            other => Err(format!("the follower refused an append: {other:?}").into()),
        }
    }

    /// Sends the newest snapshot; returns its last entry.
    async fn send_snapshot(&self) -> Result<Option<LogId>, Failure> {
        let snapshot = self.handles.raft.get_snapshot().await?.ok_or("there is no snapshot")?;
        let last = snapshot.meta.last_log_id;
        match self.sender.send(snapshot).await? {
            vote if vote == self.sender.vote => Ok(last),
            vote => Err(format!("the follower has the vote {vote}").into()),
        }
    }
}
