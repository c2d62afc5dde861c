//! Planned shutdowns of the machine.

use super::fake_cluster::{Cluster, Master};
use super::{Agent, eventually, running, server, sim};
use crate::MachineStop;
use objects::conditions::{field, is_true};
use runtime::sim::Sim;
use serde_json::{Value, json};

fn path(name: &str) -> String {
    format!("/api/v1/namespaces/ns/pods/{name}")
}

fn status(cluster: &Cluster, name: &str) -> Value {
    cluster.get(&path(name)).unwrap_or_default()["status"].clone()
}

fn ready_reason(cluster: &Cluster) -> String {
    field(&cluster.get("/api/v1/nodes/n").unwrap_or_default()["status"], "Ready", "reason").to_owned()
}

/// Adds a scheduled pod with a controller of this kind, which runs a script.
fn add(cluster: &Cluster, name: &str, kind: &str, priority: i32, script: &str) {
    let mut spec = server();
    (spec["priority"], spec["terminationGracePeriodSeconds"]) = (json!(priority), json!(600));
    spec["containers"][0]["command"] = json!(["sh", "-c", script]);
    let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": "o", "uid": "o", "controller": true});
    let metadata = json!({"name": name, "namespace": "ns", "uid": name, "ownerReferences": [owner]});
    let status = json!({"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "True"}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status});
    cluster.put(&path(name), pod);
}

async fn running_pods(sim: &Sim) -> Vec<String> {
    let mut names: Vec<String> = running(sim).await.into_iter().map(|container| container.pod.name).collect();
    names.sort();
    names
}

async fn ended(agent: Agent) {
    tokio::time::timeout(testkit::PATIENCE, agent.task).await.unwrap().unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reboot_stops_ordinary_pods_before_critical_ones_and_starts_no_new_pod() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    add(&cluster, "web", "ReplicaSet", 0, "trap 'exit 0' TERM; serve");
    add(&cluster, "slow", "StatefulSet", 0, "trap '' TERM; serve");
    add(&cluster, "driver", "DaemonSet", 2_000_001_000, "serve");
    let all_ready = async || ["web", "slow", "driver"].iter().all(|name| is_true(&status(&cluster, name), "Ready"));
    eventually("all are ready", all_ready).await;

    agent.machine_stop.send_replace(Some(MachineStop::Reboot));
    eventually("the first pod has failed", async || status(&cluster, "web")["phase"] == "Failed").await;
    assert_eq!(ready_reason(&cluster), "NodeRebooting");
    let web = status(&cluster, "web");
    assert_eq!(
        (&web["reason"], field(&web, "DisruptionTarget", "reason")),
        (&json!("Terminated"), "TerminationByKubelet")
    );
    add(&cluster, "waiting", "DaemonSet", 0, "serve");
    add(&cluster, "late", "ReplicaSet", 0, "serve");
    eventually("a new pod is rejected", async || status(&cluster, "late")["reason"] == "NodeShutdown").await;
    eventually("the slow pod has left its Services", async || !is_true(&status(&cluster, "slow"), "Ready")).await;
    assert_eq!(status(&cluster, "slow")["phase"], "Running", "its replacement must not start yet");
    assert_eq!(running_pods(&sim).await, ["driver", "slow"]);

    let slow = running(&sim).await.into_iter().find(|container| container.pod.name == "slow").unwrap();
    sim.end(&slow.id, 0, false).unwrap();
    ended(agent).await;
    assert!(running_pods(&sim).await.is_empty());
    let phases = ["slow", "driver", "waiting"].map(|name| status(&cluster, name)["phase"].clone());
    assert_eq!(phases, ["Failed", "Running", "Pending"]);
    assert!(status(&cluster, "driver")["containerStatuses"][0]["state"]["terminated"].is_object());

    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    eventually("the announcement is withdrawn", async || ready_reason(&cluster) == "KubeletReady").await;
    eventually("the pods that were kept run", async || running_pods(&sim).await == ["driver", "waiting"]).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_without_a_master_stops_pods_and_restarts_unreported_ones() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let address = master.address;
    let agent = Agent::start(dir.path(), &sim, &[address]).await;
    add(&cluster, "web", "ReplicaSet", 0, "serve");
    eventually("it is ready", async || is_true(&status(&cluster, "web"), "Ready")).await;
    master.kill().await;
    agent.machine_stop.send_replace(Some(MachineStop::PowerOff));
    eventually("it is stopped", async || running_pods(&sim).await.is_empty()).await;
    agent.stop().await;

    let _master = Master::start_at(&cluster, address).await;
    let agent = Agent::start(dir.path(), &sim, &[address]).await;
    eventually("it runs again", async || running_pods(&sim).await == ["web"]).await;
    agent.stop().await;
}
