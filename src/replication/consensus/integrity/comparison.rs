//! Compares the digest of this master's state with those of the others.
//!
//! Masters are at different entries at any moment. So a master asks for the digests at the entries at which it stood in
//! its last few rounds: whoever lags by some seconds knows one of them. Each master judges only itself.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::rt::WatchReceiver;
use store::Replica;
use tokio::time::Instant;
use tracing::warn;

use super::checkpoints::{Checkpoint, Checkpoints};
use super::findings::{Findings, Round};
use super::message::Digests;
use super::releases::{RepairOptions, Resignation, reason_against_repair};
use crate::Error;
use crate::counters::{Counters, count};
use crate::network::{Peers, Request, Response};
use crate::quorum::is_quorum;
use crate::rollback::{Halt, Monitor};
use crate::types::{LogId, Member, Raft};

/// Interval between rounds, and the deadline of one.
const COMPARE_EVERY: Duration = Duration::from_secs(1);
/// Entries in one request.
pub const SAMPLES_MAX: usize = 8;

/// This master in its role as the leader, which it gives up when it is outvoted.
pub trait Leader: Send + Sync {
    fn is_leading(&self) -> bool;

    /// Transfers leadership to any other voter.
    fn step_aside(&self) -> BoxFuture<'_, Result<(), Error>>;
}

/// What the comparison needs.
pub struct Comparison {
    pub id: u64,
    pub raft: Raft,
    pub peers: Arc<Peers>,
    pub replica: Arc<Replica>,
    pub checkpoints: Arc<Checkpoints>,
    pub findings: Arc<Findings>,
    pub monitor: Arc<Monitor>,
    pub counters: Arc<Counters>,
    pub options: RepairOptions,
    pub leader: Box<dyn Leader>,
}

impl Comparison {
    /// Compares until it is dropped, and halts this master when it must be repaired.
    pub async fn run(self) {
        let mut samples = VecDeque::new();
        let mut resignation = Resignation::default();
        loop {
            tokio::time::sleep(COMPARE_EVERY).await;
            if self.replica.shared().level() < state::level::DIGESTS {
                continue;
            }
            if let Some(newest) = self.checkpoints.newest().filter(|newest| samples.front() != Some(newest)) {
                samples.push_front(newest);
                samples.truncate(SAMPLES_MAX);
            }
            if let Some(reason) = self.round(samples.make_contiguous()).await {
                self.monitor.halt(Halt::Damaged(reason));
            } else if self.must_step_aside(&mut resignation) {
                warn!("transferring leadership, because the state of this master differs from that of a majority");
                if let Err(error) = self.leader.step_aside().await {
                    warn!(%error, "stepped down without a known successor");
                }
            }
        }
    }

    /// Whether this master has to give up its leadership after the last round.
    fn must_step_aside(&self, resignation: &mut Resignation) -> bool {
        let config = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        let voters = config.membership().get_joint_config();
        let may_step_aside = self.leader.is_leading() && !(self.options.is_on_trial)(&self.replica.shared());
        resignation.is_due(voters, &self.findings.round(), &self.findings.suspects(), may_step_aside)
    }

    /// Returns the reason if this master must halt.
    async fn round(&self, samples: &[Checkpoint]) -> Option<String> {
        let config = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        let (members, voters) = (config.membership(), config.membership().get_joint_config());
        // Before the others are asked: of two damaged masters, at least one then learns of the other.
        let own_damage = self.findings.damage(self.id);
        // Also before: a master may disconnect right after its answer.
        let other_release =
            members.nodes().map(|(id, _)| *id).filter(|id| self.peers.runs_other_release(*id)).collect();
        let entries: Vec<LogId> = samples.iter().map(|(entry, _)| *entry).collect();
        let asked = members.nodes().filter(|(id, _)| **id != self.id).map(|(id, other)| self.ask(*id, other, &entries));
        let answers: BTreeMap<u64, Digests> = futures::future::join_all(asked).await.into_iter().flatten().collect();
        let round = Round { other_release, ..judge(self.id, voters, samples, &answers) };
        let previous = self.findings.round();
        for peer in round.differing.difference(&previous.differing) {
            warn!(peer, "a peer has applied the same log entries, but its state differs from the local state");
        }
        answers.iter().for_each(|(id, answer)| self.findings.record_damage(*id, answer.damage.clone()));
        self.findings.record_round(round.clone(), |id| id == self.id || members.get_node(&id).is_some());
        match round.verdict? {
            (index, false) => return self.outvoted(voters, &round, &previous, index),
            (_, true) => count(&self.counters.comparisons),
        }
        own_damage.filter(|_| others_have_quorum(voters, &round, &answers)).map(|damage| damage.reason)
    }

    /// Returns the reason to halt, unless a release may be why this master differs from a majority at entry `index`.
    fn outvoted(&self, voters: &[BTreeSet<u64>], round: &Round, previous: &Round, index: u64) -> Option<String> {
        let is_on_trial = (self.options.is_on_trial)(&self.replica.shared());
        let Some(reason) = reason_against_repair(voters, round, &self.findings.suspects(), is_on_trial) else {
            return Some(format!("its state at log entry {index} differs from that of a majority"));
        };
        if !matches!(previous.verdict, Some((_, false))) {
            warn!(index, reason, "the state of this master differs from that of a majority, and is not repaired");
        }
        None
    }

