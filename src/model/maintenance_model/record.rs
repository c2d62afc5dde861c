//! The record of an operation: all that a new leader needs to continue it.
//!
//! Two releases write the record of an upgrade, so each struct keeps the fields that it does not know.

use std::collections::BTreeMap;
use std::ops::Not;

use jiff::Timestamp;
use objects::Key;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api::{Kind, State};
use crate::orders::{Order, OrderId, Task};
use crate::package::Package;

/// The resource of the operation and of the schedule. A group without a dot cannot be that of a custom resource.
pub const RESOURCE: &str = "maintenances.barque";

/// The key of the present operation, or else of the last one. The object has the [`Operation`] as its `spec`.
pub fn operation_key() -> Key {
    Key::new(RESOURCE, "", "operation")
}

/// A round of reboots, or an upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Operation {
    /// Unique among the operations of a cluster.
    pub id: String,
    /// The cluster's id with its epoch. A record with another one came from a backup, and counts as absent.
    pub cluster: String,
    pub kind: Kind,
    /// The release that an upgrade leads to.
    pub release: Option<String>,
    /// The packages of that release. Empty for a reboot, and if the release was installed by other means.
    #[serde(default)]
    pub packages: Vec<Package>,
    /// Whether a machine that no longer asks for a reboot at its turn is left alone.
    #[serde(default)]
    pub if_required: bool,
    /// Whether unavoidable outages are accepted.
    #[serde(default)]
    pub allow_downtime: bool,
    /// For an operation of the schedule, the end of its window.
    pub window_closes: Option<Timestamp>,
    /// The user who started it; `None` for the schedule.
    pub started_by: Option<String>,
    pub started_at: Timestamp,
    pub ended_at: Option<Timestamp>,
    pub phase: Phase,
    /// When the phase began, or was last resumed.
    pub since: Timestamp,
    /// While this is set, steps that have begun are completed, and no machine is stopped.
    pub halt: Option<Halt>,
    /// Why the operation is being taken back, or was.
    pub abort: Option<Abort>,
    /// The machines in the order of their turns, including the skipped ones.
    pub machines: Vec<Machine>,
    #[serde(flatten)]
    pub unknown: BTreeMap<String, Value>,
}

/// The stage of an operation as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// All machines unpack and check their packages.
    Stage,
    /// The leader backs up the state.
    Backup,
    /// The machines reboot or restart in turn.
    Roll,
    /// All machines have passed their trials, and install their packages. There is no way back from here.
    Install,
    /// The steps that have begun are taken back.
    Return,
    Ended,
}

/// Why an operation waits for an administrator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Halt {
    pub reason: String,
    /// The remedy, with the command.
    pub next: String,
    /// The name of the machine that has caused the halt.
    pub machine: Option<String>,
    /// The last log lines of the unit that has failed.
    pub log: Vec<String>,
    #[serde(flatten)]
    pub unknown: BTreeMap<String, Value>,
}

/// Why an operation does not reach its goal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Abort {
    /// Whether an administrator asked for it. Otherwise an upgrade has failed.
    pub is_cancelled: bool,
    pub reason: String,
    /// The name of the machine that has failed.
    pub machine: Option<String>,
    /// The last log lines of the unit that has failed.
    pub log: Vec<String>,
    #[serde(flatten)]
    pub unknown: BTreeMap<String, Value>,
}

/// One machine of an operation. Empty fields are omitted, because one object holds all machines of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Machine {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The release that it last reported.
    pub release: String,
    pub step: Step,
    /// When the step began, or was last resumed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The reason why the step waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Why it is left out. It may still have to undo what has begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<String>,
    /// The sequence number of its last order.
    pub sequence: u32,
    /// The task of its present order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<Task>,
    /// Whether its services may stop at any moment, because of an order or a guard. It then counts as down.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_stopped: bool,
    /// Whether it was ordered to try the new release, and has neither returned nor installed it.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_on_trial: bool,
    /// Whether the new release is installed on it, so that a restart needs no trial.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_installed: bool,
    /// Whether it has reached the operation's goal, or does not have to.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_complete: bool,
    /// Whether its trial or its installation was repeated after a loss of power. That happens once.
    #[serde(skip_serializing_if = "Not::not")]
    pub has_repeated: bool,
    /// For how long it has been unhealthy in all since it passed its trial, or since the upgrade was last resumed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recheck_seconds: Option<u64>,
    /// Whether it joined the cluster after the operation had started.
    #[serde(skip_serializing_if = "Not::not")]
    pub has_joined: bool,
    /// The machine's boot ID when it was ordered to reboot or to install.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boot_id: Option<String>,
    /// The workloads that were available before its node was drained, and have to be so again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub displaced: Vec<Displaced>,
    #[serde(flatten)]
    pub unknown: BTreeMap<String, Value>,
}

/// A workload with pods on a node that is drained.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Displaced {
    /// Such as `Deployment` or `StatefulSet`.
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// Whether a replacement can start only once the node is back.
    pub waits_for_node: bool,
}

