//! What the scheduler and the controllers do for a replicated volume, and how long that takes in virtual time.

use objects::Key;
use objects::lifecycle::DeleteOptions;
use placement::claims::{REPLICAS, replicas};
use replica_model::Phase;
use replica_model::api::Promotion;
use serde_json::{Value, json};

use super::cluster::{Cluster, node_key};
use super::machine::Power;
use super::world::NODES;

pub const CLAIMS: &str = "persistentvolumeclaims";

fn claim_key() -> Key {
    Key::new(CLAIMS, "default", "data")
}

impl Cluster {
    /// Creates a claim, and a workload with one pod that uses it.
    async fn deploy(&self, kind: &str, class: &str, size: &str, mode: &str) {
        let spec =
            json!({"storageClassName": class, "accessModes": [mode], "resources": {"requests": {"storage": size}}});
        let claim =
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec});
        self.api().create(&claim_key(), claim).await.unwrap();
        let pod = json!({"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "db", "image": "db"}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}});
        let workload = json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "db"},
            "spec": {"selector": {"matchLabels": {"app": "db"}}, "template": pod}});
        let resource = format!("{}s.apps", kind.to_lowercase());
        self.api().create(&Key::new(resource.as_str(), "default", "db"), workload).await.unwrap();
    }

    pub async fn with_workload(kind: &str) -> (Self, [usize; 2]) {
        let mut cluster = Self::start(3).await;
        cluster.deploy(kind, "replicated", "1Gi", "ReadWriteOnce").await;
        let nodes = cluster.await_sync().await;
        (cluster, nodes)
    }

    /// Returns the primary and the secondary.
    pub async fn await_sync(&mut self) -> [usize; 2] {
        self.until("two copies", |it| {
            it.record().is_some_and(|it| it.has_current_secondary()) && it.says(CLAIMS, "InSync")
        })
        .await;
        self.pass(5).await;
        let record = self.record().unwrap();
        [record.primary, record.secondary].map(|replica| NODES.iter().position(|it| *it == replica.node).unwrap())
    }

    /// The seconds until a node has had new writes acknowledged. One may have been on its way.
    pub async fn await_writes(&mut self, node: usize) -> f64 {
        let known = self.writers.len();
        self.until("writes", |it| it.writers[known..].ends_with(&[node, node])).await
    }

    async fn delete_pods(&self) {
        for pod in self.list("pods") {
            self.api().delete(&pod.key, DeleteOptions::default()).await.unwrap();
        }
    }

    pub async fn request(&self, count: &str) {
        self.api()
            .patch(&claim_key(), None, |it| it["metadata"]["annotations"][REPLICAS] = json!(count))
            .await
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn pods_follow_their_volume_after_each_death_of_its_primary() {
    for (kind, target) in [("Deployment", 15.0), ("StatefulSet", 60.0)] {
        let (mut cluster, _) = Cluster::with_workload(kind).await;
        // At each second between two renewals of the lease.
        for offset in 0..4 {
            let [primary, secondary] = cluster.await_sync().await;
            cluster.pass(offset).await;
            cluster.machines[primary].lose_power();
            let seconds = cluster.await_writes(secondary).await;
            println!("a {kind} writes again after {seconds} s");
            assert!(seconds <= target);
            cluster.machines[primary].power = Power::On;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lost_secondary_pauses_writes_and_is_rebuilt_on_the_third_node() {
    let (mut cluster, [primary, secondary]) = Cluster::with_workload("Deployment").await;
    cluster.machines[secondary].lose_power();
    let seconds = cluster.await_writes(primary).await;
    println!("writes pause for {seconds} s");
    assert!((5.0..=10.0).contains(&seconds));
    cluster.pass(580).await;
    assert!(cluster.says(CLAIMS, &format!("Node {} is down", NODES[secondary])));
    let spare = 3 - primary - secondary;
    assert_eq!(cluster.await_sync().await, [primary, spare]);
    cluster.machines[secondary].power = Power::On;
    cluster.until("the stale copy to be deleted", |it| !it.machines[secondary].files.has_data).await;
    cluster.machines[primary].lose_power();
    cluster.await_writes(spare).await;
}

#[tokio::test(start_paused = true)]
async fn pods_wait_for_the_current_copy_until_a_loss_is_accepted() {
    let (mut cluster, [primary, secondary]) = Cluster::with_workload("Deployment").await;
    cluster.machines[secondary].lose_power();
    cluster.await_writes(primary).await;
    cluster.pass(60).await;
    cluster.machines[primary].lose_power();
    cluster.machines[secondary].power = Power::On;
    cluster.pass(700).await;
    assert!(!cluster.writers.contains(&secondary));
    assert!(cluster.list("pods").iter().all(|pod| pod.meta().deleting || pod.meta().field("spec.nodeName").is_empty()));
    assert!(cluster.says(CLAIMS, "may lack the writes since") && cluster.says("pods", "barque volume promote data"));

    let volume = cluster.list("persistentvolumes").remove(0).key.clone();
    let forged = |it: &mut Value| it["metadata"]["annotations"][replicas::REPLICATION] = json!("{}");
    assert_eq!(cluster.api().patch(&volume, None, forged).await.unwrap_err().code, 403);
    let (node, based_on) = (NODES[secondary].to_owned(), cluster.record().unwrap().version);
    let promotion = Promotion { volume: volume.name.to_string(), node, based_on };
    for refusal in [None, Some(409)] {
        let (origin, deadline) = (state::Origin::Client("admin".into()), tokio::time::Instant::now() + store::DEADLINE);
        let result = registry::volume_replicas::promote(&cluster.registry.store, 0, origin, &promotion, deadline).await;
        assert_eq!(result.err().map(|status| status.code), refusal);
    }
    cluster.await_writes(secondary).await;
}

#[tokio::test(start_paused = true)]
async fn primary_stays_for_a_restart_and_leaves_for_a_drain_or_a_crash() {
    for kind in ["Deployment", "StatefulSet"] {
        let (mut cluster, [first, second]) = Cluster::with_workload(kind).await;
        let before = cluster.record();
        cluster.delete_pods().await;
        cluster.pass(10).await;
        cluster.api().patch(&node_key(first), None, |node| node["spec"]["unschedulable"] = json!(true)).await.unwrap();
        cluster.pass(10).await;
        cluster.stays_mounted = true;
        cluster.delete_pods().await;
        cluster.pass(30).await;
        assert_eq!(cluster.record(), before);
        cluster.stays_mounted = false;
        assert!(cluster.await_writes(second).await < 10.0);
        assert!(!cluster.record().unwrap().needs_full_sync);
        assert_eq!(cluster.await_sync().await, [second, first]);

        // It is back before its node is NotReady.
        cluster.api().patch(&node_key(first), None, |node| node["spec"]["unschedulable"] = json!(false)).await.unwrap();
        cluster.machines[second].lose_power();
        cluster.machines[second].power = Power::On;
        cluster.await_writes(first).await;
    }
}

#[tokio::test(start_paused = true)]
async fn local_volume_is_converted_and_back() {
    let mut cluster = Cluster::start(3).await;
    cluster.deploy("StatefulSet", "local", "1Gi", "ReadWriteOnce").await;
    cluster.request("three").await;
    cluster
        .until("the refusal", |it| it.says("events", "is three: set it to 1 or 2") && it.says("pods", "Running"))
        .await;
    for _ in 0..2 {
        let pod = |cluster: &Cluster| cluster.list("pods")[0].meta().uid.clone();
        let before = pod(&cluster);
        cluster.request("2").await;
        let ([_, secondary], restarted) = (cluster.await_sync().await, pod(&cluster));
        assert!(before != restarted && cluster.says("pods", placement::failover::REQUESTED));
        cluster.request("1").await;
        cluster.until("the copy to be deleted", |it| !it.machines[secondary].files.has_data).await;
        assert_eq!((cluster.record().unwrap().phase, pod(&cluster)), (Phase::Retired, restarted));
        cluster.until("the condition to go", |it| !it.says(CLAIMS, r#""Replicated""#)).await;
        cluster.until("the lease to go", |it| !it.says("pods", &format!("\"{}", placement::failover::REQUESTED))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn claim_says_why_it_cannot_be_replicated() {
    for (with_drbd, size, mode, expected) in [
        (0, "1Gi", "ReadWriteOnce", "it is created once a node has DRBD"),
        (1, "1Gi", "ReadWriteOnce", "needs two schedulable nodes with DRBD and 1Gi for volumes, but found 1"),
        (3, "11Gi", "ReadWriteOnce", "and 11Gi for volumes, but found 0"),
        (3, "1Gi", "ReadWriteMany", "use ReadWriteOnce"),
    ] {
        let mut cluster = Cluster::start(with_drbd).await;
        cluster.deploy("Deployment", "replicated", size, mode).await;
        let is_told =
            |event: Value| event["involvedObject"]["name"] == "data" && event["message"].to_string().contains(expected);
        cluster.until(expected, |it| it.list("events").iter().any(|event| is_told(event.to_value().unwrap()))).await;
        assert!(cluster.list("persistentvolumes").is_empty());
    }
}
