//! Counters of consensus for metrics; cheap to increment from any thread.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use base::metrics::{Exposition, Histogram, Labels};
use tokio::time::Instant;

use crate::recent_syncs::RecentSyncs;

/// Upper bounds of the fsync histogram, in microseconds.
const BOUNDS_US: [u64; 15] =
    [100, 250, 500, 1_000, 2_000, 3_000, 5_000, 7_500, 10_000, 15_000, 25_000, 50_000, 100_000, 250_000, 1_000_000];

#[derive(Debug)]
struct Fsyncs(Histogram);

impl Default for Fsyncs {
    fn default() -> Self {
        Self(Histogram::new(BOUNDS_US.map(Duration::from_micros)))
    }
}

/// Counts since the start of this master.
#[derive(Debug, Default)]
pub struct Counters {
    fsyncs: Fsyncs,
    recent_syncs: Mutex<RecentSyncs>,
    /// Entries written to the log.
    pub entries: AtomicU64,
    /// Transactions that this master proposed as the leader.
    pub proposals: AtomicU64,
    /// Transactions forwarded to another leader.
    pub forwarded: AtomicU64,
    /// Appends that were sent while an earlier one was in flight.
    pub pipelined: AtomicU64,
    /// Elections started.
    pub elections: AtomicU64,
    /// Pre-votes without a quorum, or with a living leader.
    pub elections_declined: AtomicU64,
    /// Tenures begun.
    pub tenures: AtomicU64,
    /// Snapshots built.
    pub snapshots_built: AtomicU64,
    /// Snapshots installed from a leader.
    pub snapshots_installed: AtomicU64,
    /// Times a follower had lost entries that it had acknowledged.
    pub refills: AtomicU64,
    /// Comparisons in which a quorum had the digest of this master.
    pub comparisons: AtomicU64,
    /// Passes of the scrub.
    pub scrubs: AtomicU64,
    /// Requests for the read index.
    pub read_questions: AtomicU64,
}

/// Adds one.
pub fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl Counters {
    /// Counts an fsync of the log.
    pub fn fsync(&self, took: Duration) {
        self.fsyncs.0.observe(took);
        self.recent_syncs.lock().unwrap_or_else(PoisonError::into_inner).record(Instant::now(), took);
    }

    /// The 90th percentile of the recent fsyncs, in microseconds; zero with too few.
    pub fn fsync_recent_us(&self) -> u64 {
        let p90 = self.recent_syncs.lock().unwrap_or_else(PoisonError::into_inner).p90(Instant::now());
        u64::try_from(p90.as_micros()).unwrap_or(u64::MAX)
    }

    /// Upper bound of the fsync time that a share of all fsyncs stayed below, in microseconds; zero before the first.
    pub fn fsync_quantile_us(&self, share: f64) -> u64 {
        let buckets: Vec<_> = self.fsyncs.0.buckets().collect();
        u64::try_from(quantile(&buckets, share).as_micros()).unwrap_or(u64::MAX)
    }

    /// Adds the counters to a scrape.
    pub fn render(&self, text: &mut Exposition) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = [
            ("barque_raft_entries", "Entries written to the log", read(&self.entries)),
            ("barque_raft_proposals", "Transactions proposed as the leader", read(&self.proposals)),
            ("barque_raft_forwarded", "Transactions forwarded to the leader", read(&self.forwarded)),
            ("barque_raft_pipelined_appends", "Appends that were sent ahead to a follower", read(&self.pipelined)),
            ("barque_raft_elections", "Elections started by this master", read(&self.elections)),
            (
                "barque_raft_elections_declined",
                "Elections that this master declined to start",
                read(&self.elections_declined),
            ),
            ("barque_raft_tenures", "Times this master became the leader", read(&self.tenures)),
            ("barque_raft_snapshots_built", "Snapshots built", read(&self.snapshots_built)),
            ("barque_raft_snapshots_installed", "Snapshots installed", read(&self.snapshots_installed)),
            ("barque_raft_refills", "Times a follower had lost acknowledged entries", read(&self.refills)),
            (
                "barque_state_comparisons",
                "Comparisons in which a quorum had this master's digest",
                read(&self.comparisons),
            ),
            ("barque_state_scrubs", "Passes of the scrub over this master's database", read(&self.scrubs)),
            ("barque_raft_read_questions", "Read index requests", read(&self.read_questions)),
        ];
        for (name, help, value) in counters {
            text.counter(name, help, value);
        }
        text.histograms("barque_log_fsync_seconds", "Fsyncs of the log", [(Labels::default(), &self.fsyncs.0)]);
    }
}

fn quantile(buckets: &[(Duration, u64)], share: f64) -> Duration {
    let total: u64 = buckets.iter().map(|(_, count)| count).sum();
    let mut seen: u64 = 0;
    for (bound, bucket) in buckets {
        seen += bucket;
        #[expect(clippy::cast_precision_loss, reason = "counts stay far below what a float holds exactly")]
        if total > 0 && seen as f64 >= total as f64 * share {
            return *bound;
        }
    }
    Duration::ZERO
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fsync_quantiles_are_computed_and_exported() {
        let counters = Counters::default();
        assert_eq!(counters.fsync_quantile_us(0.5), 0);
        for _ in 0..98 {
            counters.fsync(Duration::from_micros(900));
        }
        counters.fsync(Duration::from_millis(40));
        counters.fsync(Duration::from_secs(9));
        assert_eq!((counters.fsync_quantile_us(0.5), counters.fsync_quantile_us(0.99)), (1_000, 50_000));
        let mut text = Exposition::default();
        counters.render(&mut text);
        let text = text.finish();
        assert!(text.contains("barque_log_fsync_seconds_bucket{le=\"+Inf\"} 100\n"), "{text}");
        assert!(text.contains("barque_log_fsync_seconds_bucket{le=\"0.001\"} 98\n"), "{text}");
        assert!(text.contains("# TYPE barque_raft_entries counter\nbarque_raft_entries_total 0\n"), "{text}");
    }
}
