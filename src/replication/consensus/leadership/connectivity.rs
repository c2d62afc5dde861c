//! Moves the leadership to a master that is connected to more voters.
//!
//! Raft keeps a leader for as long as it reaches a quorum. But followers send it their reads and writes on connections of
//! their own. So a leader whose listener is unreachable, or that is cut off from one follower, leaves healthy masters
//! unable to serve. While a leader lacks a connection to some voter, it asks the others which ones they have.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, warn};

use crate::consensus::Inner;
use crate::leadership::{Tenure, transfer};
use crate::membership::LAG_MAX;
use crate::network::{Request, Response};

/// Interval between two comparisons.
const COMPARE_EVERY: Duration = Duration::from_millis(500);
/// Comparisons in a row that a master must win: a restart or a new connection reaches the masters at different times.
const COMPARISONS: u32 = 4;

/// The follower that is connected to the most voters, if those are a majority and more than the leader's. Each count
/// includes the master itself. Pure.
fn better_leader(voters: usize, own: usize, followers: impl Iterator<Item = (u64, usize)>) -> Option<u64> {
    followers
        .filter(|(_, count)| *count > own && 2 * count > voters)
        .max_by_key(|(id, count)| (*count, *id))
        .map(|(id, _)| id)
}

/// Compares the connections of the leader with those of its followers, until it is dropped.
pub async fn run(inner: Arc<Inner>) {
    let mut best: Option<(u64, u32)> = None;
    loop {
        tokio::time::sleep(COMPARE_EVERY).await;
        let winner = match inner.tenure() {
            Some(tenure) => compare(&inner, &tenure).await,
            None => None,
        };
        best = winner.map(|id| (id, 1 + best.filter(|(before, _)| *before == id).map_or(0, |(_, wins)| wins)));
        if let Some((successor, _)) = best.take_if(|(_, wins)| *wins >= COMPARISONS) {
            warn!(successor, connected = ?connected_voters(&inner), "transferring leadership to a master that is connected to more voters");
            inner.abstain();
            if let Err(error) = transfer::step_aside(&inner, Some(successor)).await {
                debug!(%error, "stepped down without a known successor");
            }
        }
    }
}

/// The voters with which this master has working connections in both directions, and itself.
pub fn connected_voters(inner: &Inner) -> BTreeSet<u64> {
    let members = inner.raft.metrics().borrow().membership_config.clone();
    members.membership().voter_ids().filter(|id| *id == inner.id || inner.peers.is_well_connected(*id)).collect()
}

async fn compare(inner: &Inner, tenure: &Tenure) -> Option<u64> {
    let members = inner.raft.metrics().borrow().membership_config.clone();
    let (voters, own) = (members.membership().voter_ids().collect::<BTreeSet<u64>>(), connected_voters(inner).len());
    // Pings wait behind the chunks, and a new leader would begin the snapshot again.
    let is_sending_snapshot = voters.iter().any(|id| inner.followers.get(*id, tenure.vote).is_receiving_snapshot());
    if own == voters.len() || is_sending_snapshot {
        return None;
    }
    let last = inner.last_log_id().map_or(0, |last| last.index);
    let can_lead = |id: &u64| {
        let acknowledged = inner.followers.get(*id, tenure.vote).acknowledged;
        acknowledged.is_some_and(|entry| entry.index + LAG_MAX >= last) && !inner.monitor.condition(*id).rolled_back
    };
    let voters = &voters;
    let asked = voters.iter().copied().filter(can_lead).map(|id| async move {
        // An older release would close the connection.
        let peer = inner.peer(id).filter(|peer| peer.features().is_some_and(|features| features.connectivity))?;
        match peer.call(&Request::ConnectedVoters, Instant::now() + inner.timers.grace()).await {
            Ok(Response::ConnectedVoters(connected)) => Some((id, connected.intersection(voters).count())),
            _ => None,
        }
    });
    better_leader(voters.len(), own, futures::future::join_all(asked).await.into_iter().flatten())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leadership_moves_only_to_a_master_with_more_connections_and_a_majority() {
        let better = |voters, own, followers: &[(u64, usize)]| better_leader(voters, own, followers.iter().copied());
        assert_eq!(better(3, 2, &[(2, 2)]), None, "the third master is down");
        assert_eq!(better(3, 2, &[(2, 3)]), Some(2));
        assert_eq!(better(5, 1, &[(2, 2), (3, 2)]), None);
        assert_eq!(better(5, 1, &[(2, 4), (3, 3)]), Some(2));
    }
}
