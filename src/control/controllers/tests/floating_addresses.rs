//! Floating addresses, from a pool to a holder, with all controllers.
//!
//! The clock is simulated: it advances only when all controllers are idle.

use network_model::floating;
use network_model::floating::{CONDITION, CONFLICTS, NETWORKS, POOLS, RECORDS, STOPPING};
use objects::Kind;

use super::*;

const POOL: &str = "metallb.io/address-pool";
const ADDRESS: &str = "metallb.io/loadBalancerIPs";
const NODES: [&str; 3] = ["n1", "n2", "n3"];

pub(super) async fn settle() {
    tokio::time::sleep(Duration::from_millis(300)).await;
}

pub(super) fn raise_level(world: &World) {
    let record = objects::records::level::record(state::level::FLOATING_ADDRESSES, "u", base::clock::now()).unwrap();
    world.put(vec![Change::Put { key: objects::records::level::record_key(), object: Arc::new(record) }]);
}

/// Changes any part of a node, also its status.
fn overwrite_node(world: &World, name: &str, mutate: impl FnOnce(&mut Value)) {
    let key = Key::new("nodes", "", name);
    let mut value = world.value(&key).unwrap();
    mutate(&mut value);
    let object = Arc::new(Object::new(kind::by_resource(&key.resource).unwrap(), &value).unwrap());
    world.put(vec![Change::Put { key, object }]);
}

pub(super) fn annotate(world: &World, key: &Key, name: &str, text: &str) {
    world.edit(key, |value| value["metadata"]["annotations"][name] = json!(text));
}

pub(super) fn node(name: &str) -> Key {
    Key::new("nodes", "", name)
}

/// The conditions of a Ready node whose agent is of this release.
fn ready(reason: &str) -> Value {
    let time = time::format(base::clock::now());
    json!([{"type": "Ready", "status": "True", "reason": reason, "lastHeartbeatTime": time},
        {"type": objects::policy_enforcement::CONDITION, "status": "False", "lastHeartbeatTime": time}])
}

/// Three nodes at 10.0.0.11 to 10.0.0.13; the masters are at 10.0.0.1 and 10.0.0.2.
pub(super) async fn start() -> World {
    let world = World::start(&NODES).await;
    raise_level(&world);
    for (name, host) in NODES.into_iter().zip(11..) {
        annotate(&world, &node(name), NETWORKS, &format!("10.0.0.{host}/24,fd00::{host}/64"));
        let addresses = json!([{"type": "InternalIP", "address": format!("10.0.0.{host}")}]);
        overwrite_node(&world, name, |node| {
            node["status"]["addresses"] = addresses;
            node["status"]["conditions"] = ready("KubeletReady");
        });
    }
    settle().await;
    world
}

fn pool(name: &str, addresses: &[&str]) -> Value {
    json!({"apiVersion": floating::API_VERSION, "kind": "AddressPool", "metadata": {"name": name},
        "spec": {"addresses": addresses}})
}

/// Creates or edits a pool.
pub(super) fn apply_pool(world: &World, name: &str, addresses: &[&str]) -> Key {
    let key = Key::new(POOLS, "", name);
    let mut value = world.value(&key).unwrap_or_else(|| pool(name, addresses));
    value["spec"]["addresses"] = json!(addresses);
    value["metadata"]["uid"] = json!(name);
    value["metadata"]["generation"] = json!(value["metadata"]["generation"].as_i64().unwrap_or(0) + 1);
    let kind = Kind::undeclared(floating::GROUP, "v1", "AddressPool", "addresspools", false);
    world.put(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(&kind, &value).unwrap()) }]);
    key
}

/// Creates the Service `s{number}` with one port.
pub(super) fn create_service(world: &World, number: u16, port: u16, annotations: Value, policy: &str) -> Key {
    let mut service = json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": format!("s{number}"), "namespace": "default", "annotations": annotations},
        "spec": {"type": "LoadBalancer", "externalTrafficPolicy": policy, "clusterIP": format!("10.96.1.{number}"),
            "ports": [{"port": port, "nodePort": 30_000 + number}]}});
    if policy == "Local" {
        service["spec"]["healthCheckNodePort"] = json!(31_000 + number);
    }
    world.create(service)
}

