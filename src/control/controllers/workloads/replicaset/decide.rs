//! Scaling of a ReplicaSet: how many pods to create, which to delete, and the status. Pure.
//!
//! Follows upstream's `controller/replicaset/replica_set.go`, `replica_set_utils.go` and, for the order of deletion,
//! `controller/controller_utils.go` (`ActivePodsWithRanks`).

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use jiff::Timestamp;
use objects::{IndexedMeta, conditions};
use serde_json::{Value, json};

use crate::pods::{BATCH_PODS_MAX, BURST_REPLICAS, Phase, PodInfo};

/// The least time between writes of a set's status that show only partial progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// The same for all intermediate counts, while at least [`BUSY_FROM`] sets were written within this time.
pub(super) const BUSY_INTERVAL: Duration = Duration::from_secs(3);
const BUSY_FROM: usize = 100;
/// The shortest and the longest delay before refused pods are tried again.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// What to do about the number of pods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Scale {
    /// Nothing.
    Keep,
    /// Create this many.
    Create(usize),
    /// Delete the pods of these names.
    Delete(Vec<String>),
}

/// Brings the number of active pods to `desired`. `related` returns the number of active pods by node, of this set and of
/// those with the same owner: pods that share their node with many are deleted first.
pub(super) fn scale(desired: i64, pods: &[PodInfo], related: impl FnOnce() -> HashMap<String, usize>) -> Scale {
    let mut active: Vec<&PodInfo> = pods.iter().filter(|pod| pod.is_active()).collect();
    let desired = usize::try_from(desired).unwrap_or(0);
    if active.len() < desired {
        return Scale::Create((desired - active.len()).min(BURST_REPLICAS));
    }
    let surplus = (active.len() - desired).min(BURST_REPLICAS);
    if surplus == 0 {
        return Scale::Keep;
    }
    let related = related();
    active.sort_by_cached_key(|pod| rank(pod, &related));
    Scale::Delete(active[..surplus].iter().map(|pod| pod.name.clone()).collect())
}

impl Scale {
    /// The step while `rejected` pods wait for their back-off. Each keeps the place of a replica, and after many
    /// rejections no more pods are tried.
    pub fn during_backoff(self, rejected: usize) -> Self {
        match self {
            Self::Create(missing) if rejected >= missing.min(BATCH_PODS_MAX) => Self::Keep,
            Self::Create(missing) => Self::Create(missing - rejected),
            other => other,
        }
    }
}

type Rank =
    (bool, Phase, bool, i32, Reverse<usize>, Reverse<Option<Timestamp>>, Reverse<i32>, Reverse<Timestamp>, String);

/// The order of deletion: unassigned, pending, not ready, low deletion cost, many related pods on the node, ready for a
/// short time, often restarted, young.
fn rank(pod: &PodInfo, related: &HashMap<String, usize>) -> Rank {
    (
        !pod.node.is_empty(),
        pod.phase,
        pod.ready_since.is_some(),
        pod.deletion_cost,
        Reverse(related.get(&pod.node).copied().unwrap_or(0)),
        Reverse(pod.ready_since),
        Reverse(pod.restarts),
        Reverse(pod.created),
        pod.uid.clone(),
    )
}

/// What the status is computed from, besides the pods.
#[derive(Debug, Clone, Copy)]
pub(super) struct Spec<'a> {
    pub generation: i64,
    pub min_ready_seconds: i64,
    /// Labels of the template, all of which a fully labelled pod has.
    pub template_labels: &'a Value,
    /// Why pods could not be created, if so.
    pub failure: Option<&'a str>,
}

/// The new status, and the seconds until the next ready pod becomes available, if there is one.
pub(super) fn status(
    old: &Value,
    spec: Spec<'_>,
    pods: &[(PodInfo, &IndexedMeta)],
    now: Timestamp,
) -> (Value, Option<i64>) {
    let active = || pods.iter().filter(|(pod, _)| pod.is_active());
    let waits = || active().filter_map(|(pod, _)| pod.available_in(spec.min_ready_seconds, now));
    let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
    let terminating = pods.iter().filter(|(pod, _)| pod.terminating && !pod.is_terminal()).count();
    let labelled = |meta: &IndexedMeta| {
        spec.template_labels.as_object().into_iter().flatten().all(|(key, value)| meta.label(key) == value.as_str())
    };
    let mut status = json!({
        "replicas": active().count(),
        "fullyLabeledReplicas": active().filter(|(_, meta)| labelled(meta)).count(),
        "readyReplicas": waits().count(),
        "availableReplicas": waits().filter(|wait| *wait == 0).count(),
        "terminatingReplicas": count(terminating),
        "observedGeneration": spec.generation,
    });
    if let Some(conditions) = old.get("conditions") {
        status["conditions"] = conditions.clone();
    }
    match spec.failure {
        Some(message) => {
            // As long as pods fail, the condition stays as it was at the first failure.
            if conditions::find(&status, "ReplicaFailure").is_none() {
                let failure =
                    json!({"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": message});
                conditions::set(&mut status, failure, now);
            }
        }
        None => conditions::remove(&mut status, "ReplicaFailure"),
    }
    (status, waits().filter(|wait| *wait > 0).min())
}

