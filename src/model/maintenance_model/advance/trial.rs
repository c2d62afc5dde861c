//! The steps of a release on trial, from the end of its first soak until all machines have passed.

use std::time::Duration;

use super::pass::Pass;
use super::{health, stopping};
use crate::eligibility::SILENT;
use crate::limits::{HAND_BACK_DEADLINE, LEAD, RECHECK_COST_MIN, RECHECKS_DEADLINE, RESTART_DEADLINE};
use crate::observation::Observed;
use crate::orders::{OrderState, Task, Trial};
use crate::record::{Machine, Phase, Step};
use crate::text;

/// Fails the upgrade if the states of the masters differ while one of them is on trial.
pub fn compare_digests(pass: &mut Pass<'_>) {
    let observation = pass.observation;
    let Some(differing) = observation.cluster.masters.iter().find(|master| master.has_different_state) else { return };
    if pass.operation.phase != Phase::Roll {
        return;
    }
    // Digests are compared with the leader's, so the master that differs may be the one that is right.
    let machines = &pass.operation.machines;
    let is_tried = |machine: &Machine| machine.is_on_trial && machine.master.is_some() && !machine.step.is_final();
    let tried = |name: &str| machines.iter().position(|machine| is_tried(machine) && machine.name() == name);
    let suspect = tried(&differing.name).or_else(|| tried(&observation.leader));
    let Some(index) = suspect.or_else(|| machines.iter().rposition(is_tried)) else { return };
    let predicate = format!(
        "runs the new release, and master {} computes another state than master {}: their digests differ",
        differing.name, observation.leader
    );
    pass.fail(index, &predicate, &[]);
}

/// Handles a trial that has ended by itself, and returns whether it has.
pub fn notice_end(pass: &mut Pass<'_>, index: usize, observed: &Observed) -> bool {
    if !pass.machine(index).is_on_trial {
        return false;
    }
    match observed.answer.report().and_then(|report| report.trial.as_ref()) {
        Some(Trial::Reverted(failure) | Trial::Crashed(failure)) => {
            pass.fail(index, &format!("failed with the new release: {}", text::clause(&failure.message)), &failure.log);
        }
        Some(Trial::Lost) if pass.machine(index).has_repeated => {
            pass.fail(index, "has rebooted or lost power twice while it tried the new release", &[]);
        }
        Some(Trial::Lost) => {
            pass.close_order(index);
            pass.machine_mut(index).has_repeated = true;
            pass.enter(index, Step::Queued);
        }
        Some(Trial::Guarded | Trial::Confirmed) | None => return false,
    }
    true
}

/// Continues with a machine that has been healthy on trial. The first voter also has to lead, while a majority is old.
pub fn end_soak(pass: &mut Pass<'_>, index: usize) {
    let is_voter = health::master(pass, index).is_some_and(|master| master.is_voter);
    let has_led = pass.observation.cluster.masters.iter().any(|master| {
        let machine = stopping::machine_of(pass, &master.name);
        master.is_voter && machine.is_some_and(|machine| matches!(machine.step, Step::Passed | Step::Rechecking))
    });
    if is_voter && !has_led {
        pass.enter(index, Step::Leading);
    } else {
        confirm(pass, index);
    }
}

pub fn leading(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    if notice_end(pass, index, observed) {
        return;
    }
    let mut health = health::is_healthy(pass, index, observed);
    if health.is_ok() && !stopping::is_leader(pass, index) {
        let name = pass.machine(index).name().to_owned();
        stopping::transfer_leadership(pass, &name);
        health = Err("leadership has to move to it".to_owned());
    }
    match pass.soak(index, health, LEAD).and_then(|()| health::is_proven(pass, index, observed)) {
        Ok(()) => pass.enter(index, Step::HandingBack),
        Err(reason) => pass.wait_or_fail(index, &reason, "led for a minute", RESTART_DEADLINE),
    }
}

pub fn handing_back(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    if notice_end(pass, index, observed) {
        return;
    }
    if stopping::is_leader(pass, index)
        && !pass.is_overdue(index, HAND_BACK_DEADLINE)
        && let Some(successor) = stopping::successor(pass)
    {
        return stopping::transfer_leadership(pass, &successor);
    }
    confirm(pass, index);
}

fn confirm(pass: &mut Pass<'_>, index: usize) {
    pass.order(index, Task::Confirm);
    pass.enter(index, Step::Confirming);
}

pub fn confirming(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    if notice_end(pass, index, observed) {
        return;
    }
    let reason = match pass.progress(index, observed) {
        Some(OrderState::Done) if is_confirmed(observed) => {
            pass.close_order(index);
            return pass.enter(index, Step::Passed);
        }
        Some(OrderState::Failed(failure)) => {
            let predicate = format!("failed to end its guard: {}", text::clause(&failure.message));
            return pass.fail(index, &predicate, &failure.log);
        }
        None if observed.answer.report().is_none() => SILENT,
        None => {
            pass.begin(index);
            "its guard has to end"
        }
        Some(_) => "its guard has to end",
    };
    pass.wait_or_fail(index, reason, "ended its guard", RESTART_DEADLINE);
}

/// Watches a machine that has passed. While it is not healthy, no other machine gets its turn.
pub fn passed(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    let mut health = health::is_healthy(pass, index, observed);
    if health.is_ok() && !is_confirmed(observed) {
        health = Err("it no longer reports its trial".to_owned());
    }
    if pass.operation.phase == Phase::Return {
        // A broken master would keep the others from returning, so it does not wait for its turn.
        if health.is_err() && pass.machine(index).master.is_some() {
            pass.enter(index, Step::Returning);
        }
        return;
    }
    if notice_end(pass, index, observed) {
        return;
    }
    match (health, pass.machine(index).step) {
        (Ok(()), Step::Passed) => {
            let id = pass.machine(index).id();
            pass.memory.verified.insert(id);
        }
        (Ok(()), _) => end_recheck(pass, index),
        (Err(_), Step::Passed) => pass.enter(index, Step::Rechecking),
        (Err(reason), _) => pass.wait_or_fail(index, &reason, "become healthy again", RESTART_DEADLINE),
    }
}

/// Continues with a machine that is healthy again. No other machine gets its turn during a recheck, and each recheck has a
/// new deadline, so their sum is limited too. Load can cause them, so that limit halts the upgrade instead of failing it.
fn end_recheck(pass: &mut Pass<'_>, index: usize) {
    let now = pass.clock.now;
    let machine = pass.machine(index);
    let id = machine.id();
    let lasted = Duration::try_from(now.duration_since(machine.since.unwrap_or(now))).unwrap_or_default();
    // The upper limit is for a wall clock that has jumped.
    let cost = lasted.clamp(RECHECK_COST_MIN, RESTART_DEADLINE);
    let total = machine.recheck_seconds.unwrap_or(0).saturating_add(cost.as_secs());

    pass.enter(index, Step::Passed);
    pass.memory.verified.insert(id);
    pass.machine_mut(index).recheck_seconds = Some(total);
    if total >= RECHECKS_DEADLINE.as_secs() {
        pass.halt(index, "has passed its trial, but keeps becoming unhealthy or answering late", &[]);
    }
}

fn is_confirmed(observed: &Observed) -> bool {
    observed.answer.report().is_some_and(|report| report.trial == Some(Trial::Confirmed))
}
