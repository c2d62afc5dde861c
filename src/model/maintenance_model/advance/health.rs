//! Whether a machine works. Each error is a clause about the machine.
//!
//! A machine's own report can only make it look worse: being current, Ready and reachable are the cluster's facts.

use super::pass::Pass;
use crate::eligibility::SILENT;
use crate::observation::Observed;
use crate::orders::{AgentCheck, Report};
use crate::stop::{self, Condition};
use crate::text;

/// Checks that a machine answers, its master is current, and its node is Ready.
pub fn is_serving(pass: &Pass<'_>, index: usize, observed: &Observed) -> Result<(), String> {
    observed.answer.report().ok_or(SILENT)?;
    if master(pass, index).is_some_and(|master| master.condition != Condition::Current) {
        return Err("its master has not caught up with the leader".to_owned());
    }
    if observed.node.is_some_and(|node| !node.is_ready) {
        return Err("its node is not Ready".to_owned());
    }
    Ok(())
}

/// Checks that a machine is serving and reachable, and in an upgrade that its master and its agent run the new release.
pub fn is_healthy(pass: &Pass<'_>, index: usize, observed: &Observed) -> Result<(), String> {
    is_serving(pass, index, observed)?;
    if observed.node.is_some_and(|node| node.is_cut_off) {
        return Err("its node does not answer the probes of the other nodes".to_owned());
    }
    let agent = agent_report(pass, index, observed);
    if observed.node.is_some() && agent.is_none() {
        return Err("its agent does not answer".to_owned());
    }
    let Some(release) = &pass.operation.release else { return Ok(()) };
    match observed.answer.report().into_iter().chain(agent).find(|report| report.release != *release) {
        Some(report) => Err(format!("it runs release {} instead of {release}", text::clause(&report.release))),
        None => Ok(()),
    }
}

/// Checks what has to hold only at the end of a soak: the state digest agrees, and the agent has started a sandbox.
pub fn is_proven(pass: &Pass<'_>, index: usize, observed: &Observed) -> Result<(), String> {
    if let Some(master) = master(pass, index)
        && !has_agreed(pass, master)
    {
        return Err("its state digest has not matched that of another master".to_owned());
    }
    let check = agent_report(pass, index, observed).and_then(|report| report.agent.as_ref());
    if observed.node.is_some() && check != Some(&AgentCheck::Passed) {
        return Err("its agent has not started a sandbox yet".to_owned());
    }
    Ok(())
}

/// Returns why a machine's agent does not work with its containers, if it says so.
pub fn agent_failure<'a>(pass: &Pass<'_>, index: usize, observed: &'a Observed) -> Option<&'a str> {
    match agent_report(pass, index, observed)?.agent.as_ref()? {
        AgentCheck::Failed { message } => Some(message),
        AgentCheck::Pending | AgentCheck::Passed => None,
    }
}

/// Returns the facts of a machine's master.
pub fn master<'a>(pass: &Pass<'a>, index: usize) -> Option<&'a stop::Master> {
    let name = pass.machine(index).master.as_ref()?;
    pass.observation.cluster.masters.iter().find(|master| master.name == *name)
}

fn has_agreed(pass: &Pass<'_>, master: &stop::Master) -> bool {
    let observation = pass.observation;
    if master.name != observation.leader {
        return !master.has_different_state && observation.agreeing.contains(&master.name);
    }
    let is_only_voter = observation.cluster.masters.iter().all(|other| other.name == master.name || !other.is_voter);
    is_only_voter || observation.agreeing.iter().any(|name| *name != master.name)
}

/// Returns the report of a machine's agent, if it has a node.
pub fn agent_report<'a>(pass: &Pass<'_>, index: usize, observed: &'a Observed) -> Option<&'a Report> {
    observed.node?;
    if pass.machine(index).master.is_some() { observed.agent.report() } else { observed.answer.report() }
}
