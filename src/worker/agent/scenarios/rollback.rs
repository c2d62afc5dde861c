//! Tests of a cluster whose masters all go back to a snapshot of their disks.

use super::masters::serves;
use super::*;

const NODE: &str = "/api/v1/nodes/n";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n";

fn condition(cluster: &Cluster, name: &str) -> Option<String> {
    let node = cluster.get(NODE)?;
    let found = node["status"]["conditions"].as_array()?.iter().find(|it| it["type"] == name)?;
    found["message"].as_str().map(str::to_owned)
}

fn revision(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

/// Waits until the agent has saved a write to its Lease that is newer than `after`.
async fn marker_is_saved(dir: &Path, after: u64) {
    eventually("the marker is saved", async || {
        let seen: Value = serde_json::from_slice(&std::fs::read(dir.join("seen.json")).ok()?).ok()?;
        (seen["marker"]["revision"].as_u64()? > after).then_some(())
    })
    .await;
}

/// Rolls a cluster back to before its pod `young`. It takes `writes` other writes before the agent reaches it again.
async fn rolls_back(writes: usize, restarts: bool) {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let address = master.address;
    let mut agent = Agent::start(dir.path(), &sim, &[address]).await;
    cluster.put(POD, pod(server()));
    ready(&cluster).await;
    eventually("the lease", async || cluster.get(LEASE)).await;
    let restored = cluster.snapshot();
    restored.change(POD, |pod| pod["status"] = json!({"phase": "Pending"}));
    let filler = || json!({"metadata": {"name": "filler"}});
    let lost = (0..200).map(|_| revision(&cluster.put("/api/v1/namespaces/ns/configmaps/filler", filler()))).max();
    serves(&cluster, "young").await;
    marker_is_saved(dir.path(), lost.unwrap()).await;
    let before = running(&sim).await;
    master.kill().await;

    // An agent that resumes its watch never sees this pod.
    let mut missed = pod(server());
    (missed["metadata"]["name"], missed["metadata"]["uid"]) = (json!("missed"), json!("missed"));
    restored.put("/api/v1/namespaces/ns/pods/missed", missed);
    for _ in 0..writes {
        restored.put("/api/v1/namespaces/ns/configmaps/filler", filler());
    }
    if restarts {
        agent.stop().await;
        agent = Agent::start(dir.path(), &sim, &[address]).await;
    }
    let _master = Master::start_at(&restored, address).await;
    eventually("the missed pod starts", async || (running(&sim).await.len() == 3).then_some(())).await;
    ready(&restored).await;
    let message = eventually("the rollback is reported", async || condition(&restored, "ClusterWentBack")).await;
    assert!(message.contains("rolled back") && message.contains("barque.io/rollback-acknowledged"), "{message}");
    let unknown = eventually("the forgotten pod is reported", async || condition(&restored, "UnknownPods")).await;
    assert!(unknown.contains("ns/young"), "{unknown}");

    // Neither is forgotten in a restart, and no container was stopped.
    agent.stop().await;
    let agent = Agent::start(dir.path(), &sim, &[address]).await;
    serves(&restored, "later").await;
    let after = running(&sim).await;
    assert!(before.iter().all(|old| after.iter().any(|it| it.id == old.id)), "{before:?} {after:?}");
    assert!(condition(&restored, "ClusterWentBack").is_some());

    let stop = unknown.rsplit('=').next().unwrap().to_owned();
    restored.change(NODE, |node| {
        node["metadata"]["annotations"] =
            json!({"barque.io/rollback-acknowledged": stop, "barque.io/stop-unknown-pods": stop});
    });
    eventually("both conditions end, and the forgotten pod stops", async || {
        let are_gone = ["ClusterWentBack", "UnknownPods"].iter().all(|name| condition(&restored, name).is_none());
        (are_gone && running(&sim).await.len() == 3).then_some(())
    })
    .await;

    // The acknowledgement outlives the Node.
    restored.remove(NODE).unwrap();
    eventually("the node is registered again", async || condition(&restored, "Ready")).await;
    assert_eq!(condition(&restored, "ClusterWentBack"), None);
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_follows_a_rolled_back_cluster() {
    tokio::join!(Box::pin(rolls_back(0, false)), Box::pin(rolls_back(0, true)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_is_detected_after_the_cluster_has_passed_its_former_revision() {
    tokio::join!(Box::pin(rolls_back(500, false)), Box::pin(rolls_back(500, true)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_lease_changed_or_deleted_by_others_is_not_taken_for_a_rollback() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    eventually("the lease", async || cluster.get(LEASE)).await;
    cluster.change(LEASE, |lease| lease["metadata"]["labels"] = json!({"a": "b"}));
    let changed = revision(&cluster.put("/api/v1/namespaces/ns/configmaps/c", json!({"metadata": {"name": "c"}})));
    serves(&cluster, "first").await;
    marker_is_saved(dir.path(), changed).await;
    let deleted = revision(&cluster.remove(LEASE).unwrap());
    serves(&cluster, "second").await;
    marker_is_saved(dir.path(), deleted).await;
    agent.stop().await;
    let seen = std::fs::read_to_string(dir.path().join("seen.json")).unwrap();
    assert!(!seen.contains("rollback"), "{seen}");
}
