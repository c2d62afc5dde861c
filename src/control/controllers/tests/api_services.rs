//! Tests of APIServices, and of the ConfigMap by which aggregated API servers authenticate requests.

use super::*;

fn service(name: &str) -> Key {
    Key::new("apiservices.apiregistration.k8s.io", "", name)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_served_group_has_an_api_service_that_is_reconciled() {
    let world = World::start(&[]).await;
    let available = |world: &World, name: &str| world.condition(&service(name), "Available") == "True";
    let some = ["v1.", "v1.apps", "v1.policy", "v2.autoscaling", "v1.authentication.k8s.io"];
    world.until("they are there", |world| some.iter().all(|name| available(world, name))).await;
    assert!(world.value(&service("v1.apiregistration.k8s.io")).is_none(), "it has none itself");
    let apps = world.value(&service("v1.apps")).unwrap();
    assert_eq!((&apps["spec"]["groupPriorityMinimum"], &apps["spec"]["versionPriority"]), (&json!(17_800), &json!(15)));

    world.put(vec![Change::Delete { key: service("v1.apps") }]);
    world.edit(&service("v1."), |value| value["spec"]["service"] = json!({"namespace": "default", "name": "mine"}));
    world
        .until("they are as they were", |world| {
            let core = world.value(&service("v1.")).unwrap();
            available(world, "v1.apps") && core["spec"]["service"].is_null() && available(world, "v1.")
        })
        .await;
    // Without the label it is not managed.
    world.edit(&service("v1.policy"), |value| {
        value["metadata"]["labels"] = json!({});
        value["spec"]["versionPriority"] = json!(1);
    });

    let custom = world.create(definition("widgets", "Widget"));
    world.until("a definition's group is announced", |world| available(world, "v1.example.com")).await;
    world.put(vec![Change::Delete { key: custom }]);
    world.until("and goes with it", |world| world.value(&service("v1.example.com")).is_none()).await;
    assert_eq!(world.value(&service("v1.policy")).unwrap()["spec"]["versionPriority"], 1);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extension_apiserver_authentication_config_map_is_published_and_restored() {
    let world = World::start(&[]).await;
    let key = Key::new("configmaps", "kube-system", "extension-apiserver-authentication");
    let tells = |world: &World| world.value(&key).is_some_and(|map| map["data"]["client-ca-file"] == "USERS");
    world.until("it is published", tells).await;
    world.edit(&key, |value| value["data"] = json!({"client-ca-file": "MINE", "other": "kept"}));
    world.until("nobody else says who users are", tells).await;
    assert_eq!(world.value(&key).unwrap()["data"]["other"], "kept");
    world.put(vec![Change::Delete { key: key.clone() }]);
    world.until("it is there again", tells).await;
    world.stop().await;
}
