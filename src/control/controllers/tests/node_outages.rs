//! Tests of restarts, reboots and failures of nodes, with all controllers running on a simulated clock.

use placement::ready_reason::{AGENT_RESTARTING, AGENT_UNREACHABLE, REBOOTING, RUNTIME_UNREACHABLE, SHUTTING_DOWN};
use store::RouterProbes;
use tokio::sync::watch;

use super::*;

mod failover;
mod readiness;

/// What runs on the machine `n1`. The other nodes are healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Machine {
    Healthy,
    /// Its router answers, but its agent is gone.
    WithoutAgent,
    /// Its agent is gone, and other agents cannot probe its router.
    NotProbed,
    Dead,
    /// The agent of `n2` is gone too.
    DeadWithNeighbor,
}

/// Three nodes with production timers, and a pod of a ReplicaSet on `n1`.
struct Scene {
    world: World,
    clock: crate::Clock,
    machine: watch::Sender<Machine>,
    node: Key,
    web: Key,
}

impl Scene {
    async fn start() -> Self {
        let (store, direct) = DirectProposer::start();
        direct.inspect(assert_valid);
        let (wall, instant) = (base::clock::now(), Instant::now());
        let clock: crate::Clock = Arc::new(move || wall + instant.elapsed());
        let machine = watch::Sender::new(Machine::Healthy);
        let world = Self::lead(store, direct, &clock, &machine);
        let namespace = Key::new("namespaces", "", "default");
        world.until("the namespace exists", |world| world.value(&namespace).is_some()).await;
        let [node, ..] = ["n1", "n2", "n3"].map(|name| {
            world.create(json!({"apiVersion": "v1", "kind": "Node",
                "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
                "status": {"conditions": [{"type": "Ready", "status": "True"}], "nodeInfo": {"kubeletVersion": AGENT_VERSION}}}))
        });
        let mut scene = Self { world, clock, machine, web: node.clone(), node };
        scene.web = scene.replica("web", json!({})).await;
        // Past the grace period of a new leader.
        pass(5).await;
        scene
    }

    fn lead(
        store: Store,
        direct: Arc<DirectProposer>,
        clock: &crate::Clock,
        machine: &watch::Sender<Machine>,
    ) -> World {
        let (liveness, shutdown) = (Arc::clone(&direct.liveness), Shutdown::new());
        let mut options = Options::new("PEM", seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
        options.node_clock = Arc::clone(clock);
        let fenced = FencedStore::new(store.clone(), direct.lead(1));
        let running = tokio::spawn(run(fenced, registry(&store), Arc::clone(&liveness), options, shutdown.stopping()));
        tokio::spawn(agents(store.clone(), Arc::clone(&liveness), machine.subscribe(), shutdown.stopping()));
        World { store, direct, liveness, shutdown, running }
    }

    async fn change_leader(self) -> Self {
        self.change_leader_after(Duration::ZERO).await
    }

    async fn change_leader_after(self, pause: Duration) -> Self {
        let (store, direct) = (self.world.store.clone(), Arc::clone(&self.world.direct));
        self.world.stop().await;
        tokio::time::sleep(pause).await;
        Self { world: Self::lead(store, direct, &self.clock, &self.machine), ..self }
    }

    /// Changes an object without validation, as the subresources of scheduler and agent would.
    fn write(&self, key: &Key, change: impl FnOnce(&mut Value)) {
        let mut value = self.world.value(key).unwrap();
        change(&mut value);
        let object = Arc::new(Object::new(kind::by_resource(&key.resource).unwrap(), &value).unwrap());
        self.world.put(vec![Change::Put { key: key.clone(), object }]);
    }

    fn run_on_n1(&self, pod: Key) -> Key {
        self.write(&pod, |value| {
            value["spec"]["nodeName"] = json!("n1");
            value["status"] = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
        });
        pod
    }

    fn bare_pod(&self, name: &str, spec: Value) -> Key {
        let metadata = json!({"name": name, "namespace": "default"});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": with_container(spec)});
        self.run_on_n1(self.world.create(pod))
    }

    async fn replica(&self, name: &str, spec: Value) -> Key {
        self.pod_of("ReplicaSet", name, spec).await
    }

    async fn pod_of(&self, kind: &str, name: &str, spec: Value) -> Key {
        let labels = json!({"app": name});
        self.world.create(
            json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": "default"},
            "spec": {"selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": with_container(spec)}}}),
        );
        let find = |world: &World| world.live_pods().into_iter().find(|pod| pod["metadata"]["labels"]["app"] == name);
        self.world.until("the pod exists", |world| find(world).is_some()).await;
        self.run_on_n1(Key::new("pods", "default", find(&self.world).unwrap()["metadata"]["name"].as_str().unwrap()))
    }

    /// Writes the `Ready` condition of `n1`, as its agent does.
    fn report(&self, status: &str, reason: &str) {
        let ready = json!({"type": "Ready", "status": status, "reason": reason});
        self.write(&self.node, |node| conditions::set(&mut node["status"], ready, (self.clock)()));
    }

    /// Renews the Lease of `n1` with a clock that is years behind.
    fn renew_lease(&self) {
        let renewed = time::format_micro((self.clock)() - Duration::from_secs(100_000_000));
        self.world.create(json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": "n1", "namespace": "kube-node-lease"}, "spec": {"renewTime": renewed}}));
    }

    fn set(&self, machine: Machine) {
        self.machine.send_replace(machine);
    }

    /// Status and reason of the `Ready` condition of `n1`.
    fn ready(&self) -> [String; 2] {
        let node = self.world.value(&self.node).unwrap();
        ["status", "reason"].map(|name| conditions::field(&node["status"], "Ready", name).to_owned())
    }

    fn state(&self, pod: &Key) -> &'static str {
        match self.world.value(pod) {
            Some(pod) if pod["metadata"]["deletionTimestamp"].is_null() => {
                if conditions::is_true(&pod["status"], "Ready") { "ready" } else { "unready" }
            }
            _ => "evicted",
        }
    }

    fn has_event(&self, reason: &str, text: &str) -> bool {
        let events = self.world.list("events", "default");
        events.iter().any(|event| event["reason"] == reason && event["message"].as_str().unwrap().contains(text))
    }
}

