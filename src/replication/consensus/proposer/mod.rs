//! Implementation of [`store::Proposer`] on any master: writes go to the coalescer of the leader, reads wait for a read
//! index.

pub mod coalescer;
pub mod commit_hints;
pub mod forward;
pub mod log_time;
pub mod read_index;
mod usage;

use std::sync::PoisonError;
use std::time::Duration;

use state::{Committed, Origin, Refusal, Transaction};
use store::proposer::BoxFuture;
use store::{Error, NodeHeartbeat, Proposer, UsageRequest, UsageResponse};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::consensus::{Consensus, Inner};
use crate::leadership::Leadership;
use crate::network::{ProposeOutcome, Request, Response};
use coalescer::Rejected;

/// Delay before a write that was not accepted is tried again, unless the leadership changes first.
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// How long a request waits for masters without which there is no quorum: some may only be restarting.
const QUORUM_PATIENCE: Duration = Duration::from_secs(2);

impl Proposer for Consensus {
    fn propose(&self, transaction: Transaction, deadline: Instant) -> BoxFuture<'_, Result<Committed, Error>> {
        Box::pin(propose(self.inner(), transaction, deadline))
    }

    fn read_barrier(&self, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(read_index::barrier(self.inner(), deadline))
    }

    fn heartbeat(&self, heartbeat: NodeHeartbeat, deadline: Instant) -> BoxFuture<'_, Result<Vec<String>, Error>> {
        Box::pin(report_heartbeat(self.inner(), heartbeat, deadline))
    }

    fn usage(&self, request: UsageRequest, deadline: Instant) -> BoxFuture<'_, Result<UsageResponse, Error>> {
        Box::pin(usage::forward(self.inner(), request, deadline))
    }
}

/// Proposes a transaction to the present leader, and again under the same request id after a change of leader, until
/// there is an answer or the deadline has passed. Repeats do no harm: `apply` answers a known request id with its first
/// answer.
async fn propose(inner: &Inner, transaction: Transaction, deadline: Instant) -> Result<Committed, Error> {
    store::check_size(&transaction)?;
    let (began, mut sent) = (Instant::now(), false);
    let mut leadership = inner.leadership.subscribe();
    loop {
        let view = *leadership.borrow_and_update();
        // An earlier attempt may be in the log, whatever becomes of this one.
        let submitted = submit(inner, view, &transaction)
            .map_err(|error| if sent { Error::Unknown(error.to_string()) } else { error });
        let outcome = match submitted? {
            Ok(receiver) => tokio::select! {
                outcome = receiver => {
                    outcome.unwrap_or_else(|_| ProposeOutcome::Unknown("the leader changed".into()))
                }
                () = tokio::time::sleep_until(deadline) => ProposeOutcome::Unknown("deadline exceeded".into()),
            },
            Err(reason) => ProposeOutcome::NotDone(reason),
        };
        let reason = match outcome {
            ProposeOutcome::Answered { at, answer } => {
                if !inner.applied_at_least(at.index, deadline).await {
                    return Err(Error::Unknown("the leader applied it, but this master timed out catching up".into()));
                }
                return answer.map_err(Error::from);
            }
            ProposeOutcome::NotDone(reason) => reason,
            ProposeOutcome::Unknown(reason) => {
                sent = true;
                reason
            }
        };
        if let Some(missing) = inner.missing_quorum().filter(|_| !sent && began.elapsed() > QUORUM_PATIENCE) {
            return Err(Error::NoQuorum(missing));
        }
        let pause = Instant::now() + RETRY_AFTER;
        if pause >= deadline || inner.stopping.is_stopping() {
            return Err(if sent { Error::Unknown(reason) } else { Error::Unavailable(reason) });
        }
        // After a change of leader it is tried at once. The wait cannot fail while consensus runs.
        let _ = timeout_at(pause, leadership.changed()).await;
    }
}

type Submitted = Result<oneshot::Receiver<ProposeOutcome>, String>;

