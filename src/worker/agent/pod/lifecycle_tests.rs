//! Tests of `sync` and `status` for hooks, the order of starts and stops, and restarts.

use super::backoff::RetryState;
use super::fixtures::*;
use super::record::{ImageState, PodRecord};
use super::status::previous_instances;
use super::status_tests::{condition, status_of};
use super::sync_tests::{decide, short};
use super::termination::{Stop, StopReason};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use pods::observed::ObservedPod;
use runtime::{Container, State};
use serde_json::{Value, json};

fn seen(containers: Vec<Container>) -> ObservedPod {
    observed(vec![sandbox(0, running(0))], containers)
}

fn first(name: &str, state: State) -> Container {
    container(name, 0, 0, state)
}

fn actions(pod: &Pod, observed: &ObservedPod, record: &PodRecord) -> Vec<String> {
    short(&decide(Some(pod), false, observed, record, 10))
}

fn hook() -> Value {
    json!({"postStart": {"sleep": {"seconds": 1}}})
}

fn sidecar(name: &str) -> Value {
    json!({"name": name, "restartPolicy": "Always"})
}

fn deleted(mut pod: Pod) -> Pod {
    pod.metadata.deletion_timestamp = Some(Time(at(50)));
    pod
}

fn stopped(instance: &Container, reason: StopReason) -> PodRecord {
    let mut record = admitted();
    record.container_mut(&instance.name).stopping.insert(instance.id.clone(), Stop::of(instance, 30, reason));
    record
}

#[test]
fn containers_start_in_order_but_a_failed_pull_does_not_block_the_next() {
    let pod = pod(json!({"containers": [{"name": "a"}, {"name": "b"}]}));
    assert_eq!(actions(&pod, &seen(vec![]), &admitted()), ["pull:a:0", "pull:b:0"]);
    assert_eq!(actions(&pod, &seen(vec![]), &with_images(&[("b", 0)])), ["pull:a:0"]);
    let mut record = with_images(&[("a", 0), ("b", 0)]);
    assert_eq!(actions(&pod, &seen(vec![]), &record), ["start:a:0@s0"]);
    assert_eq!(actions(&pod, &seen(vec![first("a", running(1))]), &record), ["start:b:0@s0"]);
    let retry = RetryState::after(None, "ErrImagePull", String::new(), at(9), (10, 300));
    record.container_mut("a").image = Some(ImageState::Failed(retry));
    assert_eq!(actions(&pod, &seen(vec![]), &record), ["start:b:0@s0"]);
}

#[test]
fn restart_in_progress_is_not_reported_as_backoff_and_blocks_later_containers() {
    let pod = pod(json!({"containers": [{"name": "a"}, {"name": "b"}]}));
    let seen = seen(vec![first("a", exited(1, 9)), first("b", exited(1, 9))]);
    let mut record = with_images(&[("a", 1), ("b", 1)]);
    record.container_mut("a").crash_backoff.restarted(at(9), 0, at(9));
    record.in_progress.insert("start a".into());
    let plan = decide(Some(&pod), false, &seen, &record, 10);
    assert!(plan.backing_off.is_empty() && plan.actions.is_empty(), "{plan:?}");
}

#[test]
fn a_post_start_hook_holds_back_later_containers_and_the_status() {
    let regular = json!({"containers": [{"name": "a", "lifecycle": hook()}, {"name": "b"}]});
    let with_sidecar = json!({
        "initContainers": [{"name": "a", "restartPolicy": "Always", "lifecycle": hook()}], "containers": [{"name": "b"}],
    });
    for (spec, list) in [(regular, "containerStatuses"), (with_sidecar, "initContainerStatuses")] {
        let (mut pod, seen) = (pod(spec), seen(vec![first("a", running(1))]));
        let mut record = with_images(&[("b", 0), ("e", 0)]);
        record.in_progress.insert("start a".into());
        assert!(actions(&pod, &seen, &record).is_empty());
        let status = status_of(&pod, &seen, &record, &[]);
        let own = &status[list][0];
        assert!(own["state"]["waiting"].is_object() && own["started"] == false && own["ready"] == false, "{own}");
        assert_eq!((&status["phase"], condition(&status, "Ready")), (&json!("Pending"), "False"));
        assert_eq!(actions(&deleted(pod.clone()), &seen, &record), ["stop:a0:30"], "a deletion does not wait");
        assert_eq!(status_of(&deleted(pod.clone()), &seen, &record, &[])["phase"], "Pending");
        assert_eq!(actions(&pod, &seen, &with_images(&[("b", 0)])), ["start:b:0@s0"], "the hook has ended");
        pod.spec.as_mut().unwrap().ephemeral_containers = serde_json::from_value(json!([{"name": "e"}])).unwrap();
        assert_eq!(actions(&pod, &seen, &record), ["start:e:0@s0"], "a hook that hangs can be debugged");
    }
}

#[test]
fn a_container_whose_post_start_hook_failed_is_stopped_and_never_ready() {
    let pod = pod(json!({"containers": [{"name": "a", "lifecycle": hook()}]}));
    let seen = seen(vec![first("a", running(1))]);
    let mut record = admitted();
    record.container_mut("a").unhealthy = Some(("a0".into(), StopReason::PostStartHook));
    assert_eq!(actions(&pod, &seen, &record), ["stop:a0:30"]);
    assert_eq!(status_of(&pod, &seen, &record, &[])["containerStatuses"][0]["ready"], false);
}