/// Where a machine is within an operation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Step {
    /// The machine's package is not staged yet.
    Unstaged,
    /// It downloads, unpacks and checks its package.
    Staging,
    /// The machine's turn to stop has not come.
    #[default]
    Queued,
    /// It is its turn, and it waits until it may stop.
    Due,
    /// The machine's node is cordoned, and pods leave it.
    Draining,
    /// It has the order to reboot or to restart.
    Restarting,
    /// It is back, and has to stay healthy for a while.
    Checking,
    /// The machine's node is uncordoned. Volumes and workloads have to recover.
    Settling,
    /// The first master on trial has to lead for a while.
    Leading,
    /// That master passes leadership back to the old release.
    HandingBack,
    /// It has the order to end its guard.
    Confirming,
    /// It runs the new release on trial, without a guard.
    Passed,
    /// It had passed, and is no longer healthy.
    Rechecking,
    /// It has the order to install its package.
    Installing,
    /// It goes back to the installed release, as soon as it may stop.
    Returning,
    /// It has returned, and has to be healthy again.
    Recovering,
    /// The machine's last order is withdrawn, its staged files are removed, and its node is released.
    Leaving,
    Done,
    /// It is as it was before the operation, which was taken back.
    Returned,
    Skipped,
}

impl Step {
    /// Whether nothing is left to do.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Returned | Self::Skipped)
    }

    /// Whether the leader looks after the machine in each pass.
    pub fn is_active(self) -> bool {
        !self.is_final() && !matches!(self, Self::Unstaged | Self::Queued | Self::Passed)
    }
}

/// Identifies a machine. A master and a node on different machines may have the same name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum MachineId {
    /// A machine with this master, which carries out its orders.
    Master(String),
    /// A machine without a master. The agent of this node carries out its orders.
    Node(String),
}

impl Operation {
    pub fn state(&self) -> State {
        match (self.phase, &self.abort) {
            (Phase::Ended, None) => State::Succeeded,
            (Phase::Ended, Some(abort)) if abort.is_cancelled => State::Cancelled,
            (Phase::Ended, Some(_)) => State::Returned,
            _ if self.halt.is_some() => State::Halted,
            (Phase::Return, _) => State::Returning,
            _ => State::Running,
        }
    }

    /// Whether another operation may start.
    pub fn has_ended(&self) -> bool {
        self.phase == Phase::Ended
    }

    /// Whether this is a running upgrade in which a machine may run a release that is not installed on it.
    pub fn is_on_trial(&self) -> bool {
        !self.has_ended() && self.machines.iter().any(|machine| machine.is_on_trial)
    }

    /// Whether a release is on trial, and may still be taken back. It is not once all machines have passed.
    pub fn may_take_back(&self, release: &str) -> bool {
        self.is_on_trial() && self.leads_to(release) && self.phase != Phase::Install
    }

    /// Returns the present order of a machine. The node beside a master has none.
    pub fn order_of(&self, id: &MachineId) -> Option<Order> {
        let machine = self.machines.iter().find(|machine| machine.is(id))?;
        Some(Order { id: self.order_id(machine), task: machine.task.clone()? })
    }

    /// Whether this is an upgrade with uploaded packages, which machines try before they install them.
    pub(crate) fn has_trials(&self) -> bool {
        !self.packages.is_empty()
    }

    /// Whether a release is the one that this upgrade leads to.
    pub(crate) fn leads_to(&self, release: &str) -> bool {
        self.release.as_deref() == Some(release)
    }

    /// Whether no machine has a trial before it, or is in the middle of one.
    pub(crate) fn have_all_passed(&self) -> bool {
        self.have_all_been_tried() && self.machines.iter().all(|machine| machine.step != Step::Rechecking)
    }

    /// Whether every trial has been passed once, even if a machine is not healthy now.
    pub(crate) fn have_all_been_tried(&self) -> bool {
        self.machines.iter().all(|machine| match machine.step {
            Step::Passed | Step::Rechecking => true,
            Step::Queued => machine.is_installed,
            step => step.is_final(),
        })
    }

    pub(crate) fn are_all_finished(&self) -> bool {
        self.machines.iter().all(|machine| machine.step.is_final())
    }

    pub(crate) fn order_id(&self, machine: &Machine) -> OrderId {
        OrderId { operation: self.id.clone(), sequence: machine.sequence }
    }

    pub(crate) fn enter(&mut self, phase: Phase, now: Timestamp) {
        self.phase = phase;
        self.since = now;
    }
}

impl Machine {
    /// The name of its master, or else of its node.
    pub fn name(&self) -> &str {
        self.master.as_deref().or(self.node.as_deref()).unwrap_or_default()
    }

    pub fn id(&self) -> MachineId {
        match &self.master {
            Some(master) => MachineId::Master(master.clone()),
            None => MachineId::Node(self.name().to_owned()),
        }
    }

    fn is(&self, id: &MachineId) -> bool {
        match id {
            MachineId::Master(name) => self.master.as_ref() == Some(name),
            MachineId::Node(name) => self.master.is_none() && self.node.as_ref() == Some(name),
        }
    }

    pub(crate) fn enter(&mut self, step: Step, now: Timestamp) {
        self.step = step;
        self.since = Some(now);
        self.note = None;
    }

    /// Replaces the machine's order.
    pub(crate) fn order(&mut self, task: Task) {
        self.sequence += 1;
        self.is_stopped |= task.stops_services();
        self.is_on_trial |= task == Task::Try;
        self.task = Some(task);
    }
}
