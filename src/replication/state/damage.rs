//! The damage of a master's copy of the state, as other masters and `barque status` learn of it. `consensus` detects and
//! repairs it.
//!
//! Masters exchange these types in bincode, which writes no names: the order of fields and variants must stay.

use serde::{Deserialize, Serialize};

/// The damage of a master.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    /// What it has found.
    pub reason: String,
    /// How far its repair has come.
    pub stage: Stage,
}

/// The stages of a repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// Its disk is damaged. It goes on from memory, because the others could not do without it.
    Serving,
    /// It has stopped, and waits for a quorum of the others that agree.
    Waiting,
    /// It has stopped, and waits because it was repaired too often lately.
    Postponed,
    /// Its data was set aside, and the leader refills it.
    Refilling,
    /// It has applied entries that the reporting master lacks, and so is not repaired.
    Diverged,
}
