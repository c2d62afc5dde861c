//! The values that are both stored and sent.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{CommittedLeaderId, EntryPayload, LeaderId, SnapshotMeta};
use serde::{Deserialize, Serialize};

use super::Format;
use crate::types::{Entry, LogId, Member, Membership, NO_MASTER, Payload, Vote};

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
        Self::new(CommittedLeaderId::new(layout.term, NO_MASTER), layout.index)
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
        VoteLayout { term: self.leader_id.term, candidate: self.leader_id.voted_for, has_won: self.committed }
    }

    fn from_layout(layout: VoteLayout) -> Self {
        Self { leader_id: LeaderId { term: layout.term, voted_for: layout.candidate }, committed: layout.has_won }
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
        Self::new(layout.voters, layout.members)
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

impl Format for SnapshotMeta<u64, Member> {
    type Layout = SnapshotHeaderLayout;

    fn to_layout(&self) -> SnapshotHeaderLayout {
        SnapshotHeaderLayout {
            last_log_id: self.last_log_id.to_layout(),
            last_membership: self.last_membership.to_layout(),
            snapshot_id: self.snapshot_id.clone(),
        }
    }

    fn from_layout(layout: SnapshotHeaderLayout) -> Self {
        Self {
            last_log_id: Format::from_layout(layout.last_log_id),
            last_membership: Format::from_layout(layout.last_membership),
            snapshot_id: layout.snapshot_id,
        }
    }
}
