//! openraft's network: its requests over the connections between masters.
//!
//! openraft abandons an append after a deadline and sends it again. On busy processors and slow disks the response
//! comes later than that, time after time, and a leader would never learn that it has a quorum. So the response to an
//! abandoned append is still awaited, and used as the response to the next one.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use base::Stopping;
use openraft::error::{
    Fatal, InstallSnapshotError, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Timeout,
    Unreachable,
};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, SnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{CommittedLeaderId, RPCTypes, RaftNetwork, RaftNetworkFactory, Snapshot};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::followers::Followers;
use super::link::{CallError, PendingResponse};
use super::match_search::Skipping;
use super::message::{Request, Response};
use super::pace::Pace;
use super::peer::{Peer, Peers};
use super::pipeline::{Pipeline, Route};
use super::refill::Refill;
use super::snapshot_sender::SnapshotSender;
use crate::Member;
use crate::counters::{Counters, count};
use crate::formats::RemoteError;
use crate::integrity::Findings;
use crate::raft_storage::durability::Durability;
use crate::raft_storage::log_store::Appended;
use crate::rollback::{Mark, Monitor};
use crate::types::{LogId, NO_MASTER, TypeConfig, Vote};

/// How long an append that only carries a commit index waits for the leader's own fsync of that entry.
const OWN_SYNC_WAIT: Duration = Duration::from_millis(5);
/// The delay before a peer that refuses appends is tried again doubles at most so often.
const BACKOFF_DOUBLINGS: u32 = 3;

pub(super) type Failure<E> = RPCError<u64, Member, E>;

/// Gives openraft its connections.
#[derive(Clone)]
pub struct Network {
    pub id: u64,
    pub peers: Arc<Peers>,
    pub durability: Arc<Durability>,
    pub log: Arc<Appended>,
    pub counters: Arc<Counters>,
    /// Interval between heartbeats, and the delay before an unreachable peer is tried again.
    pub heartbeat: Duration,
    pub snapshot_chunk_bytes: Arc<AtomicU64>,
    /// Deadline for the response to an append.
    pub append_deadline: Duration,
    pub monitor: Arc<Monitor>,
    pub findings: Arc<Findings>,
    pub followers: Arc<Followers>,
    pub stopping: Stopping,
}

/// The connection to one peer, as openraft uses it.
pub struct RaftPeer {
    pub(super) network: Network,
    pub(super) target: u64,
    /// Its address when openraft asked for this connection.
    address: String,
    /// The append whose response is pending.
    sent: Option<Sent>,
    /// The vote under which it has carried entries. Connections that only confirm leadership pipeline nothing.
    replicating: Option<Vote>,
    pipeline: Pipeline,
    pace: Pace,
    pub(super) skipping: Skipping,
}

/// An append whose response is pending.
struct Sent {
    vote: Vote,
    prev: Option<LogId>,
    /// The last entry of the peer if it accepts the append.
    last: Option<LogId>,
    /// The last entry that the peer had acknowledged when the append was sent.
    acknowledged: Option<LogId>,
    pending: PendingResponse,
}

impl Sent {
    /// Whether its response is valid for `rpc` too: both have the same vote and the same previous entry, and the first
    /// one is no empty heartbeat while `rpc` has entries.
    fn is_valid_for(&self, rpc: &AppendEntriesRequest<TypeConfig>) -> bool {
        (self.vote, self.prev) == (rpc.vote, rpc.prev_log_id) && (rpc.entries.is_empty() || self.last > self.prev)
    }
}

/// Translates the response to an append that ended with `sent` for one that begins alike and ends with `asked`. Pure.
pub(super) fn translate_response(
    answer: AppendEntriesResponse<u64>,
    sent: Option<LogId>,
    asked: Option<LogId>,
) -> AppendEntriesResponse<u64> {
    match answer {
        AppendEntriesResponse::Success if sent < asked => AppendEntriesResponse::PartialSuccess(sent),
        AppendEntriesResponse::PartialSuccess(part) if part >= asked => AppendEntriesResponse::Success,
        answer => answer,
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = RaftPeer;

    /// Does not wait for the connection, because the core of openraft waits for this.
    async fn new_client(&mut self, target: u64, node: &Member) -> RaftPeer {
        self.peers.get(target, &node.peer);
        let (pipeline, pace) = (Pipeline::default(), Pace::default());
        RaftPeer {
            network: self.clone(),
            target,
            address: node.peer.clone(),
            sent: None,
            replicating: None,
            pipeline,
            pace,
            skipping: Skipping::new(),
        }
    }
}

/// The error for a peer that openraft must not count, and tries again later.
fn unavailable<E: std::error::Error>(reason: &str) -> Failure<E> {
    RPCError::Unreachable(unreachable(reason))
}

fn unreachable(reason: &str) -> Unreachable {
    Unreachable::new(&std::io::Error::other(reason.to_owned()))
}

impl Network {
    /// Checks that a message with this vote may be sent to a peer (see `rollback`).
    pub fn check(&self, target: u64, vote: Vote) -> Result<(), &'static str> {
        // The peer would take each message for a sign of a leader, and vote for no other.
        if self.followers.is_given_up(vote) {
            return Err("this master has stepped down");
        }
        let may_send = !self.monitor.is_cut_off(target) && self.monitor.may_lead(vote.leader_id().get_term());
        if may_send { Ok(()) } else { Err("the peer has diverged, or this master was rolled back") }
    }
}

