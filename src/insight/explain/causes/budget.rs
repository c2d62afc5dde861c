//! What stops a drain: disruption budgets, replicated volumes, and pods that kubectl refuses to evict.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use objects::selector::Labels;
use serde_json::json;
use state::{Stored, Term};

use super::diagnosis::Diagnosis;
use super::{candidates, replicas};
use crate::finding::{Cause, Finding};
use crate::inspector::{Inspector, Purpose};
use crate::summaries::{self, Basic, Node, PodHealth};

const BUDGETS: &str = "poddisruptionbudgets.policy";
/// How long a drain may wait for the replacement of a pod to start.
const REPLACEMENT_SECONDS: i64 = 600;

struct Budget {
    selector: Labels,
    /// Such as `minAvailable: 2`.
    rule: String,
    evicts_unready: bool,
    allowed: i32,
    healthy: i32,
    needed: i32,
    expected: i32,
}

impl Budget {
    fn of(stored: &Stored) -> Arc<Self> {
        stored.summary(|stored| {
            let budget = stored.decode::<PodDisruptionBudget>().unwrap_or_default();
            let (spec, status) = (budget.spec.unwrap_or_default(), budget.status.unwrap_or_default());
            let rule = match (&spec.min_available, &spec.max_unavailable) {
                (Some(least), _) => format!("minAvailable: {}", json!(least)),
                (_, Some(most)) => format!("maxUnavailable: {}", json!(most)),
                _ => "neither minAvailable nor maxUnavailable".to_owned(),
            };
            Self {
                selector: Labels::from_value(&json!(spec.selector)).unwrap_or_else(|_| Labels::nothing()),
                rule: rule.replace('"', ""),
                evicts_unready: spec.unhealthy_pod_eviction_policy.as_deref() == Some("AlwaysAllow"),
                allowed: status.disruptions_allowed.unwrap_or(0),
                healthy: status.current_healthy.unwrap_or(0),
                needed: status.desired_healthy.unwrap_or(0),
                expected: status.expected_pods.unwrap_or(0),
            }
        })
    }

    /// Whether it refuses the eviction of one of its pods.
    fn keeps(&self, pod: &Stored) -> bool {
        let spares_unready = self.evicts_unready || self.needed > 0 && self.healthy >= self.needed;
        self.allowed == 0 && is_evicted_by_drain(pod) && (PodHealth::of(pod).is_ready || !spares_unready)
    }
}

/// Whether a drain would have to evict this pod, and budgets would be asked.
fn is_evicted_by_drain(pod: &Stored) -> bool {
    let is_daemon = pod.meta().controller().is_some_and(|owner| &*owner.kind == "DaemonSet");
    !pod.meta().deleting && !is_daemon && pod.meta().field("status.phase") == "Running"
}

fn is_draining(view: &Inspector<'_>, pod: &Stored) -> bool {
    let node = view.get("nodes", "", pod.meta().field("spec.nodeName")).found();
    node.is_some_and(|node| summaries::of::<Node>(node).is_cordoned())
}

fn budgets_of<'a>(view: &Inspector<'a>, pod: &Stored) -> Vec<&'a Stored> {
    let mut budgets = view.list(BUDGETS, &pod.key.namespace);
    budgets.retain(|one| Budget::of(one).selector.matches(&pod.meta().labels));
    budgets
}

fn overlap(view: &Inspector<'_>, budgets: &[&Stored]) -> Option<Finding> {
    (budgets.len() > 1).then(|| {
        let listed = candidates::listed(view, budgets);
        Cause::BudgetBlocks
            .problem(format!("{listed} select the same pod, and a pod with more than one budget cannot be evicted."))
            .fix("Delete one of them, or make their selectors distinct.")
    })
}

/// The budget that keeps a pod on a cordoned node.
pub(super) fn of_pod(view: &Inspector<'_>, pod: &Stored) -> Option<Finding> {
    let budgets = Some(budgets_of(view, pod))
        .filter(|all| !all.is_empty() && is_evicted_by_drain(pod) && is_draining(view, pod))?;
    let keeping = budgets.first().filter(|one| Budget::of(one).keeps(pod));
    overlap(view, &budgets).or_else(|| diagnose(view, keeping?, Purpose::Survey).findings.pop())
}

