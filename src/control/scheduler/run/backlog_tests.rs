//! A workload with far more pods than fit, beside one whose pod is replaced.

use objects::Key;
use serde_json::{Value, json};
use state::{Change, Term};
use tokio::time::Instant;

use super::backlogs::{BACKLOG_MIN, VACANCY_WAIT};
use super::engine_tests::{Stepper, on};
use super::tests::{node, pod, put};

fn pod_of(owner: &str, number: usize) -> Value {
    let mut pod = pod(&format!("{owner}-{number}"), "1");
    pod["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner, "controller": true}]);
    pod
}

fn shop(replicas: usize) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {"name": "shop", "namespace": "d", "uid": "shop"}, "spec": {"replicas": replicas}})
}

/// A node with room for two pods, of which `shop-0` and the runaway have one each.
async fn filled(runaway_priority: i32, now: Instant) -> Stepper {
    let mut stepper = Stepper::new();
    put(&stepper.store, node("n", "2")).await;
    put(&stepper.store, shop(1)).await;
    put(&stepper.store, on("n", pod_of("shop", 0))).await;
    for number in 0..2 * BACKLOG_MIN {
        let mut pod = pod_of("runaway", number);
        pod["spec"]["priority"] = json!(runaway_priority);
        pod["spec"]["preemptionPolicy"] = json!("Never");
        put(&stepper.store, pod).await;
    }
    stepper.settle().await;
    stepper.engine.mirror.queue.backlogs.advance(now);
    assert_eq!(bound(&stepper), ["runaway-0", "shop-0"]);
    stepper
}

fn bound(stepper: &Stepper) -> Vec<String> {
    stepper.store.current().find_all(Term::node("n")).map(|pod| pod.key.name.to_string()).collect()
}

#[tokio::test]
async fn replacement_gets_the_room_of_its_predecessor_whichever_is_seen_first() {
    let mut stepper = filled(0, Instant::now()).await;
    put(&stepper.store, pod_of("shop", 1)).await;
    stepper.settle().await;
    stepper.delete("shop-0");
    stepper.settle().await;
    assert_eq!(bound(&stepper), ["runaway-0", "shop-1"]);

    stepper.delete("shop-1");
    stepper.settle().await;
    put(&stepper.store, pod_of("shop", 2)).await;
    stepper.settle().await;
    assert_eq!(bound(&stepper), ["runaway-0", "shop-2"]);

    stepper.delete("runaway-0");
    stepper.settle().await;
    assert_eq!(bound(&stepper), ["runaway-1", "shop-2"]);
}

#[tokio::test]
async fn older_waiting_pod_comes_after_a_replacement_and_before_the_backlog() {
    let mut stepper = filled(0, Instant::now()).await;
    put(&stepper.store, pod_of("older", 0)).await;
    stepper.settle().await;
    stepper.delete("shop-0");
    stepper.settle().await;
    put(&stepper.store, pod_of("shop", 1)).await;
    stepper.settle().await;
    stepper.delete("runaway-0");
    assert_eq!(bound(&stepper), ["shop-1"]);
    stepper.settle().await;
    assert_eq!(bound(&stepper), ["older-0", "shop-1"]);
}

#[tokio::test]
async fn backlog_gets_the_room_when_no_replacement_comes() {
    let now = Instant::now();
    let mut stepper = filled(0, now).await;
    stepper.delete("shop-0");
    stepper.settle().await;
    assert_eq!(bound(&stepper), ["runaway-0"]);
    stepper.engine.mirror.queue.backlogs.advance(now + VACANCY_WAIT);
    stepper.settle().await;
    assert_eq!(bound(&stepper), ["runaway-0", "runaway-1"]);
}

#[tokio::test]
async fn backlog_gets_the_room_of_a_completed_pod_at_once() {
    let mut stepper = filled(0, Instant::now()).await;
    let mut completed = on("n", pod_of("shop", 0));
    completed["status"]["phase"] = json!("Succeeded");
    put(&stepper.store, completed).await;
    stepper.settle().await;
    assert_eq!(stepper.node_of("runaway-1"), "n");
}

#[tokio::test]
async fn backlog_gets_the_room_of_a_scaled_down_replica_set_at_once() {
    let mut stepper = filled(0, Instant::now()).await;
    let mut staying = on("n", pod_of("shop", 1));
    staying["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("0");
    put(&stepper.store, shop(2)).await;
    put(&stepper.store, staying).await;
    stepper.settle().await;
    put(&stepper.store, shop(1)).await;
    stepper.delete("shop-0");
    stepper.settle().await;
    assert_eq!(stepper.node_of("runaway-1"), "n");
}

#[tokio::test]
async fn backlog_gets_the_room_of_a_deleted_replica_set_at_once() {
    let mut stepper = filled(0, Instant::now()).await;
    stepper.direct.write(vec![Change::Delete { key: Key::new("replicasets.apps", "d", "shop") }]);
    stepper.delete("shop-0");
    stepper.settle().await;
    assert_eq!(stepper.node_of("runaway-1"), "n");
}

#[tokio::test]
async fn room_is_kept_for_the_replacement_of_a_pod_that_terminated_gracefully() {
    let mut stepper = filled(0, Instant::now()).await;
    let mut terminating = on("n", pod_of("shop", 0));
    terminating["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    put(&stepper.store, terminating).await;
    stepper.settle().await;
    stepper.delete("shop-0");
    stepper.settle().await;
    assert_eq!(bound(&stepper), ["runaway-0"]);
}

#[tokio::test]
async fn backlog_of_higher_priority_comes_first() {
    let mut stepper = filled(1, Instant::now()).await;
    stepper.delete("shop-0");
    put(&stepper.store, pod_of("shop", 1)).await;
    stepper.settle().await;
    assert_eq!(bound(&stepper), ["runaway-0", "runaway-1"]);
}
