//! Nodes that are not Ready, or have no router.

use objects::{Key, policy_enforcement};
use placement::ready_reason::{AGENT_RESTARTING, AGENT_UNREACHABLE, SHUTTING_DOWN};
use state::{Stored, Term};

use super::diagnosis::{Diagnosis, PATIENCE_SECONDS};
use super::{candidates, node_conditions, shutdown};
use crate::backups;
use crate::finding::{Cause, Finding};
use crate::inspector::{Inspector, Lookup};
use crate::summaries::{self, Node, Workload};

const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// Whether a pod's node is Ready, or the pod has none.
pub(crate) fn is_ready_or_none(view: &Inspector<'_>, name: &str) -> bool {
    name.is_empty()
        || view.state.get(&Key::new("nodes", "", name)).is_some_and(|node| summaries::of::<Node>(node).is_ready())
}

/// Whether this is a pod that only waits for a dead node to confirm its end, while its workload is complete again.
pub(crate) fn is_replaced_pod<'a>(view: &Inspector<'a>, stored: &'a Stored) -> bool {
    let is_stranded = stored.meta().deleting
        && stored.key.resource.as_str() == "pods"
        && !is_ready_or_none(view, stored.meta().field("spec.nodeName"));
    // A StatefulSet cannot replace a pod that still exists.
    let is_replica = stored.meta().controller().is_some_and(|owner| owner.kind.starts_with("Replica"));
    let readiness = || summaries::of::<Workload>(view.top_owner(stored)).readiness();
    is_stranded && is_replica && readiness().is_some_and(|(ready, wanted)| ready >= wanted)
}

/// Why the node of a pod or volume is not Ready; `None` if it is. Its details need the right to read it.
pub(super) fn failure(view: &Inspector<'_>, name: &str) -> Option<Finding> {
    if is_ready_or_none(view, name) {
        return None;
    }
    if let Some(notice) = shutdown::planned(view, name) {
        return Some(notice);
    }
    match view.get("nodes", "", name) {
        Lookup::Found(node) => not_ready(view, node),
        Lookup::Missing => Some(
            Cause::NodeNotReady
                .problem(format!("Node {name} does not exist."))
                .fix("Correct the pod's nodeName, or join the machine again."),
        ),
        Lookup::Hidden => Some(
            Cause::NodeNotReady
                .problem("A node that you may not read is not Ready.")
                .fix("Ask an administrator to run `barque why`."),
        ),
    }
}

fn not_ready(view: &Inspector<'_>, stored: &Stored) -> Option<Finding> {
    let (name, node) = (view.name(&stored.key), summaries::of::<Node>(stored));
    let Some(ready) = node.status.conditions.get("Ready") else {
        let finding = Cause::NodeNotReady.problem(format!("{name} is not Ready: its agent has never reported."));
        let is_late = view.seconds_since(node.metadata.creation_timestamp) > PATIENCE_SECONDS;
        return Some(finding.fix("Run `barque doctor` on that machine.").only_if(is_late));
    };
    let (why, remedy) = match (ready.status.as_str(), ready.reason.as_str()) {
        ("True", _) => return None,
        (_, AGENT_RESTARTING) => ("its agent was stopped", "Start the agent: `systemctl start barque-node`."),
        (_, AGENT_UNREACHABLE) => {
            ("its agent is not reporting, but the machine is reachable", "Run `barque doctor` there.")
        }
        (_, SHUTTING_DOWN) => {
            ("its machine was shut down", "Start the machine. If it is gone for good, delete the Node.")
        }
        ("Unknown", _) => (
            "it has stopped reporting",
            "Start the machine, and run `barque doctor` there. If it is gone for good, delete the Node.",
        ),
        _ => (ready.message.trim_end_matches('.'), "Run `barque doctor` on that machine."),
    };
    let has_taint = |effect: &str| node.spec.taints.iter().any(|one| one.key == UNREACHABLE && one.effect == effect);
    let is_silent = ![AGENT_RESTARTING, AGENT_UNREACHABLE].contains(&ready.reason.as_str());
    let held = (is_silent && has_taint("NoSchedule") && !has_taint("NoExecute")).then(|| {
        "Its pods are not replaced: so many nodes are silent that the network or the masters are the likelier fault."
            .to_owned()
    });
    let since = view.age(ready.last_transition_time);
    let finding = Cause::NodeNotReady
        .problem(format!("{name} is not Ready: {why}{}.", if held.is_some() { ", and evictions are held" } else { "" }))
        .because(format!("Its condition Ready has been {} for {since}: {}", ready.status, ready.reason))
        .because_of(held);
    let (finding, is_down) =
        (finding.fix(remedy), is_silent && ready.status == "Unknown" || ready.reason == SHUTTING_DOWN);
    Some(if is_down { backups::with_node_restore(view, &stored.key.name, finding) } else { finding })
}

