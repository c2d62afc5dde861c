//! Tests of disruption budgets, quotas and garbage collection with custom resources.

use super::*;

/// A cluster with the custom kind Widget, and the key of its definition.
async fn start() -> (World, Key) {
    let world = World::start(&["n1"]).await;
    let crd = world.create(definition("widgets", "Widget"));
    world.until("the definition", |world| world.condition(&crd, "Established") == "True").await;
    (world, crd)
}

fn owned_pod(world: &World, api_version: &str, kind: &str) -> Key {
    let owner = json!({"apiVersion": api_version, "kind": kind, "name": "w", "uid": "w", "controller": true});
    world.create(json!({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [{"name": "c", "image": "i"}]},
        "metadata": {"name": "p", "namespace": "default", "ownerReferences": [owner]}}))
}

/// Creates a pod of the owner `w`, and a budget for it.
pub(super) fn budget_for(world: &World, api_version: &str, kind: &str) -> Key {
    owned_pod(world, api_version, kind);
    world.create(json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": {"name": "b", "namespace": "default"}, "spec": {"maxUnavailable": 1, "selector": {}}}))
}

#[tokio::test(start_paused = true)]
async fn budget_follows_the_definition_and_the_replicas_of_a_custom_owner() {
    let (world, crd) = start().await;
    let scale = |size: i64| {
        let kind = objects::Kind::undeclared("example.com", "v1", "Widget", "widgets", true);
        let value = json!({"apiVersion": "example.com/v1", "kind": "Widget", "spec": {"size": size},
            "metadata": {"name": "w", "namespace": "default", "uid": "w", "generation": size}});
        let object = Arc::new(Object::new(&kind, &value).unwrap());
        world.put(vec![Change::Put { key: Key::new(kind.resource(), "default", "w"), object }]);
    };
    scale(1);
    let budget = budget_for(&world, "example.com/v1", "Widget");
    let status = || world.value(&budget).unwrap()["status"].clone();
    let message = "widgets.example.com does not implement the scale subresource";
    world.until("the failure", |_| conditions::field(&status(), "DisruptionAllowed", "message") == message).await;

    world.edit(&crd, |value| {
        value["spec"]["versions"][0]["subresources"] =
            json!({"scale": {"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size"}});
    });
    world.until("a disruption is allowed", |_| status()["disruptionsAllowed"] == 1).await;
    scale(3);
    world.until("more pods are expected", |_| status()["expectedPods"] == 3).await;
    assert_eq!(status()["disruptionsAllowed"], 0);
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn deleted_custom_object_releases_its_quota() {
    let (world, _) = start().await;
    let widgets = ["a", "b"].map(|name| world.create_custom("widgets", "default", name, json!({})));
    let quota = world.create(json!({"apiVersion": "v1", "kind": "ResourceQuota",
        "metadata": {"name": "q", "namespace": "default"}, "spec": {"hard": {"count/widgets.example.com": "2"}}}));
    let used = || world.value(&quota).unwrap()["status"]["used"]["count/widgets.example.com"].clone();
    world.until("both are counted", |_| used() == "2").await;
    for (key, left) in widgets.into_iter().zip(["1", "0"]) {
        world.put(vec![Change::Delete { key }]);
        world.until("the quota is released", |_| used() == left).await;
    }
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn dependent_is_collected_when_its_owner_is_deleted_with_its_definition() {
    let (world, crd) = start().await;
    // Once this one is collected, the collector watches Widgets.
    let pod = owned_pod(&world, "example.com/v1", "Widget");
    world.until("the pod without an owner is gone", |world| world.value(&pod).is_none()).await;

    let widget = world.create_custom("widgets", "default", "w", json!({}));
    owned_pod(&world, "example.com/v1", "Widget");
    world.put(vec![Change::Delete { key: widget }, Change::Delete { key: crd }]);
    world.until("the pod is gone", |world| world.value(&pod).is_none()).await;
    world.stop().await;
}
