//! The cost of requests does not grow with the cluster. It is counted in objects and events that are visited.

use super::*;
use crate::verbs::selection::SCAN_MAX;

const PODS: &str = "/api/v1/namespaces/d/pods";

/// Stores a pod in the namespace `d`, with the label `app=NAME` and a Secret of the same name.
pub(super) fn stored_pod(name: &str, node: &str, status: Value) -> Change {
    let value = json!({"apiVersion": "v1", "kind": "Pod", "status": status,
        "metadata": {"name": name, "namespace": "d", "uid": name, "labels": {"app": name}},
        "spec": {"nodeName": node, "imagePullSecrets": [{"name": name}], "containers": [{"name": "c", "image": "i"}]}});
    let object = Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &value).unwrap());
    Change::Put { key: Key::new("pods", "d", name), object }
}

/// With the pods `p0`, `p1`, … on the nodes `n0`, `n1`, ….
async fn cluster(pods: usize) -> World {
    let world = World::new().await;
    for first in (0..pods).step_by(500) {
        let numbers = first..pods.min(first + 500);
        world.direct.write(numbers.map(|at| stored_pod(&format!("p{at}"), &format!("n{at}"), json!({}))).collect());
    }
    world
}

fn visits(world: &World) -> u64 {
    world.api.store.shared().visits()
}

#[tokio::test]
async fn a_request_costs_the_same_in_a_cluster_ten_times_as_large() {
    let costs = async |pods: usize| {
        let world = cluster(pods).await;
        world.post("/api/v1/namespaces/d/secrets", &json!({"metadata": {"name": "p9"}})).await.expect(201);
        let new = pod("new").to_string();
        let requests = [
            (admin(), "GET", "/api/v1/pods?fieldSelector=spec.nodeName%3Dn9".to_owned(), "", 200),
            (admin(), "GET", format!("{PODS}?labelSelector=app%3Dp9"), "", 200),
            (admin(), "GET", format!("{PODS}?labelSelector=app+in+(p8,p9)&limit=1"), "", 200),
            (admin(), "GET", "/api/v1/pods?limit=2".to_owned(), "", 200),
            (node("n9"), "GET", "/api/v1/namespaces/d/secrets/p9".to_owned(), "", 200),
            (node("n8"), "GET", "/api/v1/namespaces/d/secrets/p9".to_owned(), "", 403),
            (admin(), "DELETE", format!("{PODS}?labelSelector=app%3Dp9"), "", 200),
            (admin(), "POST", PODS.to_owned(), new.as_str(), 201),
        ];
        let mut costs = Vec::new();
        for (caller, method, path, body, code) in requests {
            let before = visits(&world);
            world.send(caller, method, &path, &[], body.as_bytes()).await.expect(code);
            costs.push(visits(&world) - before);
        }
        costs
    };
    assert_eq!(costs(20).await, costs(200).await);
}

#[tokio::test]
async fn a_pod_change_costs_the_same_with_ten_times_as_many_watching_nodes() {
    use futures::FutureExt;
    let cost = async |nodes: usize| {
        let world = cluster(nodes).await;
        let (mut watches, before) = (Vec::new(), visits(&world));
        for at in 0..nodes {
            let path = format!("/api/v1/pods?watch=1&fieldSelector=spec.nodeName%3Dn{at}");
            let mut lines = Lines::of(world.open(node(&format!("n{at}")), "GET", &path, &[], b"").await);
            assert_eq!(lines.short().await, format!("ADDED p{at}"));
            assert!(lines.next().now_or_never().is_none());
            watches.push(lines);
        }
        assert!(visits(&world) - before <= 3 * nodes as u64, "opening a watch scans nothing");
        // The pacer may postpone a watch's first search of the history. One that has delivered a change is past it.
        let pending = |at| stored_pod(&format!("p{at}"), &format!("n{at}"), json!({"phase": "Pending"}));
        world.direct.write((0..nodes).map(pending).collect());
        for (at, lines) in watches.iter_mut().enumerate() {
            assert_eq!(lines.short().await, format!("MODIFIED p{at}"));
        }
        let before = visits(&world);
        world.direct.write(vec![stored_pod("p3", "n3", json!({"phase": "Running"}))]);
        assert_eq!(watches[3].short().await, "MODIFIED p3");
        assert!(watches.iter_mut().all(|lines| lines.next().now_or_never().is_none()));
        visits(&world) - before
    };
    let (small, large) = (cost(10).await, cost(100).await);
    assert!(small <= 2 && large <= 2, "{small} and {large} visits");
}