impl RaftPeer {
    /// Looked up for each request. openraft keeps the idle tasks of a former leader, and a [`Peer`] that they held would go on
    /// dialing a master that has moved or was removed.
    fn peer(&self) -> Arc<Peer> {
        let peers = &self.network.peers;
        peers.known(self.target).unwrap_or_else(|| peers.get(self.target, &self.address))
    }

    /// Checks that openraft may send a message with this vote.
    pub(super) fn check<E: std::error::Error>(&self, vote: Vote) -> Result<(), Failure<E>> {
        self.network.check(self.target, vote).map_err(unavailable)?;
        if self.network.followers.get(self.target, vote).refilling {
            return Err(unavailable("lost entries are being resent to the peer"));
        }
        Ok(())
    }

    /// Records that the peer has all entries up to `last`, of which those up to `committed` are committed.
    fn acknowledge(&self, vote: Vote, last: Option<LogId>, committed: Option<LogId>, asked: Instant) {
        self.network.followers.acknowledge(self.target, vote, last, asked);
        let mark = Mark { term: vote.leader_id().get_term(), committed: last.min(committed) };
        self.network.monitor.record_progress(self.target, mark);
    }

    /// Gives openraft's core the peer's vote of a later term, before the replication task does. That task then ends at
    /// once, and a core that still leads fails fatally if it sends the task a snapshot, as it does after a purge.
    ///
    /// # Errors
    /// A leader refuses while it is younger than the election timeout. The task must then try again, as if the response
    /// had been lost.
    async fn yield_to(&self, own: Vote, other: Vote) -> Result<(), Unreachable> {
        let term = other.leader_id().get_term();
        let handles = self.network.monitor.handles().filter(|_| term > own.leader_id().get_term());
        let Some(raft) = handles.map(|handles| handles.raft.clone()) else { return Ok(()) };
        let master = other.leader_id().voted_for().filter(|id| *id != self.network.id).unwrap_or(NO_MASTER);
        // The response goes nowhere, and the log of a real candidate is still compared when it asks.
        let last = LogId::new(CommittedLeaderId::new(term, master), 0);
        match raft.vote(VoteRequest::new(Vote::new(term, master), Some(last))).await {
            Ok(answer) if answer.vote == own => Err(unreachable("the peer is in a later term")),
            // An error means that openraft has stopped.
            _ => Ok(()),
        }
    }

    /// Begins to send the peer what it has lost. After a failure its next conflict begins another attempt.
    fn refill(&self, vote: Vote) {
        let (id, peer, network) = (self.target, self.peer(), self.network.clone());
        let (Some(target), Some(handles)) = (network.followers.get(id, vote).acknowledged, network.monitor.handles())
        else {
            return;
        };
        if network.followers.set_refilling(id, vote, true) {
            return;
        }
        warn!(peer = id, entry = target.index, "a follower has lost entries that it acknowledged, sending them again");
        count(&network.counters.refills);
        base::task::spawn("refill", async move {
            let refill = Refill {
                handles: &handles,
                sender: SnapshotSender { network: &network, target: id, peer: &peer, vote },
            };
            match network.stopping.unless(refill.run(target)).await {
                Some(Ok(())) => info!(peer = id, "follower recovered its lost entries"),
                Some(Err(error)) => warn!(peer = id, %error, "failed to send a follower its lost entries"),
                None => {}
            }
            network.followers.set_refilling(id, vote, false);
        });
    }

    async fn call<E: std::error::Error>(
        &self,
        kind: RPCTypes,
        request: Request,
        option: &RPCOption,
    ) -> Result<Response, Failure<E>> {
        let ttl = option.hard_ttl();
        match self.peer().call(&request, Instant::now() + ttl).await {
            Ok(Response::Unavailable(reason)) => Err(unavailable(&reason)),
            answer => answer.map_err(|error| self.failed(kind, ttl, &error)),
        }
    }

