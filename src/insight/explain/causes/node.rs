//! Explains nodes that are not Ready, are cordoned, or give their pods no cluster network.
//!
//! [`diagnose`] examines a Node. The checks of pods and volumes call [`failure`] and [`without_network`] for the node
//! that they depend on. The module `node_conditions` has the shortages and network faults of Ready nodes.
//!
//! A node's *agent* is Barque's kubelet. Its *router* connects the node's pods to the cluster's network.
//!
//! `view` is the cluster as far as the caller of `barque why` may read it. A finding is a *problem* if something does
//! not work, and otherwise a *notice*. `summaries::of` decodes and caches some of an object's fields.

use objects::{Key, policy_enforcement};
use placement::ready_reason::{AGENT_RESTARTING, AGENT_UNREACHABLE, SHUTTING_DOWN};
use state::{Stored, Term};

use super::diagnosis::{Diagnosis, PATIENCE_SECONDS};
use super::fields::{has_resource, is_controlled_by, is_evicted_by_drain, is_moving_in_drain, node_name};
use super::{candidates, maintenance, node_conditions, shutdown};
use crate::backups;
use crate::finding::{Cause, Finding, ObjectRef};
use crate::inspector::{Inspector, Lookup};
use crate::summaries::{self, Condition, Node, Workload};

const UNREACHABLE_TAINT: &str = "node.kubernetes.io/unreachable";

/// Finds everything that is wrong with a node.
pub(super) fn diagnose<'a>(view: &Inspector<'a>, stored: &'a Stored) -> Diagnosis<'a> {
    let turn = maintenance::turn(view, stored);
    if let Some(failure) = failure(view, &stored.key.name) {
        let mut findings = vec![failure];
        findings.extend(turn);
        return findings.into();
    }
    let mut findings = node_conditions::diagnose(view, stored);
    findings.extend(without_network(view, stored));
    findings.extend(unenforced_policies(view, stored));
    // An operation lifts its own cordon, so the advice to uncordon the node would be wrong.
    let has_cordon_of_operation = turn.is_some() && maintenance::has_cordoned(stored);
    findings.extend(turn);
    if summaries::of::<Node>(stored).is_cordoned() && !has_cordon_of_operation {
        findings.push(cordoned(view, stored));
    }
    findings.into()
}

/// Whether the node of this name is Ready. The empty name, of a pod without a node, counts as Ready.
pub(crate) fn is_ready_or_none(view: &Inspector<'_>, name: &str) -> bool {
    name.is_empty()
        || view.state.get(&Key::new("nodes", "", name)).is_some_and(|node| summaries::of::<Node>(node).is_ready())
}

/// Whether the node of this name is cordoned, and the caller may read it.
pub(super) fn is_cordoned(view: &Inspector<'_>, name: &str) -> bool {
    view.get("nodes", "", name).found().is_some_and(|node| summaries::of::<Node>(node).is_cordoned())
}

/// Whether an object is a pod that only waits for a dead node to confirm its end, while its workload is complete again.
pub(crate) fn is_replaced_pod<'a>(view: &Inspector<'a>, stored: &'a Stored) -> bool {
    let is_stranded =
        stored.meta().deleting && has_resource(stored, "pods") && !is_ready_or_none(view, node_name(stored));
    // Only ReplicaSets and ReplicationControllers replace a pod that still exists. A StatefulSet cannot.
    let is_replica = stored.meta().controller().is_some_and(|owner| owner.kind.starts_with("Replica"));
    if !is_stranded || !is_replica {
        return false;
    }
    summaries::of::<Workload>(view.top_owner(stored)).readiness().is_some_and(|(ready, desired)| ready >= desired)
}

/// Explains why the node of this name is not Ready, or returns `None` if it is. A planned absence, such as a reboot, is
/// only a notice. A caller who may not read the node gets no details.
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
    let name = view.name(&stored.key);
    let node = summaries::of::<Node>(stored);
    // A new node has no such condition yet. That becomes a problem only after `PATIENCE_SECONDS`.
    let Some(ready) = node.status.conditions.get("Ready") else {
        let finding = Cause::NodeNotReady
            .problem(format!("{name} is not Ready: its agent has never reported."))
            .fix("Run `barque doctor` on that machine.")
            .notice_unless(view.seconds_since(node.metadata.creation_timestamp) > PATIENCE_SECONDS);
        return Some(finding);
    };
    if ready.status == "True" {
        return None;
    }

    let finding = unready_condition(view, &name, &node, ready);
    // If the machine may never return, the finding also says how to restore its volumes from backups.
    let has_gone_silent = !is_machine_up(ready) && ready.status == "Unknown";
    let may_be_lost = has_gone_silent || ready.reason == SHUTTING_DOWN;
    Some(if may_be_lost { backups::with_node_restore(view, &stored.key.name, finding) } else { finding })
}

/// Builds the problem of a node whose condition `Ready` is not true.
fn unready_condition(view: &Inspector<'_>, name: &ObjectRef, node: &Node, ready: &Condition) -> Finding {
    let are_evictions_held = !is_machine_up(ready) && has_held_evictions(node);
    let (reason, remedy) = reason_and_remedy(ready);
    let held_clause = if are_evictions_held { ", and evictions are held" } else { "" };
    let age = view.age(ready.last_transition_time);
    let finding = Cause::NodeNotReady
        .problem(format!("{name} is not Ready: {reason}{held_clause}."))
        .because(format!("Its condition Ready has been {} for {age}: {}", ready.status, ready.reason))
        .fix(remedy);
    if !are_evictions_held {
        return finding;
    }
    finding.because(
        "Its pods are not replaced: so many nodes are silent that the network or the masters are the likelier fault.",
    )
}

