//! Raft's requests and responses.

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
    VoteResponse,
};
use serde::{Deserialize, Serialize};

use super::Format;
use super::records::{EntryLayout, LogIdLayout, SnapshotHeaderLayout, VoteLayout};
use crate::types::TypeConfig;

#[derive(Serialize, Deserialize)]
pub struct AppendLayout {
    vote: VoteLayout,
    prev_log_id: Option<LogIdLayout>,
    entries: Vec<EntryLayout>,
    leader_commit: Option<LogIdLayout>,
}

impl Format for AppendEntriesRequest<TypeConfig> {
    type Layout = AppendLayout;

    fn to_layout(&self) -> AppendLayout {
        AppendLayout {
            vote: self.vote.to_layout(),
            prev_log_id: self.prev_log_id.to_layout(),
            entries: self.entries.to_layout(),
            leader_commit: self.leader_commit.to_layout(),
        }
    }

    fn from_layout(layout: AppendLayout) -> Self {
        Self {
            vote: Format::from_layout(layout.vote),
            prev_log_id: Format::from_layout(layout.prev_log_id),
            entries: Format::from_layout(layout.entries),
            leader_commit: Format::from_layout(layout.leader_commit),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub struct VoteRequestLayout {
    vote: VoteLayout,
    last_log_id: Option<LogIdLayout>,
}

impl Format for VoteRequest<u64> {
    type Layout = VoteRequestLayout;

    fn to_layout(&self) -> VoteRequestLayout {
        VoteRequestLayout { vote: self.vote.to_layout(), last_log_id: self.last_log_id.to_layout() }
    }

    fn from_layout(layout: VoteRequestLayout) -> Self {
        Self { vote: Format::from_layout(layout.vote), last_log_id: Format::from_layout(layout.last_log_id) }
    }
}

#[derive(Serialize, Deserialize)]
pub struct VoteResponseLayout {
    vote: VoteLayout,
    vote_granted: bool,
    last_log_id: Option<LogIdLayout>,
}

impl Format for VoteResponse<u64> {
    type Layout = VoteResponseLayout;

    fn to_layout(&self) -> VoteResponseLayout {
        VoteResponseLayout {
            vote: self.vote.to_layout(),
            vote_granted: self.vote_granted,
            last_log_id: self.last_log_id.to_layout(),
        }
    }

    fn from_layout(layout: VoteResponseLayout) -> Self {
        Self {
            vote: Format::from_layout(layout.vote),
            vote_granted: layout.vote_granted,
            last_log_id: Format::from_layout(layout.last_log_id),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub enum AppendResponseLayout {
    Success,
    PartialSuccess(Option<LogIdLayout>),
    Conflict,
    HigherVote(VoteLayout),
}

impl Format for AppendEntriesResponse<u64> {
    type Layout = AppendResponseLayout;

    fn to_layout(&self) -> AppendResponseLayout {
        match self {
            Self::Success => AppendResponseLayout::Success,
            Self::PartialSuccess(last) => AppendResponseLayout::PartialSuccess(last.to_layout()),
            Self::Conflict => AppendResponseLayout::Conflict,
            Self::HigherVote(vote) => AppendResponseLayout::HigherVote(vote.to_layout()),
        }
    }

    fn from_layout(layout: AppendResponseLayout) -> Self {
        match layout {
            AppendResponseLayout::Success => Self::Success,
            AppendResponseLayout::PartialSuccess(last) => Self::PartialSuccess(Format::from_layout(last)),
            AppendResponseLayout::Conflict => Self::Conflict,
            AppendResponseLayout::HigherVote(vote) => Self::HigherVote(Format::from_layout(vote)),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub struct ChunkLayout {
    vote: VoteLayout,
    meta: SnapshotHeaderLayout,
    offset: u64,
    data: Vec<u8>,
    done: bool,
}

impl Format for InstallSnapshotRequest<TypeConfig> {
    type Layout = ChunkLayout;

    fn to_layout(&self) -> ChunkLayout {
        ChunkLayout {
            vote: self.vote.to_layout(),
            meta: self.meta.to_layout(),
            offset: self.offset,
            data: self.data.clone(),
            done: self.done,
        }
    }

    fn from_layout(layout: ChunkLayout) -> Self {
        Self {
            vote: Format::from_layout(layout.vote),
            meta: Format::from_layout(layout.meta),
            offset: layout.offset,
            data: layout.data,
            done: layout.done,
        }
    }
}

#[derive(Serialize, Deserialize)]
pub struct ChunkResponseLayout {
    vote: VoteLayout,
}

impl Format for InstallSnapshotResponse<u64> {
    type Layout = ChunkResponseLayout;

    fn to_layout(&self) -> ChunkResponseLayout {
        ChunkResponseLayout { vote: self.vote.to_layout() }
    }

    fn from_layout(layout: ChunkResponseLayout) -> Self {
        Self { vote: Format::from_layout(layout.vote) }
    }
}
