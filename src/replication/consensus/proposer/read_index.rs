//! Read index for linearizable reads: the entry that this master must have applied, so that a read misses nothing that
//! was acknowledged before it.
//!
//! Reads share a request that is sent after they arrived; one that arrives while a request is under way joins the next.
//! Only a leader answers, after the first entry of its tenure is applied, and after a quorum has confirmed it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::consensus::Inner;
use crate::counters::count;
use crate::leadership::Leadership;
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
pub async fn run(inner: Arc<Inner>, mut queue: mpsc::Receiver<Waiting>) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, WAITING_MAX).await > 0 {
        count(&inner.counters.read_questions);
        let answer = request_index(&inner).await;
        for reply in waiting.drain(..) {
            // The caller may have been dropped.
            let _ = reply.send(answer.clone());
        }
    }
}

async fn request_index(inner: &Inner) -> Result<LogId, String> {
    let mut leadership = inner.leadership.subscribe();
    let view = *leadership.borrow_and_update();
    match view {
        Leadership::Leader { .. } => local(inner).await,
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
async fn local(inner: &Inner) -> Result<LogId, String> {
    let token = inner.tenure().ok_or("this master is not the leader")?.token;
    // openraft waits nearly as long for the quorum; a little more allows for a late response.
    let quorum_deadline = inner.timers.election_max + inner.timers.heartbeat;
    let asked = tokio::time::timeout(quorum_deadline, inner.raft.get_read_log_id()).await;
    match asked {
        Ok(Ok((read, _))) => {
            read.filter(|at| at.index >= token.0).ok_or_else(|| "the read index predates this leader's term".into())
        }
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("timed out confirming leadership with the other masters".into()),
    }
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
