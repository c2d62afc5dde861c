//! The steps that stage and install a package. Neither restarts anything.

use super::pass::Pass;
use super::{health, leaving};
use crate::eligibility::{self, SILENT};
use crate::limits::{INSTALL_DEADLINE, STAGE_DEADLINE};
use crate::observation::{Answer, Observed};
use crate::orders::{OrderState, Report, Task};
use crate::record::Step;
use crate::text;

pub fn staging(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    if pass.is_node_down(index) {
        return pass.skip(index, "its node is down");
    }
    let reason = match pass.progress(index, observed) {
        _ if observed.answer == Answer::Silent => SILENT,
        None if pass.machine(index).task.is_none() => return order_stage(pass, index, observed),
        None => {
            pass.begin(index);
            "it has to begin its order"
        }
        Some(OrderState::Running { waits_for }) => waits_for.as_deref().unwrap_or("it checks its package"),
        Some(OrderState::Done) => {
            pass.close_order(index);
            return pass.enter(index, Step::Queued);
        }
        Some(OrderState::Failed(failure)) => return reject(pass, index, &failure.message, &failure.log),
    };
    pass.wait_or_halt(index, reason, "staged its package", STAGE_DEADLINE);
}

fn order_stage(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    let has_new_release = observed.answer.report().is_some_and(|report| pass.operation.leads_to(&report.release));
    if pass.machine(index).has_joined && has_new_release {
        pass.machine_mut(index).is_complete = true;
        return pass.skip(index, eligibility::UP_TO_DATE);
    }
    match eligibility::package_for(&observed.answer, &pass.operation.packages).cloned() {
        Ok(package) => pass.order(index, Task::Stage { package, level: pass.observation.level }),
        Err(reason) => reject(pass, index, &reason, &[]),
    }
}

/// Handles a machine that cannot run the new release. One that has only just joined does not take the others back.
fn reject(pass: &mut Pass<'_>, index: usize, reason: &str, log: &[String]) {
    if pass.machine(index).has_joined {
        pass.skip(index, reason);
    } else {
        pass.fail(index, &format!("cannot run the new release: {}", text::clause(reason)), log);
    }
}

pub fn installing(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    let Some(report) = observed.answer.report() else {
        return pass.wait_or_halt(index, SILENT, "installed its package", INSTALL_DEADLINE);
    };
    let reason = match pass.progress(index, observed) {
        None if pass.machine(index).task.is_none() => {
            pass.machine_mut(index).has_repeated = false;
            return order_install(pass, index, report);
        }
        None => {
            pass.begin(index);
            "it has to begin its order"
        }
        Some(OrderState::Running { waits_for }) => waits_for.as_deref().unwrap_or("its package is being installed"),
        Some(OrderState::Done) => {
            let agent = health::agent_report(pass, index, observed);
            if agent.is_some() || !observed.node.is_some_and(|node| node.is_ready) {
                return end_installation(pass, index, report, agent);
            }
            "its agent does not answer"
        }
        Some(OrderState::Failed(failure)) => {
            let machine = pass.machine_mut(index);
            if !machine.has_repeated && machine.boot_id != Some(text::line(&report.boot_id)) {
                machine.has_repeated = true;
                return order_install(pass, index, report);
            }
            let message = text::clause(&failure.message);
            pass.halt(index, &format!("failed to install its package: {message}"), &failure.log);
            // It gets a new order after `resume`.
            pass.close_order(index);
            pass.enter(index, Step::Passed);
            pass.machine_mut(index).note = Some(message);
            return;
        }
    };
    pass.wait_or_halt(index, reason, "installed its package", INSTALL_DEADLINE);
}

fn order_install(pass: &mut Pass<'_>, index: usize, report: &Report) {
    pass.machine_mut(index).boot_id = Some(text::line(&report.boot_id));
    pass.order(index, Task::Install);
}

/// A machine needs one more restart if a reboot or a crash loop has started the old release of a service since its trial.
fn end_installation(pass: &mut Pass<'_>, index: usize, report: &Report, agent: Option<&Report>) {
    let is_new = |report: &Report| pass.operation.leads_to(&report.release);
    let runs_new_release = is_new(report) && agent.is_none_or(is_new);
    pass.close_order(index);
    let machine = pass.machine_mut(index);
    machine.boot_id = None;
    machine.is_on_trial = false;
    machine.is_installed = true;
    machine.is_complete = runs_new_release;
    if runs_new_release {
        leaving::leave(pass, index);
    } else {
        pass.enter(index, Step::Queued);
    }
}
