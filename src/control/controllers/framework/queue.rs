//! The work queue of a controller: holds each key once, never hands one out twice at the same time, and delays failed
//! ones.
//!
//! The time is an argument. Follows upstream's `client-go/util/workqueue`, but delays have jitter: keys that failed
//! together, for example at a full write queue, would otherwise be retried together and fail again.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::time::Duration;

use base::Backoff;
use objects::Key;
use tokio::time::Instant;

use super::round_robin::RoundRobin;

/// Longest delay after the first failure of a key; doubles with each further one.
const DELAY_MIN: Duration = Duration::from_millis(5);
/// No key waits longer than this for its next attempt.
const DELAY_MAX: Duration = Duration::from_secs(30);
/// A key that is retried within this time, as after a conflict, still counts as work in progress.
const DELAY_SHORT: Duration = Duration::from_millis(500);
/// While changed keys are ready, one in this many keys is taken from those of the initial listing.
const INITIAL_SHARE: usize = 4;

/// Keys that are ready, being worked on, or due later.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    ready: RoundRobin,
    /// Keys in `ready`.
    waiting: HashSet<Key>,
    /// Keys being worked on, and whether they were added meanwhile.
    active: HashMap<Key, bool>,
    later: BTreeSet<(Instant, Key)>,
    /// When each key of `later` is due.
    due: HashMap<Key, Instant>,
    failures: HashMap<Key, Backoff>,
    /// Keys of `later` whose delay is short, so that they still count as work.
    soon: HashSet<Key>,
    /// Keys that do not become ready before a time.
    paused: HashMap<Key, Instant>,
    /// The keys of the initial listing, in order. Those that are not in `unsynced` any more are skipped.
    initial: VecDeque<Key>,
    unsynced: HashSet<Key>,
    taken: usize,
}

impl Queue {
    /// A queue with the keys of an initial listing. Few of them need work, so keys that are added later overtake them.
    pub fn with_initial(keys: Vec<Key>) -> Self {
        Self { unsynced: keys.iter().cloned().collect(), initial: keys.into(), ..Self::default() }
    }

    /// Adds a key that is ready now.
    pub fn add(&mut self, key: Key) {
        self.unsynced.remove(&key);
        if let Some(again) = self.active.get_mut(&key) {
            *again = true;
        } else if let Some(until) = self.paused.get(&key).copied() {
            self.add_soon(key, until);
        } else if self.waiting.insert(key.clone()) {
            self.ready.push(key);
        }
    }

    /// Adds a key that is ready at `at`; an earlier time stands.
    pub fn add_at(&mut self, key: Key, at: Instant) {
        if let Some(known) = self.due.get(&key).copied() {
            if known <= at {
                return;
            }
            self.later.remove(&(known, key.clone()));
        }
        self.due.insert(key.clone(), at);
        self.later.insert((at, key));
    }

    /// As [`Queue::add_at`], for a key that counts as work until then.
    pub fn add_soon(&mut self, key: Key, at: Instant) {
        self.soon.insert(key.clone());
        self.add_at(key, at);
    }

    /// Delays additions of a key that is being worked on until `pause` from now.
    pub fn pause(&mut self, key: Key, now: Instant, pause: Duration) {
        self.paused.retain(|_, until| *until > now);
        self.paused.insert(key, now + pause);
    }

    /// The next ready key; it counts as being worked on until [`Queue::done`] or [`Queue::failed`].
    pub fn take(&mut self) -> Option<Key> {
        let prefers_initial = self.ready.is_empty() || self.taken % INITIAL_SHARE == INITIAL_SHARE - 1;
        let key = prefers_initial.then(|| self.take_initial()).flatten().or_else(|| self.ready.pop())?;
        self.taken = self.taken.wrapping_add(1);
        self.waiting.remove(&key);
        if self.soon.remove(&key)
            && let Some(at) = self.due.remove(&key)
        {
            self.later.remove(&(at, key.clone()));
        }
        self.active.insert(key.clone(), false);
        Some(key)
    }

    fn take_initial(&mut self) -> Option<Key> {
        while let Some(key) = self.initial.pop_front() {
            if self.unsynced.remove(&key) {
                return Some(key);
            }
        }
        (self.initial, self.unsynced) = Default::default();
        None
    }

    /// The work on a key succeeded.
    pub fn done(&mut self, key: Key) {
        self.failures.remove(&key);
        if self.active.remove(&key) == Some(true) {
            self.add(key);
        }
    }

    /// The work on a key failed: it is ready again after a delay.
    pub fn failed(&mut self, key: Key, now: Instant) {
        self.active.remove(&key);
        let backoff = self.failures.entry(key.clone()).or_insert_with(|| Backoff::doubling(DELAY_MIN, DELAY_MAX));
        let delay = backoff.next_delay();
        if delay <= DELAY_SHORT {
            self.soon.insert(key.clone());
        }
        self.add_at(key, now + delay);
    }

    /// As [`Queue::failed`], for a write that admission refused. A key that was added meanwhile is ready at once: that
    /// change may have been the release of a quota.
    pub fn refused(&mut self, key: Key, now: Instant) {
        let was_added = self.active.get(&key) == Some(&true);
        self.failed(key.clone(), now);
        if was_added {
            self.add(key);
        }
    }

    /// Makes the keys ready that are due.
    pub fn advance(&mut self, now: Instant) {
        while let Some((at, key)) = self.later.first().cloned() {
            if at > now {
                break;
            }
            self.later.pop_first();
            self.due.remove(&key);
            self.paused.remove(&key);
            self.add(key);
        }
    }

