//! Starts an operation, or says beforehand why it cannot succeed.

mod draft;
mod reboot;
mod upgrade;

use std::collections::BTreeMap;

use jiff::Timestamp;
pub use reboot::{nodes_to_plan, reboot, schedule_problem, scheduled};
pub use upgrade::upgrade;

use crate::api::Preview;
use crate::observation::{Answer, NodeFacts};
use crate::record::Operation;
use crate::stop;

/// The state of the whole cluster before an operation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survey {
    /// The name of the master that decides.
    pub leader: String,
    /// The cluster's level.
    pub level: u32,
    /// The level that operations need.
    pub required_level: u32,
    /// All masters, and for a reboot all volumes.
    pub cluster: stop::Cluster,
    /// The answer of each master, by its name.
    pub masters: BTreeMap<String, Answer>,
    /// Every node, by its name.
    pub nodes: BTreeMap<String, SurveyedNode>,
    /// The digests of the requested packages that no master has.
    pub missing_packages: Vec<String>,
}

/// A node, and the answer of its agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SurveyedNode {
    pub facts: NodeFacts,
    pub answer: Answer,
    /// The workloads that suffer from its drain. Only the nodes of [`nodes_to_plan`] need them.
    pub harmed: Vec<stop::Workload>,
    /// The data that its drain deletes, as [`Preview::losses`] lists it.
    pub losses: Vec<String>,
}

/// Who starts an operation, and when.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    /// The id for the operation.
    pub id: String,
    /// The cluster's id with its epoch.
    pub cluster: String,
    /// `None` for the schedule.
    pub user: Option<String>,
    pub now: Timestamp,
}

/// The answer to a request for an operation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Start {
    pub preview: Preview,
    /// The record to write, on the condition that the last one is unchanged. `None` after a dry run or a refusal, and if
    /// there is nothing to do.
    pub operation: Option<Operation>,
}
