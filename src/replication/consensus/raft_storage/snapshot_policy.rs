//! When a snapshot is built, and how much of the log is purged after it.
//!
//! A snapshot writes the whole state. After a fixed number of entries, its cost per write would grow with the cluster.
//! So a large state also waits until the log has grown by about its own size. A few large entries make one due too.
//!
//! The log keeps at most the entries since the snapshot before the newest. So it takes about twice
//! [`Limits::log_bytes`] or twice the size of the state, whichever is more. A follower that is being sent a snapshot
//! needs the entries after it, or it would need the next snapshot as well, for ever. They are kept up to a size that a
//! link which carries the cluster's writes at all will not reach.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::RaftLogReader;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::Limits;
use crate::raft_storage::log_store::{LogStore, weight};
use crate::types::{LogId, Raft};

/// Up to this size of the state, the number of entries is enough.
const SMALL_STATE_BYTES: u64 = 32 << 20;
/// openraft ignores the request for a snapshot while it builds an earlier one.
const TRIGGER_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// The size of a state, from the bytes of its objects and history. A snapshot writes both. With few objects the history
/// is not counted: such a cluster may have small disks, and gets the shorter log.
pub fn state_bytes(objects: u64, history: u64) -> u64 {
    if objects > SMALL_STATE_BYTES { objects + history } else { objects }
}

/// How much the log has grown since the last snapshot.
#[derive(Debug, Clone, Copy, Default)]
struct Growth {
    entries: u64,
    bytes: u64,
    state_bytes: u64,
}

impl Growth {
    fn is_due(&self, limits: &Limits) -> bool {
        self.entries >= limits.snapshot_every && self.bytes >= self.state_bytes.saturating_sub(SMALL_STATE_BYTES)
            || self.bytes >= limits.log_bytes.max(self.state_bytes)
    }
}

/// The log between the snapshots that it still reaches: the last index and the bytes of each interval, oldest first. Pure.
#[derive(Debug, Default)]
struct Intervals(VecDeque<(u64, u64)>);

impl Intervals {
    /// Adds the interval from the snapshot `before` to the new one, and returns up to which index the log is purged.
    /// `needed` is the index after which a follower needs it, and the size of that follower's snapshot.
    fn add(&mut self, before: u64, (snapshot, bytes): (u64, u64), needed: Option<(u64, u64)>, limits: &Limits) -> u64 {
        self.0.push_back((snapshot, bytes));
        let usual = before.min(snapshot).max(snapshot.saturating_sub(limits.snapshot_every));
        let bytes_after = |index| self.0.iter().filter(|(last, _)| *last > index).map(|(_, bytes)| bytes).sum::<u64>();
        let kept = needed.filter(|(index, size)| bytes_after(*index) <= 2 * limits.log_bytes.max(*size));
        let upto = kept.map_or(usual, |(index, _)| index.min(usual));
        self.0.retain(|(last, _)| *last > upto);
        upto
    }
}

/// Counts the growth of the log, and signals when a snapshot is due.
pub struct Policy {
    limits: Limits,
    growth: watch::Sender<Growth>,
    purge_upto: AtomicU64,
}

