//! Explains pods that have no node, and running pods that are not where their user expects them.
//!
//! For a pending pod, the scheduler supplies its [`Verdicts`]: for each node, every [`Obstacle`] that keeps the pod off
//! it. `ranking` picks the node that comes closest to fitting, and that node's worst obstacle is reported as the root
//! cause. `node_rules`, `pod_rules`, `resources` and `volumes` each explain some obstacles. `placed` and `colocated`
//! are about running pods.
//!
//! A *finding* of `barque why` is a *problem*, which needs attention, or only a *notice*. `Subject` is the examined
//! pod. Its `owner` is its workload or the pod itself, and its `view` is the cluster as far as the user may read it.

mod colocated;
mod node_rules;
mod old_pods;
mod placed;
mod pod_rules;
mod ranking;
mod resources;
mod volumes;

use k8s_openapi::api::core::v1::PodSpec;
use messages::scheduling::{ClaimInUse, Preemption, VolumeConflict};
pub(super) use node_rules::{of_daemon_set, unselected_nodes};
use objects::Key;
pub(super) use placed::{of_node, of_running};
use placement::verdict::{Obstacle, Verdicts};
use serde_json::json;

use super::containers::Subject;
use super::diagnosis::PATIENCE_SECONDS;
use super::fields::age_seconds;
use super::{node, node_conditions, template};
use crate::finding::{Cause, Finding, Tag};
use crate::summaries::{self, Basic};
use crate::text::names;

/// Explains why a pod has no node. Returns `None` if the scheduler has no verdicts for it.
pub(super) fn diagnose(subject: &Subject<'_, '_>) -> Option<Finding> {
    let spec = subject.pod.spec.as_ref()?;
    // In these three cases, the scheduler is not looking for a node for the pod, so its verdicts would explain nothing.
    let not_being_scheduled =
        gated(subject, spec).or_else(|| for_other_scheduler(subject, spec)).or_else(|| nominated(subject));
    if not_being_scheduled.is_some() {
        return not_being_scheduled;
    }
    let verdicts = subject.view.placement.verdicts(&subject.stored.key)?;
    // `claims` is set if the pod's PersistentVolumeClaims rule out every node, and says why.
    match &verdicts.claims {
        Some(reason) => Some(blocked_by_claims(subject, &verdicts, reason)),
        None => blocked_on_each_node(subject, spec, &verdicts),
    }
}

/// Whether a finding about one pending pod is also true of the other pending pods of its controller, so that
/// `crate::walk` can skip them. That holds for these causes even if the finding is only a notice. Other notices depend
/// on the pod's age, so an older sibling may have a problem instead.
pub(crate) fn holds_for_siblings(finding: &Finding) -> bool {
    matches!(finding.cause, Cause::NoRoom | Cause::HostPort | Cause::Affinity | Cause::Spread)
        || finding.tag == Some(Tag::WaitsForSibling)
}

fn gated(subject: &Subject<'_, '_>, spec: &PodSpec) -> Option<Finding> {
    let Subject { view, stored, owner, .. } = subject;
    let gates: Vec<&str> = spec.scheduling_gates.iter().flatten().map(|gate| gate.name.as_str()).collect();
    if gates.is_empty() {
        return None;
    }
    let finding = Cause::SchedulingGate
        .problem(format!("{owner} is held by the scheduling gate {}.", names(&gates)))
        .because("The scheduler ignores a pod until all its gates are removed.")
        .fix("Check the controller that owns the gate, or remove it.")
        .notice_unless(is_stuck(subject));
    // The command frees only this pod. So it is the fix (`repair`) for a bare pod, and only a next step (`run`) for a
    // workload.
    let command = view.name(&stored.key).patch(&json!([{"op": "remove", "path": "/spec/schedulingGates"}]));
    Some(if owner.kind == "Pod" { finding.repair(command) } else { finding.run(command) })
}

fn for_other_scheduler(subject: &Subject<'_, '_>, spec: &PodSpec) -> Option<Finding> {
    let Subject { view, stored, owner, .. } = subject;
    let scheduler = spec.scheduler_name.as_deref()?;
    if matches!(scheduler, "" | "default-scheduler") {
        return None;
    }
    let finding = Cause::OtherScheduler
        .problem(format!("{owner} waits for another scheduler, {scheduler:?}, which has not placed it."))
        .fix("Run that scheduler, or remove schedulerName from the pod.")
        .run(owner.kubectl("edit"))
        .notice_unless(is_stuck(subject));
    Some(match summaries::of::<Basic>(stored).status.conditions.get("PodScheduled") {
        Some(condition) => finding.because(&condition.message),
        None => finding
            .because("It has not reported on the pod, so it is probably not running.")
            .repair(template::patch(view, stored, &json!({"spec": {"schedulerName": "default-scheduler"}}))),
    })
}