/// Why a node gives its pods no cluster network; `None` if it does.
pub(super) fn without_network(view: &Inspector<'_>, stored: &Stored) -> Option<Finding> {
    let (name, node) = (view.name(&stored.key), summaries::of::<Node>(stored));
    if node.spec.pod_cidr.is_empty() {
        let event = view.event(&stored.key, &["CIDRNotAvailable"]);
        let is_stuck = event.is_some() || view.seconds_since(node.metadata.creation_timestamp) > PATIENCE_SECONDS;
        let finding = Cause::NoPodRange
            .problem(format!("{name} has no addresses for pods: the cluster's pod range is used up."))
            .because("Its spec.podCIDR is empty.")
            .fix("Delete the Nodes whose machines no longer exist.");
        return is_stuck.then_some(finding);
    }
    let bridged = node.status.conditions.with("PodsOnBridge", "True")?;
    let finding = Cause::NoRouter.problem(format!("{name} has no router, so its pods reach only each other."));
    Some(finding.because(&bridged.message).fix("Remove that cause, restart its agent, and recreate its pods."))
}

/// Everything that is wrong with a node.
pub(super) fn diagnose<'a>(view: &Inspector<'a>, stored: &'a Stored) -> Diagnosis<'a> {
    if let Some(finding) = failure(view, &stored.key.name) {
        return finding.into();
    }
    let (name, node) = (view.name(&stored.key), summaries::of::<Node>(stored));
    let conditions = &node.status.conditions;
    let mut findings = node_conditions::diagnose(view, stored);
    findings.extend(without_network(view, stored));
    let has_policies = view.state.count(&"networkpolicies.networking.k8s.io".into()) > 0;
    if let Some(problem) = conditions.with(policy_enforcement::CONDITION, "True").filter(|_| has_policies) {
        let finding = Cause::PoliciesNotEnforced.problem(format!("{name} does not enforce NetworkPolicies."));
        findings.push(finding.because(&problem.message).run("barque net check"));
    }
    if node.is_cordoned() {
        let finding = Cause::Cordoned.notice(format!("{name} is cordoned, so it gets no new pods."));
        let mut stopping = view.find(Term::node(&stored.key.name));
        stopping.retain(|one| one.key.resource.as_str() == "pods" && one.meta().deleting);
        findings.push(if stopping.is_empty() {
            let mut daemons = view.find(Term::node(&stored.key.name));
            daemons.retain(|one| one.meta().controller().is_some_and(|owner| &*owner.kind == "DaemonSet"));
            let kept = (!daemons.is_empty()).then(|| {
                let pods = candidates::listed(view, &daemons);
                format!("A drain leaves the pods of DaemonSets, and fails without --ignore-daemonsets: {pods}.")
            });
            finding.because_of(kept).run(format!("kubectl uncordon {}", name.name))
        } else {
            finding.adding(Some(format!("a drain waits for the terminating {}", candidates::listed(view, &stopping))))
        });
    }
    findings.into()
}
