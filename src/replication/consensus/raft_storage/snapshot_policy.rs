//! When a snapshot is built.
//!
//! A snapshot writes the whole state. After a fixed number of entries, its cost per write would grow with the cluster.
//! So a large state also waits until the log has grown by about its own size.

use std::sync::Arc;

use tokio::sync::Notify;

use crate::types::Raft;

/// Up to this size of the state, only the number of entries counts.
const SMALL_STATE_BYTES: u64 = 32 << 20;

/// How much the log has grown since the last snapshot.
#[derive(Debug, Clone, Copy, Default)]
pub struct Growth {
    pub entries: u64,
    pub bytes: u64,
}

impl Growth {
    /// Whether a snapshot of a state of this size is due; `every` is the least number of entries between two.
    pub fn is_due(&self, every: u64, state_bytes: u64) -> bool {
        self.entries >= every && self.bytes >= state_bytes.saturating_sub(SMALL_STATE_BYTES)
    }
}

/// Starts a snapshot whenever the state machine signals `due`, until openraft stops.
pub async fn run(raft: Raft, every: u64, due: Arc<Notify>) {
    // Growth is counted from the start of the process, so a master that restarts often would never get there.
    let metrics = raft.metrics().borrow().clone();
    let [applied, snapshot] = [metrics.last_applied, metrics.snapshot].map(|id| id.map_or(0, |id| id.index));
    if applied.saturating_sub(snapshot) < every {
        due.notified().await;
    }
    while raft.trigger().snapshot().await.is_ok() {
        due.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_is_due_after_enough_entries_and_log_bytes_for_the_state_size() {
        let large = SMALL_STATE_BYTES + 1_000_000;
        assert!(!Growth { entries: 99, bytes: u64::MAX }.is_due(100, 0));
        assert!(Growth { entries: 100, bytes: 0 }.is_due(100, SMALL_STATE_BYTES));
        assert!(!Growth { entries: 10_000, bytes: 999_999 }.is_due(100, large));
        assert!(Growth { entries: 100, bytes: 1_000_000 }.is_due(100, large));
    }
}
