//! Shrinks a plan that breaks an invariant, by delta debugging: removes steps, then simplifies those that are left and
//! the settings, for as long as the same invariant breaks.

use std::collections::BTreeMap;
use std::io;

use crate::child;
use crate::plan::{Plan, Settings, Step};
use crate::shared::Shared;
use crate::trace::Detail;

/// A smaller plan changes the timing, so each is tried under so many schedules.
const SCHEDULES: u64 = 4;

/// A plan that is as small as this finds, and still breaks `invariant`.
pub fn shrink(plan: Plan, invariant: &str) -> io::Result<Plan> {
    minimize(plan, |candidate| {
        let failing = Shared::new(BTreeMap::new());
        child::on_all_cores(0..SCHEDULES, |offset| {
            let mut plan = candidate.clone();
            plan.settings.schedule = (plan.settings.schedule + offset) & u64::from(u32::MAX);
            let fails = child::run(&plan, Detail::Off)?.violation().is_some_and(|found| found.invariant == invariant);
            if fails {
                failing.lock().insert(offset, plan);
            }
            Ok(!fails)
        })?;
        let failing = failing.lock().pop_first().map(|(_, plan)| plan);
        Ok(failing
            .inspect(|plan| println!("still fails with {} steps in {} ms", plan.steps.len(), plan.settings.duration)))
    })
}

/// `failing` returns the plan with a schedule under which it fails, if it finds one.
fn minimize(mut plan: Plan, mut failing: impl FnMut(&Plan) -> io::Result<Option<Plan>>) -> io::Result<Plan> {
    let mut attempt = |plan: &mut Plan, candidate: Plan| -> io::Result<bool> {
        let found = if candidate == *plan { None } else { failing(&candidate)? };
        Ok(found.map(|found| *plan = found).is_some())
    };
    let mut size = plan.steps.len().div_ceil(2);
    while size > 0 {
        let mut at = 0;
        while at < plan.steps.len() {
            let mut candidate = plan.clone();
            candidate.steps.drain(at..(at + size).min(plan.steps.len()));
            if !attempt(&mut plan, candidate)? {
                at += size;
            }
        }
        size = if size == 1 { 0 } else { size.div_ceil(2) };
    }
    for name in plan.settings.changed().keys().filter(|name| *name != "schedule" && *name != "duration") {
        let mut changed = plan.settings.changed();
        changed.remove(name);
        let candidate = Plan { settings: Settings::with(changed).map_err(io::Error::other)?, ..plan.clone() };
        attempt(&mut plan, candidate)?;
    }
    for at in 0..plan.steps.len() {
        let simplifications: [fn(&mut Step); 2] = [|step| step.trigger = None, |step| step.duration /= 2];
        for simplify in simplifications {
            let mut candidate = plan.clone();
            simplify(&mut candidate.steps[at]);
            attempt(&mut plan, candidate)?;
        }
    }
    for simplify in [start_earlier, end_earlier] {
        let candidate = simplify(plan.clone());
        attempt(&mut plan, candidate)?;
    }
    Ok(plan)
}

/// Removes most of the time before the first step.
fn start_earlier(mut plan: Plan) -> Plan {
    let idle = plan.steps.iter().map(|step| step.at).min().unwrap_or(0).saturating_sub(300).min(plan.settings.duration);
    plan.steps.iter_mut().for_each(|step| step.at -= idle);
    plan.settings.duration -= idle;
    plan
}

/// Removes most of the time after the last step has begun.
fn end_earlier(mut plan: Plan) -> Plan {
    let last = plan.steps.iter().map(|step| step.at).max().unwrap_or(0);
    plan.settings.duration = plan.settings.duration.min(last + 1_000);
    plan
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_steps_and_settings_that_the_failure_needs_are_left() {
        let needed = "at 2000 kill m1 for 0\nat 2500 on tenure of all hang-disk it for 900\n";
        let noise = "at 10 add\nat 20 compact\nat 2100 freeze m2 for 5\nat 4000 idle for 9\n";
        let plan: Plan = format!("clients 3\nsnapshot-every 5\n{noise}{needed}{noise}").parse().unwrap();
        let fails = |plan: &Plan| {
            let text = plan.to_string();
            ["snapshot-every 5", "kill m1", "on tenure of all hang-disk it for 900"]
                .iter()
                .all(|part| text.contains(part))
        };
        let shrunk = minimize(plan, |plan| Ok(fails(plan).then(|| plan.clone()))).unwrap();
        let expected =
            "duration 1800\nsnapshot-every 5\nat 300 kill m1 for 0\nat 800 on tenure of all hang-disk it for 900\n";
        assert_eq!(shrunk.to_string(), expected);
    }
}
