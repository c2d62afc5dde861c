//! Logs the changes of an operation, and records those that explain a node's absence as Events of the Node.

use std::collections::BTreeMap;

use maintenance_model::api::Kind;
use maintenance_model::record::{MachineId, Operation, Step};
use registry::events::{Note, Recorder, Regarding};
use state::State;
use tracing::{info, warn};

use crate::nodes;

const COMPONENT: &str = "maintenance";

/// Reports what differs between two records of an operation.
pub fn report(recorder: &Recorder, state: &State, before: &Operation, after: &Operation) {
    let former_steps: BTreeMap<MachineId, Step> =
        before.machines.iter().map(|machine| (machine.id(), machine.step)).collect();
    for machine in &after.machines {
        if former_steps.get(&machine.id()) == Some(&machine.step) {
            continue;
        }
        info!(operation = after.id, machine = machine.name(), step = ?machine.step, "a machine has begun another step");
        let Some(node) = machine.node.as_ref().and_then(|node| state.get(&nodes::key(node))) else { continue };
        let Some((reason, message)) = describe(after, machine.step) else { continue };
        recorder.record(Note {
            regarding: Regarding::of(node),
            warning: machine.step == Step::Recovering,
            reason: reason.to_owned(),
            message: format!("{message}; see `barque maintenance status`"),
            component: COMPONENT,
        });
    }

    if before.abort.is_none()
        && let Some(abort) = &after.abort
    {
        warn!(operation = after.id, reason = abort.reason, "an operation has failed, and is taken back");
    }
    if before.halt != after.halt
        && let Some(halt) = &after.halt
    {
        warn!(operation = after.id, reason = halt.reason, next = halt.next, "an operation has halted");
    }
    if after.has_ended() {
        info!(operation = after.id, state = ?after.state(), "an operation has ended");
    }
}

/// The reason and the message of the Event for a step, if it has one.
fn describe(operation: &Operation, step: Step) -> Option<(&'static str, String)> {
    let release = operation.release.as_deref().unwrap_or_default();
    Some(match (operation.kind, step) {
        (Kind::Reboot, Step::Draining) => ("DrainingForReboot", "The node is drained for a reboot".to_owned()),
        (Kind::Reboot, Step::Restarting) => ("RebootOrdered", "The machine has the order to reboot".to_owned()),
        (Kind::Reboot, Step::Done) => ("RebootFinished", "The machine has rebooted, and has recovered".to_owned()),
        (Kind::Upgrade, Step::Restarting) => ("UpgradeStarted", format!("Barque restarts with release {release}")),
        (Kind::Upgrade, Step::Recovering) => ("UpgradeReturned", format!("Release {release} was taken back")),
        (Kind::Upgrade, Step::Done) => ("UpgradeFinished", format!("Release {release} is installed")),
        _ => return None,
    })
}
