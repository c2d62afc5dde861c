//! Asks the one decision whether a machine may stop, and moves leadership away from it.

use super::pass::Pass;
use crate::limits::TRANSFER_INTERVAL;
use crate::record::{Machine, Step};
use crate::stop::{self, Action, Condition, Stop, Verdict, Workload};

/// Judges the stop of a machine. The machines that the record has as stopped count as down.
pub fn judge(pass: &Pass<'_>, index: usize, action: Action, workloads: &[Workload]) -> Verdict {
    let machine = pass.machine(index);
    let mut cluster = pass.observation.cluster.clone();
    for other in &pass.operation.machines {
        if other.is_stopped {
            cluster.stopped_masters.extend(other.master.clone());
        }
        // A drain keeps others from beginning. Two drains that have begun must not wait for each other.
        let is_ahead = machine.step == Step::Due && other.step == Step::Draining;
        if other.is_stopped || is_ahead {
            cluster.stopped_nodes.extend(other.node.clone());
        }
    }
    let mut stop = Stop::new(action, machine.master.as_deref(), machine.node.as_deref());
    stop.workloads = workloads.to_vec();
    stop::decide(&cluster, &stop)
}

/// Returns the first obstacle of a verdict, or else its first outage if that lacks consent.
pub fn accept(verdict: &Verdict, allow_downtime: bool) -> Result<(), String> {
    if let Some(obstacle) = verdict.obstacles.first() {
        return Err(obstacle.to_string());
    }
    match verdict.outages.first() {
        Some(outage) if !allow_downtime => {
            Err(format!("{outage} To accept that, cancel the operation and start it again with --allow-downtime."))
        }
        _ => Ok(()),
    }
}

/// Checks that a machine's services may stop at this moment. If it leads, leadership is transferred first.
pub fn prepare(pass: &mut Pass<'_>, index: usize, action: Action) -> Result<(), String> {
    let allow_downtime = pass.operation.allow_downtime || action == Action::Return;
    accept(&judge(pass, index, action, &[]), allow_downtime)?;
    if is_leader(pass, index)
        && let Some(successor) = successor(pass)
    {
        transfer_leadership(pass, &successor);
        return Err(format!("leadership has to move to master {successor}"));
    }
    Ok(())
}

pub fn is_leader(pass: &Pass<'_>, index: usize) -> bool {
    pass.machine(index).master.as_ref() == Some(&pass.observation.leader)
}

/// Returns the best other master to lead: one whose release is not on trial, and that will not stop again.
pub fn successor(pass: &Pass<'_>) -> Option<String> {
    let observation = pass.observation;
    let mut candidates = Vec::new();
    for master in &observation.cluster.masters {
        let machine = machine_of(pass, &master.name);
        let is_able = master.is_voter && master.condition == Condition::Current;
        if is_able && master.name != observation.leader && !machine.is_some_and(|machine| machine.is_stopped) {
            let is_on_trial = machine.is_some_and(|machine| machine.is_on_trial);
            let will_stop = machine.is_some_and(|machine| !machine.step.is_final());
            candidates.push((is_on_trial, master.has_different_state, will_stop, &master.name));
        }
    }
    candidates.into_iter().min().map(|(.., name)| name.clone())
}

pub fn machine_of<'a>(pass: &'a Pass<'_>, master: &str) -> Option<&'a Machine> {
    pass.operation.machines.iter().find(|machine| machine.master.as_deref() == Some(master))
}

pub fn transfer_leadership(pass: &mut Pass<'_>, successor: &str) {
    let uptime = pass.clock.uptime;
    if pass.memory.transferred_at.is_none_or(|last| uptime.saturating_sub(last) >= TRANSFER_INTERVAL) {
        pass.memory.transferred_at = Some(uptime);
        pass.decision.transfer_leadership = Some(successor.to_owned());
    }
}
