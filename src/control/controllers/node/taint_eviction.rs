//! Taint eviction: deletes pods that do not tolerate a `NoExecute` taint of their node, after their
//! `tolerationSeconds`.
//!
//! Follows upstream's `controller/tainteviction/taint_eviction.go`; the time counts from when the taint was set, not
//! from when this leader saw it. Unlike upstream, the default toleration is short if the node is down and the pod can be
//! replaced elsewhere. Such a pod is marked as not ready in the write that evicts it (see `pod_readiness`).

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec, Taint, Toleration};
use objects::defaulting::TOLERATION_SECONDS;
use objects::{Key, Resource, conditions};
use registry::Draft;
use serde_json::json;
use state::{Event, EventKind, State, Stored};
use tokio::time::Instant;

use super::decide::{self, NOT_READY, UNREACHABLE};
use super::default_tolerations;
use super::health::NodeHealth;
use super::outage::{LONG_TOLERATION, Outage};
use super::replacement::{self, Irreplaceable};
use super::summary::{NodeSummary, is_lost};
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::writes::background;
use crate::pods::{is_terminal, on_node};
use crate::{Context, Error};

const COMPONENT: &str = "taint-eviction-controller";
const NO_EXECUTE: &str = "NoExecute";
/// The taints of nodes that the leader does not hear.
const IS_AWAY: [&str; 2] = [UNREACHABLE, NOT_READY];

/// The controller of pods on tainted nodes.
pub(crate) struct TaintEviction {
    context: Context,
    health: Arc<NodeHealth>,
    began: Instant,
    /// `began` on the wall clock.
    leader_since: Timestamp,
}

/// How long a pod may stay on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stay {
    /// As long as the taints are the same.
    Forever,
    /// Until this time.
    Until(Timestamp),
    /// Not at all.
    No,
}

/// How long a pod with these tolerations may stay on a node with these taints, each set at the time that `since`
/// returns.
fn stay(taints: &[&Taint], tolerations: &[Toleration], since: impl Fn(&Taint) -> Timestamp) -> Stay {
    let mut until: Option<Timestamp> = None;
    for taint in taints {
        let matching: Vec<&Toleration> = tolerations.iter().filter(|one| tolerates(one, taint)).collect();
        if matching.is_empty() {
            return Stay::No;
        }
        // Of several tolerations the shortest counts; one without a time sets no limit.
        if let Some(seconds) = matching.iter().filter_map(|one| one.toleration_seconds).min() {
            let start = since(taint);
            let end = start.checked_add(jiff::SignedDuration::from_secs(seconds.max(0))).unwrap_or(start);
            until = Some(until.map_or(end, |known| known.min(end)));
        }
    }
    until.map_or(Stay::Forever, Stay::Until)
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    placement::toleration_matches(toleration, &taint.key, taint.value.as_deref().unwrap_or(""), &taint.effect)
}

/// The tolerations of a pod, where each default one lasts `seconds`.
fn tolerations(pod: &Pod, template: Option<&PodSpec>, seconds: i64) -> Vec<Toleration> {
    default_tolerations::resolve(written(pod.spec.as_ref()), written(template), seconds)
}

fn written(spec: Option<&PodSpec>) -> &[Toleration] {
    spec.and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default()
}

fn is_evictable(pod: &Stored) -> bool {
    !pod.meta().deleting && !is_terminal(pod)
}

/// Whether a pod is evicted from a lost node within the short default toleration.
pub(super) fn is_evicted_soon(stored: &Stored, state: &State) -> bool {
    let Ok(pod) = stored.typed::<Pod>() else { return false };
    let template = replacement::template(&pod, state);
    if !is_evictable(stored) || replacement::obstacle(&pod, template.as_ref(), state).is_some() {
        return false;
    }
    let taint = Taint { key: UNREACHABLE.into(), effect: NO_EXECUTE.into(), ..Taint::default() };
    match stay(&[&taint], &tolerations(&pod, template.as_ref(), TOLERATION_SECONDS), |_| Timestamp::UNIX_EPOCH) {
        Stay::No => true,
        Stay::Until(end) => end.as_second() <= TOLERATION_SECONDS,
        Stay::Forever => false,
    }
}

