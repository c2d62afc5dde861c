//! What masters tell each other of their logs, and the contradictions that it can reveal. Pure.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::formats;
use crate::types::LogId;

/// Progress of a master that only a rollback can undo: terms only grow, and committed entries are never truncated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The term of a vote on its disk.
    pub term: u64,
    /// A committed entry on its disk.
    #[serde(with = "formats")]
    pub committed: Option<LogId>,
}

impl Mark {
    /// The higher term and the higher entry of both.
    pub fn merge(self, other: Self) -> Self {
        Self { term: self.term.max(other.term), committed: self.committed.max(other.committed) }
    }

    /// Whether a master with this term and last entry has come so far.
    pub fn is_reached(self, term: u64, last: Option<LogId>) -> bool {
        term >= self.term && last >= self.committed
    }
}

/// Applied entries of one tenure. Masters that were rolled back can use a term and an index a second time, so log ids
/// do not tell two histories apart; the random incarnation of a leader does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// Index of the first entry of the tenure.
    pub first: u64,
    /// Index of the last entry that is known to belong to it.
    pub last: u64,
    /// Incarnation of its leader.
    pub incarnation: u128,
}

impl Span {
    /// Whether both are of the same tenure.
    pub fn is_same_tenure(self, other: Self) -> bool {
        (self.first, self.incarnation) == (other.first, other.incarnation)
    }

    /// Whether they assign an entry to different tenures.
    pub fn contradicts(self, other: Self) -> bool {
        !self.is_same_tenure(other) && self.first <= other.last && other.first <= self.last
    }
}

/// Checksum of one entry. A leader that is resumed with its memory writes different entries under the same ids within
/// one tenure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    #[serde(with = "formats")]
    pub id: LogId,
    pub checksum: u32,
}

/// The state of one master.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Random number of its process.
    pub incarnation: u128,
    /// Its term, and the last entry that it applied.
    pub progress: Mark,
    /// The last entry of its log.
    #[serde(with = "formats")]
    pub last: Option<LogId>,
    /// The tenure of the last entry that it applied.
    pub span: Option<Span>,
    /// The voters according to its log.
    pub voters: BTreeSet<u64>,
    /// It leads, and a quorum has just confirmed that.
    pub leads: bool,
}

/// What a master tells another one. bincode writes no names of fields: new ones need a new request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The state of the sender.
    pub position: Position,
    /// The sender is rolled back.
    pub rolled_back: bool,
    /// Peer address of a clone of the sender that it has refused lately.
    pub refused_clone: Option<String>,
    /// How far the sender has seen the receiver come.
    pub seen: Mark,
    /// Incarnation of the receiver, if the sender has found that their logs contradict each other.
    pub contradicts: Option<u128>,
    /// The last applied entry and the last entry of the sender; only in the first reports of a connection.
    pub samples: Option<Vec<Sample>>,
}

/// Whether no log can hold both entries: terms never fall along a log.
pub fn exclude_each_other(one: LogId, other: LogId) -> bool {
    let terms = one.leader_id.term.cmp(&other.leader_id.term);
    terms.is_ne() && terms != one.index.cmp(&other.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_ids_conflict_if_one_log_cannot_contain_both() {
        let at = |(term, index)| LogId::new_term_index(term, index);
        let cases = [
            ((3, 9), false),
            ((3, 20), false),
            ((2, 8), false),
            ((4, 10), false),
            ((4, 9), true),
            ((4, 8), true),
            ((2, 10), true),
        ];
        for (other, excluded) in cases {
            assert_eq!(exclude_each_other(at((3, 9)), at(other)), excluded, "{other:?}");
            assert_eq!(exclude_each_other(at(other), at((3, 9))), excluded, "{other:?}");
        }
    }

    #[test]
    fn overlapping_index_ranges_of_different_leader_tenures_contradict_each_other() {
        let span = |first, last, incarnation| Span { first, last, incarnation };
        let own = span(10, 30, 1);
        assert!(
            !own.contradicts(span(10, 99, 1)) && !own.contradicts(span(31, 40, 2)) && !own.contradicts(span(2, 9, 2))
        );
        assert!(
            own.contradicts(span(10, 12, 2)) && own.contradicts(span(30, 40, 1)) && own.contradicts(span(2, 10, 2))
        );
    }
}
