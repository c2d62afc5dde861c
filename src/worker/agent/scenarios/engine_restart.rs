//! An agent with real containers behind a proxy of Docker's socket. Stopping the proxy is what a restart of Docker with
//! `live-restore` looks like.

use super::docker::image;
use super::*;
use futures::{FutureExt, StreamExt};
use runtime::LogOptions;
use runtime::docker::{Docker, remove_cluster};
use std::panic::AssertUnwindSafe;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

/// Forwards connections to the engine. Dropping the result closes them all.
fn proxy(socket: &Path) -> JoinSet<()> {
    let host = std::env::var("DOCKER_HOST").unwrap_or_default();
    let engine = host.strip_prefix("unix://").unwrap_or("/var/run/docker.sock").to_owned();
    let _ = std::fs::remove_file(socket);
    let (listener, mut task) = (UnixListener::bind(socket).unwrap(), JoinSet::new());
    task.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut near, _)) = listener.accept().await {
            let mut far = UnixStream::connect(&engine).await.unwrap();
            connections.spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
        }
    });
    task
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_and_followed_logs_outlast_a_restart_of_the_engine() {
    let id = format!("agent-{}", base::random::suffix(8));
    let docker = Docker::new(Scope::new(&*id, "n").unwrap(), None).unwrap();
    testkit::require!(docker.ping().await.is_ok(), "a Docker engine");
    let reference = format!("barque-test/agent:{id}");
    docker.load_image(image(&reference)).await.unwrap();
    let outcome = AssertUnwindSafe(Box::pin(restart(&id, &reference))).catch_unwind().await;
    let removed = remove_cluster(None, &id).await;
    let _ = docker.remove_image(&reference).await;
    if let Err(panic) = outcome {
        std::panic::resume_unwind(panic);
    }
    removed.unwrap();
}

async fn restart(id: &str, image: &str) {
    let (dir, sockets, cluster) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let socket = sockets.path().join("docker.sock");
    let mut engine = proxy(&socket);
    let host = format!("unix://{}", socket.display());
    let docker = Arc::new(Docker::new(Scope::new(id, "n").unwrap(), Some(&host)).unwrap());
    let agent = Agent::start_with(dir.path(), docker.clone(), id, &[master.address]).await;
    let probe =
        json!({"exec": {"command": ["test", "a"]}, "periodSeconds": 1, "timeoutSeconds": 30, "failureThreshold": 1});
    let counter = "i=0; while :; do echo $i; i=$((i+1)); sleep 0.1; done";
    let container = json!({"name": "a", "image": image, "imagePullPolicy": "IfNotPresent",
        "command": ["sh", "-c", counter], "livenessProbe": probe, "readinessProbe": probe});
    cluster.put(POD, pod(json!({"nodeName": "n", "restartPolicy": "Always", "containers": [container]})));
    let before = ready(&cluster).await["status"].take();
    let container = docker.list().await.unwrap().containers.remove(0).id;
    let mut log = docker.logs(&container, LogOptions { follow: true, ..LogOptions::default() }).await.unwrap();
    let mut text = log.next().await.unwrap().unwrap().bytes.to_vec();

    engine.shutdown().await;
    let reason = || {
        let node = cluster.get("/api/v1/nodes/n").unwrap_or_default();
        objects::conditions::field(&node["status"], "Ready", "reason").to_owned()
    };
    // A new pod makes the agent list the containers at once.
    let mut other = pod(json!({"nodeName": "n", "containers": []}));
    other["metadata"] =
        json!({"name": "q", "namespace": "ns", "uid": "v", "deletionTimestamp": "2026-01-01T00:00:00Z"});
    cluster.put("/api/v1/namespaces/ns/pods/q", other);
    eventually("the outage is reported", async || reason() == "ContainerRuntimeUnreachable").await;
    eventually("a probe during the outage", async || {
        cluster.all("/events/").iter().any(|it| it["reason"] == "Unhealthy")
    })
    .await;
    let _engine = proxy(&socket);
    eventually("the node is ready", async || reason() == "KubeletReady").await;
    assert_eq!(cluster.get(POD).unwrap()["status"], before);

    // The log has every line once, up to one that is written after the restart.
    let written = docker.logs(&container, LogOptions::default()).await.unwrap().count().await;
    let lines =
        |text: &[u8]| String::from_utf8_lossy(text).lines().map(|line| line.parse().unwrap()).collect::<Vec<usize>>();
    while lines(&text).len() <= written {
        let next = tokio::time::timeout(testkit::PATIENCE, log.next()).await.unwrap();
        text.extend(next.expect("the log continues").unwrap().bytes);
    }
    assert_eq!(lines(&text), Vec::from_iter(0..=written));
    agent.stop().await;
}
