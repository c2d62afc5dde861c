//! How far this master's own log is on disk while it leads.
//!
//! A leader hands an entry to its followers while its own fsync of it still runs, so that both fsyncs overlap; openraft
//! counts the entry as written here from the start. That is safe because nothing that openraft then calls committed
//! gets out before the local fsync has ended:
//!
//! - `state_machine` applies an entry (and so answers, publishes and snapshots it) only once it is settled here;
//! - `network` never tells a follower of a commit beyond what is on disk here;
//! - a vote is synced after the entries that were written before it, in the one order of the write-ahead log;
//! - after a restart a leader does not resume: `log_store` gives its own committed vote back as a plain one, so that it
//!   must win a new term and can never write a second, different entry under an id that it used before a power cut;
//! - members are changed only by a leader whose own first entry is applied, one change at a time, each applied before
//!   the next.
//!
//! A follower's entries are on disk before it answers, as ever.

use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use openraft::ErrorVerb;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::types::{DiskError, LogId, disk_error, gone};

/// Shared by the log, the writer, the state machine and the network.
pub struct Durability {
    progress: watch::Sender<Progress>,
    /// When the write began that is under way.
    writing_since: Mutex<Option<Instant>>,
    /// The error at which the writer or the state machine has ended.
    failure: OnceLock<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Progress {
    /// Last entry that was counted as written before it was.
    early: Option<u64>,
    /// Last entry on disk, as far as it matters: below `early` only while fsyncs run.
    synced: Option<LogId>,
    /// The writer has ended: what is not on disk by now never will be.
    over: bool,
}

impl Progress {
    fn settled(&self, index: u64) -> bool {
        Some(index) > self.early || self.synced.is_some_and(|synced| index <= synced.index)
    }
}

impl Default for Durability {
    fn default() -> Self {
        Self {
            progress: watch::channel(Progress::default()).0,
            writing_since: Mutex::default(),
            failure: OnceLock::new(),
        }
    }
}

impl Durability {
    /// An entry counts as written although its fsync has only begun.
    pub fn begin(&self, last: u64) {
        self.progress.send_modify(|progress| progress.early = progress.early.max(Some(last)));
    }

    /// Entries up to this one are on disk.
    pub fn synced(&self, last: LogId) {
        self.progress.send_modify(|progress| progress.synced = Some(last));
    }

    /// Entries from `from` on are gone.
    pub fn truncated(&self, from: u64) {
        self.progress.send_modify(|progress| {
            // What is left was synced no later than the truncation was: nothing is open.
            progress.early = None;
            progress.synced = progress.synced.filter(|synced| synced.index < from);
        });
    }

    /// The writer has ended, in order or because the disk failed: all waits end.
    pub fn end(&self) {
        self.progress.send_modify(|progress| progress.over = true);
    }

    /// Records why the writer or the state machine is about to end.
    pub fn fail(&self, reason: &str) {
        self.failure.get_or_init(|| reason.to_owned());
    }

    /// The error for whoever needs one of the two after its end.
    pub fn error(&self) -> DiskError {
        let failed = |reason: &String| disk_error(ErrorVerb::Write, &std::io::Error::other(reason.clone()));
        self.failure.get().map_or_else(|| gone("the log writer"), failed)
    }

    /// Records the beginning of a write, or with `None` its end.
    pub fn set_writing(&self, since: Option<Instant>) {
        *self.writing_since.lock().unwrap_or_else(PoisonError::into_inner) = since;
    }

    /// How long the write that is under way has taken so far.
    pub fn write_time(&self) -> Duration {
        self.writing_since
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Whether an entry is on disk.
    pub fn is_settled(&self, index: u64) -> bool {
        self.progress.borrow().settled(index)
    }

    /// Waits until an entry is on disk.
    ///
    /// # Errors
    /// When it will never be, because the writer has ended.
    pub async fn settled(&self, index: u64) -> Result<(), DiskError> {
        let mut progress = self.progress.subscribe();
        // The sender lives as long as `self`, so waiting cannot fail.
        let reached = progress.wait_for(|progress| progress.settled(index) || progress.over).await;
        match reached.is_ok_and(|progress| progress.settled(index)) {
            true => Ok(()),
            false => Err(self.error()),
        }
    }

    /// The commit index that followers may receive. While the local fsync of `commit` runs, that is the last entry on
    /// disk, unless it is of an earlier term: such an entry is committed only by one of this term (Figure 8 of the Raft
    /// paper).
    pub fn clamp(&self, commit: Option<LogId>) -> Option<LogId> {
        let progress = *self.progress.borrow();
        match commit {
            Some(commit) if !progress.settled(commit.index) => {
                progress.synced.filter(|synced| synced.leader_id == commit.leader_id)
            }
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;

    use super::*;

    fn id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(3, 1), index)
    }

    #[tokio::test]
    async fn commits_wait_for_the_local_fsync() {
        let durability = Durability::default();
        assert!(durability.is_settled(0));
        assert_eq!(durability.clamp(Some(id(9))), Some(id(9)), "a follower's log is always settled");
        durability.begin(10);
        durability.begin(11);
        assert_eq!(durability.clamp(Some(id(10))), None);
        durability.synced(id(10));
        assert!(durability.is_settled(10) && !durability.is_settled(11));
        assert_eq!(durability.clamp(Some(id(11))), Some(id(10)));
        let wait = durability.settled(11);
        tokio::pin!(wait);
        assert!(futures::poll!(&mut wait).is_pending());
        durability.synced(id(11));
        wait.await.unwrap();
        assert_eq!(durability.clamp(Some(id(11))), Some(id(11)));
    }

    #[test]
    fn entry_of_an_earlier_term_is_not_announced_while_the_first_of_this_term_is_syncing() {
        let durability = Durability::default();
        durability.synced(LogId::new(CommittedLeaderId::new(1, 1), 9));
        durability.begin(10);
        assert_eq!(durability.clamp(Some(id(10))), None);
    }

    #[tokio::test]
    async fn fsync_waiters_get_an_error_when_the_log_writer_stops() {
        let durability = Durability::default();
        durability.begin(10);
        durability.synced(id(9));
        let wait = durability.settled(10);
        tokio::pin!(wait);
        assert!(futures::poll!(&mut wait).is_pending());
        durability.end();
        assert!(wait.await.unwrap_err().to_string().contains("the log writer has stopped"));
        durability.settled(9).await.expect("it is on disk");
    }

    #[test]
    fn truncation_leaves_no_index_waiting_for_fsync() {
        let durability = Durability::default();
        durability.begin(10);
        durability.synced(id(10));
        durability.truncated(8);
        assert!(durability.is_settled(7) && durability.is_settled(8));
        durability.begin(9);
        assert!(!durability.is_settled(9));
        durability.synced(id(9));
        assert!(durability.is_settled(9));
    }
}
