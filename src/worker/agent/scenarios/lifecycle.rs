//! Tests of hooks, termination, probes and restarts with whole agents. Hooks and probes call a server of the test, which
//! decides when they end.

use super::*;
use crate::limits::STARTS_PARALLEL;
use runtime::Connection;
use testkit::until_async;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

/// A timeout or grace period that never expires in a test.
const HOUR: i64 = 3600;

/// An agent with its cluster.
struct Node {
    dir: tempfile::TempDir,
    sim: Sim,
    cluster: Arc<Cluster>,
    master: Master,
    agent: Agent,
}

impl Node {
    async fn start() -> Self {
        let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
        let master = Master::start(&cluster).await;
        let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
        Self { dir, sim, cluster, master, agent }
    }

    async fn restart(self) -> Self {
        let Self { dir, sim, cluster, master, agent } = self;
        agent.stop().await;
        let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
        Self { dir, sim, cluster, master, agent }
    }

    /// Creates the pod, with a grace period that does not expire.
    fn run(&self, mut spec: Value) {
        spec["nodeName"] = json!("n");
        spec["terminationGracePeriodSeconds"] = json!(HOUR);
        self.cluster.put(POD, pod(spec));
    }

    fn delete(&self, grace_seconds: i64) {
        self.cluster.change(POD, |pod| {
            pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
            pod["metadata"]["deletionGracePeriodSeconds"] = json!(grace_seconds);
        });
    }

    /// Waits until the pod's status has `value` at `pointer`.
    async fn status_has(&self, pointer: &str, value: Value) {
        until_async(&format!("{pointer} is {value}"), async || {
            let status = self.cluster.get(POD).unwrap_or_default()["status"].take();
            if status.pointer(pointer) == Some(&value) { Ok(()) } else { Err(status) }
        })
        .await;
    }

    /// Waits for an event with this reason whose message contains `text`.
    async fn event(&self, reason: &str, text: &str) -> Value {
        until_async(&format!("an event {reason} with {text:?}"), async || {
            let matches = |it: &Value| it["reason"] == reason && it["message"].as_str().unwrap().contains(text);
            self.cluster.all("/events/").into_iter().find(matches)
        })
        .await
    }

    async fn gone(&self) {
        until_async("the pod is gone", async || self.cluster.get(POD).is_none()).await;
    }

    async fn running_names(&self) -> Vec<String> {
        let mut names: Vec<String> = running(&self.sim).await.into_iter().map(|it| it.name).collect();
        names.sort();
        names
    }
}

/// A container that runs `script`, with further fields.
fn container(name: &str, script: &str, mut fields: Value) -> Value {
    fields["name"] = json!(name);
    fields["image"] = json!("web:1");
    fields["imagePullPolicy"] = json!("IfNotPresent");
    fields["command"] = json!(["sh", "-c", script]);
    fields
}

/// The next request to a served port: its head, and the connection that waits for the response.
async fn request(port: &mut mpsc::Receiver<Connection>) -> (String, Connection) {
    let mut connection = until_async("a request", async || port.try_recv().ok()).await;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(connection.read_u8().await.unwrap());
    }
    (String::from_utf8(head).unwrap(), connection)
}

