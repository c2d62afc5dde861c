//! Overload: requests wait for a permit or get 429, and nobody's flood affects others.

use futures::future::join_all;

use super::cost::stored_pod;
use super::*;

const CONFIG_MAPS: &str = "/api/v1/namespaces/d/configmaps";
const PODS: &str = "/api/v1/namespaces/d/pods";

#[tokio::test(start_paused = true)]
async fn writes_beyond_a_users_concurrency_share_are_queued_and_then_get_429() {
    let world = World::with(Options { writes_max: 2, ..Options::default() }, Stopping::never()).await;
    let flood = |count: usize| {
        let world = &world;
        join_all((0..count).map(move |_| async move {
            world.post(CONFIG_MAPS, &json!({"metadata": {"generateName": "a-"}})).await.code
        }))
    };
    let slow_write = async || world.api.acquire(crate::api::RequestClass::Write, &admin()).await.unwrap();
    let permit = slow_write().await;
    let others = async {
        let other = Caller::authenticated("other", ["system:masters".to_owned()]);
        world.send(other, "POST", CONFIG_MAPS, &[], config_map("b").to_string().as_bytes()).await.expect(201);
        drop(permit);
    };
    let (codes, ()) = futures::join!(flood(6), others);
    assert_eq!(codes, [201, 201, 201, 201, 429, 429], "four have a place in the queue");
    let _permit = slow_write().await;
    assert_eq!(flood(1).await, [429], "nobody waits for ever");
}

#[tokio::test]
async fn node_watches_are_limited_per_node_and_not_by_the_total_limit_for_users() {
    let world = World::with(Options { longrunning_max: 4, ..Options::default() }, Stopping::never()).await;
    let mut held = Vec::new();
    for at in 0..10 {
        for code in [200, 200, 429] {
            held.push(world.open(node(&format!("n{at}")), "GET", "/api/v1/services?watch=1", &[], b"").await);
            assert_eq!(held.last().unwrap().status(), code, "node {at}");
        }
    }
}

#[tokio::test]
async fn pod_and_workload_creates_get_429_in_a_namespace_with_a_full_scheduling_backlog() {
    let world = World::with(Options { backlog_max: 8, ..Options::default() }, Stopping::never()).await;
    let deployments = "/apis/apps/v1/namespaces/d/deployments";
    world.post(deployments, &deployment("unseen", 1)).await.expect(201);
    for name in ["a", "b", "c"] {
        world.post(PODS, &pod(name)).await.expect(201);
    }
    let refused = world.post(PODS, &pod("e")).await;
    assert!(refused.expect(429)["message"].as_str().unwrap().starts_with("4 pods and workloads in namespace \"d\""));
    assert_eq!(refused.headers["retry-after"], "1");
    world.post(deployments, &deployment("x", 1)).await.expect(429);
    world.patch(&format!("{deployments}/x?fieldManager=m"), "apply-patch", &deployment("x", 1)).await.expect(429);
    world.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    world.post("/api/v1/namespaces/default/pods", &pod("a")).await.expect(201);
    world.delete("/api/v1/namespaces/default/pods/a").await.expect(200);

    // Pods that are bound, unschedulable or deleted leave the backlog.
    let unschedulable = json!({"conditions": [{"type": "PodScheduled", "status": "False"}]});
    world.direct.write(vec![
        stored_pod("a", "n1", json!({})),
        stored_pod("b", "", unschedulable),
        Change::Delete { key: Key::new("pods", "d", "c") },
    ]);
    for (name, code) in [("e", 201), ("f", 201), ("g", 201), ("h", 429)] {
        world.post(PODS, &pod(name)).await.expect(code);
    }
}

#[tokio::test]
async fn a_node_cannot_write_the_status_of_a_pod_that_replaced_its_own() {
    let world = World::new().await;
    world.direct.write(vec![stored_pod("a", "n1", json!({}))]);
    world.direct.before_next_proposal(|direct| drop(direct.write(vec![stored_pod("a", "n2", json!({}))])));
    let headers = [("content-type", "application/merge-patch+json")];
    let (path, patch) = (format!("{PODS}/a/status"), br#"{"status":{"message":"m"}}"#);
    let refused = world.send(node("n1"), "PATCH", &path, &headers, patch).await.expect(403);
    assert!(refused["message"].as_str().unwrap().ends_with("spec.nodeName set to itself"), "{refused}");
}

#[tokio::test]
async fn node_json_patch_gets_403_if_its_pod_is_concurrently_replaced_on_another_node() {
    let world = World::new().await;
    world.direct.write(vec![stored_pod("a", "n1", json!({"reason": "r"}))]);
    world.direct.before_next_proposal(|direct| drop(direct.write(vec![stored_pod("a", "n2", json!({}))])));
    let headers = [("content-type", "application/json-patch+json")];
    let patch = json!([
        {"op": "test", "path": "/spec/nodeName", "value": "n1"},
        {"op": "add", "path": "/status/message", "value": "m"},
    ]);
    let (path, patch) = (format!("{PODS}/a/status"), patch.to_string());
    world.send(node("n1"), "PATCH", &path, &headers, patch.as_bytes()).await.expect(403);
}
