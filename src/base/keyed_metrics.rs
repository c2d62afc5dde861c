//! Counters and histograms whose series appear with their first observation. Made for statics.

use crate::metrics::{Exposition, Histogram, Labels};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const BOUNDS_MILLIS: [u64; 15] =
    [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000, 60_000, 120_000, 300_000];

/// A counter for each key. The caller bounds the number of keys.
#[derive(Debug)]
pub struct Counts<K>(Mutex<BTreeMap<K, u64>>);

impl<K: Ord> Counts<K> {
    /// No counters yet.
    pub const fn empty() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Adds to the counter of `key`.
    pub fn add(&self, key: K, amount: u64) {
        *lock(&self.0).entry(key).or_default() += amount;
    }

    /// Removes the counters whose key is not to be kept.
    pub fn retain(&self, keep: impl Fn(&K) -> bool) {
        lock(&self.0).retain(|key, _| keep(key));
    }

    /// The value of one counter.
    pub fn get(&self, key: &K) -> u64 {
        lock(&self.0).get(key).copied().unwrap_or(0)
    }

    /// All counters, with the labels for their keys.
    pub fn series(&self, labels: impl Fn(&K) -> Labels) -> Vec<(Labels, u64)> {
        lock(&self.0).iter().map(|(key, count)| (labels(key), *count)).collect()
    }
}

/// A histogram from 5 ms to 5 minutes for each key. The caller bounds the number of keys.
#[derive(Debug)]
pub struct Durations<K>(Mutex<BTreeMap<K, Histogram>>);

impl<K: Ord> Durations<K> {
    /// No histograms yet.
    pub const fn empty() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Records one duration.
    pub fn observe(&self, key: K, took: Duration) {
        let empty = || Histogram::new(BOUNDS_MILLIS.map(Duration::from_millis));
        lock(&self.0).entry(key).or_insert_with(empty).observe(took);
    }

    /// Adds the family of histograms to `text`.
    pub fn show(&self, text: &mut Exposition, name: &str, help: &str, labels: impl Fn(&K) -> Labels) {
        text.histograms(name, help, lock(&self.0).iter().map(|(key, histogram)| (labels(key), histogram)));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_its_own_series() {
        let (counts, durations, mut text) = (Counts::empty(), Durations::empty(), Exposition::default());
        for key in ["a", "b", "a", "gone"] {
            counts.add(key, 1);
            durations.observe(key, Duration::from_millis(7));
        }
        counts.retain(|key| *key != "gone");
        assert_eq!(["a", "b", "gone"].map(|key| counts.get(&key)), [2, 1, 0]);
        durations.show(&mut text, "took", "Duration", |key| Labels::new([("key", key)]));
        assert!(text.finish().contains("took_bucket{le=\"0.01\",key=\"a\"} 2\n"));
    }
}
