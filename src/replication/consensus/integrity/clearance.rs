//! Whether a damaged master may give up its data.
//!
//! It may if a leader and a quorum in that leader's term answer without it: by Raft's rules the leader then has every
//! committed entry. Raft's rules do not hold for masters that were rolled back, so their history must also contain the
//! last entry that the damaged master is known to have applied. And their states must agree, or the refill could copy
//! another master's damage.
//!
//! The damaged master may also have voted for a candidate that none of them has heard of, and could vote in that term
//! again. So the leader must have committed a new entry without it. That candidate's log is older, and it can no longer
//! win.

use std::collections::{BTreeMap, BTreeSet};

use database::{Owner, Storage};
use serde::{Deserialize, Serialize};

use super::message::Assessment;
use super::releases::Suspects;
use crate::quorum::is_quorum;
use crate::raft_storage::state_machine::load_applied;
use crate::rollback::{Mark, Span, emptied, stored_span};
use crate::types::{Member, Vote};
use crate::{Error, formats};

/// What a master needs for its repair. Its owner stores it outside the database, which may then be unreadable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastKnown {
    pub(crate) cluster: String,
    pub(crate) level: u32,
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) progress: Mark,
    pub(crate) span: Option<Span>,
    #[serde(default, skip_serializing_if = "Suspects::is_empty")]
    pub(crate) suspects: Suspects,
}

impl LastKnown {
    /// Whether both have the same cluster, level and members. Those must be stored at once; the rest may lag.
    pub fn has_same_masters(&self, other: &Self) -> bool {
        (&self.cluster, self.level, &self.members) == (&other.cluster, other.level, &other.members)
    }

    /// Adds the vote and the applied entry if they are still readable: after a crash they are newer. Blocks.
    pub fn update_from(&mut self, storage: &Storage) {
        let vote = storage.vote().ok().flatten().and_then(|bytes| formats::decode::<Vote>("the vote", &bytes).ok());
        let committed = load_applied(storage).ok().and_then(|applied| applied.last);
        self.progress = self.progress.merge(Mark { term: vote.map_or(0, |it| it.leader_id.term), committed });
        self.span = self.span.into_iter().chain(stored_span(storage, &self.cluster)).max_by_key(|span| span.last);
    }

    /// Whether it is of this cluster, at a level at which masters repair each other.
    pub fn allows_repair(&self, cluster: &str) -> bool {
        self.cluster == cluster && self.level >= state::level::DIGESTS
    }

    /// Whether it is from before the cluster reached the level of `other`, as while a master applies the log again.
    pub fn is_older_than(&self, other: &Self) -> bool {
        self.cluster == other.cluster && self.level < other.level
    }

    /// Whether there is another master, from which this one could be repaired.
    pub fn has_peers(&self) -> bool {
        self.members.len() > 1
    }
}

/// The proof that the others need nothing of a damaged master's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Clearance {
    owner: Owner,
    /// The master must come so far before it votes again.
    target: Mark,
}

impl Clearance {
    /// Makes an empty storage that of the master. Blocks.
    ///
    /// # Errors
    /// [`Error::Storage`] when it cannot be written.
    pub fn prepare(&self, storage: &Storage) -> Result<(), Error> {
        emptied::prepare(storage, &self.owner, self.target)
    }
}

/// The outcome of one round of questions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    Cleared(Clearance),
    /// Not yet, for this reason.
    Wait(&'static str),
    /// Not before the leader has committed a new entry; all else is in order.
    NeedsCommit,
    /// The others go on without entries that the damaged master has applied.
    OtherHistory,
}

/// Decides for master `id`, which listens at `address`, by the answers of the others. Pure.
pub fn decide(id: u64, address: &str, own: &LastKnown, answers: &BTreeMap<u64, Assessment>) -> Decision {
    let term = answers.values().map(|answer| answer.progress.term).max();
    let current = || answers.iter().filter(|(_, answer)| Some(answer.progress.term) == term);
    let Some((_, leader)) = current().find(|(_, answer)| answer.leads) else {
        return Decision::Wait("the other masters have no leader");
    };
    if leader.contradicts {
        return Decision::OtherHistory;
    }
    let counts = |id: &u64, answer: &Assessment| answer.is_sound && !answer.contradicts && leader.agreeing.contains(id);
    let sound: BTreeSet<u64> = current().filter(|(id, answer)| counts(id, answer)).map(|(id, _)| *id).collect();
    if !leader.is_sound || !is_quorum(&leader.voters, &sound) {
        return Decision::Wait("too few other masters are reachable, undamaged and in agreement");
    }
    let known = answers.values().fold(own.progress, |known, answer| known.merge(answer.seen));
    if known.committed > leader.progress.committed {
        return Decision::Wait("the leader has not come as far as this master");
    }
    // Without a log, it could not announce another one.
    if leader.members.get(&id).is_none_or(|member| member.peer != address) {
        return Decision::Wait("the leader does not know this master at its present address");
    }
    if !leader.has_committed {
        return Decision::NeedsCommit;
    }
    // It may have voted in a later term than the leader's, in an election that failed.
    let target = leader.progress.merge(known);
    Decision::Cleared(Clearance { owner: Owner { cluster: own.cluster.clone(), id }, target })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LogId;

    fn mark(term: u64, index: u64) -> Mark {
        Mark { term, committed: Some(LogId::new_term_index(term, index)) }
    }

    /// The decision for master 3 of three, after a change to the answers of the leader and the follower.
    fn decided(change: impl FnOnce(&mut Assessment, &mut Assessment)) -> Decision {
        let mut follower = Assessment {
            progress: mark(5, 40),
            is_sound: true,
            agreeing: [1, 2].into(),
            voters: vec![[1, 2, 3].into()],
            members: [(3, Member { peer: "c:1".into(), ..Member::default() })].into(),
            ..Assessment::default()
        };
        let mut leader = Assessment { leads: true, has_committed: true, progress: mark(5, 50), ..follower.clone() };
        change(&mut leader, &mut follower);
        let own = LastKnown { progress: mark(4, 30), ..LastKnown::default() };
        decide(3, "c:1", &own, &[(1, leader), (2, follower)].into())
    }

    #[test]
    fn clearance_needs_a_sound_quorum_that_agrees_and_has_all_that_the_master_had() {
        assert!(matches!(decided(|_, _| ()), Decision::Cleared(Clearance { target, .. }) if target == mark(5, 50)));
        let has_voted = decided(|_, follower| follower.seen.term = 7);
        assert!(matches!(has_voted, Decision::Cleared(Clearance { target, .. }) if target.term == 7));
        assert_eq!(decided(|leader, _| leader.contradicts = true), Decision::OtherHistory);
        assert_eq!(decided(|leader, _| leader.has_committed = false), Decision::NeedsCommit);
        let changes: [fn(&mut Assessment, &mut Assessment); 11] = [
            |leader, _| leader.leads = false,
            |leader, _| leader.is_sound = false,
            |leader, _| leader.agreeing = [1].into(),
            |leader, _| leader.voters.push([1, 3, 4].into()),
            |leader, _| leader.members.clear(),
            |_, follower| follower.is_sound = false,
            |_, follower| follower.contradicts = true,
            |_, follower| follower.progress = mark(4, 30),
            |_, follower| follower.progress = mark(6, 50),
            |_, follower| follower.seen = mark(5, 51),
            |leader, follower| (leader.progress, follower.progress) = (mark(4, 29), mark(4, 29)),
        ];
        for (case, change) in changes.into_iter().enumerate() {
            assert!(matches!(decided(change), Decision::Wait(_)), "case {case}");
        }
    }
}
