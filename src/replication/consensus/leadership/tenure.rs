//! Tenure of a leader: when this master may act as the leader, and until when.
//!
//! openraft 0.9 lets a leader that has lost its quorum go on leading, so its role alone is not enough. A tenure begins
//! when the entry [`Command::Lead`] of this process is applied here, and ends when openraft's vote or role changes, or
//! when the lease of the quorum, measured here, has expired. A later tenure has a new fencing token. The only voter is its
//! own quorum and needs no lease, however slow it is.
//!
//! The index of the `Lead` entry is the fencing token. A leader also steps down when that entry is not committed in
//! time.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use openraft::ServerState;
use state::{Command, Token};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::{debug, info, warn};

use crate::consensus::Inner;
use crate::counters::count;
use crate::leadership::election::adopt_term;
use crate::proposer::coalescer::Coalescer;
use crate::proposer::log_time::{self, LogTime};
use crate::types::{Metrics, Payload, Vote};

/// Interval between checks of the lease while nothing changes.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// Longest time without a quorum after which a leader steps down, as a multiple of the longest election timeout.
const QUORUM_LOST_MAX: u32 = 4;
/// Longest wait for the first entry of a tenure: well above several syncs of a slow disk.
const BEGIN_DEADLINE: Duration = Duration::from_secs(5);

/// Leadership, as far as this master can tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    /// Another master leads, or none that is known.
    Follower {
        /// Id of the leader, if one was heard from lately.
        leader: Option<u64>,
    },
    /// This master leads: the first entry of its tenure is applied here, and it has a quorum.
    Leader {
        /// Fencing token of the tenure, carried by every transaction of scheduler and controllers.
        token: Token,
    },
}

/// State of a tenure of this master.
#[derive(Clone)]
pub struct Tenure {
    pub token: Token,
    pub since: Instant,
    pub coalescer: Arc<Coalescer>,
}

/// Lease that a quorum renews by its acknowledgements. Pure: time is passed in.
#[derive(Debug, Clone, Copy)]
struct QuorumLease {
    duration: Duration,
    /// A process that did not check for longer than this was frozen.
    frozen_after: Duration,
    deadline: Option<Instant>,
    checked: Instant,
}

impl QuorumLease {
    fn new(duration: Duration, frozen_after: Duration, now: Instant) -> Self {
        Self { duration, frozen_after, deadline: None, checked: now }
    }

    /// Renews the lease by openraft's report: a quorum acknowledged `silence_ms` milliseconds ago, or never. Not
    /// renewed by `None`, nor after this process was frozen, because the report may be as old as the freeze.
    fn renew(&mut self, silence_ms: Option<u64>, now: Instant) {
        let frozen = now.saturating_duration_since(self.checked) > self.frozen_after;
        self.checked = now;
        if frozen {
            self.deadline = self.deadline.filter(|deadline| *deadline > now);
        } else if let Some(heard) = silence_ms.and_then(|ms| now.checked_sub(Duration::from_millis(ms))) {
            self.deadline = self.deadline.max(Some(heard + self.duration));
        }
    }

    /// Grants the whole lease from now on, also after a freeze.
    fn restart(&mut self, now: Instant) {
        (self.deadline, self.checked) = (Some(now + self.duration), now);
    }

    fn is_valid(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline > now)
    }
}

/// Runs the tenures of this master for as long as openraft runs.
pub async fn run(inner: Arc<Inner>) {
    loop {
        let Some(vote) = follow(&inner).await else { return };
        if let Some(token) = begin(&inner, vote).await {
            lead(&inner, vote, token).await;
        }
        inner.set_leadership(Leadership::Follower { leader: None });
    }
}