impl Policy {
    pub fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self { limits, growth: watch::channel(Growth::default()).0, purge_upto: AtomicU64::default() })
    }

    /// The index up to which openraft has been asked to purge the log.
    pub fn purge_upto(&self) -> u64 {
        self.purge_upto.load(Ordering::Relaxed)
    }

    /// Counts applied entries; the state now has `state_bytes`.
    pub fn record(&self, entries: u64, bytes: u64, state_bytes: u64) {
        self.growth.send_if_modified(|growth| {
            *growth = Growth { entries: growth.entries + entries, bytes: growth.bytes + bytes, state_bytes };
            growth.is_due(&self.limits)
        });
    }

    /// A snapshot has all entries so far.
    pub fn reset(&self) {
        self.growth.send_if_modified(|growth| {
            (growth.entries, growth.bytes) = (0, 0);
            false
        });
    }

    /// Builds snapshots and purges the log, until openraft stops. `loaded` is the last entry that an earlier process has
    /// applied; `catching_up` says what a follower needs, as in [`Intervals::add`].
    pub async fn run(
        self: Arc<Self>,
        raft: Raft,
        log: LogStore,
        applied: watch::Receiver<u64>,
        loaded: u64,
        catching_up: impl Fn() -> Option<(u64, u64)>,
    ) {
        let (mut built, mut growth) = (raft.watch_snapshot_progress(), self.growth.subscribe());
        let snapshot = |seen: &Option<LogId>| seen.map_or(0, |id| id.index);
        let first = snapshot(&built.get()) + 1;
        self.count_earlier_entries(log, first, loaded).await;
        let mut intervals = Intervals::default();
        while let Ok(bytes) = growth.wait_for(|growth| growth.is_due(&self.limits)).await.map(|growth| growth.bytes) {
            let (before, wanted) = (snapshot(&built.get()), *applied.borrow());
            // At once, because the state machine resets it only when the snapshot begins.
            self.reset();
            while snapshot(&built.get()) < wanted {
                if raft.trigger().snapshot().await.is_err() {
                    return;
                }
                drop(timeout(TRIGGER_AGAIN_AFTER, built.wait_until(|seen| snapshot(seen) >= wanted)).await);
            }
            let upto = intervals.add(before, (wanted, bytes), catching_up(), &self.limits);
            if upto > 0 && raft.trigger().purge_log(upto).await.is_err() {
                return;
            }
            self.purge_upto.fetch_max(upto, Ordering::Relaxed);
        }
    }

    /// Counts what was applied between the last snapshot and the start of this process: otherwise a master that restarts
    /// often would never build one. It reads no more of the log than is needed to decide.
    async fn count_earlier_entries(&self, mut log: LogStore, mut next: u64, applied: u64) {
        let add = |entries, bytes| {
            let state_bytes = self.growth.borrow().state_bytes;
            self.record(entries, bytes, state_bytes);
        };
        add((applied + 1).saturating_sub(next), 0);
        while next <= applied && !self.growth.borrow().is_due(&self.limits) {
            // openraft meets an error of the disk as well, and ends the process.
            let entries = log.limited_get_log_entries(next, applied + 1).await.unwrap_or_default();
            let Some(last) = entries.last() else { return };
            next = last.log_id.index + 1;
            add(0, entries.iter().map(weight).sum::<usize>() as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_is_due_after_enough_entries_and_log_bytes_for_the_state_size() {
        let limits = Limits { snapshot_every: 100, ..Limits::default() };
        let is_due = |entries, bytes, state_bytes| Growth { entries, bytes, state_bytes }.is_due(&limits);
        let large = SMALL_STATE_BYTES + 1_000_000;
        assert!(!is_due(99, limits.log_bytes - 1, 0));
        assert!(is_due(100, 0, SMALL_STATE_BYTES));
        assert!(!is_due(10_000, 999_999, large));
        assert!(is_due(100, 1_000_000, large));
    }

    #[test]
    fn history_delays_the_snapshot_only_of_a_large_state() {
        let is_due = |log_mib: u64, objects_mib: u64| {
            let state_bytes = state_bytes(objects_mib << 20, 64 << 20);
            Growth { entries: 1, bytes: log_mib << 20, state_bytes }.is_due(&Limits::default())
        };
        assert_eq!([is_due(64, 32), is_due(163, 100), is_due(164, 100)], [true, false, true]);
    }

    #[test]
    fn log_is_kept_for_a_follower_that_receives_a_snapshot_up_to_a_limit() {
        let limits = Limits { snapshot_every: 100, log_bytes: 1_000, ..Limits::default() };
        let mut intervals = Intervals::default();
        let mut purged = |before, snapshot, needed| intervals.add(before, (snapshot, 900), needed, &limits);
        assert_eq!(purged(0, 150, None), 50);
        assert_eq!(purged(150, 160, None), 150, "few large entries");
        assert_eq!([purged(160, 260, Some((160, 5))), purged(260, 360, Some((160, 5)))], [160, 160]);
        assert_eq!(purged(360, 460, Some((160, 1_500))), 160, "a larger snapshot takes longer");
        assert_eq!(purged(460, 560, Some((160, 1_500))), 460);
    }

    #[test]
    fn log_is_not_purged_beyond_the_state_if_the_snapshot_file_is_ahead_of_it() {
        assert_eq!(Intervals::default().add(76, (75, 900), None, &Limits::default()), 75);
    }

    #[test]
    fn few_large_entries_make_a_snapshot_due_once_they_outweigh_the_state() {
        let limits = Limits::default();
        let is_due = |bytes, state_bytes| Growth { entries: 1, bytes, state_bytes }.is_due(&limits);
        assert!(is_due(limits.log_bytes, 0));
        assert!(!is_due(limits.log_bytes, 1 << 30) && is_due(1 << 30, 1 << 30));
    }
}
