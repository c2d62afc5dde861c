//! Tests of the agent's part in failover leases.

use placement::failover::{PODS, RENEW_TIME, REQUESTED, STOPPED_AFTER_MS};

use super::*;
use crate::{FailoverGuard, FailoverOptions, Supervisor};

const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n";
const OTHER: &str = "/api/v1/namespaces/ns/pods/other";
/// A lease that a test waits out, and one that never ends in a test.
const SHORT: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_secs(600);

/// A node with the pod `p`, which asks for a lease, and the pod `other`.
struct Scene {
    dir: tempfile::TempDir,
    sim: Sim,
    cluster: Arc<Cluster>,
    address: SocketAddr,
}

/// An agent with its guard.
struct Guarded {
    guard: Arc<FailoverGuard>,
    client: Arc<Client>,
    scope: Shutdown,
    task: tokio::task::JoinHandle<Result<(), crate::Error>>,
}

impl Guarded {
    /// Ends it as a crash does, without giving up its leases.
    async fn kill(self) {
        self.scope.trigger();
        self.task.await.unwrap().unwrap();
    }
}

impl Scene {
    async fn start() -> (Self, Master) {
        let cluster = Cluster::at(10);
        let master = Master::start(&cluster).await;
        let mut leased = pod(server());
        leased["metadata"]["annotations"] = json!({REQUESTED: "true"});
        leased["spec"]["terminationGracePeriodSeconds"] = json!(3600);
        cluster.put(POD, leased);
        let mut other = pod(server());
        other["metadata"] = json!({"name": "other", "namespace": "ns", "uid": "other"});
        cluster.put(OTHER, other);
        (Self { dir: tempfile::tempdir().unwrap(), sim: sim(), cluster, address: master.address }, master)
    }

    async fn guard(&self, lease: Duration, is_supervised: bool, scope: &Shutdown) -> Arc<FailoverGuard> {
        let supervisor = Supervisor { timeout: Duration::from_secs(15), restart: Some(Duration::ZERO), ping: || {} };
        let supervisor = is_supervised.then_some(supervisor);
        let options = FailoverOptions { lease, grace: Duration::ZERO, supervisor, ..FailoverOptions::default() };
        FailoverGuard::start(options, self.dir.path(), Arc::new(self.sim.clone()), scope.stopping()).await
    }

    async fn agent(&self, lease: Duration, is_supervised: bool) -> Guarded {
        let scope = Shutdown::new();
        let guard = self.guard(lease, is_supervised, &scope).await;
        let endpoints = Endpoints::in_order([self.address.into()]).unwrap();
        let client = Arc::new(Client::new(endpoints, tls::api_client(&CLUSTER.serving().unwrap(), None).unwrap()));
        let request = KeyRequest::generate("n").unwrap();
        let certificate = CLUSTER.agent_serving(request.request_pem(), "n").unwrap();
        let own = ReloadableCert::new(request.complete(certificate).unwrap()).unwrap();
        let tls = tls::agent_server(&CLUSTER.clients().unwrap(), own).unwrap();
        let mut options =
            Options::new("n", "scenario", self.dir.path(), ([127, 0, 0, 1], 0).into(), [127, 0, 0, 1].into());
        (options.memory_dir, options.failover) = (None, Some(guard.clone()));
        let task = tokio::spawn(run(options, Arc::new(self.sim.clone()), client.clone(), tls, scope.stopping()));
        Guarded { guard, client, scope, task }
    }

    /// Waits until both pods run and the Lease names `p`.
    async fn leased(&self) -> Value {
        self.runs(&["other", "p"]).await;
        let names_pod = |lease: &Value| lease["metadata"]["annotations"][PODS] == "u";
        eventually("the promise", async || self.cluster.get(LEASE).filter(names_pod)).await
    }

    async fn running(&self) -> Vec<String> {
        let mut names: Vec<String> = running(&self.sim).await.into_iter().map(|it| it.pod.name).collect();
        names.sort();
        names
    }

    async fn runs(&self, pods: &[&str]) {
        eventually(&format!("only {pods:?} run"), async || self.running().await == pods).await;
    }