/// Returns a notice for a pod that has a nominated node, on which it has preempted others.
fn nominated(Subject { pod, owner, .. }: &Subject<'_, '_>) -> Option<Finding> {
    if pod.status.as_ref()?.nominated_node_name.as_ref()?.is_empty() {
        return None;
    }
    let finding = Cause::Preempted
        .notice(format!("{owner} has preempted other pods, and waits for them to stop."))
        .because("It is bound when their grace periods end.");
    Some(finding)
}

/// Explains a pod whose claims rule out every node, for the scheduler's `reason`.
fn blocked_by_claims(subject: &Subject<'_, '_>, verdicts: &Verdicts, reason: &str) -> Finding {
    // Whether the pod that uses the ReadWriteOncePod claim is being deleted.
    let is_about_to_be_freed =
        || volumes::exclusive_use(subject, "ReadWriteOncePod").is_some_and(|used| used.pod.meta().deleting);
    // A claim that another pod keeps using is a problem at once. Other reasons may pass, as when a claim is being bound.
    let is_problem = is_stuck(subject) || (ClaimInUse::parse(reason).is_some() && !is_about_to_be_freed());
    let finding = volumes::diagnose(subject, reason).notice_unless(is_problem);
    // If only old pods of a rolling update are in the way, the finding says so.
    old_pods::with_rollout(subject, verdicts, finding)
}

/// Explains a pod by the worst obstacle on the node that comes closest to fitting.
fn blocked_on_each_node(subject: &Subject<'_, '_>, spec: &PodSpec, verdicts: &Verdicts) -> Option<Finding> {
    let Subject { view, stored, owner, .. } = subject;
    let basic = summaries::of::<Basic>(stored);
    let scheduler_message =
        basic.status.conditions.with("PodScheduled", "False").map_or("", |condition| &condition.message);

    let closest_node = verdicts.nodes.iter().min_by_key(|(_, obstacles)| ranking::distance(obstacles));
    let Some((node, obstacles)) = closest_node else {
        return Some(
            Cause::NoNodes.problem("There are no nodes for pods.").fix("Join a machine.").run("barque token create"),
        );
    };
    let Some(worst) = ranking::worst(obstacles) else {
        let finding = Cause::Starting.problem(format!("{owner} fits on a node, and waits to be scheduled."));
        return Some(finding.because(scheduler_message).notice_unless(is_stuck(subject)));
    };
    if old_pods::waits_for_sibling(subject, verdicts) {
        let finding = Cause::Starting.notice(format!("A new pod of {owner} waits for an old one to stop."));
        return Some(finding.tagged(Tag::WaitsForSibling));
    }

    let finding = explain_obstacle(subject, spec, verdicts, node, worst)?;
    let finding = with_other_nodes(subject, verdicts, worst, finding);
    // If only old pods of a rolling update are in the way, the finding says so.
    let mut finding = old_pods::with_rollout(subject, verdicts, finding);
    // `verdicts.storage` says where the pod's data or free disk space is. It names nodes, so it needs the right to list
    // them.
    if view.may_list("nodes", "") {
        finding = finding.because(&verdicts.storage);
    }
    if spec.priority.unwrap_or(0) > 0
        && let Some(preemption) = Preemption::parse(scheduler_message)
    {
        finding = finding.because(format!("Preemption does not help: {}", preemption.outcome));
    }
    Some(finding)
}

