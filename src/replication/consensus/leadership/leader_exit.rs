//! The election after the leader's process has ended, which waits for no timeout.
//!
//! Each master decides by its own [connections](crate::network::exits), so a quorum must have seen the exit. Only
//! availability depends on this: no read relies on the leader's lease.

use std::time::Duration;

use openraft::rt::WatchReceiver;

use crate::consensus::Inner;

impl Inner {
    /// Whether the leader's process has ended, and its lease has not. After the lease, the election timer takes over.
    pub fn leader_has_exited(&self) -> bool {
        let leader = self.raft.metrics().borrow_watched().current_leader;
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
}
