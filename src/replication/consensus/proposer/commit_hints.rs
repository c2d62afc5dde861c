//! Commit hints: a follower learns from the leader's responses to reads and writes which entries are committed.
//!
//! Such a response names an entry of the leader's own term that is committed, and on its disk. An append with the same
//! information may come up to a heartbeat later, because the leader's own fsync was perhaps still running when the last
//! one was sent (see `durability`). So the hint is given to openraft as an append without entries. openraft refuses it
//! when this master follows a newer leader, and when it lacks the entry.

use std::sync::Arc;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::sync::watch;

use crate::consensus::Inner;
use crate::types::{LogId, Vote};

/// The newest hint.
pub struct CommitHints {
    hint: watch::Sender<Option<Hint>>,
}

#[derive(Clone, Copy)]
struct Hint {
    at: LogId,
    leader: u64,
}

impl Default for CommitHints {
    fn default() -> Self {
        Self { hint: watch::channel(None).0 }
    }
}

impl CommitHints {
    /// Records that `at` is committed, an entry that `leader` wrote in its own term.
    pub fn record(&self, leader: u64, at: LogId) {
        self.hint.send_if_modified(|hint| {
            let newer = hint.is_none_or(|known| at > known.at);
            if newer {
                *hint = Some(Hint { at, leader });
            }
            newer
        });
    }
}

/// Gives each hint to openraft as soon as its entry is in the log of this master.
pub async fn run(inner: Arc<Inner>) {
    let mut hint = inner.commit_hints.hint.subscribe();
    let mut log = inner.raft.data_metrics();
    let mut accepted = None;
    loop {
        let newest = *hint.borrow_and_update();
        let last = log.borrow_and_update().last_log;
        let open = newest.filter(|hint| Some(hint.at) > accepted && *inner.applied.borrow() < hint.at.index);
        if let Some(Hint { at, leader }) = open
            && Some(at) <= last
        {
            let append = AppendEntriesRequest {
                vote: Vote::new_committed(at.leader_id.term, leader),
                prev_log_id: Some(at),
                entries: Vec::new(),
                leader_commit: Some(at),
            };
            // After a refusal the commit arrives with the next append.
            if matches!(inner.raft.append_entries(append).await, Ok(AppendEntriesResponse::Success)) {
                accepted = Some(at);
                continue;
            }
        }
        tokio::select! {
            changed = hint.changed() => if changed.is_err() { return },
            changed = log.changed(), if open.is_some() => if changed.is_err() { return },
        }
    }
}
