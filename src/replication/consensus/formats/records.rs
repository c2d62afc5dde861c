//! The values that are both stored and sent.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use super::Format;
use crate::types::{Entry, LogId, Member, Membership, Meta, NO_MASTER, Payload, Vote};

/// Also stored as JSON, in [`crate::LastKnown`].
#[derive(Serialize, Deserialize)]
pub struct LogIdLayout {
    #[serde(rename = "leader_id")]
    term: u64,
    index: u64,
}

impl Format for LogId {
    type Layout = LogIdLayout;

    fn to_layout(&self) -> LogIdLayout {
        LogIdLayout { term: self.leader_id.term, index: self.index }
    }

    fn from_layout(layout: LogIdLayout) -> Self {
        Self::new_term_index(layout.term, layout.index)
    }
}

#[derive(Serialize, Deserialize)]
pub struct VoteLayout {
    term: u64,
    /// `None` from a master that has never voted.
    candidate: Option<u64>,
    has_won: bool,
}

impl Format for Vote {
    type Layout = VoteLayout;

    fn to_layout(&self) -> VoteLayout {
        let candidate = (*self != Self::new(0, NO_MASTER)).then_some(self.leader_id.voted_for);
        VoteLayout { term: self.leader_id.term, candidate, has_won: self.committed }
    }

    fn from_layout(layout: VoteLayout) -> Self {
        Self { committed: layout.has_won, ..Self::new(layout.term, layout.candidate.unwrap_or(NO_MASTER)) }
    }
}

#[derive(Serialize, Deserialize)]
pub struct MembersLayout {
    voters: Vec<BTreeSet<u64>>,
    members: BTreeMap<u64, Member>,
}

impl Format for openraft::Membership<u64, Member> {
    type Layout = MembersLayout;

    fn to_layout(&self) -> MembersLayout {
        let members = self.nodes().map(|(id, member)| (*id, member.clone())).collect();
        MembersLayout { voters: self.get_joint_config().clone(), members }
    }

    fn from_layout(layout: MembersLayout) -> Self {
        crate::types::members(layout.voters, layout.members)
    }
}

#[derive(Serialize, Deserialize)]
pub struct MembershipLayout {
    entry: Option<LogIdLayout>,
    members: MembersLayout,
}

impl Format for Membership {
    type Layout = MembershipLayout;

    fn to_layout(&self) -> MembershipLayout {
        MembershipLayout { entry: self.log_id().to_layout(), members: self.membership().to_layout() }
    }

    fn from_layout(layout: MembershipLayout) -> Self {
        Self::new(Format::from_layout(layout.entry), Format::from_layout(layout.members))
    }
}

#[derive(Serialize, Deserialize)]
pub struct EntryLayout {
    id: LogIdLayout,
    content: Content,
}

#[derive(Serialize, Deserialize)]
enum Content {
    Blank,
    Command(Payload),
    Members(MembersLayout),
}

impl Format for Entry {
    type Layout = EntryLayout;

    fn to_layout(&self) -> EntryLayout {
        let content = match &self.payload {
            EntryPayload::Blank => Content::Blank,
            EntryPayload::Normal(command) => Content::Command(command.clone()),
            EntryPayload::Membership(members) => Content::Members(members.to_layout()),
        };
        EntryLayout { id: self.log_id.to_layout(), content }
    }

    fn from_layout(layout: EntryLayout) -> Self {
        let payload = match layout.content {
            Content::Blank => EntryPayload::Blank,
            Content::Command(command) => EntryPayload::Normal(command),
            Content::Members(members) => EntryPayload::Membership(Format::from_layout(members)),
        };
        Self { log_id: Format::from_layout(layout.id), payload }
    }
}

#[derive(Serialize, Deserialize)]
pub struct SnapshotHeaderLayout {
    last_log_id: Option<LogIdLayout>,
    last_membership: MembershipLayout,
    snapshot_id: String,
}

/// The beginning of a snapshot's file, and of each of its chunks.
#[derive(Debug, Clone)]
pub struct SnapshotHeader {
    pub meta: Meta,
    /// Tells one transfer from another.
    pub id: String,
}

impl SnapshotHeader {
    /// With a new id.
    pub fn new(meta: Meta) -> Self {
        let index = meta.last_log_id.map_or(0, |id| id.index);
        Self { meta, id: format!("{index}-{}", base::random::suffix(8)) }
    }
}

impl Format for SnapshotHeader {
    type Layout = SnapshotHeaderLayout;

    fn to_layout(&self) -> SnapshotHeaderLayout {
        SnapshotHeaderLayout {
            last_log_id: self.meta.last_log_id.to_layout(),
            last_membership: self.meta.last_membership.to_layout(),
            snapshot_id: self.id.clone(),
        }
    }

    fn from_layout(layout: SnapshotHeaderLayout) -> Self {
        let meta = Meta {
            last_log_id: Format::from_layout(layout.last_log_id),
            last_membership: Format::from_layout(layout.last_membership),
        };
        Self { meta, id: layout.snapshot_id }
    }
}
