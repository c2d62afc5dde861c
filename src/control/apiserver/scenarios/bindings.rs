//! What a Binding checks, and what it changes of its pod.

use super::*;

const PODS: &str = "/api/v1/namespaces/d/pods";

#[tokio::test]
async fn binding_keeps_the_generation_and_clears_the_nomination() {
    let (world, path) = (World::new().await, format!("{PODS}/p"));
    world.post(PODS, &pod("p")).await.expect(201);
    let nomination = json!({"status": {"nominatedNodeName": "n2"}});
    let nominated = world.patch(&format!("{path}/status"), "merge-patch", &nomination).await.expect(200);
    world.post(&format!("{path}/binding"), &binding_of(&nominated)).await.expect(201);
    let bound = world.get(&path).await.expect(200);
    assert_eq!((&bound["spec"]["nodeName"], &bound["metadata"]["generation"]), (&json!("n1"), &json!(1)));
    assert_eq!(bound["status"].get("nominatedNodeName"), None);
}

#[tokio::test]
async fn binding_of_a_gated_or_changed_pod_is_refused() {
    let (world, path, mut gated) = (World::new().await, format!("{PODS}/p/binding"), pod("p"));
    gated["spec"]["schedulingGates"] = json!([{"name": "wait"}]);
    let gated = world.post(PODS, &gated).await.expect(201);
    world.post(&path, &binding_of(&gated)).await.expect(409);
    let patch = json!({"spec": {"schedulingGates": null}});
    let released = world.patch(&format!("{PODS}/p"), "merge-patch", &patch).await.expect(200);
    world.post(&path, &binding_of(&gated)).await.expect(409);
    world.post(&path, &binding_of(&released)).await.expect(201);
}

fn binding_of(pod: &Value) -> Value {
    let metadata = json!({"name": "p", "resourceVersion": pod["metadata"]["resourceVersion"]});
    json!({"apiVersion": "v1", "kind": "Binding", "metadata": metadata, "target": {"name": "n1"}})
}
