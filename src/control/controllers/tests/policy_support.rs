//! Tests of the condition for agents that are too old for NetworkPolicies, with all controllers running.

use objects::policy_enforcement::{AGENT_TOO_OLD, CONDITION};
use objects::records::level;

use super::*;

/// Writes a Node's conditions as an agent does.
fn report(world: &World, key: &Key, conditions: Value) {
    let mut node = world.value(key).unwrap();
    node["status"]["conditions"] = conditions;
    let object = Arc::new(Object::new(kind::by_kind("v1", "Node").unwrap(), &node).unwrap());
    world.put(vec![Change::Put { key: key.clone(), object }]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agents_without_policy_support_are_marked_once_the_cluster_level_is_raised() {
    let world = World::start(&["old", "new"]).await;
    let [old, new] = ["old", "new"].map(|name| Key::new("nodes", "", name));
    let foreign = world.create(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "foreign"}}));
    let (first, second) = ("2026-01-01T00:00:00Z", "2026-01-01T00:05:00Z");
    let declared = json!({"type": CONDITION, "status": "False", "reason": "Supported", "lastHeartbeatTime": first});
    let ready = |time: &str| json!({"type": "Ready", "status": "True", "lastHeartbeatTime": time});
    let reason = |key: &Key| conditions::field(&world.value(key).unwrap()["status"], CONDITION, "reason").to_owned();
    report(&world, &new, json!([declared, ready(first)]));
    world
        .until("the nodes have pod ranges", |world| world.value(&foreign).unwrap()["spec"]["podCIDR"].is_string())
        .await;
    assert_eq!(reason(&old), "");

    let record = level::record(state::level::NETWORK_POLICIES, "u", base::clock::now()).unwrap();
    world.put(vec![Change::Put { key: level::record_key(), object: Arc::new(record) }]);
    world.until("the old agent is marked", |_| reason(&old) == AGENT_TOO_OLD).await;
    let marked = world.value(&old).unwrap();
    assert_eq!(marked["status"]["conditions"].as_array().unwrap().last().unwrap()["type"], "Ready");
    assert_eq!([reason(&new), reason(&foreign)], ["Supported", ""]);

    // One is upgraded, the other downgraded.
    report(&world, &old, json!([declared, ready(first)]));
    report(&world, &new, json!([declared, ready(second)]));
    world.until("the downgraded agent is marked", |_| reason(&new) == AGENT_TOO_OLD).await;
    assert_eq!(reason(&old), "Supported");
    world.stop().await;
}
