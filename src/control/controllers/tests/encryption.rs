//! Tests of the phases of encryption, with all controllers running.
//!
//! The clock is simulated: it advances only when all controllers are idle.

use network_model::pod_encryption::{ANNOTATION, CONDITION, Phase, Report, Switch};
use registry::encryption_switch::{self, record_key};

use super::*;

fn key(node: &str) -> Key {
    Key::new("nodes", "", node)
}

async fn idle() {
    tokio::time::sleep(Duration::from_secs(2)).await;
}

/// A cluster whose nodes have routers, and stay Ready without heartbeats.
async fn start(nodes: &[String]) -> World {
    let (store, direct) = DirectProposer::start();
    direct.inspect(assert_valid);
    let world = World::lead(store, direct, Network::DEFAULT);
    nodes.iter().for_each(|node| add(&world, node));
    idle().await;
    world
}

fn add(world: &World, node: &str) {
    let conditions = json!([{"type": "PodsOnBridge", "status": "False"}, {"type": "Ready", "status": "True"}]);
    world.create(
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": node}, "status": {"conditions": conditions}}),
    );
}

fn switch(world: &World) -> Switch {
    encryption_switch::switch(&world.store.current()).unwrap_or_default()
}

async fn turn(world: &World, enabled: bool) {
    let record = encryption_switch::record(&world.store.current(), switch(world).turned(enabled, &[], 1)).unwrap();
    world.put(vec![Change::Put { key: record_key(), object: Arc::new(record) }]);
    idle().await;
}

/// Confirms the current step for these nodes, and returns the cluster's phase afterwards.
async fn confirm(world: &World, nodes: &[&str], missing: Option<&str>) -> Phase {
    let Switch { step, phase, .. } = switch(world);
    let report = json!(Report { step, phase, missing: missing.map(str::to_owned), ..Report::default() }).to_string();
    for node in nodes {
        world.edit(&key(node), |node| node["metadata"]["annotations"] = json!({ANNOTATION: report}));
    }
    idle().await;
    switch(world).phase
}

fn reason(world: &World, node: &str, condition: &str) -> String {
    conditions::field(&world.value(&key(node)).unwrap()["status"], condition, "reason").to_owned()
}

#[tokio::test(start_paused = true)]
async fn encryption_phases_wait_for_all_nodes_survive_failover_and_can_be_reversed() {
    let world = start(&["a".into(), "b".into()]).await;
    turn(&world, true).await;
    assert_eq!(confirm(&world, &["a"], None).await, Phase::Off);
    assert_eq!(confirm(&world, &["b"], None).await, Phase::Prepared);
    assert_eq!(confirm(&world, &["b"], None).await, Phase::Prepared);
    let world = world.succeed(Network::DEFAULT).await;
    assert_eq!(confirm(&world, &["a"], None).await, Phase::Preferred);
    assert_eq!(confirm(&world, &["a"], None).await, Phase::Preferred);

    turn(&world, false).await;
    assert_eq!(confirm(&world, &["b"], None).await, Phase::Preferred, "a has confirmed an earlier step");
    assert_eq!(confirm(&world, &["a"], None).await, Phase::Prepared);
    assert_eq!(confirm(&world, &["a"], None).await, Phase::Prepared);
    world.put(vec![Change::Delete { key: key("b") }]);
    idle().await;
    assert_eq!(switch(&world).phase, Phase::Off);
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn nodes_that_cannot_encrypt_are_reported() {
    let world = start(&["a".into()]).await;
    turn(&world, true).await;
    for phase in [Phase::Prepared, Phase::Preferred, Phase::Required, Phase::Required] {
        assert_eq!(confirm(&world, &["a"], None).await, phase);
    }
    let is_tainted =
        || world.value(&key("late")).unwrap()["spec"]["taints"].to_string().contains("network-unavailable");
    add(&world, "late");
    confirm(&world, &["late"], Some("install wireguard-tools")).await;
    let status = world.value(&key("late")).unwrap()["status"].clone();
    assert_eq!(conditions::field(&status, CONDITION, "message"), "install wireguard-tools");
    assert_eq!(status["conditions"].as_array().unwrap().last().unwrap()["type"], "Ready");
    assert_eq!([reason(&world, "a", CONDITION), reason(&world, "late", CONDITION)], ["", "WireGuardUnavailable"]);
    assert!(is_tainted());
    confirm(&world, &["late"], None).await;
    assert_eq!([CONDITION, "NetworkUnavailable"].map(|condition| reason(&world, "late", condition)), ["", ""]);
    assert!(!is_tainted());

    // As after the restore of an older backup.
    world.put(vec![Change::Delete { key: record_key() }]);
    idle().await;
    assert_eq!(reason(&world, "a", CONDITION), "SwitchLost");
    assert!(world.value(&record_key()).is_none(), "only an administrator turns the switch");
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_encryption_report_costs_the_same_in_a_larger_cluster() {
    let mut costs = Vec::new();
    for size in [10, 100] {
        let names: Vec<String> = (0..size).map(|number| format!("n{number:03}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let world = start(&[]).await;
        names.iter().for_each(|node| add(&world, node));
        turn(&world, true).await;
        confirm(&world, &names[..size - 2], None).await;
        let before = world.store.current().visits();
        assert_eq!(confirm(&world, &names[size - 1..], None).await, Phase::Off);
        costs.push(world.store.current().visits() - before);
        world.stop().await;
    }
    assert!(costs[1] < costs[0] + 45, "{costs:?}");
}
