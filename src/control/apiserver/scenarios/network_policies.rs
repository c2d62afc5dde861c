//! The stream from which nodes learn NetworkPolicies.

use network_model::policies::feed::{self, Batch};

use super::*;

const OF_N1: &str = "/barque/v1/policies?node=n1";

#[tokio::test]
async fn a_node_reads_only_its_own_policies() {
    let world = World::new().await;
    for (caller, method, path, code) in [
        (node("n1"), "GET", OF_N1, 200),
        (admin(), "GET", OF_N1, 200),
        (node("n2"), "GET", OF_N1, 403),
        (Caller::authenticated("user", []), "GET", OF_N1, 403),
        (Caller::authenticated("user", []), "GET", feed::PATH, 403),
        (admin(), "GET", feed::PATH, 400),
        (node("n1"), "POST", OF_N1, 405),
    ] {
        let user = caller.user.clone();
        assert_eq!(world.open(caller, method, path, &[], b"").await.status(), code, "{user} {method} {path}");
    }
}

#[tokio::test]
async fn policy_feed_splits_a_large_update_into_several_batches() {
    let world = World::new().await;
    let record = objects::records::level::record(state::level::NETWORK_POLICIES, "u", base::clock::now()).unwrap();
    world.direct.write(vec![Change::Put { key: objects::records::level::record_key(), object: Arc::new(record) }]);
    let block = |number: u32| json!({"ipBlock": {"cidr": format!("10.{}.{}.0/24", number / 256, number % 256)}});
    let path = "/apis/networking.k8s.io/v1/namespaces/d/networkpolicies";
    for name in ["a", "b", "c"] {
        let from: Vec<Value> = (0..6000).map(block).collect();
        let policy = json!({"metadata": {"name": name}, "spec": {"podSelector": {}, "ingress": [{"from": from}]}});
        world.post(path, &policy).await.expect(201);
    }
    let mut lines = Lines::of(world.open(node("n1"), "GET", OF_N1, &[], b"").await);
    let mut next = async || serde_json::from_value::<Batch>(lines.next().await.unwrap()["object"].take()).unwrap();
    let summary = feed::Summary { in_use: true, problem: None };
    assert_eq!(next().await, Batch { changes: vec![feed::Change::Summary(summary)], more: false });

    let mut bound = pod("p");
    bound["spec"]["nodeName"] = json!("n1");
    let uid = world.post("/api/v1/namespaces/d/pods", &bound).await.expect(201)["metadata"]["uid"].take();
    let (first, second) = (next().await, next().await);
    assert_eq!((first.more, second.more), (true, false));
    let policies = ["d/a", "d/b", "d/c"].map(str::to_owned).to_vec();
    let own = feed::Change::Pod(uid.as_str().unwrap().to_owned(), feed::OwnPod { policies, ..Default::default() });
    assert!(second.changes.contains(&own));
}
