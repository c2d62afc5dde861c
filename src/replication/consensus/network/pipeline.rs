//! Pipelined appends to a follower.
//!
//! openraft sends a follower one append at a time, so a new entry would wait for the round trip of the previous one.
//! While a distant follower's response is pending, newer entries of the leader's term are sent ahead, one per append.
//! When openraft asks to send them, their responses are used. Only a success counts: after any other outcome the
//! pipeline is emptied, and openraft's own append is sent.
//!
//! An append that is answered this way is never sent, so its commit index is announced separately. In a stream of writes
//! the next entry is sent ahead to carry it, also to a follower that is close (see `pace`).
//!
//! A follower is distant from a round trip of 2 ms on. Pipelining to close ones only makes batches smaller: three
//! masters and 16 clients on two cores reached 609 to 741 creates per second with three entries in flight, and 825 to
//! 890 with one.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::time::{Instant, timeout_at};

use super::link::{CallError, PendingResponse};
use super::message::{Request, Response};
use super::pace::{HOLD, Pace};
use super::peer::Peer;
use crate::raft_storage::log_store::{Appended, weight};
use crate::types::{Entry, LogId, Vote};

/// The round trip from which on pipelining pays. Below it, more and smaller entries only cost more CPU.
pub const DISTANT: Duration = Duration::from_millis(2);
/// Most entries in flight.
pub const DEPTH_MAX: usize = 16;
/// No further entry is sent ahead while this many bytes are in flight, because heartbeats share the connection.
const BYTES_MAX: usize = 1 << 20;

/// The appends that were sent ahead to one follower, under one vote.
#[derive(Default)]
pub struct Pipeline {
    /// Oldest first, without a gap.
    ahead: VecDeque<Ahead>,
    /// The newest entry that the follower confirmed in response to one of them, or to an abandoned append.
    confirmed: Option<LogId>,
    /// The newest entry that the follower was told is committed, among those that it was sent.
    announced: Option<LogId>,
}

struct Ahead {
    entry: LogId,
    bytes: usize,
    pending: PendingResponse,
}

/// Where and how appends are sent.
pub struct Route<'a> {
    pub peer: &'a Peer,
    pub log: &'a Appended,
    pub vote: Vote,
    /// The commit index that the follower may be told.
    pub committed: Option<LogId>,
    pub deadline: Duration,
}

impl Pipeline {
    /// Forgets all appends in flight.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Whether all entries up to `last` were sent, if the follower has those up to `prev`. True for a heartbeat.
    pub fn has_sent(&self, prev: Option<LogId>, last: Option<LogId>) -> bool {
        last <= self.newest(prev)
    }

    /// Records that the follower has confirmed more entries than openraft has asked about.
    pub fn record_confirmed(&mut self, last: Option<LogId>) {
        self.confirmed = self.confirmed.max(last);
    }

    /// Records that an append which ends with `last` carries a commit index.
    pub fn record_announced(&mut self, committed: Option<LogId>, last: Option<LogId>) {
        self.announced = self.announced.max(committed.min(last));
    }

    /// Tells the follower a new commit index, for an append after `prev` whose entries [were sent](Self::has_sent).
    /// Cancel safe.
    pub async fn announce(&mut self, route: &Route<'_>, pace: &mut Pace, prev: Option<LogId>, is_heartbeat: bool) {
        let Some(newest) = self.newest(prev) else { return };
        if route.committed.min(Some(newest)) <= self.announced {
            return;
        }
        // Otherwise the quorum may need this follower's response, which must not wait.
        if route.committed >= Some(newest) {
            let due = Instant::now();
            if pace.is_streaming()
                && self.has_room()
                && let Ok(sent) = timeout_at(due + HOLD, send_next(route, newest)).await
            {
                self.push(route, sent);
                return;
            }
            pace.record_idle(due);
        }
        // Such a heartbeat is sent itself.
        if is_heartbeat && self.ahead.iter().all(|ahead| Some(ahead.entry) <= prev) {
            return;
        }
        // Its response is not needed. After a failure the next heartbeat carries the commit index.
        if send(route, newest, Vec::new()).await.is_ok() {
            self.record_announced(route.committed, Some(newest));
        }
    }