    /// Whether a key that was added is ready.
    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether keys of the initial listing are left.
    pub fn has_initial(&self) -> bool {
        !self.unsynced.is_empty()
    }

    /// Whether no key is ready, being worked on, or about to be retried.
    pub fn is_idle(&self) -> bool {
        self.ready.is_empty() && self.unsynced.is_empty() && self.active.is_empty() && self.soon.is_empty()
    }

    /// When the next delayed key is due.
    pub fn next_due(&self) -> Option<Instant> {
        self.later.first().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> Key {
        Key::new("pods", "d", name)
    }

    #[test]
    fn namespaces_take_turns() {
        let mut queue = Queue::default();
        let other = Key::new("pods", "other", "a");
        for key in [key("a"), key("b"), key("c"), other.clone()] {
            queue.add(key);
        }
        let order: Vec<Key> = std::iter::from_fn(|| queue.take()).collect();
        assert_eq!(order, [key("a"), other, key("b"), key("c")]);
    }

    #[test]
    fn key_is_queued_once_and_never_processed_concurrently() {
        let mut queue = Queue::default();
        for name in ["a", "b", "a"] {
            queue.add(key(name));
        }
        assert_eq!((queue.take(), queue.take(), queue.take()), (Some(key("a")), Some(key("b")), None));
        queue.add(key("a"));
        assert_eq!(queue.take(), None);
        queue.done(key("b"));
        queue.done(key("a"));
        assert_eq!((queue.take(), queue.take()), (Some(key("a")), None));
    }

    #[test]
    fn failures_back_off_exponentially_and_success_resets_the_delay() {
        let (mut queue, mut now) = (Queue::default(), Instant::now());
        let mut delays = Vec::new();
        for _ in 0..16 {
            queue.add(key("a"));
            queue.take();
            queue.failed(key("a"), now);
            let due = queue.next_due().unwrap();
            delays.push(due - now);
            now = due;
            queue.advance(now);
            queue.take();
            queue.active.clear();
        }
        for (failures, delay) in delays.into_iter().enumerate() {
            let longest = Duration::from_millis(5 << failures).min(Duration::from_secs(30));
            assert!((longest / 2..=longest).contains(&delay), "{delay:?} after {failures} earlier failures");
        }
        queue.add(key("a"));
        queue.take();
        queue.done(key("a"));
        queue.add(key("a"));
        queue.take();
        queue.failed(key("a"), now);
        assert!(queue.next_due().unwrap() <= now + DELAY_MIN);
    }

    #[test]
    fn change_during_a_refused_sync_is_not_delayed_by_the_backoff() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        queue.add(key("a"));
        queue.take();
        queue.add(key("a"));
        queue.refused(key("a"), now);
        assert_eq!(queue.take(), Some(key("a")));
        queue.refused(key("a"), now);
        assert_eq!(queue.take(), None);
    }

    #[test]
    fn keys_that_fail_together_are_retried_at_different_times() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        (0..100).for_each(|number| queue.failed(key(&number.to_string()), now));
        let times: HashSet<Instant> = queue.due.values().copied().collect();
        assert!(times.len() > 50, "{} different times", times.len());
    }

    #[test]
    fn queue_counts_as_idle_with_only_timers_or_persistently_failing_keys() {
        let (mut queue, mut now) = (Queue::default(), Instant::now());
        queue.add_at(key("timer"), now + Duration::from_secs(3600));
        assert!(queue.is_idle());
        queue.add(key("a"));
        let mut failures = 0;
        while !queue.is_idle() {
            queue.advance(now);
            let taken = queue.take().unwrap();
            assert!(!queue.is_idle());
            queue.failed(taken, now);
            (failures, now) = (failures + 1, queue.next_due().unwrap());
        }
        // The eighth delay is between 320 and 640 ms.
        assert!(matches!(failures, 8 | 9), "{failures}");
    }

    #[test]
    fn changed_keys_overtake_the_initial_listing_without_starving_it() {
        let mut queue = Queue::with_initial(["a", "b", "c"].map(key).into());
        assert!(!queue.is_idle());
        ["w", "b", "x", "y", "z"].into_iter().for_each(|name| queue.add(key(name)));
        let order: Vec<Key> = std::iter::from_fn(|| queue.take()).collect();
        assert_eq!(order, ["w", "b", "x", "a", "y", "z", "c"].map(key));
    }

    #[test]
    fn changes_of_a_paused_key_are_merged_into_one_sync() {
        let (mut queue, now, pause) = (Queue::default(), Instant::now(), Duration::from_millis(20));
        queue.add(key("a"));
        queue.take();
        queue.pause(key("a"), now, pause);
        queue.done(key("a"));
        assert!(queue.is_idle());
        queue.add(key("a"));
        queue.add(key("a"));
        assert_eq!((queue.take(), queue.is_idle()), (None, false));
        queue.advance(now + pause);
        assert_eq!((queue.take(), queue.take(), queue.next_due()), (Some(key("a")), None, None));
    }

    #[test]
    fn earliest_scheduled_time_of_a_key_wins() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        queue.add_at(key("a"), now + Duration::from_secs(5));
        queue.add_at(key("a"), now + Duration::from_secs(1));
        queue.add_at(key("a"), now + Duration::from_secs(3));
        queue.advance(now + Duration::from_secs(2));
        assert_eq!((queue.take(), queue.next_due()), (Some(key("a")), None));
    }
}