fn with_container(mut spec: Value) -> Value {
    spec["containers"] = json!([{"name": "c", "image": "a"}]);
    spec
}

fn tolerating(seconds: i64) -> Value {
    json!({"tolerations": [
        {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds},
    ]})
}

/// Lets simulated time pass.
async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds) + Duration::from_millis(100)).await;
}

/// Sends the heartbeats of all agents, with the results of the probes that the leader asks for.
async fn agents(store: Store, liveness: Arc<Liveness>, machine: watch::Receiver<Machine>, stopping: base::Stopping) {
    while stopping.sleep(Duration::from_secs(1)).await {
        let (state, machine) = (store.current(), *machine.borrow());
        let agents = state.list(&"nodes".into()).filter(|node| store::heartbeat_interval::has_agent(node));
        let silent: &[&str] = match machine {
            Machine::Healthy => &[],
            Machine::DeadWithNeighbor => &["n1", "n2"],
            _ => &["n1"],
        };
        for node in agents.filter(|node| !silent.contains(&&*node.key.name)) {
            let (node, uid) = (node.key.name.to_string(), node.meta().uid.to_string());
            let send = |probes| liveness.record(NodeHeartbeat { node: node.clone(), uid: uid.clone(), probes });
            let asked = send((machine != Machine::NotProbed).then(RouterProbes::default));
            if !asked.is_empty() {
                let (reached, failed) =
                    if machine == Machine::Dead || silent.len() > 1 { (vec![], asked) } else { (asked, vec![]) };
                send(Some(RouterProbes { reached, failed }));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn dead_node_has_replaceable_pods_evicted_at_once_and_the_others_after_five_minutes() {
    let scene = Scene::start().await;
    let mut volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "data"},
        "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "data",
            "csi": {"driver": placement::claims::DRIVER, "volumeHandle": "data"}}});
    placement::claims::give_to(&mut volume, "n1");
    scene.world.create(volume);
    scene.world.create(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data", "namespace": "default"}, "spec": {"volumeName": "data", "storageClassName": "data",
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}));
    let claim = json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]});
    let kept = [
        scene.bare_pod("bare", json!({})),
        scene.replica("local", claim).await,
        scene.replica("selected", json!({"nodeSelector": {"kubernetes.io/hostname": "n1"}})).await,
        scene.pod_of("StatefulSet", "stateful", json!({})).await,
    ];
    let named = scene.replica("named", json!({"nodeName": "n1"})).await;
    scene.set(Machine::Dead);
    pass(4).await;
    assert_eq!(scene.ready(), ["Unknown", "NodeStatusUnknown"]);
    assert_eq!(kept.each_ref().map(|pod| scene.state(pod)), ["unready"; 4]);
    pass(2).await;
    assert_eq!(scene.state(&scene.web), "evicted");
    assert!(scene.has_event("EvictionDeferred", "it has no controller"));
    assert!(scene.has_event("VolumeNodeUnreachable", "is only on n1"));
    pass(295).await;
    assert_eq!(kept.each_ref().map(|pod| scene.state(pod)), ["unready"; 4]);
    assert_eq!(scene.state(&named), "unready");
    // Its replacements would have creation times of the real clock.
    scene.world.delete(&Key::new("replicasets.apps", "default", "named"), Propagation::Background);
    let late = scene.bare_pod("late", json!({}));
    scene.write(&late, |pod| pod["metadata"]["creationTimestamp"] = json!(time::format((scene.clock)())));
    pass(5).await;
    assert_eq!(kept.each_ref().map(|pod| scene.state(pod)), ["evicted"; 4]);
    assert_eq!(scene.state(&late), "unready", "a toleration counts from the pod's creation at the earliest");
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pods_stay_ready_for_five_minutes_if_the_agent_is_down_but_its_router_is_reachable() {
    let scene = Scene::start().await;
    scene.set(Machine::WithoutAgent);
    pass(100).await;
    assert_eq!(scene.ready(), ["Unknown", AGENT_UNREACHABLE]);
    assert!(scene.has_event("EvictionDeferred", "other nodes reach the machine"));
    let scene = scene.change_leader().await;
    pass(200).await;
    assert_eq!(scene.state(&scene.web), "ready");
    pass(7).await;
    assert_eq!(scene.state(&scene.web), "evicted");
    assert_eq!(scene.ready(), ["Unknown", "NodeStatusUnknown"]);
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pods_are_evicted_within_seconds_if_the_router_fails_after_the_agent() {
    for reason in ["KubeletReady", AGENT_RESTARTING] {
        let scene = Scene::start().await;
        scene.report("True", reason);
        scene.set(Machine::WithoutAgent);
        pass(20).await;
        assert_eq!(scene.state(&scene.web), "ready", "{reason}");
        scene.set(Machine::Dead);
        pass(5).await;
        assert_eq!(scene.state(&scene.web), "evicted", "{reason}");
        scene.world.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_announced_restart_survives_a_change_of_leader_and_ends_with_the_agents_return() {
    let scene = Scene::start().await;
    scene.report("True", AGENT_RESTARTING);
    scene.set(Machine::NotProbed);
    let scene = scene.change_leader().await;
    pass(60).await;
    assert_eq!(scene.ready(), ["Unknown", AGENT_RESTARTING]);
    // The status arrives before the first heartbeat.
    scene.report("True", "KubeletReady");
    pass(1).await;
    assert_eq!(scene.ready(), ["True", "KubeletReady"]);
    assert_eq!(scene.state(&scene.web), "ready");
    // The next silence is not announced.
    pass(6).await;
    assert_eq!(scene.state(&scene.web), "evicted");
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn announced_reboot_marks_pods_unready_and_delays_eviction_by_five_minutes() {
    let scene = Scene::start().await;
    scene.report("False", REBOOTING);
    scene.set(Machine::Dead);
    pass(0).await;
    assert_eq!(scene.state(&scene.web), "unready");
    let scene = scene.change_leader().await;
    pass(300).await;
    assert_eq!(scene.ready(), ["Unknown", REBOOTING]);
    assert_eq!(scene.state(&scene.web), "unready");
    pass(7).await;
    assert_eq!(scene.state(&scene.web), "evicted");
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn bare_pod_eviction_delay_restarts_after_a_shutdown_of_the_whole_cluster() {
    let scene = Scene::start().await;
    let (bare, impatient) = (scene.bare_pod("bare", json!({})), scene.bare_pod("impatient", tolerating(60)));
    scene.report("False", SHUTTING_DOWN);
    scene.set(Machine::Dead);
    pass(10).await;
    // The masters are off too, and come back before this node.
    let scene = scene.change_leader_after(Duration::from_secs(600)).await;
    pass(10).await;
    assert_eq!([scene.state(&bare), scene.state(&impatient)], ["unready", "evicted"]);
    pass(285).await;
    assert_eq!(scene.state(&bare), "unready");
    pass(7).await;
    assert_eq!(scene.state(&bare), "evicted");
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn self_reported_not_ready_node_keeps_its_pods_only_if_the_runtime_is_unreachable() {
    for (reason, machine, expected) in [
        (SHUTTING_DOWN, Machine::WithoutAgent, "evicted"),
        ("KubeletNotReady", Machine::Healthy, "evicted"),
        (RUNTIME_UNREACHABLE, Machine::Healthy, "ready"),
    ] {
        let scene = Scene::start().await;
        scene.report("False", reason);
        scene.set(machine);
        pass(3).await;
        assert_eq!(scene.state(&scene.web), expected, "{reason}");
        scene.world.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn explicit_toleration_seconds_override_the_default_eviction_delays() {
    for machine in [Machine::WithoutAgent, Machine::Dead] {
        let scene = Scene::start().await;
        let short = [scene.replica("short", tolerating(2)).await, scene.bare_pod("bare", tolerating(2))];
        let long = scene.replica("long", tolerating(320)).await;
        scene.set(machine);
        pass(6).await;
        assert_eq!(short.each_ref().map(|pod| scene.state(pod)), ["evicted"; 2], "{machine:?}");
        pass(315).await;
        assert_eq!(scene.state(&long), "unready", "{machine:?}");
        pass(4).await;
        assert_eq!(scene.state(&long), "evicted", "{machine:?}");
        scene.world.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn node_without_an_agent_stays_ready_through_its_lease_or_status() {
    let mut scene = Scene::start().await;
    scene.write(&scene.node, |node| node["status"]["nodeInfo"]["kubeletVersion"] = json!("kwok-v0.7.0"));
    for round in 0..6 {
        pass(45).await;
        assert_eq!(scene.ready()[0], "True", "round {round}");
        match round {
            0 | 1 | 5 => scene.renew_lease(),
            2 => scene = scene.change_leader().await,
            _ => scene.write(&scene.node, |node| {
                node["status"]["conditions"][0]["lastHeartbeatTime"] = json!(time::format((scene.clock)()));
            }),
        }
    }
    pass(49).await;
    assert_eq!(scene.state(&scene.web), "ready");
    pass(1).await;
    assert_eq!(scene.ready(), ["Unknown", "NodeStatusUnknown"]);
    pass(2).await;
    assert_eq!(scene.state(&scene.web), "evicted");
    // It returns, and has the long grace period again.
    scene.report("True", "KubeletReady");
    pass(45).await;
    assert_eq!(scene.ready()[0], "True");
    assert!(scene.world.value(&scene.node).unwrap()["spec"]["taints"].is_null());
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn node_that_never_reports_gets_a_one_minute_grace_period() {
    let mut scene = Scene::start().await;
    scene.node = scene.world.create(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "new"}}));
    pass(59).await;
    assert_eq!(scene.ready(), ["", ""]);
    pass(1).await;
    assert_eq!(scene.ready(), ["Unknown", "NodeStatusNeverUpdated"]);
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn renewed_node_lease_does_not_delay_a_new_leaders_detection_of_a_dead_agent() {
    let scene = Scene::start().await;
    scene.set(Machine::Dead);
    let scene = scene.change_leader().await;
    pass(2).await;
    scene.renew_lease();
    pass(2).await;
    assert_eq!(scene.ready(), ["Unknown", "NodeStatusUnknown"]);
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn mass_failure_keeps_evictions_suspended_across_a_leader_change() {
    let scene = Scene::start().await;
    for name in ["n1", "n2"] {
        let key = Key::new("nodes", "", name);
        scene.write(&key, |node| node["status"]["nodeInfo"]["kubeletVersion"] = json!("kwok-v0.7.0"));
    }
    pass(60).await;
    assert_eq!(scene.ready()[0], "Unknown");
    assert!(scene.has_event("EvictionsHeld", "Too many nodes"));
    let scene = scene.change_leader().await;
    pass(60).await;
    assert_eq!(scene.state(&scene.web), "ready");
    scene.world.stop().await;
}
