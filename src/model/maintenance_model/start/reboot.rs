//! Starts a round of reboots, for an administrator or for the schedule.

use std::collections::BTreeSet;

use super::draft::{Draft, check_cluster, refused};
use super::{Origin, Start, Survey};
use crate::api::{Kind, RebootRequest, Schedule};
use crate::eligibility::{self, NOT_REQUIRED};
use crate::names;
use crate::orders::Allowed;
use crate::record::Operation;
use crate::schedule::{self, Window};
use crate::stop::Action;

/// Answers `barque reboot`. `last` is the record of the present or last operation.
pub fn reboot(request: &RebootRequest, survey: &Survey, last: Option<&Operation>, origin: Origin) -> Start {
    if let Err(refusal) = check_cluster(survey, last) {
        return refused(refusal);
    }
    if request.all != request.names.is_empty() {
        return refused("Give either the names of machines or --all.".to_owned());
    }
    let mut draft = select(request, survey, origin);
    for index in draft.remaining() {
        match check(&draft, index) {
            Ok(()) => draft.add_verdict(index, &draft.judge(index, Action::Reboot)),
            Err(reason) => draft.refuse_machine(index, &reason),
        }
    }
    draft.finish(request.options.dry_run)
}

/// Starts the reboots of a window. Nobody is there to add `--skip`, so the machines that cannot take part are left out.
pub fn scheduled(
    schedule: &Schedule,
    window: Window,
    survey: &Survey,
    last: Option<&Operation>,
    origin: Origin,
) -> Start {
    if let Err(refusal) = check_cluster(survey, last) {
        return refused(refusal);
    }
    let mut draft = select(&schedule::request(schedule), survey, origin);
    draft.operation.window_closes = Some(window.closes);
    for index in draft.remaining() {
        if let Err(reason) = check(&draft, index) {
            draft.skip(index, &reason);
            continue;
        }
        let verdict = draft.judge(index, Action::Reboot);
        // Any other obstacle passes by itself or concerns the whole cluster, so the leader tries again in this window.
        if let Some(obstacle) = verdict.obstacles.iter().find(|obstacle| obstacle.is_about_workloads()) {
            draft.skip(index, &obstacle.to_string());
            continue;
        }
        match verdict.outages.first() {
            Some(outage) if !schedule.allow_downtime => {
                draft.skip(index, &format!("{outage} The schedule lacks --allow-downtime"));
            }
            _ => draft.add_verdict(index, &verdict),
        }
    }
    draft.finish(false)
}

/// Returns why a window gives no reboot to a machine that asks for one, or may do so.
pub fn schedule_problem(start: &Start) -> Option<String> {
    if let Some(refusal) = start.preview.refusals.first() {
        return Some(refusal.clone());
    }
    let machine = start.preview.skipped.iter().find(|machine| machine.note.as_deref() != Some(NOT_REQUIRED))?;
    Some(format!("Machine {} was left out: {}.", machine.name, machine.note.as_deref()?))
}

/// Returns the nodes that a request would drain.
pub fn nodes_to_plan(request: &RebootRequest, survey: &Survey) -> Vec<String> {
    let draft = select(request, survey, Origin::default());
    let rebooted = draft.remaining().into_iter().filter(|&index| check(&draft, index).is_ok());
    rebooted.filter_map(|index| draft.operation.machines[index].node.clone()).collect()
}

fn select<'a>(request: &RebootRequest, survey: &'a Survey, origin: Origin) -> Draft<'a> {
    let mut draft = Draft::new(Kind::Reboot, survey, &request.options, origin);
    draft.operation.if_required = request.if_required;
    if !request.all {
        let mut named = BTreeSet::new();
        for name in &request.names {
            match names::find(&draft.operation.machines, name) {
                Ok(index) => named.extend([draft.operation.machines[index].id()]),
                Err(refusal) => draft.refuse(refusal),
            }
        }
        draft.operation.machines.retain(|machine| named.contains(&machine.id()));
    }
    draft.skip_nodes_that_are_down();
    for index in draft.remaining() {
        // A process that does not maintain its machine does not look whether that asks for a reboot.
        let report = draft.answer(index).report();
        if request.if_required && report.is_some_and(|report| report.unmanaged.is_none() && !report.is_reboot_required)
        {
            draft.exempt(index, NOT_REQUIRED);
        }
    }
    draft
}

fn check(draft: &Draft<'_>, index: usize) -> Result<(), String> {
    eligibility::check(draft.answer(index), Allowed::Restart)?;
    draft.check_agent(index)
}
