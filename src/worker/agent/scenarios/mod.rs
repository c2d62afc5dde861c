//! Tests of whole agents with a fake cluster and simulated containers: pods, restarts of the agent, unavailable
//! masters.

mod config;
mod config_refresh;
mod devices;
mod docker;
mod drivers;
mod engine_restart;
mod extended_resources;
mod failover;
mod fake_cluster;
mod fake_images;
mod fake_peer;
mod health;
mod image_exchange;
mod image_sources;
mod images;
mod lifecycle;
mod lost_containers;
mod maintenance;
mod masters;
mod nfs;
mod pressure;
mod probes;
mod redaction;
mod rollback;
mod runtime_class;
mod scrapers;
mod server;
mod shutdown;
mod spdy_streams;

use crate::{GatewayOptions, Options, run};
use base::Shutdown;
use client::{Client, Endpoints};
use fake_cluster::{CLUSTER, Cluster, Master};
use identity::credential::KeyRequest;
use identity::{ReloadableCert, tls};
use pods::config::{ConfigBundle, TokenCache, volume_tokens};
use runtime::sim::{Sim, SimOptions};
use runtime::{Runtime, Scope};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use testkit::until_async as eventually;

const POD: &str = "/api/v1/namespaces/ns/pods/p";

/// A running agent.
struct Agent {
    scope: Shutdown,
    task: tokio::task::JoinHandle<Result<(), crate::Error>>,
    port: u16,
    /// Where load balancers ask.
    health_port: u16,
    machine_stop: tokio::sync::watch::Sender<Option<crate::MachineStop>>,
}

impl Agent {
    async fn start(dir: &Path, sim: &Sim, masters: &[SocketAddr]) -> Self {
        Self::start_with(dir, Arc::new(sim.clone()), "scenario", masters).await
    }

    async fn start_with(dir: &Path, runtime: Arc<dyn Runtime>, cluster: &str, masters: &[SocketAddr]) -> Self {
        let endpoints = Endpoints::in_order(masters.iter().map(|address| (*address).into())).unwrap();
        Self::start_with_endpoints(dir, runtime, cluster, endpoints, None).await
    }

    /// Starts with these endpoints, and with a gateway if given.
    async fn start_with_endpoints(
        dir: &Path,
        runtime: Arc<dyn Runtime>,
        cluster: &str,
        endpoints: Endpoints,
        gateway: Option<SocketAddr>,
    ) -> Self {
        let tls = tls::api_client(&CLUSTER.serving().unwrap(), None).unwrap();
        let gateway = gateway.map(|listen| GatewayOptions { listen, tls });
        Self::start_configured(dir, runtime, cluster, endpoints, |options| options.gateway = gateway).await
    }

    /// Starts with the options that `configure` leaves.
    async fn start_configured(
        dir: &Path,
        runtime: Arc<dyn Runtime>,
        cluster: &str,
        endpoints: Endpoints,
        configure: impl FnOnce(&mut Options),
    ) -> Self {
        let client = Client::new(endpoints, tls::api_client(&CLUSTER.serving().unwrap(), None).unwrap());
        let request = KeyRequest::generate("n").unwrap();
        let certificate = CLUSTER.agent_serving(request.request_pem(), "n").unwrap();
        let own = ReloadableCert::new(request.complete(certificate).unwrap()).unwrap();
        let tls = tls::agent_server(&CLUSTER.clients().unwrap(), own).unwrap();
        // Tests need the port, and the agent does not return it.
        let [port, health_port] = base::ports::for_process().unwrap();
        let mut options = Options::new("n", cluster, dir, ([127, 0, 0, 1], port).into(), [127, 0, 0, 1].into());
        options.memory_dir = None;
        options.health_port = Some(health_port);
        options.heartbeat = Duration::from_millis(50);
        options.eviction.transition = Duration::from_millis(200);
        options.engine_timeout = Duration::from_millis(500);
        configure(&mut options);
        let (scope, machine_stop) = (Shutdown::new(), options.machine_stop.clone());
        let task = tokio::spawn(run(options, runtime, Arc::new(client), tls, scope.stopping()));
        Self { scope, task, port, health_port, machine_stop }
    }

    async fn stop(self) {
        self.scope.trigger();
        tokio::time::timeout(Duration::from_secs(20), self.task).await.unwrap().unwrap().unwrap();
    }
}

fn sim() -> Sim {
    Sim::open(Scope::new("scenario", "n").unwrap(), SimOptions::default()).unwrap()
}