    fn failed<E: std::error::Error>(&self, kind: RPCTypes, ttl: Duration, error: &CallError) -> Failure<E> {
        match error {
            CallError::NotSent(_) => RPCError::Unreachable(Unreachable::new(error)),
            CallError::Lost => RPCError::Network(NetworkError::new(error)),
            CallError::Timeout => {
                RPCError::Timeout(Timeout { action: kind, id: self.network.id, target: self.target, timeout: ttl })
            }
        }
    }

    async fn send(&self, rpc: AppendEntriesRequest<TypeConfig>, last: Option<LogId>) -> Result<Sent, CallError> {
        let (vote, prev) = (rpc.vote, rpc.prev_log_id);
        let acknowledged = self.network.followers.get(self.target, vote).acknowledged;
        let pending =
            self.peer().send(&Request::AppendEntries(rpc), Instant::now() + self.network.append_deadline).await?;
        Ok(Sent { vote, prev, last, acknowledged, pending })
    }

    fn answer<T, E: std::error::Error>(answer: Option<Result<T, RemoteError>>) -> Result<T, Failure<E>> {
        match answer {
            Some(Ok(answer)) => Ok(answer),
            Some(Err(error)) => Err(RPCError::Network(NetworkError::new(&error))),
            None => Err(RPCError::Network(NetworkError::new(&super::frame::invalid("mismatched response")))),
        }
    }

    /// Sends an append, unless the pipeline or an abandoned append has done so, and records the response. Cancel safe.
    pub(super) async fn append(
        &mut self,
        mut rpc: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<u64>, Failure<RaftError<u64>>> {
        self.check(rpc.vote).inspect_err(|_: &Failure<RaftError<u64>>| {
            self.sent = None;
            self.pipeline.clear();
        })?;
        let (vote, prev, is_heartbeat, began) = (rpc.vote, rpc.prev_log_id, rpc.entries.is_empty(), Instant::now());
        let asked = rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id);
        // Until openraft has found the end of the peer's log, its heartbeats name an earlier entry than its appends. They
        // would wait behind a pending append anyway, and must not replace it: a slow one would be sent for ever.
        let is_ahead = |sent: &Sent| sent.vote == vote && prev < sent.prev && sent.prev < sent.last;
        if is_heartbeat && self.sent.as_ref().is_some_and(is_ahead) {
            return Err(self.failed(RPCTypes::AppendEntries, Duration::ZERO, &CallError::Timeout));
        }
        if self.replicating != Some(vote) {
            self.pipeline.clear();
            self.replicating = (!is_heartbeat).then_some(vote);
        }
        let only_commit = self.replicating.is_some() && self.sent.is_none() && self.pipeline.has_sent(prev, asked);
        if only_commit && let Some(commit) = rpc.leader_commit.filter(|commit| Some(*commit) >= asked) {
            // If the fsync takes longer or fails, an older commit index is sent.
            let _ = timeout(OWN_SYNC_WAIT, self.network.durability.settled(commit.index)).await;
        }
        let committed = self.network.durability.clamp(rpc.leader_commit);
        rpc.leader_commit = committed;
        let (peer, log) = (self.peer(), Arc::clone(&self.network.log));
        let route = Route { peer: &peer, log: &log, vote, committed, deadline: self.network.append_deadline };
        if only_commit {
            self.pipeline.announce(&route, &mut self.pace, prev, is_heartbeat).await;
        } else if !is_heartbeat {
            self.pace.record_entry(Instant::now());
        }
        if self.sent.is_none()
            && let Some(confirmed) = self.pipeline.confirm(&route, prev, is_heartbeat).await
        {
            count(&self.network.counters.pipelined);
            self.acknowledge(vote, asked.min(Some(confirmed)), committed, began);
            return Ok(translate_response(AppendEntriesResponse::Success, Some(confirmed), asked));
        }
        let failed = |peer: &Self, error| peer.failed(RPCTypes::AppendEntries, peer.network.append_deadline, &error);
        let sent = match self.sent.take() {
            Some(sent) if sent.is_valid_for(&rpc) => sent,
            _ => {
                self.pipeline.clear();
                self.pipeline.record_announced(committed, asked);
                self.send(rpc, asked).await.map_err(|error| failed(self, error))?
            }
        };
        // It is kept when this future is dropped.
        let sent = self.sent.insert(sent);
        let (last, acknowledged) = (sent.last, sent.acknowledged);
        let pipelines = self.replicating.is_some() && peer.distance().is_some();
        let answer = tokio::select! {
            biased;
            answer = sent.pending.response() => answer,
            never = self.pipeline.fill(&route, last), if pipelines => match never {},
        };
        self.sent = None;
        if !matches!(answer, Ok(Response::AppendEntries(Ok(AppendEntriesResponse::Success)))) {
            self.pipeline.clear();
        } else if last > asked {
            // A heartbeat has received the response to an append, which must not be sent again.
            self.pipeline.record_confirmed(last);
        }
        let answer = answer.map_err(|error| failed(self, error))?;
        let answer = match answer {
            Response::AppendEntries(answer) => Some(answer),
            Response::Unavailable(reason) => return Err(unavailable(&reason)),
            _ => None,
        };
        let answer = translate_response(Self::answer(answer)?, last, asked);
        self.skipping.record_response();
        match answer {
            AppendEntriesResponse::Success => self.acknowledge(vote, asked, committed, began),
            AppendEntriesResponse::PartialSuccess(part) => self.acknowledge(vote, part, committed, began),
            AppendEntriesResponse::Conflict if prev <= acknowledged => {
                self.refill(vote);
                return Err(unavailable("the peer has lost entries that it acknowledged"));
            }
            AppendEntriesResponse::Conflict => self.acknowledge(vote, None, None, began),
            AppendEntriesResponse::HigherVote(other) => self.yield_to(vote, other).await?,
        }
        Ok(answer)
    }
}

