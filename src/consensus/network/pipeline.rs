//! Pipelined appends to a distant follower.
//!
//! openraft sends a follower one append at a time, so a new entry would wait for the round trip of the previous one.
//! While a response is pending, the pipeline sends newer entries of the leader's own term ahead, one in each append.
//! When openraft asks to send them, their responses are used. Only a success counts: after any other outcome the
//! pipeline is emptied, and openraft's own append is sent.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::time::Instant;

use super::message::{Request, Response};
use super::peer::{Peer, PendingResponse};
use crate::raft_storage::log_store::{Appended, weight};
use crate::types::{LogId, Vote};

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
    /// The newest entry that the follower confirmed in response to one of them.
    confirmed: Option<LogId>,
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

    /// An entry after `prev` that the follower has confirmed, if one was sent ahead. A heartbeat needs a new response;
    /// an append with entries may use an earlier one. Cancel safe.
    pub async fn confirm(&mut self, route: &Route<'_>, prev: Option<LogId>, is_heartbeat: bool) -> Option<LogId> {
        if self.confirmed > prev && !is_heartbeat {
            return self.confirmed.take();
        }
        self.ahead.retain(|ahead| Some(ahead.entry) > prev);
        loop {
            let (newest, has_room) = (self.ahead.back()?.entry, self.has_room());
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
                sent = send_next(route, newest), if has_room => self.ahead.push_back(sent),
            }
        }
    }

    /// Sends the entries after `last` as they are appended to the log. Never returns; cancel safe.
    pub async fn fill(&mut self, route: &Route<'_>, last: Option<LogId>) -> Infallible {
        while self.has_room()
            && let Some(newest) = self.ahead.back().map(|ahead| ahead.entry).or(last)
        {
            let sent = send_next(route, newest).await;
            self.ahead.push_back(sent);
        }
        std::future::pending().await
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
    if let Some(entry) = entry.filter(|entry| prev.leader_id.term == term && entry.log_id.leader_id.term == term) {
        let (id, bytes) = (entry.log_id, weight(&entry));
        let append = AppendEntriesRequest {
            vote: route.vote,
            prev_log_id: Some(prev),
            entries: vec![entry],
            leader_commit: route.committed,
        };
        if let Ok(pending) = route.peer.send(&Request::AppendEntries(append), Instant::now() + route.deadline).await {
            return Ahead { entry: id, bytes, pending };
        }
    }
    std::future::pending().await
}