#[test]
fn sidecars_are_stopped_last_and_in_reverse_order() {
    let pod = pod(json!({
        "restartPolicy": "Never", "initContainers": [sidecar("x"), sidecar("y"), sidecar("z")], "containers": [{"name": "a"}],
    }));
    let with = |a, y| seen(vec![first("a", a), first("x", running(1)), first("y", y), first("z", running(1))]);
    assert_eq!(
        actions(&deleted(pod.clone()), &with(running(1), running(1)), &admitted()),
        ["stop:a0:30", "stop:x0:30 after a0 y0 z0", "stop:y0:30 after a0 z0", "stop:z0:30 after a0"]
    );
    let plan = decide(Some(&pod), false, &with(exited(0, 9), exited(1, 9)), &admitted(), 10);
    assert_eq!(short(&plan), ["stop:x0:30 after z0", "stop:z0:30"], "the pod has completed");
    assert!(plan.terminating);
}

#[test]
fn sidecar_crash_does_not_rerun_completed_init_containers() {
    let pod = pod(json!({"initContainers": [sidecar("x"), {"name": "i"}], "containers": [{"name": "a"}]}));
    let seen = seen(vec![container("x", 3, 0, exited(1, 9)), first("i", exited(0, 9))]);
    assert_eq!(actions(&pod, &seen, &with_images(&[("a", 0)])), ["start:a:0@s0"]);
}

#[test]
fn probe_failure_uses_the_probes_grace_period_and_restarts_even_after_exit_code_0() {
    let with = |policy: &str| {
        pod(json!({"restartPolicy": policy, "containers": [
            {"name": "a", "livenessProbe": {"terminationGracePeriodSeconds": 5}, "startupProbe": {}}]}))
    };
    for (reason, stop) in [(StopReason::LivenessProbe, "stop:a0:5"), (StopReason::StartupProbe, "stop:a0:30")] {
        let mut record = admitted();
        record.container_mut("a").unhealthy = Some(("a0".into(), reason));
        assert_eq!(actions(&with("Always"), &seen(vec![first("a", running(1))]), &record), [stop]);
        let ended = first("a", exited(0, 9));
        let (record, ended) = (stopped(&ended, reason), seen(vec![ended]));
        assert_eq!(actions(&with("OnFailure"), &ended, &record), ["pull:a:1"]);
        assert_eq!(status_of(&with("OnFailure"), &ended, &record, &[])["phase"], "Running");
        assert_eq!(actions(&with("Never"), &ended, &record), ["remove-sandbox:s0", "clean"]);
    }
    let stop = Stop::of(&first("a", running(1)), 5, StopReason::LivenessProbe);
    assert_eq!(stop.message(Some(&with("Always"))), "Container a failed liveness probe, will be restarted");
    assert_eq!(stop.message(Some(&with("Never"))), "Container a failed liveness probe");
}

#[test]
fn a_new_image_restarts_a_container_at_once() {
    let with = |image: &str| {
        pod(json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": image}],
            "initContainers": [{"name": "x", "image": image, "restartPolicy": "Always"}]}))
    };
    let both = seen(vec![first("a", running(1)), first("x", running(1))]);
    assert!(actions(&with("img"), &both, &admitted()).is_empty());
    assert_eq!(actions(&with("new"), &both, &admitted()), ["stop:x0:30", "stop:a0:30"]);
    // Whatever the policy, and without the back-off of the old image.
    let ended = container("a", 5, 0, exited(0, 9));
    let record = stopped(&ended, StopReason::ImageChanged);
    let ended = seen(vec![ended, container("x", 5, 0, exited(1, 9))]);
    assert_eq!(actions(&with("new"), &ended, &record), ["pull:x:6", "pull:a:6"]);
    let init = pod(json!({"initContainers": [{"name": "i", "image": "new"}], "containers": [{"name": "a"}]}));
    assert!(actions(&init, &seen(vec![first("i", running(1))]), &admitted()).is_empty(), "an init container runs on");
}

#[test]
fn force_deleted_pod_gets_a_two_second_grace_period() {
    let (pod, seen) = (pod(json!({"containers": [{"name": "a"}]})), seen(vec![first("a", running(1))]));
    for (forced, stop) in [(true, "stop:a0:2"), (false, "stop:a0:30")] {
        assert_eq!(short(&decide(Some(&pod), true, &seen, &PodRecord { forced, ..admitted() }, 10)), [stop]);
    }
}

#[test]
fn pod_deleted_before_its_containers_start_has_phase_failed() {
    let plain = deleted(pod(json!({"containers": [{"name": "a"}]})));
    let status = status_of(&plain, &seen(vec![]), &admitted(), &[]);
    assert_eq!(status["phase"], "Failed");
    assert_eq!(status["containerStatuses"][0]["state"]["terminated"]["reason"], "ContainerStatusUnknown");
    let with_init = deleted(pod(json!({"initContainers": [{"name": "i"}], "containers": [{"name": "a"}]})));
    let status = status_of(&with_init, &seen(vec![first("i", exited(143, 9))]), &admitted(), &[]);
    assert_eq!((&status["phase"], condition(&status, "Initialized")), (&json!("Failed"), "False"));
    assert_eq!(status["containerStatuses"][0]["state"]["waiting"]["reason"], "PodInitializing");
}

#[test]
fn previous_instance_is_the_last_state_and_never_regresses() {
    let mut pod = pod(json!({"containers": [{"name": "a"}]}));
    let with = |state| seen(vec![first("a", exited(1, 5)), container("a", 1, 0, state)]);
    assert_eq!(previous_instances(&status_of(&pod, &with(running(6)), &admitted(), &[]))["a"], "a0");
    let backing_off = status_of(&pod, &with(exited(1, 9)), &admitted(), &["a"]);
    assert_eq!(previous_instances(&backing_off)["a"], "a1");
    // The back-off is over, and the next instance does not exist yet.
    pod.status = serde_json::from_value(backing_off).unwrap();
    assert_eq!(previous_instances(&status_of(&pod, &with(exited(1, 9)), &admitted(), &[]))["a"], "a1");
}
