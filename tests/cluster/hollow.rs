//! `barque hollow` on a real cluster: its nodes run pods, fail, are adopted, and leave.

use std::path::Path;
use std::process::Command;

use client::{Call, Client, PatchKind};
use harness::fixture::Process;
use harness::{Cluster, Shape};
use nix::sys::signal::Signal;
use objects::conditions;
use serde_json::{Value, json};
use testkit::until_async;

const BARQUE: &str = env!("CARGO_BIN_EXE_barque");
const PODS: &str = "/api/v1/namespaces/default/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

fn command(cluster: &Cluster, arguments: &str) -> Command {
    let mut command = Command::new(BARQUE);
    command.arg("hollow").args(arguments.split(' ')).arg("--kubeconfig").arg(cluster.kubeconfig());
    command
}

async fn start(cluster: &Cluster, log: &str, arguments: &str) -> Process {
    let mut process = Process::start(&mut command(cluster, arguments), &cluster.dir().join(log)).expect("the program");
    until_async("the nodes are registered", async || {
        assert!(process.ended().expect("its state").is_none(), "{}", process.log());
        process.log().contains("hollow nodes are ready").then_some(())
    })
    .await;
    process
}

async fn stop(mut process: Process) {
    process.signal(Signal::SIGTERM).expect("it runs");
    let status = until_async("the process exits", async || process.ended().expect("its state")).await;
    assert!(status.success(), "{}", process.log());
}

fn refusal(cluster: &Cluster, arguments: &str) -> String {
    let output = command(cluster, arguments).output().expect("the program");
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

async fn items(client: &Client, path: &str) -> Vec<Value> {
    client.list(path).await.expect("a list")["items"].as_array().cloned().unwrap_or_default()
}

/// Waits until `count` pods of the Deployment are ready, all on nodes with this prefix.
async fn ready_pods(client: &Client, count: usize, prefix: &str) -> Vec<Value> {
    until_async(&format!("{count} pods are ready on {prefix:?}"), async || {
        let mut pods = items(client, &format!("{PODS}?labelSelector=app%3Dweb")).await;
        pods.retain(|pod| conditions::is_true(&pod["status"], "Ready"));
        (pods.len() == count && pods.iter().all(|pod| node_of(pod).starts_with(prefix))).then_some(pods)
    })
    .await
}

fn node_of(pod: &Value) -> &str {
    pod["spec"]["nodeName"].as_str().unwrap_or_default()
}

fn deployment(replicas: u32) -> Value {
    let container = json!({
        "name": "web", "image": "web:1", "readinessProbe": {"httpGet": {"port": 80}},
        "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
    });
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {
                "containers": [container],
                "volumes": [{"name": "scratch", "emptyDir": {}}],
                "tolerations": [{"key": "barque.io/hollow", "operator": "Exists"}],
            },
        }},
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hollow_nodes_run_pods_are_adopted_after_a_crash_and_deregister_on_stop() {
    let cluster = Cluster::for_failover(Path::new(BARQUE), Shape { masters: 3, nodes: 0, runtime: "sim" }).unwrap();
    let client = cluster.masters_client().unwrap();
    let too_many = refusal(&cluster, "--nodes 600");
    assert!(too_many.contains("podRange"), "{too_many}");

    let lasting = start(&cluster, "lasting.log", "--nodes 24 --prefix lasting --cpu 4 --label rack=a").await;
    let mut failing = start(&cluster, "failing.log", "--nodes 6 --prefix failing --cpu 4").await;
    let node = client.get("/api/v1/nodes/lasting-4").await.unwrap();
    let labels = &node["metadata"]["labels"];
    assert_eq!([&labels["barque.io/hollow"], &labels["topology.kubernetes.io/zone"]], ["lasting", "zone-1"]);
    assert_eq!([&labels["rack"], &node["status"]["allocatable"]["cpu"]], ["a", "4"]);
    assert!(!node["status"]["addresses"].to_string().contains("InternalIP"), "{node}");
    until_async("only the taint of hollow nodes is left", async || {
        let taints = json!([{"key": "barque.io/hollow", "effect": "NoSchedule"}]);
        items(&client, "/api/v1/nodes").await.iter().all(|node| node["spec"]["taints"] == taints).then_some(())
    })
    .await;

    client.create(DEPLOYMENTS, &deployment(60)).await.unwrap();
    let pods = ready_pods(&client, 60, "").await;
    assert!(pods.iter().any(|pod| node_of(pod).starts_with("failing")));
    let log = Call::get(format!("{PODS}/{}/log", pods[0]["metadata"]["name"].as_str().unwrap()));
    let no_logs = client.json(log).await.unwrap_err().to_string();
    assert!(no_logs.contains("is a hollow node"), "{no_logs}");

    failing.kill().unwrap();
    ready_pods(&client, 60, "lasting").await;
    // The adopted nodes finish the deletion of their evicted pods.
    let adopting = start(&cluster, "adopting.log", "--nodes 6 --prefix failing --no-taint").await;
    let adopted = client.get("/api/v1/nodes/failing-0").await.unwrap();
    assert!(!adopted["spec"]["taints"].to_string().contains("barque.io/hollow"), "{adopted}");
    client.patch(&format!("{DEPLOYMENTS}/web"), PatchKind::Merge, &json!({"spec": {"replicas": 10}})).await.unwrap();
    until_async("all other pods are gone", async || (items(&client, PODS).await.len() == 10).then_some(())).await;

    stop(adopting).await;
    assert_eq!(items(&client, "/api/v1/nodes").await.len(), 24);
    stop(lasting).await;
    assert_eq!(items(&client, "/api/v1/nodes").await.len(), 0);

    let real = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "hollow-1"}});
    client.create("/api/v1/nodes", &real).await.unwrap();
    let taken = refusal(&cluster, "--nodes 2");
    assert!(taken.contains("hollow-1 exists and is not a hollow node"), "{taken}");
    assert_eq!(items(&client, "/api/v1/nodes").await.len(), 1);
}
