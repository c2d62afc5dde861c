//! Polls until a condition holds.

use std::fmt::{self, Display};
use std::time::{Duration, Instant};

use crate::child_cost::ChildCost;

/// The deadline for anything that must happen. It only ends tests that hang, so it is long enough for a loaded machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// The pause after the first poll. It doubles up to the longest pause, so quick conditions cost little time and slow ones
/// little CPU.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(20);

/// The result of one poll: `true`, `Some` and `Ok` end the wait. The last `Err` is shown on a timeout.
pub trait Observation {
    /// What the wait returns.
    type Value;

    /// The value, or what was seen instead.
    ///
    /// # Errors
    /// The condition does not hold yet.
    fn outcome(self) -> Result<Self::Value, Option<String>>;
}

impl Observation for bool {
    type Value = ();

    fn outcome(self) -> Result<(), Option<String>> {
        self.then_some(()).ok_or(None)
    }
}

impl<T> Observation for Option<T> {
    type Value = T;

    fn outcome(self) -> Result<T, Option<String>> {
        self.ok_or(None)
    }
}

impl<T, E: Display> Observation for Result<T, E> {
    type Value = T;

    fn outcome(self) -> Result<T, Option<String>> {
        self.map_err(|seen| Some(seen.to_string()))
    }
}

/// Polls until `poll` succeeds.
///
/// # Panics
/// After [`PATIENCE`].
#[track_caller]
pub fn until<O: Observation>(what: &str, poll: impl FnMut() -> O) -> O::Value {
    match Wait::new(what).poll(poll) {
        Ok(value) => value,
        Err(timeout) => panic!("{timeout}"),
    }
}

/// [`until`] for async tests. It follows tokio's clock, so it also works where that is paused.
///
/// # Panics
/// After [`PATIENCE`].
pub async fn until_async<O: Observation>(what: &str, poll: impl AsyncFnMut() -> O) -> O::Value {
    Wait::new(what).poll_async(poll).await.unwrap_or_else(|timeout| panic!("{timeout}"))
}

/// A wait with its own deadline or pace, which returns a timeout as an error.
#[derive(Debug, Clone, Copy)]
pub struct Wait<'a> {
    what: &'a str,
    timeout: Duration,
    longest_pause: Duration,
}

impl<'a> Wait<'a> {
    /// A wait for `what`, for up to [`PATIENCE`].
    #[must_use]
    pub fn new(what: &'a str) -> Self {
        Self { what, timeout: PATIENCE, longest_pause: LONGEST_PAUSE }
    }

    /// Sets the deadline.
    #[must_use]
    pub fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the longest pause between polls, for polls that are expensive.
    #[must_use]
    pub fn every(self, longest_pause: Duration) -> Self {
        Self { longest_pause, ..self }
    }

    /// Polls on this thread.
    ///
    /// # Errors
    /// A poll that began after the deadline did not succeed.
    pub fn poll<O: Observation>(self, mut poll: impl FnMut() -> O) -> Result<O::Value, TimedOut> {
        let (start, mut pause) = (Instant::now(), FIRST_PAUSE.min(self.longest_pause));
        let mut cost = ChildCost::start();
        loop {
            if let Some(result) = self.judge(start.elapsed(), poll()) {
                return result;
            }
            std::thread::sleep(pause.max(cost.pause().min(start.elapsed())));
            pause = self.longest_pause.min(pause * 2);
        }
    }

    /// Polls on tokio's clock.
    ///
    /// # Errors
    /// A poll that began after the deadline did not succeed.
    pub async fn poll_async<O: Observation>(self, mut poll: impl AsyncFnMut() -> O) -> Result<O::Value, TimedOut> {
        let (start, mut pause) = (tokio::time::Instant::now(), FIRST_PAUSE.min(self.longest_pause));
        let mut cost = ChildCost::start();
        loop {
            if let Some(result) = self.judge(start.elapsed(), poll().await) {
                return result;
            }
            tokio::time::sleep(pause.max(cost.pause().min(start.elapsed()))).await;
            pause = self.longest_pause.min(pause * 2);
        }
    }

    /// The end of the wait, if the poll that began at `elapsed` is one.
    fn judge<O: Observation>(&self, elapsed: Duration, seen: O) -> Option<Result<O::Value, TimedOut>> {
        match seen.outcome() {
            Ok(value) => Some(Ok(value)),
            Err(_) if elapsed < self.timeout => None,
            Err(last) => Some(Err(TimedOut { what: self.what.to_owned(), timeout: self.timeout, last })),
        }
    }
}

/// A condition did not hold in time.
#[derive(Debug)]
pub struct TimedOut {
    /// The condition.
    pub what: String,
    /// How long it was polled.
    pub timeout: Duration,
    /// The error of the last poll.
    pub last: Option<String>,
}

impl Display for TimedOut {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "timed out after {:?} waiting for: {}", self.timeout, self.what)?;
        self.last.as_ref().map_or(Ok(()), |last| write!(out, "; last seen: {last}"))
    }
}

impl std::error::Error for TimedOut {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn until_returns_the_first_value_that_the_poll_yields() {
        let mut polls = 0;
        let third = until("the third poll", || {
            polls += 1;
            (polls >= 3).then_some(polls)
        });
        assert_eq!(third, 3);
    }

    #[test]
    fn timeout_names_the_condition_and_the_last_observation() {
        let timeout = Wait::new("a leader").within(Duration::ZERO).poll(|| Err::<(), _>("no quorum"));
        let message = timeout.expect_err("a timeout").to_string();
        assert_eq!(message, "timed out after 0ns waiting for: a leader; last seen: no quorum");
    }
}
