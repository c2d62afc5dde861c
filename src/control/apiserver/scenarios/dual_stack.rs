//! Services of clusters with both IP families: what users ask for, get and give back.

use std::collections::BTreeSet;

use objects::allocation::Network;

use super::*;

const SERVICES: &str = "/api/v1/namespaces/d/services";
const CIDRS: &str = "/apis/networking.k8s.io/v1/servicecidrs";

fn service(name: &str, spec: &Value) -> Value {
    let mut service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"ports": [{"name": "http", "port": 80}], "selector": {"app": "x"}}});
    for (key, value) in spec.as_object().unwrap() {
        service["spec"][key] = value.clone();
    }
    service
}

/// The addresses that are recorded as taken.
fn taken(world: &World) -> BTreeSet<String> {
    let state = world.direct.replica.current();
    state.list(&"ipaddresses.networking.k8s.io".into()).map(|one| one.key.name.to_string()).collect()
}

/// Families of a Service's addresses, by the addresses. Each has to be recorded, and no other.
fn families(world: &World, service: &Value) -> String {
    let addresses: Vec<String> = serde_json::from_value(service["spec"]["clusterIPs"].clone()).unwrap_or_default();
    assert_eq!(service["spec"]["clusterIP"].as_str(), addresses.first().map(String::as_str), "{service}");
    assert_eq!(taken(world), addresses.iter().cloned().collect(), "{service}");
    let family = |address: &String| if address.starts_with("fd13::") { "IPv6" } else { "IPv4" };
    let found: Vec<&str> = addresses.iter().map(family).collect();
    let named: Vec<String> = serde_json::from_value(service["spec"]["ipFamilies"].clone()).unwrap_or_default();
    assert_eq!(found, named, "{service}");
    found.join(",")
}

#[tokio::test]
async fn service_ips_follow_ip_family_policy_when_the_cluster_becomes_dual_stack() {
    let world = World::new().await;
    world.found_as(Network::DEFAULT);
    let require = json!({"spec": {"ipFamilyPolicy": "RequireDualStack"}});
    let refused = world.post(SERVICES, &service("a", &require["spec"])).await.expect(422);
    assert!(refused["message"].as_str().unwrap().contains("this cluster is not configured for dual-stack services"));
    let prefer = json!({"ipFamilyPolicy": "PreferDualStack"});
    let made = world.post(SERVICES, &service("a", &prefer)).await.expect(201);
    assert_eq!(families(&world, &made), "IPv4");
    let first = made["spec"]["clusterIP"].clone();

    world.found_as(Network::DEFAULT.with_ipv6(Some("fd12::/48"), Some("fd13::/112")).unwrap());
    let path = format!("{SERVICES}/a");
    let patch = async |change: Value| {
        let changed = world.patch(&path, "merge-patch", &change).await.expect(200);
        (families(&world, &changed), changed)
    };
    let external =
        json!({"spec": {"type": "ExternalName", "externalName": "a.example.com", "internalTrafficPolicy": null}});
    for (change, expected) in [
        // Nobody has asked for more yet.
        (json!({"metadata": {"labels": {"a": "b"}}}), "IPv4"),
        (require.clone(), "IPv4,IPv6"),
        (json!({"spec": {"ipFamilyPolicy": "SingleStack"}}), "IPv4"),
        (json!({ "spec": prefer }), "IPv4,IPv6"),
        (json!({"spec": {"type": "NodePort"}}), "IPv4,IPv6"),
    ] {
        let (found, changed) = patch(change.clone()).await;
        assert_eq!((&*found, &changed["spec"]["clusterIP"]), (expected, &first), "{change}");
    }
    // A manifest that names neither addresses nor families, as `kubectl replace` sends it.
    let again = world.put(&path, &service("a", &prefer)).await.expect(200);
    assert_eq!((&*families(&world, &again), &again["spec"]["clusterIP"]), ("IPv4,IPv6", &first));
    for field in ["ipFamilies", "clusterIPs"] {
        let less = json!({"spec": {field: [again["spec"][field][0]]}});
        let refused = world.patch(&path, "merge-patch", &less).await.expect(422);
        let message = refused["message"].as_str().unwrap();
        assert!(message.contains("must be 'SingleStack' to release the secondary"), "{message}");
    }
    assert_eq!(patch(external).await.0, "");
    let back = json!({"spec": {"type": "ClusterIP", "externalName": null, "ipFamilyPolicy": "RequireDualStack",
        "ipFamilies": ["IPv6", "IPv4"]}});
    assert_eq!(patch(back).await.0, "IPv6,IPv4");
    world.delete(&path).await.expect(200);
    assert_eq!(taken(&world), BTreeSet::new());

    let named = json!({"clusterIP": "fd13::5"});
    let made = world.post(SERVICES, &service("b", &named)).await.expect(201);
    assert_eq!(families(&world, &made), "IPv6");
    let refused = world.post(SERVICES, &service("c", &named)).await.expect(422);
    assert!(refused["message"].as_str().unwrap().contains("failed to allocate IP fd13::5"), "{refused}");
    world.delete(&format!("{SERVICES}/b")).await.expect(200);
    assert_eq!(taken(&world), BTreeSet::new());
}

#[tokio::test]
async fn default_service_cidr_determines_the_ip_families_and_may_only_gain_one() {
    let world = World::new().await;
    let range = |name: &str, cidrs: &[&str]| json!({"metadata": {"name": name}, "spec": {"cidrs": cidrs}});
    world.post(CIDRS, &range("kubernetes", &["10.40.0.0/24"])).await.expect(201);
    world.post(CIDRS, &range("another", &["fd13::/112"])).await.expect(201);
    let prefer = json!({"ipFamilyPolicy": "PreferDualStack"});
    let made = world.post(SERVICES, &service("a", &prefer)).await.expect(201);
    assert_eq!(families(&world, &made), "IPv4");
    world.delete(&format!("{SERVICES}/a")).await.expect(200);
    let path = format!("{CIDRS}/kubernetes");
    for (cidrs, code) in [
        (json!(["10.41.0.0/24", "fd13:1::/112"]), 422),
        (json!(["10.40.0.0/24", "10.41.0.0/24"]), 422),
        (json!(["10.40.0.0/24", "fd13:1::/112"]), 200),
        (json!(["10.40.0.0/24"]), 422),
    ] {
        world.patch(&path, "merge-patch", &json!({"spec": {"cidrs": cidrs}})).await.expect(code);
    }
    let made = world.post(SERVICES, &service("a", &prefer)).await.expect(201);
    assert_eq!(made["spec"]["ipFamilies"], json!(["IPv4", "IPv6"]));
}
