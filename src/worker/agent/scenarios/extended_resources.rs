//! Tests of resources that an administrator adds to the capacity of a Node.

use super::*;

const NODE: &str = "/api/v1/nodes/n";
const LICENSE: &str = "example.com/license";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extended_resource_follows_the_capacity_and_limits_admission() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let allocatable = || cluster.get(NODE)?["status"].get("allocatable").cloned();
    eventually("the node has a status", async || allocatable()).await;
    for amount in ["4", "1"] {
        cluster.change(NODE, |node| node["status"]["capacity"][LICENSE] = json!(amount));
        eventually("it is allocatable", async || allocatable().filter(|all| all[LICENSE] == amount)).await;
    }

    let mut spec = server();
    spec["containers"][0]["resources"] = json!({"requests": {LICENSE: "1"}});
    cluster.put(POD, pod(spec.clone()));
    ready(&cluster).await;
    let (path, mut second) = ("/api/v1/namespaces/ns/pods/second", pod(spec));
    second["metadata"]["name"] = json!("second");
    second["metadata"]["uid"] = json!("second");
    cluster.put(path, second);
    let is_rejected = |pod: &Value| pod["status"]["reason"] == format!("OutOf{LICENSE}");
    eventually("the second pod is rejected", async || cluster.get(path).filter(is_rejected)).await;

    cluster.change(NODE, |node| drop(node["status"]["capacity"].as_object_mut().unwrap().remove(LICENSE)));
    eventually("it is removed", async || allocatable().filter(|all| all.get(LICENSE).is_none())).await;
    agent.stop().await;
}
