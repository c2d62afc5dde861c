//! Raft's requests and responses.

use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use serde::{Deserialize, Serialize};

use super::Format;
use super::records::{EntryLayout, LogIdLayout, SnapshotHeader, VoteLayout};
use crate::formats;
use crate::types::{LogId, TypeConfig, Vote};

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

impl Format for VoteRequest<TypeConfig> {
    type Layout = VoteRequestLayout;

    fn to_layout(&self) -> VoteRequestLayout {
        VoteRequestLayout { vote: self.vote.to_layout(), last_log_id: self.last_log_id.to_layout() }
    }

    fn from_layout(layout: VoteRequestLayout) -> Self {
        Self::new(Format::from_layout(layout.vote), Format::from_layout(layout.last_log_id))
    }
}

#[derive(Serialize, Deserialize)]
pub struct VoteResponseLayout {
    vote: VoteLayout,
    vote_granted: bool,
    last_log_id: Option<LogIdLayout>,
}

impl Format for VoteResponse<TypeConfig> {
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

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendResponse {
    Success,
    PartialSuccess(#[serde(with = "formats")] Option<LogId>),
    Conflict,
    HigherVote(#[serde(with = "formats")] Vote),
}

/// A part of a snapshot. The response is the receiver's vote.
#[derive(Debug, Serialize, Deserialize)]
pub struct Chunk {
    #[serde(with = "formats")]
    pub vote: Vote,
    #[serde(with = "formats")]
    pub header: SnapshotHeader,
    pub offset: u64,
    pub data: Vec<u8>,
    pub done: bool,
}
