//! The error with which a master answers an append, a vote request or a chunk of a snapshot.
//!
//! Releases up to 0.3.0 close the connection if they cannot decode it, hence the deep nesting. It ends its message, so
//! the fields after its text are not read.

use serde::{Deserialize, Serialize};

/// The term and the index of an entry.
type LogId = (u64, u64);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RemoteError {
    /// Only in response to a chunk.
    #[error(transparent)]
    Chunk(ChunkError),
    #[error(transparent)]
    Failure(Failure),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ChunkError {
    /// Each has the id of a transfer and an offset.
    #[error("expected the snapshot chunk {expected:?}, but received {received:?}")]
    Mismatch { expected: (String, u64), received: (String, u64) },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Storage(StorageFailure),
    #[error("Raft has panicked")]
    Panicked,
    #[error("Raft has stopped")]
    Stopped,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StorageFailure {
    /// Only received; its details are not read.
    #[error("an entry is missing from the log")]
    MissingEntry,
    #[error("{text}")]
    Io {
        subject: Subject,
        operation: Operation,
        type_name: Option<String>,
        text: String,
        /// Zeros: no cause, no context, and neither of two backtraces.
        #[serde(skip_deserializing)]
        details: [u8; 4],
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    Store,
    Vote,
    Log,
    Entry(LogId),
    Index(u64),
    Apply(LogId),
    State,
    /// Its last entry, the entry of its membership, and its id.
    Snapshot(Option<(Option<LogId>, Option<LogId>, String)>),
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    Read,
    Write,
    Seek,
    Delete,
}

impl RemoteError {
    /// A failure of Raft or of the disk. Every release only logs its details.
    pub fn failure(error: impl std::fmt::Display) -> Self {
        Self::Failure(Failure::Storage(StorageFailure::Io {
            subject: Subject::Store,
            operation: Operation::Write,
            type_name: None,
            text: error.to_string(),
            details: [0; 4],
        }))
    }

    /// The chunk at `offset` does not continue the transfer `id`, which has to begin again.
    pub fn unexpected_chunk(id: String, offset: u64) -> Self {
        Self::Chunk(ChunkError::Mismatch { expected: (id.clone(), 0), received: (id, offset) })
    }
}
