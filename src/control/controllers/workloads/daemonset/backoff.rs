//! Back-off for daemon pods: the more often the pods of a node terminate, the later they are replaced.
//!
//! Pure: the time is an argument. Follows upstream's `client-go/util/flowcontrol/backoff.go`; a new leader resets it.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

/// Delay after the first replacement; doubles with each further one, up to the second value.
const DELAY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15 * 60));

/// By set and node: when a pod was last replaced, and the delay from then until the next replacement.
#[derive(Debug, Default)]
pub(super) struct PodBackoff(HashMap<String, (Instant, Duration)>);

impl PodBackoff {
    /// The remaining delay before a terminated pod may be replaced; `None` when it may be now, which counts as a
    /// replacement.
    pub fn delay(&mut self, key: &str, now: Instant) -> Option<Duration> {
        if let Some((last, delay)) = self.0.get(key).filter(|(last, delay)| now < *last + *delay) {
            return Some(*last + *delay - now);
        }
        // Entries expire after twice the longest delay.
        self.0.retain(|_, (last, _)| now.duration_since(*last) < DELAY.1 * 2);
        let next = self.0.get(key).map_or(DELAY.0, |(_, delay)| (*delay * 2).min(DELAY.1));
        self.0.insert(key.to_owned(), (now, next));
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_backoff_doubles_per_failure_and_resets_after_a_quiet_period() {
        let (mut backoff, start) = (PodBackoff::default(), Instant::now());
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let seconds = |wait: Option<Duration>| wait.map(|wait| wait.as_secs());
        for (second, expected) in [(0, None), (0, Some(1)), (1, None), (2, Some(1)), (3, None), (4, Some(3)), (7, None)]
        {
            assert_eq!(seconds(backoff.delay("a", at(second))), expected, "{second}");
        }
        assert_eq!(backoff.delay("b", at(7)), None);
        // After a long time the delay is reset.
        assert_eq!(backoff.delay("a", at(3600)), None);
        assert_eq!(seconds(backoff.delay("a", at(3600))), Some(1));
        assert_eq!(backoff.0.len(), 1);
    }
}
