//! Rate limit of notes: a token bucket for each object and component, as the spam filter of upstream's
//! `tools/record/events_cache.go`.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

/// Notes about one object from one component that are written without delay.
const BURST: f64 = 25.0;
/// After the burst, one note in this time.
const REFILL: Duration = Duration::from_secs(300);
/// Buckets kept; beyond it the table starts over, which only lets a few more notes through.
const OBJECTS_MAX: usize = 4096;

/// Token buckets by uid, component and type: the events of many created pods must not suppress a warning.
#[derive(Debug, Default)]
pub(crate) struct SpamFilter {
    buckets: HashMap<(String, &'static str, bool), (f64, Instant)>,
}

impl SpamFilter {
    /// Whether a note about `uid` from `component` may be written at `now`; counts it.
    pub fn admit(&mut self, uid: &str, component: &'static str, warning: bool, now: Instant) -> bool {
        if self.buckets.len() >= OBJECTS_MAX {
            self.buckets.clear();
        }
        let (left, at) = self.buckets.entry((uid.to_owned(), component, warning)).or_insert((BURST, now));
        let refilled = now.saturating_duration_since(*at).as_secs_f64() / REFILL.as_secs_f64();
        *left = (*left + refilled).min(BURST);
        *at = now;
        if *left < 1.0 {
            return false;
        }
        *left -= 1.0;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_allowed_and_then_rate_limited() {
        let (mut spam, start) = (SpamFilter::default(), Instant::now());
        let through = (0..100).filter(|_| spam.admit("u", "c", false, start)).count();
        assert_eq!(through, 25);
        assert!(spam.admit("u", "c", true, start));
        assert!(spam.admit("other", "c", false, start));
        assert!(!spam.admit("u", "c", false, start + REFILL / 2));
        assert!(spam.admit("u", "c", false, start + REFILL));
    }
}
