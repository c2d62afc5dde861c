//! What a leader has heard from each follower in its term. openraft's metrics do not serve for this: they stand still
//! while its core waits for the disk, and they know nothing of the chunks of a snapshot.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use tracing::info;

use crate::types::{LogId, Vote};

/// A follower that has taken nothing for so long no longer counts as catching up.
const CATCH_UP_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The same between two chunks of a snapshot.
const CHUNK_PAUSE_MAX: Duration = Duration::from_secs(3);

/// The followers of this master in its latest term as the leader.
#[derive(Default)]
pub struct Followers {
    term: Mutex<Term>,
    /// The vote that this master has given up. openraft learns of that only once the next vote is on disk.
    given_up: Mutex<Option<Vote>>,
}

#[derive(Default)]
struct Term {
    number: u64,
    followers: HashMap<u64, Follower>,
}

/// One follower.
#[derive(Debug, Clone, Copy, Default)]
pub struct Follower {
    /// It has all entries up to this one.
    pub acknowledged: Option<LogId>,
    /// It had acknowledged this entry and lost it, and has not got it again yet.
    pub lost: Option<LogId>,
    /// When the last request was made that it answered as a follower; somewhat later if the response was slow.
    pub contact: Option<Instant>,
    /// When it last took entries, or a part of a snapshot.
    pub progress: Option<Instant>,
    /// The last snapshot that it has begun to receive.
    snapshot: Option<Transfer>,
    /// How many snapshots it has refused in this term.
    refused_snapshots: u32,
}

#[derive(Debug, Clone, Copy)]
struct Transfer {
    last_index: u64,
    bytes: u64,
    began: Instant,
}

impl Follower {
    /// Its last snapshot, unless it has taken nothing for so long.
    fn transfer(&self, pause_max: Duration) -> Option<Transfer> {
        self.snapshot
            .filter(|snapshot| self.progress.into_iter().fold(snapshot.began, Instant::max).elapsed() < pause_max)
    }

    /// Whether it is in the middle of receiving a snapshot.
    pub fn is_receiving_snapshot(&self) -> bool {
        let is_incomplete =
            |snapshot: Transfer| self.acknowledged.is_none_or(|entry| entry.index < snapshot.last_index);
        self.refused_snapshots == 0 && self.transfer(CHUNK_PAUSE_MAX).is_some_and(is_incomplete)
    }
}

impl Followers {
    /// Records that a follower has acknowledged all entries up to `last`, to a request made at `asked`.
    pub fn acknowledge(&self, id: u64, vote: Vote, last: Option<LogId>, asked: Instant) {
        self.with(id, vote, |follower| {
            follower.contact = follower.contact.max(Some(asked));
            if last > follower.acknowledged {
                (follower.acknowledged, follower.progress) = (last, Some(Instant::now()));
            }
            if follower.lost.take_if(|lost| last >= Some(*lost)).is_some() {
                info!(peer = id, "follower recovered its lost entries");
            }
        });
    }

    /// Records that a follower has taken data that it does not acknowledge yet.
    pub fn record_progress(&self, id: u64, vote: Vote) {
        let now = Some(Instant::now());
        self.with(id, vote, |follower| (follower.contact, follower.progress) = (now, now));
    }

    /// Records that a follower begins to receive a snapshot.
    pub fn record_snapshot(&self, id: u64, vote: Vote, last_index: u64, bytes: u64) {
        self.with(id, vote, |follower| follower.snapshot = Some(Transfer { last_index, bytes, began: Instant::now() }));
    }

    /// Records that a follower has refused a snapshot; returns how many it has refused before.
    pub fn record_refusal(&self, id: u64, vote: Vote) -> u32 {
        self.with(id, vote, |follower| {
            follower.refused_snapshots = follower.refused_snapshots.saturating_add(1);
            follower.refused_snapshots - 1
        })
    }

    /// Of the followers that are catching up from a snapshot: the lowest index after which one needs the log, and the
    /// size of its snapshot.
    pub fn catching_up(&self) -> Option<(u64, u64)> {
        let term = self.term.lock().unwrap_or_else(PoisonError::into_inner);
        let needs = |follower: &Follower| {
            let snapshot = follower.transfer(CATCH_UP_PAUSE_MAX)?;
            Some((snapshot.last_index.max(follower.acknowledged.map_or(0, |entry| entry.index)), snapshot.bytes))
        };
        term.followers.values().filter_map(needs).min()
    }

    /// Records that this master steps down as the leader with this vote, or with `None` that it begins a tenure.
    pub fn set_given_up(&self, vote: Option<Vote>) {
        *self.given_up.lock().unwrap_or_else(PoisonError::into_inner) = vote;
    }

    /// Whether this master has stepped down as the leader with this vote.
    pub fn is_given_up(&self, vote: Vote) -> bool {
        *self.given_up.lock().unwrap_or_else(PoisonError::into_inner) == Some(vote)
    }

    /// What is known of a follower.
    pub fn get(&self, id: u64, vote: Vote) -> Follower {
        self.with(id, vote, |follower| *follower)
    }

    /// Records that a follower has lost entries; returns the last one that it had acknowledged, unless that was known.
    pub fn record_loss(&self, id: u64, vote: Vote) -> Option<LogId> {
        self.with(id, vote, |follower| {
            follower.lost = follower.lost.max(follower.acknowledged);
            follower.acknowledged.take()
        })
    }

    /// Calls `work` with the follower; for an earlier term with one that is not kept.
    fn with<T>(&self, id: u64, vote: Vote, work: impl FnOnce(&mut Follower) -> T) -> T {
        let mut term: MutexGuard<'_, Term> = self.term.lock().unwrap_or_else(PoisonError::into_inner);
        let number = vote.leader_id.term;
        if number > term.number {
            *term = Term { number, followers: HashMap::new() };
        }
        if number == term.number { work(term.followers.entry(id).or_default()) } else { work(&mut Follower::default()) }
    }
}

/// The highest value that a quorum has reached, in a joint configuration in each of its halves. Pure.
pub fn reached_by_quorum<T: Ord + Copy>(configs: &[BTreeSet<u64>], value_of: impl Fn(u64) -> Option<T>) -> Option<T> {
    let of_majority = |voters: &BTreeSet<u64>| {
        let mut values: Vec<Option<T>> = voters.iter().map(|id| value_of(*id)).collect();
        values.sort_unstable();
        values.get(values.len().saturating_sub(1) / 2).copied().flatten()
    };
    configs.iter().map(of_majority).min().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_value_is_the_highest_that_a_majority_of_each_voter_set_has_reached() {
        let reached = |configs: &[&[u64]]| {
            let configs: Vec<BTreeSet<u64>> = configs.iter().map(|set| set.iter().copied().collect()).collect();
            reached_by_quorum(&configs, |id| (id > 1).then_some(10 * id))
        };
        assert_eq!(reached(&[&[1, 2, 3]]), Some(20));
        assert_eq!(reached(&[&[2, 3, 4, 5]]), Some(30));
        assert_eq!(reached(&[&[1, 2]]), None);
        assert_eq!(reached(&[&[3, 4, 5], &[1, 2, 3]]), Some(20));
    }
}