/// A Service's addresses, and the reason of its condition.
pub(super) fn shown(world: &World, service: &Key) -> String {
    let status = world.value(service).unwrap()["status"].take();
    let ingress = status["loadBalancer"]["ingress"].as_array().into_iter().flatten();
    let words = ingress.map(|one| one["ip"].as_str().unwrap()).chain([conditions::field(&status, CONDITION, "reason")]);
    words.collect::<Vec<_>>().join(" ").trim().to_owned()
}

/// The holders of all addresses, in the order of their names; `-` for none.
pub(super) fn holders(world: &World) -> String {
    let records = world.list(RECORDS, "");
    records.iter().map(|record| record["status"]["holder"].as_str().unwrap_or("-")).collect::<Vec<_>>().join(" ")
}

fn has_warning(world: &World, object: &str, reason: &str, part: &str) -> bool {
    world.list("events", "default").iter().any(|event| {
        (&event["involvedObject"]["name"], &event["type"], &event["reason"])
            == (&json!(object), &json!("Warning"), &json!(reason))
            && event["message"].as_str().unwrap().contains(part)
    })
}

#[tokio::test(start_paused = true)]
async fn floating_address_crds_appear_at_their_cluster_level_and_reject_malformed_pools() {
    let world = World::start(&["n1"]).await;
    let is_defined = |name| world.value(&Key::new(crate::extensions::custom_resources::crds(), "", name)).is_some();
    settle().await;
    assert!(!is_defined(POOLS) && !is_defined(RECORDS));
    raise_level(&world);
    settle().await;
    assert!(is_defined(POOLS) && is_defined(RECORDS));
    let registry = registry(&world.store);
    let kind = Arc::clone(registry.custom_kinds.current().get(floating::GROUP, "v1", "addresspools").unwrap());
    for (addresses, is_valid) in [
        (&["10.0.0.240/28", "10.0.0.5 - 10.0.0.9", "fd00::1", "fd00::100/120"][..], true),
        (&[], false),
        (&["lan"], false),
        (&["10.0.0.5,10.0.0.6"], false),
        (&["10.0.0.5"; 65], false),
    ] {
        let created =
            registry::Draft::new().create(&registry, &world.store.current(), &kind, pool("p", addresses)).await;
        assert_eq!(created.is_ok(), is_valid, "{addresses:?}: {created:?}");
    }
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn floating_addresses_are_allocated_once_and_released_with_their_services() {
    let world = start().await;
    let old = create_service(&world, 1, 80, json!({}), "Cluster");
    let without_pods = create_service(&world, 9, 99, json!({}), "Local");
    settle().await;
    assert_eq!(shown(&world, &old), "10.0.0.11 10.0.0.12 10.0.0.13");

    // As one `kubectl apply`: the Services exist before the pool is validated.
    let lan = apply_pool(&world, "lan", &["10.0.0.252/30"]);
    let new = [2, 3, 4].map(|number| create_service(&world, number, 80, json!({}), "Cluster"));
    settle().await;
    let late = create_service(&world, 5, 80, json!({}), "Cluster");
    settle().await;
    assert_eq!(shown(&world, &old), "10.0.0.11 10.0.0.12 10.0.0.13 NodeAddresses");
    assert_eq!(shown(&world, &without_pods), "10.0.0.11 10.0.0.12 10.0.0.13 NodeAddresses");
    let mut all = new.each_ref().map(|service| shown(&world, service));
    all.sort();
    assert_eq!(all, ["10.0.0.252 Assigned", "10.0.0.253 Assigned", "10.0.0.254 Assigned"]);
    assert_eq!(shown(&world, &late), "PoolExhausted");
    assert!(has_warning(&world, "s5", "PoolExhausted", "extend it"));
    let status = world.value(&lan).unwrap()["status"].take();
    assert_eq!((&status["used"], &status["size"]), (&json!(3), &json!("3")));

    let released = [0, 1].map(|index| shown(&world, &new[index]));
    world.delete(&new[0], Propagation::Background);
    settle().await;
    assert_eq!(shown(&world, &late), released[0]);

    annotate(&world, &old, "metallb.universe.tf/address-pool", "lan");
    settle().await;
    assert_eq!(shown(&world, &old), "10.0.0.11 10.0.0.12 10.0.0.13 NodeAddresses");
    assert!(has_warning(&world, "s1", "PoolExhausted", "lan"));
    world.edit(&new[1], |service| service["spec"]["type"] = json!("NodePort"));
    settle().await;
    assert_eq!((shown(&world, &old), shown(&world, &new[1])), (released[1].clone(), String::new()));

    // Deleted while no leader runs.
    let (store, direct) = (world.store.clone(), Arc::clone(&world.direct));
    world.stop().await;
    direct.write(vec![Change::Delete { key: old }]);
    let world = World::lead(store, direct, Network::DEFAULT);
    settle().await;
    assert_eq!(world.list(RECORDS, "").len(), 2);
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn bad_pools_are_reported_and_the_others_work() {
    let world = start().await;
    apply_pool(&world, "lan", &["10.0.0.100-10.0.0.109"]);
    let cases = [
        ("10.0.0.12", "Overlap", "the node n2"),
        ("10.0.0.2", "Overlap", "a master"),
        ("10.244.0.0/24", "Overlap", "the pod range"),
        ("10.96.7.0/24", "Overlap", "the Service range"),
        ("10.0.0.109", "Overlap", "the pool lan"),
        ("10.0.0.9-10.0.0.8", "InvalidRange", "ends before"),
        ("10.0.5.0/28", "NoNodeOnNetwork", "10.0.0.0/24"),
    ];
    let pools = cases.iter().enumerate().map(|(index, case)| apply_pool(&world, &format!("bad{index}"), &[case.0]));
    let pools: Vec<Key> = pools.collect();
    let (plain, asking) = (
        create_service(&world, 1, 80, json!({}), "Cluster"),
        create_service(&world, 2, 80, json!({POOL: "bad6"}), "Cluster"),
    );
    settle().await;
    for (pool, (_, reason, part)) in pools.iter().zip(cases) {
        let status = world.value(pool).unwrap()["status"].take();
        assert_eq!(conditions::field(&status, "Ready", "reason"), reason, "{status}");
        assert!(has_warning(&world, &pool.name, reason, part), "{status}");
    }
    assert_eq!([shown(&world, &plain), shown(&world, &asking)], ["10.0.0.100 Assigned", "PoolNotReady"]);

    annotate(&world, &node("n3"), NETWORKS, "10.0.0.13/24,10.0.5.113/24");
    settle().await;
    assert_eq!((shown(&world, &asking), holders(&world)), ("10.0.5.1 Assigned".into(), "n1 n3".into()));
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_service_keeps_its_address_when_its_pool_is_edited_or_deleted() {
    let world = start().await;
    let lan = apply_pool(&world, "lan", &["10.0.0.100"]);
    let service = create_service(&world, 1, 80, json!({}), "Cluster");
    settle().await;
    apply_pool(&world, "lan", &["10.0.0.200"]);
    settle().await;
    assert_eq!((shown(&world, &service), holders(&world)), ("10.0.0.100 PoolChanged".into(), "n1".into()));
    world.put(vec![Change::Delete { key: Key::new(RECORDS, "", "10.0.0.100") }]);
    settle().await;
    assert_eq!(shown(&world, &service), "10.0.0.200 Assigned");
    world.put(vec![Change::Delete { key: lan }]);
    settle().await;
    assert_eq!(shown(&world, &service), "10.0.0.200 PoolChanged");
    world.put(vec![Change::Delete { key: Key::new(RECORDS, "", "10.0.0.200") }]);
    settle().await;
    assert_eq!(shown(&world, &service), "10.0.0.11 10.0.0.12 10.0.0.13");
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn services_request_and_share_addresses_of_both_families() {
    let world = start().await;
    apply_pool(&world, "lan", &["10.0.0.100-10.0.0.109", "fd00::8000:0:0:0/65"]);
    let sharing = json!({ADDRESS: "10.0.0.105", "metallb.io/allow-shared-ip": "k"});
    let first = create_service(&world, 1, 80, sharing.clone(), "Cluster");
    settle().await;
    let second = create_service(&world, 2, 80, sharing, "Cluster");
    let stranger = create_service(&world, 3, 82, json!({ADDRESS: "10.0.0.105"}), "Cluster");
    let dual = world.create(
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "dual", "namespace": "default"},
        "spec": {"type": "LoadBalancer", "loadBalancerIP": "10.0.0.107", "ports": [{"port": 80, "nodePort": 30_004}],
            "ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv4", "IPv6"], "clusterIP": "10.96.1.4",
            "clusterIPs": ["10.96.1.4", "fd01::4"]}}),
    );
    settle().await;
    assert_eq!([shown(&world, &second), shown(&world, &stranger)], ["AddressInUse"; 2]);
    assert!(
        has_warning(&world, "s2", "AddressInUse", "80/TCP") && has_warning(&world, "s3", "AddressInUse", "default/s1")
    );
    assert_eq!(
        (shown(&world, &dual), holders(&world)),
        ("10.0.0.107 fd00::8000:0:0:0 Assigned".into(), "n1 n2 n3".into())
    );

    world.edit(&first, |service| service["spec"]["ports"][0]["port"] = json!(81));
    settle().await;
    assert_eq!([shown(&world, &first), shown(&world, &second)], ["10.0.0.105 Assigned"; 2]);
    let record = Key::new(RECORDS, "", "10.0.0.105");
    let before = world.value(&record).unwrap()["status"].take();
    world.delete(&first, Propagation::Background);
    settle().await;
    assert_eq!([shown(&world, &second), shown(&world, &stranger)], ["10.0.0.105 Assigned", "AddressInUse"]);
    assert_eq!(world.value(&record).unwrap()["status"], before);

    let outsider = world.create(json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "outsider", "namespace": "shop", "annotations": {ADDRESS: "10.0.0.105"}},
        "spec": {"type": "LoadBalancer", "clusterIP": "10.96.1.5", "ports": [{"port": 83, "nodePort": 30_005}]}}));
    settle().await;
    let status = world.value(&outsider).unwrap()["status"].take();
    let message = conditions::field(&status, CONDITION, "message");
    assert!(message.contains("a Service of another namespace") && !message.contains("default/"), "{message}");
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn forged_load_balancer_status_allocates_no_address_and_is_corrected() {
    let world = start().await;
    apply_pool(&world, "lan", &["10.0.0.100"]);
    let service = create_service(&world, 1, 80, json!({ADDRESS: "10.0.0.254"}), "Cluster");
    settle().await;
    let mut forged = world.value(&service).unwrap();
    forged["status"]["loadBalancer"] = json!({"ingress": [{"ip": "10.0.0.254", "ipMode": "VIP"}]});
    let condition = json!({"type": CONDITION, "status": "True", "reason": "Assigned", "message": "m"});
    conditions::set(&mut forged["status"], condition, base::clock::now());
    let object = Arc::new(Object::new(kind::by_resource(&service.resource).unwrap(), &forged).unwrap());
    world.put(vec![Change::Put { key: service.clone(), object }]);
    settle().await;
    assert_eq!((shown(&world, &service), holders(&world)), ("AddressNotInPool".into(), String::new()));
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn addresses_are_spread_over_nodes_fail_over_and_never_fail_back() {
    let world = start().await;
    apply_pool(&world, "lan", &["10.0.0.101-10.0.0.109"]);
    for number in 1..=6 {
        create_service(&world, number, 80, json!({}), "Cluster");
    }
    settle().await;
    assert_eq!(holders(&world), "n1 n2 n3 n1 n2 n3");
    let first = Key::new(RECORDS, "", "10.0.0.101");
    let epoch = |world: &World| world.value(&first).unwrap()["status"]["epoch"].as_u64().unwrap();
    let before = epoch(&world);

    world.edit(&node("n1"), |node| node["metadata"]["labels"]["dead"] = json!("true"));
    tokio::time::sleep(NODE_GRACE).await;
    settle().await;
    assert_eq!(holders(&world), "n2 n2 n3 n3 n2 n3");
    assert!(epoch(&world) > before);
    let former_holder = |world: &World| world.value(&first).unwrap()["status"]["formerHolderAddress"].take();
    assert_eq!(former_holder(&world), Value::Null, "a dead machine gets connections");

    overwrite_node(&world, "n1", |node| {
        node["metadata"]["labels"]["dead"] = json!("false");
        node["status"]["conditions"] = ready("KubeletReady");
    });
    settle().await;
    assert_eq!(holders(&world), "n2 n2 n3 n3 n2 n3");

    overwrite_node(&world, "n2", |node| {
        node["status"]["conditions"] = ready(placement::ready_reason::AGENT_RESTARTING)
    });
    settle().await;
    assert_eq!(holders(&world), "n1 n1 n3 n3 n1 n3");
    assert_eq!(former_holder(&world), "10.0.0.12");

    // The holder dies with the leader: one grace period under the new leader is enough.
    overwrite_node(&world, "n2", |node| node["status"]["conditions"] = ready("KubeletReady"));
    let world = world.succeed(Network::DEFAULT).await;
    for name in ["n2", "n3"] {
        tokio::spawn(beat(world.store.clone(), Arc::clone(&world.liveness), name.into(), world.shutdown.stopping()));
    }
    tokio::time::sleep(NODE_GRACE).await;
    settle().await;
    assert_eq!(holders(&world), "n2 n2 n3 n3 n2 n3");
    assert_eq!(former_holder(&world), Value::Null);
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn local_policy_address_goes_to_a_node_with_a_ready_endpoint_and_conflicts_are_reported() {
    let world = start().await;
    apply_pool(&world, "lan", &["10.0.0.100"]);
    let service = create_service(&world, 1, 80, json!({}), "Local");
    let state = |world: &World| format!("{} {}", holders(world), shown(world, &service));
    settle().await;
    assert_eq!(state(&world), "- 10.0.0.100 NoEligibleNode");

    let endpoints = |n2: bool, n3: bool| {
        json!([{"addresses": ["10.244.2.2"], "nodeName": "n2", "conditions": {"ready": n2}},
            {"addresses": ["10.244.3.2"], "nodeName": "n3", "conditions": {"ready": n3}}])
    };
    let slice =
        world.create(json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "s1-a", "namespace": "default", "labels": {"kubernetes.io/service-name": "s1"}},
        "endpoints": endpoints(false, true)}));
    settle().await;
    assert_eq!(state(&world), "n3 10.0.0.100 Assigned");
    world.edit(&slice, |slice| slice["endpoints"] = endpoints(true, false));
    settle().await;
    assert_eq!(state(&world), "n2 10.0.0.100 Assigned");

    annotate(&world, &node("n2"), CONFLICTS, "10.0.0.100=02:00:00:00:00:07");
    settle().await;
    assert_eq!(state(&world), "n2 AddressConflict");
    assert!(has_warning(&world, "s1", "AddressConflict", "02:00:00:00:00:07"));

    annotate(&world, &node("n2"), CONFLICTS, "");
    settle().await;
    assert_eq!(state(&world), "n2 10.0.0.100 Assigned");

    // Without a successor the holder stays.
    annotate(&world, &node("n3"), STOPPING, "true");
    annotate(&world, &node("n2"), STOPPING, "true");
    world.edit(&slice, |slice| slice["endpoints"] = endpoints(true, true));
    settle().await;
    assert_eq!(state(&world), "n2 10.0.0.100 NoEligibleNode");
    annotate(&world, &node("n3"), STOPPING, "");
    settle().await;
    assert_eq!(state(&world), "n3 10.0.0.100 Assigned");
    world.edit(&node("n3"), |node| {
        node["metadata"]["labels"]["node.kubernetes.io/exclude-from-external-load-balancers"] = json!("");
    });
    settle().await;
    assert_eq!(state(&world), "- 10.0.0.100 NoEligibleNode");
    world.stop().await;
}
