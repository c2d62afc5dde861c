//! Moves, as far as they are read from the state or started by an eviction. The controller of moves does the rest.

use std::sync::Arc;

use ::admission::QuotaCharges;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Pod};
use objects::managed_fields::{self, Manager};
use objects::{Key, Status, canonical};
use rollout_model::annotations::{self, Eviction};
use rollout_model::{Cause, Mark, Move, Obstacle, Subject};
use serde::Deserialize;
use state::{State, Stored, Term, level};

use crate::{Attempts, Target, Writer, Written, errors, forget_revision, read, store_change};

const REPLICA_SETS: &str = "replicasets.apps";
/// For this long after a move has failed, evictions of its pod are plain ones. A descheduler asks only every few minutes.
const PLAIN_AFTER_FAILURE: SignedDuration = SignedDuration::from_mins(10);
/// The time after which a failed move is tried again if the Eviction asks for that, or the plain eviction is refused.
const RETRY_AFTER_FAILURE: SignedDuration = SignedDuration::from_mins(1);

/// The mark of a pod. A pod without one is not decoded.
pub fn mark_of(pod: &Stored) -> Option<Mark> {
    if !mentions(&pod.object.bytes(), Mark::CONDITION) {
        return None;
    }
    Mark::of(&*pod.typed::<Pod>().ok()?)
}

/// The name of the pod that a pod was created to replace. That move may have ended long ago.
pub fn replaced_pod(pod: &Stored) -> Option<String> {
    annotation(pod, annotations::REPLACES)
}

/// The node that the move which created a pod had as its target.
pub fn target_node(pod: &Stored) -> Option<String> {
    annotation(pod, annotations::MOVE_TARGET)
}

/// Whether a pod is the replacement in a move that still runs. Such a pod is not one of its workload's replicas yet.
pub fn is_surge(state: &State, pod: &Stored) -> bool {
    let Some(name) = replaced_pod(pod) else { return false };
    let Some(replaced) = state.get(&Key::new("pods", &pod.key.namespace, &name)) else { return false };
    let is_running =
        !replaced.meta().deleting && !objects::pod_phase::is_terminal(replaced.meta().field("status.phase"));
    let is_sibling = replaced.meta().controller() == pod.meta().controller();
    is_running && is_sibling && mark_of(replaced).is_some_and(|mark| mark.is_active())
}

fn mentions(json: &[u8], text: &str) -> bool {
    std::str::from_utf8(json).is_ok_and(|json| json.contains(text))
}

fn annotation(pod: &Stored, key: &str) -> Option<String> {
    // Keys are sorted, so annotations begin the metadata. Most pods have none, and are not searched.
    const WITHOUT_ANNOTATIONS: &[u8] = br#"{"apiVersion":"v1","kind":"Pod","metadata":{"creationTimestamp""#;
    let bytes = pod.object.bytes();
    if bytes.starts_with(WITHOUT_ANNOTATIONS) || !mentions(&bytes, key) {
        return None;
    }
    annotations::value(&pod.typed::<Pod>().ok()?.metadata, key).map(str::to_owned)
}

/// The Deployment that controls a pod's ReplicaSet.
pub fn deployment_of<'a>(state: &'a State, pod: &Stored) -> Option<&'a Arc<Stored>> {
    let set = controller_of(state, pod, REPLICA_SETS)?;
    controller_of(state, set, "deployments.apps")
}

fn controller_of<'a>(state: &'a State, object: &Stored, resource: &str) -> Option<&'a Arc<Stored>> {
    let owner = object.meta().controller()?;
    let found = state.get(&Key::new(resource, &object.key.namespace, &owner.name))?;
    (found.meta().uid == owner.uid).then_some(found)
}

/// Checks whether a pod can move now, as [`rollout_model::can_move`] does.
///
/// # Errors
/// The most lasting obstacle.
pub fn can_move(state: &State, pod: &Stored) -> Result<(), Obstacle> {
    let stored = deployment_of(state, pod).ok_or(Obstacle::NoDeployment)?;
    let deployment = stored.typed::<Deployment>().map_err(|_| Obstacle::NoDeployment)?;
    let typed = pod.typed::<Pod>().map_err(|_| Obstacle::NotReady)?;
    let namespace = namespace_of(state, pod);
    let mut claims: Vec<Arc<PersistentVolumeClaim>> = Vec::new();
    for claim in placement::claims::of_pod(&typed) {
        let key = Key::new("persistentvolumeclaims", &pod.key.namespace, &claim.name);
        claims.extend(state.get(&key).and_then(|claim| claim.typed().ok()));
    }
    let claims: Vec<&PersistentVolumeClaim> = claims.iter().map(Arc::as_ref).collect();
    rollout_model::can_move(&Subject {
        pod: &typed,
        deployment: Some(&deployment),
        active_sets: active_sets(state, stored),
        namespace: namespace.as_ref().map(|namespace| &namespace.metadata),
        claims: &claims,
    })
}

fn namespace_of(state: &State, pod: &Stored) -> Option<Arc<Namespace>> {
    state.get(&Key::new("namespaces", "", &pod.key.namespace))?.typed().ok()
}

