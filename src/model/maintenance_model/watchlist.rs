//! Chooses what the leader observes in a pass.

use crate::api::Kind;
use crate::limits::{BATCH_MAX, RECHECKS_PER_PASS};
use crate::memory::Memory;
use crate::observation::{Watch, Watchlist};
use crate::record::{Machine, MachineId, Operation, Phase, Step};

/// Returns what the next call of [`advance`](crate::advance()) needs.
pub fn watchlist(operation: &Operation, memory: &Memory) -> Watchlist {
    if operation.has_ended() {
        return Watchlist::default();
    }
    let mut watched: Vec<&Machine> = operation.machines.iter().filter(|machine| machine.step.is_active()).collect();
    let mut needs_members = operation.kind == Kind::Upgrade && operation.are_all_finished();

    // A release may fail after a machine has passed. So masters stay watched, and nodes are watched in turn.
    if rechecks(operation) {
        let passed = operation.machines.iter().filter(|machine| machine.step == Step::Passed);
        let (masters, mut nodes): (Vec<&Machine>, Vec<&Machine>) = passed.partition(|machine| machine.master.is_some());
        watched.extend(masters);
        if operation.phase == Phase::Roll && operation.have_all_passed() {
            nodes.retain(|machine| !memory.is_verified(operation, machine));
            needs_members |= nodes.len() <= BATCH_MAX;
            watched.extend(nodes.into_iter().take(BATCH_MAX));
        } else if !nodes.is_empty() {
            let first = memory.passes.wrapping_mul(RECHECKS_PER_PASS) % nodes.len();
            nodes.rotate_left(first);
            watched.extend(nodes.into_iter().take(RECHECKS_PER_PASS));
        }
    }
    let machines = watched.into_iter().map(|machine| watch(operation, machine)).collect();
    Watchlist { machines, needs_members: needs_members && operation.halt.is_none() }
}

/// The leader's interest in a machine on trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The leader asks the machine in each pass.
    Watched,
    /// The leader may not ask the machine for a long time.
    Unwatched,
    /// No operation will end the machine's trial.
    Abandoned,
}

/// Returns the standing of a machine on trial. `operation` is the one that has not ended.
pub fn standing(operation: Option<&Operation>, id: &MachineId) -> Standing {
    let Some(operation) = operation else { return Standing::Abandoned };
    match operation.machines.iter().find(|machine| machine.id() == *id) {
        Some(machine) if machine.step.is_active() => Standing::Watched,
        Some(machine) if machine.step == Step::Passed && machine.master.is_some() && rechecks(operation) => {
            Standing::Watched
        }
        Some(machine) if !machine.step.is_final() => Standing::Unwatched,
        _ => Standing::Abandoned,
    }
}

/// Whether the leader still watches the machines that have passed their trials.
fn rechecks(operation: &Operation) -> bool {
    matches!(operation.phase, Phase::Roll | Phase::Return) && operation.has_trials()
}

fn watch(operation: &Operation, machine: &Machine) -> Watch {
    let is_drained = operation.kind == Kind::Reboot && machine.node.is_some();
    let awaits_workloads = matches!(machine.step, Step::Draining | Step::Checking | Step::Settling);
    Watch {
        id: machine.id(),
        node: machine.node.clone(),
        needs_plan: is_drained && machine.step == Step::Due,
        needs_pods: is_drained && machine.step == Step::Draining,
        displaced: if awaits_workloads { machine.displaced.clone() } else { Vec::new() },
    }
}
