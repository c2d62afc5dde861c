//! Chooses the machines that are next.

use super::pass::Pass;
use super::{returning, stopping};
use crate::api::Kind;
use crate::limits::BATCH_MAX;
use crate::record::{Machine, Operation, Phase, Step};

pub fn assign(pass: &mut Pass<'_>) {
    match pass.operation.phase {
        Phase::Stage => fill_batch(pass, Step::Unstaged, Step::Staging),
        Phase::Roll => {
            fill_batch(pass, Step::Unstaged, Step::Staging);
            assign_stops(pass);
        }
        Phase::Install => {
            fill_batch(pass, Step::Passed, Step::Installing);
            assign_stops(pass);
        }
        Phase::Return => assign_returns(pass),
        Phase::Backup | Phase::Ended => {}
    }
}

/// Starts a step that restarts nothing, on as many machines as a batch has room for.
fn fill_batch(pass: &mut Pass<'_>, from: Step, to: Step) {
    let running = select(&pass.operation, |machine| machine.step == to).len();
    let waiting = select(&pass.operation, |machine| machine.step == from);
    for index in waiting.into_iter().take(BATCH_MAX.saturating_sub(running)) {
        pass.enter(index, to);
    }
}

/// Masters stop one at a time, and the leader last. Then one node stops alone, and then several together.
fn assign_stops(pass: &mut Pass<'_>) {
    let operation = &pass.operation;
    let busy = select(operation, |machine| has_turn(operation, machine));
    let blocks_all = |machine: &Machine| machine.master.is_some() || machine.step == Step::Rechecking;
    if busy.iter().any(|&index| blocks_all(pass.machine(index))) {
        return;
    }
    // A restart with an installed release cannot be taken back, so it waits until all trials have passed.
    let awaits_trials = operation.has_trials() && operation.phase == Phase::Roll;
    let queued = select(operation, |machine| {
        machine.step == Step::Queued && machine.skipped.is_none() && !(awaits_trials && machine.is_installed)
    });

    let masters: Vec<usize> = queued.iter().copied().filter(|&index| pass.machine(index).master.is_some()).collect();
    if let Some(&first) = masters.first() {
        if busy.is_empty() {
            let next = masters.iter().copied().find(|&index| !stopping::is_leader(pass, index)).unwrap_or(first);
            // The record has the machines in the order of their turns, which a return reverses.
            pass.operation.machines.swap(first, next);
            pass.enter(first, Step::Due);
        }
        return;
    }

    let has_succeeded = |machine: &Machine| matches!(machine.step, Step::Passed | Step::Done) && machine.sequence > 0;
    let is_proven = operation.machines.iter().any(|machine| machine.master.is_none() && has_succeeded(machine));
    let limit = if is_proven { nodes_at_once(operation) } else { 1 };
    for index in queued.into_iter().take(limit.saturating_sub(busy.len())) {
        pass.enter(index, Step::Due);
    }
}

/// Machines return in reverse order: nodes in batches, and then masters one at a time.
fn assign_returns(pass: &mut Pass<'_>) {
    let mut busy = select(&pass.operation, |machine| matches!(machine.step, Step::Returning | Step::Recovering));
    if busy.iter().any(|&index| pass.machine(index).master.is_some()) {
        return;
    }
    busy.retain(|&index| !returning::is_stuck_node(pass, index));

    let nodes = select(&pass.operation, |machine| machine.step == Step::Passed && machine.master.is_none());
    let room = nodes_at_once(&pass.operation).saturating_sub(busy.len());
    for &index in nodes.iter().rev().take(room) {
        pass.enter(index, Step::Returning);
    }
    if nodes.is_empty()
        && busy.is_empty()
        && let Some(index) = pass.operation.machines.iter().rposition(|machine| machine.step == Step::Passed)
    {
        pass.enter(index, Step::Returning);
    }
}

/// Whether a machine is out of service, or about to be.
fn has_turn(operation: &Operation, machine: &Machine) -> bool {
    match machine.step {
        Step::Staging | Step::Installing => false,
        Step::Leaving => machine.is_stopped || operation.kind == Kind::Reboot,
        step => step.is_active(),
    }
}

fn nodes_at_once(operation: &Operation) -> usize {
    let nodes = operation.machines.iter().filter(|machine| machine.node.is_some()).count();
    (nodes / 10).clamp(1, BATCH_MAX)
}

fn select(operation: &Operation, is_wanted: impl Fn(&Machine) -> bool) -> Vec<usize> {
    (0..operation.machines.len()).filter(|&index| is_wanted(&operation.machines[index])).collect()
}
