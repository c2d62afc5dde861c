//! Read index for linearizable reads: the entry that this master must have applied, so that a read misses nothing that
//! was acknowledged before it.
//!
//! Reads share a request that is sent after they arrived; one that arrives while a request is under way joins the next.
//! Only a leader answers, after the first entry of its tenure is applied, and after a quorum has confirmed it.
//!
//! openraft's own read index is not used. It waits behind the heartbeat in flight, which takes up to two round trips,
//! and it counts a follower that has lost entries, and with them perhaps a vote.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::raft::AppendError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use crate::consensus::Inner;
use crate::counters::count;
use crate::leadership::Leadership;
use crate::network::append_stream::probe;
use crate::network::followers::reached_by_quorum;
use crate::network::raft::Network;
use crate::network::{Request, Response};
use crate::proposer::QUORUM_PATIENCE;
use crate::types::LogId;

/// Most reads that wait; further ones fail at once.
const WAITING_MAX: usize = 16_384;
/// Delay before a read asks again.
const RETRY_AFTER: Duration = Duration::from_millis(10);

/// A read that waits for an index.
type Waiting = oneshot::Sender<Result<LogId, String>>;

/// Queue of the reads that wait for a read index.
#[derive(Clone)]
pub struct Reads {
    waiting: mpsc::Sender<Waiting>,
}

impl Reads {
    /// The queue and its receiver, for [`run`].
    pub fn new() -> (Self, mpsc::Receiver<Waiting>) {
        let (waiting, queue) = mpsc::channel(WAITING_MAX);
        (Self { waiting }, queue)
    }

    /// The read index, from a request that is sent after this call.
    pub async fn index(&self) -> Result<LogId, String> {
        let (reply, answer) = oneshot::channel();
        self.waiting.try_send(reply).map_err(|_| "too many pending reads on this master".to_owned())?;
        answer.await.map_err(|_| "this master is stopping".to_owned())?
    }
}

/// Answers all waiting reads with one request at a time.
pub async fn run(inner: Arc<Inner>, network: Network, mut queue: mpsc::Receiver<Waiting>) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, WAITING_MAX).await > 0 {
        count(&inner.counters.read_questions);
        let answer = request_index(&inner, &network).await;
        for reply in waiting.drain(..) {
            // The caller may have been dropped.
            let _ = reply.send(answer.clone());
        }
    }
}

async fn request_index(inner: &Inner, network: &Network) -> Result<LogId, String> {
    let mut leadership = inner.leadership.subscribe();
    let view = *leadership.borrow_and_update();
    match view {
        Leadership::Leader { .. } => timeout(inner.timers.election_max, local(inner, network))
            .await
            .map_err(|_| "timed out confirming leadership with the other masters")?,
        Leadership::Follower { leader: Some(leader) } => {
            let peer = inner.peer(leader).ok_or("the leader's address is unknown")?;
            // The leader asks the other masters in turn.
            let deadline = Instant::now() + 2 * inner.timers.election_max;
            let answer = tokio::select! {
                answer = peer.call(&Request::ReadIndex, deadline) => answer,
                _ = leadership.changed() => return Err("the leader changed".into()),
            };
            match answer {
                Ok(Response::ReadIndex(at)) => {
                    inner.commit_hints.record(at);
                    Ok(at)
                }
                Ok(Response::Unavailable(reason)) => Err(reason),
                Ok(_) => Err("unexpected response from the leader".into()),
                Err(error) => Err(format!("no response from the leader: {error}")),
            }
        }
        Leadership::Follower { leader: None } => Err(inner.why_no_leader()),
    }
}

/// The read index as the leader.
async fn local(inner: &Inner, network: &Network) -> Result<LogId, String> {
    const DEPOSED: &str = "this master is no longer the leader";
    let tenure = inner.tenure().ok_or("this master is not the leader")?;
    let state = inner.raft.with_raft_state(|state| {
        (*state.vote_ref(), state.local_committed().copied(), Arc::clone(state.membership_state.effective()))
    });
    let (vote, committed, members) = state.await.map_err(|error| error.to_string())?;
    if vote != tenure.vote {
        return Err(DEPOSED.into());
    }
    let at = committed.filter(|at| at.index >= tenure.token.0).ok_or("the read index predates this leader's term")?;
    let voters = members.membership().get_joint_config();
    let mut answers = FuturesUnordered::new();
    for (&id, member) in members.membership().nodes() {
        let follower = inner.followers.get(id, vote);
        if id != inner.id && follower.lost.is_none() && voters.iter().any(|half| half.contains(&id)) {
            let peer = network.client(id, member);
            answers.push(async move { (id, probe(&peer, vote, follower.acknowledged).await) });
        }
    }
    let mut confirmed = vec![inner.id];
    while reached_by_quorum(voters, |id| confirmed.contains(&id).then_some(())).is_none() {
        match answers.next().await.ok_or("too few masters have confirmed the leader")? {
            (id, Ok(Ok(_))) => confirmed.push(id),
            (_, Ok(Err(AppendError::HigherVote(_)))) => return Err(DEPOSED.into()),
            _ => {}
        }
    }
    Ok(at)
}

/// Waits until this master has applied everything that any master acknowledged before the call.
pub async fn barrier(inner: &Inner, deadline: Instant) -> Result<(), store::Error> {
    let began = Instant::now();
    let mut reason = String::from("timed out waiting for a response");
    loop {
        match timeout_at(deadline, inner.reads.index()).await {
            Ok(Ok(at)) => {
                if inner.applied_at_least(at.index, deadline).await {
                    return Ok(());
                }
                reason = format!("this master timed out applying entry {}", at.index);
            }
            Ok(Err(refused)) => reason = refused,
            Err(_) => {}
        }
        if let Some(missing) = inner.missing_quorum().filter(|_| began.elapsed() > QUORUM_PATIENCE) {
            return Err(store::Error::NoQuorum(format!("cannot serve reads: {missing}")));
        }
        if Instant::now() + RETRY_AFTER >= deadline || inner.stopping.is_stopping() {
            return Err(store::Error::Unavailable(format!("cannot serve reads: {reason}")));
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}
