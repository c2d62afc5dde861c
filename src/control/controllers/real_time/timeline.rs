//! The periods in which the leaders' wall clocks have run without a jump. Pure.
//!
//! Time within a period has really passed. Time between two periods may not have: a cluster cannot tell an outage from a
//! clock that was set, so that time does not count.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// A larger difference between the wall clock and the monotonic clock is a jump.
pub(super) const JUMP_MIN: SignedDuration = SignedDuration::from_secs(5);
/// A new leader continues a period that was last saved this long ago, so that an election or a reboot is no jump.
const PAUSE_MAX: SignedDuration = SignedDuration::from_mins(5);
/// A period has timestamps this much after its end: it is saved only once a minute, and other machines' clocks differ.
const END_MARGIN: SignedDuration = SignedDuration::from_mins(2);
/// A period has timestamps this much before its start, because they are cut to whole seconds.
const START_MARGIN: SignedDuration = SignedDuration::from_secs(1);
const EARLIER_PERIODS_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Period {
    start: Timestamp,
    end: Timestamp,
    /// The total length of all periods before this one.
    passed_before: SignedDuration,
}

impl Period {
    fn length(&self) -> SignedDuration {
        self.end.duration_since(self.start).max(SignedDuration::ZERO)
    }

    fn contains(&self, stamp: Timestamp) -> bool {
        self.start.duration_since(stamp) <= START_MARGIN && stamp.duration_since(self.end) <= END_MARGIN
    }

    /// The time from the start of the first period until a time of this one.
    fn passed_at(&self, stamp: Timestamp) -> SignedDuration {
        self.passed_before + stamp.min(self.end).duration_since(self.start)
    }
}

/// The periods, in the order in which they happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Timeline {
    earlier: Vec<Period>,
    current: Period,
}

impl Timeline {
    /// A timeline whose first period starts at this time.
    pub fn new(start: Timestamp) -> Self {
        Self { earlier: Vec::new(), current: Period { start, end: start, passed_before: SignedDuration::ZERO } }
    }

    /// When the current period started.
    pub fn start(&self) -> Timestamp {
        self.current.start
    }

    /// The last reading of the wall clock.
    pub fn end(&self) -> Timestamp {
        self.current.end
    }

    /// The total length of all periods.
    pub fn passed(&self) -> SignedDuration {
        self.current.passed_at(self.current.end)
    }

    /// Whether the current period began with a jump backwards.
    pub fn has_gone_back(&self) -> bool {
        self.earlier.last().is_some_and(|previous| self.current.start < previous.end)
    }

    /// Adds the first reading of a new leader's clock. Returns the jump, if it is one.
    pub fn resume(&mut self, now: Timestamp) -> Option<SignedDuration> {
        let pause = now.duration_since(self.current.end);
        let is_believed = pause.is_positive() && pause <= PAUSE_MAX;
        self.advance(now, if is_believed { pause } else { SignedDuration::ZERO })
    }

    /// Adds a reading of the clock, `elapsed` after the last one. Returns the jump, if it is one.
    pub fn advance(&mut self, now: Timestamp, elapsed: SignedDuration) -> Option<SignedDuration> {
        let jump = now.duration_since(self.current.end) - elapsed;
        if jump.abs() <= JUMP_MIN {
            self.current.end = now;
            return None;
        }
        self.earlier.push(self.current);
        let passed_before = self.current.passed_before + self.current.length();
        self.current = Period { start: shifted(now, -elapsed), end: now, passed_before };
        self.forget_surplus();
        Some(jump)
    }

    /// Forgets one of the older periods, but never the first. Its timestamps then count from the start of the next, so this
    /// chooses the period whose neighbors are closest in real time.
    fn forget_surplus(&mut self) {
        if self.earlier.len() <= EARLIER_PERIODS_MAX {
            return;
        }
        let uncovered = |&at: &usize| {
            let previous = &self.earlier[at - 1];
            self.earlier[at + 1].passed_before - previous.passed_at(previous.end)
        };
        if let Some(position) = (1..EARLIER_PERIODS_MAX / 2).min_by_key(uncovered) {
            self.earlier.remove(position);
        }
    }

