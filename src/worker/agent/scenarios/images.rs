//! Who may use the images of a node, and when they are pulled.

use super::*;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use runtime::sim::PullReply;
use tokio::sync::mpsc;

const PRIVATE: &str = "was pulled with credentials";

fn has_event(cluster: &Cluster, words: &str) -> bool {
    cluster.all("/events/").iter().any(|it| it["message"].to_string().contains(words))
}

/// Asserts that there is an event with these words before any container runs.
async fn assert_refused(cluster: &Cluster, sim: &Sim, words: &str) {
    eventually("a refusal or a start", async || has_event(cluster, words) || !running(sim).await.is_empty()).await;
    let started = running(sim).await;
    assert!(started.is_empty(), "{started:?}");
}

async fn next_pull(pulls: &mut mpsc::Receiver<PullReply>) -> PullReply {
    tokio::time::timeout(Duration::from_secs(60), pulls.recv()).await.expect("a pull").unwrap()
}

/// Adds a pod that pulls `web:1` with credentials.
fn put_pod_with_credentials(cluster: &Cluster) {
    let logins = STANDARD.encode(json!({"docker.io": {"username": "u", "password": "p"}}).to_string());
    let secret = json!({"metadata": {"name": "login"}, "data": {".dockercfg": logins}});
    cluster.put("/api/v1/namespaces/ns/secrets/login", secret);
    let mut spec = server();
    spec["imagePullSecrets"] = json!([{"name": "login"}]);
    spec["containers"][0]["imagePullPolicy"] = json!("Always");
    cluster.put(POD, pod(spec));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn image_of_an_interrupted_pull_with_credentials_stays_private() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let mut spec = server();
    spec["containers"][0]["imagePullPolicy"] = json!("Never");
    let reference = spec["containers"][0]["image"].as_str().unwrap().to_owned();
    let pulls = dir.path().join("pulls.json");
    std::fs::write(&pulls, json!([{"reference": reference}]).to_string()).unwrap();
    sim.pull_image(runtime::PullSpec { reference, credentials: None }, None).await.unwrap();
    cluster.put(POD, pod(spec));

    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    assert_refused(&cluster, &sim, PRIVATE).await;
    assert_eq!(std::fs::read_to_string(pulls).unwrap(), "[]");
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tag_that_moves_to_a_private_image_before_the_start_is_refused() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    std::fs::write(dir.path().join("pulls.json"), json!([{"reference": "other:1"}]).to_string()).unwrap();
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let mut spec = server();
    spec["containers"][0]["imagePullPolicy"] = json!("Never");
    spec["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "late"}}]);
    cluster.put(POD, pod(spec));
    eventually("the start waits for its ConfigMap", async || {
        let pod = cluster.get(POD).unwrap();
        pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] == "CreateContainerConfigError"
    })
    .await;
    sim.tag("other:1", "web:1");
    assert_refused(&cluster, &sim, PRIVATE).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pull_with_credentials_is_on_disk_from_before_its_start_until_its_end() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let saved = || serde_json::from_slice::<Value>(&std::fs::read(dir.path().join("pulls.json")).unwrap()).unwrap();
    let before = sim.image_present("web:1").await.unwrap().unwrap().id;
    let mut pulls = sim.intercept_pulls();
    put_pod_with_credentials(&cluster);
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let reply = next_pull(&mut pulls).await;
    assert_eq!(saved(), json!([{"reference": "web:1", "before": before}]));
    reply.send((None, Ok(()))).unwrap();
    ready(&cluster).await;
    assert_eq!(saved(), json!([]));
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pull_with_credentials_is_refused_if_it_cannot_be_saved() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    std::fs::create_dir(dir.path().join("pulls.json")).unwrap();
    put_pod_with_credentials(&cluster);
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    assert_refused(&cluster, &sim, "failed to save the list of running image pulls").await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn image_of_a_failed_pull_with_credentials_stays_private_unless_the_pull_received_nothing() {
    for has_progress in [true, false] {
        let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
        let master = Master::start(&cluster).await;
        let mut pulls = sim.intercept_pulls();
        put_pod_with_credentials(&cluster);
        let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
        let reply = next_pull(&mut pulls).await;
        sim.tag("other:1", "web:1");
        let error = runtime::Error::ImagePull { reference: "web:1".into(), reason: "no progress".into() };
        reply.send((has_progress.then(runtime::PullProgress::default), Err(error))).unwrap();
        eventually("the failure", async || has_event(&cluster, "no progress")).await;

        let mut stranger = pod(server());
        stranger["metadata"] = json!({"name": "q", "namespace": "ns", "uid": "q"});
        stranger["spec"]["containers"][0]["imagePullPolicy"] = json!("Never");
        cluster.put("/api/v1/namespaces/ns/pods/q", stranger);
        eventually("a refusal or a start", async || has_event(&cluster, PRIVATE) || !running(&sim).await.is_empty())
            .await;
        assert_eq!(has_event(&cluster, PRIVATE), has_progress);
        drop(pulls);
        agent.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pulls_of_one_tag_do_not_overlap() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let mut pulls = sim.intercept_pulls();
    put_pod_with_credentials(&cluster);
    let mut stranger = pod(server());
    stranger["metadata"] = json!({"name": "q", "namespace": "ns", "uid": "q"});
    stranger["spec"]["containers"][0]["imagePullPolicy"] = json!("Always");
    cluster.put("/api/v1/namespaces/ns/pods/q", stranger);
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let first = next_pull(&mut pulls).await;
    assert!(tokio::time::timeout(Duration::from_millis(500), pulls.recv()).await.is_err(), "a concurrent pull");
    first.send((None, Ok(()))).unwrap();
    next_pull(&mut pulls).await.send((None, Ok(()))).unwrap();
    drop(pulls);
    ready(&cluster).await;
    agent.stop().await;
}

/// Fails a pull while the pod lacks the object at `path`, and another one once it has it. That must count as the first failure.
async fn assert_pull_backoff_is_reset_by(mut pod: Value, path: &str, object: Value) {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let mut pulls = sim.intercept_pulls();
    let failure = |reason: &str| runtime::Error::ImagePull { reference: "web:1".into(), reason: reason.into() };
    cluster.enforces_handlers.store(true, Ordering::Relaxed);
    pod["spec"]["containers"][0]["imagePullPolicy"] = json!("Always");
    cluster.put(POD, pod);
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    next_pull(&mut pulls).await.send((None, Err(failure("early failure")))).unwrap();
    let is_blocked = |event: &Value| event["reason"] == "FailedMount" || event["reason"] == "FailedCreatePodSandBox";
    eventually("both failures", async || {
        has_event(&cluster, "early failure") && cluster.all("/events/").iter().any(is_blocked)
    })
    .await;

    cluster.put(path, object);
    next_pull(&mut pulls).await.send((None, Err(failure("late failure")))).unwrap();
    let waiting = eventually("the status has the late failure", async || {
        let waiting = cluster.get(POD)?["status"]["containerStatuses"][0]["state"]["waiting"].clone();
        waiting["message"].to_string().contains("late failure").then_some(waiting)
    })
    .await;
    assert_eq!(waiting["reason"], "ErrImagePull", "{waiting}");
    drop(pulls);
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pull_backoff_is_reset_when_the_volumes_recover() {
    let mut wanted = pod(server());
    wanted["spec"]["serviceAccountName"] = json!("robot");
    objects::defaulting::add_service_account(&mut wanted, &json!({}), "abcde");
    let root = json!({"metadata": {"name": "kube-root-ca.crt"}, "data": {"ca.crt": "PEM"}});
    assert_pull_backoff_is_reset_by(wanted, "/api/v1/namespaces/ns/configmaps/kube-root-ca.crt", root).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pull_backoff_is_reset_when_the_sandbox_recovers() {
    let mut wanted = pod(server());
    wanted["spec"]["runtimeClassName"] = json!("c");
    let class = json!({"metadata": {"name": "c"}, "handler": "runc"});
    assert_pull_backoff_is_reset_by(wanted, "/apis/node.k8s.io/v1/runtimeclasses/c", class).await;
}
