//! Agents ask which of their cached ConfigMaps and Secrets are unchanged.

use super::*;
use objects::config_check::PATH;

const CONFIG_MAPS: &str = "/api/v1/namespaces/d/configmaps";

/// How an agent names its copy of an object.
fn cached(resource: &str, object: &Value) -> Value {
    let meta = &object["metadata"];
    json!({"resource": resource, "namespace": meta["namespace"], "name": meta["name"], "uid": meta["uid"],
        "resourceVersion": meta["resourceVersion"]})
}

async fn check(world: &World, caller: Caller, objects: &[Value]) -> Answer {
    world.send(caller, "POST", PATH, &[], json!({"objects": objects}).to_string().as_bytes()).await
}

/// Creates a pod on `n1` that mounts these ConfigMaps, and the Secret `s`.
async fn mount_on_first_node(world: &World, config_maps: &[&str]) {
    let mut volumes = Vec::from_iter(config_maps.iter().map(|name| json!({"name": name, "configMap": {"name": name}})));
    volumes.push(json!({"name": "secret", "secret": {"secretName": "s"}}));
    let mut pod = pod("p");
    pod["spec"]["nodeName"] = json!("n1");
    pod["spec"]["volumes"] = json!(volumes);
    world.post("/api/v1/namespaces/d/pods", &pod).await.expect(201);
}

#[tokio::test]
async fn only_readable_objects_with_the_same_uid_and_version_are_unchanged() {
    let world = World::new().await;
    let create = async |name: &str| cached("configmaps", &world.post(CONFIG_MAPS, &config_map(name)).await.expect(201));
    let kept = create("kept").await;
    let edited = create("edited").await;
    let deleted = create("deleted").await;
    let secret = world.post("/api/v1/namespaces/d/secrets", &json!({"metadata": {"name": "s"}})).await.expect(201);
    mount_on_first_node(&world, &["kept", "edited", "deleted", "s"]).await;
    let mut recreated = kept.clone();
    recreated["uid"] = json!("other");
    world.patch(&format!("{CONFIG_MAPS}/edited"), "merge-patch", &json!({"data": {"new": "1"}})).await.expect(200);
    world.delete(&format!("{CONFIG_MAPS}/deleted")).await.expect(200);

    let objects = [kept, edited, deleted, recreated, cached("secrets", &secret), cached("configmaps", &secret)];
    let answer = check(&world, node("n1"), &objects).await.expect(200);
    assert_eq!(answer, json!({"unchanged": [true, false, false, false, true, false]}));

    let answer = check(&world, node("n2"), &objects).await.expect(200);
    assert_eq!(answer, json!({"unchanged": vec![false; 6]}), "a node whose pods do not use them learns nothing");
}

#[tokio::test]
async fn only_nodes_may_ask_and_only_about_config_maps_and_secrets() {
    let world = World::new().await;
    let object = world.post(CONFIG_MAPS, &config_map("c")).await.expect(201);
    check(&world, admin(), &[cached("configmaps", &object)]).await.expect(403);
    check(&world, node("n1"), &[cached("pods", &object)]).await.expect(400);
}

#[tokio::test]
async fn full_cache_with_the_longest_names_can_be_checked() {
    let world = World::new().await;
    let longest = json!({"metadata": {"namespace": "n".repeat(63), "name": "n".repeat(253), "uid": base::random::uid(),
        "resourceVersion": u64::MAX.to_string()}});
    let answer = check(&world, node("n1"), &vec![cached("configmaps", &longest); 512]).await.expect(200);
    assert_eq!(answer, json!({"unchanged": vec![false; 512]}));
}
