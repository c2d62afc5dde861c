//! Elections: an election timer that is randomized each round, and a pre-vote, so that a master that was frozen, cut
//! off or restarted never deposes a leader that has a quorum.
//!
//! On busy processors a living leader may send nothing for a while. So a silent leader is probed, time in which this
//! master itself did not run does not count as silence, and both extend the silence for a limited time. They do not
//! when the connection to the leader has closed: then the silence counts from its last message. If its process has ended,
//! the pre-vote begins at once (`leader_exit`).
//!
//! openraft's timer and pre-vote know none of this, so they are not used. A denied pre-vote
//! returns the other master's term, which the candidate adopts before it retries: newer terms and longer logs cannot
//! block elections.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use openraft::ServerState;
use openraft::raft::VoteRequest;
use openraft::rt::WatchReceiver;
use tokio::time::{Instant, timeout_at};
use tracing::{debug, info};

use crate::consensus::Inner;
use crate::counters::count;
use crate::network::peer::Peer;
use crate::network::{PreVote, Request, Response};
use crate::quorum::is_quorum;
use crate::types::{LogId, Metrics, NO_MASTER, Vote};

/// Rounds of elections that a master leaves to others when it abstains.
const ABSTAINED_ELECTIONS: u32 = 5;

/// Next step of the election timer. Pure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Check again at this time: there is a leader, or this master has no vote.
    Wait(Instant),
    /// Hold an election: this master is the only voter.
    Elect,
    /// Ask for pre-votes: the leader has been silent for too long.
    PreVote,
}

fn decide(metrics: &Metrics, id: u64, due: Instant, now: Instant, check_every: Duration) -> Step {
    let membership = metrics.membership_config.membership();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    if metrics.state == ServerState::Leader || metrics.running_state.is_err() || !voters.contains(&id) {
        return Step::Wait(now + check_every);
    }
    if voters.len() == 1 {
        return Step::Elect;
    }
    if due > now { Step::Wait(due.min(now + check_every)) } else { Step::PreVote }
}

/// State of a master that is asked for a pre-vote.
#[derive(Debug, Clone, Copy)]
pub struct Voter {
    pub id: u64,
    /// It leads and has a quorum.
    pub leads: bool,
    /// It is asking for pre-votes itself.
    pub asking: bool,
    /// Time since it last heard from a leader.
    pub silence: Duration,
    pub term: u64,
    pub last_log_id: Option<LogId>,
}

/// Whether a master grants a pre-vote to the candidate `from`: it has no leader, has no entry that the candidate lacks,
/// and is not the better one of two candidates at the same time (both would hold an election, and tie). Pure.
pub fn grants_pre_vote(voter: Voter, lease: Duration, from: u64, ask: PreVote) -> bool {
    let rival = voter.asking && (ask.last_log_id, from) < (voter.last_log_id, voter.id);
    !voter.leads && !rival && voter.silence >= lease && ask.term > voter.term && ask.last_log_id >= voter.last_log_id
}

