//! How far this master's own log is on disk.
//!
//! openraft commits an entry once any quorum has synced it, perhaps while this master's own fsync still runs. Until that
//! has ended:
//!
//! - `state_machine` does not apply the entry (and so does not answer, publish or snapshot it);
//! - `network` tells no follower of the commit: after a power cut they would take this master for rolled back.

use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::types::{DiskError, LogId, disk_error, gone};

/// Shared by the log, the writer, the state machine and the network.
pub struct Durability {
    progress: watch::Sender<Progress>,
    /// When the write began that is under way.
    writing_since: Mutex<Option<Instant>>,
    /// The error at which the writer has ended.
    failure: OnceLock<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Progress {
    /// Last entry that was given to the writer.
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
    /// Entries up to this one are about to be written. Wakes nobody.
    pub fn begin(&self, last: u64) {
        self.progress.send_if_modified(|progress| {
            progress.early = progress.early.max(Some(last));
            false
        });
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

    /// Records why the writer is about to end.
    pub fn fail(&self, reason: &str) {
        self.failure.get_or_init(|| reason.to_owned());
    }

    /// That reason.
    pub fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    /// The error for whoever needs the writer after its end.
    pub fn error(&self) -> DiskError {
        self.failure.get().map_or_else(|| gone("the log writer"), disk_error)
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
    /// disk, unless it is of an earlier term: a leader announces only its own entries (see `append_stream`).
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
    use super::*;

    fn id(index: u64) -> LogId {
        LogId::new_term_index(3, index)
    }

    #[tokio::test]
    async fn commits_wait_for_the_local_fsync() {
        let durability = Durability::default();
        assert!(durability.is_settled(0));
        assert_eq!(durability.clamp(Some(id(9))), Some(id(9)), "the log of an earlier process is settled");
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
        durability.synced(LogId::new_term_index(1, 9));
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
