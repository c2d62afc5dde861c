//! `barque maintenance resume`, `skip` and `cancel`. Each only marks the record; the leader's next pass does the work.

use jiff::Timestamp;

use crate::api::{Change, Control};
use crate::record::{Abort, Operation, Phase, Step};
use crate::{names, text};

/// Returns the record after an administrator's change. A change that has been made already succeeds.
///
/// # Errors
/// A sentence that says why the change is not possible, and what is.
pub fn apply(operation: &Operation, control: &Control, user: &str, now: Timestamp) -> Result<Operation, String> {
    if control.operation != operation.id {
        return Err("Another operation has started meanwhile: see `barque maintenance status`.".to_owned());
    }
    if operation.has_ended() {
        return Err("The operation has ended: see `barque maintenance status`.".to_owned());
    }
    let mut operation = operation.clone();
    let user = text::line(user);
    match &control.change {
        Change::Resume => {}
        Change::Skip { name } => skip(&mut operation, name, &user, now)?,
        Change::Cancel => cancel(&mut operation, &user, now)?,
    }
    resume(&mut operation, now);
    Ok(operation)
}

/// Lifts a halt, and starts all deadlines again.
fn resume(operation: &mut Operation, now: Timestamp) {
    if operation.halt.take().is_none() {
        return;
    }
    operation.since = now;
    for machine in operation.machines.iter_mut().filter(|machine| machine.step.is_active()) {
        machine.since = Some(now);
    }
    for machine in &mut operation.machines {
        machine.recheck_seconds = None;
    }
}

fn skip(operation: &mut Operation, name: &str, user: &str, now: Timestamp) -> Result<(), String> {
    let index = names::find(&operation.machines, name)?;
    let is_halted = operation.halt.is_some();
    let machine = &mut operation.machines[index];
    if matches!(machine.step, Step::Done | Step::Returned) {
        return Err(format!("Machine {} is finished, so there is nothing to skip.", machine.name()));
    }
    // A machine can halt the operation again while it undoes its step. A second `skip` then gives it up as it is.
    if is_halted && machine.skipped.is_some() && machine.step.is_active() {
        machine.task = None;
        machine.is_stopped = false;
        machine.enter(Step::Skipped, now);
    }
    machine.skipped.get_or_insert_with(|| format!("{user} skipped it"));
    Ok(())
}

fn cancel(operation: &mut Operation, user: &str, now: Timestamp) -> Result<(), String> {
    match operation.phase {
        Phase::Install => {
            Err("The upgrade cannot be cancelled, because machines are installing the release. Complete it with \
             `barque maintenance resume` or `barque maintenance skip NAME`. To go back afterwards, run \
             `barque upgrade apply` with the previous packages."
                .to_owned())
        }
        Phase::Return | Phase::Ended => Ok(()),
        Phase::Stage | Phase::Backup | Phase::Roll => {
            let reason = format!("User {user} cancelled it.");
            operation.abort = Some(Abort { is_cancelled: true, reason, ..Abort::default() });
            operation.enter(Phase::Return, now);
            Ok(())
        }
    }
}
