//! Whether writes follow each other so closely that the next append can carry the commit index of the last one.
//!
//! An append without entries costs nearly as much CPU as one with them. So in a stream of writes the leader briefly
//! holds it back. After a single write it does not, because watches on the followers wait for the commit index.

use std::time::Duration;

use tokio::time::Instant;

/// How long a new commit index waits for the next entry.
pub const HOLD: Duration = Duration::from_millis(2);

/// The pace of the entries for one follower. Pure: time is passed in.
#[derive(Debug, Default)]
pub struct Pace {
    /// When the last commit index was due that no entry carried, until the next entry.
    idle_since: Option<Instant>,
    streaming: bool,
}

impl Pace {
    /// Whether the next entry is expected within [`HOLD`].
    pub fn is_streaming(&self) -> bool {
        self.streaming
    }

    /// Records that no entry carried the commit index that was due at `since`.
    pub fn record_idle(&mut self, since: Instant) {
        *self = Self { idle_since: Some(since), streaming: false };
    }

    /// Records that there is a new entry to send.
    pub fn record_entry(&mut self, now: Instant) {
        if let Some(since) = self.idle_since.take() {
            self.streaming = now.saturating_duration_since(since) < HOLD;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn streaming_mode_is_active_only_while_writes_arrive_in_close_succession() {
        let (mut pace, start) = (Pace::default(), Instant::now());
        pace.record_entry(start);
        assert!(!pace.is_streaming(), "the first write");
        pace.record_idle(start);
        pace.record_entry(start + HOLD / 2);
        assert!(pace.is_streaming());
        pace.record_entry(start + 2 * HOLD);
        assert!(pace.is_streaming(), "this entry carried the commit index");
        pace.record_idle(start + 3 * HOLD);
        assert!(!pace.is_streaming(), "no entry came in time");
        pace.record_entry(start + 5 * HOLD);
        assert!(!pace.is_streaming());
    }
}
