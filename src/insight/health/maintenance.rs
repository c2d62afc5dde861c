//! The facts about rolling reboots and upgrades in a master's status.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// For how long the end of an operation is reported, unless another operation follows it.
const END_SHOWN_FOR: jiff::SignedDuration = jiff::SignedDuration::from_hours(12);

/// The rolling reboots and upgrades of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MaintenanceFacts {
    /// The present operation, or else the last one.
    pub operation: Option<OperationFacts>,
    /// Why the schedule's last window gave no reboot to a machine that asked for one.
    pub schedule_problem: Option<String>,
}

/// One rolling reboot or upgrade.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OperationFacts {
    /// The id of the operation.
    pub id: String,
    /// The operation in words: `reboot`, or `upgrade to 0.6.0`.
    pub title: String,
    /// How far it is.
    pub state: OperationState,
    /// Why it has halted, returns or has returned.
    pub reason: Option<String>,
    /// The administrator's next step, with the command.
    pub next: Option<String>,
    /// When it ended.
    pub ended_at: Option<Timestamp>,
    /// The number of its machines.
    pub machines: usize,
    /// The number of machines for which nothing is left to do.
    pub finished: usize,
    /// The masters that it may stop at any moment, has stopped, or waits for after their restart.
    pub stopped_masters: Vec<String>,
    /// The same for nodes. After a reboot it also waits for their volumes.
    pub stopped_nodes: Vec<String>,
}

/// The state of an operation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OperationState {
    /// It advances.
    Running,
    /// It takes back what it has begun.
    Returning,
    /// It waits for an administrator.
    Halted,
    /// An upgrade has failed, and every machine runs its previous release.
    Returned,
    /// The schedule has started it, and it has rebooted at least one machine and succeeded.
    Rebooted,
    /// It has succeeded or was cancelled, or its state is unknown to this release.
    #[default]
    #[serde(other)]
    Ended,
}

impl MaintenanceFacts {
    /// The operation that has not ended. The machines that it has stopped count as down, also while it is halted.
    pub fn unfinished_operation(&self) -> Option<&OperationFacts> {
        self.operation
            .as_ref()
            .filter(|operation| operation.is_advancing() || operation.state == OperationState::Halted)
    }
}

impl OperationFacts {
    /// Whether it stops machines by itself.
    pub fn is_advancing(&self) -> bool {
        matches!(self.state, OperationState::Running | OperationState::Returning)
    }

    /// Whether it has ended so lately that this is still reported.
    pub fn has_ended_lately(&self, now: Timestamp) -> bool {
        self.ended_at.is_some_and(|ended_at| now.duration_since(ended_at) < END_SHOWN_FOR)
    }
}
