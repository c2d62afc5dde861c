//! Ranges of pod addresses: each is one Node's, through any master, and free again afterwards.

use std::collections::BTreeSet;

use objects::allocation::{Network, POD_RANGES, POD_RANGES_IPV6};

use super::*;

const NODES: &str = "/api/v1/nodes";

impl World {
    /// Records the address ranges of the cluster, as its first leader does.
    pub(super) fn found(&self, pods: &str) -> Network {
        self.found_as(Network { pods: pods.parse().unwrap(), ..Network::DEFAULT })
    }

    /// The same with these ranges.
    pub(super) fn found_as(&self, network: Network) -> Network {
        let object = Arc::new(network.record("u", base::clock::now()).unwrap());
        self.direct.write(vec![Change::Put { key: Network::key(), object }]);
        network
    }

    fn ranges(&self) -> BTreeSet<String> {
        let (state, resources) = (self.direct.replica.current(), [POD_RANGES.into(), POD_RANGES_IPV6.into()]);
        let records = resources.iter().flat_map(|resource| state.list(resource));
        records.map(|record| record.key.name.replace('-', "/")).collect()
    }
}

fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

#[tokio::test]
async fn node_keeps_its_pod_cidr_until_it_is_deleted() {
    let world = World::new().await;
    let early = world.post(NODES, &named("early")).await.expect(201);
    assert_eq!(early["spec"].get("podCIDR"), None, "there are no ranges yet");
    world.found("10.1.4.0/23");
    world.post(&format!("{NODES}?dryRun=All"), &named("n1")).await.expect(201);
    assert_eq!(world.ranges(), BTreeSet::new());
    let made = world.send(node("n1"), "POST", NODES, &[], named("n1").to_string().as_bytes()).await.expect(201);
    let range = made["spec"]["podCIDR"].as_str().unwrap().to_owned();
    assert_eq!((&made["spec"]["podCIDRs"], world.ranges()), (&json!([range]), BTreeSet::from([range.clone()])));

    let path = format!("{NODES}/n1");
    let other = if range == "10.1.4.0/24" { "10.1.5.0/24" } else { "10.1.4.0/24" };
    for spec in [
        json!({"podCIDR": other}),
        json!({"podCIDR": other, "podCIDRs": [other]}),
        json!({"podCIDR": null, "podCIDRs": null}),
    ] {
        world.patch(&path, "merge-patch", &json!({ "spec": spec })).await.expect(422);
    }
    let labelled = world.patch(&path, "merge-patch", &json!({"metadata": {"labels": {"a": "b"}}})).await.expect(200);
    assert_eq!(labelled["spec"]["podCIDR"], range.as_str());
    // A Node that got none cannot take another's, through its agent neither.
    let theirs = json!({"spec": {"podCIDR": range}}).to_string();
    let merge = [("content-type", "application/merge-patch+json")];
    world.send(node("early"), "PATCH", &format!("{NODES}/early"), &merge, theirs.as_bytes()).await.expect(422);

    world.post(NODES, &named("n2")).await.expect(201);
    let late = world.post(NODES, &named("late")).await.expect(201);
    assert_eq!((late["spec"].get("podCIDR"), world.ranges().len()), (None, 2), "both are taken");
    world.delete(&path).await.expect(200);
    assert_eq!(world.ranges(), BTreeSet::from([other.to_owned()]));
    assert_eq!(world.post(NODES, &named("n3")).await.expect(201)["spec"]["podCIDR"], range.as_str());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_node_creates_on_two_masters_get_distinct_pod_cidrs() {
    let world = World::new().await;
    world.found("10.1.0.0/20");
    let create = |world: World, from: usize| async move {
        for number in from..from + 10 {
            world.post(NODES, &named(&format!("n{number}"))).await.expect(201);
        }
    };
    let (one, other) = (world.beside(Options::default()), world.beside(Options::default()));
    let (one, other) = tokio::join!(tokio::spawn(create(one, 0)), tokio::spawn(create(other, 10)));
    one.unwrap();
    other.unwrap();
    let nodes = world.get(NODES).await.expect(200);
    let given: Vec<&str> =
        nodes["items"].as_array().unwrap().iter().filter_map(|node| node["spec"]["podCIDR"].as_str()).collect();
    let distinct: BTreeSet<String> = given.iter().map(|range| (*range).to_owned()).collect();
    // Sixteen ranges for twenty Nodes.
    assert_eq!((given.len(), distinct.len(), world.ranges()), (16, 16, distinct));
}

#[tokio::test]
async fn node_in_a_dual_stack_cluster_gets_two_pod_cidrs() {
    let world = World::new().await;
    world.found_as(Network::DEFAULT.with_ipv6(Some("fd12::/60"), Some("fd13::/112")).unwrap());
    let made = world.post(NODES, &named("n1")).await.expect(201);
    let all: Vec<String> = serde_json::from_value(made["spec"]["podCIDRs"].clone()).unwrap();
    assert_eq!((made["spec"]["podCIDR"].as_str(), all.len()), (Some(&*all[0]), 2), "{made}");
    assert!(all[0].ends_with("/24") && all[1].starts_with("fd12:") && all[1].ends_with("/64"), "{all:?}");
    assert_eq!(world.ranges(), BTreeSet::from_iter(all.clone()));
    let path = format!("{NODES}/n1");
    for change in [json!({"podCIDRs": [all[0]]}), json!({"podCIDRs": [all[0], "fd12:0:0:3::/65"]})] {
        world.patch(&path, "merge-patch", &json!({ "spec": change })).await.expect(422);
    }
    // What an agent does whose Node was deleted: its pods have addresses of both.
    world.delete(&path).await.expect(200);
    assert_eq!(world.ranges(), BTreeSet::new());
    let again = json!({"metadata": {"name": "n1"}, "spec": {"podCIDR": all[0], "podCIDRs": all}});
    assert_eq!(world.post(NODES, &again).await.expect(201)["spec"]["podCIDRs"], json!(all));
}
