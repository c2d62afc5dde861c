//! Checks what a handwritten plan expects: its probes while the steps run, and its totals at the end.

use check::history::History;

use crate::calls::{Answer, Writes};
use crate::outcome::{Checked, Ending, ensure, violation};
use crate::plan::{Call, Expectation, Probe, Subject};
use crate::properties::Value;
use crate::shared::{Shared, plan_time};
use crate::trace;
use crate::world::World;

/// Interval between two checks of a property that must hold for some time.
const CHECK_EVERY: u64 = 5;
/// Time for a call to report that its deadline has passed.
const ANSWER_SLACK: u64 = 2;

/// The probes that are not over yet.
pub struct Probes<'a> {
    waiting: Vec<&'a Probe>,
    callers: Vec<Caller<'a>>,
    writes: Shared<Writes>,
}

/// Makes the calls of a probe on one master, one after the other.
struct Caller<'a> {
    probe: &'a Probe,
    machine: usize,
    call: Call,
    within: u64,
    /// When the present call is due. It waits for a master that is starting.
    due: u64,
    /// `None` until it has begun.
    answer: Option<Answer>,
}

impl<'a> Probes<'a> {
    pub fn new(expectations: &'a [Expectation]) -> Self {
        let probes = expectations.iter().filter_map(|expectation| match expectation {
            Expectation::Probe(probe) => Some(probe),
            _ => None,
        });
        Self { waiting: probes.collect(), callers: Vec::new(), writes: Shared::default() }
    }

    /// To be called after each millisecond of the plan.
    pub fn step(&mut self, world: &mut World) -> Checked {
        let now = plan_time();
        for probe in self.waiting.iter().copied().filter(|probe| probe.from <= now) {
            if now > probe.from.max(1) && now < probe.until && !now.is_multiple_of(CHECK_EVERY) {
                continue;
            }
            for machine in world.machines_of(&probe.targets).ok_or_else(|| unmet(probe, "no such master"))? {
                match probe.subject {
                    Subject::Property(property) => {
                        let found = world.property(machine, property);
                        compare(world, probe, machine, found)?;
                    }
                    Subject::Call { call, count, within } => {
                        let caller = |_| Caller { probe, machine, call, within, due: now, answer: None };
                        self.callers.extend((0..count).map(caller));
                    }
                }
            }
        }
        self.waiting.retain(|probe| match probe.subject {
            Subject::Property(_) => now < probe.until,
            Subject::Call { .. } => now < probe.from,
        });
        for mut caller in std::mem::take(&mut self.callers) {
            if caller.step(world, &self.writes)? {
                self.callers.push(caller);
            }
        }
        Ok(())
    }

    /// Fails if a probe is not over.
    pub fn finish(self) -> Checked {
        let open = self.waiting.into_iter().chain(self.callers.iter().map(|caller| caller.probe)).next();
        open.map_or(Ok(()), |probe| Err(unmet(probe, "the plan has ended")))
    }
}

impl Caller<'_> {
    /// Returns whether it goes on.
    fn step(&mut self, world: &mut World, writes: &Shared<Writes>) -> Checked<bool> {
        let now = plan_time();
        if let Some(answer) = self.answer.as_ref().and_then(|answer| answer.lock().take()) {
            let (call, time) = (self.call, now - self.due);
            trace::note(Some(self.machine), format_args!("answers `{call}` after {time} ms: {answer}"));
            compare(world, self.probe, self.machine, Some(Value::Text(answer)))?;
            (self.due, self.answer) = (now + world.settings.client_pause, None);
            return Ok(self.due <= self.probe.until);
        }
        let deadline = self.due + self.within;
        if now >= deadline + ANSWER_SLACK {
            return Err(unmet(self.probe, &format!("m{} has not answered", self.machine + 1)));
        }
        if self.answer.is_none() && now >= self.due {
            self.answer = world.call(self.machine, self.call, deadline.saturating_sub(now), writes);
        }
        Ok(true)
    }
}

fn compare(world: &World, probe: &Probe, machine: usize, found: Option<Value>) -> Checked {
    match found {
        Some(value) if world.matches(&value, &probe.expected) => Ok(()),
        Some(value) => Err(unmet(probe, &format!("found {value} on m{}", machine + 1))),
        None => Err(unmet(probe, &format!("found no value on m{}", machine + 1))),
    }
}

fn unmet(probe: &Probe, finding: &str) -> Ending {
    violation("expectation", format_args!("`{probe}`: at {}, {finding}", plan_time()))
}

/// What has happened while the steps ran.
pub struct Totals {
    pub elections: u64,
    pub installs: u64,
    pub outage: u64,
}

impl Totals {
    /// Checks the expectations that have no time.
    pub fn check(&self, world: &World, expectations: &[Expectation]) -> Checked {
        for expectation in expectations {
            let (holds, found) = match *expectation {
                Expectation::Reached(path) => (world.reached.contains(&path), format!("{:?}", world.reached)),
                Expectation::Elections(most) => (self.elections <= most, self.elections.to_string()),
                Expectation::Installs(most) => (self.installs <= most, self.installs.to_string()),
                Expectation::Outage(longest) => (self.outage <= longest, self.outage.to_string()),
                Expectation::Probe(_) => continue,
            };
            ensure!(holds, "expectation", "expected {expectation:?}, found {found}");
        }
        Ok(())
    }
}

/// The longest time without an acknowledged write so far.
pub fn longest_outage(history: &History) -> u64 {
    let writes = history.operations.iter().filter(|operation| operation.written().is_some());
    let mut times: Vec<u64> = writes.map(|operation| operation.returned / 1_000_000).chain([0, plan_time()]).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
}