/// Runs the election timer for as long as openraft runs.
pub async fn run(inner: Arc<Inner>) {
    let lease = inner.timers.election_max;
    let spread = || base::random::jitter(Duration::ZERO..lease - inner.timers.election_min);
    let mut wait = lease + spread();
    let mut not_before = Instant::now();
    // The last election failed. On a slow disk a vote takes longer than the shortest round, and a new election makes it
    // void.
    let mut failed = false;
    let (metrics, mut exits) = (inner.raft.metrics(), inner.peers.exits().subscribe());
    loop {
        restore_term(&inner).await;
        let now = Instant::now();
        if inner.transferring.load(Ordering::SeqCst) && metrics.borrow_watched().state == ServerState::Leader {
            not_before = now + 2 * lease;
        }
        let has_exited = inner.leader_has_exited();
        let due = not_before.max(if has_exited { now } else { inner.leader_silent_since() + wait });
        let mut step = decide(&metrics.borrow_watched(), inner.id, due, now, inner.timers.heartbeat);
        if !matches!(step, Step::Wait(_)) && !inner.may_stand() {
            step = Step::Wait(now + inner.timers.heartbeat);
        }
        let elect = match step {
            Step::Wait(until) => {
                // Either ends the wait.
                let _ = timeout_at(until, exits.changed()).await;
                let late = until.elapsed();
                if late > inner.timers.heartbeat / 4 {
                    inner.contact.record_pause(late);
                }
                continue;
            }
            Step::Elect => true,
            Step::PreVote if has_exited => {
                if pre_vote(&inner).await != PreVoteOutcome::Granted || inner.contact.is_abstaining() {
                    not_before = Instant::now() + inner.pause_after_exit();
                    continue;
                }
                true
            }
            Step::PreVote => match pre_vote(&inner).await {
                PreVoteOutcome::Granted => true,
                PreVoteOutcome::Denied => false,
                // A master with a newer term but an older log may have failed in an election; its term must not keep
                // the others from leading.
                PreVoteOutcome::Behind(term) => {
                    adopt_term(&inner, term).await;
                    pre_vote(&inner).await == PreVoteOutcome::Granted
                }
            },
        };
        if elect {
            count(&inner.counters.elections);
            info!(master = inner.id, silence = ?inner.contact.last_message().elapsed(), "starting an election");
            if inner.raft.trigger().elect(false).await.is_err() {
                return;
            }
        } else {
            count(&inner.counters.elections_declined);
        }
        // Two candidates draw different delays for the next round.
        wait = lease + spread();
        not_before = Instant::now() + if failed { lease } else { inner.timers.election_min } + spread();
        failed = elect && !wait_for_outcome(&inner, not_before).await;
    }
}

/// After a rollback: returns to the term that this master had reached, without a second vote in it, and gives up a
/// leadership from before.
async fn restore_term(inner: &Inner) {
    let Some(lost) = inner.monitor.lost_term() else { return };
    let (term, state) = {
        let metrics = inner.raft.metrics();
        let seen = metrics.borrow_watched();
        (seen.current_term, seen.state)
    };
    if term < lost {
        adopt_term(inner, lost).await;
    } else if term == lost && state == ServerState::Leader {
        adopt_term(inner, lost + 1).await;
    }
}

/// Probes a leader that has fallen silent or is sending a long message, for as long as openraft runs.
pub async fn probe_leader(inner: Arc<Inner>) {
    loop {
        tokio::time::sleep(inner.timers.heartbeat).await;
        if inner.contact.last_complete_message().elapsed() < inner.timers.election_max / 2 {
            continue;
        }
        let Some(leader) = inner.leader_connected() else { continue };
        let (asked, known) = (Instant::now(), inner.raft.metrics().borrow_watched().current_term);
        // A pre-vote for term 0 is never granted. The response has the term of the leader: a newer one means that it
        // has lost leadership.
        let request = Request::PreVote(PreVote { term: 0, last_log_id: None });
        match leader.call(&request, asked + inner.timers.election_max).await {
            Ok(Response::PreVote(_, term)) if term <= known => inner.contact.record_probe(asked),
            // Not when a newer leader was heard from meanwhile. A master whose disk hangs refuses the probe.
            Ok(Response::PreVote(..) | Response::Unavailable(_)) if inner.contact.last_complete_message() < asked => {
                inner.contact.record_loss();
            }
            _ => {}
        }
    }
}

impl Inner {
    /// Whether this master may vote for a candidate in `term` whose last entry is `last` (see `rollback`). After its start
    /// it first tries to reach every member, because any of them may know that it was rolled back.
    pub fn supports(&self, term: u64, last: Option<LogId>) -> bool {
        if !self.members_tried.load(Ordering::SeqCst) {
            let members = self.raft.metrics().borrow_watched().membership_config.clone();
            let others = members.membership().nodes().filter(|(id, _)| **id != self.id);
            // All are counted, so that all connections begin at once.
            if others.filter(|(id, member)| !self.peers.get(**id, &member.peer).was_tried()).count() > 0 {
                return false;
            }
            self.members_tried.store(true, Ordering::SeqCst);
        }
        self.monitor.supports(term, last)
    }

