//! Answers of other name servers, kept within a limit of entries and of bytes.
//!
//! Keys include the name servers that were asked, so a change of the DNS rules needs no flush and cannot race with
//! pending queries.

use hickory_proto::op::Query;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// For how long an answer that has expired is kept, in case no server answers.
const STALE: Duration = Duration::from_secs(86_400);
/// What an entry takes beside its question and answer, roughly.
const OVERHEAD: usize = 256;

/// A query and its upstream: name in lower case, type, class and name servers, as bytes.
pub(super) type Key = Arc<[u8]>;

/// The kept answers. What was used longest ago goes first.
#[derive(Debug)]
pub(super) struct Cache {
    most_entries: usize,
    most_bytes: usize,
    entries: HashMap<Key, Entry>,
    /// Keys by last use.
    used: BTreeMap<u64, Key>,
    uses: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    message: Arc<[u8]>,
    stored: Instant,
    lifetime: Duration,
    used: u64,
}

/// A kept answer.
#[derive(Debug, Clone)]
pub(super) struct Kept {
    /// The message.
    pub(super) message: Arc<[u8]>,
    /// How long ago it came.
    pub(super) age: Duration,
    /// Whether it has not expired.
    pub(super) fresh: bool,
}

/// The key of a question to the name servers with this `id`. Letters' case makes no difference.
///
/// So when a zone gets other servers, no answer of the former ones is given: neither a cached nor a pending one.
pub(super) fn key(question: &Query, id: &str) -> Key {
    let mut key = Vec::with_capacity(64);
    for label in question.name() {
        key.push(u8::try_from(label.len()).unwrap_or(u8::MAX));
        key.extend(label.iter().map(u8::to_ascii_lowercase));
    }
    key.push(0);
    key.extend(u16::from(question.query_type()).to_be_bytes());
    key.extend(u16::from(question.query_class()).to_be_bytes());
    key.extend(id.bytes());
    key.into()
}

impl Cache {
    pub(super) fn new(most_entries: usize, most_bytes: usize) -> Self {
        let (entries, used) = (HashMap::new(), BTreeMap::new());
        Self { most_entries, most_bytes, entries, used, uses: 0, bytes: 0 }
    }

    /// The answer to a question, unless it is too old even for want of a better one.
    pub(super) fn get(&mut self, key: &Key, now: Instant) -> Option<Kept> {
        let entry = self.entries.get_mut(key)?;
        let age = now.saturating_duration_since(entry.stored);
        if age >= entry.lifetime + STALE {
            self.remove(key);
            return None;
        }
        self.uses += 1;
        self.used.remove(&entry.used);
        self.used.insert(self.uses, Arc::clone(key));
        entry.used = self.uses;
        Some(Kept { message: Arc::clone(&entry.message), age, fresh: age < entry.lifetime })
    }

    /// Keeps an answer, in place of the last one to the same question.
    pub(super) fn put(&mut self, key: Key, message: Arc<[u8]>, lifetime: Duration, now: Instant) {
        self.remove(&key);
        let size = size(&key, &message);
        if size > self.most_bytes {
            return;
        }
        while self.entries.len() >= self.most_entries || self.bytes + size > self.most_bytes {
            let Some((_, oldest)) = self.used.first_key_value() else { break };
            let oldest = Arc::clone(oldest);
            self.remove(&oldest);
        }
        self.uses += 1;
        self.bytes += size;
        self.used.insert(self.uses, Arc::clone(&key));
        self.entries.insert(key, Entry { message, stored: now, lifetime, used: self.uses });
    }

    fn remove(&mut self, key: &Key) {
        if let Some(entry) = self.entries.remove(key) {
            self.used.remove(&entry.used);
            self.bytes -= size(key, &entry.message);
        }
    }
}

fn size(key: &Key, message: &[u8]) -> usize {
    key.len() + message.len() + OVERHEAD
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_entry_is_evicted_first() {
        let now = Instant::now();
        let (key, life) = (|name: u8| Key::from([name]), Duration::from_secs(10));
        let answer = |length: usize| Arc::<[u8]>::from(vec![0; length]);
        let mut cache = Cache::new(2, 10_000);
        cache.put(key(1), answer(10), life, now);
        cache.put(key(2), answer(10), life, now);
        assert!(cache.get(&key(1), now).is_some());
        cache.put(key(3), answer(10), life, now);
        let left: Vec<bool> = (1..4).map(|name| cache.get(&key(name), now).is_some()).collect();
        assert_eq!(left, [true, false, true]);
        // A large one takes the place of all others, and one that is too large of none.
        cache.put(key(4), answer(9_700), life, now);
        assert_eq!((cache.entries.len(), cache.used.len()), (1, 1));
        cache.put(key(5), answer(10_000), life, now);
        assert!(cache.get(&key(4), now).is_some() && cache.get(&key(5), now).is_none());
    }

    #[test]
    fn expired_answers_are_kept_for_a_day() {
        let now = Instant::now();
        let mut cache = Cache::new(2, 10_000);
        let key = Key::from([1]);
        cache.put(Arc::clone(&key), Arc::from([0]), Duration::from_secs(10), now);
        let fresh = |cache: &mut Cache, after| cache.get(&key, now + Duration::from_secs(after)).map(|kept| kept.fresh);
        assert_eq!(fresh(&mut cache, 9), Some(true));
        assert_eq!(fresh(&mut cache, 10), Some(false));
        assert_eq!(fresh(&mut cache, 86_409), Some(false));
        assert_eq!((fresh(&mut cache, 86_410), cache.bytes), (None, 0));
    }
}
