//! What a planned shutdown of the machine means for a pod. Pure.
//!
//! Only pods that a controller can replace elsewhere fail: the others would be lost, or be created and rejected in a
//! loop.

use k8s_openapi::api::core::v1::Pod;
use pods::failure::Failure;
use pods::observed::ObservedPod;
use pods::view::{self, RestartPolicy};

use super::record::PodRecord;
use super::termination::Eviction;

/// The lowest priority of critical pods (upstream's `SystemCriticalPriority`).
const CRITICAL_PRIORITY: i32 = 2_000_000_000;

/// The pods that are stopped together, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Group {
    Ordinary,
    /// Others may need them until they have ended, as storage drivers.
    Critical,
}

impl Group {
    /// A pod that only the container runtime knows is ordinary.
    pub fn of(pod: Option<&Pod>) -> Self {
        let priority = pod.and_then(|pod| view::spec(pod).priority).unwrap_or(0);
        if priority >= CRITICAL_PRIORITY { Self::Critical } else { Self::Ordinary }
    }
}

/// How far a pod is whose turn has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Progress {
    Running,
    Stopped,
    /// The API shows that it has stopped, and a pod that has ended has released its volumes.
    Reported,
}

/// Whether a controller would create another pod, possibly on another node, if this one failed.
fn is_replaceable(pod: &Pod) -> bool {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && !matches!(owner.kind.as_str(), "DaemonSet" | "Node"))
}

/// The end of a pod as failed, with upstream's reason and message. `None` for a pod that nothing would replace elsewhere:
/// it is only stopped, and runs again after the boot.
pub(crate) fn eviction(pod: &Pod, grace_seconds_max: i64) -> Option<Eviction> {
    (is_replaceable(pod) || RestartPolicy::of(pod) == RestartPolicy::Never).then(|| Eviction {
        failure: Failure {
            reason: "Terminated".to_owned(),
            message: "Pod was terminated in response to imminent node shutdown.".to_owned(),
        },
        grace_seconds_max,
        is_disruption: true,
        removes_containers: false,
    })
}

/// The rejection of a new pod, if its replacement goes to another node. Other pods wait for the boot: one whose template
/// names this node or tolerates its taint would be created and rejected in a loop.
pub(crate) fn rejection(pod: &Pod) -> Option<Failure> {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let was_scheduled = conditions.any(|condition| condition.type_ == "PodScheduled");
    let tolerations = view::spec(pod).tolerations.as_deref().unwrap_or_default();
    let returns = !was_scheduled || placement::tolerates(tolerations, "node.kubernetes.io/not-ready", "", "NoSchedule");
    (is_replaceable(pod) && !returns).then(|| Failure {
        reason: "NodeShutdown".to_owned(),
        message: "Pod was rejected: Pod was rejected as the node is shutting down.".to_owned(),
    })
}

