//! Which backups are kept. Periods without a backup do not count, so neither an outage nor a wrong clock expires them all.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// A longer gap between two backups may be a jump of the clock. A quarterly schedule stays below it.
const GAP_MAX: SignedDuration = SignedDuration::from_hours(100 * 24);
/// A longer gap is believed once backups have continued for this long.
const GAP_DOUBTED_FOR: SignedDuration = SignedDuration::from_hours(7 * 24);

/// The numbers of backups to keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The newest ones; at least one is kept.
    pub last: u16,
    /// The first of each hour, for this many hours before the newest.
    pub hourly: u16,
    /// The first of each of this many days.
    pub daily: u16,
    /// The same for weeks.
    pub weekly: u16,
    /// The same for months.
    pub monthly: u16,
}

impl Default for Retention {
    fn default() -> Self {
        Self { last: 3, hourly: 24, daily: 7, weekly: 4, monthly: 6 }
    }
}

impl Retention {
    /// The most backups that a policy may keep of one claim: their list is part of the replicated state.
    pub const TOTAL_MAX: u32 = 500;

    /// The most backups that this keeps.
    pub fn total(&self) -> u32 {
        [self.last, self.hourly, self.daily, self.weekly, self.monthly].into_iter().map(u32::from).sum()
    }

    /// The positions to keep among backups with these times, which are in the order of their creation.
    pub(crate) fn kept(&self, times: &[Timestamp]) -> BTreeSet<usize> {
        let mut kept: BTreeSet<usize> = (0..times.len()).rev().take(self.last.max(1).into()).collect();
        let Some(&newest) = times.last() else { return kept };
        let mut by_time: Vec<usize> = (0..times.len()).collect();
        by_time.sort_by_key(|&position| times[position]);
        // The backups on each side of a jump have periods of their own: it is not known on which side the clock was wrong.
        for positions in by_time.chunk_by(|&earlier, &later| !is_jump(times[earlier], times[later], newest)) {
            let sorted: Vec<Timestamp> = positions.iter().map(|&position| times[position]).collect();
            kept.extend(self.firsts_of_periods(&sorted).into_iter().map(|at| positions[at]));
        }
        kept
    }

    /// The positions of the hourly, daily, weekly and monthly backups among ascending times.
    fn firsts_of_periods(&self, times: &[Timestamp]) -> BTreeSet<usize> {
        let mut kept = BTreeSet::new();
        let firsts = |format: &str, count: u16| {
            let periods: Vec<String> = times.iter().map(|time| time.strftime(format).to_string()).collect();
            (0..times.len()).rev().filter(move |&at| at == 0 || periods[at - 1] != periods[at]).take(count.into())
        };
        let hours_before_newest = |at: usize| times[times.len() - 1].duration_since(times[at]).as_hours();
        kept.extend(firsts("%F %H", self.hourly).filter(|&at| hours_before_newest(at) < self.hourly.into()));
        for (format, count) in [("%F", self.daily), ("%G %V", self.weekly), ("%Y %m", self.monthly)] {
            kept.extend(firsts(format, count));
        }
        kept
    }
}

/// Whether the clock may have jumped between two backups that are neighbors in time. `newest` is the time of the backup
/// that was created last.
fn is_jump(earlier: Timestamp, later: Timestamp, newest: Timestamp) -> bool {
    if later > newest {
        return earlier <= newest;
    }
    later.duration_since(earlier) > GAP_MAX && newest.duration_since(later) < GAP_DOUBTED_FOR
}
