//! Finds out from the history of a simulated drain what it did to each workload. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use explain::Inspector;
use explain::summaries::{self, Basic, PodHealth};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use messages::admission::WebhookFailure;
use messages::replicas::AwaitsCopy;
use objects::{Key, pod_phase};
use placement::claims;
use plan_model::{DrainedWorkload, Effect, Hindrance, Refusal};
use registry::moves::{can_move, mark_of};
use rollout_model::{Failure, Moving, Obstacle};
use state::{EventKind, State, Stored, Term};

use super::{Refused, is_daemon};
use crate::agents::place;
use crate::world::{Basis, Unrestricted, unrestricted};

/// The deepest chain of owners that is followed: a CronJob, its Job and the pod need two steps.
const DEPTH_MAX: usize = 4;

/// The cluster before and after a drain. `after` has the history in between.
pub(super) struct Outcome<'a> {
    pub before: &'a State,
    pub after: &'a State,
    pub node: &'a str,
    pub refused: &'a [Refused<'a>],
}

/// A workload's pods on the node, and what became of it.
pub(super) struct Judged<'a> {
    pub pods: Vec<&'a Stored>,
    /// The number of its serving pods on all nodes before the drain.
    pub serving_before: usize,
    /// Whether the drain evicts its pods one at a time, because their replacements were refused.
    pub takes_turns: bool,
    pub verdict: DrainedWorkload,
}

/// The changes of one workload's pods during the drain.
#[derive(Default)]
struct Course {
    /// How many more pods serve than at first.
    surplus: isize,
    /// The largest number of serving pods that were missing at one time.
    deepest_loss: usize,
    /// Why a pod could not move, as a clause.
    failed_move: Option<String>,
    /// Whether a move has failed because the replacement was refused, as by a full quota.
    was_refused: bool,
}

