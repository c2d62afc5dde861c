//! The digests of this master's state after each of the entries that it has applied last.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::types::LogId;

/// More than the entries of one round of comparisons on a busy cluster.
const CHECKPOINTS_MAX: usize = 16_384;

/// An entry, and the digest of the state after it.
pub type Checkpoint = (LogId, u64);

/// Checkpoints of consecutive entries.
#[derive(Default)]
pub struct Checkpoints(Mutex<VecDeque<Checkpoint>>);

impl Checkpoints {
    /// Records an entry that was applied, or the last one of a state that was loaded.
    pub fn record(&self, entry: LogId, digest: u64) {
        let mut all = self.all();
        if all.back().is_some_and(|(last, _)| last.index + 1 != entry.index) {
            all.clear();
        }
        if all.len() == CHECKPOINTS_MAX {
            all.pop_front();
        }
        all.push_back((entry, digest));
    }

    pub fn newest(&self) -> Option<Checkpoint> {
        self.all().back().copied()
    }

    /// The digest after an entry, if it is among the last ones that were applied here.
    pub fn digest_at(&self, entry: LogId) -> Option<u64> {
        let all = self.all();
        let position = usize::try_from(entry.index.checked_sub(all.front()?.0.index)?).ok()?;
        all.get(position).filter(|(own, _)| *own == entry).map(|(_, digest)| *digest)
    }

    fn all(&self) -> MutexGuard<'_, VecDeque<Checkpoint>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_is_known_only_for_recent_entries_of_the_same_term() {
        let at = LogId::new_term_index;
        let (checkpoints, last) = (Checkpoints::default(), CHECKPOINTS_MAX as u64 + 1);
        (1..=last).for_each(|index| checkpoints.record(at(3, index), 10 * index));
        let found = [at(3, 1), at(3, 2), at(4, 2), at(3, last + 1)].map(|entry| checkpoints.digest_at(entry));
        assert_eq!(found, [None, Some(20), None, None]);
        checkpoints.record(at(4, last + 9), 7);
        assert_eq!([at(3, last), at(4, last + 9)].map(|entry| checkpoints.digest_at(entry)), [None, Some(7)]);
    }
}