    /// The vote whose lease must not make openraft reject a candidate; it still compares terms and logs. openraft's own
    /// lease is far too long for elections (see `raft_config`). A leader waives its own, because the candidate's term
    /// would depose it anyway.
    pub async fn waived_lease(&self) -> Option<Vote> {
        // The metrics have the vote on disk, which may be older.
        let (vote, renewed) =
            self.raft.with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified())).await.ok()?;
        let has_expired = renewed.is_none_or(|at| openraft::Instant::elapsed(&at) >= self.timers.election_max);
        (has_expired || vote.leader_id.voted_for == self.id || self.leader_has_exited()).then_some(vote)
    }

    /// Whether this master may hold an election.
    pub fn may_stand(&self) -> bool {
        let term = self.raft.metrics().borrow_watched().current_term;
        !self.contact.is_abstaining() && self.disk_stall().is_none() && self.supports(term + 1, self.last_log_id())
    }

    /// Leaves the next elections to others, because this master gives up a leadership that it cannot carry out.
    pub fn abstain(&self) {
        self.contact.abstain(self.timers.grace() + ABSTAINED_ELECTIONS * self.timers.election_max);
    }

    /// For how long a write to the disk has been under way, if that is too long.
    pub fn disk_stall(&self) -> Option<Duration> {
        Some(self.durability.write_time()).filter(|time| *time >= self.timers.stall())
    }

    /// A large append takes longer on a slow link than the election timeout, and the heartbeats wait behind it. The
    /// kernel goes on sending it for a process that is frozen or has ended, to which this master has no connection.
    pub fn record_long_frame(&self, from: u64) {
        let leader = self.raft.metrics().borrow_watched().current_leader;
        if leader == Some(from) && self.peer(from).is_some_and(|peer| peer.connected_since().is_some()) {
            self.contact.record_part();
        }
    }

    /// Time from which on the silence of the leader counts.
    pub fn leader_silent_since(&self) -> Instant {
        if self.leader_connected().is_some() { self.contact.silent_since() } else { self.contact.last_message() }
    }

    /// The connection to the leader, if it has existed since the last message of the leader: else the process at its
    /// other end may be a new one.
    fn leader_connected(&self) -> Option<Arc<Peer>> {
        let leader = self.raft.metrics().borrow_watched().current_leader.filter(|leader| *leader != self.id)?;
        let heard = self.contact.last_message();
        self.peer(leader).filter(|peer| peer.connected_since().is_some_and(|since| since <= heard))
    }
}

/// Waits for the outcome of an election: whether this master leads.
async fn wait_for_outcome(inner: &Inner, until: Instant) -> bool {
    let mut metrics = inner.raft.metrics();
    let over = metrics.wait_until(|seen| seen.state == ServerState::Leader || seen.running_state.is_err());
    timeout_at(until, over).await.is_ok()
}

/// Adopts a term as a follower, by a vote for a master that does not exist. Candidates then use the next term; a leader
/// that has won this one is followed all the same. Refused during the lease of another leader.
pub async fn adopt_term(inner: &Inner, term: u64) {
    let request = VoteRequest {
        vote: Vote::new(term, NO_MASTER),
        // Ahead of every log of an earlier term.
        last_log_id: Some(LogId::new_term_index(term, 0)),
        leadership_transfer_from: inner.waived_lease().await,
    };
    if let Err(error) = inner.raft.vote(request).await {
        debug!(%error, "openraft has stopped");
    }
}

/// Outcome of a pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PreVoteOutcome {
    /// A quorum would vote for this master.
    Granted,
    /// No quorum.
    Denied,
    /// No quorum, and another master has this term, which the election would not exceed.
    Behind(u64),
}

