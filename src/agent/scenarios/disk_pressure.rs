//! Tests of an agent whose disk is full. They mount a small one, which needs root.

use super::*;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_that_fills_the_disk_is_evicted_and_the_agent_goes_on() {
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

    // Something else fills the disk. New pods wait with a message in their status, and the highest revision seen is
    // still saved.
    let stranger = dir.path().join("stranger");
    fill(&stranger);
    pressure("True").await;
    let mut other = pod(server());
    (other["metadata"]["name"], other["metadata"]["uid"]) = (json!("q"), json!("v"));
    let newest = cluster.put("/api/v1/namespaces/ns/pods/q", other)["metadata"]["resourceVersion"].clone();
    let newest: u64 = newest.as_str().unwrap().parse().unwrap();
    eventually("the new pod says why it does not start", async || {
        cluster.get("/api/v1/namespaces/ns/pods/q")?["status"].to_string().contains("No space left").then_some(())
    })
    .await;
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
    eventually("both run", async || (running(&sim).await.len() == 2).then_some(())).await;

    // A pod fills the disk: it is evicted, and the others stay.
    fill(&dir.path().join("pods/u/volumes/t/file"));
    let evicted = eventually("the pod is evicted", async || {
        let status = cluster.get(POD)?["status"].clone();
        (status["phase"] == "Failed").then_some(status)
    })
    .await;
    assert_eq!(evicted["reason"], "Evicted", "{evicted:#}");
    eventually("its volumes are gone", async || (!dir.path().join("pods/u/volumes").exists()).then_some(())).await;
    pressure("False").await;
    let left = running(&sim).await;
    assert!(left.len() == 1 && left[0].pod.name == "q", "{left:?}");
    agent.stop().await;
}
