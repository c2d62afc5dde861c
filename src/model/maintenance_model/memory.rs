//! What a leader remembers between passes. A new leader starts without it, which only makes waits longer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use crate::limits::DEADLINE_GRACE;
use crate::record::{Machine, MachineId, Operation, Step};

/// The time of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clock {
    /// The wall clock, which may jump.
    pub now: Timestamp,
    /// A monotonic time, from any origin.
    pub uptime: Duration,
}

/// The timers of one leader.
#[derive(Debug, Clone, Default)]
pub struct Memory {
    operation: String,
    timers: BTreeMap<MachineId, (Step, Timers)>,
    phase: Option<Timers>,
    /// The number of passes so far.
    pub(crate) passes: usize,
    /// The machines that were seen healthy after the last machine had passed its trial.
    pub(crate) verified: BTreeSet<MachineId>,
    /// When this leader last tried to transfer leadership.
    pub(crate) transferred_at: Option<Duration>,
}

/// The timers of one step or phase. Except for `since`, they are uptimes.
#[derive(Debug, Clone)]
pub(crate) struct Timers {
    since: Timestamp,
    watched_from: Duration,
    /// Runs while the machine is as its step wants it.
    pub healthy: Stopwatch,
    /// Runs while the machine does not answer.
    pub silent: Stopwatch,
    /// Runs while its node is not Ready.
    pub not_ready: Stopwatch,
    /// Runs while its drained node has no pod left.
    pub empty: Stopwatch,
    pub noted_at: Option<Duration>,
}

/// Measures for how long a condition has held without a break.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Stopwatch(Option<Duration>);

impl Memory {
    /// Begins a pass, and forgets any other operation.
    pub(crate) fn begin_pass(&mut self, operation: &Operation) {
        if self.operation != operation.id {
            *self = Self { operation: operation.id.clone(), ..Self::default() };
        }
        self.passes += 1;
    }

    pub(crate) fn is_verified(&self, operation: &Operation, machine: &Machine) -> bool {
        self.operation == operation.id && self.verified.contains(&machine.id())
    }

    /// Returns the timers of a machine's present step. They start again when the step is entered or resumed.
    pub(crate) fn of_step(&mut self, machine: &Machine, clock: Clock) -> &mut Timers {
        let since = machine.since.unwrap_or_default();
        let fresh = || (machine.step, Timers::new(since, clock));
        let entry = self.timers.entry(machine.id()).or_insert_with(fresh);
        if entry.0 != machine.step || entry.1.since != since {
            *entry = fresh();
        }
        &mut entry.1
    }

    /// Returns the timers of the operation's present phase.
    pub(crate) fn of_phase(&mut self, operation: &Operation, clock: Clock) -> &Timers {
        self.phase.take_if(|timers| timers.since != operation.since);
        self.phase.get_or_insert_with(|| Timers::new(operation.since, clock))
    }
}

impl Timers {
    fn new(since: Timestamp, clock: Clock) -> Self {
        let stopped = Stopwatch::default();
        Self {
            since,
            watched_from: clock.uptime,
            healthy: stopped,
            silent: stopped,
            not_ready: stopped,
            empty: stopped,
            noted_at: None,
        }
    }

    /// Whether a deadline has passed. The wall clock carries it across leaders, and the uptime across jumps of that clock.
    pub fn is_overdue(&self, deadline: Duration, clock: Clock) -> bool {
        let watched = clock.uptime.saturating_sub(self.watched_from);
        let age = Duration::try_from(clock.now.duration_since(self.since)).unwrap_or_default();
        watched >= deadline || (age >= deadline && watched >= DEADLINE_GRACE)
    }
}

impl Stopwatch {
    pub fn update(&mut self, holds: bool, clock: Clock) {
        if holds {
            self.0.get_or_insert(clock.uptime);
        } else {
            self.0 = None;
        }
    }

    pub fn has_run_for(self, duration: Duration, clock: Clock) -> bool {
        self.0.is_some_and(|start| clock.uptime.saturating_sub(start) >= duration)
    }
}