/// Builds the finding for one obstacle on the node of this name.
fn explain_obstacle(
    subject: &Subject<'_, '_>,
    spec: &PodSpec,
    verdicts: &Verdicts,
    node: &str,
    obstacle: &Obstacle,
) -> Option<Finding> {
    let Subject { view, stored, owner, .. } = subject;
    let may_read_node = view.get("nodes", "", node).found().is_some();
    let node_title = view.describe(&Key::new("nodes", "", node));
    Some(match obstacle {
        Obstacle::NotReady => node::failure(view, node)?,
        Obstacle::Cordoned if let Some(claim) = volumes::moving_claim(subject) => Cause::Cordoned
            .problem(format!("{owner} waits for the volume of claim {claim}, which is being moved to another node."))
            .fix(format!("Wait until its data is copied. If that fails, uncordon {node_title} to run the pod there."))
            .run(format!("kubectl events --for pvc/{claim} -n {}", stored.key.namespace)),
        Obstacle::Cordoned => {
            let finding = cordoned(subject, verdicts, node, &node_title);
            if may_read_node { finding.repair(format!("kubectl uncordon {node}")) } else { finding }
        }
        Obstacle::Taint(taint) => node_conditions::behind_taint(view, node, taint)
            .unwrap_or_else(|| node_rules::untolerated(view, stored, spec, node, taint)),
        Obstacle::NodeSelector => node_rules::no_match(view, stored, spec),
        Obstacle::Architecture(image) => Cause::ImagePull
            .problem(format!("The image {image} of {owner} is not imported for the architecture of any suitable node."))
            .fix(format!("Build it for the nodes' architecture, and run `barque image import {image}` again."))
            .run("kubectl get nodes -L kubernetes.io/arch"),
        Obstacle::OutdatedAgent(image) => Cause::ImagePull
            .problem(format!("The agent of {node_title} is too old for the imported image {image} of {owner}."))
            .fix("Upgrade Barque on that node.")
            .run("kubectl get nodes"),
        Obstacle::HostPort(port, (namespace, name)) => {
            let mut finding = Cause::HostPort
                .problem(format!(
                    "Host port {}/{} of {owner} is taken on every suitable node.",
                    port.port, port.protocol
                ))
                .because(format!(
                    "On {node_title} it is used by {}.",
                    view.describe(&Key::new("pods", namespace, name))
                ))
                .fix("Use a Service instead of hostPort, or run fewer replicas than there are nodes.")
                .run(owner.kubectl("edit"));
            if spec.host_network == Some(true) {
                finding = finding.because("With hostNetwork, each containerPort is a host port.");
            }
            finding
        }
        Obstacle::Insufficient(shortage) => resources::diagnose(subject, verdicts, node, shortage),
        Obstacle::Volume(reason) => volumes::diagnose(subject, reason),
        Obstacle::Topology(rule, key, other_pod) => pod_rules::diagnose(subject, node, *rule, key, other_pod.as_ref()),
    })
}

/// Builds the finding for a pod that would fit on the cordoned node of this name.
fn cordoned(subject: &Subject<'_, '_>, verdicts: &Verdicts, node: &str, node_title: &str) -> Finding {
    let owner = &subject.owner;
    let others = Vec::from_iter(verdicts.nodes.iter().filter(|(name, _)| name != node));
    let excludes_all_others = |is_cause: fn(&Obstacle) -> bool| {
        !others.is_empty() && others.iter().all(|(_, obstacles)| obstacles.iter().any(is_cause))
    };
    let only_node = Cause::Cordoned.problem(format!("The only node for {owner} is cordoned: {node_title}."));
    if excludes_all_others(is_data_elsewhere) {
        return only_node
            .fix("Uncordon it when its maintenance is done. The pod is down until then, because its data is there.");
    }
    if excludes_all_others(|obstacle| *obstacle == Obstacle::NodeSelector) {
        return only_node.fix("Uncordon it when its maintenance is done, or let the pod select other nodes too.");
    }
    Cause::Cordoned
        .problem(format!("The best node for {owner} is cordoned: {node_title}."))
        .fix("Uncordon it when its maintenance is done, or add a node.")
}

/// Whether an obstacle means that the pod's volume is tied to other nodes.
fn is_data_elsewhere(obstacle: &Obstacle) -> bool {
    let Obstacle::Volume(reason) = obstacle else { return false };
    matches!(VolumeConflict::parse(reason), Some(VolumeConflict::Other(_)))
}

/// Adds to the finding for the `worst` obstacle of the closest node why the other nodes do not take the pod.
fn with_other_nodes(subject: &Subject<'_, '_>, verdicts: &Verdicts, worst: &Obstacle, mut finding: Finding) -> Finding {
    // A *closed* node is not Ready, cordoned or tainted. Mention one that would fit, unless that is already the
    // finding.
    if !ranking::closes_node(worst) {
        finding = finding.adding(ranking::closed_node_that_fits(subject.view, verdicts));
        let only_cordoned = verdicts.nodes.iter().find(|(_, obstacles)| *obstacles == [Obstacle::Cordoned]);
        if let Some((node, _)) = only_cordoned
            && subject.view.may_list("nodes", "")
        {
            finding.remedy = format!("Uncordon {node} when its maintenance is done. Otherwise: {}", finding.remedy);
        }
    }
    let is_volume = |obstacle: &Obstacle| matches!(obstacle, Obstacle::Volume(_));
    let volumes_exclude_nodes = verdicts.nodes.iter().any(|(_, obstacles)| obstacles.iter().any(is_volume));
    if volumes_exclude_nodes
        && !is_volume(worst)
        && let Some(locations) = volumes::locations(subject)
    {
        finding = finding.because(format!("Other nodes are excluded: {locations}."));
    }
    // `tally` has a sentence for each of the commonest obstacles, such as `2 of 3 nodes: cordoned (a and b).`
    finding.because_of(ranking::tally(subject.view, verdicts))
}

/// Whether the pod is old enough that waiting for a node counts as a problem.
fn is_stuck(subject: &Subject<'_, '_>) -> bool {
    age_seconds(subject.view, subject.stored) > PATIENCE_SECONDS
}
