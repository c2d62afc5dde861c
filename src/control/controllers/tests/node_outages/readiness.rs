//! The readiness of a lost node's pods and endpoints until their eviction.

use super::*;

impl Scene {
    /// Puts a Service in front of the pod `web`, and lets `n1` die until it is marked.
    async fn lose_endpoint(&self) {
        self.write(&self.web, |pod| pod["status"]["podIP"] = json!("10.244.0.2"));
        self.world.create(json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "default"},
            "spec": {"selector": {"app": "web"}, "clusterIP": "None", "ipFamilies": ["IPv4"], "ports": [{"port": 80}]}}));
        self.world.until("the endpoint serves", |_| self.serving() == [true; 2]).await;
        self.set(Machine::Dead);
        self.world.until("the endpoint is withdrawn", |_| self.serving() == [false; 2]).await;
    }

    /// Whether the EndpointSlice and the Endpoints of `web` offer an address.
    fn serving(&self) -> [bool; 2] {
        let slices = self.world.list("endpointslices.discovery.k8s.io", "default");
        let mut own = slices.iter().filter(|slice| slice["metadata"]["labels"]["kubernetes.io/service-name"] == "web");
        let legacy = self.world.value(&Key::new("endpoints", "default", "web")).unwrap_or_default();
        [
            own.any(|slice| slice["endpoints"][0]["conditions"]["serving"] == true),
            legacy["subsets"][0]["addresses"].is_array(),
        ]
    }

    fn writes_of_web(&self) -> usize {
        let state = self.world.store.current();
        let events = state.events_after(&self.web.resource, state::Revision(0)).unwrap();
        events.filter(|event| *event.key() == self.web).count()
    }
}

#[tokio::test(start_paused = true)]
async fn pod_leaves_its_endpoints_with_its_node_and_is_marked_and_evicted_in_one_write() {
    let scene = Scene::start().await;
    let patient = scene.replica("patient", tolerating(3)).await;
    scene.lose_endpoint().await;
    assert_eq!([scene.state(&scene.web), scene.state(&patient)], ["ready", "unready"]);
    let before = scene.writes_of_web();
    pass(10).await;
    assert_eq!((scene.state(&scene.web), scene.writes_of_web()), ("evicted", before + 1));
    assert_eq!(conditions::field(&scene.world.value(&scene.web).unwrap()["status"], "Ready", "reason"), "NodeNotReady");
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn endpoint_returns_with_its_node_without_a_write_of_the_pod() {
    let scene = Scene::start().await;
    scene.lose_endpoint().await;
    let before = scene.writes_of_web();
    scene.set(Machine::Healthy);
    scene.report("True", "KubeletReady");
    pass(10).await;
    assert_eq!((scene.serving(), scene.writes_of_web()), ([true; 2], before));
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pod_is_marked_if_its_eviction_does_not_follow() {
    let scene = Scene::start().await;
    scene.lose_endpoint().await;
    // No other node is left to replace it on.
    scene.write(&Key::new("replicasets.apps", "default", "web"), |set| {
        set["spec"]["template"]["spec"]["nodeName"] = json!("n1")
    });
    pass(7).await;
    assert_eq!(scene.state(&scene.web), "unready");
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pod_is_marked_if_a_mass_failure_cancels_its_eviction() {
    let scene = Scene::start().await;
    scene.set(Machine::Dead);
    pass(3).await;
    scene.set(Machine::DeadWithNeighbor);
    pass(20).await;
    assert!(scene.has_event("EvictionsHeld", "Too many nodes"));
    assert_eq!(scene.state(&scene.web), "unready");
    scene.world.stop().await;
}
