//! The steps that reboots, trials and restarts share: the wait for permission, the stop, and the checks after it.

use std::time::Duration;

use super::pass::{Pass, missed};
use super::{health, leaving, reboot, stopping, trial};
use crate::api::Kind;
use crate::limits::{BOOT_DEADLINE, RESTART_DEADLINE, SOAK, TURN_DEADLINE};
use crate::observation::Observed;
use crate::orders::{Allowed, OrderState, Task};
use crate::record::Step;
use crate::stop::Action;
use crate::{eligibility, text};

/// The goal of a machine that waits until it may stop.
const ALLOWED_TO_STOP: &str = "been able to stop";

pub fn due(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    if pass.is_node_down(index) {
        return pass.skip(index, "its node is down");
    }
    let Err(reason) = begin_turn(pass, index, observed) else { return };
    // The other node with a copy of its volume may be rebooting, which has deadlines of its own.
    let is_rebooting = |step: Step| matches!(step, Step::Draining | Step::Restarting | Step::Checking | Step::Settling);
    if pass.operation.machines.iter().any(|other| is_rebooting(other.step)) {
        pass.note(index, &reason);
    } else {
        pass.wait_or_halt(index, &reason, ALLOWED_TO_STOP, TURN_DEADLINE);
    }
}

fn begin_turn(pass: &mut Pass<'_>, index: usize, observed: &Observed) -> Result<(), String> {
    let report = eligibility::check(&observed.answer, Allowed::Restart)?;
    if observed.node.is_some_and(|node| !node.is_ready) {
        return Err("its node is not Ready".to_owned());
    }
    if pass.operation.kind == Kind::Reboot {
        return reboot::begin_drain(pass, index, observed, report);
    }
    stopping::prepare(pass, index, Action::Restart)?;
    let task = if pass.machine(index).is_installed { Task::Restart } else { Task::Try };
    pass.order(index, task);
    pass.enter(index, Step::Restarting);
    Ok(())
}

pub fn restarting(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    let progress = pass.progress(index, observed);
    // Until the order has ended, the report may still have the trial of an earlier one.
    let has_ended = matches!(progress, Some(OrderState::Done | OrderState::Failed(_)));
    if has_ended && trial::notice_end(pass, index, observed) {
        return;
    }
    let Some(report) = observed.answer.report() else {
        let reason = if pass.operation.kind == Kind::Reboot { "it has to boot" } else { "its services have to start" };
        return wait_for_return(pass, index, reason);
    };
    match progress {
        None => repeat_permission(pass, index),
        Some(OrderState::Running { waits_for }) => {
            let is_reboot = pass.operation.kind == Kind::Reboot;
            let usual = if is_reboot { "it has to shut down" } else { "its services have to stop and start" };
            wait_for_return(pass, index, waits_for.as_deref().unwrap_or(usual));
        }
        Some(OrderState::Done) if pass.machine(index).boot_id == Some(text::line(&report.boot_id)) => {
            wait_for_return(pass, index, "it reports a reboot, but has the same boot ID");
        }
        Some(OrderState::Done) => {
            pass.machine_mut(index).is_complete = pass.operation.kind == Kind::Reboot;
            pass.enter(index, Step::Checking);
        }
        Some(OrderState::Failed(failure)) => {
            let verb = if pass.operation.kind == Kind::Reboot { "reboot" } else { "restart" };
            pass.fail(index, &format!("failed to {verb}: {}", text::clause(&failure.message)), &failure.log);
            if !pass.machine(index).is_on_trial {
                pass.close_order(index);
                leaving::leave(pass, index);
            }
        }
    }
}

/// Handles a machine that has not begun its order to stop. The permission of an earlier pass may no longer hold.
fn repeat_permission(pass: &mut Pass<'_>, index: usize) {
    if pass.is_window_closed() {
        return pass.skip(index, leaving::WINDOW_CLOSED);
    }
    if pass.is_halted() {
        return pass.note(index, "the operation has halted");
    }
    let action = if pass.operation.kind == Kind::Reboot { Action::Reboot } else { Action::Restart };
    match stopping::prepare(pass, index, action) {
        Ok(()) => {
            pass.begin(index);
            pass.wait_or_halt(index, "it has to begin its order", "stopped", TURN_DEADLINE);
        }
        Err(reason) => pass.wait_or_halt(index, &reason, ALLOWED_TO_STOP, TURN_DEADLINE),
    }
}

/// Waits for a machine that stops or starts. The step may have begun with a long wait for permission, so the time
/// without an answer has a deadline of its own.
fn wait_for_return(pass: &mut Pass<'_>, index: usize, reason: &str) {
    let deadline = deadline(pass);
    pass.wait_or_fail(index, reason, "come back", TURN_DEADLINE + deadline);
    if pass.has_been_silent_for(index, deadline) {
        pass.fail(index, &missed("come back", deadline, eligibility::SILENT), &[]);
    }
}

pub fn checking(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    if trial::notice_end(pass, index, observed) {
        return;
    }
    if let Some(message) = health::agent_failure(pass, index, observed) {
        return fail_for_agent(pass, index, message);
    }
    let health = health::is_healthy(pass, index, observed);
    if pass.operation.kind == Kind::Reboot && health.is_ok() && health::is_proven(pass, index, observed).is_ok() {
        reboot::admit_waiting_pods(pass, index, observed);
    }
    if let Err(reason) = pass.soak(index, health, SOAK).and_then(|()| health::is_proven(pass, index, observed)) {
        return pass.wait_or_fail(index, &reason, "become healthy", deadline(pass));
    }

    if pass.machine(index).is_on_trial {
        return trial::end_soak(pass, index);
    }
    pass.close_order(index);
    pass.machine_mut(index).is_complete = true;
    match pass.operation.kind {
        Kind::Reboot => pass.enter(index, Step::Settling),
        Kind::Upgrade => leaving::leave(pass, index),
    }
}

/// An agent keeps the result of a failed check until it restarts, so `resume` alone would halt again.
fn fail_for_agent(pass: &mut Pass<'_>, index: usize, message: &str) {
    let was_halted = pass.is_halted();
    let name = pass.machine(index).name().to_owned();
    pass.fail(index, &format!("has an agent that does not work: {}", text::clause(message)), &[]);
    if !was_halted && let Some(halt) = &mut pass.operation.halt {
        halt.next = format!(
            "Correct that, repeat the check with `systemctl restart barque-node` on the machine, and run \
             `barque maintenance resume`. Or leave the machine out with `barque maintenance skip {name}`."
        );
    }
}

fn deadline(pass: &Pass<'_>) -> Duration {
    if pass.operation.kind == Kind::Reboot { BOOT_DEADLINE } else { RESTART_DEADLINE }
}
