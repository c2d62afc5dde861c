//! The messages between the leader and a machine.
//!
//! The leader sends an [`Ask`], and gets a [`Report`]. A machine sends nothing by itself, so a node's credentials cannot
//! write anything. An [`Order`] is never part of an ask: the machine reads it from the state, linearizably, just before it
//! acts. So a delayed ask, or that of a deposed leader, cannot start an order that was withdrawn.

use serde::{Deserialize, Serialize};

use crate::package::{Format, Package};

/// Identifies an order. A machine carries out each one at most once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OrderId {
    /// The id of the operation.
    pub operation: String,
    /// Counts the machine's orders within the operation.
    pub sequence: u32,
}

/// The present order of one machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Order {
    /// The order's id.
    pub id: OrderId,
    /// The order's task.
    pub task: Task,
}

/// The task of an order. No task has a command, a path or a URL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
pub enum Task {
    /// Reboot. Done in the next boot.
    Reboot,
    /// Restart the services with the installed release. Done when they have restarted.
    Restart,
    /// Download, verify and unpack a package, and check that its release can run here. Restarts nothing.
    Stage {
        /// The package for this machine.
        package: Package,
        /// The cluster's level, which the release must support.
        level: u32,
    },
    /// Start the guard, and restart the services with the staged release. Done when they have restarted.
    Try,
    /// End the guard, and keep the trial. Done when the guard has ended.
    Confirm,
    /// End the trial, and restart the services with the installed release. Restarts nothing if there is no trial.
    Return,
    /// Install the staged package, and remove the units of the trial. Restarts nothing.
    Install,
    /// Remove the staged files that no process needs. Restarts nothing, and so also withdraws an earlier order.
    Finish,
}

impl Task {
    /// Whether the task may stop the machine's master or agent.
    pub fn stops_services(&self) -> bool {
        matches!(self, Self::Reboot | Self::Restart | Self::Try | Self::Return)
    }
}

/// The leader's request for a [`Report`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Ask {
    /// The order to begin, unless it has begun already. The leader names an order that stops services only while the
    /// machine may stop.
    pub begin: Option<OrderId>,
}

/// The operations that the key `maintenance` of a configuration file allows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Allowed {
    /// Nothing.
    #[default]
    None,
    /// Reboots and restarts, but no uploaded programs.
    Restart,
    /// Uploaded programs too.
    All,
}

/// A master's or an agent's report on its machine. Nodes are not trusted: the leader limits the length of each text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// Changes with each boot.
    pub boot_id: String,
    /// The release of the answering process.
    pub release: String,
    /// The release of the installed program, which a restart without a trial would run.
    pub installed_release: Option<String>,
    /// `amd64` or `arm64`.
    pub architecture: String,
    /// How Barque was installed; `None` if by none of the packages.
    pub format: Option<Format>,
    /// The stricter setting of the machine's master and agent.
    pub allowed: Allowed,
    /// Why the answering process carries out no orders: it is part of a local cluster, systemd does not run it, or it is an
    /// agent beside a master.
    pub unmanaged: Option<String>,
    /// In a master's report, the name of the node on the same machine. The leader ignores it in an agent's.
    pub node: Option<String>,
    /// Whether the system asks for a reboot, as in `/run/reboot-required`.
    pub is_reboot_required: bool,
    /// The last order that the machine has begun.
    pub progress: Option<Progress>,
    /// The trial, from its start until the order `Return`, `Install` or `Finish` is done.
    pub trial: Option<Trial>,
    /// In an agent's report, also beside a master: whether its release works with the machine's containers.
    pub agent: Option<AgentCheck>,
}

/// How far a machine is with an order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// The order.
    pub id: OrderId,
    /// The order's state.
    pub state: OrderState,
}

/// The state of an order that has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
pub enum OrderState {
    /// It is under way.
    Running {
        /// The reason why the order waits, such as the lock of dpkg.
        waits_for: Option<String>,
    },
    /// It has succeeded.
    Done,
    /// It has failed, and nothing of it is still under way. Only a new order repeats it.
    Failed(Failure),
}

/// Why an order or a trial has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Failure {
    /// The cause, with the remedy if there is one.
    pub message: String,
    /// The last log lines of the unit that has failed.
    pub log: Vec<String>,
}

/// The state of a release on trial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "kind")]
pub enum Trial {
    /// The guard runs, and may restart the services at any time.
    Guarded,
    /// The guard has ended, and the new release runs.
    Confirmed,
    /// A service of the new release has exited after the guard had ended. The trial's units are still in place.
    Crashed(Failure),
    /// The guard has returned the machine to the installed release, and has ended.
    Reverted(Failure),
    /// The machine has rebooted, and so runs the installed release.
    Lost,
}

/// Whether an agent works with the containers of its machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "kind")]
pub enum AgentCheck {
    /// The check is under way.
    Pending,
    /// Since its start the agent has started a sandbox, and has stopped no healthy container.
    Passed,
    /// It has failed.
    Failed {
        /// The cause.
        message: String,
    },
}
