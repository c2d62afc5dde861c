//! Tests of Services and PodDisruptionBudgets, with all controllers running.

use objects::allocation::{Holder, ServiceResource};

use super::*;

fn service(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "default"}, "spec": spec})
}

/// A pod without an agent, ready or not.
fn pod(world: &World, name: &str, ip: &str, ready: bool) -> Key {
    let value = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "labels": {"app": "web"}},
        "spec": {"containers": [{"name": "c", "image": "i", "ports": [{"name": "web", "containerPort": 8080}]}]}});
    let key = world.create(value);
    status(world, &key, ip, ready);
    key
}

/// Sets the status of a pod, as its agent does.
fn status(world: &World, key: &Key, ip: &str, ready: bool) {
    let mut value = world.value(key).unwrap();
    let ready = if ready { "True" } else { "False" };
    value["status"] = json!({"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}],
        "conditions": [{"type": "Ready", "status": ready}]});
    let kind = kind::by_kind("v1", "Pod").unwrap();
    world.put(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(kind, &value).unwrap()) }]);
}

fn slices(world: &World, service: &str) -> Vec<Value> {
    let mut slices = world.list("endpointslices.discovery.k8s.io", "default");
    slices.retain(|slice| slice["metadata"]["labels"]["kubernetes.io/service-name"] == service);
    slices
}

/// Addresses of a Service's slices, unready ones in brackets.
fn addresses(world: &World, service: &str) -> Vec<String> {
    let slices = slices(world, service);
    let all = slices.iter().flat_map(|slice| slice["endpoints"].as_array().into_iter().flatten());
    let mut shown: Vec<String> = all
        .map(|endpoint| {
            let address = endpoint["addresses"][0].as_str().unwrap();
            if endpoint["conditions"]["ready"] == true { address.into() } else { format!("({address})") }
        })
        .collect();
    shown.sort();
    shown
}

/// Names of the records, without that of the Service `kube-dns`.
fn records(world: &World) -> Vec<String> {
    let all = ["ipaddresses.networking.k8s.io", "nodeports.barque"];
    let state = world.store.current();
    let names = all.iter().flat_map(|of| state.list(&(*of).into())).map(|one| one.key.name.to_string());
    names.filter(|name| name != "10.96.0.10").collect()
}

