//! openraft's stream of appends to one follower, over requests and responses that every release knows.
//!
//! openraft follows each commit with an append without entries. That one is not passed on: the next entry carries its
//! commit index, or else a message whose response nobody waits for (see `pace`). Responses are cumulative, so openraft
//! misses none. At the start of a stream an empty append is sent, because it may be a heartbeat.

use std::collections::VecDeque;
use std::future::pending;
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, ConflictHint};
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::link::{CallError, PendingResponse};
use super::match_search;
use super::message::{Request, Response};
use super::pace::{HOLD, Pace};
use super::raft::{Failure, RaftPeer, unavailable};
use crate::counters::count;
use crate::formats::AppendResponse;
use crate::raft_storage::durability::Durability;
use crate::raft_storage::log_store::weight;
use crate::types::{LogId, TypeConfig, Vote};

/// The round trip from which on pipelining pays. Below it, more and smaller appends only cost more CPU.
pub const DISTANT: Duration = Duration::from_millis(2);
/// Most appends in flight to a distant follower. A close one gets one at a time.
pub const DEPTH_MAX: usize = 16;
/// No further append is sent while this many bytes are in flight, because heartbeats share the connection.
const BYTES_MAX: usize = 1 << 20;

type Append = AppendEntriesRequest<TypeConfig>;
pub type Outcome = Result<AppendResult<TypeConfig>, Failure>;

/// Sends `appends` and yields their outcomes in order, up to the first that is no success.
pub fn run<'a>(
    follower: &'a RaftPeer,
    appends: impl Stream<Item = Append> + Send + Unpin + 'a,
) -> impl Stream<Item = Outcome> + Send + 'a {
    futures::stream::unfold((Session::new(follower), appends), |(mut session, mut appends)| async move {
        let outcome = session.next(&mut appends).await.transpose()?;
        if !matches!(outcome, Ok(Ok(_))) {
            session.close();
        }
        Some((outcome, (session, appends)))
    })
}

/// Asks whether the follower accepts `vote` and has the entry `prev`. openraft does not learn the outcome.
pub async fn probe(follower: &RaftPeer, vote: Vote, prev: Option<LogId>) -> Outcome {
    let mut session = Session::new(follower);
    let mut sent = session.send(Append { vote, prev_log_id: prev, entries: Vec::new(), leader_commit: None }).await?;
    let response = sent.pending.response().await;
    session.receive(&sent, response)
}

/// Makes openraft continue after `found`.
fn continue_after(found: Option<LogId>) -> ConflictHint<TypeConfig> {
    ConflictHint::new(Vec::from_iter(found))
}

struct Session<'a> {
    follower: &'a RaftPeer,
    /// More appends may follow.
    is_open: bool,
    depth: usize,
    /// Oldest first.
    in_flight: VecDeque<Sent>,
    /// `None` before the first append.
    commit: Option<Commit>,
    pace: Pace,
}

/// An append whose response is pending.
struct Sent {
    vote: Vote,
    prev: Option<LogId>,
    last: Option<LogId>,
    committed: Option<LogId>,
    /// The last entry that the follower had acknowledged when the append was sent.
    acknowledged: Option<LogId>,
    bytes: usize,
    at: Instant,
    pending: PendingResponse,
}

/// What the follower has been told of the commit index.
struct Commit {
    vote: Vote,
    /// The last entry that was sent.
    last: Option<LogId>,
    /// The commit index of openraft.
    known: Option<LogId>,
    announced: Option<LogId>,
    /// Since when `known` could be announced.
    since: Option<Instant>,
}

