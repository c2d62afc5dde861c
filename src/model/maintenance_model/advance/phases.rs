//! Takes an operation from one phase to the next.

use std::collections::BTreeSet;

use super::pass::Pass;
use crate::api::Kind;
use crate::limits::BACKUP_DEADLINE;
use crate::observation::Member;
use crate::record::{Halt, Machine, Phase, Step};
use crate::text;

pub fn advance(pass: &mut Pass<'_>) {
    let now = pass.clock.now;
    match pass.operation.phase {
        Phase::Stage => {
            let is_staging = |machine: &Machine| matches!(machine.step, Step::Unstaged | Step::Staging);
            if !pass.operation.machines.iter().any(is_staging) {
                pass.operation.enter(Phase::Backup, now);
            }
        }
        Phase::Backup => back_up(pass),
        Phase::Roll if pass.operation.has_trials() => end_trials(pass),
        Phase::Roll | Phase::Install | Phase::Return => end(pass),
        Phase::Ended => {}
    }
}

fn back_up(pass: &mut Pass<'_>) {
    let reason = match &pass.observation.backup {
        Some(Ok(())) => return pass.operation.enter(Phase::Roll, pass.clock.now),
        Some(Err(error)) => format!("The leader failed to back up the state: {}.", text::clause(error)),
        None if pass.memory.of_phase(&pass.operation, pass.clock).is_overdue(BACKUP_DEADLINE, pass.clock) => {
            format!("The leader has not backed up the state within {} minutes.", BACKUP_DEADLINE.as_secs() / 60)
        }
        None => {
            pass.decision.back_up = true;
            return;
        }
    };
    let next = "Correct that and run `barque maintenance resume`, or end the upgrade with `barque maintenance cancel`.";
    pass.operation.halt = Some(Halt { reason, next: next.to_owned(), ..Halt::default() });
}

/// Begins the installation once every machine has passed, and has been seen healthy since the last one did.
fn end_trials(pass: &mut Pass<'_>) {
    // A recheck keeps the others verified. Among many machines, some ask times out in almost every round.
    if !pass.operation.have_all_been_tried() {
        pass.memory.verified.clear();
    }
    if !pass.operation.have_all_passed() {
        return;
    }
    let mut passed = pass.operation.machines.iter().filter(|machine| machine.step == Step::Passed);
    if !passed.all(|machine| pass.memory.is_verified(&pass.operation, machine)) {
        return;
    }
    let Some(members) = &pass.observation.members else { return };
    let mut joined = newcomers(pass, members);
    // A new master would be tried after the nodes, and while the majority is new. It is named at the end instead.
    joined.retain(|machine| machine.master.is_none());
    if joined.is_empty() {
        pass.operation.enter(Phase::Install, pass.clock.now);
    }
    pass.operation.machines.extend(joined);
}

fn end(pass: &mut Pass<'_>) {
    if !pass.operation.are_all_finished() {
        return;
    }
    let has_succeeded = pass.operation.phase != Phase::Return;
    if has_succeeded && pass.operation.kind == Kind::Upgrade {
        let Some(members) = &pass.observation.members else { return };
        for mut machine in newcomers(pass, members) {
            machine.skipped = Some("it joined the cluster during the upgrade".to_owned());
            machine.step = Step::Skipped;
            pass.operation.machines.push(machine);
        }
    }
    let was_drained = |machine: &Machine| machine.step == Step::Done && machine.node.is_some();
    pass.decision.rebalance =
        has_succeeded && pass.operation.kind == Kind::Reboot && pass.operation.machines.iter().any(was_drained);
    pass.operation.enter(Phase::Ended, pass.clock.now);
    pass.operation.ended_at = Some(pass.clock.now);
}

/// Returns the members that the record lacks, and that do not run the new release.
fn newcomers(pass: &Pass<'_>, members: &[Member]) -> Vec<Machine> {
    let machines = &pass.operation.machines;
    let masters: BTreeSet<&String> = machines.iter().filter_map(|machine| machine.master.as_ref()).collect();
    let nodes: BTreeSet<&String> = machines.iter().filter_map(|machine| machine.node.as_ref()).collect();
    let mut newcomers = Vec::new();
    for member in members {
        let known = if member.is_master { &masters } else { &nodes };
        if known.contains(&member.name) || pass.operation.leads_to(&member.release) {
            continue;
        }
        let mut machine = Machine {
            release: text::release(&member.release),
            step: Step::Unstaged,
            has_joined: true,
            ..Machine::default()
        };
        if member.is_master {
            machine.master = Some(member.name.clone());
        } else {
            machine.node = Some(member.name.clone());
        }
        newcomers.push(machine);
    }
    newcomers
}
