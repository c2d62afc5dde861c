//! The steps that take a machine from its trial back to the installed release.

use super::pass::Pass;
use super::{health, leaving, stopping};
use crate::eligibility::SILENT;
use crate::limits::{DOWN_AFTER, GUARD_MAX, RETURN_DEADLINE, SOAK_AFTER_RETURN};
use crate::observation::Observed;
use crate::orders::{OrderState, Report, Task, Trial};
use crate::record::{Machine, Phase, Step};
use crate::stop::Action;
use crate::text;

pub fn returning(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    if let Some(report) = observed.answer.report() {
        keep_log(pass, index, report);
    }
    if pass.machine(index).task != Some(Task::Return) {
        withdraw_order(pass, index, observed);
    }
    let Some(report) = observed.answer.report() else { return wait(pass, index, SILENT) };
    match pass.progress(index, observed) {
        None => {
            let reason = begin(pass, index, report).err();
            wait(pass, index, reason.as_deref().unwrap_or("it has to begin its order"));
        }
        Some(OrderState::Running { waits_for }) => {
            wait(pass, index, waits_for.as_deref().unwrap_or("its services have to stop and start"));
        }
        Some(OrderState::Done) => {
            pass.machine_mut(index).is_on_trial = false;
            pass.enter(index, Step::Recovering);
        }
        Some(OrderState::Failed(failure)) => {
            // The guard may still run, so the machine still counts as stopped. It gets a new order after `resume`.
            pass.machine_mut(index).task = None;
            let predicate = format!("failed to return to its installed release: {}", text::clause(&failure.message));
            pass.halt(index, &predicate, &failure.log);
        }
    }
}

/// Takes the order of the trial from a machine. It stays stopped unless its guard is known to have ended.
fn withdraw_order(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    let has_ended = matches!(pass.progress(index, observed), Some(OrderState::Done | OrderState::Failed(_)));
    let trial = observed.answer.report().and_then(|report| report.trial.as_ref());
    if has_ended && trial.is_some_and(|trial| *trial != Trial::Guarded) {
        pass.close_order(index);
    }
    pass.machine_mut(index).task = None;
}

/// Tells a machine to return, if that restarts nothing or it may stop.
fn begin(pass: &mut Pass<'_>, index: usize, report: &Report) -> Result<(), String> {
    let has_order = pass.machine(index).task.is_some();
    if !has_order && pass.is_halted() {
        return Err("the operation has halted".to_owned());
    }
    let restarts = match report.trial {
        Some(Trial::Reverted(_) | Trial::Lost) => false,
        Some(Trial::Guarded | Trial::Confirmed | Trial::Crashed(_)) => true,
        None => pass.operation.leads_to(&report.release),
    };
    if restarts {
        stopping::prepare(pass, index, Action::Return)?;
    }
    let machine = pass.machine_mut(index);
    let is_stopped = machine.is_stopped || restarts;
    if !has_order {
        machine.order(Task::Return);
    }
    machine.is_stopped = is_stopped;
    pass.begin(index);
    Ok(())
}

/// Adds the guard's findings to a failure that the leader had noticed first.
fn keep_log(pass: &mut Pass<'_>, index: usize, report: &Report) {
    let name = pass.machine(index).name().to_owned();
    if let Some(Trial::Reverted(failure) | Trial::Crashed(failure)) = &report.trial
        && let Some(abort) = &mut pass.operation.abort
        && abort.machine == Some(name)
        && abort.log.is_empty()
    {
        abort.log = text::log(&failure.log);
    }
}

/// Waits until a machine serves again. Its state digest and its pod network do not count, because they may recover only
/// once all machines have returned.
pub fn recovering(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    let mut health = health::is_serving(pass, index, observed);
    if observed.answer.report().is_some_and(|report| pass.operation.leads_to(&report.release)) {
        health = Err("it still runs the new release".to_owned());
    }
    match pass.soak(index, health, SOAK_AFTER_RETURN) {
        Ok(()) => {
            pass.close_order(index);
            leaving::leave(pass, index);
        }
        Err(reason) => wait(pass, index, &reason),
    }
}

fn wait(pass: &mut Pass<'_>, index: usize, reason: &str) {
    let machine = pass.machine(index);
    let is_master = machine.master.is_some();
    if machine.skipped.is_some() {
        // The guard of a master could restart it together with the next one.
        let patience = if is_master && machine.is_stopped { GUARD_MAX } else { DOWN_AFTER };
        if pass.has_been_silent_for(index, patience) || (!is_master && pass.is_overdue(index, RETURN_DEADLINE)) {
            return leaving::finish(pass, index);
        }
    }
    // A node halts the return only when no other machine is left, so that the rest of the cluster gets back.
    let is_left = |other: &Machine| {
        other.step == Step::Passed || (other.master.is_some() && other.is_on_trial && !other.step.is_final())
    };
    if !is_master && pass.operation.phase == Phase::Return && pass.operation.machines.iter().any(is_left) {
        pass.note(index, reason);
    } else {
        pass.wait_or_halt(index, reason, "returned to its installed release", RETURN_DEADLINE);
    }
}

/// Whether a returning node is no longer waited for before the next machine returns.
pub fn is_stuck_node(pass: &mut Pass<'_>, index: usize) -> bool {
    pass.machine(index).master.is_none()
        && (pass.has_been_silent_for(index, DOWN_AFTER) || pass.is_overdue(index, RETURN_DEADLINE))
}
