//! The state of a planned shutdown, which its coordinator shares with the pod workers and the node's registration.

use crate::limits::{SHUTDOWN_NODE_DEADLINE, SHUTDOWN_REPORT_DEADLINE, SHUTDOWN_STOP_MARGIN};
use crate::pod::shutdown::{Group, Progress};
use crate::pod::termination::Turn;
use k8s_openapi::api::core::v1::Pod;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

/// How the machine goes down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MachineStop {
    /// It reboots.
    Reboot,
    /// It is powered off or halted.
    PowerOff,
}

/// The limits of the pods' grace periods in a planned shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShutdownOptions {
    /// For ordinary pods.
    pub grace_seconds: u32,
    /// For critical pods, which are stopped after the others.
    pub critical_grace_seconds: u32,
}

impl Default for ShutdownOptions {
    fn default() -> Self {
        Self { grace_seconds: 90, critical_grace_seconds: 30 }
    }
}

impl ShutdownOptions {
    /// How long a planned shutdown takes at most.
    pub fn duration_max(&self) -> Duration {
        let graces = Duration::from_secs(u64::from(self.grace_seconds) + u64::from(self.critical_grace_seconds));
        graces + 2 * (SHUTDOWN_STOP_MARGIN + SHUTDOWN_REPORT_DEADLINE + SHUTDOWN_NODE_DEADLINE)
    }

    pub(crate) fn grace_seconds_of(&self, group: Group) -> u32 {
        if group == Group::Critical { self.critical_grace_seconds } else { self.grace_seconds }
    }
}

/// A planned shutdown.
#[derive(Debug, Clone)]
pub(crate) struct PlannedShutdown {
    pub cause: MachineStop,
    /// The last group whose turn has come.
    pub group: Option<Group>,
    /// The progress of the pods whose turn has come, by uid.
    pub pods: BTreeMap<String, Progress>,
    /// The volumes in use in the last status of the Node that has announced the shutdown.
    pub announced: Option<BTreeSet<String>>,
}

/// The planned shutdown of a node, once it has begun.
#[derive(Debug, Default)]
pub(crate) struct ShutdownState(pub watch::Sender<Option<Box<PlannedShutdown>>>);

impl ShutdownState {
    /// How the machine goes down, if it does.
    pub fn cause(&self) -> Option<MachineStop> {
        Some(self.0.borrow().as_ref()?.cause)
    }

    /// When a pod is stopped; `None` without a shutdown.
    pub fn turn(&self, pod: Option<&Pod>, options: &ShutdownOptions) -> Option<Turn> {
        let (current, own) = (self.0.borrow().as_ref()?.group, Group::of(pod));
        let now = Turn::Now { grace_seconds_max: options.grace_seconds_of(own).into() };
        Some(if current >= Some(own) { now } else { Turn::Later })
    }

    /// Waits until the shutdown has begun.
    pub fn begun(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut changes = self.0.subscribe();
        async move {
            // An error means that the agent ends.
            let _ = changes.wait_for(Option::is_some).await;
        }
    }

    /// Records the progress of a pod.
    pub fn record_progress(&self, uid: &str, progress: Progress) {
        self.update(|shutdown| shutdown.pods.insert(uid.to_owned(), progress) != Some(progress));
    }

    /// Records that the Node's status has announced the shutdown, with these volumes in use.
    pub fn record_announcement(&self, volumes: &BTreeSet<String>) {
        self.update(|shutdown| shutdown.announced.replace(volumes.clone()).as_ref() != Some(volumes));
    }

    /// Changes a shutdown that has begun; `change` returns whether it did.
    pub fn update(&self, change: impl FnOnce(&mut PlannedShutdown) -> bool) {
        self.0.send_if_modified(|shutdown| shutdown.as_deref_mut().is_some_and(change));
    }
}