impl Commit {
    /// Waits until the commit index needs an append of its own; returns since when it has waited, and that append.
    /// Cancel safe.
    async fn due(commit: Option<&mut Self>, durability: &Durability, is_streaming: bool) -> (Instant, Append) {
        let Some(commit) = commit else { return pending().await };
        let Some(known) = commit.known.filter(|known| Some(*known).min(commit.last) > commit.announced) else {
            return pending().await;
        };
        if durability.settled(known.index).await.is_err() {
            return pending().await;
        }
        let since = *commit.since.get_or_insert_with(Instant::now);
        if is_streaming && commit.known >= commit.last {
            sleep_until(since + HOLD).await;
        }
        (
            since,
            Append { vote: commit.vote, prev_log_id: commit.last, entries: Vec::new(), leader_commit: commit.known },
        )
    }
}

/// The commit index of an append, if it names an entry of the leader's own term. After the rollback of a majority,
/// this log may lack an earlier one.
fn own_commit(append: &Append) -> Option<LogId> {
    append.leader_commit.filter(|commit| commit.leader_id.term == append.vote.leader_id.term)
}

/// The oldest append with its response; `None` if there is none. Cancel safe.
async fn oldest(in_flight: &mut VecDeque<Sent>) -> Option<(Sent, Result<Response, CallError>)> {
    let response = in_flight.front_mut()?.pending.response().await;
    Some((in_flight.pop_front()?, response))
}

impl<'a> Session<'a> {
    fn new(follower: &'a RaftPeer) -> Self {
        Self { follower, is_open: true, depth: 1, in_flight: VecDeque::new(), commit: None, pace: Pace::default() }
    }

    async fn next(
        &mut self,
        appends: &mut (impl Stream<Item = Append> + Unpin),
    ) -> Result<Option<AppendResult<TypeConfig>>, Failure> {
        let durability = &*self.follower.network.durability;
        while self.is_open || !self.in_flight.is_empty() {
            let bytes: usize = self.in_flight.iter().map(|sent| sent.bytes).sum();
            let may_send = self.is_open && self.in_flight.len() < self.depth && bytes < BYTES_MAX;
            tokio::select! {
                biased;
                Some((sent, response)) = oldest(&mut self.in_flight) => {
                    let mut result = self.receive(&sent, response)?;
                    // openraft ignores the hint of a heartbeat.
                    if let Err(AppendError::Conflict { log_id, hint }) = &mut result && sent.last > sent.prev {
                        let found = match_search::find(self.follower, sent.vote, log_id.index.saturating_sub(1)).await;
                        *hint = found.ok().map(continue_after);
                    }
                    return Ok(Some(result));
                }
                append = appends.next(), if may_send => match append {
                    Some(append) => match self.known_result(&append).await? {
                        Some(result) => return Ok(Some(result)),
                        None => self.take(append).await?,
                    },
                    None => self.is_open = false,
                },
                (since, append) = Commit::due(self.commit.as_mut(), durability, self.pace.is_streaming()), if may_send => {
                    self.pace.record_idle(since);
                    // If it is lost, the next heartbeat carries the commit index.
                    self.send(append).await?;
                }
            }
        }
        Ok(None)
    }

    fn close(&mut self) {
        self.is_open = false;
        self.in_flight.clear();
    }

    /// The result of one of openraft's guesses at the end of the follower's log, if its entries need not be sent.
    async fn known_result(&self, append: &Append) -> Result<Option<AppendResult<TypeConfig>>, Failure> {
        let (network, id, last) = (&self.follower.network, self.follower.target, append.last_log_id());
        if self.commit.is_some() || append.entries.is_empty() {
            return Ok(None);
        }
        network.check(id, append.vote).map_err(unavailable)?;
        let mut found = network.followers.get(id, append.vote).acknowledged;
        if let Some(committed) = append.leader_commit.filter(|committed| found.is_none() && Some(*committed) > last) {
            found = match_search::find(self.follower, append.vote, committed.index).await?;
            if let Some(log_id) = append.prev_log_id.filter(|prev| Some(*prev) > found) {
                return Ok(Some(Err(AppendError::Conflict { log_id, hint: Some(continue_after(found)) })));
            }
        }
        Ok((last <= found).then_some(Ok(last)))
    }

