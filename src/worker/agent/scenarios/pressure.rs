//! Tests of an agent whose disk is full, or whose node runs out of memory.

use super::*;
use objects::conditions;
use std::path::PathBuf;
use volumes::mounts::tmpfs;

/// A small disk, unmounted when it is dropped.
struct SmallDisk(PathBuf);

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = tmpfs::unmount(&self.0);
    }
}

/// Writes until nothing more fits, as the program in the pod would.
fn fill(file: &Path) {
    let mut file = std::fs::File::create(file).unwrap();
    while std::io::Write::write_all(&mut file, &[1; 4096]).is_ok() {}
}

/// Creates a pod whose uid is its name.
fn put(cluster: &Cluster, name: &str, spec: Value) -> Value {
    let mut made = pod(spec);
    (made["metadata"]["name"], made["metadata"]["uid"]) = (json!(name), json!(name));
    cluster.put(&format!("/api/v1/namespaces/ns/pods/{name}"), made)
}

/// Waits until a pod has failed, and returns its status.
async fn failed(cluster: &Cluster, name: &str) -> Value {
    eventually(&format!("{name} has failed"), async || {
        let status = cluster.get(&format!("/api/v1/namespaces/ns/pods/{name}"))?["status"].clone();
        (status["phase"] == "Failed").then_some(status)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_oom_kill_evicts_the_pod_and_limit_oom_kill_restarts_it() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let mut changes = cluster.changes();
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let mut limited = server();
    limited["containers"][0]["resources"] = json!({"limits": {"memory": "64Mi"}});
    put(&cluster, "limited", limited);
    put(&cluster, "hog", server());
    for container in eventually("both run", async || Some(running(&sim).await).filter(|it| it.len() == 2)).await {
        sim.end(&container.id, 137, true).unwrap();
    }
    let evicted = failed(&cluster, "hog").await;
    assert_eq!(evicted["reason"], "Evicted", "{evicted:#}");
    assert_eq!(evicted["containerStatuses"][0]["state"]["terminated"]["reason"], "OOMKilled");
    let again = eventually("the other one restarts", async || running(&sim).await.pop()).await;
    assert_eq!((again.pod.name.as_str(), again.attempt), ("limited", 1));
    let mut written = String::new();
    testkit::until_async("the node has reported memory pressure", async || {
        written.extend(std::iter::from_fn(|| changes.try_recv().ok()).map(|(_, change)| change.to_string()));
        written.contains("KubeletHasInsufficientMemory")
    })
    .await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_that_fills_the_disk_is_evicted_and_the_agent_keeps_running() {
    testkit::require!(testkit::precondition::is_root(), "root");
    let dir = tempfile::tempdir().unwrap();
    tmpfs::mount_at(dir.path(), "size=3m").unwrap();
    let _disk = SmallDisk(dir.path().to_owned());
    let (sim, cluster) = (sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let pressure = async |status: &str| {
        eventually(&format!("disk pressure is {status}"), async || {
            let node = cluster.get("/api/v1/nodes/n")?;
            let conditions = node["status"]["conditions"].as_array()?;
            conditions.iter().any(|it| it["type"] == "DiskPressure" && it["status"] == status).then_some(())
        })
        .await;
    };
    let seen = || -> Value {
        let bytes = std::fs::read(dir.path().join("seen.json")).unwrap();
        serde_json::from_slice::<Value>(&bytes).unwrap()["revision"].clone()
    };
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let mut spec = server();
    spec["volumes"] = json!([{"name": "t", "emptyDir": {}}]);
    cluster.put(POD, pod(spec));
    ready(&cluster).await;
    pressure("False").await;

    // Something else fills the disk. New pods are rejected, and the highest revision seen is still saved.
    let stranger = dir.path().join("stranger");
    fill(&stranger);
    pressure("True").await;
    let newest = put(&cluster, "late", server())["metadata"]["resourceVersion"].clone();
    let newest: u64 = newest.as_str().unwrap().parse().unwrap();
    let rejected = failed(&cluster, "late").await;
    assert_eq!(rejected["message"], "Pod was rejected: The node had condition: [DiskPressure].");
    eventually("the revision is kept", async || (seen().as_u64()? >= newest).then_some(())).await;
    agent.stop().await;
    let mut changes = cluster.changes();
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    heartbeats(&cluster, 20).await;
    pressure("True").await;
    let written: Vec<_> = std::iter::from_fn(|| changes.try_recv().ok()).collect();
    assert!(!written.iter().any(|(_, change)| change.to_string().contains("NoDiskPressure")), "{written:?}");
    assert_eq!(
        running(&sim).await.len(),
        1,
        "the restarted agent adopts the pod, and evicts none for a file that is not a pod's"
    );
    std::fs::remove_file(&stranger).unwrap();
    pressure("False").await;
    put(&cluster, "q", server());
    eventually("both run", async || (running(&sim).await.len() == 2).then_some(())).await;

    // A pod fills the disk: it is evicted, and the others stay.
    fill(&dir.path().join("pods/u/volumes/t/file"));
    let evicted = failed(&cluster, "p").await;
    assert_eq!(evicted["reason"], "Evicted", "{evicted:#}");
    assert_eq!(conditions::field(&evicted, "DisruptionTarget", "reason"), "TerminationByKubelet");
    eventually("its containers are gone", async || sim.list_pod("u").await.unwrap().containers.is_empty()).await;
    eventually("its volumes are gone", async || (!dir.path().join("pods/u/volumes").exists()).then_some(())).await;
    pressure("False").await;
    let left = running(&sim).await;
    assert!(left.len() == 1 && left[0].pod.name == "q", "{left:?}");
    agent.stop().await;
}
