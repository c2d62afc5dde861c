//! Tests of ranges of pod addresses, with all controllers running.

use objects::allocation::{POD_RANGES, POD_RANGES_IPV6, PodRanges, pod_ranges};

use super::*;

fn node(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}})
}

/// The Nodes that the records name, by range.
fn holders(world: &World) -> Vec<(String, String)> {
    let records = world.list(POD_RANGES, "");
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    records.iter().map(|one| (text(&one["metadata"]["name"]), text(&one["spec"]["parentRef"]["name"]))).collect()
}

fn record(network: &Network) -> Change {
    Change::Put { key: Network::key(), object: Arc::new(network.record("u", base::clock::now()).unwrap()) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_created_by_an_older_release_get_pod_cidrs_that_are_freed_on_deletion() {
    // Two ranges for three Nodes.
    let network = Network { pods: "10.1.4.0/23".parse().unwrap(), ..Network::DEFAULT };
    let world = World::start_after(&[], |direct| drop(direct.write(vec![record(&network)]))).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    let nodes = ["n1", "n2", "n3"].map(|name| world.create(node(name)));
    let given = |world: &World| {
        let ranges = nodes.iter().filter_map(|key| world.value(key)).flat_map(|node| pod_ranges(&node));
        ranges.map(|range| PodRanges::key(&range).name.to_string()).collect::<Vec<_>>()
    };
    world.until("two have a range", |world| given(world).len() == 2 && holders(world).len() == 2).await;
    world
        .until("the third says why it has none", |world| {
            world.list("events", "default").iter().any(|event| event["reason"] == "CIDRNotAvailable")
        })
        .await;
    // Deleted by an older master, which leaves the record.
    let first = nodes.iter().find(|key| world.value(key).is_some_and(|node| !pod_ranges(&node).is_empty())).unwrap();
    world.put(vec![Change::Delete { key: first.clone() }]);
    world
        .until("the third has what the first had", |world| {
            let mut names = given(world);
            names.sort();
            names == ["10.1.4.0-24", "10.1.5.0-24"] && holders(world).iter().all(|(_, node)| **node != *first.name)
        })
        .await;
    world.stop().await;
}

#[tokio::test]
async fn first_leader_records_the_cluster_cidrs_permanently() {
    let (pods, services) = ("10.130.0.0/16".parse().unwrap(), "10.70.0.0/16".parse().unwrap());
    let other = Network { pods, services, ipv6: None };
    let later = Network { pods: "10.131.0.0/16".parse().unwrap(), ..other };
    let older = json!({"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
        "metadata": {"name": "kubernetes", "uid": "u"}, "spec": {"cidrs": ["10.96.0.0/16"]}});
    let write_older = |direct: &DirectProposer| {
        let kind = kind::by_kind("networking.k8s.io/v1", "ServiceCIDR").unwrap();
        let object = Arc::new(Object::new(kind, &older).unwrap());
        direct.write(vec![Change::Put { key: Key::new(kind.resource(), "", "kubernetes"), object }]);
    };
    for (is_older, expected) in [(false, other), (true, Network::DEFAULT)] {
        let (store, direct) = DirectProposer::start();
        if is_older {
            write_older(&direct);
        }
        let shutdown = Shutdown::new();
        for (master, network) in [(1, other), (2, later)] {
            let fenced = FencedStore::new(store.clone(), direct.lead(master));
            let mut options = Options::new("PEM", seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
            options.network = network;
            let settled = crate::network::settle(&fenced, options, &shutdown.stopping()).await.expect("a tenure");
            assert_eq!((settled.network, registry::network(&store.current())), (expected, Some(expected)));
        }
    }
    // Where there is no room for the record, the controllers of an older cluster run all the same. Those of a new one
    // wait, here until the tenure is over.
    let over = Shutdown::new();
    over.trigger();
    for (is_older, expected) in [(false, None), (true, Some(Network::DEFAULT))] {
        let (store, direct) = DirectProposer::start();
        if is_older {
            write_older(&direct);
        }
        let full = FencedStore::new(store.clone().limited_to(1), direct.lead(1));
        let mut options = Options::new("PEM", seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
        options.network = other;
        let settled = crate::network::settle(&full, options, &over.stopping()).await;
        assert_eq!((settled.map(|options| options.network), registry::network(&store.current())), (expected, None));
    }
}

fn dual_stack(pods: &str) -> Network {
    Network::DEFAULT.with_ipv6(Some(pods), Some("fd13::/112")).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ipv4_cluster_becomes_dual_stack_and_later_leaders_keep_its_cidrs() {
    let cidrs = |world: &World| {
        let range = world.value(&Key::new("servicecidrs.networking.k8s.io", "", "kubernetes")).unwrap_or_default();
        range["spec"]["cidrs"].clone()
    };
    let ranges = |world: &World, key: &Key| pod_ranges(&world.value(key).unwrap_or_default());
    let world = World::start(&[]).await;
    let key = world.create(node("old"));
    world.until("the Node has an IPv4 range", |world| ranges(world, &key).len() == 1).await;
    world.until("Services have one", |world| cidrs(world) == json!(["10.96.0.0/16"])).await;
    let first = ranges(&world, &key)[0];

    let network = dual_stack("fd12::/48");
    let world = world.succeed(network).await;
    world.until("the Node has a second range", |world| ranges(world, &key).len() == 2).await;
    let both = ranges(&world, &key);
    assert!(both[0] == first && network.ipv6.unwrap().pods.includes(&both[1]) && both[1].bits() == 64, "{both:?}");
    assert_eq!(world.list(POD_RANGES_IPV6, "").len(), 1);
    world.until("so have Services", |world| cidrs(world) == json!(["10.96.0.0/16", "fd13::/112"])).await;
    let services =
        [("default", "kubernetes"), ("kube-system", "kube-dns")].map(|(of, name)| Key::new("services", of, name));
    world
        .until("the cluster's own Services are there", |world| services.iter().all(|key| world.value(key).is_some()))
        .await;
    for spec in services.iter().map(|key| world.value(key).unwrap()["spec"].clone()) {
        assert_eq!((&spec["ipFamilies"], &spec["ipFamilyPolicy"]), (&json!(["IPv4"]), &json!("SingleStack")));
    }
    // Garbage collection and older masters leave the records of a deleted Node.
    world.put(vec![Change::Delete { key }]);
    let is_free = |world: &World| holders(world).is_empty() && world.list(POD_RANGES_IPV6, "").is_empty();
    world.until("both ranges are free", is_free).await;

    // Later leaders change nothing, whatever their configuration names.
    let mut world = world;
    for (name, later) in [("n1", Network::DEFAULT), ("n2", dual_stack("fd14::/48"))] {
        world = world.succeed(later).await;
        let key = world.create(node(name));
        world.until("a new Node has both", |world| ranges(world, &key).len() == 2).await;
        assert_eq!(registry::network(&world.store.current()), Some(network));
    }
    world.stop().await;
}
