//! Forwarding of transactions from a follower to the leader, in batches.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use state::Transaction;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::consensus::Inner;
use crate::leadership::Leadership;
use crate::network::{CallError, ProposeOutcome, Request, Response};
use crate::proposer::coalescer::{ENTRY_BYTES, Pending};

/// Most transactions that wait to be sent; further ones are rejected at once.
const WAITING_MAX: usize = 8_192;
/// Batches under way: the leader coalesces what arrives, so a few suffice.
const IN_FLIGHT_MAX: usize = 4;
/// The same between distant masters, where a write should not wait for the round trips of earlier ones.
const DISTANT_IN_FLIGHT_MAX: usize = 32;
/// Deadline for the response to a batch; a caller with a later deadline asks again, under the same request id.
const ANSWER_DEADLINE: Duration = Duration::from_secs(5);

/// Queue of the transactions for the leader.
#[derive(Clone)]
pub struct Forwarder {
    waiting: mpsc::Sender<Pending>,
}

impl Forwarder {
    /// The queue and its receiver, for [`run`].
    pub fn new() -> (Self, mpsc::Receiver<Pending>) {
        let (waiting, queue) = mpsc::channel(WAITING_MAX);
        (Self { waiting }, queue)
    }

    /// Queues a transaction; when the receiver ends without an outcome, it is unknown.
    pub fn submit(&self, transaction: Transaction) -> Result<oneshot::Receiver<ProposeOutcome>, String> {
        let (pending, outcome) = Pending::new(transaction);
        self.waiting.try_send(pending).map_err(|_| "too many pending writes on this master".to_owned())?;
        Ok(outcome)
    }
}

/// Sends queued transactions to the leader. A change of leader drops what is under way: the callers ask again.
pub async fn run(inner: Arc<Inner>, mut queue: mpsc::Receiver<Pending>) {
    let mut leadership = inner.leadership.subscribe();
    let mut in_flight: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
    let mut held: Option<Pending> = None;
    loop {
        if held.is_none() {
            tokio::select! {
                next = queue.recv() => match next {
                    Some(next) => held = Some(next),
                    None => return,
                },
                Some(()) = in_flight.next(), if !in_flight.is_empty() => continue,
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    in_flight.clear();
                    continue;
                }
            }
        }
        let limit = if inner.peers.quorum_distance().is_some() { DISTANT_IN_FLIGHT_MAX } else { IN_FLIGHT_MAX };
        while in_flight.len() >= limit {
            tokio::select! {
                Some(()) = in_flight.next() => {}
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    in_flight.clear();
                }
            }
        }
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(pending) = held.take().or_else(|| queue.try_recv().ok()) {
            let size = pending.size;
            if !batch.is_empty() && bytes + size > ENTRY_BYTES {
                held = Some(pending);
                break;
            }
            bytes += size;
            batch.push(pending);
        }
        if !batch.is_empty() {
            inner.counters.forwarded.fetch_add(batch.len() as u64, Ordering::Relaxed);
            in_flight.push(Box::pin(send(Arc::clone(&inner), batch)));
        }
    }
}

async fn send(inner: Arc<Inner>, batch: Vec<Pending>) {
    let (transactions, replies): (Vec<_>, Vec<_>) =
        batch.into_iter().map(|pending| (pending.transaction, pending.reply)).unzip();
    let asked = match *inner.leadership.borrow() {
        Leadership::Follower { leader } => leader,
        Leadership::Leader { .. } => None,
    };
    let outcomes = match asked.and_then(|leader| inner.peer(leader)) {
        Some(peer) => {
            let wait = u32::try_from(ANSWER_DEADLINE.as_millis()).unwrap_or(u32::MAX);
            let answer = peer.call(&Request::Propose(transactions, wait), Instant::now() + ANSWER_DEADLINE).await;
            match answer {
                Ok(Response::Propose(outcomes)) if outcomes.len() == replies.len() => Ok(outcomes),
                Ok(Response::Unavailable(reason)) => Err(ProposeOutcome::NotDone(reason)),
                Ok(_) => Err(ProposeOutcome::Unknown("unexpected response from the leader".into())),
                Err(CallError::NotSent(reason)) => Err(ProposeOutcome::NotDone(reason)),
                Err(error) => Err(ProposeOutcome::Unknown(error.to_string())),
            }
        }
        None => Err(ProposeOutcome::NotDone(inner.why_no_leader())),
    };
    match outcomes {
        Ok(outcomes) => {
            let entries = outcomes.iter().filter_map(|outcome| match outcome {
                ProposeOutcome::Answered { at, .. } => Some(*at),
                _ => None,
            });
            if let Some(newest) = entries.max() {
                inner.commit_hints.record(newest);
            }
            for (reply, outcome) in replies.into_iter().zip(outcomes) {
                // The caller may have been dropped; here and below.
                let _ = reply.send(outcome);
            }
        }
        Err(outcome) => {
            for reply in replies {
                let _ = reply.send(outcome.clone());
            }
        }
    }
}