/// The delay before refused pods are tried again: as long as they have been refused, so that it doubles.
pub(super) fn retry_delay(status: &Value, now: Timestamp) -> Duration {
    let since = objects::time::parse(conditions::field(status, "ReplicaFailure", "lastTransitionTime")).unwrap_or(now);
    now.duration_since(since).unsigned_abs().clamp(RETRY.0, RETRY.1)
}

/// The least time from one write of a set's status to the next. Each write causes one of the Deployment, so when many sets
/// change at once, as after the failure of a rack, their intermediate counts would take the CPU from their pods.
/// `recent` is the number of sets that were written within [`BUSY_INTERVAL`].
pub(super) fn status_interval(old: &Value, new: &Value, recent: usize) -> Duration {
    let count = |field: &str| new[field].as_i64().unwrap_or(0);
    let is_intermediate = old["observedGeneration"] == new["observedGeneration"]
        && conditions_of(old) == conditions_of(new)
        && count("availableReplicas") < count("replicas");
    if recent >= BUSY_FROM && is_intermediate {
        BUSY_INTERVAL
    } else if is_partial_progress(old, new) {
        PROGRESS_INTERVAL
    } else {
        Duration::ZERO
    }
}

fn conditions_of(status: &Value) -> &[Value] {
    status["conditions"].as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Whether a new status differs from the old one only in that some, but not the last, pods have become ready or
/// available, or have finished terminating.
fn is_partial_progress(old: &Value, new: &Value) -> bool {
    let count = |status: &Value, field: &str| status[field].as_i64().unwrap_or(0);
    let approaches = |field: &str, goal: i64| {
        let (before, now) = (count(old, field), count(new, field));
        before == now || (before.min(goal) < now && now < before.max(goal))
    };
    ["observedGeneration", "replicas", "fullyLabeledReplicas"]
        .iter()
        .all(|field| count(old, field) == count(new, field))
        && conditions_of(old) == conditions_of(new)
        && approaches("readyReplicas", count(new, "replicas"))
        && approaches("availableReplicas", count(new, "replicas"))
        && approaches("terminatingReplicas", 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_000_000_000 + second).unwrap()
    }

    fn pod(name: &str) -> PodInfo {
        PodInfo {
            name: name.into(),
            uid: format!("uid-{name}"),
            node: "n1".into(),
            phase: Phase::Running,
            ready_since: Some(at(0)),
            terminating: false,
            created: at(0),
            restarts: 0,
            deletion_cost: 0,
        }
    }

    #[test]
    fn refused_pods_are_retried_soon_at_first_and_then_less_often() {
        let status = json!({"conditions": [{"type": "ReplicaFailure", "lastTransitionTime": "1970-01-01T00:00:00Z"}]});
        let delay = |second| retry_delay(&status, Timestamp::from_second(second).unwrap()).as_secs();
        assert_eq!([0, 4, 600].map(delay), [1, 4, 30]);
    }

    #[test]
    fn terminating_and_finished_pods_do_not_count_as_replicas() {
        let pods = [
            pod("a"),
            PodInfo { terminating: true, ..pod("b") },
            PodInfo { phase: Phase::Failed, ..pod("c") },
            PodInfo { phase: Phase::Succeeded, ..pod("d") },
            PodInfo { phase: Phase::Pending, node: String::new(), ready_since: None, ..pod("e") },
        ];
        for (desired, expected) in [
            (2, Scale::Keep),
            (5, Scale::Create(3)),
            (1000, Scale::Create(BURST_REPLICAS)),
            (1, Scale::Delete(vec!["e".into()])),
            (0, Scale::Delete(vec!["e".into(), "a".into()])),
            (-1, Scale::Delete(vec!["e".into(), "a".into()])),
        ] {
            assert_eq!(scale(desired, &pods, HashMap::new), expected, "{desired}");
        }
    }

    #[test]
    fn scale_down_deletes_pods_in_ranking_order_with_unscheduled_and_unready_first() {
        let related = HashMap::from([("n1".to_owned(), 1), ("n2".to_owned(), 5)]);
        let order = [
            PodInfo { node: String::new(), phase: Phase::Pending, ready_since: None, ..pod("unassigned") },
            PodInfo { phase: Phase::Pending, ready_since: None, ..pod("pending") },
            PodInfo { phase: Phase::Unknown, ready_since: None, ..pod("unknown") },
            PodInfo { ready_since: None, ..pod("unready") },
            PodInfo { deletion_cost: -1, ..pod("cheap") },
            PodInfo { node: "n2".into(), ..pod("crowded") },
            PodInfo { ready_since: Some(at(50)), ..pod("fresh") },
            PodInfo { restarts: 3, ..pod("restarted") },
            PodInfo { created: at(10), ..pod("young") },
            pod("zz-last"),
        ];
        let names: Vec<String> = order.iter().map(|pod| pod.name.clone()).collect();
        let mut shuffled = order.to_vec();
        shuffled.reverse();
        assert_eq!(scale(0, &shuffled, || related), Scale::Delete(names));
    }

    #[test]
    fn status_change_is_deferrable_only_if_it_is_partial_progress() {
        let old = json!({"observedGeneration": 1, "replicas": 5, "readyReplicas": 2, "terminatingReplicas": 2});
        for (field, value, expected) in [
            ("readyReplicas", json!(4), true),
            ("readyReplicas", json!(5), false),
            ("readyReplicas", json!(1), false),
            ("availableReplicas", json!(1), true),
            ("terminatingReplicas", json!(1), true),
            ("terminatingReplicas", json!(0), false),
            ("terminatingReplicas", json!(3), false),
            ("replicas", json!(6), false),
            ("observedGeneration", json!(2), false),
            ("conditions", json!([{"type": "ReplicaFailure"}]), false),
        ] {
            let mut new = old.clone();
            new[field] = value;
            assert_eq!(is_partial_progress(&old, &new), expected, "{new}");
        }
    }

    #[test]
    fn status_counts_pods_and_requeues_for_the_next_available_one() {
        let labels = json!({"app": "web"});
        let meta = |labels: &[(&str, &str)]| IndexedMeta {
            labels: labels.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect(),
            ..IndexedMeta::default()
        };
        let (same, more, none) = (meta(&[("app", "web")]), meta(&[("app", "web"), ("more", "x")]), meta(&[]));
        let pods = [
            (pod("a"), &same),
            (PodInfo { ready_since: Some(at(95)), ..pod("b") }, &more),
            (PodInfo { ready_since: None, ..pod("c") }, &none),
            (PodInfo { terminating: true, ..pod("d") }, &same),
        ];
        let spec = Spec { generation: 3, min_ready_seconds: 10, template_labels: &labels, failure: None };
        let (found, wait) = status(&json!({}), spec, &pods, at(100));
        assert_eq!(
            found,
            json!({"replicas": 3, "fullyLabeledReplicas": 2, "readyReplicas": 2, "availableReplicas": 1,
                "terminatingReplicas": 1, "observedGeneration": 3})
        );
        assert_eq!(wait, Some(5));
        let failing = Spec { failure: Some("no"), ..spec };
        let (failed, _) = status(&found, failing, &pods, at(100));
        assert_eq!(conditions::field(&failed, "ReplicaFailure", "message"), "no");
        let (again, _) = status(&failed, failing, &pods, at(200));
        assert_eq!(again["conditions"], failed["conditions"]);
        assert_eq!(status(&failed, spec, &pods, at(200)).0["conditions"], json!([]));
    }

    #[test]
    fn status_writes_under_load_are_delayed_unless_complete_or_for_a_new_generation() {
        let status = |generation: i64, ready: i64| serde_json::json!({"observedGeneration": generation, "replicas": 5, "readyReplicas": ready, "availableReplicas": ready});
        for (case, old, new, quiet, busy) in [
            ("a pod is lost", status(1, 5), status(1, 4), Duration::ZERO, BUSY_INTERVAL),
            ("one more is ready", status(1, 3), status(1, 4), PROGRESS_INTERVAL, BUSY_INTERVAL),
            ("all are ready", status(1, 4), status(1, 5), Duration::ZERO, Duration::ZERO),
            ("a new generation", status(1, 5), status(2, 4), Duration::ZERO, Duration::ZERO),
        ] {
            assert_eq!([1, BUSY_FROM].map(|recent| status_interval(&old, &new, recent)), [quiet, busy], "{case}");
        }
    }
}