impl RaftNetwork<TypeConfig> for RaftPeer {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failure<RaftError<u64>>> {
        match self.skip_known_entries(&rpc).await? {
            Some(answer) => Ok(answer),
            None => self.append(rpc).await,
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        // openraft has given up that append, and heartbeats must not yield to it any more.
        self.sent = None;
        let peer = self.peer();
        let sender = SnapshotSender { network: &self.network, target: self.target, peer: &peer, vote };
        let last = snapshot.meta.last_log_id;
        let sent = tokio::select! {
            sent = sender.send(snapshot) => sent,
            closed = cancel => return Err(closed.into()),
        };
        let answer = sent.map_err(|reason| unreachable(&reason))?;
        if answer == vote {
            self.acknowledge(vote, last, last, Instant::now());
        }
        self.yield_to(vote, answer).await?;
        Ok(SnapshotResponse::new(answer))
    }

    /// openraft calls it only from its own [`Self::full_snapshot`].
    async fn install_snapshot(
        &mut self,
        _: InstallSnapshotRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failure<RaftError<u64, InstallSnapshotError>>> {
        Err(unavailable("snapshots are sent as a whole"))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, Failure<RaftError<u64>>> {
        self.check(rpc.vote)?;
        let answer = self.call(RPCTypes::Vote, Request::Vote(rpc), &option).await?;
        let answer = Self::answer(if let Response::Vote(answer) = answer { Some(answer) } else { None })?;
        if answer.vote_granted {
            let mark = Mark { term: answer.vote.leader_id().get_term(), committed: None };
            self.network.monitor.record_progress(self.target, mark);
        }
        Ok(answer)
    }

    /// A peer that is not connected costs nothing to try, and must be found at once when it is back. One that refuses is
    /// sent its entries each time.
    fn backoff(&self) -> Backoff {
        let (peer, shortest, mut refusals) = (Arc::downgrade(&self.peer()), self.network.heartbeat, 0_u32);
        Backoff::new(std::iter::repeat_with(move || {
            let is_connected = peer.upgrade().is_some_and(|peer| peer.connected_since().is_some());
            refusals = if is_connected { refusals.saturating_add(1) } else { 0 };
            shortest * (1 << (refusals / 4).min(BACKOFF_DOUBLINGS))
        }))
    }
}

#[cfg(test)]
mod tests {
    use AppendEntriesResponse::{Conflict, PartialSuccess, Success};

    use super::*;

    #[test]
    fn late_append_response_acknowledges_only_the_entries_that_were_sent() {
        let at = |index| Some(LogId::new(CommittedLeaderId::new(3, 1), index));
        assert_eq!(translate_response(Success, at(7), at(7)), Success);
        assert_eq!(translate_response(Success, at(7), at(9)), PartialSuccess(at(7)), "the rest has still to be sent");
        assert_eq!(translate_response(Success, at(7), at(5)), Success, "openraft asked for less meanwhile");
        assert_eq!(translate_response(PartialSuccess(at(6)), at(7), at(9)), PartialSuccess(at(6)));
        assert_eq!(translate_response(PartialSuccess(at(6)), at(7), at(5)), Success);
        assert_eq!(translate_response(Conflict, at(7), at(9)), Conflict);
    }
}
