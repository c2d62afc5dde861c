//! Finds an entry that a follower has, so that only later ones are sent.
//!
//! openraft looks for the end of a follower's log by bisection, and each of its guesses carries up to 1,024 entries.
//! So it would resend much of the log before anything commits. Followers are rarely far behind: they are asked
//! with empty appends for the committed entry, and then for earlier ones in growing steps.

use openraft::RaftLogReader;
use openraft::error::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::time::Instant;

use super::raft::{Failure, Network, RaftPeer, translate_response};
use crate::types::{LogId, TypeConfig};

/// By how much the distance from the first entry grows. A larger factor needs fewer round trips, and resends more.
const GROWTH: u64 = 8;

/// Which entries one follower is asked about. Pure.
#[derive(Debug, Clone, Copy)]
pub struct MatchSearch {
    /// The first index to ask about; `None` once the search is over.
    start: Option<u64>,
    distance: u64,
}

impl MatchSearch {
    pub fn new(start: Option<u64>) -> Self {
        Self { start, distance: 0 }
    }

    /// The index to ask about, unless the search has come down to `floor`.
    pub fn next(&self, floor: Option<LogId>) -> Option<u64> {
        self.start?.checked_sub(self.distance).filter(|index| floor.is_none_or(|floor| *index > floor.index))
    }

    /// Records the answer about [`Self::next`].
    pub fn record(&mut self, has_entry: bool) {
        self.start = self.start.filter(|_| !has_entry);
        self.distance = self.distance.max(1).saturating_mul(GROWTH);
    }
}

/// What a new leader has found out about the log of one follower.
pub struct Skipping {
    /// `None` until openraft first asks to send entries.
    search: Option<MatchSearch>,
    /// The entry that the search last asked about. Retries for a peer that is down must not read the disk.
    probed: Option<LogId>,
    /// When the peer last responded to an append.
    answered: Instant,
}

impl Skipping {
    pub fn new() -> Self {
        Self { search: None, probed: None, answered: Instant::now() }
    }

    pub fn record_response(&mut self) {
        self.answered = Instant::now();
    }
}

impl Network {
    /// `None` if the entry has been purged or cannot be read.
    async fn log_id_at(&self, index: u64) -> Option<LogId> {
        let entries = self.monitor.handles()?.log.clone().limited_get_log_entries(index, index + 1).await.ok()?;
        entries.first().map(|entry| entry.log_id).filter(|id| id.index == index)
    }
}

impl RaftPeer {
    /// Answers an append without sending it, if the peer already has its first entry.
    pub(super) async fn skip_known_entries(
        &mut self,
        rpc: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<Option<AppendEntriesResponse<u64>>, Failure<RaftError<u64>>> {
        let Some(last) = rpc.entries.last().map(|entry| entry.log_id) else { return Ok(None) };
        let (vote, leader_commit) = (rpc.vote, rpc.leader_commit);
        let probe = |prev_log_id| AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit };
        let acknowledged = |peer: &Self| peer.network.followers.get(peer.target, vote).acknowledged;
        if self.skipping.search.is_none() {
            self.skipping.probed = leader_commit.filter(|_| acknowledged(self).is_none());
            self.skipping.search = Some(MatchSearch::new(self.skipping.probed.map(|entry| entry.index)));
        }
        // An answer about an entry of this append would save nothing.
        while let Some(index) = self.skipping.search.and_then(|search| search.next(Some(last))) {
            if self.skipping.probed.is_none_or(|entry| entry.index != index) {
                self.skipping.probed = self.network.log_id_at(index).await;
            }
            let Some(entry) = self.skipping.probed else { break };
            let answer = self.append(probe(Some(entry))).await?;
            if matches!(answer, AppendEntriesResponse::HigherVote(_)) {
                return Ok(Some(answer));
            }
            self.skipping.search.iter_mut().for_each(|search| search.record(answer != AppendEntriesResponse::Conflict));
        }
        let known = acknowledged(self);
        // A peer that is being refilled has lost what it acknowledged.
        if known <= rpc.prev_log_id || self.check::<RaftError<u64>>(vote).is_err() {
            return Ok(None);
        }
        // openraft reads all entries that are skipped, and sends no heartbeat meanwhile.
        if self.skipping.answered.elapsed() >= self.network.heartbeat {
            match self.append(probe(known)).await? {
                AppendEntriesResponse::Success => self.network.followers.record_progress(self.target, vote),
                answer => return Ok(Some(answer)),
            }
        }
        Ok(Some(translate_response(AppendEntriesResponse::Success, known, Some(last))))
    }
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;

    use super::*;

    #[test]
    fn search_steps_back_until_the_follower_has_an_entry_or_the_append_reaches_it() {
        let asked = |committed, follower_has, append_ends| {
            let mut search = MatchSearch::new(committed);
            let floor = LogId::new(CommittedLeaderId::new(3, 1), append_ends);
            let ask = || search.next(Some(floor)).inspect(|index| search.record(*index <= follower_has));
            std::iter::from_fn(ask).collect::<Vec<u64>>()
        };
        assert_eq!(asked(Some(1_000), 1_000, 500), [1_000]);
        assert_eq!(asked(Some(1_000), 990, 500), [1_000, 992, 936]);
        assert_eq!(asked(Some(1_000), 0, 500), [1_000, 992, 936]);
        assert_eq!(asked(Some(1_000), 0, 10), [1_000, 992, 936, 488]);
        assert_eq!(asked(Some(1_000), 0, 1_000), [0; 0]);
        assert_eq!(asked(None, 0, 0), [0; 0]);
        assert_eq!(MatchSearch::new(Some(0)).next(None), Some(0), "nothing has been purged");
    }
}