async fn respond(mut connection: Connection, status: u16) {
    connection.write_all(format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n").as_bytes()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_container_waits_for_the_post_start_hook() {
    let node = Node::start().await;
    let mut port = node.sim.serve(7000);
    let hook = json!({"lifecycle": {"postStart": {"httpGet": {"port": 7000}}}});
    node.run(json!({"containers": [container("a", "serve", hook), container("b", "serve", json!({}))]}));
    let (head, hook) = request(&mut port).await;
    assert!(head.contains("\r\nUser-Agent: kube-lifecycle/"), "{head}");
    heartbeats(&node.cluster, 10).await;
    assert_eq!(node.running_names().await, ["a"]);
    node.status_has("/containerStatuses/0/state/waiting/reason", json!("ContainerCreating")).await;
    // The status of the response does not matter.
    respond(hook, 500).await;
    ready(&node.cluster).await;
    node.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_https_hook_falls_back_to_http_without_credentials() {
    let node = Node::start().await;
    let mut port = node.sim.serve(7000);
    let get = json!({"port": 7000, "scheme": "HTTPS", "httpHeaders": [{"name": "Authorization", "value": "secret"}]});
    node.run(json!({"containers": [container("a", "serve", json!({"lifecycle": {"postStart": {"httpGet": get}}}))]}));
    let mut handshake = until_async("a TLS handshake", async || port.try_recv().ok()).await;
    handshake.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
    let (head, hook) = request(&mut port).await;
    assert!(!head.contains("secret"), "{head}");
    respond(hook, 200).await;
    node.event("LifecycleHTTPFallback", "").await;
    ready(&node.cluster).await;
    node.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hooks_that_hang_block_neither_other_pods_nor_a_deletion() {
    let node = Node::start().await;
    let hook = json!({"lifecycle": {"postStart": {"sleep": {"seconds": HOUR}}}});
    let spec = json!({"nodeName": "n", "containers": [container("a", "serve", hook)]});
    node.run(spec.clone());
    for index in 0..STARTS_PARALLEL {
        let mut other = pod(spec.clone());
        other["metadata"] = json!({"name": format!("p{index}"), "namespace": "ns", "uid": format!("u{index}")});
        node.cluster.put(&format!("{POD}{index}"), other);
    }
    until_async("all containers run", async || running(&node.sim).await.len() == STARTS_PARALLEL + 1).await;
    node.delete(HOUR);
    node.gone().await;
    node.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_agent_adopts_a_container_during_its_hook() {
    let node = Node::start().await;
    let hook = json!({"lifecycle": {"postStart": {"sleep": {"seconds": HOUR}}}});
    node.run(json!({"containers": [container("a", "serve", hook)]}));
    let id = until_async("it runs", async || running(&node.sim).await.pop()).await.id;
    let node = node.restart().await;
    let status = ready(&node.cluster).await["status"]["containerStatuses"][0].take();
    assert_eq!(status["containerID"], format!("docker://{id}"));
    node.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_post_start_hook_stops_the_container_after_its_pre_stop_hook() {
    let node = Node::start().await;
    let mut port = node.sim.serve(7000);
    let hooks = json!({"postStart": {"exec": {"command": ["false"]}}, "preStop": {"httpGet": {"port": 7000}}});
    node.run(json!({"restartPolicy": "Never", "containers": [container("a", "serve", json!({"lifecycle": hooks}))]}));
    let (_, pre_stop) = request(&mut port).await;
    node.event("FailedPostStartHook", "exited with 1").await;
    node.status_has("/containerStatuses/0/state/waiting/reason", json!("PostStartHookError")).await;
    respond(pre_stop, 200).await;
    node.status_has("/phase", json!("Failed")).await;
    node.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sidecars_run_pre_stop_hooks_at_once_and_are_signaled_last_in_reverse_order() {
    let node = Node::start().await;
    let mut port = node.sim.serve(7000);
    let ignores_signal = "trap '' TERM; serve";
    let with_hook = json!({"restartPolicy": "Always", "lifecycle": {"preStop": {"httpGet": {"port": 7000}}}});
    let sidecars =
        [container("x", "serve", with_hook), container("y", ignores_signal, json!({"restartPolicy": "Always"}))];
    node.run(json!({"initContainers": sidecars, "containers": [container("a", ignores_signal, json!({}))]}));
    ready(&node.cluster).await;
    node.delete(HOUR);
    respond(request(&mut port).await.1, 200).await;
    let killing = node.event("Killing", "Stopping container x").await;
    assert_eq!(killing["involvedObject"]["fieldPath"], "spec.initContainers{x}");
    for (left, exits) in [(&["a", "x", "y"][..], "a"), (&["x", "y"][..], "y")] {
        heartbeats(&node.cluster, 5).await;
        assert_eq!(node.running_names().await, left);
        let instance = running(&node.sim).await.into_iter().find(|it| it.name == exits).unwrap();
        node.sim.end(&instance.id, 0, false).unwrap();
    }
    node.gone().await;
    node.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shorter_grace_period_cuts_the_pre_stop_hook_without_repeating_it() {
    let node = Node::start().await;
    let mut port = node.sim.serve(7000);
    let hook = json!({"lifecycle": {"preStop": {"httpGet": {"port": 7000}}}});
    node.run(json!({"containers": [container("a", "serve", hook)]}));
    ready(&node.cluster).await;
    node.delete(HOUR);
    let _unanswered = request(&mut port).await;
    node.delete(1);
    node.gone().await;
    assert!(port.try_recv().is_err(), "the hook ran twice");
    node.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_deletion_does_not_wait_for_the_grace_period() {
    let node = Node::start().await;
    node.run(json!({"containers": [container("a", "trap '' TERM; serve", json!({}))]}));
    ready(&node.cluster).await;
    node.cluster.remove(POD);
    until_async("the container is killed", async || running(&node.sim).await.is_empty()).await;
    node.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readiness_survives_a_restart_of_the_agent_and_is_probed_during_termination() {
    let node = Node::start().await;
    let mut port = node.sim.serve(7000);
    let get = json!({"port": 7000, "httpHeaders": [{"name": "accept", "value": "text/plain"}]});
    let probe = json!({"httpGet": get, "periodSeconds": 1, "timeoutSeconds": HOUR, "failureThreshold": 1});
    node.run(json!({"containers": [container("a", "trap '' TERM; serve", json!({"readinessProbe": probe}))]}));
    let (head, probe) = request(&mut port).await;
    assert!(head.contains("\r\nAccept: text/plain\r\n") && !head.contains("*/*"), "{head}");
    // The pod is saved on disk as running and not ready.
    node.status_has("/phase", json!("Running")).await;
    respond(probe, 200).await;
    ready(&node.cluster).await;
    let _of_the_first_agent = request(&mut port).await;
    let node = node.restart().await;
    let (_, probe) = request(&mut port).await;
    node.delete(HOUR);
    node.event("Killing", "Stopping container a").await;
    heartbeats(&node.cluster, 5).await;
    assert_eq!(node.cluster.get(POD).unwrap()["status"]["containerStatuses"][0]["ready"], true);
    respond(probe, 503).await;
    node.status_has("/containerStatuses/0/ready", json!(false)).await;
    assert_eq!(node.running_names().await, ["a"]);
    node.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exec_probes_expand_variables_time_out_and_ignore_errors_of_the_engine() {
    let node = Node::start().await;
    let probe = |command: &[&str], timeout: i64| {
        let exec = json!({"command": command});
        json!({"exec": exec, "periodSeconds": 1, "timeoutSeconds": timeout, "failureThreshold": 1})
    };
    let env = json!([{"name": "PROGRAM", "value": "/nonexistent"}]);
    node.run(json!({"containers": [
        container("a", "serve", json!({"livenessProbe": probe(&["$(PROGRAM)"], HOUR), "env": env})),
        container("b", "serve", json!({"readinessProbe": probe(&["sleep", "infinity"], 1)})),
        container("c", "serve", json!({"livenessProbe": probe(&["true"], HOUR)})),
    ]}));
    node.event("Unhealthy", "Liveness probe errored and resulted in unknown state: exec: \"/nonexistent\"").await;
    node.event("Unhealthy", "Readiness probe failed: command timed out").await;
    node.status_has("/containerStatuses/2/ready", json!(true)).await;
    node.sim.set_busy(true);
    node.event("Unhealthy", "Liveness probe errored and resulted in unknown state: starting a command").await;
    node.sim.set_busy(false);
    heartbeats(&node.cluster, 10).await;
    let instances = node.sim.list().await.unwrap().containers;
    assert!(instances.len() == 3 && instances.iter().all(|it| it.state.is_running()), "{instances:?}");
    node.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_image_replaces_the_container_and_previous_logs_show_the_last_state() {
    let node = Node::start().await;
    node.run(json!({"restartPolicy": "Never", "containers": [container("a", "serve", json!({}))]}));
    ready(&node.cluster).await;
    let set = |image: &str| node.cluster.change(POD, |pod| pod["spec"]["containers"][0]["image"] = json!(image));
    set("web:2");
    node.status_has("/containerStatuses/0/image", json!("web:2")).await;
    node.event("Killing", "Container a definition changed, will be restarted").await;
    set("missing:1");
    until_async("the pull has failed", async || {
        let state = node.cluster.get(POD).unwrap()["status"]["containerStatuses"][0]["state"].to_string();
        state.contains("ErrImagePull")
    })
    .await;
    let response = server::ask(node.agent.port, "GET", "/containerLogs/ns/p/a?previous=true", &[]).await;
    let (code, log) = server::text(response).await;
    assert!(code == 200 && log.contains("image web:2"), "{code} {log}");
    set("web:3");
    node.status_has("/containerStatuses/0/restartCount", json!(2)).await;
    ready(&node.cluster).await;
    node.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_that_selects_other_nodes_is_rejected() {
    let node = Node::start().await;
    until_async("the node is registered", async || node.cluster.get("/api/v1/nodes/n")).await;
    // A pod is admitted when the Node cannot be read in time, so a slow machine may need another one.
    let mut attempt = 0;
    until_async("a pod is rejected", async || {
        attempt += 1;
        let mut selecting = pod(server());
        selecting["metadata"]["uid"] = json!(format!("u{attempt}"));
        selecting["spec"]["nodeSelector"] = json!({"kubernetes.io/os": "windows"});
        node.cluster.remove(POD);
        node.cluster.put(POD, selecting);
        let status = until_async("it has a status", async || node.cluster.get(POD)?.get("status").cloned()).await;
        status["phase"] == "Failed" && status["reason"] == "NodeAffinity"
    })
    .await;
    node.event("NodeAffinity", "didn't match Pod's node affinity/selector").await;
    node.agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exec_probes_and_hooks_do_not_fail_while_the_engine_restarts() {
    let node = Node::start().await;
    let probe = json!({"exec": {"command": ["true"]}, "periodSeconds": 1, "failureThreshold": 1});
    node.run(json!({"containers": [{"name": "a", "image": "web:1", "command": ["serve"],
        "livenessProbe": probe, "readinessProbe": probe, "lifecycle": {"preStop": {"exec": {"command": ["false"]}}}}]}));
    let before = ready(&node.cluster).await["status"].take();
    node.sim.set_reachable(false);
    node.event("Unhealthy", "Liveness probe errored").await;
    node.event("Unhealthy", "Readiness probe errored").await;
    node.sim.set_reachable(true);
    heartbeats(&node.cluster, 5).await;
    assert_eq!(node.cluster.get(POD).unwrap()["status"], before);

    // The hook runs once the engine is back, as its exit code shows.
    node.sim.set_reachable(false);
    node.delete(HOUR);
    node.event("Killing", "").await;
    node.sim.set_reachable(true);
    let failed = node.event("FailedPreStopHook", "").await;
    assert!(failed["message"].as_str().unwrap().contains("command exited with 1"), "{failed}");
    node.agent.stop().await;
}