/// Sends heartbeats while this master leads, for as long as openraft runs. openraft's own heartbeats are as far apart
/// as the deadline of an append, and on busy processors that must be long.
pub async fn heartbeats(inner: Arc<Inner>) {
    let metrics = inner.raft.metrics();
    loop {
        tokio::time::sleep(inner.timers.heartbeat * 3 / 2).await;
        let leads = metrics.borrow().state == ServerState::Leader && !inner.heartbeats_paused.load(Ordering::SeqCst);
        if leads && inner.raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Publishes which other master leads, until openraft leads here and has a quorum; `None` when openraft has stopped.
async fn follow(inner: &Inner) -> Option<Vote> {
    let mut metrics = inner.raft.metrics();
    let mut lease = QuorumLease::new(inner.timers.grace(), inner.timers.election_max, Instant::now());
    let mut without_quorum: Option<(Vote, Instant)> = None;
    loop {
        let (leader, led, alone) = {
            let seen = metrics.borrow_and_update();
            lease.renew(seen.millis_since_quorum_ack, Instant::now());
            (seen.current_leader, leads(&seen), is_only_voter(&seen))
        };
        match led {
            Some(vote) if alone || lease.is_valid(Instant::now()) => return Some(vote),
            // Without a quorum, though openraft has not noticed.
            Some(vote) => {
                inner.set_leadership(Leadership::Follower { leader: None });
                let since = match without_quorum {
                    Some((known, since)) if known == vote => since,
                    _ => Instant::now(),
                };
                without_quorum = Some((vote, since));
                if since.elapsed() > QUORUM_LOST_MAX * inner.timers.election_max {
                    step_down(inner, vote, "no quorum answers").await;
                }
            }
            None => {
                lease.deadline = None;
                without_quorum = None;
                let lately = inner.leader_silent_since().elapsed() < 2 * inner.timers.election_max;
                let leader = leader.filter(|leader| lately && *leader != inner.id);
                inner.set_leadership(Leadership::Follower { leader });
            }
        }
        let has_leader = matches!(*inner.leadership.borrow(), Leadership::Follower { leader: Some(_) });
        if !wait_for_check(inner, &mut metrics, has_leader).await {
            return None;
        }
    }
}

/// Waits until the next check is due; `false` when openraft has stopped. Its metrics change several times with each
/// entry, so while the leadership `is_stable` only a change of vote, role, leader or members ends the wait early.
async fn wait_for_check(inner: &Inner, metrics: &mut watch::Receiver<Metrics>, is_stable: bool) -> bool {
    let mut roles = inner.raft.server_metrics();
    let role = {
        let role = roles.borrow_and_update();
        (role.vote, role.state, role.current_leader)
    };
    // openraft publishes the role first, so the metrics may be about to change, or have changed since the check.
    let is_current = {
        let seen = metrics.borrow();
        !seen.has_changed() && role == (seen.vote, seen.state, seen.current_leader)
    };
    let changed = async { if is_stable && is_current { roles.changed().await } else { metrics.changed().await } };
    !matches!(timeout(CHECK_EVERY, changed).await, Ok(Err(_)))
}

/// Steps down: makes openraft a follower again. openraft has no check of the quorum (etcd's `CheckQuorum`): its leader
/// leads until it learns of a newer one. A leader that reaches no other master would keep its log, perhaps the longest
/// one, and so deny its vote to the only other master that is left, and hold no election itself. As a follower it can
/// be elected again, with new replication tasks.
async fn step_down(inner: &Inner, vote: Vote, reason: &str) {
    warn!(master = inner.id, %vote, reason, "stepping down as leader");
    adopt_term(inner, vote.leader_id().get_term() + 1).await;
}

fn leads(metrics: &Metrics) -> Option<Vote> {
    (metrics.state == ServerState::Leader && metrics.running_state.is_ok()).then_some(metrics.vote)
}

/// Whether no other master votes, so that none can take over.
fn is_only_voter(metrics: &Metrics) -> bool {
    metrics.membership_config.membership().voter_ids().eq([metrics.id])
}

/// Commits the first entry of a tenure and returns its fencing token.
async fn begin(inner: &Inner, vote: Vote) -> Option<Token> {
    let command = Command::lead(inner.replica.current().level(), inner.id, inner.incarnation);
    let payload = match Payload::new(command) {
        Ok(payload) => payload,
        Err(error) => {
            warn!(%error, "failed to encode the leader's first log entry");
            return None;
        }
    };
    let written = inner.raft.client_write_ff(payload).await.ok()?;
    let mut metrics = inner.raft.metrics();
    let over = metrics.wait_for(|seen| leads(seen) != Some(vote));
    let begun = async {
        tokio::select! {
            written = written => match written {
                Ok(Ok(written)) => Some(Token(written.log_id.index)),
                Ok(Err(error)) => {
                    debug!(%error, "lost leadership before the first log entry was committed");
                    None
                }
                Err(_) => None,
            },
            _ = over => None,
        }
    };
    if is_only_voter(&inner.raft.metrics().borrow()) {
        return begun.await;
    }
    let begun = timeout(BEGIN_DEADLINE, begun).await;
    if begun.is_err() {
        step_down(inner, vote, "timed out committing the leader's first log entry").await;
    }
    begun.ok().flatten()
}

/// Accepts proposals until the tenure is over.
async fn lead(inner: &Arc<Inner>, vote: Vote, token: Token) {
    let coalescer = Coalescer::new(inner.limits.waiting_writes);
    // Proposals that are under way may never be answered: they are dropped, and their callers get an unknown outcome.
    // All entries of earlier leaders are applied here.
    let time = LogTime::after(inner.time_ms.load(Ordering::SeqCst), Instant::now(), log_time::wall());
    let work = Guard(base::task::spawn(
        "coalescer",
        Arc::clone(&coalescer).run(inner.raft.clone(), Arc::clone(&inner.peers), Arc::clone(&inner.counters), time),
    ));
    let tenure = Tenure { token, since: Instant::now(), coalescer: Arc::clone(&coalescer) };
    *inner.tenure.lock().unwrap_or_else(PoisonError::into_inner) = Some(tenure);
    count(&inner.counters.tenures);
    info!(
        master = inner.id,
        term = vote.leader_id().get_term(),
        token = token.0,
        "tenure began: this master is the leader"
    );
    inner.set_leadership(Leadership::Leader { token });

    let reason = watch_tenure(inner, vote).await;

    info!(master = inner.id, token = token.0, reason, "tenure ended");
    inner.tenure.lock().unwrap_or_else(PoisonError::into_inner).take();
    inner.set_leadership(Leadership::Follower { leader: None });
    coalescer.close("this master is no longer the leader");
    drop(work);
}

/// Aborts a task when dropped, also when its owner is dropped.
struct Guard(base::Task);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn watch_tenure(inner: &Inner, vote: Vote) -> &'static str {
    let mut metrics = inner.raft.metrics();
    let mut lease = QuorumLease::new(inner.timers.grace(), inner.timers.election_max, Instant::now());
    loop {
        let now = Instant::now();
        {
            let seen = metrics.borrow_and_update();
            if leads(&seen) != Some(vote) {
                return "openraft is no longer the leader in this term";
            }
            if is_only_voter(&seen) {
                lease.restart(now);
            } else {
                lease.renew(seen.millis_since_quorum_ack, now);
            }
        }
        if !lease.is_valid(now) {
            return "no quorum answers";
        }
        if !wait_for_check(inner, &mut metrics, true).await {
            return "openraft has stopped";
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn quorum_lease_expires_unless_renewed_by_a_recent_acknowledgement() {
        let start = Instant::now() + Duration::from_secs(100);
        let at = |ms| start + Duration::from_millis(ms);
        let mut lease = QuorumLease::new(Duration::from_millis(350), Duration::from_millis(350), start);
        assert!(!lease.is_valid(start), "no acknowledgement yet");
        lease.renew(None, start);
        assert!(!lease.is_valid(start));
        lease.renew(Some(50), at(10));
        assert!(lease.is_valid(at(309)) && !lease.is_valid(at(310)));
        lease.renew(None, at(100));
        assert!(lease.is_valid(at(309)) && !lease.is_valid(at(310)), "no report does not extend it");
        lease.renew(Some(400), at(200));
        assert!(lease.is_valid(at(309)) && !lease.is_valid(at(310)), "an old acknowledgement does not shorten it");
        lease.renew(Some(0), at(900));
        assert!(!lease.is_valid(at(900)), "after a freeze the report may be as old as the freeze");
        lease.renew(Some(0), at(950));
        assert!(lease.is_valid(at(951)));
    }
}