    async fn ask(&self, id: u64, member: &Member, entries: &[LogId]) -> Option<(u64, Digests)> {
        let peer = self.peers.get(id, &member.peer);
        if !peer.features()?.integrity || self.monitor.is_cut_off(id) {
            return None;
        }
        match peer.call(&Request::Digests(entries.to_vec()), Instant::now() + COMPARE_EVERY).await {
            Ok(Response::Digests(answer)) => Some((id, answer)),
            _ => None,
        }
    }
}

/// Judges master `id` by the answers to its samples, of which the first is the newest. Pure.
fn judge(id: u64, voters: &[BTreeSet<u64>], samples: &[Checkpoint], answers: &BTreeMap<u64, Digests>) -> Round {
    let mut round = Round { agreeing: BTreeSet::from([id]), ..Round::default() };
    for (position, (entry, own)) in samples.iter().enumerate() {
        // Agreement from before a difference began does not tell who is right.
        let digest_of = |other: &u64| answers.get(other)?.digests.get(position)?.as_ref();
        let differs_here = |other: &u64| digest_of(other).is_some_and(|digest| digest != own);
        if !round.differing.iter().all(differs_here) {
            break;
        }
        let mut holders = BTreeMap::from([(*own, BTreeSet::from([id]))]);
        for (other, answer) in answers {
            let Some(Some(digest)) = answer.digests.get(position) else { continue };
            holders.entry(*digest).or_default().insert(*other);
            if digest != own {
                round.differs_at = entry.index;
            }
            if !round.agreeing.contains(other) && !round.differing.contains(other) {
                let side = if digest == own { &mut round.agreeing } else { &mut round.differing };
                side.insert(*other);
            }
        }
        // A sole voter does not outvote its learner: either of the two may be the damaged one.
        let majority = holders.iter().find(|(_, masters)| masters.len() > 1 && is_quorum(voters, masters));
        round.verdict = round.verdict.or(majority.map(|(digest, _)| (entry.index, digest == own)));
    }
    round
}

/// Whether one of the others reaches a quorum of sound masters that agree with this one, and so could repair it. Pure.
fn others_have_quorum(voters: &[BTreeSet<u64>], round: &Round, answers: &BTreeMap<u64, Digests>) -> bool {
    let is_sound = |id: &u64| round.agreeing.contains(id) && answers.get(id).is_some_and(|answer| answer.is_sound);
    let mut sound = answers.iter().filter(|(id, _)| is_sound(id));
    sound.any(|(_, answer)| is_quorum(voters, &answer.agreeing.iter().copied().filter(is_sound).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Master 1 has the digests 20 and 10 at the entries 2 and 1; the others answer in the order of their ids, with 0
    /// for none.
    fn round(voters: &[u64], answers: &[[u64; 2]]) -> Round {
        let samples = [2, 1].map(|index| (LogId::new_term_index(3, index), 10 * index));
        let answer = |digests: &[u64; 2]| Digests {
            digests: digests.iter().map(|digest| Some(*digest).filter(|digest| *digest > 0)).collect(),
            ..Digests::default()
        };
        judge(1, &[voters.iter().copied().collect()], &samples, &(2..).zip(answers.iter().map(answer)).collect())
    }

    #[test]
    fn master_is_outvoted_only_by_a_quorum_with_one_digest_at_one_entry() {
        let verdict = |voters: &[u64], answers: &[[u64; 2]]| round(voters, answers).verdict;
        let three = [1, 2, 3];
        assert_eq!(verdict(&three, &[[20, 10], [7, 7]]), Some((2, true)));
        assert_eq!(verdict(&three, &[[7, 8], [7, 8]]), Some((2, false)));
        assert_eq!(verdict(&three, &[[7, 8], [0, 8]]), Some((1, false)), "one lags");
        assert_eq!(verdict(&three, &[[20, 8], [0, 8]]), Some((2, true)), "the difference has expired");
        assert_eq!(verdict(&three, &[[7, 0], [0, 10]]), None, "the third knows only the time before");
        assert_eq!(verdict(&three, &[[7, 8]]), None, "one against one");
        assert_eq!(verdict(&three, &[[7, 8], [5, 6]]), None, "all differ");
        assert_eq!(verdict(&three, &[[7, 8], [0, 0], [7, 8]]), None, "a learner does not count");
        assert_eq!(verdict(&[2], &[[7, 8]]), None, "a learner against the sole voter");
    }

    #[test]
    fn master_with_a_damaged_disk_halts_only_if_the_others_are_sound_and_reach_each_other() {
        let halts = |others: [(bool, &[u64]); 2]| {
            let answer = |(is_sound, agreeing): (bool, &[u64])| Digests {
                is_sound,
                agreeing: agreeing.iter().copied().collect(),
                ..Digests::default()
            };
            let round = Round { agreeing: [1, 2, 3].into(), ..Round::default() };
            others_have_quorum(&[[1, 2, 3].into()], &round, &(2..).zip(others.map(answer)).collect())
        };
        assert!(halts([(true, &[1, 2, 3]), (true, &[1, 2, 3])]));
        assert!(!halts([(true, &[1, 2, 3]), (false, &[1, 2, 3])]));
        assert!(!halts([(true, &[1, 2]), (true, &[1, 3])]));
    }

    #[test]
    fn each_peer_is_classified_by_the_newest_entry_that_it_knows() {
        let round = round(&[1, 2, 3, 4, 5], &[[20, 8], [7, 9], [0, 10], [0, 0]]);
        assert_eq!((round.agreeing, round.differing, round.differs_at), ([1, 2, 4].into(), [3].into(), 1));
    }
}
