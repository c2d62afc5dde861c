//! One pass of the leader over an operation.
//!
//! A machine goes through these steps:
//!
//! | | steps |
//! |---|---|
//! | reboot | `Queued`, `Due`, `Draining`, `Restarting`, `Checking`, `Settling`, `Leaving`, `Done` |
//! | trial | `Unstaged`, `Staging`, `Queued`, `Due`, `Restarting`, `Checking`, (`Leading`, `HandingBack`), `Confirming`, `Passed` |
//! | installation | `Passed`, `Installing`, `Leaving`, `Done` |
//! | installed release | `Queued`, `Due`, `Restarting`, `Checking`, `Leaving`, `Done` |
//! | return | `Returning`, `Recovering`, `Leaving`, `Returned` |
//!
//! Each step is a function that looks at one machine, and either enters another step or waits with a reason and a deadline.

mod health;
mod leaving;
mod packages;
mod pass;
mod phases;
mod reboot;
mod restart;
mod returning;
mod stopping;
mod trial;
mod turns;

use pass::Pass;

use crate::decision::Decision;
use crate::memory::{Clock, Memory};
use crate::observation::{Observation, Observed};
use crate::package::is_version;
use crate::record::{Operation, Step};

/// Decides what to do next. `observation` has what [`watchlist`](crate::watchlist()) asked for with the same record.
pub fn advance(operation: &Operation, observation: &Observation, memory: &mut Memory, clock: Clock) -> Decision {
    if operation.has_ended() {
        return Decision::default();
    }
    memory.begin_pass(operation);
    let mut pass = Pass { operation: operation.clone(), observation, memory, clock, decision: Decision::default() };

    trial::compare_digests(&mut pass);
    leaving::redirect(&mut pass);
    for (index, before) in operation.machines.iter().enumerate() {
        // After a failure or a halt no other machine may go on as if nothing had happened.
        if pass.operation.phase != operation.phase || pass.operation.halt != operation.halt {
            break;
        }
        // What is observed depends on the step, so a machine that has just entered one waits for the next pass.
        if pass.machine(index).step == before.step
            && let Some(observed) = observation.machines.get(&before.id())
        {
            tend(&mut pass, index, observed);
        }
    }
    leaving::redirect(&mut pass);
    if pass.operation.halt.is_none() {
        phases::advance(&mut pass);
    }
    if pass.operation.halt.is_none() {
        turns::assign(&mut pass);
    }

    let mut decision = pass.decision;
    if pass.operation != *operation {
        decision.operation = Some(pass.operation);
    }
    decision
}

fn tend(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    if pass.machine(index).step.is_final() || leaving::notice_removal(pass, index, observed) {
        return;
    }
    let report = observed.answer.report();
    if let Some(report) = report
        && is_version(&report.release)
    {
        pass.machine_mut(index).release.clone_from(&report.release);
    }
    let clock = pass.clock;
    let timers = pass.timers(index);
    timers.silent.update(report.is_none(), clock);
    timers.not_ready.update(observed.node.is_some_and(|node| !node.is_ready), clock);

    match pass.machine(index).step {
        Step::Staging => packages::staging(pass, index, observed),
        Step::Due => restart::due(pass, index, observed),
        Step::Draining => reboot::draining(pass, index, observed),
        Step::Restarting => restart::restarting(pass, index, observed),
        Step::Checking => restart::checking(pass, index, observed),
        Step::Settling => reboot::settling(pass, index, observed),
        Step::Leading => trial::leading(pass, index, observed),
        Step::HandingBack => trial::handing_back(pass, index, observed),
        Step::Confirming => trial::confirming(pass, index, observed),
        Step::Passed | Step::Rechecking => trial::passed(pass, index, observed),
        Step::Installing => packages::installing(pass, index, observed),
        Step::Returning => returning::returning(pass, index, observed),
        Step::Recovering => returning::recovering(pass, index, observed),
        Step::Leaving => leaving::leaving(pass, index, observed),
        Step::Unstaged | Step::Queued | Step::Done | Step::Returned | Step::Skipped => {}
    }
}
