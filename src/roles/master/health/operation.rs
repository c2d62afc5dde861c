//! The facts about rolling reboots and upgrades for this master's status.

use health::maintenance::{MaintenanceFacts, OperationFacts, OperationState};
use maintenance_model::api;
use maintenance_model::record::{Machine, Operation, Step};
use state::State;

/// Reads the facts from the records of `cluster`, which is the id with the epoch.
pub fn maintenance_facts(state: &State, cluster: &str) -> MaintenanceFacts {
    MaintenanceFacts {
        operation: maintenance::records::operation(state, cluster).map(|operation| describe(&operation)),
        schedule_problem: maintenance::records::schedule(state, cluster).and_then(|record| record.problem.clone()),
    }
}

fn describe(operation: &Operation) -> OperationFacts {
    let status = operation.status();
    let included: Vec<&Machine> = operation.machines.iter().filter(|machine| machine.step != Step::Skipped).collect();
    let stopped = || included.iter().filter(|machine| is_stopped_or_recovering(machine));
    OperationFacts {
        id: status.id,
        title: status.release.map_or_else(|| "reboot".to_owned(), |release| format!("upgrade to {release}")),
        state: match status.state {
            api::State::Running => OperationState::Running,
            api::State::Returning => OperationState::Returning,
            api::State::Halted => OperationState::Halted,
            api::State::Returned => OperationState::Returned,
            api::State::Succeeded if operation.window_closes.is_some() && !included.is_empty() => {
                OperationState::Rebooted
            }
            api::State::Succeeded | api::State::Cancelled => OperationState::Ended,
        },
        reason: status.reason,
        next: status.next,
        ended_at: status.ended_at,
        machines: included.len(),
        finished: included.iter().filter(|machine| machine.step.is_final() || machine.step == Step::Passed).count(),
        stopped_masters: stopped().filter_map(|machine| machine.master.clone()).collect(),
        stopped_nodes: stopped().filter_map(|machine| machine.node.clone()).collect(),
    }
}

fn is_stopped_or_recovering(machine: &Machine) -> bool {
    machine.is_stopped || matches!(machine.step, Step::Checking | Step::Settling | Step::Recovering)
}