impl TaintEviction {
    pub fn new(context: Context, health: Arc<NodeHealth>) -> Self {
        let leader_since = health.now();
        Self { context, health, began: Instant::now(), leader_since }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(stored) = state.get(key).filter(|pod| is_evictable(pod)) else {
            return Ok(Requeue::Never);
        };
        let Some(node) = state.get(&Key::new("nodes", "", stored.meta().field("spec.nodeName"))) else {
            return Ok(Requeue::Never);
        };
        let typed = node.typed::<Node>()?;
        let mut conditions = typed.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let ready = conditions.find(|condition| condition.type_ == "Ready");
        let mut taints = no_execute(&typed);
        // The node is back, and these taints are about to be removed.
        if ready.is_some_and(|ready| ready.status == "True") {
            taints.retain(|taint| !IS_AWAY.contains(&taint.key.as_str()));
        }
        if taints.is_empty() {
            return Ok(Requeue::Never);
        }
        let pod = stored.typed::<Pod>()?;
        let is_down = Outage::of(ready.and_then(|ready| ready.reason.as_deref()).unwrap_or_default()) == Outage::Down;
        let template = replacement::template(&pod, &state);
        let obstacle = replacement::obstacle(&pod, template.as_ref(), &state);
        let now = self.health.now();
        let corrected = |stamp| self.context.real_time().corrected(stamp, now);
        // A pod whose template names the node is replaced on it, and would otherwise be evicted again at once.
        let created =
            pod.metadata.creation_timestamp.as_ref().map(|time| corrected(time.0)).filter(|time| *time <= now);
        let since = |taint: &Taint| match &taint.time_added {
            Some(added) => {
                let tainted = corrected(self.health.tainted_at(&node.meta().uid, &taint.key, added.0));
                tainted.max(created.unwrap_or(tainted))
            }
            None => now,
        };
        let long = LONG_TOLERATION.as_secs().cast_signed();
        let seconds = if obstacle.is_some() {
            // As upstream, a new leader counts from the beginning: the whole cluster may have been off since the taint.
            let away = taints.iter().filter(|taint| IS_AWAY.contains(&taint.key.as_str()));
            let tainted = away.copied().map(since).min();
            long + tainted.map_or(0, |at| corrected(self.leader_since).duration_since(at).as_secs().max(0))
        } else if is_down {
            TOLERATION_SECONDS
        } else {
            long
        };
        let verdict = stay(&taints, &tolerations(&pod, template.as_ref(), seconds), since);
        if let Some(obstacle) = obstacle.filter(|_| is_down) {
            let is_deferred = verdict != stay(&taints, written(pod.spec.as_ref()), since)
                && matches!(verdict, Stay::Until(end) if end > now);
            self.explain(stored, &typed, &obstacle, is_deferred);
        }
        match verdict {
            Stay::Forever => Ok(Requeue::Never),
            Stay::Until(end) if end > now => {
                let left = end.as_millisecond().saturating_sub(now.as_millisecond()).max(1);
                Ok(Requeue::After(Duration::from_millis(left.unsigned_abs())))
            }
            // The node may have returned while there was no leader: it has a moment to say so.
            _ if taints.iter().any(|taint| IS_AWAY.contains(&taint.key.as_str()))
                && self.began.elapsed() < self.health.grace =>
            {
                Ok(Requeue::After(self.health.grace.saturating_sub(self.began.elapsed())))
            }
            Stay::Until(_) | Stay::No => {
                self.evict(stored, node, now).await?;
                Ok(Requeue::Never)
            }
        }
    }

    /// Records why a pod on a node that is down is not replaced.
    fn explain(&self, pod: &Stored, node: &Node, obstacle: &Irreplaceable, is_deferred: bool) {
        if let Irreplaceable::LocalVolume(claim) = obstacle
            && let Some(message) = placement::claims::data_on_silent_node(claim, node)
        {
            self.context.record_event(COMPONENT, pod, true, "VolumeNodeUnreachable", message);
        }
        // A pod with a failover lease gets events of its own.
        if is_deferred && !super::failover::is_candidate(pod) {
            let message = format!("The pod waits up to five minutes for its node, because {obstacle}");
            self.context.record_event(COMPONENT, pod, false, "EvictionDeferred", message);
        }
    }

