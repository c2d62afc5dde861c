//! Tests of topology hints in EndpointSlices, with all controllers running.

use super::*;

pub(super) const ZONE: &str = "topology.kubernetes.io/zone";
pub(super) const MODE: &str = "service.kubernetes.io/topology-mode";

fn node(name: &str) -> Key {
    Key::new("nodes", "", name)
}

/// Changes any part of an object, also its status.
fn overwrite(world: &World, key: &Key, mutate: impl FnOnce(&mut Value)) {
    let mut value = world.value(key).unwrap();
    mutate(&mut value);
    let object = Arc::new(Object::new(kind::by_resource(&key.resource).unwrap(), &value).unwrap());
    world.put(vec![Change::Put { key: key.clone(), object }]);
}

/// Creates a Ready node that sends heartbeats.
fn add_node(world: &World, name: &str, labels: Value, cpu: &str) {
    world.create(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels},
        "status": {"allocatable": {"cpu": cpu}, "conditions": [{"type": "Ready", "status": "True"}],
            "nodeInfo": {"kubeletVersion": AGENT_VERSION}}}));
    tokio::spawn(beat(world.store.clone(), Arc::clone(&world.liveness), name.to_owned(), world.shutdown.stopping()));
}

/// Nodes `a1` in zone `a` and `b1` in zone `b`, and a Service of both families with four ready pods, all but the last
/// on `a1`.
async fn start() -> (World, Key) {
    let world = World::start(&[]).await;
    world.until("the namespace", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    add_node(&world, "a1", json!({ZONE: "a"}), "2");
    add_node(&world, "b1", json!({ZONE: "b"}), "2000m");
    for (number, node) in (1..).zip(["a1", "a1", "a1", "b1"]) {
        let pod = world.create(json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": format!("p{number}"), "namespace": "default", "labels": {"app": "web"}},
            "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]}}));
        let (ipv4, ipv6) = (format!("10.244.0.{number}"), format!("fd00::{number}"));
        overwrite(&world, &pod, |pod| {
            pod["status"] = json!({"phase": "Running", "podIP": ipv4, "podIPs": [{"ip": ipv4}, {"ip": ipv6}],
                "conditions": [{"type": "Ready", "status": "True"}]});
        });
    }
    let service = world.create(json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"clusterIP": "None", "selector": {"app": "web"}, "ports": [{"port": 80}],
            "ipFamilies": ["IPv4", "IPv6"], "ipFamilyPolicy": "RequireDualStack"}}));
    (world, service)
}

/// Waits until the endpoints of each family have these hints, in the order of the pods.
async fn until_hints(world: &World, expected: &str) {
    let shown = |endpoint: &Value| {
        let names = ["forZones", "forNodes"].map(|list| endpoint["hints"][list][0]["name"].as_str());
        if names == [None, None] { "-".to_owned() } else { Vec::from_iter(names.into_iter().flatten()).join("/") }
    };
    let has_them = |world: &World| {
        let mut slices = world.list("endpointslices.discovery.k8s.io", "default");
        slices.retain(|slice| slice["metadata"]["labels"]["kubernetes.io/service-name"] == "web");
        let hints = |slice: &Value| Vec::from_iter(slice["endpoints"].as_array().into_iter().flatten().map(shown));
        slices.len() == 2 && slices.iter().all(|slice| hints(slice).join(" ") == expected)
    };
    world.until(expected, has_them).await;
}

async fn until_event(world: &World, reason: &str, words: &str) {
    let fits = |event: &Value| event["reason"] == reason && event["message"].as_str().unwrap().contains(words);
    world.until(words, |world| world.list("events", "default").iter().any(fits)).await;
}

#[tokio::test(start_paused = true)]
async fn hints_follow_the_traffic_distribution() {
    let (world, service) = start().await;
    until_hints(&world, "- - - -").await;
    let prefer = |value: Value| world.edit(&service, |service| service["spec"]["trafficDistribution"] = value.clone());
    prefer(json!("PreferClose"));
    until_hints(&world, "a a a b").await;
    prefer(json!("PreferSameNode"));
    until_hints(&world, "a/a1 a/a1 a/a1 b/b1").await;
    let pod = Key::new("pods", "default", "p2");
    overwrite(&world, &pod, |pod| pod["status"]["conditions"][0]["status"] = json!("False"));
    until_hints(&world, "a/a1 - a/a1 b/b1").await;
    overwrite(&world, &node("b1"), |node| node["metadata"]["labels"] = json!({}));
    until_hints(&world, "a/a1 - a/a1 b1").await;
    prefer(json!("PreferSameZone"));
    until_hints(&world, "a - a -").await;
    prefer(Value::Null);
    until_hints(&world, "- - - -").await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn auto_topology_hints_are_proportional_to_the_cpu_of_ready_nodes_per_zone() {
    const DISABLED: &str = "TopologyAwareHintsDisabled";
    let (world, service) = start().await;
    world.edit(&service, |service| service["metadata"]["annotations"] = json!({MODE: "Auto"}));
    until_hints(&world, "b a a b").await;
    until_event(&world, "TopologyAwareHintsEnabled", "IPv6").await;

    // None of these nodes runs a pod of the Service.
    add_node(&world, "master", json!({"node-role.kubernetes.io/control-plane": ""}), "64");
    add_node(&world, "b2", json!({}), "4");
    until_hints(&world, "- - - -").await;
    until_event(&world, DISABLED, "node b2 has no zone").await;
    overwrite(&world, &node("b2"), |node| node["metadata"]["labels"] = json!({ZONE: "b"}));
    until_hints(&world, "b b a b").await;
    overwrite(&world, &node("b2"), |node| node["status"]["allocatable"]["cpu"] = json!("0"));
    until_event(&world, DISABLED, "node b2 has no allocatable CPU").await;
    world.delete(&node("b2"), Propagation::Background);
    until_hints(&world, "b a a b").await;
    add_node(&world, "c1", json!({ZONE: "c"}), "2");
    until_hints(&world, "- - - -").await;
    until_event(&world, DISABLED, "4 ready endpoints cannot be divided among 3 zones").await;
    overwrite(&world, &node("c1"), |node| node["metadata"]["labels"]["dead"] = json!("true"));
    until_hints(&world, "b a a b").await;

    // A new leader reads the zones from the state.
    let world = world.succeed(Network::DEFAULT).await;
    for name in ["a1", "b1"] {
        tokio::spawn(beat(world.store.clone(), Arc::clone(&world.liveness), name.into(), world.shutdown.stopping()));
    }
    overwrite(&world, &node("b1"), |node| node["status"]["allocatable"]["cpu"] = json!("6"));
    until_hints(&world, "b b a b").await;
    overwrite(&world, &node("b1"), |node| node["metadata"]["labels"][ZONE] = json!("a"));
    until_hints(&world, "- - - -").await;
    until_event(&world, DISABLED, "fewer than two zones").await;
    world.stop().await;
}