    async fn event(&self, reason: &str, text: &str) {
        let is_it = |event: &Value| event["reason"] == reason && event["message"].as_str().unwrap().contains(text);
        eventually(reason, async || self.cluster.all("/events/").iter().any(is_it)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_pods_with_a_failover_lease_stop_without_masters_and_restart_on_their_return() {
    let (scene, master) = Scene::start().await;
    let agent = scene.agent(SHORT, true).await;
    let lease = scene.leased().await;
    let annotations = &lease["metadata"]["annotations"];
    assert_eq!(
        (&annotations[STOPPED_AFTER_MS], &annotations[RENEW_TIME]),
        (&json!("27000"), &lease["spec"]["renewTime"])
    );
    scene.event("FailoverLeaseAcquired", "stopped after 2 s, and replaced after 27 s").await;
    master.kill().await;
    scene.runs(&["other"]).await;
    let _master = Master::start_at(&scene.cluster, scene.address).await;
    scene.runs(&["other", "p"]).await;
    agent.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_start_stops_a_pod_with_an_expired_lease_and_a_stale_list_does_not_restart_it() {
    let (scene, master) = Scene::start().await;
    let agent = scene.agent(SHORT, true).await;
    scene.leased().await;
    agent.kill().await;
    master.kill().await;
    // Agents that fail right after their start, without masters.
    eventually("a guard has stopped the pod when its start returns", async || {
        let scope = Shutdown::new();
        let has_expired = scene.guard(SHORT, true, &scope).await.begin_start("u").is_err();
        scope.trigger();
        has_expired && scene.running().await == ["other"]
    })
    .await;

    // The pod was handed over. Lists still have it, under a path that a read of the pod does not find.
    let stale = scene.cluster.remove(POD).unwrap();
    scene.cluster.put("/api/v1/namespaces/stale/pods/p", stale);
    let instances = async || scene.sim.list_pod("u").await.unwrap().containers.len();
    let before = instances().await;
    let _master = Master::start_at(&scene.cluster, scene.address).await;
    let agent = scene.agent(SHORT, true).await;
    for _ in 0..3 {
        let last = scene.cluster.get(LEASE);
        eventually("a renewal", async || scene.cluster.get(LEASE) != last).await;
    }
    scene.event("Failed", "failover lease has expired").await;
    assert!(scene.cluster.all("/events/").iter().all(|event| event["reason"] != "BackOff"), "a refusal is no crash");
    assert_eq!((scene.running().await, instances().await), (vec!["other".to_owned()], before));

    scene.cluster.remove("/api/v1/namespaces/stale/pods/p");
    eventually("the permit is dropped with the pod", async || !agent.guard.holds_pods()).await;
    agent.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_restart_within_the_lease_stops_no_pod_and_opting_out_releases_the_lease() {
    let (scene, _master) = Scene::start().await;
    let agent = scene.agent(LONG, true).await;
    scene.leased().await;
    let before = scene.sim.list_pod("u").await.unwrap().containers;
    agent.kill().await;
    let agent = scene.agent(LONG, true).await;
    assert!(agent.guard.holds_pods());
    scene.cluster.change(POD, |pod| pod["metadata"]["annotations"] = json!({}));
    eventually("the release", async || !agent.guard.holds_pods()).await;
    assert!(scene.cluster.get(LEASE).unwrap()["metadata"]["annotations"][PODS].is_null());
    assert_eq!(scene.sim.list_pod("u").await.unwrap().containers, before);
    agent.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_agent_withdraws_its_stop_deadline_or_stops_the_pod() {
    let (scene, master) = Scene::start().await;
    for has_masters in [true, false] {
        let agent = scene.agent(LONG, true).await;
        scene.leased().await;
        let client = agent.client.clone();
        agent.kill().await;
        // In a node the guard outlives the agent.
        let scope = Shutdown::new();
        scene.guard(LONG, true, &scope).await.finish(has_masters.then_some(&*client), "n").await;
        scope.trigger();
        let is_promised = !scene.cluster.get(LEASE).unwrap()["metadata"]["annotations"][PODS].is_null();
        let runs = scene.running().await.contains(&"p".to_owned());
        let is_saved = scene.dir.path().join("pods/u/pod.json").exists();
        assert_eq!([!is_promised, runs, is_saved], [has_masters; 3]);
    }
    master.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_without_a_supervisor_declares_no_stop_deadline_and_reports_why() {
    let (scene, _master) = Scene::start().await;
    let agent = scene.agent(SHORT, false).await;
    scene.runs(&["other", "p"]).await;
    scene.event("FailoverUnavailable", "has no supervisor").await;
    assert!(!agent.guard.holds_pods());
    assert!(scene.cluster.get(LEASE).unwrap()["metadata"]["annotations"][PODS].is_null());
    agent.kill().await;
}
