//! For how long members have lacked entries of the leader's log. Pure.
//!
//! A count of entries does not show a stuck member in a quiet cluster, and is never zero in a busy one.

use std::collections::BTreeMap;

use tokio::time::Instant;

/// For each member that lags: an index that it lacks, and since when the leader has had it.
#[derive(Debug, Default)]
pub struct LagTracker {
    pending: BTreeMap<u64, (u64, Instant)>,
}

impl LagTracker {
    /// Takes the leader's last index, and the id and matched index of each member; none on other masters.
    pub fn observe(&mut self, last_log: u64, matched: impl Iterator<Item = (u64, u64)>, now: Instant) {
        let lagging = matched.filter(|(_, matched)| *matched < last_log).map(|(id, matched)| {
            let still_lacking = self.pending.get(&id).copied().filter(|(index, _)| matched < *index);
            (id, still_lacking.unwrap_or((last_log, now)))
        });
        self.pending = lagging.collect();
    }

    /// Seconds of lag by Raft id; members without lag are absent.
    pub fn seconds(&self, now: Instant) -> BTreeMap<u64, u64> {
        self.pending.iter().map(|(id, (_, since))| (*id, now.saturating_duration_since(*since).as_secs())).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn replication_lag_grows_only_for_a_member_that_makes_no_progress() {
        let (mut tracker, start) = (LagTracker::default(), Instant::now());
        let at = |second: u64| start + Duration::from_secs(second);
        for second in 0..=30 {
            let last = 100 + 50 * second;
            tracker.observe(last, [(1, last), (2, last - 5), (3, 99)].into_iter(), at(second));
        }
        assert_eq!(tracker.seconds(at(30)), BTreeMap::from([(2, 0), (3, 30)]));
        tracker.observe(2_000, std::iter::empty(), at(31));
        assert!(tracker.seconds(at(31)).is_empty(), "this master no longer leads");
    }
}