    /// An entry after `prev` that the follower has confirmed, if one was sent ahead. A heartbeat needs a new response;
    /// an append with entries may use an earlier one. Cancel safe.
    pub async fn confirm(&mut self, route: &Route<'_>, prev: Option<LogId>, is_heartbeat: bool) -> Option<LogId> {
        if self.confirmed > prev && !is_heartbeat {
            return self.confirmed.take();
        }
        self.ahead.retain(|ahead| Some(ahead.entry) > prev);
        loop {
            // A follower that is close catches up with fewer fsyncs through openraft's appends.
            let (newest, sends_ahead) = (self.ahead.back()?.entry, self.has_room() && route.peer.distance().is_some());
            let oldest = self.ahead.front_mut()?;
            tokio::select! {
                biased;
                response = oldest.pending.response() => {
                    if matches!(response, Ok(Response::AppendEntries(Ok(AppendEntriesResponse::Success)))) {
                        self.confirmed = self.ahead.pop_front().map(|ahead| ahead.entry);
                    } else {
                        self.clear();
                    }
                    return self.confirmed;
                }
                sent = send_next(route, newest), if sends_ahead => self.push(route, sent),
            }
        }
    }

    /// Sends the entries after `last` as they are appended to the log. Never returns; cancel safe.
    pub async fn fill(&mut self, route: &Route<'_>, last: Option<LogId>) -> Infallible {
        while self.has_room()
            && let Some(newest) = self.ahead.back().map(|ahead| ahead.entry).or(last)
        {
            let sent = send_next(route, newest).await;
            self.push(route, sent);
        }
        std::future::pending().await
    }

    fn push(&mut self, route: &Route<'_>, sent: Ahead) {
        self.record_announced(route.committed, Some(sent.entry));
        self.ahead.push_back(sent);
    }

    /// The newest entry that was sent, if the follower has those up to `prev`.
    fn newest(&self, prev: Option<LogId>) -> Option<LogId> {
        self.ahead.back().map(|ahead| ahead.entry).max(self.confirmed).max(prev)
    }

    fn has_room(&self) -> bool {
        self.ahead.len() < DEPTH_MAX && self.ahead.iter().map(|ahead| ahead.bytes).sum::<usize>() < BYTES_MAX
    }
}

/// Sends the entry after `prev` as soon as there is one. Never returns if it should not be sent ahead.
async fn send_next(route: &Route<'_>, prev: LogId) -> Ahead {
    let term = route.vote.leader_id().get_term();
    // A follower that is far behind catches up faster with openraft's large appends.
    let entry = route.log.next_after(prev.index, DEPTH_MAX).await;
    // An entry of another term may be a newer leader's, which must not be sent under this vote.
    let entry = entry.filter(|entry| prev.leader_id.term == term && entry.log_id.leader_id.term == term);
    // A master must not get the entry that removes it (see `membership`), and only openraft knows whom to send it.
    if let Some(entry) = entry.filter(|entry| !matches!(entry.payload, EntryPayload::Membership(_))) {
        let (id, bytes) = (entry.log_id, weight(&entry));
        if let Ok(pending) = send(route, prev, vec![entry]).await {
            return Ahead { entry: id, bytes, pending };
        }
    }
    std::future::pending().await
}

async fn send(route: &Route<'_>, prev: LogId, entries: Vec<Entry>) -> Result<PendingResponse, CallError> {
    let append =
        AppendEntriesRequest { vote: route.vote, prev_log_id: Some(prev), entries, leader_commit: route.committed };
    route.peer.send(&Request::AppendEntries(append), Instant::now() + route.deadline).await
}
