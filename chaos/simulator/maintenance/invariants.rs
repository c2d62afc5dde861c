//! The checks of a run. They judge by what the machines do, not by what the record says about them.

use std::collections::BTreeSet;

use maintenance_model::api::State;
use maintenance_model::record::Operation;

use super::Checked;
use super::cluster::{Cluster, Member};
use super::machine::{NEW, OLD, Power};
use super::maintainer::Stop;
use super::scenario::{Context, Defect, Goal, Seconds};

/// The time in which a failure cannot yet prevent a stop: the leader has to notice it, and an ask may be on its way.
pub const FORESIGHT: Seconds = 20;
const RETURN_WITHIN: Seconds = 10 * 60;

#[derive(Default)]
pub struct Invariants {
    /// The machines that the operation has stopped, and that have not come back yet.
    stopped: BTreeSet<usize>,
    /// The orders that have stopped a machine, as its index with their sequence number.
    carried_out: BTreeSet<(usize, u32)>,
    /// When the release first ran where its defect shows.
    failing_since: Option<Seconds>,
}

impl Invariants {
    /// Checks the stop of a machine. `had_quorum` is from just before it.
    pub fn check_stop(
        &mut self,
        stop: &Stop,
        index: usize,
        had_quorum: bool,
        cluster: &Cluster,
        now: Seconds,
    ) -> Checked {
        let member = &cluster.members[index];
        let name = &member.machine.name;
        self.stopped.insert(index);
        self.check_one_master(cluster)?;
        if let Stop::Reboot(order) | Stop::Restart(order) = stop
            && !self.carried_out.insert((index, order.sequence))
        {
            return Err(format!("order-repeated: order {} stops {name} again", order.sequence));
        }

        let was_up_lately = |other: &Member| {
            other.machine.name != *name
                && other.machine.master.is_some_and(|master| master.last_ready + FORESIGHT >= now)
        };
        // With one or two voters the outage is unavoidable. A guard reverts whatever has happened to the others.
        let is_redundant = cluster.masters().filter(|master| master.is_voter).count() > 2;
        let is_ordered = !matches!(stop, Stop::Revert);
        if is_ordered && member.is_voter && is_redundant && had_quorum && !cluster.is_quorum(was_up_lately) {
            return Err(format!("quorum-lost: {name} stops although the quorum needs it"));
        }

        if matches!(stop, Stop::Reboot(_)) {
            self.check_volumes(index, cluster, now)?;
            if member.has_pods {
                return Err(format!("not-drained: {name} reboots with its pods"));
            }
        }
        Ok(())
    }

    fn check_one_master(&self, cluster: &Cluster) -> Checked {
        let mut names = Vec::new();
        for (index, member) in cluster.members.iter().enumerate() {
            if member.is_master() && (self.stopped.contains(&index) || member.maintainer.is_guarding()) {
                names.push(member.machine.name.as_str());
            }
        }
        if names.len() > 1 { Err(format!("two-masters-stopped: {}", names.join(" and "))) } else { Ok(()) }
    }

    fn check_volumes(&self, index: usize, cluster: &Cluster, now: Seconds) -> Checked {
        for (number, [first, second]) in cluster.volumes.iter().enumerate() {
            for (own, other) in [(first, second), (second, first)] {
                let is_other_lost = self.stopped.contains(&other.member) || other.last_current + FORESIGHT < now;
                if own.member == index && is_other_lost {
                    let name = &cluster.members[index].machine.name;
                    return Err(format!(
                        "last-copy-stopped: {name} reboots, and the other copy of v{number} is not current"
                    ));
                }
            }
        }
        Ok(())
    }

    /// The checks after each tick.
    pub fn check(&mut self, operation: &Operation, cluster: &Cluster, context: &Context) -> Checked {
        let now = context.now;
        self.stopped.retain(|index| {
            let machine = &cluster.members[*index].machine;
            let is_back = machine.power == Power::On && machine.executor(now).is_some();
            // A machine that the administrator has given up counts as failed from then on.
            let is_given_up = machine.is_off() && is_skipped(operation, &machine.name);
            !is_back && !is_given_up && !machine.is_removed
        });
        if let Some(halt) = &operation.halt
            && operation.state() == State::Halted
            && (halt.reason.is_empty() || !halt.next.contains("barque "))
        {
            return Err(format!("unexplained: {halt:?}"));
        }
        if context.scenario.is_calm() {
            self.check_calm(operation, cluster, context)?;
        }
        Ok(())
    }

