//! The election after the leader's process has ended, which waits for no timeout.
//!
//! Each master decides by its own [connections](crate::network::exits), so a quorum must have seen the exit. Only
//! availability depends on this: no read relies on the leader's lease.

use std::time::Duration;

use openraft::CommittedLeaderId;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use tracing::debug;

use crate::consensus::Inner;
use crate::types::{LogId, NO_MASTER};

/// An index that no log reaches.
const BEYOND_ANY_LOG: u64 = u64::MAX / 2;

impl Inner {
    /// Whether the leader's process has ended, and its lease has not. After the lease, the election timer takes over.
    pub fn leader_has_exited(&self) -> bool {
        let leader = self.raft.metrics().borrow().current_leader;
        leader.is_some_and(|leader| self.peers.exits().has_exited(leader))
            && self.contact.last_message().elapsed() < self.timers.election_max
    }

    /// The pause after a pre-vote that the others have denied, perhaps because they have not seen the exit yet.
    pub fn pause_after_exit(&self) -> Duration {
        base::random::jitter(self.timers.heartbeat / 10..self.timers.heartbeat / 4)
    }

    /// Leaves the election to a candidate that has got this master's pre-vote. All masters see an exit at the same time, so
    /// their elections would often tie.
    pub fn defer_to_candidate(&self) {
        if self.leader_has_exited() {
            self.contact.abstain(self.timers.election_min);
        }
    }

    /// Ends the lease of a leader that has exited, during which openraft would reject this request.
    ///
    /// openraft 0.9 has no call for that. But it stores the newer vote of any append, and leaves the log alone if the append
    /// follows an entry beyond its end. That grants nothing: openraft still compares the logs when it answers the request.
    pub async fn end_lease_for(&self, request: &VoteRequest<u64>) {
        if !self.leader_has_exited() || request.last_log_id < self.last_log_id() {
            return;
        }
        let missing =
            LogId::new(CommittedLeaderId::new(request.vote.leader_id().get_term(), NO_MASTER), BEYOND_ANY_LOG);
        let append = AppendEntriesRequest {
            vote: request.vote,
            prev_log_id: Some(missing),
            entries: Vec::new(),
            leader_commit: None,
        };
        if let Err(error) = self.raft.append_entries(append).await {
            debug!(%error, "openraft has stopped");
        }
    }
}
