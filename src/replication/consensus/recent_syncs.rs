//! The latency of the last syncs of the log. A histogram since the start hides a disk that has just become slow. Pure.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// How many syncs are kept.
const KEPT: usize = 256;
/// Older syncs do not count.
const WINDOW: Duration = Duration::from_secs(300);
/// Fewer syncs than this say nothing about the disk.
const SAMPLES_MIN: usize = 5;

/// The end and the duration of each recent sync, the oldest first.
#[derive(Debug, Default)]
pub struct RecentSyncs(VecDeque<(Instant, Duration)>);

impl RecentSyncs {
    /// Adds a sync that has just ended.
    pub fn record(&mut self, now: Instant, took: Duration) {
        if self.0.len() == KEPT {
            self.0.pop_front();
        }
        self.0.push_back((now, took));
    }

    /// The 90th percentile; zero with too few syncs.
    pub fn p90(&self, now: Instant) -> Duration {
        let recent = self.0.iter().filter(|(at, _)| now.saturating_duration_since(*at) < WINDOW);
        let mut durations: Vec<Duration> = recent.map(|(_, took)| *took).collect();
        if durations.len() < SAMPLES_MIN {
            return Duration::ZERO;
        }
        let rank = (durations.len() - 1) * 9 / 10;
        *durations.select_nth_unstable(rank).1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sustained_slow_fsync_is_reported_and_a_single_one_is_not() {
        let (mut syncs, now) = (RecentSyncs::default(), Instant::now());
        let (fast, slow) = (Duration::from_millis(1), Duration::from_millis(400));
        syncs.record(now, slow);
        assert_eq!(syncs.p90(now), Duration::ZERO);
        (0..4).for_each(|_| syncs.record(now, fast));
        assert_eq!(syncs.p90(now), fast);
        (0..10_000).for_each(|_| syncs.record(now, fast));
        (0..30).for_each(|_| syncs.record(now, slow));
        assert_eq!(syncs.p90(now), slow);
        assert_eq!(syncs.p90(now + WINDOW), Duration::ZERO);
    }
}
