//! An operation as `barque maintenance status` shows it.

use jiff::Timestamp;

use crate::api::{Kind, MachineStatus, OperationStatus, State, Status};
use crate::record::{Machine, Operation, Phase, Step};
use crate::schedule::{self, ScheduleRecord};
use crate::text;

/// Returns the status of the last operation and of the schedule.
pub fn of(operation: Option<&Operation>, record: Option<&ScheduleRecord>, now: Timestamp) -> Status {
    Status {
        operation: operation.map(Operation::status),
        schedule: record.map(|record| record.schedule.clone()),
        window: record.and_then(|record| schedule::window(&record.schedule, now)).map(|window| window.opens),
        schedule_problem: record.and_then(|record| record.problem.clone()),
    }
}

impl Operation {
    pub fn status(&self) -> OperationStatus {
        let halt = self.halt.as_ref();
        let abort = self.abort.as_ref();
        let reason = match (halt, abort) {
            (Some(halt), Some(abort)) => {
                Some(format!("{} The operation was being taken back: {}", halt.reason, abort.reason))
            }
            (Some(halt), None) => Some(halt.reason.clone()),
            (None, abort) => abort.map(|abort| abort.reason.clone()),
        };
        let mut logs = halt.map(|halt| &halt.log).into_iter().chain(abort.map(|abort| &abort.log));
        let mut machines: Vec<&Machine> = self.machines.iter().collect();
        machines.sort_by_key(|machine| machine.step == Step::Skipped);
        OperationStatus {
            id: self.id.clone(),
            kind: self.kind,
            release: self.release.clone(),
            started_by: self.started_by.clone(),
            started_at: self.started_at,
            ended_at: self.ended_at,
            state: self.state(),
            reason,
            next: halt.map(|halt| halt.next.clone()).or_else(|| next_after_end(self)),
            log: logs.find(|log| !log.is_empty()).cloned().unwrap_or_default(),
            machines: machines.into_iter().map(|machine| row(self, machine)).collect(),
        }
    }
}

/// Returns a machine's row in the table.
pub(crate) fn row(operation: &Operation, machine: &Machine) -> MachineStatus {
    let is_reboot = operation.kind == Kind::Reboot;
    let step = match machine.step {
        Step::Unstaged | Step::Queued | Step::Due => "waiting",
        Step::Staging => "staging",
        Step::Draining => "draining",
        Step::Restarting if is_reboot => "rebooting",
        Step::Restarting => "restarting",
        Step::Checking if !machine.is_on_trial => "checking",
        Step::Checking | Step::HandingBack | Step::Confirming | Step::Rechecking => "on trial",
        Step::Leading => "leading",
        Step::Settling => "settling",
        Step::Passed => "passed",
        Step::Installing => "installing",
        Step::Returning | Step::Recovering => "returning",
        Step::Leaving => "finishing",
        Step::Done => "done",
        Step::Returned if operation.has_trials() => "returned",
        Step::Returned => "cancelled",
        Step::Skipped => "skipped",
    };
    let note = match machine.step {
        Step::Skipped => machine.skipped.clone(),
        Step::Queued if operation.phase == Phase::Backup && operation.has_trials() => {
            Some("the leader backs up the state first".to_owned())
        }
        Step::HandingBack => Some("leadership has to move back to another master".to_owned()),
        _ => machine.note.clone(),
    };
    MachineStatus {
        name: machine.name().to_owned(),
        is_master: machine.master.is_some(),
        node: machine.node.clone(),
        release: machine.release.clone(),
        step: step.to_owned(),
        since: machine.since,
        note,
        is_finished: machine.step.is_final(),
    }
}

/// Returns what is left to do after an operation has ended.
fn next_after_end(operation: &Operation) -> Option<String> {
    if !operation.has_ended() {
        return None;
    }
    let names = |is_wanted: fn(&Machine) -> bool| -> Vec<&str> {
        operation.machines.iter().filter(|machine| is_wanted(machine)).map(Machine::name).collect()
    };
    let left = names(|machine| !machine.is_complete);
    if operation.kind == Kind::Reboot {
        let next = format!("Not rebooted: {}. To reboot a machine, run `barque reboot NAME`.", text::names(&left));
        return (!left.is_empty()).then_some(next);
    }

    let release = operation.release.as_deref().unwrap_or_default();
    let on_trial = names(|machine| machine.is_on_trial);
    if operation.has_trials() && operation.state() != State::Succeeded {
        if !on_trial.is_empty() {
            return Some(format!(
                "Release {release} may still be on trial on {}. A reboot returns a machine to its installed release.",
                text::names(&on_trial)
            ));
        }
        let next = "Correct the cause, and run `barque upgrade apply` again.";
        return (operation.state() == State::Returned).then(|| next.to_owned());
    }
    if left.is_empty() {
        let next = "When you no longer need the way back to the previous release, run `barque upgrade finish`.";
        return Some(next.to_owned());
    }
    let command = if operation.has_trials() {
        "`barque upgrade apply` again with the same packages"
    } else {
        "`barque upgrade apply --installed` again"
    };
    let mut next = format!("Not upgraded to {release}: {}. When they are in order, run {command}.", text::names(&left));
    if !on_trial.is_empty() {
        // Until then such a machine counts as upgraded, although a reboot starts its previous release.
        next += &format!(" First end the trial on {} with `barque reboot NAME`.", text::names(&on_trial));
    }
    Some(next)
}