/// What keeps pods on a cordoned node.
pub(super) fn of_drain<'a>(view: &Inspector<'a>, node: &'a Stored, purpose: Purpose) -> Diagnosis<'a> {
    let mut diagnosis = Diagnosis::default();
    if !summaries::of::<Node>(node).is_cordoned() {
        return diagnosis;
    }
    view.needs_list("pods", "");
    let mut pods = view.find(Term::node(&node.key.name));
    pods.retain(|pod| is_evicted_by_drain(pod));
    for pod in &pods {
        let budgets = budgets_of(view, pod);
        diagnosis =
            diagnosis.and(overlap(view, &budgets)).then(budgets.into_iter().filter(|one| Budget::of(one).keeps(pod)));
    }
    if purpose == Purpose::Survey {
        return diagnosis;
    }
    for pod in &pods {
        diagnosis = diagnosis.and(replicas::delays_drain(view, pod));
    }
    let has_scratch = |pod: &Stored| {
        let volumes = pod.decode::<Pod>().ok().and_then(|pod| pod.spec?.volumes);
        volumes.is_some_and(|all| all.iter().any(|volume| volume.empty_dir.is_some()))
    };
    let refusal = |applies: &dyn Fn(&Stored) -> bool, why: &str, flag: &str| {
        let pods: Vec<&Stored> = pods.iter().copied().filter(|pod| applies(pod)).collect();
        let summary = format!(
            "kubectl does not drain Node {} of pods {why}: {}.",
            node.key.name,
            candidates::listed(view, &pods)
        );
        (!pods.is_empty())
            .then(|| Cause::DrainRefused.notice(summary).fix(format!("If that loss is acceptable, add {flag}.")))
    };
    let stuck = view.find(Term::node(&node.key.name)).into_iter().filter(|pod| pod.meta().deleting);
    diagnosis
        .and(refusal(&|pod| pod.meta().controller().is_none(), "that no controller replaces", "--force"))
        .and(refusal(&has_scratch, "with data in an emptyDir", "--delete-emptydir-data"))
        .then(stuck)
}

/// A budget is a problem only while a drain may be waiting for it, and no pod is on its way to end that wait.
pub(super) fn diagnose<'a>(view: &Inspector<'a>, stored: &Stored, purpose: Purpose) -> Diagnosis<'a> {
    let budget = Budget::of(stored);
    if budget.allowed > 0 && purpose == Purpose::Survey || !view.needs_list("pods", &stored.key.namespace) {
        return Diagnosis::default();
    }
    let (name, Budget { selector, rule, healthy, needed, expected, .. }) = (view.name(&stored.key), &*budget);
    let mut pods = view.select("pods", &name.namespace, selector);
    pods.retain(|pod| candidates::is_active(pod));
    if purpose == Purpose::Object {
        let Some(pod) = pods.first() else {
            let finding = Cause::SelectorMatchesNothing
                .notice(format!("The selector of {name} matches no pod: {}.", selector.to_text()));
            return finding.because_of(candidates::similar_pods(view, selector, &name.namespace)).into();
        };
        let overlap = overlap(view, &budgets_of(view, pod));
        if overlap.is_some() || budget.allowed > 0 {
            return overlap.into();
        }
    }
    let kept = pods.iter().copied().find(|pod| budget.keeps(pod) && is_draining(view, pod));
    let is_starting = |pod: &&Stored| {
        let (health, age) =
            (PodHealth::of(pod), view.seconds_since(summaries::of::<Basic>(pod).metadata.creation_timestamp));
        let is_placed = !pod.meta().field("spec.nodeName").is_empty() && !is_draining(view, pod);
        pod.meta().deleting || !health.is_ready && health.restarts == 0 && is_placed && age < REPLACEMENT_SECONDS
    };
    let is_blocking = kept.is_some() && !(needed < expected && pods.iter().any(is_starting));
    let basic = summaries::of::<Basic>(stored);
    let failure = basic.status.conditions.get("DisruptionAllowed").filter(|one| one.reason == "SyncFailed");
    let remedy = match failure {
        Some(_) => "Use minAvailable with a number: other rules need a controller with a scale.",
        None if healthy < expected => {
            "Make its other pods ready, or relax the budget. unhealthyPodEvictionPolicy: AlwaysAllow lets unready pods go."
        }
        None => "Add a replica, or relax the budget.",
    };
    let finding = Cause::BudgetBlocks
        .problem(format!("{name} allows no eviction, so a drain waits: it has {rule}."))
        .adding(failure.map(|one| format!("it cannot count its pods: {}", one.message)))
        .because(format!("It needs {needed} ready pods, and {healthy} of {expected} are ready."))
        .because_of(
            kept.map(|pod| format!("It keeps {} on {}.", view.name(&pod.key), pod.meta().field("spec.nodeName"))),
        )
        .fix(remedy)
        .run(name.kubectl("edit"));
    Diagnosis::from(finding.only_if(is_blocking)).then(pods.into_iter().filter(|_| purpose == Purpose::Object))
}
