//! The faults of a run, apart from the defect of its release.

use maintenance_model::record::Operation;

use super::cluster::{Cluster, Member};
use super::leader::Leader;
use super::machine::{Machine, NEVER};
use super::scenario::{Context, Goal, Seconds};

/// Longer than the deadlines of a drain and of a boot.
const VERY_LONG: Seconds = 25 * 60;

/// Injects a fault now and then.
pub fn inject(operation: &Operation, cluster: &mut Cluster, leader: &mut Leader, context: &mut Context) {
    if !context.has_faults() || !context.one_in(context.scenario.ticks_per_fault) {
        return;
    }
    let index = victim(operation, cluster, context);
    // One machine may be lost for good, unless the quorum needs it.
    let may_die = cluster.members.iter().all(|member| !member.machine.is_dead() && member.machine.slow_boot.is_none())
        && (!cluster.members[index].is_voter || context.scenario.voters() >= 3);
    let member = &mut cluster.members[index];
    let name = member.machine.name.clone();
    let fault = match context.index(20) {
        0..5 if !member.machine.is_off() => {
            let until = if context.one_in(4) { context.after(100..400) } else { context.after(10..60) };
            member.machine.power_off(until);
            "loses power"
        }
        5 if may_die && context.one_in(2) => {
            member.machine.power_off(NEVER);
            "dies"
        }
        6 if may_die => {
            member.machine.slow_boot = Some([NEVER, VERY_LONG, 400][context.index(3)]);
            "will boot slowly or never"
        }
        7..9 => {
            member.behind_until = context.after(10..90);
            "lags"
        }
        9 => {
            member.blocked_until = if context.one_in(2) { context.now + VERY_LONG } else { context.after(20..200) };
            "has a pod that a budget protects"
        }
        10 => {
            member.maintainer.fails_next_step = true;
            "will fail to stage or to install"
        }
        11 => {
            member.maintainer.locked_until = context.after(100..500);
            "has its package manager locked"
        }
        12..16 => {
            cluster.elect(index, context);
            "stands for election"
        }
        16..19 => {
            leader.unreliable_until = context.after(10..120);
            "and all others get unreliable asks"
        }
        19 if context.scenario.goal != Goal::Restart => {
            let machine = Machine::new(format!("j{}", cluster.members.len()), false, true);
            cluster.members.push(Member::new(machine, false, context.now));
            "is joined by a new node"
        }
        _ => return,
    };
    context.trace(format_args!("FAULT: {name} {fault}"));
}

/// Chooses a machine, and prefers those that the operation works on.
fn victim(operation: &Operation, cluster: &Cluster, context: &mut Context) -> usize {
    let active = operation.machines.iter().filter(|machine| machine.step.is_active());
    let active: Vec<usize> = active.filter_map(|machine| cluster.position(machine.name())).collect();
    if !active.is_empty() && context.one_in(2) {
        return active[context.index(active.len())];
    }
    context.index(cluster.members.len())
}
