//! A run: its task, its progress and its result.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::backup::Backup;
use crate::damage::Damage;

/// The executor of runs on the leader. No node can have this name.
pub const LEADER: &str = "@leader";

/// What a run does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Task {
    /// Adds a backup.
    Backup,
    /// Restores the newest backup into scratch space.
    Drill,
    /// Deletes expired backups from the store.
    Prune,
    /// Fills a claim's new volume.
    Restore,
}

impl Task {
    /// Its name in messages and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Drill => "drill",
            Self::Prune => "prune",
            Self::Restore => "restore",
        }
    }
}

/// A task in progress. It excludes all others on its repository, so the store needs no lock files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Random. Masters refuse requests of any other run.
    pub id: String,
    /// What it does.
    pub task: Task,
    /// A node's name, or [`LEADER`].
    pub executor: String,
    /// When it began.
    pub started: Timestamp,
    /// The number of reports from its node. The run is revoked when this stops growing.
    pub reports: u64,
    /// How far it is.
    pub progress: Progress,
    /// Whether an administrator has cancelled it. It has no access to the store, and stays until its node has cleaned up.
    #[serde(default, rename = "isCancelled")]
    pub is_cancelled: bool,
}

/// The failures of a task since its last success.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The time of the last one.
    pub time: Timestamp,
    /// Their number.
    pub count: u32,
    /// The cause of the last one, and its remedy.
    pub message: String,
}

/// How far a job is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The bytes read or written.
    pub bytes: u64,
    /// The bytes in all; 0 if unknown.
    pub total: u64,
    /// Whether the run waits for a slow hook, and meanwhile leaves its node to others.
    #[serde(default, rename = "awaitsHook")]
    pub awaits_hook: bool,
}

/// The result of a successful run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// A new backup, and why it is of live files. Masters check its time, and set its generation.
    BackedUp(Backup, Option<String>),
    /// A drill has passed.
    Drilled {
        /// How long the restore took.
        millis: u64,
        /// Whether the files were written to disk.
        written: bool,
    },
    /// A restore that may skip damaged files is complete, without these.
    Salvaged(Damage),
    /// A restore or a prune is complete.
    Done,
}

/// Why a job or a run has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JobError {
    /// The cause and the remedy.
    pub message: String,
    /// Whether a file of the repository is missing or corrupted.
    pub is_damage: bool,
}

impl JobError {
    /// Damage of a repository.
    pub fn damage(detail: impl fmt::Display) -> Self {
        let message = format!(
            "the repository is damaged ({detail}): check the store's disks, and that no lifecycle rule deletes its files"
        );
        Self { message, is_damage: true }
    }

    /// The failure of a drill, or of a restore that may not skip files. The remedy names the backup's `time`, because a
    /// new backup of the claim's present files follows the discovery of damage.
    pub fn damaged_files(damage: &Damage, time: Timestamp) -> Self {
        let message = format!(
            "the repository is damaged ({}), so this backup lacks {damage}. `barque restore --skip-damaged --at {time:.0}` \
             restores the rest",
            damage.cause
        );
        Self { message, is_damage: true }
    }
}

impl From<String> for JobError {
    fn from(message: String) -> Self {
        Self { message, is_damage: false }
    }
}

impl fmt::Display for JobError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}
