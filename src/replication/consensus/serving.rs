//! Which masters have the cluster's state, and so may serve clients. One that has just joined has none, or an early part.

use std::sync::atomic::Ordering;

use state::damage::Stage;

use crate::{Consensus, MemberStatus};

impl Consensus {
    /// Whether this master has founded the cluster, or has applied the log up to its own join.
    pub fn has_state(&self) -> bool {
        let inner = self.inner();
        if inner.has_state.load(Ordering::Relaxed) {
            return true;
        }
        let applied = *inner.applied.borrow();
        let has_state = self.has_joined_by(applied);
        inner.has_state.fetch_or(has_state, Ordering::Relaxed);
        has_state
    }

    /// Waits until this master [has the state](Self::has_state).
    pub async fn state_received(&self) {
        if !self.has_state() {
            self.applied_until(|index| self.has_joined_by(*index)).await;
        }
    }

    /// The applied membership is published before the state, and the `applied` index after it.
    fn has_joined_by(&self, applied: u64) -> bool {
        let members = self.inner().applied_membership.borrow();
        members.membership().get_node(&self.inner().id).is_some()
            && members.log_id().is_none_or(|entry| entry.index <= applied)
    }

    /// As the leader: the API URLs of the members that have the state.
    pub fn serving_api_urls(&self) -> Vec<String> {
        let last_change = self.inner().applied_membership.borrow().log_id().map_or(0, |entry| entry.index);
        let members = self.status().members.into_iter();
        members.filter(|member| can_serve(member, last_change)).map(|member| member.api).collect()
    }
}

/// A voter had caught up when it was promoted. A learner needs the entry of the `last_change` of the members.
fn can_serve(member: &MemberStatus, last_change: u64) -> bool {
    let has_caught_up = member.voter || member.matched >= Some(last_change.max(1));
    has_caught_up && member.damage.as_ref().is_none_or(|damage| damage.stage == Stage::Serving)
}