    async fn take(&mut self, append: Append) -> Result<(), Failure> {
        if let Some(commit) = self.commit.as_mut().filter(|_| append.entries.is_empty()) {
            commit.known = own_commit(&append);
            return Ok(());
        }
        // openraft purges nothing while a stream is behind the purge, and sends a snapshot only after the stream has failed.
        let purge_upto = self.follower.network.snapshots.purge_upto();
        if self.commit.is_some() && append.prev_log_id.is_some_and(|prev| prev.index < purge_upto) {
            return Err(unavailable("the peer lacks entries that are about to be purged"));
        }
        let sent = self.send(append).await?;
        self.pace.record_entry(sent.at);
        if !self.in_flight.is_empty() {
            count(&self.follower.network.counters.pipelined);
        }
        self.in_flight.push_back(sent);
        Ok(())
    }

    async fn send(&mut self, mut append: Append) -> Result<Sent, Failure> {
        let (network, id, peer) = (&self.follower.network, self.follower.target, self.follower.peer());
        let (vote, prev, last, at) = (append.vote, append.prev_log_id, append.last_log_id(), Instant::now());
        network.check(id, vote).map_err(unavailable)?;
        let follower = network.followers.get(id, vote);
        // A follower that has lost entries must not take itself for caught up before it has them again. The loss
        // may still be unknown here, and a heartbeat may name an earlier entry than the last acknowledged one.
        let known = own_commit(&append).filter(|_| last >= follower.lost.max(follower.acknowledged));
        let committed = network.durability.clamp(known);
        append.leader_commit = committed;
        let bytes = append.entries.iter().map(weight).sum();
        let pending =
            peer.send(&Request::AppendEntries(append), at + network.append_deadline).await.map_err(unavailable)?;
        self.commit = Some(Commit { vote, last, known, announced: committed.min(last), since: None });
        // Releases before 0.3.0, which added `usage`, do not handle requests in order.
        let is_ordered = || peer.features().is_some_and(|features| features.usage);
        self.depth = if peer.distance().is_some() && is_ordered() { DEPTH_MAX } else { 1 };
        Ok(Sent { vote, prev, last, committed, acknowledged: follower.acknowledged, bytes, at, pending })
    }

    fn receive(&mut self, sent: &Sent, response: Result<Response, CallError>) -> Outcome {
        let response = match response.map_err(unavailable)? {
            Response::AppendEntries(response) => response.map_err(unavailable)?,
            Response::Unavailable(reason) => return Err(unavailable(reason)),
            _ => return Err(unavailable("mismatched response")),
        };
        let (network, id) = (&self.follower.network, self.follower.target);
        // The next heartbeat is sent only now. If a slow response counted from its request, the quorum lease would have
        // to last for two of them.
        let contact = sent.at + sent.at.elapsed().saturating_sub(network.append_deadline / 3);
        let last = match response {
            AppendResponse::Success => sent.last,
            AppendResponse::PartialSuccess(part) => {
                self.close();
                part
            }
            AppendResponse::Conflict => {
                let log_id = sent.prev.ok_or_else(|| unavailable("a conflict before the first entry"))?;
                if sent.prev <= sent.acknowledged
                    && let Some(lost) = network.followers.record_loss(id, sent.vote)
                {
                    warn!(
                        peer = id,
                        entry = lost.index,
                        "a follower has lost entries that it acknowledged, sending them again"
                    );
                    count(&network.counters.refills);
                }
                self.follower.acknowledge(sent.vote, None, None, contact);
                return Ok(Err(AppendError::Conflict { log_id, hint: None }));
            }
            AppendResponse::HigherVote(vote) => return Ok(Err(AppendError::HigherVote(vote))),
        };
        self.follower.acknowledge(sent.vote, last, sent.committed, contact);
        Ok(Ok(last))
    }
}
