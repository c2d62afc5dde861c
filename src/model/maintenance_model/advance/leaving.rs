//! How a machine gets out of an operation: when it is done, skipped or removed, and after a halt or `cancel`.

use super::health;
use super::pass::Pass;
use crate::api::Kind;
use crate::decision::NodeChange;
use crate::eligibility::SILENT;
use crate::limits::{BATCH_MAX, DOWN_AFTER, LEAVE_DEADLINE};
use crate::observation::Observed;
use crate::orders::{OrderState, Task};
use crate::record::{Phase, Step};
use crate::stop::Condition;
use crate::text;

pub const WINDOW_CLOSED: &str = "the schedule's window has closed";
const REMOVED: &str = "it was removed from the cluster";

/// Takes the machines off their way that may no longer go on.
pub fn redirect(pass: &mut Pass<'_>) {
    let mut leaving = pass.operation.machines.iter().filter(|machine| machine.step == Step::Leaving).count();
    for index in 0..pass.operation.machines.len() {
        let step = pass.machine(index).step;
        if step.is_final() || matches!(step, Step::Returning | Step::Recovering | Step::Leaving) {
            continue;
        }
        // A halted operation begins nothing anyway, and the machine that has halted it is not to look skipped.
        if pass.is_window_closed() && !pass.is_halted() && matches!(step, Step::Queued | Step::Due | Step::Draining) {
            pass.skip(index, WINDOW_CLOSED);
        }
        let is_skipped = pass.machine(index).skipped.is_some();
        if !is_skipped && pass.operation.phase != Phase::Return {
            match step {
                Step::Due if pass.is_halted() => pass.enter(index, Step::Queued),
                Step::Draining if pass.is_halted() => leave(pass, index),
                _ => {}
            }
        } else if !pass.machine(index).is_on_trial {
            if step.is_active() || leaving < BATCH_MAX {
                leave(pass, index);
                leaving += usize::from(pass.machine(index).step == Step::Leaving);
            }
        } else if pass.operation.phase == Phase::Install {
            // The other machines keep the new release, so this one keeps its trial.
            finish(pass, index);
        } else if is_skipped || step != Step::Passed {
            pass.enter(index, Step::Returning);
        }
    }
}

/// Handles a machine whose master or node is no longer in the cluster, and returns whether its step has changed.
pub fn notice_removal(pass: &mut Pass<'_>, index: usize, observed: &Observed) -> bool {
    let has_master = pass.machine(index).master.is_some();
    let is_member = if has_master { health::master(pass, index).is_some() } else { observed.node.is_some() };
    if is_member {
        return false;
    }
    pass.close_order(index);
    let machine = pass.machine_mut(index);
    machine.skipped = Some(REMOVED.to_owned());
    machine.is_on_trial = false;
    machine.is_complete = true;
    if machine.step == Step::Leaving {
        return false;
    }
    pass.enter(index, Step::Leaving);
    true
}

/// Begins to undo what the operation has left on a machine that is not on trial.
pub fn leave(pass: &mut Pass<'_>, index: usize) {
    let machine = pass.machine(index);
    let has_staged_files = pass.operation.has_trials() && machine.sequence > 0;
    let has_marked_node = pass.operation.kind == Kind::Reboot && !matches!(machine.step, Step::Queued | Step::Due);
    let needs_order = machine.is_stopped || has_staged_files;
    if !needs_order && !has_marked_node {
        return finish(pass, index);
    }
    if needs_order {
        pass.order(index, Task::Finish);
    }
    if has_marked_node {
        pass.change_node(index, NodeChange::Release);
    }
    pass.enter(index, Step::Leaving);
}

pub fn leaving(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    let is_marked = observed.node.is_some_and(|node| node.is_rebooting || node.has_own_cordon);
    let awaits_node = pass.operation.kind == Kind::Reboot && is_marked;
    if awaits_node {
        pass.change_node(index, NodeChange::Release);
    }
    if let Err(reason) = end_last_order(pass, index, observed) {
        return pass.wait_or_halt(index, reason, "confirmed that it will not stop", LEAVE_DEADLINE);
    }
    if awaits_node {
        return pass.wait_or_halt(index, "its node has to be uncordoned", "been released", LEAVE_DEADLINE);
    }
    finish(pass, index);
}

/// Succeeds when the order `Finish` has ended, or is not worth waiting for.
fn end_last_order(pass: &mut Pass<'_>, index: usize, observed: &Observed) -> Result<(), &'static str> {
    if pass.machine(index).task.is_none() {
        return Ok(());
    }
    let report = observed.answer.report();
    let progress = pass.progress(index, observed);
    if matches!(progress, Some(OrderState::Done | OrderState::Failed(_))) {
        // A reboot that had begun before it was withdrawn.
        let machine = pass.machine_mut(index);
        if let (Some(boot_id), Some(report)) = (&machine.boot_id, report) {
            machine.is_complete |= *boot_id != text::line(&report.boot_id);
        }
        pass.close_order(index);
        return Ok(());
    }

    // A master that looks healthy may still stop because of its earlier order. One that is down holds up the others anyway.
    let is_master_up = health::master(pass, index).is_some_and(|master| master.condition != Condition::Unreachable);
    let must_wait = pass.machine(index).is_stopped && is_master_up;
    if !must_wait && (pass.has_been_silent_for(index, DOWN_AFTER) || pass.is_overdue(index, LEAVE_DEADLINE)) {
        pass.close_order(index);
        return Ok(());
    }
    if report.is_none() {
        return Err(SILENT);
    }
    if progress.is_none() {
        pass.begin(index);
    }
    Err("it has to end its last order")
}

/// Ends a machine's part in the operation, or queues it again if it has only made way for a halt.
pub fn finish(pass: &mut Pass<'_>, index: usize) {
    pass.close_order(index);
    let is_returning = pass.operation.phase == Phase::Return;
    let machine = pass.machine_mut(index);
    machine.boot_id = None;
    machine.displaced.clear();
    let step = if machine.skipped.is_some() {
        Step::Skipped
    } else if machine.is_complete {
        Step::Done
    } else if is_returning {
        Step::Returned
    } else {
        Step::Queued
    };
    let was_active = machine.step.is_active();
    pass.enter(index, step);

    // The machines that have waited for this one get their whole deadline.
    if was_active {
        for other in pass.operation.machines.iter_mut().filter(|other| other.step == Step::Due) {
            other.since = Some(pass.clock.now);
        }
    }
}
