//! The entries of a catalog.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// How the files of a backup relate to each other in time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Consistency {
    /// They are of one instant.
    #[default]
    Snapshot,
    /// No pod used the volume while they were read.
    Idle,
    /// They were read while pods could write.
    Live,
}

/// A complete backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// When its snapshot was taken, or its last live file was read, by a master's clock. It has nothing that was written
    /// later. Release 0.4.0 stored the start of the run instead.
    pub time: Timestamp,
    /// The generation of its repository.
    pub generation: u32,
    /// The id of its restic snapshot.
    pub snapshot: String,
    /// The id of the snapshot with the output of the dump command.
    pub dump: Option<String>,
    /// How its files were read.
    pub consistency: Consistency,
    /// The disk space of its files.
    pub bytes: u64,
    /// The number of its files of all types; 0 for a block volume, and in backups of release 0.4.0.
    #[serde(default)]
    pub inodes: u64,
    /// The number of directories among them.
    #[serde(default)]
    pub directories: u64,
    /// The bytes that it added to the store.
    pub uploaded: u64,
    /// Whether one of its hooks had a pipe in which a failure could go unnoticed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unchecked_pipe: bool,
}

impl Backup {
    /// Whether it is not after `at`, to the second.
    pub fn is_as_of(&self, at: Option<Timestamp>) -> bool {
        at.is_none_or(|at| self.time.as_second() <= at.as_second())
    }

    /// The ids of its snapshots.
    pub fn snapshots(&self) -> impl Iterator<Item = &String> {
        [&self.snapshot].into_iter().chain(&self.dump)
    }
}

/// A drill that has passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Drill {
    /// When it began.
    pub time: Timestamp,
    /// The snapshot that it restored.
    pub snapshot: String,
    /// How long the restore took.
    pub millis: u64,
    /// Whether the files were written to disk. Without enough space they are only downloaded and verified.
    pub written: bool,
}