/// The number of a Deployment's ReplicaSets that want pods.
fn active_sets(state: &State, deployment: &Stored) -> usize {
    struct WantsPods(bool);
    let wants_pods = |set: &Stored| WantsPods(set.decode::<SetSize>().is_ok_and(|set| set.spec.replicas != Some(0)));
    let sets = state.find(&REPLICA_SETS.into(), &deployment.key.namespace, Term::Owner(&deployment.meta().uid));
    sets.filter(|set| set.summary(wants_pods).0).count()
}

#[derive(Deserialize)]
struct SetSize {
    spec: Replicas,
}

impl views::View for SetSize {}

#[derive(Deserialize)]
struct Replicas {
    replicas: Option<i64>,
}

/// The way in which an eviction treats a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    Evict,
    Move,
    /// The last move failed a while ago. It is tried again only if the plain eviction is refused.
    EvictOrMove,
}

/// Decides between a move and a plain eviction. `asked` is the annotation on the Eviction itself.
pub(crate) fn route(state: &State, pod: &Stored, asked: Option<Eviction>) -> Route {
    if state.level() < level::MOVES || asked.or_else(|| opt_in(state, pod)) != Some(Eviction::Move) {
        return Route::Evict;
    }
    if can_move(state, pod).is_err_and(|obstacle| !obstacle.is_temporary()) {
        return Route::Evict;
    }
    route_by_mark(mark_of(pod).as_ref(), cause(state, pod), asked.is_some(), base::clock::now())
}

fn route_by_mark(mark: Option<&Mark>, cause: Cause, is_asked_for: bool, now: Timestamp) -> Route {
    let Some(mark) = mark else { return Route::Move };
    // A move that failed for another client, such as a descheduler, is tried again.
    if mark.is_active() || mark.request.cause != cause {
        return Route::Move;
    }
    let since_failure = now.duration_since(mark.since).abs();
    let plain_period = if is_asked_for { RETRY_AFTER_FAILURE } else { PLAIN_AFTER_FAILURE };
    if since_failure >= plain_period {
        Route::Move
    } else if since_failure >= RETRY_AFTER_FAILURE {
        Route::EvictOrMove
    } else {
        Route::Evict
    }
}

/// The cause of a move that an eviction starts now.
fn cause(state: &State, pod: &Stored) -> Cause {
    if is_cordoned(state, pod.meta().field("spec.nodeName")) == Some(true) { Cause::Drain } else { Cause::Eviction }
}

/// The annotation on a pod's Deployment or namespace.
fn opt_in(state: &State, pod: &Stored) -> Option<Eviction> {
    let deployment = deployment_of(state, pod)?.typed::<Deployment>().ok()?;
    let namespace = namespace_of(state, pod);
    let namespace = namespace.as_ref().map(|namespace| &namespace.metadata);
    Eviction::effective(&deployment.metadata, namespace)
}

/// The sentence that tells a client what the move of a pod waits for.
pub(crate) fn progress(state: &State, pod: &Stored) -> &'static str {
    if can_move(state, pod) == Err(Obstacle::RollingOut) {
        "The move waits for the rollout of its Deployment."
    } else {
        "It keeps running until then."
    }
}

/// Marks a pod whose eviction takes the route of a move, unless it is moving already.
pub(crate) async fn start(writer: &dyn Writer, target: &Target) -> Result<(), Status> {
    let mut attempts = Attempts::new(writer, target);
    while attempts.begin().await {
        let (old, mut old_value) = read(writer, target).await?;
        if old.meta().deleting || mark_of(&old).is_some_and(|mark| mark.is_active()) {
            return Ok(());
        }
        let request = Move { cause: cause(&writer.registry().store.current(), &old), target: None };
        forget_revision(&mut old_value);
        let mut new = old_value.clone();
        request.request(&mut new["status"], base::clock::now());
        canonical::canonicalize(&target.kind, &mut new)?;
        let manager = Manager::API_SERVER.through("status");
        managed_fields::track(&target.kind, Some(&old_value), &mut new, manager, &crate::now());
        let written = store_change(writer, target, false, &old, &old_value, &new, QuotaCharges::default()).await?;
        if matches!(written, Written::Done(_)) {
            return Ok(());
        }
    }
    Err(errors::too_many())
}

/// Whether a node is cordoned; `None` if it does not exist.
pub fn is_cordoned(state: &State, node: &str) -> Option<bool> {
    state.get(&Key::new("nodes", "", node)).map(|node| node.meta().field("spec.unschedulable") == "true")
}

#[cfg(test)]
mod tests {
    use rollout_model::Failure;

    use super::*;

    #[test]
    fn failed_move_makes_evictions_plain_for_a_while() {
        let since = Timestamp::from_second(1_800_000_000).unwrap();
        for (cause, seconds_ago, is_asked_for, expected) in [
            (Cause::Drain, 0, true, Route::Evict),
            (Cause::Drain, 60, true, Route::Move),
            (Cause::Drain, 59, false, Route::Evict),
            (Cause::Drain, 599, false, Route::EvictOrMove),
            (Cause::Drain, 600, false, Route::Move),
            (Cause::Eviction, 0, false, Route::Move),
            (Cause::Rebalancing, 0, false, Route::Move),
        ] {
            let failure = Some((Failure::Unschedulable, String::new()));
            let mark = Mark { request: Move { cause, target: None }, since, failure };
            let now = since + SignedDuration::from_secs(seconds_ago);
            assert_eq!(
                route_by_mark(Some(&mark), Cause::Drain, is_asked_for, now),
                expected,
                "{cause:?} {seconds_ago}"
            );
        }
    }
}