/// The progress of a pod. `listed` is the pod as the API has it; `None` if its status cannot be written.
pub(crate) fn progress(listed: Option<&Pod>, observed: &ObservedPod, record: &PodRecord) -> Progress {
    if record.is_starting() || observed.containers.iter().any(|container| container.state.is_running()) {
        return Progress::Running;
    }
    let is_reported = match listed {
        None => true,
        Some(pod) if view::is_deleted(pod) => record.finalized,
        Some(pod) if record.failure.is_some() || view::is_terminal(pod) => view::is_terminal(pod) && record.cleaned_up,
        Some(pod) => {
            let statuses = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
            statuses.filter_map(|status| status.state.as_ref()).all(|state| state.running.is_none())
        }
    };
    if is_reported { Progress::Reported } else { Progress::Stopped }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{self, admitted, container, exited, observed, running, sandbox};
    use super::super::sync::Action;
    use super::super::sync_tests::{decide, short};
    use super::super::termination::{Turn, must_drain};
    use super::*;
    use serde_json::{Value, json};

    fn owned(kind: Option<&str>, mut spec: Value, status: Value) -> Pod {
        spec["containers"] = json!([{"name": "a", "image": "img"}]);
        let mut pod = serde_json::to_value(fixtures::pod(spec)).unwrap();
        let owner = |kind| json!([{"apiVersion": "v1", "kind": kind, "name": "o", "uid": "o", "controller": true}]);
        (pod["metadata"]["ownerReferences"], pod["status"]) = (json!(kind.map(owner)), status);
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn system_critical_priority_puts_a_pod_in_the_last_shutdown_group() {
        for (priority, expected) in
            [(None, Group::Ordinary), (Some(1_999_999_999), Group::Ordinary), (Some(2_000_000_000), Group::Critical)]
        {
            assert_eq!(Group::of(Some(&owned(None, json!({"priority": priority}), json!({})))), expected);
        }
        assert!(Group::of(None) < Group::Critical);
    }

    #[test]
    fn shutdown_fails_pods_unless_they_can_only_restart_on_this_node() {
        for (kind, policy, fails) in [
            (Some("ReplicaSet"), "Always", true),
            (Some("StatefulSet"), "Always", true),
            (Some("Job"), "OnFailure", true),
            (Some("Database"), "Always", true),
            (Some("DaemonSet"), "Always", false),
            (None, "Always", false),
            (None, "OnFailure", false),
            (None, "Never", true),
        ] {
            let pod = owned(kind, json!({"restartPolicy": policy}), json!({}));
            assert_eq!(eviction(&pod, 9).is_some(), fails, "{kind:?} {policy}");
        }
    }

    #[test]
    fn shutdown_rejects_a_new_pod_only_if_its_replacement_goes_to_another_node() {
        let scheduled = json!({"conditions": [{"type": "PodScheduled", "status": "True"}]});
        let tolerates = |effect: Option<&str>| json!({"tolerations": [{"operator": "Exists", "effect": effect}]});
        for (kind, spec, status, rejected) in [
            (Some("ReplicaSet"), json!({}), scheduled.clone(), true),
            (Some("ReplicaSet"), tolerates(Some("NoExecute")), scheduled.clone(), true),
            (Some("ReplicaSet"), tolerates(None), scheduled.clone(), false),
            (Some("ReplicaSet"), json!({}), json!({}), false),
            (Some("DaemonSet"), json!({}), scheduled.clone(), false),
            (None, json!({}), scheduled, false),
        ] {
            assert_eq!(rejection(&owned(kind, spec.clone(), status)).is_some(), rejected, "{kind:?} {spec}");
        }
    }

    #[test]
    fn shutdown_drains_and_stops_a_pod_in_its_turn_and_restarts_nothing() {
        let pod = owned(None, json!({"terminationGracePeriodSeconds": 30}), json!({}));
        let now = |grace_seconds_max| Turn::Now { grace_seconds_max };
        for (turn, state, expected) in [
            (Turn::Later, running(0), vec![]),
            (Turn::Later, exited(1, 5), vec![]),
            (now(90), running(0), vec!["stop:a0:30"]),
            (now(10), running(0), vec!["stop:a0:10"]),
            (now(90), exited(143, 5), vec![]),
        ] {
            let observed = observed(vec![sandbox(0, running(0))], vec![container("a", 0, 0, state)]);
            let plan = decide(Some(&pod), false, &observed, &PodRecord { shutdown: Some(turn), ..admitted() }, 1000);
            assert_eq!(short(&plan), expected, "{turn:?}");
            for action in plan.actions {
                assert!(matches!(action, Action::Stop(stop) if must_drain(&pod, stop.grace_seconds, stop.reason)));
            }
        }
    }

    #[test]
    fn shutdown_waits_for_final_pod_status_and_volume_release() {
        let status = |phase: &str, state: &str| {
            let container = json!({
                "name": "a", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": {state: {"exitCode": 0}},
            });
            json!({"phase": phase, "containerStatuses": [container]})
        };
        let failed = |cleaned_up| PodRecord {
            failure: Some(Failure { reason: "r".into(), message: "m".into() }),
            cleaned_up,
            ..admitted()
        };
        for (state, status, record, expected) in [
            (running(0), status("Running", "running"), admitted(), Progress::Running),
            (exited(0, 9), status("Running", "running"), admitted(), Progress::Stopped),
            (exited(0, 9), status("Running", "terminated"), admitted(), Progress::Reported),
            (exited(0, 9), status("Running", "terminated"), failed(true), Progress::Stopped),
            (exited(0, 9), status("Failed", "terminated"), failed(false), Progress::Stopped),
            (exited(0, 9), status("Failed", "terminated"), failed(true), Progress::Reported),
        ] {
            let observed = observed(Vec::new(), vec![container("a", 0, 0, state)]);
            let pod = owned(None, json!({}), status.clone());
            assert_eq!(progress(Some(&pod), &observed, &record), expected, "{status}");
        }
    }
}
