//! Explains a node whose turn it is in a rolling reboot or upgrade.
//!
//! The reason of a halt may name objects that the caller must not read, so a finding only points to
//! `barque maintenance status`, which has a permission of its own.

use std::collections::BTreeMap;

use maintenance_model::annotations;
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

#[derive(Deserialize)]
struct Annotated {
    metadata: Annotations,
}

#[derive(Deserialize)]
struct Annotations {
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

impl View for Annotated {}

/// Returns a notice if an operation works on this node, or a problem if it has halted there.
pub(super) fn turn(view: &Inspector<'_>, node: &Stored) -> Option<Finding> {
    let record = summaries::of::<Record>(view.state.get(&operation_key())?);
    let operation = record.spec.as_ref().filter(|operation| !operation.has_ended())?;
    let machine = operation.machines.iter().find(|machine| machine.node.as_deref() == Some(&*node.key.name))?;
    let name = view.name(&node.key);
    let noun = if operation.kind == Kind::Reboot { "reboot" } else { "upgrade" };

    let has_halted_here = operation.halt.as_ref().is_some_and(|halt| halt.machine.as_deref() == Some(machine.name()));
    let finding = if has_halted_here {
        Cause::Maintenance
            .problem(format!("A rolling {noun} has halted at {name}."))
            .fix("Read the reason, correct it, and run `barque maintenance resume`.")
    } else if machine.step.is_active() {
        Cause::Maintenance
            .notice(format!("It is the turn of {name} in a rolling {noun}."))
            .fix("Wait for the operation.")
    } else {
        return None;
    };
    Some(finding.run("barque maintenance status"))
}

/// Whether an operation has cordoned this node, and will uncordon it.
pub(super) fn has_cordoned(node: &Stored) -> bool {
    node.decode::<Annotated>().is_ok_and(|node| node.metadata.annotations.contains_key(annotations::CORDONED))
}
