//! Disruption budgets that stop a drain.

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use objects::selector::Labels;
use serde_json::json;
use state::{Stored, Term};

use super::diagnosis::Diagnosis;
use crate::finding::{Cause, Finding};
use crate::inspector::{Inspector, Purpose};
use crate::summaries::{self, Node, PodHealth};

const BUDGETS: &str = "poddisruptionbudgets.policy";

/// The selector of a budget that allows no eviction, with the finding for that.
fn exhausted(view: &Inspector<'_>, stored: &Stored) -> Option<(Labels, Finding)> {
    let budget = stored.typed::<PodDisruptionBudget>().ok()?;
    let status = budget.status.as_ref().filter(|status| status.disruptions_allowed.unwrap_or(0) == 0)?;
    let [healthy, needed, all] =
        [status.current_healthy, status.desired_healthy, status.expected_pods].map(|count| count.unwrap_or(0));
    let selector = Labels::from_value(&json!(budget.spec)["selector"]).ok()?;
    let name = view.name(&stored.key);
    let remedy = if healthy < all {
        "Make its other pods ready, or relax the budget."
    } else {
        "Add a replica, or relax the budget."
    };
    let finding = Cause::BudgetBlocks
        .problem(format!("{name} allows no eviction, so a drain waits."))
        .because(format!("It needs {needed} ready pods, and {healthy} of {all} are ready."))
        .fix(remedy)
        .run(name.kubectl("edit"));
    Some((selector, finding))
}

/// Whether a drain would have to evict this pod, and a budget would count that.
fn is_protected(pod: &Stored) -> bool {
    let is_daemon = pod.meta().controller().is_some_and(|owner| &*owner.kind == "DaemonSet");
    !pod.meta().deleting && !is_daemon && PodHealth::of(pod).is_ready
}

fn is_draining(view: &Inspector<'_>, pod: &Stored) -> bool {
    let node = view.get("nodes", "", pod.meta().field("spec.nodeName")).found();
    node.is_some_and(|node| summaries::of::<Node>(node).is_cordoned())
}

/// The budget that keeps a pod on a cordoned node.
pub(super) fn of_pod(view: &Inspector<'_>, pod: &Stored) -> Option<Finding> {
    if !is_protected(pod) || !is_draining(view, pod) {
        return None;
    }
    let mut budgets = view.list(BUDGETS, &pod.key.namespace).into_iter().filter_map(|one| exhausted(view, one));
    let (_, finding) = budgets.find(|(selector, _)| selector.matches(&pod.meta().labels))?;
    Some(finding.because(format!("It keeps {} on {}.", view.name(&pod.key), pod.meta().field("spec.nodeName"))))
}

/// The budgets that keep pods on a cordoned node.
pub(super) fn of_drain<'a>(view: &Inspector<'a>, node: &'a Stored) -> Vec<Finding> {
    if !summaries::of::<Node>(node).is_cordoned() {
        return Vec::new();
    }
    view.find(Term::node(&node.key.name)).into_iter().filter_map(|pod| of_pod(view, pod)).collect()
}

/// A budget is a problem only while a drain may be waiting for it.
pub(super) fn diagnose<'a>(view: &Inspector<'a>, stored: &Stored, purpose: Purpose) -> Diagnosis<'a> {
    let Some((selector, finding)) = exhausted(view, stored) else { return Diagnosis::default() };
    let pods = view.select("pods", &stored.key.namespace, &selector);
    let is_blocking = pods.iter().any(|pod| is_protected(pod) && is_draining(view, pod));
    let finding = (!pods.is_empty()).then(|| finding.only_if(is_blocking));
    Diagnosis::from(finding).then(pods.into_iter().filter(|_| purpose == Purpose::Object))
}
