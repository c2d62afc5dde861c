//! One run: the order of a tick, and its end.

use maintenance_model::api::State;
use maintenance_model::record::Operation;

use super::administrator::Administrator;
use super::cluster::{Cluster, Member};
use super::invariants::{self, Invariants};
use super::leader::{self, Leader};
use super::scenario::{Context, Seconds, TICK};
use super::{Bug, Checked, faults};

/// No step's deadline is this long.
const STANDSTILL_MAX: Seconds = 45 * 60;
const RUN_MAX: Seconds = 6 * 60 * 60;
/// How often an operation may halt after the end of the faults, for those that have outlasted it.
const CALM_HALTS_MAX: u32 = 6;

pub(super) struct World {
    context: Context,
    cluster: Cluster,
    leader: Leader,
    administrator: Administrator,
    invariants: Invariants,
    /// The lines about the record that the trace has shown last.
    traced: Vec<String>,
}

impl World {
    pub fn new(seed: u64, bug: Option<Bug>, is_traced: bool) -> Self {
        let mut context = Context::new(seed, bug, is_traced);
        Self {
            cluster: Cluster::new(&mut context),
            context,
            leader: Leader::default(),
            administrator: Administrator::default(),
            invariants: Invariants::default(),
            traced: Vec::new(),
        }
    }

    /// Returns the kind of the operation and its last state.
    pub fn run(&mut self) -> Checked<String> {
        self.context.trace(format_args!("{:?}", self.context.scenario));
        let mut operation = leader::start(&self.cluster, &self.context)?;
        while !operation.has_ended() {
            self.tick(&mut operation)?;
            if self.administrator.calm_halts > CALM_HALTS_MAX && operation.state() == State::Halted {
                return self.halted_for_good(&operation);
            }
            self.check_progress(&operation)?;
        }
        invariants::check_end(&operation, &self.cluster, &self.context)?;
        Ok(format!("{:?} {:?}", operation.kind, operation.state()))
    }

    fn tick(&mut self, operation: &mut Operation) -> Checked {
        let Self { context, cluster, leader, .. } = self;
        context.now += TICK;
        faults::inject(operation, cluster, leader, context);
        leader.deliver(operation, cluster, context);
        for index in 0..cluster.members.len() {
            let leads = cluster.leader == Some(index);
            cluster.members[index].machine.tick(context, leads);
            let had_quorum = cluster.members[index].is_master() && cluster.has_quorum(context.now);
            let has_leader = cluster.leader.is_some();
            let Member { machine, maintainer, .. } = &mut cluster.members[index];
            maintainer.watch_for_stall(machine, has_leader, context);
            if let Some(stop) = maintainer.tick(machine, context) {
                context.trace(format_args!("{} stops: {stop:?}", machine.name));
                self.invariants.check_stop(&stop, index, had_quorum, cluster, context.now)?;
            }
        }
        cluster.tick(context);
        leader.pass(operation, cluster, context);
        self.administrator.tick(operation, cluster, context);
        self.trace_changes(operation);
        self.invariants.check(operation, &self.cluster, &self.context)
    }

    /// An operation may stay halted only in a cluster that has lost a master, or the agreement of its states.
    fn halted_for_good(&self, operation: &Operation) -> Checked<String> {
        let is_broken = |member: &Member| member.has_diverged || (member.is_voter && member.machine.is_removed);
        if self.cluster.members.iter().any(is_broken) {
            return Ok(format!("{:?} Halted", operation.kind));
        }
        Err(format!("stuck: it halts again and again: {:?}", operation.halt))
    }

    fn check_progress(&self, operation: &Operation) -> Checked {
        let steps_began = operation.machines.iter().filter_map(|machine| machine.since);
        let last_change = steps_began.fold(operation.since, Ord::max);
        let standstill = self.context.timestamp().duration_since(last_change).unsigned_abs().as_secs();
        if standstill > STANDSTILL_MAX || self.context.now > RUN_MAX {
            return Err(format!("stuck: {:?} in phase {:?}", operation.state(), operation.phase));
        }
        Ok(())
    }

    fn trace_changes(&mut self, operation: &Operation) {
        if !self.context.is_traced() {
            return;
        }
        let status = operation.status();
        let mut lines =
            vec![format!("{:?}, {:?}: {:?}, next {:?}", status.state, operation.phase, status.reason, status.next)];
        for machine in &operation.machines {
            let stopped = if machine.is_stopped { ", stopped" } else { "" };
            let note = machine.note.as_deref().unwrap_or_default();
            lines.push(format!(
                "  {}: {:?}, order {}{stopped}. {note}",
                machine.name(),
                machine.step,
                machine.sequence
            ));
        }
        for line in lines.iter().filter(|line| !self.traced.contains(line)) {
            self.context.trace(format_args!("{line}"));
        }
        self.traced = lines;
    }
}