    /// A timestamp, moved by the jumps since it was written. `None` for one in the future that no period contains.
    pub fn corrected(&self, stamp: Timestamp) -> Option<Timestamp> {
        if self.current.contains(stamp) {
            return Some(stamp);
        }
        // After a jump backwards several periods can contain it. With the newest, nothing expires early.
        if let Some(period) = self.earlier.iter().rfind(|period| period.contains(stamp)) {
            return Some(self.time_at(period.passed_at(stamp)));
        }
        if stamp > self.current.end {
            return None;
        }
        let periods = self.earlier.iter().chain([&self.current]).enumerate();
        let (position, next) = periods.filter(|(_, it)| it.start > stamp).min_by_key(|(_, it)| it.start)?;
        // The time before the first period counts, and that of a gap does not.
        Some(self.time_at(if position == 0 { next.passed_at(stamp) } else { next.passed_before }))
    }

    /// The time on the present clock at which [`Self::passed`] had this value.
    pub fn time_at(&self, passed: SignedDuration) -> Timestamp {
        shifted(self.current.start, passed - self.current.passed_before)
    }
}

/// A timestamp plus a duration, within the range of timestamps.
pub(super) fn shifted(stamp: Timestamp, shift: SignedDuration) -> Timestamp {
    stamp.saturating_add(shift).unwrap_or(stamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * 60;
    const YEAR: i64 = 365 * DAY;

    fn at(minute: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + 60 * minute).unwrap()
    }

    /// The timeline after tenures from one minute to another, each by its leader's clock.
    fn after(tenures: &[(i64, i64)]) -> Timeline {
        let mut timeline = Timeline::new(at(tenures[0].0));
        for &(start, end) in tenures {
            timeline.resume(at(start));
            assert_eq!(timeline.advance(at(end), SignedDuration::from_mins(end - start)), None);
        }
        timeline
    }

    fn age(timeline: &Timeline, minute: i64) -> i64 {
        timeline.end().duration_since(timeline.corrected(at(minute)).unwrap()).as_mins()
    }

    #[test]
    fn right_clocks_change_no_timestamp_however_often_the_leader_changes() {
        let timeline = after(&(0..1_000).map(|turn| (3 * turn, 3 * turn)).collect::<Vec<_>>());
        for minute in [-YEAR, 0, 1_000, 2_998] {
            assert_eq!(timeline.corrected(at(minute)), Some(at(minute)));
        }
        assert_eq!(timeline.corrected(at(YEAR)), None);
    }

    #[test]
    fn ages_are_right_during_a_jump_and_after_its_correction() {
        for jump in [3 * YEAR, -3 * YEAR, DAY, -DAY] {
            let mut timeline = after(&[(0, 100), (100 + jump, 130 + jump)]);
            assert_eq!([40, 110 + jump].map(|minute| age(&timeline, minute)), [90, 20]);
            let found = timeline.advance(at(140), SignedDuration::from_mins(10));
            assert_eq!(found, Some(SignedDuration::from_mins(-jump)));
            assert_eq!([-60, 40, 110 + jump, 135].map(|minute| age(&timeline, minute)), [200, 100, 30, 5]);
        }
    }

    #[test]
    fn timestamp_that_two_periods_contain_gets_the_smaller_age() {
        let timeline = after(&[(0, 5 * YEAR), (YEAR, YEAR + 10), (5 * YEAR + 10, 5 * YEAR + 20)]);
        assert_eq!(age(&timeline, YEAR + 5), 15);
    }

    #[test]
    fn outage_does_not_count_and_delays_nothing_that_is_written_later() {
        let timeline = after(&[(0, 100), (30 * DAY, 30 * DAY + 10)]);
        assert_eq!([90, 15 * DAY, 30 * DAY + 5].map(|minute| age(&timeline, minute)), [20, 10, 5]);
    }

    #[test]
    fn founding_under_a_wrong_clock_affects_no_age() {
        for founded in [3 * YEAR, -3 * YEAR] {
            let timeline = after(&[(founded, founded + 10), (0, 100)]);
            assert_eq!([founded, 50].map(|minute| age(&timeline, minute)), [110, 50]);
        }
    }

    #[test]
    fn forgotten_periods_still_count_and_make_nothing_older() {
        let timeline = after(&(0..500).map(|day| (day * DAY, day * DAY + 60)).collect::<Vec<_>>());
        assert_eq!(timeline.earlier.len(), EARLIER_PERIODS_MAX);
        assert_eq!(age(&timeline, 0), 500 * 60);
        for day in 0..500 {
            let real = (500 - day) * 60;
            assert!((real / 2..=real).contains(&age(&timeline, day * DAY)), "day {day}");
        }
    }
}
