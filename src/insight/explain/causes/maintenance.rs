//! Explains a node whose turn it is in a rolling reboot or upgrade.
//!
//! The reason of a halt may name objects that the caller must not read, so a finding only points to
//! `barque maintenance status`, which has a permission of its own.

use maintenance_model::api::Kind;
use maintenance_model::record::{Operation, operation_key};
use serde::Deserialize;
use state::Stored;
use views::View;

use crate::finding::{Cause, Finding};
use crate::inspector::Inspector;
use crate::summaries;

#[derive(Default, Deserialize)]
struct Record {
    spec: Option<Operation>,
}

impl View for Record {}

/// Returns a notice if an operation works on this node, or a problem if it has halted there.
pub(super) fn turn(view: &Inspector<'_>, node: &Stored) -> Option<Finding> {
    let record = summaries::of::<Record>(view.state.get(&operation_key())?);
    let operation = record.spec.as_ref().filter(|operation| !operation.has_ended())?;
    let machine = operation.machines.iter().find(|machine| machine.node.as_deref() == Some(&*node.key.name))?;
    if !machine.step.is_active() {
        return None;
    }

    let name = view.name(&node.key);
    let noun = if operation.kind == Kind::Reboot { "reboot" } else { "upgrade" };
    let finding = if operation.halt.is_some() {
        Cause::Maintenance
            .problem(format!("A rolling {noun} has halted during the turn of {name}."))
            .fix("Read the reason, correct it, and run `barque maintenance resume`.")
    } else {
        Cause::Maintenance
            .notice(format!("It is the turn of {name} in a rolling {noun}."))
            .fix("Wait. To end the operation, run `barque maintenance cancel`.")
    };
    Some(finding.run("barque maintenance status"))
}