    fn check_calm(&mut self, operation: &Operation, cluster: &Cluster, context: &Context) -> Checked {
        let now = context.now;
        if context.scenario.voters() > 2 && !cluster.has_quorum(now) {
            return Err("quorum-lost: without any other fault".to_owned());
        }
        if let Some(halt) = &operation.halt {
            return Err(format!("wrong-verdict: it halts without any other fault: {}", halt.reason));
        }
        if !context.scenario.has_visible_defect() {
            return Ok(());
        }
        let mut upgraded = cluster.members.iter().filter(|member| member.machine.runs(NEW)).peekable();
        let Some(since) = self.failing_since else {
            let is_failing = match context.scenario.defect() {
                Some(Defect::ExitsOnNodes) => upgraded.any(|member| !member.is_master()),
                Some(Defect::DivergesOnTwo) => upgraded.any(|member| member.has_diverged),
                _ => upgraded.peek().is_some(),
            };
            self.failing_since = is_failing.then_some(now);
            return Ok(());
        };
        match upgraded.next() {
            Some(member) if now > since + RETURN_WITHIN && operation.abort.is_some() => Err(format!(
                "slow-return: {} still runs the release that has failed since {since}",
                member.machine.name
            )),
            _ => Ok(()),
        }
    }
}

/// Checks an operation that has ended.
pub fn check_end(operation: &Operation, cluster: &Cluster, context: &Context) -> Checked {
    let scenario = context.scenario;
    let status = operation.status();
    let expected = if scenario.has_visible_defect() { State::Returned } else { State::Succeeded };
    if scenario.is_calm() && status.state != expected {
        return Err(format!("wrong-verdict: {:?} instead of {expected:?}: {:?}", status.state, status.reason));
    }
    if status.state == State::Returned && status.reason.as_deref().is_none_or(str::is_empty) {
        return Err("unexplained: it has returned without a reason".to_owned());
    }
    for member in cluster.members.iter().filter(|member| !member.machine.is_removed) {
        let name = &member.machine.name;
        let is_included = operation.machines.iter().any(|machine| machine.name() == name);
        // A round of reboots is for the machines at its start, and an upgrade cannot see a node that joins at its very end.
        let is_too_late =
            !is_included && (scenario.goal == Goal::Reboot || member.joined_at + FORESIGHT >= context.now);
        // A long list of names ends with the number of the others.
        let is_named =
            status.next.as_deref().is_some_and(|next| next.contains(name.as_str()) || next.contains(" more"));
        let is_left_out = is_too_late || (is_named && is_skipped(operation, name));
        if let Some(flaw) = flaw(member, is_left_out, status.state, scenario.goal) {
            return Err(format!("wrong-end: {:?}, but {name} {flaw}", status.state));
        }
    }
    Ok(())
}

fn flaw(member: &Member, is_left_out: bool, state: State, goal: Goal) -> Option<&'static str> {
    let machine = &member.machine;
    let (wanted, unwanted) = if state == State::Succeeded { (NEW, OLD) } else { (OLD, NEW) };
    if member.node.is_cordoned != member.is_cordoned_by_administrator || member.node.is_rebooting {
        return Some("has the wrong cordon or annotation");
    }
    if is_left_out {
        return None;
    }
    match goal {
        Goal::Reboot if state == State::Succeeded && machine.boot == 0 => Some("was not rebooted"),
        Goal::Reboot => None,
        // An upgrade without a trial cannot return.
        Goal::Restart if state != State::Succeeded => None,
        _ if machine.has_trial_units || member.maintainer.is_guarding() => Some("is still on trial"),
        _ if machine.installed != wanted => Some("has the other release installed"),
        _ if machine.runs(unwanted) => Some("runs the other release"),
        _ => None,
    }
}

fn is_skipped(operation: &Operation, name: &str) -> bool {
    operation.machines.iter().any(|machine| machine.name() == name && machine.skipped.is_some())
}