/// Whether only the agent is away: it was stopped, or it is silent on a machine that is reachable.
fn is_machine_up(ready: &Condition) -> bool {
    [AGENT_RESTARTING, AGENT_UNREACHABLE].contains(&ready.reason.as_str())
}

/// Words the cause and the remedy for a condition `Ready` that is not true.
fn reason_and_remedy(ready: &Condition) -> (&str, &'static str) {
    match ready.reason.as_str() {
        AGENT_RESTARTING => ("its agent was stopped", "Start the agent: `systemctl start barque-node`."),
        AGENT_UNREACHABLE => ("its agent is not reporting, but the machine is reachable", "Run `barque doctor` there."),
        SHUTTING_DOWN => ("its machine was shut down", "Start the machine. If it is gone for good, delete the Node."),
        _ if ready.status == "Unknown" => (
            "it has stopped reporting",
            "Start the machine, and run `barque doctor` there. If it is gone for good, delete the Node.",
        ),
        _ => (ready.message.trim_end_matches('.'), "Run `barque doctor` on that machine."),
    }
}

/// Whether the node controller has marked a node as unreachable, but withholds the taint that evicts its pods.
fn has_held_evictions(node: &Node) -> bool {
    let has_taint =
        |effect: &str| node.spec.taints.iter().any(|taint| taint.key == UNREACHABLE_TAINT && taint.effect == effect);
    has_taint("NoSchedule") && !has_taint("NoExecute")
}

/// Explains why a node gives its pods no cluster network, or returns `None` if it does.
pub(super) fn without_network(view: &Inspector<'_>, stored: &Stored) -> Option<Finding> {
    let name = view.name(&stored.key);
    let node = summaries::of::<Node>(stored);
    if node.spec.pod_cidr.is_empty() {
        // A new node may still get its range, unless an Event says that none is left.
        let has_failed = view.event(&stored.key, &["CIDRNotAvailable"]).is_some();
        if !has_failed && view.seconds_since(node.metadata.creation_timestamp) <= PATIENCE_SECONDS {
            return None;
        }
        let finding = Cause::NoPodRange
            .problem(format!("{name} has no addresses for pods: the cluster's pod range is used up."))
            .because("Its spec.podCIDR is empty.")
            .fix("Delete the Nodes whose machines no longer exist.");
        return Some(finding);
    }

    // An agent that cannot set up its router falls back to Docker's bridge, and sets this condition.
    let on_bridge = node.status.conditions.with("PodsOnBridge", "True")?;
    let finding = Cause::NoRouter
        .problem(format!("{name} has no router, so its pods reach only each other."))
        .because(&on_bridge.message)
        .fix("Remove that cause, restart its agent, and recreate its pods.");
    Some(finding)
}

/// Reports a node that cannot enforce NetworkPolicies, if the cluster has any.
fn unenforced_policies(view: &Inspector<'_>, stored: &Stored) -> Option<Finding> {
    if view.state.count(&"networkpolicies.networking.k8s.io".into()) == 0 {
        return None;
    }
    let node = summaries::of::<Node>(stored);
    let condition = node.status.conditions.with(policy_enforcement::CONDITION, "True")?;
    let finding = Cause::PoliciesNotEnforced
        .problem(format!("{} does not enforce NetworkPolicies.", view.name(&stored.key)))
        .because(&condition.message)
        .run("barque net check");
    Some(finding)
}

/// Builds the notice for a cordoned node, with the pods that a drain waits for or leaves behind.
fn cordoned<'a>(view: &Inspector<'a>, stored: &'a Stored) -> Finding {
    // `name` prints as "Node NAME", and `name.name` is the bare name.
    let name = view.name(&stored.key);
    let mut finding = Cause::Cordoned.notice(format!("{name} is cordoned, so it gets no new pods."));
    // Looks up the node's pods in the state's index.
    let on_node = view.find(Term::node(&stored.key.name));

    let terminating: Vec<&Stored> =
        on_node.iter().copied().filter(|object| has_resource(object, "pods") && object.meta().deleting).collect();
    if !terminating.is_empty() {
        let pods = candidates::listed(view, &terminating);
        return finding.adding(Some(format!("a drain waits for the terminating {pods}")));
    }

    let is_left = |pod: &&Stored| has_resource(pod, "pods") && is_evicted_by_drain(pod);
    let left: Vec<&Stored> = on_node.iter().copied().filter(is_left).collect();
    if left.iter().any(|pod| is_moving_in_drain(pod)) {
        return finding
            .adding(Some("a drain is moving its pods".to_owned()))
            .because(format!("It still runs {}.", candidates::listed(view, &left)))
            .fix("Wait for the moves. To cancel them, uncordon the node.");
    }
    if !left.is_empty() {
        let drain = format!("barque drain {}", name.name);
        finding = finding
            .because(format!("It still runs {}.", candidates::listed(view, &left)))
            .fix(format!("Empty it with `{drain}`, or uncordon it."));
    } else if view.may_list("pods", "") {
        finding = finding.fix("It is drained. Uncordon it when its maintenance is done, and run `barque rebalance`.");
    }

    let daemons: Vec<&Stored> = on_node.into_iter().filter(|pod| is_controlled_by(pod, "DaemonSet")).collect();
    if !daemons.is_empty() {
        let pods = candidates::listed(view, &daemons);
        finding = finding.because(format!(
            "A drain leaves the pods of DaemonSets, and kubectl fails without --ignore-daemonsets: {pods}."
        ));
    }
    finding.run(format!("kubectl uncordon {}", name.name))
}