    async fn evict(&self, pod: &Stored, node: &Stored, now: Timestamp) -> Result<(), Error> {
        let mut draft = Draft::new();
        // The node may have become ready meanwhile.
        draft.require_unchanged(node);
        let changed = draft.delete_after(pod, &background(), now, |value| {
            let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": "DeletionByTaintManager",
                "message": "Taint manager: deleting due to NoExecute taint"});
            conditions::set(&mut value["status"], condition, now);
            if is_lost(node) {
                decide::mark_pod_not_ready(&mut value["status"], now);
            }
        })?;
        if changed {
            draft.commit(&self.context.store).await?;
            tracing::info!(pod = %pod.key, node = %node.key.name, "evicted pod that does not tolerate a taint of its node");
            let message = format!("Marking for deletion Pod {}/{}", pod.key.namespace, pod.key.name);
            self.context.record_event(COMPONENT, pod, false, "TaintManagerEviction", message);
        }
        Ok(())
    }
}

impl Controller for TaintEviction {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn takes_turns(&self) -> bool {
        false
    }

    fn concurrency(&self) -> usize {
        super::CONCURRENCY
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["nodes".into(), "pods".into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        let nodes = state.list(&"nodes".into()).filter(|node| has_no_execute(node));
        keys_of(nodes.flat_map(|node| on_node(state, &node.key.name)))
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        if event.kind == EventKind::Deleted {
            return Vec::new();
        }
        if key.resource.as_str() == "nodes" {
            let is_tainted = has_no_execute(&event.current);
            return if is_tainted { keys_of(on_node(state, &key.name)) } else { Vec::new() };
        }
        // Most changes of pods are about pods on healthy nodes.
        let node = event.current.meta().field("spec.nodeName");
        let tainted =
            !node.is_empty() && state.get(&Key::new("nodes", "", node)).is_some_and(|node| has_no_execute(node));
        tainted.then(|| key.clone()).into_iter().collect()
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

fn no_execute(node: &Node) -> Vec<&Taint> {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    taints.iter().filter(|taint| taint.effect == NO_EXECUTE).collect()
}

fn has_no_execute(node: &Stored) -> bool {
    NodeSummary::of(node).has_no_execute
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).unwrap()
    }

    fn check(taints: Value, tolerations: Value, expected: Stay) {
        let taints: Vec<Taint> = serde_json::from_value(taints).unwrap();
        let parsed: Vec<Toleration> = serde_json::from_value(tolerations.clone()).unwrap();
        let since = |taint: &Taint| if taint.key == "late" { at(100) } else { at(0) };
        assert_eq!(stay(&taints.iter().collect::<Vec<_>>(), &parsed, since), expected, "{taints:?} {tolerations}");
    }

    #[test]
    fn no_execute_eviction_time_follows_the_shortest_matching_toleration() {
        let one = json!([{"key": "k", "effect": "NoExecute"}]);
        let both = json!([{"key": "k", "effect": "NoExecute"}, {"key": "late", "effect": "NoExecute"}]);
        let exists =
            |key: &str, seconds: Value| json!({"key": key, "operator": "Exists", "tolerationSeconds": seconds});
        check(json!([]), json!([]), Stay::Forever);
        check(one.clone(), json!([]), Stay::No);
        check(one.clone(), json!([exists("k", Value::Null)]), Stay::Forever);
        check(one.clone(), json!([exists("k", json!(30))]), Stay::Until(at(30)));
        check(one.clone(), json!([exists("k", json!(-5))]), Stay::Until(at(0)));
        check(one.clone(), json!([exists("k", json!(30)), exists("k", json!(10))]), Stay::Until(at(10)));
        check(one, json!([exists("other", json!(30))]), Stay::No);
        check(both.clone(), json!([exists("k", json!(200)), exists("late", json!(50))]), Stay::Until(at(150)));
        check(both.clone(), json!([exists("k", json!(200))]), Stay::No);
        check(both, json!([{"operator": "Exists"}]), Stay::Forever);
    }
}
