//! Pods that name a RuntimeClass.

use objects::runtime_handlers::DEFAULT_HANDLER_PODS;

use super::*;

fn put_class_and_pod(cluster: &Cluster, handler: &str) {
    cluster.put("/apis/node.k8s.io/v1/runtimeclasses/c", json!({"metadata": {"name": "c"}, "handler": handler}));
    let mut spec = server();
    spec["runtimeClassName"] = json!("c");
    cluster.put(POD, pod(spec));
}

async fn stop_sandbox(sim: &Sim) -> runtime::Sandbox {
    let sandbox = sim.list().await.unwrap().sandboxes.remove(0);
    sim.stop_sandbox(&sandbox.id, Duration::ZERO).await.unwrap();
    sandbox
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_with_a_missing_handler_runs_until_it_needs_a_sandbox_under_enforcement() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let has_event = |reason: &str| {
        cluster.all("/events/").iter().any(|it| it["reason"] == reason && it["message"].to_string().contains("runsc"))
    };
    let listed =
        || cluster.get("/api/v1/nodes/n").unwrap_or_default()["metadata"]["annotations"][DEFAULT_HANDLER_PODS].clone();
    put_class_and_pod(&cluster, "runsc");
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    ready(&cluster).await;
    eventually("the warning", async || has_event("RuntimeHandlerIgnored")).await;
    eventually("the node lists the pod", async || listed() == r#"{"u":"runc"}"#).await;
    let before = running(&sim).await;

    agent.stop().await;
    cluster.enforces_handlers.store(true, Ordering::Relaxed);
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    heartbeats(&cluster, 10).await;
    assert_eq!(running(&sim).await, before);

    stop_sandbox(&sim).await;
    eventually("the refusal", async || has_event("FailedCreatePodSandBox") && listed().is_null()).await;
    assert_eq!(running(&sim).await, []);
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_sandbox_keeps_the_handler_without_a_master() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    put_class_and_pod(&cluster, "runc");
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    ready(&cluster).await;
    master.kill().await;
    let first = stop_sandbox(&sim).await;
    let second = eventually("a new sandbox", async || {
        sim.list().await.unwrap().sandboxes.into_iter().find(|sandbox| sandbox.id != first.id)
    })
    .await;
    assert!(first.handler.is_requested && second.handler == first.handler, "{second:?}");
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_sandbox_keeps_the_default_handler_without_its_class_until_enforcement() {
    for is_enforced in [false, true] {
        let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
        let master = Master::start(&cluster).await;
        put_class_and_pod(&cluster, "runsc");
        let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
        ready(&cluster).await;
        cluster.enforces_handlers.store(is_enforced, Ordering::Relaxed);
        heartbeats(&cluster, 10).await;
        agent.stop().await;

        // A reboot, after which the agent learns neither the class nor the cluster level.
        let first = stop_sandbox(&sim).await;
        *cluster.failing_paths.lock().unwrap() = vec!["/apis/node.k8s.io/", "/barque/v1/heartbeat"];
        let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
        let is_refused = || cluster.all("/events/").iter().any(|it| it["reason"] == "FailedCreatePodSandBox");
        eventually("a restart or a refusal", async || {
            is_refused() || running(&sim).await.iter().any(|container| container.sandbox_id != first.id)
        })
        .await;
        assert_eq!(is_refused(), is_enforced);
        agent.stop().await;
    }
}
