//! The steps that only reboots have: the drain before, and the recovery of volumes and workloads after.
//!
//! Floating addresses need no step: an agent that stops waits until other nodes have taken them over.

use super::pass::Pass;
use super::{leaving, stopping};
use crate::decision::NodeChange;
use crate::eligibility::{NOT_REQUIRED, SILENT};
use crate::limits::{DISPLACED_MAX, DRAIN_DEADLINE, QUIET_AFTER_DRAIN, SETTLE_DEADLINE};
use crate::observation::{DrainPlan, Observed};
use crate::orders::{Report, Task};
use crate::record::{Displaced, Step};
use crate::stop::{Action, REPLACEMENT_WAIT_MAX};
use crate::text;

/// Cordons the node of a machine whose turn has come, if the machine may stop.
pub fn begin_drain(pass: &mut Pass<'_>, index: usize, observed: &Observed, report: &Report) -> Result<(), String> {
    if pass.operation.if_required && !report.is_reboot_required {
        pass.machine_mut(index).is_complete = true;
        pass.skip(index, NOT_REQUIRED);
        return Ok(());
    }
    let no_plan = DrainPlan::default();
    let plan = match &observed.plan {
        _ if observed.node.is_none() => &no_plan,
        Some(Ok(plan)) => plan,
        Some(Err(error)) => return Err(format!("failed to plan its drain: {error}")),
        None => return Err("its drain has to be planned".to_owned()),
    };
    let verdict = stopping::judge(pass, index, Action::Reboot, &plan.harmed);
    let is_scheduled = pass.operation.window_closes.is_some();
    if is_scheduled
        && !pass.operation.allow_downtime
        && let Some(outage) = verdict.outages.first()
    {
        pass.skip(index, &outage.to_string());
        return Ok(());
    }
    stopping::accept(&verdict, pass.operation.allow_downtime)?;

    pass.machine_mut(index).displaced = plan.displaced.iter().take(DISPLACED_MAX).cloned().collect();
    pass.enter(index, Step::Draining);
    pass.change_node(index, NodeChange::Cordon);
    Ok(())
}

pub fn draining(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    if let Err(reason) = drain_and_reboot(pass, index, observed) {
        pass.wait_or_halt(index, &reason, "been drained", DRAIN_DEADLINE);
    }
}

fn drain_and_reboot(pass: &mut Pass<'_>, index: usize, observed: &Observed) -> Result<(), String> {
    let drained = drain(pass, index, observed);
    let is_drained = drained.is_ok();
    match pass.soak(index, drained, QUIET_AFTER_DRAIN) {
        Err(_) if is_drained => return Err("the other nodes have to stop sending it traffic".to_owned()),
        result => result?,
    }
    let report = observed.answer.report().ok_or(SILENT)?;
    stopping::prepare(pass, index, Action::Reboot)?;
    pass.machine_mut(index).boot_id = Some(text::line(&report.boot_id));
    pass.order(index, Task::Reboot);
    pass.enter(index, Step::Restarting);
    Ok(())
}

/// Empties a machine's node, and succeeds once the replacements of its pods are available. With consent to
/// downtime, they are waited for only briefly.
fn drain(pass: &mut Pass<'_>, index: usize, observed: &Observed) -> Result<(), String> {
    let Some(node) = observed.node else { return Ok(()) };
    if !node.is_cordoned || !node.is_rebooting {
        pass.change_node(index, NodeChange::Cordon);
        return Err("its node has to be cordoned".to_owned());
    }
    let clock = pass.clock;
    pass.timers(index).empty.update(observed.pods_left.is_none(), clock);
    if let Some(pods) = &observed.pods_left {
        let name = pass.machine(index).node.clone();
        pass.decision.drain.extend(name);
        return Err(pods.clone());
    }
    if pass.operation.allow_downtime && pass.timers(index).empty.has_run_for(REPLACEMENT_WAIT_MAX, clock) {
        return Ok(());
    }
    match observed.unavailable.iter().find(|workload| !workload.waits_for_node) {
        Some(workload) => Err(lacks_pods(workload)),
        None => Ok(()),
    }
}

/// Uncordons a working node before the end of its soak, if a workload is down until then.
pub fn admit_waiting_pods(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    let is_awaited = observed.unavailable.iter().any(|workload| workload.waits_for_node);
    if is_awaited && observed.node.is_some_and(|node| node.has_own_cordon) {
        pass.change_node(index, NodeChange::Uncordon);
    }
}

pub fn settling(pass: &mut Pass<'_>, index: usize, observed: &Observed) {
    match settle(pass, index, observed) {
        Ok(()) => leaving::leave(pass, index),
        Err(reason) => pass.wait_or_halt(index, &reason, "recovered from its reboot", SETTLE_DEADLINE),
    }
}

fn settle(pass: &mut Pass<'_>, index: usize, observed: &Observed) -> Result<(), String> {
    let Some(node) = observed.node else { return Ok(()) };
    if node.has_own_cordon {
        pass.change_node(index, NodeChange::Uncordon);
        return Err("its node has to be uncordoned".to_owned());
    }
    let name = pass.machine(index).node.as_deref().unwrap_or_default();
    let mut volumes = pass.observation.cluster.volumes.iter();
    if let Some(volume) = volumes.find(|volume| volume.is_replicated() && volume.is_on(name) && !volume.is_in_sync) {
        return Err(format!("the volume of claim {} is not in sync", volume.claim));
    }
    // An administrator's cordon keeps away the pods that can only run on this node.
    match observed.unavailable.iter().find(|workload| !(workload.waits_for_node && node.is_cordoned)) {
        Some(workload) => Err(lacks_pods(workload)),
        None => Ok(()),
    }
}

fn lacks_pods(workload: &Displaced) -> String {
    format!("{} {}/{} lacks available pods", workload.kind, workload.namespace, workload.name)
}