impl<'a> Outcome<'a> {
    /// Judges the workloads of the `evicted` pods.
    pub fn workloads(&self, evicted: &[&'a Stored]) -> Vec<Judged<'a>> {
        let before = unrestricted(self.before);
        let mut by_owner = BTreeMap::<&Key, (&Stored, Vec<&Stored>)>::new();
        for pod in evicted.iter().copied().filter(|pod| place(pod).is_some()) {
            let owner = before.top_owner(pod);
            by_owner.entry(&owner.key).or_insert((owner, Vec::new())).1.push(pod);
        }

        let mut courses = self.courses();
        let mut judged = Vec::new();
        for (owner, pods) in by_owner.into_values() {
            let serving_before = pods_of(&before, owner).into_iter().filter(|pod| is_serving(pod)).count();
            let course = courses.remove(&owner.key).unwrap_or_default();
            let effect = self.effect(owner, &pods, serving_before, &course);
            let mut verdict = DrainedWorkload {
                workload: before.name(&owner.key),
                pods: pods.len(),
                effect,
                waits_for_node: false,
                hindrance: None,
                refusal: None,
                reason: String::new(),
            };
            let takes_turns = effect == Effect::Evicted && course.was_refused;
            self.explain(&mut verdict, &pods, course);
            judged.push(Judged { pods, serving_before, takes_turns, verdict });
        }
        judged
    }

    /// The workloads that have new pods on the node in the end, because those tolerate the cordon.
    pub fn returned(&self) -> BTreeSet<String> {
        let after = unrestricted(self.after);
        let mut workloads = BTreeSet::new();
        for pod in self.after.find(&"pods".into(), "", Term::node(self.node)) {
            if pod.created > self.before.revision() && !is_daemon(pod) && place(pod).is_some() {
                workloads.insert(after.name(&after.top_owner(pod).key).to_string());
            }
        }
        workloads
    }

    /// Replays the changes of pods, by their topmost owners.
    fn courses(&self) -> BTreeMap<Key, Course> {
        let after = unrestricted(self.after);
        let mut courses = BTreeMap::<Key, Course>::new();
        let resource = "pods".into();
        for event in self.after.events_after(&resource, self.before.revision()).into_iter().flatten() {
            let pod: &Stored = &event.current;
            let course = courses.entry(after.top_owner(pod).key.clone()).or_default();
            let has_served = event.previous.as_deref().is_some_and(is_serving);
            let serves = event.kind != EventKind::Deleted && is_serving(pod);
            course.surplus += isize::from(serves) - isize::from(has_served);
            course.deepest_loss = course.deepest_loss.max(usize::try_from(-course.surplus).unwrap_or(0));
            if let Some((failure, detail)) = mark_of(pod).and_then(|mark| mark.failure) {
                course.was_refused |= failure == Failure::Refused;
                course.failed_move = Some(first_sentence(&detail).to_owned());
            }
        }
        courses
    }

    fn effect(&self, owner: &Stored, pods: &[&Stored], serving_before: usize, course: &Course) -> Effect {
        let refusal = self.refusal(pods);
        let is_job = matches!(owner.key.resource.as_str(), "jobs.batch" | "cronjobs.batch");
        if refusal.is_some_and(|refusal| self.delay_of_move(refusal).is_none()) {
            Effect::Stays
        } else if pods.iter().any(|pod| pod.meta().controller().is_none()) {
            Effect::Lost
        } else if pods.iter().any(|pod| self.fails_its_job(pod)) {
            Effect::Fails
        } else if is_job || serving_before == 0 {
            Effect::Interrupted
        } else if course.was_refused && serving_before > 1 && course.surplus >= 0 {
            // The simulation has evicted these pods together. The drain waits for each new pod before it evicts the next.
            Effect::Evicted
        } else if course.deepest_loss >= serving_before {
            Effect::Down
        } else if course.deepest_loss == 0 && pods.iter().any(|pod| is_serving(pod)) {
            Effect::ReplacedFirst
        } else {
            Effect::Evicted
        }
    }

    /// Fills in why a workload suffers its effect, and for how long.
    fn explain(&self, verdict: &mut DrainedWorkload, pods: &[&Stored], course: Course) {
        let Some(pod) = pods.iter().copied().max_by_key(|pod| is_serving(pod)) else { return };
        let refusal = self.refusal(pods);
        verdict.reason = match verdict.effect {
            Effect::Lost => "it has no controller to replace it".to_owned(),
            Effect::Fails if verdict.workload.kind == "Job" => "it fails for good when its pod is evicted".to_owned(),
            Effect::Fails => "its running Job fails for good when its pod is evicted".to_owned(),
            Effect::ReplacedFirst => refusal.and_then(|refusal| self.delay_of_move(refusal)).unwrap_or("").to_owned(),
            Effect::Stays => {
                let message = refusal.map_or("", |refusal| refusal.message.as_str());
                let (cause, clause) = describe_refusal(message, self.has_unready_pod(&verdict.workload.key()));
                // After a failed move, the usual remedy of one more replica would fail in the same way.
                verdict.refusal = cause.filter(|cause| *cause != Refusal::Budget || course.failed_move.is_none());
                let mut reason = clause.to_owned();
                if let Some(failure) = course.failed_move {
                    reason += &format!(", and {failure}");
                }
                reason
            }
            Effect::Down | Effect::Evicted | Effect::Interrupted => match self.unscheduled_pod(&verdict.workload.key())
            {
                None => course.failed_move.unwrap_or_else(|| self.why_no_move(pod)),
                Some(pending) => match self.claim_tied_to_node(pod) {
                    Some(claim) if self.volumes_follow_pods() => {
                        verdict.hindrance = Some(Hindrance::LocalVolume);
                        format!("its claim {claim} is copied to another node")
                    }
                    Some(claim) => {
                        verdict.hindrance = Some(Hindrance::LocalVolume);
                        verdict.waits_for_node = true;
                        format!("its claim {claim} is on {}", self.node)
                    }
                    None => {
                        let reason = why_unscheduled(pending);
                        verdict.hindrance = Some(hindrance(&reason));
                        verdict.waits_for_node = true;
                        reason
                    }
                },
            },
        };
    }

    /// Whether the Job controller has given up the pod's Job, or one of its indexes, during the drain.
    fn fails_its_job(&self, pod: &Stored) -> bool {
        let Some(before) = unrestricted(self.before).controller(pod) else { return false };
        if before.key.resource.as_str() != "jobs.batch" {
            return false;
        }
        let Some(after) = self.after.get(&before.key) else { return false };
        !has_failed(before) && (has_failed(after) || failed_indexes(after) != failed_indexes(before))
    }

    /// Whether a workload had a pod that should serve, but did not, before the drain.
    fn has_unready_pod(&self, workload: &Key) -> bool {
        let Some(owner) = self.before.get(workload) else { return false };
        let pods = pods_of(&unrestricted(self.before), owner);
        pods.into_iter().any(|pod| place(pod).is_some() && !pod.meta().deleting && !is_serving(pod))
    }

    fn refusal(&self, pods: &[&Stored]) -> Option<&'a Refused<'a>> {
        self.refused.iter().find(|refusal| pods.iter().any(|pod| pod.key == refusal.pod.key))
    }

    /// Says what a move waits for, if that is a pod that is starting now. Such pods never become ready in a plan.
    fn delay_of_move(&self, refusal: &Refused<'_>) -> Option<&'static str> {
        Moving::parse(&refusal.message)?;
        if can_move(self.before, refusal.pod) == Err(Obstacle::RollingOut) {
            return Some("the drain waits for its rollout");
        }
        mark_of(refusal.pod).is_some_and(|mark| mark.is_active()).then_some("its move has begun")
    }

    fn why_no_move(&self, pod: &Stored) -> String {
        match pod.meta().controller().map(|owner| &*owner.kind) {
            Some("StatefulSet") => "a StatefulSet replaces a pod only after it has stopped".to_owned(),
            Some("Job") => "its pod starts again from the beginning".to_owned(),
            _ => match can_move(self.before, pod) {
                Err(obstacle) => obstacle.to_string(),
                Ok(()) if self.before.level() < state::level::MOVES => "moves need cluster level 4".to_owned(),
                Ok(()) => String::new(),
            },
        }
    }

    /// Returns a pod of a workload that has no node in the end, if the drain has left more such pods than there were.
    fn unscheduled_pod(&self, workload: &Key) -> Option<&'a Stored> {
        let mut unscheduled = unscheduled_pods(self.after, workload);
        if unscheduled.len() > unscheduled_pods(self.before, workload).len() { unscheduled.pop() } else { None }
    }

    /// Returns the name of a claim of the pod whose volume no other node can use.
    fn claim_tied_to_node(&self, stored: &Stored) -> Option<String> {
        let pod = stored.typed::<Pod>().ok()?;
        let resource = "nodes".into();
        let others = self.before.list(&resource).filter(|other| *other.key.name != *self.node);
        let others: Vec<Arc<Node>> = others.filter_map(|other| other.typed().ok()).collect();
        let is_tied = |claim: &String| {
            let volume = bound_volume(self.before, &stored.key.namespace, claim);
            volume.is_some_and(|volume| !others.iter().any(|other| claims::reaches(&volume, other)))
        };
        claims::of_pod(&pod).filter(|claim| !claim.is_ephemeral).map(|claim| claim.name).find(is_tied)
    }

    fn volumes_follow_pods(&self) -> bool {
        let node = self.before.get(&Key::new("nodes", "", self.node)).and_then(|node| node.typed::<Node>().ok());
        node.is_some_and(|node| {
            rollout_model::annotations::value(&node.metadata, claims::MOVE_ON_DRAIN) == Some("true")
        })
    }
}

/// Sorts the verdicts, and names each workload by the topmost owner that the caller may read.
pub(super) fn for_caller(basis: &Basis<'_>, workloads: Vec<Judged<'_>>) -> Vec<DrainedWorkload> {
    let view = Inspector::new(basis.state, &[], basis.access, &Unrestricted, base::clock::now());
    let mut verdicts = Vec::new();
    for Judged { pods, verdict, .. } in workloads {
        let Some(pod) = pods.first() else { continue };
        verdicts.push(DrainedWorkload { workload: view.name(&view.top_owner(pod).key), ..verdict });
    }
    verdicts.sort_by_key(|verdict| (verdict.effect, Reverse(verdict.waits_for_node)));
    verdicts
}

pub(super) fn is_serving(pod: &Stored) -> bool {
    !pod.meta().deleting && PodHealth::of(pod).is_ready
}

/// Returns the pods of a workload, also through its ReplicaSets or Jobs.
fn pods_of<'a>(view: &Inspector<'a>, owner: &'a Stored) -> Vec<&'a Stored> {
    let mut pods = Vec::new();
    let mut generation = vec![owner];
    for _ in 0..DEPTH_MAX {
        let mut next = Vec::new();
        for object in generation {
            if object.key.resource.as_str() == "pods" {
                pods.push(object);
            } else {
                next.extend(view.dependents(object));
            }
        }
        generation = next;
    }
    pods
}

fn unscheduled_pods<'a>(state: &'a State, workload: &Key) -> Vec<&'a Stored> {
    let Some(owner) = state.get(workload) else { return Vec::new() };
    let mut pods = pods_of(&unrestricted(state), owner);
    pods.retain(|pod| {
        let meta = pod.meta();
        meta.field("spec.nodeName").is_empty() && !meta.deleting && !pod_phase::is_terminal(meta.field("status.phase"))
    });
    pods
}

