//! Status of consensus on this master: its role, the leader, the members and how far their logs are.

use std::sync::PoisonError;

use openraft::rt::WatchReceiver;
use serde::Serialize;
use state::damage::Damage;

use crate::consensus::Inner;
use crate::leadership::Leadership;

/// Role of a master in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// It leads, and a quorum confirms it.
    Leader,
    /// It votes and follows a leader.
    Follower,
    /// It holds an election, or waits for a quorum as a new leader.
    Candidate,
    /// It has no vote (yet).
    Learner,
    /// Raft has stopped here.
    Stopped,
}

/// One member, as this master knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct MemberStatus {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// `host:port` for peers.
    pub peer: String,
    /// URL of its API.
    pub api: String,
    /// Whether it votes.
    pub voter: bool,
    /// Index of the last entry that it is known to have; only known to the leader.
    pub matched: Option<u64>,
    /// Number of entries that it lacks; only known to the leader.
    pub lag: Option<u64>,
    /// Milliseconds since it last answered this master.
    pub last_contact_ms: Option<u64>,
    /// The address that it has announced itself, while the log has another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved_to: Option<String>,
    /// It has lost entries or a vote, and does not vote until it has caught up.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rolled_back: bool,
    /// Its log contradicts that of this master; no entries or votes pass between the two.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub diverged: bool,
    /// Peer address of a clone of it that was refused in the last ten minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused_clone: Option<String>,
    /// The damage that it has found in its own data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<Damage>,
    /// Its state differed from that of this master in the last comparison, or in one that no quorum has decided since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub state_differs: bool,
    /// It had the digest of this master in the last comparison, at most two seconds ago. True for this master itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub state_agrees: bool,
    /// Its state has differed from that of this master while it ran another release, and has not agreed since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub differed_across_releases: bool,
}

/// This master's view of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Status {
    /// This master's id.
    pub id: u64,
    /// The Raft term.
    pub term: u64,
    /// This master's role.
    pub role: Role,
    /// Id of the leader, if there is one that was heard from lately.
    pub leader: Option<u64>,
    /// The fencing token of the tenure, while this master leads.
    pub token: Option<u64>,
    /// Index of the last entry applied here.
    pub last_applied: u64,
    /// Index of the last entry in the log here.
    pub last_log: u64,
    /// Index of the last entry of the newest snapshot.
    pub snapshot: Option<u64>,
    /// All members.
    pub members: Vec<MemberStatus>,
    /// Whether a membership change is under way, according to this master's log.
    pub changing: bool,
    /// Why the log has an old address of this master, while it does.
    #[serde(rename = "astray", skip_serializing_if = "Option::is_none")]
    pub outdated_address: Option<String>,
    /// This master has lost entries or a vote, and does not vote until it has caught up.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rolled_back: bool,
    /// Index of the entry at which a quorum had the digest of this master, if it did in the last comparison.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agreed_at: Option<u64>,
    /// Whether there is a leader with a quorum, as far as this master can tell.
    pub quorum: bool,
    /// Ids of the other members that last reported a nearly full disk.
    pub members_with_disk_pressure: Vec<u64>,
    /// For how long a write to its disk has been under way, in milliseconds, if that is too long for it to take part.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_stall_ms: Option<u64>,
    /// The 90th percentile of the recent fsyncs of the log, in microseconds; zero with too few.
    pub fsync_recent_us: u64,
    /// Upper bound of the median fsync of the log, in microseconds.
    pub fsync_p50_us: u64,
    /// Upper bound of 99 of 100 fsyncs of the log, in microseconds.
    pub fsync_p99_us: u64,
}

/// The present status; never waits.
pub fn status(inner: &Inner) -> Status {
    use openraft::ServerState;

    let seen = inner.raft.metrics().borrow_watched().clone();
    let leadership = *inner.leadership.borrow();
    let (leader, token) = match leadership {
        Leadership::Leader { token } => (Some(inner.id), Some(token.0)),
        Leadership::Follower { leader } => (leader, None),
    };
    let role = match seen.state {
        _ if seen.running_state.is_err() => Role::Stopped,
        ServerState::Leader if token.is_some() => Role::Leader,
        // openraft reports a leader that has no tenure (yet).
        ServerState::Leader | ServerState::Candidate => Role::Candidate,
        ServerState::Follower => Role::Follower,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::Stopped,
    };
    let membership = seen.membership_config.membership();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let last_log = seen.last_log_index.unwrap_or(0);
    let round = inner.findings.round();
    let suspects = inner.findings.suspects();
    let members = membership
        .nodes()
        .map(|(id, member)| {
            let own = *id == inner.id;
            let matched = match &seen.replication {
                Some(_) if own => Some(last_log),
                Some(all) => Some(all.get(id).copied().flatten().map_or(0, |matched| matched.index)),
                None => None,
            };
            let answered = inner.peers.last_response(*id).map(|at| at.elapsed());
            let condition = inner.monitor.condition(*id);
            MemberStatus {
                id: *id,
                name: member.name.clone(),
                peer: member.peer.clone(),
                api: member.api.clone(),
                voter: voters.contains(id),
                matched,
                lag: matched.map(|matched| last_log.saturating_sub(matched)),
                last_contact_ms: if own {
                    Some(0)
                } else {
                    answered.and_then(|ago| u64::try_from(ago.as_millis()).ok())
                },
                moved_to: inner.peers.moved_to(*id),
                rolled_back: condition.rolled_back,
                diverged: condition.diverged,
                refused_clone: condition.refused_clone,
                damage: inner.damage(*id),
                state_differs: inner.findings.differs(*id),
                state_agrees: own || round.agreeing.contains(id),
                differed_across_releases: suspects.contains(*id),
            }
        })
        .collect();
    Status {
        id: inner.id,
        term: seen.current_term,
        role,
        leader,
        token,
        last_applied: *inner.applied.borrow(),
        last_log,
        snapshot: seen.snapshot.map(|id| id.index),
        members,
        changing: membership.get_joint_config().len() > 1,
        outdated_address: inner.outdated_address.lock().unwrap_or_else(PoisonError::into_inner).clone(),
        rolled_back: inner.monitor.condition(inner.id).rolled_back,
        agreed_at: round.verdict.filter(|(_, agrees)| *agrees).map(|(index, _)| index),
        quorum: leader.is_some(),
        members_with_disk_pressure: membership
            .nodes()
            .map(|(id, _)| *id)
            .filter(|id| inner.peers.has_disk_pressure(*id))
            .collect(),
        disk_stall_ms: inner.disk_stall().and_then(|time| u64::try_from(time.as_millis()).ok()),
        fsync_recent_us: inner.counters.fsync_recent_us(),
        fsync_p50_us: inner.counters.fsync_quantile_us(0.5),
        fsync_p99_us: inner.counters.fsync_quantile_us(0.99),
    }
}
