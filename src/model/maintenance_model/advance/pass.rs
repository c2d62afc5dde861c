//! The state of one pass, and what all steps share: waits, orders, halts and failures.

use std::time::Duration;

use crate::decision::{Decision, NodeChange};
use crate::limits::{DOWN_AFTER, NOTE_INTERVAL};
use crate::memory::{Clock, Memory, Timers};
use crate::observation::{Observation, Observed};
use crate::orders::{OrderState, Task};
use crate::record::{Abort, Halt, Machine, Operation, Phase, Step};
use crate::text;

/// Machines are addressed by their index in the record.
pub struct Pass<'a> {
    /// The record, with the changes so far.
    pub operation: Operation,
    pub observation: &'a Observation,
    pub memory: &'a mut Memory,
    pub clock: Clock,
    pub decision: Decision,
}

impl Pass<'_> {
    pub fn machine(&self, index: usize) -> &Machine {
        &self.operation.machines[index]
    }

    pub fn machine_mut(&mut self, index: usize) -> &mut Machine {
        &mut self.operation.machines[index]
    }

    pub fn timers(&mut self, index: usize) -> &mut Timers {
        self.memory.of_step(&self.operation.machines[index], self.clock)
    }

    pub fn enter(&mut self, index: usize, step: Step) {
        self.operation.machines[index].enter(step, self.clock.now);
    }

    pub fn is_halted(&self) -> bool {
        self.operation.halt.is_some()
    }

    pub fn is_window_closed(&self) -> bool {
        self.operation.window_closes.is_some_and(|end| self.clock.now >= end)
    }

    /// Records what a machine waits for.
    pub fn note(&mut self, index: usize, reason: &str) {
        let note = Some(text::clause(reason));
        if self.machine(index).note == note {
            return;
        }
        let uptime = self.clock.uptime;
        let timers = self.timers(index);
        if timers.noted_at.is_none_or(|last| uptime.saturating_sub(last) >= NOTE_INTERVAL) {
            timers.noted_at = Some(uptime);
            self.machine_mut(index).note = note;
        }
    }

    pub fn is_overdue(&mut self, index: usize, deadline: Duration) -> bool {
        let clock = self.clock;
        self.timers(index).is_overdue(deadline, clock)
    }

    pub fn has_been_silent_for(&mut self, index: usize, duration: Duration) -> bool {
        let clock = self.clock;
        self.timers(index).silent.has_run_for(duration, clock)
    }

    /// Whether a machine without a master has not been Ready for a while.
    pub fn is_node_down(&mut self, index: usize) -> bool {
        let clock = self.clock;
        self.machine(index).master.is_none() && self.timers(index).not_ready.has_run_for(DOWN_AFTER, clock)
    }

    /// Succeeds once `health` has been good for `duration`. Until then, the error says what is missing.
    pub fn soak(&mut self, index: usize, health: Result<(), String>, duration: Duration) -> Result<(), String> {
        let clock = self.clock;
        let stopwatch = &mut self.timers(index).healthy;
        stopwatch.update(health.is_ok(), clock);
        health?;
        if stopwatch.has_run_for(duration, clock) {
            Ok(())
        } else {
            Err(format!("it has to stay healthy for {} seconds", duration.as_secs()))
        }
    }

    /// Waits, and halts at the deadline. `goal` completes "has not".
    pub fn wait_or_halt(&mut self, index: usize, reason: &str, goal: &str, deadline: Duration) {
        self.note(index, reason);
        if self.is_overdue(index, deadline) {
            self.halt(index, &missed(goal, deadline, reason), &[]);
        }
    }

    /// Waits, and fails at the deadline. `goal` completes "has not".
    pub fn wait_or_fail(&mut self, index: usize, reason: &str, goal: &str, deadline: Duration) {
        self.note(index, reason);
        if self.is_overdue(index, deadline) {
            self.fail(index, &missed(goal, deadline, reason), &[]);
        }
    }

    /// Halts the operation, unless it has halted already. `predicate` completes a sentence that begins with the machine.
    pub fn halt(&mut self, index: usize, predicate: &str, log: &[String]) {
        if self.is_halted() {
            return;
        }
        let name = self.machine(index).name();
        let mut next = format!(
            "Correct that and run `barque maintenance resume`, or leave the machine out with `barque maintenance skip {name}`."
        );
        if self.operation.phase == Phase::Return && self.machine(index).is_on_trial {
            next.push_str(" A reboot of the machine also returns it to its installed release.");
        } else if !matches!(self.operation.phase, Phase::Install | Phase::Return) {
            next.push_str(" `barque maintenance cancel` ends the operation.");
        }
        let reason = format!("Machine {name} {predicate}.");
        let machine = Some(name.to_owned());
        self.operation.halt = Some(Halt { reason, next, machine, log: text::log(log), ..Halt::default() });
    }

    /// Takes an upgrade back because of a machine. An operation that has no way back halts.
    pub fn fail(&mut self, index: usize, predicate: &str, log: &[String]) {
        if !self.operation.has_trials() || self.operation.phase == Phase::Install {
            return self.halt(index, predicate, log);
        }
        if self.operation.phase != Phase::Return {
            let name = self.machine(index).name().to_owned();
            let reason = format!("Machine {name} {predicate}.");
            self.operation.abort = Some(Abort { reason, machine: Some(name), log: text::log(log), ..Abort::default() });
            self.operation.halt = None;
            self.operation.enter(Phase::Return, self.clock.now);
        }
        if self.machine(index).is_on_trial {
            self.enter(index, Step::Returning);
        }
    }

    /// Leaves a machine out. `leaving::redirect` then undoes what has begun on it.
    pub fn skip(&mut self, index: usize, reason: &str) {
        self.machine_mut(index).skipped.get_or_insert_with(|| text::clause(reason));
    }

    /// Gives a machine an order, and tells it to begin.
    pub fn order(&mut self, index: usize, task: Task) {
        self.machine_mut(index).order(task);
        self.begin(index);
    }

    /// Tells a machine to begin its present order.
    pub fn begin(&mut self, index: usize) {
        let machine = self.machine(index);
        self.decision.begin.push((machine.id(), self.operation.order_id(machine)));
    }

    /// Notes that a machine's order has ended, and that no guard runs on it.
    pub fn close_order(&mut self, index: usize) {
        let machine = self.machine_mut(index);
        machine.task = None;
        machine.is_stopped = false;
    }

    /// Returns the state of a machine's present order; `None` if it has not begun it, or does not answer.
    pub fn progress<'b>(&self, index: usize, observed: &'b Observed) -> Option<&'b OrderState> {
        let progress = observed.answer.report()?.progress.as_ref()?;
        let machine = self.machine(index);
        let is_present = machine.task.is_some() && progress.id == self.operation.order_id(machine);
        is_present.then_some(&progress.state)
    }

    pub fn change_node(&mut self, index: usize, change: NodeChange) {
        if let Some(node) = self.machine(index).node.clone() {
            self.decision.nodes.retain(|(other, _)| *other != node);
            if change != NodeChange::Cordon {
                self.decision.drain.retain(|other| *other != node);
            }
            self.decision.nodes.push((node, change));
        }
    }
}

/// Returns the predicate of a machine that has missed a deadline.
pub fn missed(goal: &str, deadline: Duration, reason: &str) -> String {
    format!("has not {goal} within {} minutes: {}", deadline.as_secs() / 60, text::clause(reason))
}
