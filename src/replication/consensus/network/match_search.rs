//! Finds an entry that a follower has, so that only later ones are sent.
//!
//! A conflict on the wire does not say where the follower's log ends. openraft would bisect the whole log, with a round
//! trip and some entries for each guess. Instead, empty appends ask about several entries at once, in growing steps back.

use std::iter::successors;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use openraft::raft::AppendError;
use tokio::time::timeout;

use super::append_stream::probe;
use super::raft::{Failure, RaftPeer, unavailable};
use crate::types::{LogId, Vote};

/// An entry up to the index `top` that the follower has; `None` if it lacks even the start of the leader's log.
pub async fn find(follower: &RaftPeer, vote: Vote, top: u64) -> Result<Option<LogId>, Failure> {
    let handles = follower.network.monitor.handles().ok_or_else(|| unavailable("this master is stopping"))?;
    let log = handles.raft.with_raft_state(move |state| (*state.vote_ref() == vote).then(|| state.log_ids.clone()));
    let log = timeout(follower.network.append_deadline, log).await.map_err(unavailable)?.map_err(unavailable)?;
    let log = log.ok_or_else(|| unavailable("this master is no longer the leader"))?;
    drop(handles);
    let mut answers = FuturesOrdered::new();
    for entry in candidates(log.purged().map_or(0, |purged| purged.index), top).filter_map(|index| log.get(index)) {
        answers.push_back(probe(follower, vote, Some(entry)));
    }
    while let Some(answer) = answers.next().await {
        match answer? {
            Ok(entry) => return Ok(entry),
            Err(AppendError::Conflict { .. }) => {}
            // The next heartbeat tells openraft.
            Err(AppendError::HigherVote(_)) => return Err(unavailable("the peer is in a later term")),
        }
    }
    Ok(None)
}

/// The indexes to ask about, from `top` down to `floor`. Pure.
fn candidates(floor: u64, top: u64) -> impl Iterator<Item = u64> {
    successors(Some(top.max(floor)), move |index| {
        (*index > floor).then(|| index.saturating_sub((top - index).max(1)).max(floor))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_steps_back_to_the_start_of_the_log() {
        let asked = |floor, top| candidates(floor, top).collect::<Vec<u64>>();
        assert_eq!(asked(80, 100), [100, 99, 98, 96, 92, 84, 80]);
        assert_eq!(asked(0, 3), [3, 2, 1, 0]);
        assert_eq!(asked(0, 0), [0]);
        assert_eq!(asked(80, 70), [80]);
    }
}
