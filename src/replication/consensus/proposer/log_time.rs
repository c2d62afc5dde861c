//! Time of the log, which each transaction carries.
//!
//! `state` keeps the answer to a transaction for two minutes of this time, so that a repeat after a change of leader
//! gets the first answer and is not applied twice. The clocks of masters may differ by more than that, and may be set.
//! So the leader sets the time, starting from the newest time in the state: it never goes backwards, and approaches the
//! leader's own clock at half to double speed only. Two minutes in the log last at least one minute, whatever the
//! clocks; no write is repeated for that long.

use std::time::Duration;

use tokio::time::Instant;

/// A clock that continues from the newest time in the log.
#[derive(Debug, Clone, Copy)]
pub struct LogTime {
    /// Since the epoch.
    last: Duration,
    read: Instant,
}

impl LogTime {
    /// Starts from the newest time in the state, in milliseconds; from `wall` where the state has none.
    pub fn after(newest_ms: u64, now: Instant, wall: Duration) -> Self {
        let last = if newest_ms == 0 { wall } else { Duration::from_millis(newest_ms) };
        Self { last, read: now }
    }

    /// The time of the next entry, in milliseconds; `wall` is the time of this master's own clock.
    pub fn next(&mut self, now: Instant, wall: Duration) -> u64 {
        let passed = now.saturating_duration_since(self.read);
        self.last = wall.clamp(self.last + passed / 2, self.last + passed * 2);
        self.read = now;
        u64::try_from(self.last.as_millis()).unwrap_or(u64::MAX)
    }
}

/// The time of this master's own clock.
pub fn wall() -> Duration {
    Duration::from_millis(u64::try_from(base::clock::millis()).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use state::{Command, Committed, State};

    use super::*;
    use crate::tests::cluster::{key, put};

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test]
    async fn log_time_converges_to_the_wall_clock_without_jumps() {
        let start = Instant::now();
        let mut time = LogTime::after(100_000, start, 500 * SECOND);
        assert_eq!(time.next(start, 500 * SECOND), 100_000, "no jump at the beginning");
        assert_eq!(time.next(start + 10 * SECOND, 510 * SECOND), 120_000, "at most at double speed");
        assert_eq!(time.next(start + 20 * SECOND, 130 * SECOND), 130_000, "there");
        assert_eq!(time.next(start + 30 * SECOND, 10 * SECOND), 135_000, "never backwards");
        // Many entries in one millisecond do not delay it.
        for micros in 0..10_000 {
            time.next(start + 30 * SECOND + Duration::from_micros(micros), 200 * SECOND);
        }
        assert_eq!(time.next(start + 30 * SECOND + Duration::from_millis(10), 200 * SECOND), 135_020);
        assert_eq!(LogTime::after(0, start, 7 * SECOND).next(start, 7 * SECOND), 7_000, "a new state has none");
    }

    /// Three leaders in succession, whose clocks differ by hours: a write of the first is repeated at each.
    #[tokio::test]
    async fn retried_write_is_deduplicated_despite_clock_skew() {
        let start = Instant::now();
        let wall = |hours: u64| Duration::from_secs(1_000_000 + 3_600 * hours);
        for clocks in [[5, 9, 1], [5, 1, 9], [5, 5, 5]] {
            let mut state = State::default();
            let (mut index, mut id) = (0, 1_000);
            let mut apply = |state: &mut State, id: u128, at_ms: u64, data: &str| {
                index += 1;
                let mut transaction = put(id, "a", data);
                transaction.at_ms = at_ms;
                let applied = state.apply(index, &Command::Transact(vec![transaction])).unwrap();
                applied.answers[0].clone().unwrap()
            };
            let mut first: Option<Committed> = None;
            for (turn, hours) in (0..).zip(clocks) {
                let began = start + turn * 15 * SECOND;
                let mut time = LogTime::after(state.time_ms(), began, wall(hours));
                for second in 0..15 {
                    let at_ms = time.next(began + second * SECOND, wall(hours) + second * SECOND);
                    id += 1;
                    apply(&mut state, id, at_ms, &id.to_string());
                    let answer = apply(&mut state, 7, at_ms, "repeated");
                    assert_eq!(*first.get_or_insert_with(|| answer.clone()), answer, "clocks {clocks:?}, turn {turn}");
                }
            }
            assert_eq!(state.get(&key("a")).unwrap().to_value().unwrap()["data"]["k"], id.to_string());
        }
    }
}
