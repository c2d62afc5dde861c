//! A job: the part of an order that runs in a transient unit, and so survives the restart of master and agent.
//!
//! Its record is lost in a reboot. One release writes it and another reads it, so fields may only be added, with defaults.

use serde::{Deserialize, Serialize};

use crate::orders::{Failure, OrderId};
use crate::package::Package;

/// The record of a job. The maintainer creates it, and from then on only the job writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Job {
    /// The order that it belongs to.
    pub order: OrderId,
    /// The job's work.
    pub kind: JobKind,
    /// The staged package.
    pub package: Option<Package>,
    /// The units of the machine's services, in the order of their restarts.
    pub services: Vec<String>,
    /// Set by the job's first process. A later one knows from it that the job was interrupted.
    #[serde(default)]
    pub has_begun: bool,
    /// Set by a guard when all services are ready with the staged release.
    #[serde(default)]
    pub has_restarted: bool,
    /// The reason why the job waits.
    #[serde(default)]
    pub waits_for: Option<String>,
    /// Set just before the job ends.
    #[serde(default)]
    pub outcome: Option<JobOutcome>,
}

impl Job {
    /// A job that has not begun.
    pub fn new(order: OrderId, kind: JobKind, package: Option<Package>, services: Vec<String>) -> Self {
        Self { order, kind, package, services, has_begun: false, has_restarted: false, waits_for: None, outcome: None }
    }
}

/// The work of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum JobKind {
    /// Restarts the services with the staged release, and reverts unless that is confirmed.
    Guard,
    /// Removes the units of a trial, and restarts the services with the installed release.
    Restart,
    /// Installs the staged package, and removes the units of the trial.
    Install,
}

/// How a job has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "kind")]
pub enum JobOutcome {
    /// It has succeeded. A guard has kept the trial.
    Succeeded,
    /// It has failed. A guard has reverted, or has tried to.
    Failed(Failure),
}
