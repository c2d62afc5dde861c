//! openraft's network: its requests over the connections between masters.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt};
use openraft::RaftNetworkFactory;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio::time::Instant;

use super::append_stream::{self, Outcome};
use super::followers::Followers;
use super::message::{Request, Response};
use super::peer::{Peer, Peers};
use super::snapshot_sender::SnapshotSender;
use crate::Member;
use crate::counters::Counters;
use crate::integrity::Findings;
use crate::raft_storage::durability::Durability;
use crate::raft_storage::snapshot_file::SnapshotFile;
use crate::raft_storage::snapshot_policy::Policy;
use crate::rollback::{Mark, Monitor};
use crate::types::{LogId, Snapshot, TypeConfig, Vote};

/// The delay before a peer that refuses appends is tried again doubles at most so often.
const BACKOFF_DOUBLINGS: u32 = 3;

pub(super) type Failure = RPCError<TypeConfig>;

/// Gives openraft its connections.
#[derive(Clone)]
pub struct Network {
    pub peers: Arc<Peers>,
    pub durability: Arc<Durability>,
    pub snapshots: Arc<Policy>,
    pub counters: Arc<Counters>,
    /// Interval between heartbeats, and the delay before an unreachable peer is tried again.
    pub heartbeat: Duration,
    pub snapshot_chunk_bytes: Arc<AtomicU64>,
    /// Deadline for the response to an append.
    pub append_deadline: Duration,
    pub monitor: Arc<Monitor>,
    pub findings: Arc<Findings>,
    pub followers: Arc<Followers>,
}

/// The connection to one peer, as openraft uses it.
pub struct RaftPeer {
    pub(super) network: Network,
    pub(super) target: u64,
    /// Its address when openraft asked for this connection.
    address: String,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = RaftPeer;

    /// Does not wait for the connection, because the core of openraft waits for this.
    async fn new_client(&mut self, target: u64, node: &Member) -> RaftPeer {
        self.peers.get(target, &node.peer);
        self.client(target, node)
    }
}

/// The error for a peer that openraft must not count, and tries again later.
pub(super) fn unavailable(reason: impl ToString) -> Failure {
    RPCError::Unreachable(Unreachable::from_string(reason.to_string()))
}

impl Network {
    /// The connection to a member.
    pub fn client(&self, target: u64, member: &Member) -> RaftPeer {
        RaftPeer { network: self.clone(), target, address: member.peer.clone() }
    }

    /// Checks that a message with this vote may be sent to a peer (see `rollback`).
    pub fn check(&self, target: u64, vote: Vote) -> Result<(), &'static str> {
        // The peer would take each message for a sign of a leader, and vote for no other.
        if self.followers.is_given_up(vote) {
            return Err("this master has stepped down");
        }
        let may_send = !self.monitor.is_cut_off(target) && self.monitor.may_lead(vote.leader_id.term);
        if may_send { Ok(()) } else { Err("the peer has diverged, or this master was rolled back") }
    }
}

impl RaftPeer {
    /// Looked up for each request. openraft keeps the idle tasks of a former leader, and a [`Peer`] that they held would go on
    /// dialing a master that has moved or was removed.
    pub(super) fn peer(&self) -> Arc<Peer> {
        let peers = &self.network.peers;
        peers.known(self.target).unwrap_or_else(|| peers.get(self.target, &self.address))
    }

    /// Records that the peer has all entries up to `last`, of which those up to `committed` are committed.
    pub(super) fn acknowledge(&self, vote: Vote, last: Option<LogId>, committed: Option<LogId>, asked: Instant) {
        self.network.followers.acknowledge(self.target, vote, last, asked);
        let mark = Mark { term: vote.leader_id.term, committed: last.min(committed) };
        self.network.monitor.record_progress(self.target, mark);
    }
}

impl NetStreamAppend<TypeConfig> for RaftPeer {
    fn stream_append<'s, S>(
        &'s mut self,
        appends: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Outcome>, Failure>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        // Attempts for a peer that is down must not read the log.
        let outcomes = match self.peer().connected_since() {
            Some(_) => Ok(append_stream::run(self, appends).boxed()),
            None => Err(unavailable("the peer is not connected")),
        };
        Box::pin(std::future::ready(outcomes))
    }
}

impl NetSnapshot<TypeConfig> for RaftPeer {
    type SnapshotData = SnapshotFile;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let peer = self.peer();
        let sender = SnapshotSender { network: &self.network, target: self.target, peer: &peer, vote };
        let last = snapshot.meta.last_log_id;
        let sent = tokio::select! {
            sent = sender.send(snapshot) => sent,
            closed = cancel => return Err(closed.into()),
        };
        let answer = sent.map_err(Unreachable::<TypeConfig>::from_string)?;
        if answer == vote {
            self.acknowledge(vote, last, last, Instant::now());
        }
        Ok(SnapshotResponse::new(answer))
    }
}

impl NetVote<TypeConfig> for RaftPeer {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failure> {
        self.network.check(self.target, rpc.vote).map_err(unavailable)?;
        let answer = self.peer().call(&Request::Vote(rpc), Instant::now() + option.hard_ttl()).await;
        let answer = match answer.map_err(unavailable)? {
            Response::Vote(answer) => answer.map_err(unavailable)?,
            Response::Unavailable(reason) => return Err(unavailable(reason)),
            _ => return Err(unavailable("mismatched response")),
        };
        if answer.vote_granted {
            let mark = Mark { term: answer.vote.leader_id.term, committed: None };
            self.network.monitor.record_progress(self.target, mark);
        }
        Ok(answer)
    }
}

impl NetTransferLeader<TypeConfig> for RaftPeer {
    /// Never called: see `transfer`.
    async fn transfer_leader(
        &mut self,
        _: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Failure> {
        Err(unavailable("no release knows this request"))
    }
}

impl NetBackoff<TypeConfig> for RaftPeer {
    /// A peer that is not connected costs nothing to try, and must be found at once when it is back. One that refuses is
    /// sent its entries each time.
    fn backoff(&self) -> Option<Backoff> {
        let (peer, shortest, mut refusals) = (Arc::downgrade(&self.peer()), self.network.heartbeat, 0_u32);
        Some(Backoff::new(std::iter::repeat_with(move || {
            let is_connected = peer.upgrade().is_some_and(|peer| peer.connected_since().is_some());
            refusals = if is_connected { refusals.saturating_add(1) } else { 0 };
            shortest * (1 << (refusals / 4).min(BACKOFF_DOUBLINGS))
        })))
    }
}
