//! A cluster whose store is full: it can be read, objects can be deleted, and then it accepts writes again.

use super::refusal_table::{CM, DEPLOYMENTS, MERGE, PODS};
use super::*;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/d/leases";

/// A ConfigMap with so much in it.
fn holding(name: &str, length: usize) -> Value {
    let mut map = config_map(name);
    map["data"]["a"] = json!("x".repeat(length));
    map
}

impl World {
    /// Another API server over the same state, which may hold no more than it does now.
    fn filled(&self) -> Self {
        let store = self.api.store.clone().limited_to(self.api.store.current().bytes());
        let cluster = Arc::clone(&self.cluster);
        let api = api(Options::default(), store, &cluster, Stopping::never());
        Self { api, direct: Arc::clone(&self.direct), cluster }
    }
}

#[tokio::test]
async fn full_store_allows_reads_and_deletes_and_then_accepts_writes_again() {
    let world = World::new().await;
    let mut held = config_map("held");
    held["metadata"]["finalizers"] = json!(["example.com/mine"]);
    for body in [holding("large", 100_000), config_map("small"), held] {
        world.post(CM, &body).await.expect(201);
    }
    let full = world.filled();
    let before = world.api.store.current().revision();
    let at = |name: &str| format!("{CM}/{name}");

    // Whoever asks: this is an administrator.
    let refused = full.post(CM, &config_map("more")).await.expect(500);
    let message = refused["message"].as_str().unwrap();
    assert!(message.starts_with("the cluster is full") && message.contains("Delete unused objects"), "{message}");
    full.post(&format!("{CM}?dryRun=All"), &config_map("more")).await.expect(500);
    full.patch(&at("more?fieldManager=m"), "apply-patch", &config_map("more")).await.expect(500);
    full.put(&at("small"), &holding("small", 5_000)).await.expect(500);
    full.patch(&at("small"), "merge-patch", &json!({"data": {"b": "x".repeat(5_000)}})).await.expect(500);
    // Whoever makes sure that something exists finds that it does.
    assert_eq!(full.post(CM, &config_map("small")).await.expect(409)["reason"], "AlreadyExists");
    assert_eq!(world.api.store.current().revision(), before, "nothing was stored");

    full.get(&at("small")).await.expect(200);
    assert_eq!(full.get(CM).await.expect(200)["items"].as_array().map(Vec::len), Some(3));
    // What waits for somebody is marked, and goes once that has said so.
    let marked = full.delete(&at("held")).await.expect(200);
    assert!(marked["metadata"]["deletionTimestamp"].is_string(), "{marked}");
    full.patch(&at("held"), "merge-patch", &json!({"metadata": {"finalizers": null}})).await.expect(200);
    full.get(&at("held")).await.expect(404);

    full.put(&at("large"), &holding("large", 1)).await.expect(200);
    full.post(CM, &holding("first", 60_000)).await.expect(201);
    full.post(CM, &holding("second", 60_000)).await.expect(500);
    full.delete(CM).await.expect(200);
    full.post(CM, &holding("second", 60_000)).await.expect(201);
}

#[tokio::test]
async fn full_store_still_accepts_heartbeats_leases_and_scale_downs() {
    let world = World::new().await;
    world.post(CM, &holding("large", 200_000)).await.expect(201);
    world.post(DEPLOYMENTS, &deployment("web", 9)).await.expect(201);
    let lease = json!({"metadata": {"name": "lead"}, "spec": {"holderIdentity": "a", "leaseDurationSeconds": 15}});
    world.post(LEASES, &lease).await.expect(201);
    let mut bound = pod("p");
    bound["spec"]["nodeName"] = json!("n1");
    world.post(PODS, &bound).await.expect(201);
    let full = world.filled();

    // An agent joins, is heard, and says how its pods fare.
    let told = json!({"status": {"phase": "Running", "message": "x".repeat(2_000)}});
    full.patch(&format!("{PODS}/p/status"), "merge-patch", &told).await.expect(500);
    let by_agent = async |method: &str, path: &str, body: &Value| {
        full.send(node("n1"), method, path, &[("content-type", MERGE)], body.to_string().as_bytes()).await
    };
    by_agent("PATCH", &format!("{PODS}/p/status"), &told).await.expect(200);
    by_agent("POST", "/barque/v1/heartbeat", &json!({"node": "n1", "uid": "u"})).await.expect(200);
    let joining = json!({"metadata": {"name": "n1"}});
    full.send(node("n1"), "POST", "/api/v1/nodes", &[], joining.to_string().as_bytes()).await.expect(201);

    // A program keeps its lead, and an operator has fewer pods on fewer nodes.
    let taken = json!({"spec": {"holderIdentity": "another", "leaseTransitions": 1}});
    full.patch(&format!("{LEASES}/lead"), "merge-patch", &taken).await.expect(200);
    full.patch(&format!("{DEPLOYMENTS}/web/scale"), "merge-patch", &json!({"spec": {"replicas": 0}})).await.expect(200);
    full.patch("/api/v1/nodes/n1", "merge-patch", &json!({"spec": {"unschedulable": true}})).await.expect(200);
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"}});
    full.post(&format!("{PODS}/p/eviction"), &eviction).await.expect(201);
}

#[tokio::test]
async fn operator_gets_out_of_a_store_whose_reserve_is_used_up() {
    let world = World::new().await;
    for name in ["a", "b", "c", "d"] {
        world.post(CM, &holding(name, 900_000)).await.expect(201);
    }
    let system = identity::token::NAMESPACE;
    world.post("/api/v1/namespaces", &json!({"metadata": {"name": system}})).await;
    world.post(DEPLOYMENTS, &deployment("web", 1_000_000)).await.expect(201);
    world.post("/api/v1/nodes", &json!({"metadata": {"name": "n1"}})).await.expect(201);
    world.api.store.set_bytes_max(world.api.store.current().bytes() / 2);
    world.post(CM, &config_map("more")).await.expect(500);
    world.post(DEPLOYMENTS, &deployment("more", 1)).await.expect(500);

    let scale = format!("{DEPLOYMENTS}/web/scale?fieldManager=another");
    world.patch(&scale, "merge-patch", &json!({"spec": {"replicas": 3}})).await.expect(200);
    let applied = json!({"metadata": {"annotations": {"last-applied": "x".repeat(3_000)}}});
    world.patch(&format!("{DEPLOYMENTS}/web"), "merge-patch", &applied).await.expect(200);
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "10"}}});
    world.post("/api/v1/namespaces/d/resourcequotas", &quota).await.expect(201);
    world.patch("/api/v1/nodes/n1", "merge-patch", &json!({"spec": {"unschedulable": true}})).await.expect(200);
    world.post(LEASES, &json!({"metadata": {"name": "lead"}, "spec": {"holderIdentity": "a"}})).await.expect(201);
    let token = json!({"metadata": {"name": format!("{}abcdef", identity::token::SECRET_PREFIX)}});
    world.post(&format!("/api/v1/namespaces/{system}/secrets"), &token).await.expect(201);
    world.delete("/api/v1/namespaces/d").await.expect(200);
}

#[tokio::test]
async fn user_who_has_filled_the_store_can_be_revoked() {
    let world = World::new().await;
    let level = objects::records::level::record(state::level::ACCESS_RECORDS, "u", base::clock::now()).unwrap();
    world.direct.write(vec![state::Change::Put { key: objects::records::level::record_key(), object: level.into() }]);
    world.filled().post(access_model::api::REVOCATIONS, &json!({"target": {"user": "eve"}})).await.expect(200);
    assert!(registry::access::revocation_of(&world.api.store.current(), "eve").is_some());
}