/// Asks the other voters for pre-votes.
async fn pre_vote(inner: &Inner) -> PreVoteOutcome {
    let (request, membership) = {
        let seen = inner.raft.metrics().borrow_watched().clone();
        (PreVote { term: seen.current_term + 1, last_log_id: inner.last_log_id() }, seen.membership_config)
    };
    let configs = membership.membership().get_joint_config();
    let _asking = inner.contact.pre_voting();
    let deadline = Instant::now() + inner.timers.election_min;
    let mut granted = BTreeSet::from([inner.id]);
    let mut newest = 0;
    let mut answers: FuturesUnordered<_> = membership
        .nodes()
        .filter(|(id, _)| **id != inner.id && configs.iter().any(|config| config.contains(*id)))
        .map(|(id, member)| {
            let peer = inner.peers.get(*id, &member.peer);
            async move { (*id, peer.call(&Request::PreVote(request), deadline).await) }
        })
        .collect();
    while !is_quorum(configs, &granted) {
        match answers.next().await {
            Some((id, Ok(Response::PreVote(true, _)))) => {
                granted.insert(id);
            }
            Some((id, answer)) => {
                debug!(peer = id, ?answer, "pre-vote not granted");
                if let Ok(Response::PreVote(_, term)) = answer {
                    newest = newest.max(term);
                }
            }
            None if newest >= request.term => return PreVoteOutcome::Behind(newest),
            None => return PreVoteOutcome::Denied,
        }
    }
    // A leader may have sent a message meanwhile.
    if inner.leader_has_exited() || inner.leader_silent_since().elapsed() >= inner.timers.election_max {
        PreVoteOutcome::Granted
    } else {
        PreVoteOutcome::Denied
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new_term_index(term, index))
    }

    #[test]
    fn pre_vote_is_granted_only_without_a_leader_and_to_an_up_to_date_log() {
        let lease = Duration::from_millis(350);
        let voter = Voter { id: 2, leads: false, asking: false, silence: lease, term: 4, last_log_id: id(4, 10) };
        let ask = PreVote { term: 5, last_log_id: id(4, 10) };
        let would = |voter, from| grants_pre_vote(voter, lease, from, ask);
        assert!(would(voter, 1));
        assert!(!would(Voter { leads: true, ..voter }, 1), "a leader with a quorum");
        assert!(!would(Voter { silence: Duration::from_millis(349), ..voter }, 1), "a leader was heard");
        assert!(!would(Voter { last_log_id: id(4, 11), ..voter }, 1), "a log that is longer here");
        assert!(!would(Voter { term: 5, ..voter }, 1), "a term that is over");
        let asking = Voter { asking: true, ..voter };
        assert!(!would(asking, 1) && would(asking, 3), "of two candidates, one holds the election");
        assert!(would(Voter { last_log_id: id(4, 9), ..asking }, 1), "the one with the longer log");
    }

    #[tokio::test]
    async fn only_voters_campaign_and_a_sole_voter_does_so_immediately() {
        let now = Instant::now();
        let (early, late) = (now + Duration::from_secs(1), now - Duration::from_millis(1));
        let look = Duration::from_millis(60);
        let with = |voters: &[u64], state| {
            let mut metrics = Metrics::new_initial(1);
            let config = vec![voters.iter().copied().collect::<BTreeSet<u64>>()];
            metrics.membership_config =
                Arc::new(crate::types::Membership::new(id(1, 1), crate::types::members(config, [].into())));
            metrics.state = state;
            metrics
        };
        let step = |metrics: &Metrics, due| decide(metrics, 1, due, now, look);
        assert_eq!(step(&with(&[1], ServerState::Follower), early), Step::Elect);
        assert_eq!(step(&with(&[1, 2, 3], ServerState::Follower), early), Step::Wait(now + look));
        assert_eq!(step(&with(&[1, 2, 3], ServerState::Follower), late), Step::PreVote);
        assert_eq!(step(&with(&[1, 2, 3], ServerState::Leader), late), Step::Wait(now + look));
        assert_eq!(step(&with(&[2, 3], ServerState::Learner), late), Step::Wait(now + look));
    }
}
