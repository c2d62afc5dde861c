//! Back-off for pods: the more often they terminate, the later they are replaced.
//!
//! Pure: the time is an argument. Follows upstream's `client-go/util/flowcontrol/backoff.go`; a new leader resets it.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

/// Delay after the first replacement; doubles with each further one.
const DELAY_MIN: Duration = Duration::from_secs(1);

/// Back-offs by key, such as a set and a node.
#[derive(Debug)]
pub(super) struct PodBackoff {
    /// When a pod was last replaced, and the delay from then until the next replacement.
    entries: HashMap<String, (Instant, Duration)>,
    delay_max: Duration,
}

impl PodBackoff {
    pub fn up_to(delay_max: Duration) -> Self {
        Self { entries: HashMap::new(), delay_max }
    }

    /// The remaining delay before a terminated pod may be replaced; `None` when it may be now, which counts as a
    /// replacement.
    pub fn delay(&mut self, key: &str, now: Instant) -> Option<Duration> {
        if let Some((last, delay)) = self.entries.get(key).filter(|(last, delay)| now < *last + *delay) {
            return Some(*last + *delay - now);
        }
        // Entries expire after twice the longest delay.
        self.entries.retain(|_, (last, _)| now.duration_since(*last) < self.delay_max * 2);
        let next = self.entries.get(key).map_or(DELAY_MIN, |(_, delay)| (*delay * 2).min(self.delay_max));
        self.entries.insert(key.to_owned(), (now, next));
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_backoff_doubles_per_failure_and_resets_after_a_quiet_period() {
        let mut backoff = PodBackoff::up_to(Duration::from_secs(900));
        let start = Instant::now();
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
        assert_eq!(backoff.entries.len(), 1);
    }
}