fn why_unscheduled(pod: &Stored) -> String {
    match summaries::of::<Basic>(pod).status.conditions.with("PodScheduled", "False") {
        Some(condition) => format!("it fits on no other node ({})", first_sentence(&condition.message)),
        None => "it fits on no other node".to_owned(),
    }
}

/// Classifies the scheduler's reasons, which are those of Kubernetes. A missing device is a constraint, because freeing
/// capacity does not help a node without that device.
fn hindrance(reasons: &str) -> Hindrance {
    let shortages = ["Insufficient cpu", "Insufficient memory", "Insufficient ephemeral-storage", "Too many pods"];
    if shortages.iter().any(|shortage| reasons.contains(shortage)) {
        Hindrance::Capacity
    } else {
        Hindrance::Constraints
    }
}

/// Returns the cause of a refused eviction if that has a known remedy, and a clause about the workload.
fn describe_refusal(message: &str, has_unready_pod: bool) -> (Option<Refusal>, &str) {
    if Moving::parse(message).is_some() {
        (None, "its replacement does not become ready")
    } else if AwaitsCopy::parse(message).is_some() {
        (None, "no other node has a current copy of its volume")
    } else if WebhookFailure::parse(message).is_some() {
        (Some(Refusal::FailingWebhook), first_sentence(message))
    } else if !message.contains("disruption budget") {
        (None, first_sentence(message))
    } else if has_unready_pod {
        (None, "its disruption budget allows no eviction while one of its pods is not ready")
    } else {
        (Some(Refusal::Budget), "its disruption budget allows no eviction")
    }
}

/// Whether a Job has failed, or only waits for its pods to stop before it does.
fn has_failed(job: &Stored) -> bool {
    let summary = summaries::of::<Basic>(job);
    let conditions = &summary.status.conditions;
    conditions.with("FailureTarget", "True").is_some() || conditions.with("Failed", "True").is_some()
}

/// The indexes that a Job does not try again, as its status lists them.
fn failed_indexes(job: &Stored) -> String {
    job.decode::<Job>().ok().and_then(|job| job.status?.failed_indexes).unwrap_or_default()
}

/// Cuts off what the scheduler adds about preemption, and the final period.
fn first_sentence(text: &str) -> &str {
    text.split_once(". ").map_or(text, |(first, _)| first).trim_end_matches('.')
}

fn bound_volume(state: &State, namespace: &str, claim: &str) -> Option<Arc<PersistentVolume>> {
    let claim = state.get(&Key::new("persistentvolumeclaims", namespace, claim))?;
    let claim = claim.typed::<PersistentVolumeClaim>().ok()?;
    state.get(&Key::new("persistentvolumes", "", claims::bound_volume(&claim)?))?.typed().ok()
}