fn endpoints(name: &str) -> Key {
    Key::new("endpoints", "default", name)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubernetes_service_lists_the_masters_as_endpoints_and_is_recreated_if_deleted() {
    let world = World::start(&[]).await;
    let slice = Key::new("endpointslices.discovery.k8s.io", "default", "kubernetes");
    world.until("the masters are shown", |world| world.value(&slice).is_some()).await;
    let range = Key::new("servicecidrs.networking.k8s.io", "", "kubernetes");
    world
        .until("the range is ready", |world| {
            let value = world.value(&range).unwrap_or_default();
            conditions::is_true(&value["status"], "Ready")
        })
        .await;
    assert_eq!(world.value(&range).unwrap()["spec"]["cidrs"], json!(["10.96.0.0/16"]));
    let service = Key::new("services", "default", "kubernetes");
    let made = world.value(&service).unwrap();
    assert_eq!((&made["spec"]["clusterIP"], &made["spec"]["ipFamilies"]), (&json!("10.96.0.1"), &json!(["IPv4"])));
    assert_eq!(made["spec"]["ports"][0]["targetPort"], 6443);
    assert_eq!(records(&world), ["10.96.0.1"]);
    let shown = world.value(&endpoints("kubernetes")).unwrap();
    assert_eq!(shown["subsets"][0]["addresses"], json!([{"ip": "10.0.0.1"}, {"ip": "10.0.0.2"}]));
    assert_eq!(addresses(&world, "kubernetes"), ["10.0.0.1", "10.0.0.2"]);
    // After a deletion it is created again with the same address.
    world.delete(&service, Propagation::Background);
    world
        .until("all of it is back", |world| {
            world.value(&service).is_some_and(|value| value["spec"]["clusterIP"] == "10.96.0.1")
                && world.value(&endpoints("kubernetes")).is_some()
                && addresses(world, "kubernetes").len() == 2
                && records(world) == ["10.96.0.1"]
        })
        .await;
    // The ServiceCIDR is kept while its addresses are in use.
    world.delete(&range, Propagation::Background);
    world
        .until("it says why it stays", |world| {
            let value = world.value(&range).unwrap_or_default();
            conditions::field(&value["status"], "Ready", "reason") == "Terminating"
        })
        .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn service_endpoints_and_ip_allocation_are_maintained_and_deleted_with_it() {
    let world = World::start(&[]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    let spec = json!({"selector": {"app": "web"}, "clusterIP": "10.96.0.77", "clusterIPs": ["10.96.0.77"],
        "ipFamilies": ["IPv4"], "ports": [{"port": 80, "targetPort": "web"}]});
    let key = world.create(service("web", spec));
    world.until("an empty slice", |world| slices(world, "web").len() == 1).await;
    let first = pod(&world, "p1", "10.1.0.1", true);
    pod(&world, "p2", "10.1.0.2", false);
    world
        .until("both pods are endpoints, and the empty slice is gone", |world| {
            addresses(world, "web") == ["(10.1.0.2)", "10.1.0.1"] && slices(world, "web").len() == 1
        })
        .await;
    let slice = &slices(&world, "web")[0];
    assert_eq!(
        (&slice["ports"][0]["port"], &slice["metadata"]["ownerReferences"][0]["name"]),
        (&json!(8080), &json!("web"))
    );
    world
        .until("the old form says the same", |world| {
            let subset = world.value(&endpoints("web")).unwrap_or_default()["subsets"][0].clone();
            subset["addresses"][0]["ip"] == "10.1.0.1" && subset["notReadyAddresses"][0]["ip"] == "10.1.0.2"
        })
        .await;
    // The missing record of its address is created, and again after a deletion.
    let record = Key::new("ipaddresses.networking.k8s.io", "", "10.96.0.77");
    world.until("recorded", |world| world.value(&record).is_some()).await;
    world.put(vec![Change::Delete { key: record.clone() }]);
    world.until("recorded again", |world| world.value(&record).is_some()).await;
    world.put(vec![Change::Delete { key: first }]);
    world.until("one has gone", |world| addresses(world, "web") == ["(10.1.0.2)"]).await;
    let name = slices(&world, "web")[0]["metadata"]["name"].clone();
    status(&world, &Key::new("pods", "default", "p2"), "10.1.0.2", true);
    world.until("the other is ready", |world| addresses(world, "web") == ["10.1.0.2"]).await;
    assert_eq!(slices(&world, "web")[0]["metadata"]["name"], name, "the slice is changed, not recreated");
    // A Service that is deleted with its namespace, and not through the API, is cleaned up after.
    world.delete(&key, Propagation::Background);
    world
        .until("nothing is left", |world| {
            slices(world, "web").is_empty()
                && world.value(&endpoints("web")).is_none()
                && world.value(&record).is_none()
        })
        .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endpoints_of_a_selectorless_service_are_mirrored_to_slices() {
    let world = World::start(&[]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    let hand = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "db", "namespace": "default"},
        "subsets": [{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 5432, "protocol": "TCP"}]}]});
    let made = world.create(hand);
    let service = world.create(service("db", json!({"ports": [{"port": 5432}]})));
    world.until("mirrored", |world| addresses(world, "db") == ["192.0.2.1"]).await;
    world.edit(&made, |value| value["subsets"][0]["addresses"] = json!([{"ip": "192.0.2.2"}]));
    world.until("mirrored again", |world| addresses(world, "db") == ["192.0.2.2"]).await;
    // Endpoints of a Service without a selector are not managed.
    assert!(world.value(&made).is_some());
    world.edit(&made, |value| {
        value["metadata"]["labels"] = json!({"endpointslice.kubernetes.io/skip-mirror": "true"});
    });
    world.until("no longer mirrored", |world| slices(world, "db").is_empty()).await;
    world.edit(&made, |value| value["metadata"]["labels"] = json!({}));
    world.until("mirrored again", |world| addresses(world, "db") == ["192.0.2.2"]).await;
    world.delete(&service, Propagation::Background);
    world.until("gone with the service", |world| slices(world, "db").is_empty() && world.value(&made).is_none()).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disruption_budget_status_follows_pod_readiness_and_spec_changes() {
    let world = World::start(&[]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    let first = pod(&world, "p1", "10.1.0.1", true);
    pod(&world, "p2", "10.1.0.2", true);
    let budget = world.create(json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": {"name": "b", "namespace": "default"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}}));
    let allowed = |world: &World| world.value(&budget).unwrap()["status"]["disruptionsAllowed"].clone();
    world.until("one may go", |world| allowed(world) == 1).await;
    status(&world, &first, "10.1.0.1", false);
    world.until("none may go", |world| allowed(world) == 0).await;
    assert_eq!(world.value(&budget).unwrap()["status"]["currentHealthy"], 1);
    world.edit(&budget, |value| value["spec"]["minAvailable"] = json!(0));
    world.until("the other may go", |world| allowed(world) == 1).await;
    assert_eq!(world.value(&budget).unwrap()["status"]["observedGeneration"], 2);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dns_service_is_created_unless_a_user_provides_one() {
    let key = Key::new("services", "kube-system", "kube-dns");
    let address = |world: &World| world.value(&key).map(|service| service["spec"]["clusterIP"].clone());
    let world = World::start(&[]).await;
    world.until("it has the tenth address", |world| address(world) == Some(json!("10.96.0.10"))).await;
    let made = world.value(&key).unwrap();
    assert_eq!(made["metadata"]["labels"], json!({"k8s-app": "kube-dns", "kubernetes.io/name": "CoreDNS"}));
    let ports = made["spec"]["ports"].as_array().unwrap().iter().map(|port| (&port["name"], &port["protocol"]));
    assert_eq!(ports.collect::<Vec<_>>(), [(&json!("dns"), &json!("UDP")), (&json!("dns-tcp"), &json!("TCP"))]);
    // A user's stays as it is; without it the other is back.
    world.edit(&key, |service| service["spec"]["selector"] = json!({"k8s-app": "mine"}));
    world.edit(&key, |service| service["spec"]["ports"][0]["targetPort"] = json!(5353));
    let theirs = world.value(&key).unwrap();
    let later = json!({"clusterIP": "10.96.0.77", "clusterIPs": ["10.96.0.77"], "ports": [{"port": 80}]});
    world.create(service("later", later));
    world.until("a later change is seen", |world| records(world).contains(&"10.96.0.77".to_owned())).await;
    assert_eq!(world.value(&key).unwrap(), theirs);
    world.delete(&key, Propagation::Background);
    world.until("it is back", |world| address(world) == Some(json!("10.96.0.10"))).await;
    assert_eq!(world.value(&key).unwrap()["spec"].get("selector"), None);
    world.stop().await;

    let taken = ServiceResource::Address("10.96.0.10".parse().unwrap());
    let holder = Holder { namespace: "default".into(), name: "web".into() };
    let spec =
        json!({"type": "ClusterIP", "clusterIP": "10.96.0.10", "clusterIPs": ["10.96.0.10"], "ports": [{"port": 80}]});
    let mut theirs = service("web", spec);
    theirs["metadata"]["uid"] = json!("u");
    let world = World::start_after(&[], |direct| {
        let record = Arc::new(taken.record(&holder, "r", base::clock::now()).unwrap());
        let service = Arc::new(Object::new(kind::by_kind("v1", "Service").unwrap(), &theirs).unwrap());
        let put = |key: Key, object| Change::Put { key, object };
        direct.write(vec![put(taken.key(), record), put(holder.key(), service)]);
    });
    let world = world.await;
    world.until("it has another address", |world| address(world).is_some()).await;
    let given = address(&world).unwrap();
    assert!(given.as_str().unwrap().starts_with("10.96.") && given != "10.96.0.10", "{given}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn load_balancers_have_the_addresses_of_ready_nodes() {
    let world = World::start(&["n1", "n2"]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    let node = |name: &str| Key::new("nodes", "", name);
    let set = |name: &str, change: &dyn Fn(&mut Value)| {
        let (key, kind) = (node(name), kind::by_kind("v1", "Node").unwrap());
        let mut value = world.value(&key).unwrap();
        change(&mut value["status"]);
        world.put(vec![Change::Put { key, object: Arc::new(Object::new(kind, &value).unwrap()) }]);
    };
    for (name, address) in [("n1", "10.0.0.1"), ("n2", "10.0.0.2")] {
        set(name, &|status| status["addresses"] = json!([{"type": "InternalIP", "address": address}]));
    }
    let balanced = |address: &str, port: u16| {
        json!({"type": "LoadBalancer", "clusterIP": address, "clusterIPs": [address], "ipFamilies": ["IPv4"],
            "ports": [{"port": 80, "nodePort": port}]})
    };
    let first = world.create(service("first", balanced("10.96.0.77", 30_080)));
    let shown = |world: &World, key: &Key| {
        let value = world.value(key).unwrap_or_default();
        let all = value["status"]["loadBalancer"]["ingress"].as_array().cloned().unwrap_or_default();
        all.iter().map(|one| one["ip"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    world.until("both nodes", |world| shown(world, &first) == ["10.0.0.1", "10.0.0.2"]).await;
    let addresses = |more: Value| json!([{"type": "InternalIP", "address": "10.0.0.2"}, more]);
    set("n2", &|status| status["addresses"] = addresses(json!({"type": "ExternalIP", "address": "203.0.113.2"})));
    world.until("the address that the world uses", |world| shown(world, &first) == ["10.0.0.1", "203.0.113.2"]).await;
    set("n2", &|status| status["addresses"] = addresses(json!({"type": "ExternalIP", "address": "2001:db8::2"})));
    world.until("IPv4 has no other address", |world| shown(world, &first) == ["10.0.0.1", "10.0.0.2"]).await;
    let second = world.create(service("second", balanced("10.96.0.78", 30_081)));
    world
        .until("the second says why it waits", |world| {
            let events = world.list("events", "default");
            events.iter().any(|one| one["reason"] == "PortInUse" && one["involvedObject"]["name"] == "second")
        })
        .await;
    assert_eq!((shown(&world, &first).len(), shown(&world, &second).len()), (2, 0));
    set("n1", &|status| status["conditions"] = json!([{"type": "Ready", "status": "False"}]));
    world.until("a node that is not ready takes none", |world| shown(world, &first) == ["10.0.0.2"]).await;
    world.edit(&first, |service| service["spec"]["type"] = json!("ClusterIP"));
    world
        .until("the other takes over", |world| shown(world, &first).is_empty() && shown(world, &second).len() == 1)
        .await;

    let mut local = balanced("10.96.0.79", 30_082);
    (local["externalTrafficPolicy"], local["healthCheckNodePort"]) = (json!("Local"), json!(30_083));
    local["ports"][0]["port"] = json!(81);
    let local = world.create(service("local", local));
    let has_event = |world: &World, reason: &str| {
        world
            .list("events", "default")
            .iter()
            .any(|one| one["reason"] == reason && one["involvedObject"]["name"] == "local")
    };
    world
        .until("an address without pods", |world| {
            shown(world, &local) == ["10.0.0.2"] && has_event(world, "NoLocalEndpoints")
        })
        .await;
    set("n2", &|status| status["conditions"] = json!([{"type": "Ready", "status": "False"}]));
    world
        .until("an event without nodes", |world| {
            shown(world, &local).is_empty() && has_event(world, "UnAvailableLoadBalancer")
        })
        .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_has_slices_for_each_of_its_families() {
    let world = World::start(&[]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    let first = pod(&world, "p1", "10.1.0.1", true);
    pod(&world, "p2", "10.1.0.2", true);
    let mut both = world.value(&first).unwrap();
    both["status"]["podIPs"] = json!([{"ip": "10.1.0.1"}, {"ip": "fd12::1"}]);
    let object = Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &both).unwrap());
    world.put(vec![Change::Put { key: first, object }]);
    let spec = json!({"selector": {"app": "web"}, "clusterIP": "fd13::77", "clusterIPs": ["fd13::77", "10.96.0.77"],
        "ipFamilies": ["IPv6", "IPv4"], "ipFamilyPolicy": "RequireDualStack", "ports": [{"port": 80}]});
    let key = world.create(service("web", spec));
    let by_type = |world: &World| {
        let count = |slice: &Value| slice["endpoints"].as_array().map_or(0, Vec::len);
        let shown = |slice: &Value| format!("{} {}", slice["addressType"].as_str().unwrap(), count(slice));
        slices(world, "web").iter().map(shown).collect::<std::collections::BTreeSet<_>>()
    };
    let wanted = |all: &[&str]| all.iter().map(|one| (*one).to_owned()).collect();
    world.until("the pods with such an address", |world| by_type(world) == wanted(&["IPv4 2", "IPv6 1"])).await;
    let addresses =
        |world: &World| world.value(&endpoints("web")).unwrap_or_default()["subsets"][0]["addresses"].clone();
    world.until("the old form has the first family", |world| addresses(world)[0]["ip"] == "fd12::1").await;
    assert_eq!(addresses(&world).as_array().map(Vec::len), Some(1));
    world.edit(&key, |service| {
        service["spec"]["ipFamilyPolicy"] = json!("SingleStack");
        service["spec"]["ipFamilies"] = json!(["IPv6"]);
        service["spec"]["clusterIPs"] = json!(["fd13::77"]);
    });
    world.until("the second family has gone", |world| by_type(world) == wanted(&["IPv6 1"])).await;
    world.stop().await;
}
