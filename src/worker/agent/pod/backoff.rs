//! Back-offs for failed actions and crashed containers. Pure; on the wall clock, like the times of containers.

use crate::limits::{CRASH_RESET_SECONDS, CRASH_SECONDS, PULL_SECONDS};
use jiff::{SignedDuration, Timestamp};

/// A failed action: the last error, and when to retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RetryState {
    /// One word, such as `ErrImagePull` or `CreateContainerConfigError`.
    pub reason: String,
    /// The details, for users.
    pub message: String,
    /// Failures in a row.
    pub attempts: u32,
    /// The time of the next attempt.
    pub retry_at: Timestamp,
}

impl RetryState {
    /// The state after one more failure at `now`. The delay doubles within `bounds`, in seconds.
    pub fn after(
        previous: Option<&RetryState>,
        reason: &str,
        message: String,
        now: Timestamp,
        bounds: (i64, i64),
    ) -> Self {
        let attempts = previous.map_or(0, |retry| retry.attempts).saturating_add(1);
        Self { reason: reason.to_owned(), message, attempts, retry_at: later(now, doubled(bounds, attempts - 1)) }
    }

    /// Whether the next attempt is due.
    pub fn is_due(&self, now: Timestamp) -> bool {
        is_over(self.retry_at, now)
    }
}

/// The restart back-off of a container (`CrashLoopBackOff`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CrashLoopBackoff {
    delay_seconds: i64,
    /// The last restart.
    since: Option<Timestamp>,
}

impl CrashLoopBackoff {
    /// When a container that ended at `finished` may be restarted. The delay grows with each call of
    /// [`Self::restarted`].
    pub fn restart_at(&self, finished: Timestamp, attempt: u32) -> Timestamp {
        match self.since {
            // After a restart of the agent only the number of starts shows earlier crashes.
            None if attempt > 0 => later(finished, doubled(CRASH_SECONDS, attempt - 1)),
            None => finished,
            Some(since) if is_long(since, finished) => finished,
            Some(_) => later(finished, self.delay_seconds),
        }
    }

    /// Records the restart of a container that ended at `finished`.
    pub fn restarted(&mut self, finished: Timestamp, attempt: u32, now: Timestamp) {
        let stable = self.since.is_some_and(|since| is_long(since, finished));
        self.delay_seconds = match self.since {
            Some(_) if !stable => (self.delay_seconds * 2).clamp(CRASH_SECONDS.0, CRASH_SECONDS.1),
            None if attempt > 0 => doubled(CRASH_SECONDS, attempt),
            _ => CRASH_SECONDS.0,
        };
        self.since = Some(now);
    }

    /// Forgets earlier crashes: the next restart is immediate.
    pub fn reset(&mut self, now: Timestamp) {
        *self = Self { delay_seconds: 0, since: Some(now) };
    }

    /// The present delay, for the status.
    pub fn delay_seconds(&self, attempt: u32) -> i64 {
        if self.since.is_some() { self.delay_seconds } else { doubled(CRASH_SECONDS, attempt.saturating_sub(1)) }
    }
}

/// Whether a back-off until `end` is over. An end far beyond the longest back-off shows that the clock was set back.
pub(crate) fn is_over(end: Timestamp, now: Timestamp) -> bool {
    now >= end || end > later(now, 2 * CRASH_SECONDS.1.max(PULL_SECONDS.1))
}

/// Whether a container ran long enough to reset its back-off.
fn is_long(since: Timestamp, until: Timestamp) -> bool {
    until.duration_since(since).as_secs() > CRASH_RESET_SECONDS
}

fn doubled(bounds: (i64, i64), times: u32) -> i64 {
    bounds.0.saturating_mul(1_i64 << times.min(20)).min(bounds.1)
}

/// `seconds` after `time`.
pub(crate) fn later(time: Timestamp, seconds: i64) -> Timestamp {
    time.saturating_add(SignedDuration::from_secs(seconds)).unwrap_or(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).unwrap()
    }

    #[test]
    fn crash_backoff_doubles_up_to_five_minutes_and_resets_after_a_long_run() {
        let mut crash = CrashLoopBackoff::default();
        assert_eq!(crash.restart_at(at(5), 0), at(5), "the first crash costs nothing");
        let mut now = 5;
        let mut delays = Vec::new();
        for attempt in 0..8 {
            crash.restarted(at(now), attempt, at(now));
            now += 1;
            let next = crash.restart_at(at(now), attempt + 1);
            delays.push(next.duration_since(at(now)).as_secs());
            now += delays[delays.len() - 1];
        }
        assert_eq!(delays, [10, 20, 40, 80, 160, 300, 300, 300]);
        assert_eq!(crash.restart_at(at(now + 601), 9), at(now + 601));
        crash.restarted(at(now + 601), 9, at(now + 601));
        assert_eq!(crash.delay_seconds(9), 10);
    }

    #[test]
    fn the_delay_continues_after_a_restart_of_the_agent() {
        let mut crash = CrashLoopBackoff::default();
        assert_eq!(crash.restart_at(at(0), 3), at(40));
        crash.restarted(at(0), 3, at(40));
        assert_eq!(crash.restart_at(at(41), 4), at(41 + 80));
    }

    #[test]
    fn retry_delay_doubles_after_each_failure() {
        let first = RetryState::after(None, "R", "m".into(), at(0), (10, 300));
        assert_eq!(first.retry_at, at(10));
        let second = RetryState::after(Some(&first), "R", "m".into(), at(10), (10, 300));
        assert_eq!((second.retry_at, second.attempts), (at(30), 2));
        assert!(!second.is_due(at(29)) && second.is_due(at(30)));
    }
}
