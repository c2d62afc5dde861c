//! Commit hints: a follower learns from the leader's responses to reads and writes which entries are committed.
//!
//! Such a response names an entry of the leader's own term that is committed, and on its disk. An append with the same
//! information may come up to a heartbeat later, because the leader's own fsync was perhaps still running when the last
//! one was sent (see `durability`). So the hint is given to openraft as an append without entries. openraft refuses it
//! when this master follows a newer leader, and when it lacks the entry.

use openraft::raft::AppendEntriesRequest;
use openraft::rt::WatchReceiver;
use tokio::sync::watch;

use crate::types::{LogId, Raft};

/// The newest hint. Clones share it.
#[derive(Clone)]
pub struct CommitHints {
    hint: watch::Sender<Option<LogId>>,
}

impl Default for CommitHints {
    fn default() -> Self {
        Self { hint: watch::channel(None).0 }
    }
}

impl CommitHints {
    /// Records that `at` is committed.
    pub fn record(&self, at: LogId) {
        self.hint.send_if_modified(|hint| {
            let is_newer = Some(at) > *hint;
            *hint = (*hint).max(Some(at));
            is_newer
        });
    }
}

/// Gives each hint to openraft as soon as its entry is in the log of this master, whose id is `id`.
pub async fn run(hints: CommitHints, id: u64, raft: Raft, applied: watch::Receiver<u64>) {
    let mut hint = hints.hint.subscribe();
    let mut log = raft.watch_log_progress();
    let mut accepted = None;
    loop {
        let newest = *hint.borrow_and_update();
        let last = log.get().and_then(|flushed| flushed.last_log_id);
        let open = newest.filter(|at| Some(*at) > accepted && *applied.borrow() < at.index);
        // The vote of the leader that this master follows, never one made up of who gave the hint: a deposed leader of
        // an earlier release passes on what its successor has said.
        let vote = raft.metrics().borrow_watched().vote;
        let follows = vote.is_committed() && vote.leader_id.voted_for != id;
        if let Some(at) = open.filter(|at| follows && at.leader_id.term == vote.leader_id.term && Some(*at) <= last) {
            let append =
                AppendEntriesRequest { vote, prev_log_id: Some(at), entries: Vec::new(), leader_commit: Some(at) };
            // After a refusal the commit arrives with the next append.
            if matches!(raft.append_entries(append).await, Ok(Ok(_))) {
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