#[tokio::test]
async fn later_pages_report_remaining_items_without_rescanning_objects_or_history() {
    let world = cluster(300).await;
    let mut page = world.get(&format!("{PODS}?limit=10")).await.expect(200);
    world.direct.write((0..300).map(|at| Change::Delete { key: Key::new("pods", "d", &format!("p{at}")) }).collect());
    // Another master has not seen the first page.
    let other = World {
        api: api(Options::default(), world.api.store.clone(), &world.cluster, Stopping::never()),
        direct: Arc::clone(&world.direct),
        cluster: Arc::clone(&world.cluster),
    };
    for (master, remaining) in [(&world, 280), (&other, 270), (&other, 260)] {
        let (before, token) = (visits(&world), page["metadata"]["continue"].as_str().unwrap().to_owned());
        page = master.get(&format!("{PODS}?limit=10&continue={token}")).await.expect(200);
        assert_eq!(page["items"].as_array().unwrap().len(), 10);
        assert_eq!(page["metadata"]["remainingItemCount"], remaining);
        assert!(visits(&world) - before < 30);
    }
    let revision = state::Revision(page["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap());
    assert!([&world, &other].iter().all(|master| master.api.paged_states.get(&"pods".into(), revision).is_some()));
}

#[tokio::test]
async fn unindexed_field_selector_finds_a_match_beyond_the_first_scan_batch() {
    let world = cluster(2 * SCAN_MAX + 1).await;
    world.direct.write(vec![stored_pod("z", "n", json!({"podIP": "10.0.0.1"}))]);
    let path = format!("{PODS}?fieldSelector=status.podIP%3D10.0.0.1");
    for path in [path.clone(), format!("{path}&limit=1")] {
        let list = world.get(&path).await.expect(200);
        assert_eq!((list["items"].as_array().unwrap().len(), &list["items"][0]["metadata"]["name"]), (1, &json!("z")));
    }
    let mut lines = Lines::of(world.open(admin(), "GET", &format!("{path}&watch=1"), &[], b"").await);
    assert_eq!(lines.short().await, "ADDED z");
}

#[tokio::test]
async fn status_patch_without_read_barrier_is_linearizable() {
    let world = cluster(1).await;
    let (path, headers) = (format!("{PODS}/p0/status"), [("content-type", "application/merge-patch+json")]);
    let running = br#"{"status":{"phase":"Running"}}"#;
    world.direct.before_next_proposal(|direct| {
        direct.write(vec![stored_pod("p0", "n0", json!({"message": "concurrent"}))]);
    });
    let answer = world.send(node("n0"), "PATCH", &path, &headers, running).await;
    assert_eq!(answer.code, 200, "{}", answer.text);
    assert!(answer.text.contains("concurrent") && answer.text.contains("Running"), "{}", answer.text);

    // The local copy alone cannot show that a patch changes nothing.
    world.direct.fail(Some(store::Error::Unavailable("no quorum".into())));
    assert_eq!(world.send(node("n0"), "PATCH", &path, &headers, running).await.code, 503);
    world.direct.fail(None);

    world.direct.before_next_proposal(|direct| {
        direct.write(vec![stored_pod("p0", "n1", json!({}))]);
    });
    let failed = br#"{"status":{"phase":"Failed"}}"#;
    assert_eq!(world.send(node("n0"), "PATCH", &path, &headers, failed).await.code, 403);
}