/// Submits a transaction to the coalescer of this master, or to the leader; the inner error says why neither accepts it
/// now.
fn submit(inner: &Inner, view: Leadership, transaction: &Transaction) -> Result<Submitted, Error> {
    match (inner.tenure(), &transaction.origin) {
        (Some(tenure), Origin::Leader(token)) if tenure.token != *token => Err(Refusal::Fenced(*token).into()),
        (Some(tenure), _) => match tenure.coalescer.submit(transaction.clone()) {
            Ok(receiver) => Ok(Ok(receiver)),
            Err(Rejected::Closed) => Ok(Err("this master is losing leadership".into())),
            Err(Rejected::Full) => Err(Error::Unavailable("too many pending writes on the leader".into())),
        },
        // Scheduler and controllers run on the leader: without a tenure here, theirs is over.
        (None, Origin::Leader(token)) => Err(Refusal::Fenced(*token).into()),
        (None, _) => Ok(match view {
            Leadership::Follower { leader: Some(_) } => inner.forwarder.submit(transaction.clone()),
            _ => Err(inner.why_no_leader()),
        }),
    }
}

/// As the leader: proposes transactions of a follower, and waits at most until the deadline.
pub async fn propose_for_peer(inner: &Inner, transactions: Vec<Transaction>, deadline: Instant) -> Response {
    let Some(tenure) = inner.tenure() else {
        return Response::Unavailable("this master is not the leader".into());
    };
    let submitted: Vec<_> = transactions
        .into_iter()
        .map(|transaction| {
            // Transactions of scheduler and controllers are never forwarded: their token would be that of another
            // process.
            let from_leader = matches!(transaction.origin, Origin::Leader(_));
            let large = store::check_size(&transaction).is_err();
            if from_leader || large {
                Err("it must not be forwarded")
            } else {
                tenure.coalescer.submit(transaction).map_err(|rejected| match rejected {
                    Rejected::Closed => "the leader is losing leadership",
                    Rejected::Full => "too many pending writes on the leader",
                })
            }
        })
        .collect();
    let mut outcomes = Vec::with_capacity(submitted.len());
    for waiting in submitted {
        outcomes.push(match waiting {
            Ok(receiver) => match timeout_at(deadline, receiver).await {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(_)) => ProposeOutcome::Unknown("the leader changed".into()),
                Err(_) => ProposeOutcome::Unknown("deadline exceeded on the leader".into()),
            },
            Err(reason) => ProposeOutcome::NotDone(reason.into()),
        });
    }
    Response::Propose(outcomes)
}

async fn report_heartbeat(inner: &Inner, heartbeat: NodeHeartbeat, deadline: Instant) -> Result<Vec<String>, Error> {
    let mut leadership = inner.leadership.subscribe();
    loop {
        let view = *leadership.borrow_and_update();
        let until = deadline.min(response_deadline(inner));
        let reason = match view {
            Leadership::Leader { .. } => return Ok(inner.liveness.record(heartbeat)),
            Leadership::Follower { leader: Some(leader) } => match inner.peer(leader) {
                Some(peer) => match peer.call(&Request::NodeHeartbeat(heartbeat.clone()), until).await {
                    Ok(Response::Done) => return Ok(Vec::new()),
                    Ok(Response::ProbeRouters(nodes)) => return Ok(nodes),
                    Ok(Response::Unavailable(reason)) => reason,
                    Ok(_) => "unexpected response from the leader".into(),
                    Err(error) => error.to_string(),
                },
                None => "the leader's address is unknown".into(),
            },
            Leadership::Follower { leader: None } => inner.why_no_leader(),
        };
        let pause = Instant::now() + RETRY_AFTER;
        if pause >= deadline || inner.stopping.is_stopping() {
            return Err(Error::Unavailable(format!("failed to forward the heartbeat to the leader: {reason}")));
        }
        // As in `propose`.
        let _ = timeout_at(pause, leadership.changed()).await;
    }
}

/// Deadline for the leader's response to a heartbeat: after it the leader may be frozen, and there may be another one.
fn response_deadline(inner: &Inner) -> Instant {
    Instant::now() + 2 * inner.timers.election_max
}

impl Inner {
    /// The tenure of this master, while it leads.
    pub fn tenure(&self) -> Option<crate::leadership::Tenure> {
        self.tenure.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits until this master has applied an entry; `false` when the deadline passed first.
    pub async fn applied_at_least(&self, index: u64, deadline: Instant) -> bool {
        let mut applied = self.applied.clone();
        let reached = applied.wait_for(|applied| *applied >= index);
        matches!(timeout_at(deadline, reached).await, Ok(Ok(_)))
    }
}