fn pod(spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "ns", "uid": "u"}, "spec": spec})
}

fn server() -> Value {
    let mut container = json!({"name": "a", "image": "web:1", "command": ["serve"], "imagePullPolicy": "IfNotPresent"});
    container["terminationMessagePath"] = json!("/dev/termination-log");
    json!({"nodeName": "n", "restartPolicy": "Always", "terminationGracePeriodSeconds": 1, "containers": [container]})
}

async fn ready(cluster: &Cluster) -> Value {
    eventually("the pod is ready", async || {
        let pod = cluster.get(POD)?;
        let conditions = pod["status"]["conditions"].as_array()?.clone();
        conditions.iter().any(|it| it["type"] == "Ready" && it["status"] == "True").then_some(pod)
    })
    .await
}

async fn running(sim: &Sim) -> Vec<runtime::Container> {
    let containers = sim.list().await.unwrap().containers;
    containers.into_iter().filter(|it| it.state.is_running()).collect()
}

/// Waits for `count` heartbeats, so that a wrong decision of the agent would show.
async fn heartbeats(cluster: &Cluster, count: usize) {
    let before = cluster.heartbeats.lock().unwrap().len();
    eventually("heartbeats", async || (cluster.heartbeats.lock().unwrap().len() >= before + count).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_is_started_reported_and_deleted() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    cluster.put("/api/v1/namespaces/ns/configmaps/cm", json!({"metadata": {"name": "cm"}, "data": {"k": "v"}}));
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let mut spec = server();
    spec["volumes"] = json!([{"name": "v", "configMap": {"name": "cm"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    cluster.put(POD, pod(spec));
    let up = ready(&cluster).await;
    assert_eq!(up["status"]["phase"], "Running");
    assert!(up["status"]["podIP"].is_string() && up["status"]["startTime"].is_string());
    assert_eq!(std::fs::read_to_string(dir.path().join("pods/u/volumes/v/k")).unwrap(), "v");
    let node = cluster.get("/api/v1/nodes/n").unwrap();
    assert_eq!(node["metadata"]["labels"]["kubernetes.io/os"], "linux");
    assert_eq!(node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"], agent.port);
    eventually("the lease", async || cluster.get("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n"))
        .await;
    eventually("a heartbeat with the node's uid", async || {
        let heartbeats = cluster.heartbeats.lock().unwrap();
        heartbeats.iter().any(|it| it["uid"] == node["metadata"]["uid"] && it["node"] == "n").then_some(())
    })
    .await;
    let mut reasons: Vec<String> = Vec::new();
    for reason in ["Pulled", "Created", "Started"] {
        eventually(reason, async || {
            let events = cluster.all("/events/");
            reasons = events.iter().filter_map(|event| event["reason"].as_str().map(str::to_owned)).collect();
            reasons.contains(&reason.to_owned()).then_some(())
        })
        .await;
    }
    cluster.change(POD, |pod| {
        pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        pod["metadata"]["deletionGracePeriodSeconds"] = json!(1);
    });
    eventually("the pod is gone from the API", async || cluster.get(POD).is_none().then_some(())).await;
    let left = sim.list().await.unwrap();
    assert!(left.containers.is_empty() && left.sandboxes.is_empty(), "{left:?}");
    assert!(!dir.path().join("pods/u").exists());
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_gets_a_token_of_its_service_account_bound_to_itself() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let mut wanted = pod(server());
    wanted["spec"]["serviceAccountName"] = json!("robot");
    // As admission does it. Without the ConfigMap the pod waits, and requests no second token meanwhile.
    objects::defaulting::add_service_account(&mut wanted, &json!({}), "abcde");
    cluster.put(POD, wanted);
    eventually("the missing ConfigMap is reported", async || {
        cluster.all("/events/").iter().any(|event| event["reason"] == "FailedMount").then_some(())
    })
    .await;
    let root = json!({"metadata": {"name": "kube-root-ca.crt"}, "data": {"ca.crt": "PEM"}});
    cluster.put("/api/v1/namespaces/ns/configmaps/kube-root-ca.crt", root);
    ready(&cluster).await;
    let volume = dir.path().join("memory/u/kube-api-access-abcde");
    let read = |name: &str| std::fs::read_to_string(volume.join(name)).unwrap();
    assert_eq!((read("token"), read("ca.crt"), read("namespace")), ("token-1".into(), "PEM".into(), "ns".into()));
    let requests = cluster.token_requests.lock().unwrap().clone();
    let spec = json!({"expirationSeconds": 3607,
        "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u"}});
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
    assert_eq!(requests, [("/api/v1/namespaces/ns/serviceaccounts/robot/token".to_owned(), request)]);
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_are_renewed_in_time_and_used_while_no_master_answers() {
    let cluster = Cluster::at(10);
    *cluster.token_seconds.lock().unwrap() = 3;
    let master = Master::start(&cluster).await;
    let endpoints = Endpoints::in_order([master.address.into()]).unwrap();
    let client = Client::new(endpoints, tls::api_client(&CLUSTER.serving().unwrap(), None).unwrap());
    let tokens = TokenCache::new(Arc::new(client));
    let mut wanted = pod(server());
    objects::defaulting::add_service_account(&mut wanted, &json!({}), "abcde");
    let pod = serde_json::from_value(wanted).unwrap();
    let spec = volume_tokens(&pod).pop_first().unwrap();
    let token = async || {
        let mut bundle = ConfigBundle::default();
        tokens.add_to(&mut bundle, &pod).await.map(|()| bundle.token(&spec).unwrap().to_owned())
    };
    assert_eq!((token().await, token().await), (Ok("token-1".to_owned()), Ok("token-1".to_owned())));
    eventually("the token is renewed", async || (token().await.ok()? == "token-2").then_some(())).await;
    assert_eq!(cluster.token_requests.lock().unwrap().len(), 2);
    master.kill().await;
    assert_eq!(token().await, Ok("token-2".to_owned()), "good enough while no master gives another");
    tokens.remove("u");
    let refused = token().await.unwrap_err();
    assert!(refused.starts_with("failed to fetch token"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_agent_adopts_running_pods_and_stops_those_deleted_meanwhile() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    cluster.put(POD, pod(server()));
    let before = ready(&cluster).await;
    agent.stop().await;
    let id = running(&sim).await[0].id.clone();

    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    heartbeats(&cluster, 10).await;
    assert_eq!(running(&sim).await.len(), 1);
    assert_eq!(running(&sim).await[0].id, id, "the same container goes on");
    let after = ready(&cluster).await;
    assert_eq!(after["status"]["containerStatuses"], before["status"]["containerStatuses"]);
    agent.stop().await;

    cluster.remove(POD);
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    eventually("a pod deleted meanwhile is stopped", async || {
        let left = sim.list().await.unwrap();
        (left.containers.is_empty() && left.sandboxes.is_empty()).then_some(())
    })
    .await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ephemeral_container_runs_once_and_is_adopted() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    cluster.put(POD, pod(server()));
    ready(&cluster).await;
    let shell = json!({"name": "sh", "image": "shell:1", "command": ["sh", "-c", "echo here; exec serve"],
        "imagePullPolicy": "IfNotPresent", "targetContainerName": "a"});
    cluster.change(POD, |pod| pod["spec"]["ephemeralContainers"] = json!([shell]));
    let state = async |state: &str| {
        eventually(&format!("the debug container is {state}"), async || {
            let status = cluster.get(POD)?["status"]["ephemeralContainerStatuses"][0].clone();
            status["state"][state].is_object().then_some(status)
        })
        .await
    };
    let id = state("running").await["containerID"].clone();
    let (code, logs) = server::text(server::ask(agent.port, "GET", "/containerLogs/ns/p/sh", &[]).await).await;
    assert!(code == 200 && logs.contains("here\n"), "{code} {logs}");
    agent.stop().await;

    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    heartbeats(&cluster, 10).await;
    assert_eq!((running(&sim).await.len(), &state("running").await["containerID"]), (2, &id));
    sim.end(id.as_str().unwrap().trim_start_matches("docker://"), 3, false).unwrap();
    assert_eq!(state("terminated").await["state"]["terminated"]["exitCode"], 3);
    heartbeats(&cluster, 10).await;
    assert_eq!(running(&sim).await.len(), 1, "it does not start again");
    ready(&cluster).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_pod_is_resized_in_place_or_the_resize_is_reported_as_infeasible() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let of = |cpu: &str| json!({"requests": {"cpu": cpu}, "limits": {"cpu": cpu}});
    let mut spec = server();
    spec["containers"][0]["resources"] = of("1");
    cluster.put(POD, pod(spec));
    ready(&cluster).await;
    let id = running(&sim).await[0].id.clone();
    let ask = |cpu: &str| cluster.change(POD, |pod| pod["spec"]["containers"][0]["resources"] = of(cpu));
    let cores = async |cores: i64| {
        eventually(&format!("it runs on with {cores} cores"), async || {
            let one = running(&sim).await.into_iter().find(|one| one.id == id)?;
            (one.resources.cpu_limit_nanos == Some(cores * 1_000_000_000)).then_some(())
        })
        .await;
    };
    // The reported resources, and the reason if a resize is pending.
    let reported = async |cpu: &str, reason: Option<&str>| {
        eventually(&format!("{cpu} cores and {reason:?} are reported"), async || {
            let status = cluster.get(POD)?["status"].clone();
            let waits = status["conditions"].as_array()?.iter().find(|it| it["type"] == "PodResizePending");
            let waits = waits.map(|it| it["reason"].as_str().unwrap_or("").to_owned());
            let has = status["containerStatuses"][0]["resources"]["limits"]["cpu"] == cpu;
            (has && waits.as_deref() == reason).then_some(())
        })
        .await;
    };
    reported("1", None).await;
    ask("2");
    cores(2).await;
    reported("2", None).await;
    ask("1000");
    reported("2", Some("Infeasible")).await;
    cores(2).await;
    agent.stop().await;
    // A restarted agent does not take the requested resources for the allocated ones.
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    heartbeats(&cluster, 10).await;
    reported("2", Some("Infeasible")).await;
    cores(2).await;
    ask("3");
    cores(3).await;
    reported("3", None).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containers_keep_running_when_masters_are_down_or_have_lost_their_state() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(1000));
    let master = Master::start(&cluster).await;
    let address = master.address;
    let agent = Agent::start(dir.path(), &sim, &[address]).await;
    cluster.put(POD, pod(server()));
    ready(&cluster).await;
    let id = running(&sim).await[0].id.clone();
    master.kill().await;
    agent.stop().await;

    // Without any master the restarted agent runs its pod, and restarts a crashed container.
    let agent = Agent::start(dir.path(), &sim, &[address]).await;
    sim.end(&id, 1, false).unwrap();
    let again = eventually("the container is started again without any master", async || {
        running(&sim).await.first().filter(|it| it.attempt == 1).map(|it| it.id.clone())
    })
    .await;

    // A master that has lost its state, at an old revision.
    let young = Cluster::at(3);
    let master = Master::start_at(&young, address).await;
    heartbeats(&young, 20).await;
    assert_eq!(running(&sim).await.first().map(|it| it.id.clone()), Some(again.clone()), "nothing was stopped");
    assert_eq!(young.statuses.load(Ordering::SeqCst), 0, "no status is written for a pod from disk");
    master.kill().await;

    // The real master comes back, and gets the present status.
    let master = Master::start_at(&cluster, address).await;
    eventually("the restart is reported", async || {
        (cluster.get(POD)?["status"]["containerStatuses"][0]["restartCount"] == 1).then_some(())
    })
    .await;
    assert_eq!(running(&sim).await[0].id, again);
    agent.stop().await;
    master.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_not_ready_while_its_container_engine_is_down() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    cluster.put(POD, pod(server()));
    ready(&cluster).await;
    let node_is = |status: &'static str| {
        let cluster = cluster.clone();
        async move || {
            let node = cluster.get("/api/v1/nodes/n")?;
            let conditions = node["status"]["conditions"].as_array()?.clone();
            conditions.iter().any(|it| it["type"] == "Ready" && it["status"] == status).then_some(())
        }
    };
    sim.set_reachable(false);
    // The next relist fails; a new pod requests one.
    let mut other = pod(server());
    other["metadata"]["name"] = json!("q");
    other["metadata"]["uid"] = json!("v");
    cluster.put("/api/v1/namespaces/ns/pods/q", other);
    eventually("the node is not ready", node_is("False")).await;
    sim.set_reachable(true);
    eventually("the node is ready", node_is("True")).await;
    eventually("both run", async || (running(&sim).await.len() == 2).then_some(())).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_overwritten_status_is_corrected() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    cluster.put(POD, pod(server()));
    ready(&cluster).await;
    // As the leader does without heartbeats. The second time shows that the first correction has no side effect.
    for _ in 0..2 {
        cluster.change(POD, |pod| {
            for condition in pod["status"]["conditions"].as_array_mut().unwrap() {
                if condition["type"] == "Ready" {
                    condition["status"] = json!("False");
                    condition["reason"] = json!("NodeNotReady");
                }
            }
        });
        ready(&cluster).await;
    }
    // A condition of another owner is kept, and an unchanged status is not written again.
    cluster.change(POD, |pod| {
        let condition = json!({"type": "example.com/gate", "status": "True"});
        pod["status"]["conditions"].as_array_mut().unwrap().push(condition);
    });
    heartbeats(&cluster, 10).await;
    let settled = cluster.get(POD).unwrap();
    assert!(settled["status"]["conditions"].to_string().contains("example.com/gate"), "{settled}");
    heartbeats(&cluster, 20).await;
    assert_eq!(cluster.get(POD).unwrap()["metadata"]["resourceVersion"], settled["metadata"]["resourceVersion"]);
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_condition_that_is_added_during_a_status_write_is_kept() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    cluster.put(POD, pod(server()));
    ready(&cluster).await;
    *cluster.status_write.lock().unwrap() = Duration::from_millis(300);
    let sent = || cluster.statuses.load(Ordering::SeqCst);
    let before = sent();
    cluster.change(POD, |pod| pod["status"]["conditions"][0]["status"] = json!("Unknown"));
    eventually("the agent corrects it", async || (sent() > before).then_some(())).await;
    cluster.change(POD, |pod| {
        let condition = json!({"type": "DisruptionTarget", "status": "True"});
        pod["status"]["conditions"].as_array_mut().unwrap().push(condition);
    });
    let mut changes = cluster.changes();
    eventually("the pod has it, and no further status is written", async || {
        let before = sent();
        heartbeats(&cluster, 10).await;
        let status = cluster.get(POD).unwrap()["status"].to_string();
        (sent() == before && status.contains("DisruptionTarget") && !status.contains("Unknown")).then_some(())
    })
    .await;
    while let Ok((path, event)) = changes.try_recv() {
        assert!(path != POD || event.to_string().contains("DisruptionTarget"), "a write removed it: {event}");
    }
    // Two are needed. An agent and another client that overwrite each other send dozens.
    assert!(sent() - before < 10, "{} statuses for one condition", sent() - before);
    agent.stop().await;
}

/// The containers are removed before a busy master has written how they ended.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_pod_reports_its_terminated_status_before_removal() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    cluster.put(POD, pod(server()));
    ready(&cluster).await;
    *cluster.status_write.lock().unwrap() = Duration::from_millis(300);
    let mut changes = cluster.changes();
    cluster.change(POD, |pod| {
        pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        pod["metadata"]["deletionGracePeriodSeconds"] = json!(1);
    });
    let last = async {
        loop {
            let (path, event) = changes.recv().await.unwrap();
            if path == POD && event["type"] == "DELETED" {
                return event["object"]["status"].clone();
            }
        }
    };
    let last = tokio::time::timeout(Duration::from_secs(30), last).await.expect("it goes");
    assert!(last["containerStatuses"][0]["state"]["terminated"].is_object(), "{last:#}");
    assert_eq!(last["phase"], "Failed", "{last:#}");
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recreated_pod_with_the_same_name_is_treated_as_new() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    cluster.put(POD, pod(server()));
    ready(&cluster).await;
    cluster.remove(POD);
    let mut second = pod(server());
    second["metadata"]["uid"] = json!("u2");
    cluster.put(POD, second);
    eventually("only the second runs", async || {
        let running = running(&sim).await;
        (running.len() == 1 && running[0].pod.uid == "u2").then_some(())
    })
    .await;
    assert_eq!(ready(&cluster).await["metadata"]["uid"], "u2");
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_image_and_missing_configuration_are_reported() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let mut spec = server();
    spec["containers"][0]["image"] = json!("missing:1");
    let mut second = spec["containers"][0].clone();
    second["name"] = json!("b");
    second["image"] = json!("web:1");
    second["env"] = json!([{"name": "X", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}]);
    spec["containers"].as_array_mut().unwrap().push(second);
    cluster.put(POD, pod(spec));
    let reason = |index: usize, reason: &'static str| {
        let cluster = cluster.clone();
        async move || {
            let pod = cluster.get(POD)?;
            (pod["status"]["containerStatuses"][index]["state"]["waiting"]["reason"] == reason).then_some(())
        }
    };
    eventually("the image is missing", reason(0, "ErrImagePull")).await;
    eventually("the secret is missing", reason(1, "CreateContainerConfigError")).await;
    cluster.put("/api/v1/namespaces/ns/secrets/s", json!({"metadata": {"name": "s"}, "data": {"k": "djE="}}));
    eventually("the container starts once its secret is there", async || {
        running(&sim).await.iter().any(|it| it.name == "b").then_some(())
    })
    .await;
    agent.stop().await;
}
