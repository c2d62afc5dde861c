//! Tests of the leader's part in failover leases.

use placement::failover::{OPT_IN, PODS, RENEW_TIME, REQUESTED, STOPPED_AFTER_MS};

use super::*;

impl Scene {
    /// The pod of a StatefulSet that has opted in, on `n1`, and its uid.
    async fn leased(&self, name: &str, spec: Value) -> (Key, String) {
        let pod = self.pod_of("StatefulSet", name, spec).await;
        self.opt(name, "lease").await;
        let uid = self.uid(&pod);
        (pod, uid)
    }

    async fn opt(&self, set: &str, value: &str) {
        let key = Key::new("statefulsets.apps", "default", set);
        self.world.edit(&key, |set| set["metadata"]["annotations"] = json!({OPT_IN: value}));
        pass(1).await;
    }

    fn uid(&self, pod: &Key) -> String {
        self.world.value(pod).map(|pod| pod["metadata"]["uid"].as_str().unwrap().to_owned()).unwrap_or_default()
    }

    fn is_requested(&self, pod: &Key) -> bool {
        self.world.value(pod).unwrap()["metadata"]["annotations"][REQUESTED] == "true"
    }

    /// Renews the Lease of `n1` with the promise that these pods stop within 51 s.
    fn promise(&self, uids: &str) -> Key {
        let now = time::format_micro((self.clock)());
        let annotations = json!({PODS: uids, STOPPED_AFTER_MS: "51000", RENEW_TIME: now});
        self.world.create(json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": {"renewTime": now},
            "metadata": {"name": "n1", "namespace": "kube-node-lease", "annotations": annotations}}))
    }

    /// A bound claim of the class `shared` on an NFS server, or on the disk of `n1`. Returns a pod spec that uses it.
    fn claim(&self, name: &str, is_local: bool) -> Value {
        let mut volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
            "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "shared"}});
        if is_local {
            volume["spec"]["csi"] = json!({"driver": placement::claims::DRIVER, "volumeHandle": name});
            placement::claims::give_to(&mut volume, "n1");
        } else {
            volume["spec"]["nfs"] = json!({"server": "nfs.example", "path": "/data"});
        }
        self.world.create(volume);
        self.world.create(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": name, "namespace": "default"}, "spec": {"volumeName": name, "storageClassName": "shared",
                "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}));
        json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]})
    }
}

#[tokio::test(start_paused = true)]
async fn pod_is_replaced_once_the_stop_deadline_after_the_last_renewal_passes() {
    let scene = Scene::start().await;
    let (pod, uid) = scene.leased("db", json!({})).await;
    assert!(scene.is_requested(&pod));
    scene.promise(&uid);
    scene.set(Machine::Dead);
    pass(49).await;
    assert!(scene.has_event("FailoverPending", "lease of n1") && !scene.has_event("EvictionDeferred", "StatefulSet"));
    // A late renewal.
    scene.promise(&uid);
    pass(50).await;
    assert_eq!(scene.uid(&pod), uid);
    // A new leader does not know how old the renewal is.
    let scene = scene.change_leader().await;
    pass(50).await;
    assert_eq!(scene.uid(&pod), uid);
    pass(2).await;
    assert!(![uid, String::new()].contains(&scene.uid(&pod)));
    assert!(scene.has_event("FailedOver", "lease of n1 has expired"));
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failover_deletes_the_pod_only_on_the_precondition_of_an_unchanged_node_lease() {
    let scene = Scene::start().await;
    let (pod, uid) = scene.leased("db", json!({})).await;
    scene.promise(&uid);
    scene.world.direct.inspect(|state, transaction| {
        if transaction.changes.iter().any(|change| matches!(change, Change::Delete { key } if &*key.name == "db-0")) {
            let lease = state.get(&Key::new("leases.coordination.k8s.io", "kube-node-lease", "n1")).unwrap();
            let unchanged = state::Precondition::Unchanged { key: lease.key.clone(), revision: lease.revision };
            assert!(transaction.preconditions.contains(&unchanged));
        }
    });
    scene.set(Machine::Dead);
    pass(52).await;
    assert_ne!(scene.uid(&pod), uid);
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pod_without_a_stop_deadline_waits_until_its_node_is_out_of_service() {
    let scene = Scene::start().await;
    let (downgraded, uid) = scene.leased("downgraded", json!({})).await;
    let late = scene.pod_of("StatefulSet", "late", json!({})).await;
    let lease = scene.promise(&uid);
    pass(1).await;
    scene.write(&lease, |lease| lease["spec"]["renewTime"] = json!(time::format_micro((scene.clock)())));
    scene.set(Machine::Dead);
    pass(10).await;
    scene.opt("late", "lease").await;
    let uids = || [scene.uid(&downgraded), scene.uid(&late)];
    let before = uids();
    pass(600).await;
    assert_eq!(uids(), before);
    assert!(scene.has_event("FailoverUnavailable", "whose agent holds no failover lease"));
    let taint = json!({"key": placement::claims::OUT_OF_SERVICE, "effect": "NoExecute"});
    scene.write(&scene.node, |node| node["spec"]["taints"].as_array_mut().unwrap().push(taint));
    pass(1).await;
    assert!(uids().iter().all(|uid| !before.contains(uid)));
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pod_does_not_fail_over_while_its_node_is_ready_or_after_it_opts_out() {
    let scene = Scene::start().await;
    let (pod, uid) = scene.leased("db", json!({})).await;
    scene.promise(&uid);
    pass(100).await;
    assert_eq!(scene.uid(&pod), uid);
    scene.opt("db", "yes").await;
    assert!(!scene.is_requested(&pod) && scene.has_event("FailoverUnavailable", "is \"yes\": set it to \"lease\""));
    scene.set(Machine::Dead);
    pass(100).await;
    assert_eq!(scene.uid(&pod), uid);
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn storage_class_enables_failover_for_shared_volumes_and_failover_releases_them() {
    let scene = Scene::start().await;
    let specs = [scene.claim("nfs", false), scene.claim("disk", true), scene.claim("other", false)];
    pass(1).await;
    let [shared, local, excluded] = specs;
    let shared = scene.pod_of("StatefulSet", "shared", shared).await;
    let local = scene.pod_of("StatefulSet", "local", local).await;
    let excluded = scene.pod_of("StatefulSet", "excluded", excluded).await;
    scene.opt("excluded", "none").await;
    scene
        .world
        .create(json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "shared"},
        "provisioner": "nfs.example", "parameters": {"failover": "lease"}}));
    pass(1).await;
    let pods = [&shared, &local, &excluded];
    assert_eq!(pods.map(|pod| scene.is_requested(pod)), [true, false, false]);
    assert!(scene.has_event("FailoverUnavailable", "no other node can use the volume of claim \"disk\""));
    let in_use = json!(["kubernetes.io/nfs/nfs", "kubernetes.io/nfs/other"]);
    scene.write(&scene.node, |node| node["status"]["volumesInUse"] = in_use);
    let before = pods.map(|pod| scene.uid(pod));
    scene.promise(&before.join(","));
    scene.set(Machine::Dead);
    pass(52).await;
    assert_eq!(pods.map(|pod| before.contains(&scene.uid(pod))), [false, true, true]);
    assert_eq!(scene.world.value(&scene.node).unwrap()["status"]["volumesInUse"], json!(["kubernetes.io/nfs/other"]));
    scene.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn pods_that_exceed_one_transaction_together_fail_over() {
    let (scene, mut pods) = (Scene::start().await, Vec::new());
    for name in ["a", "b", "c"] {
        pods.push(scene.leased(name, json!({})).await);
    }
    scene.promise(&pods.iter().map(|(_, uid)| uid.as_str()).collect::<Vec<_>>().join(","));
    scene.set(Machine::Dead);
    pass(49).await;
    for (pod, _) in &pods {
        scene.write(pod, |pod| {
            pod["metadata"]["finalizers"] = json!(["example.org/hold"]);
            pod["spec"]["containers"][0]["args"] = json!(["x".repeat(1_500_000)]);
        });
    }
    pass(3).await;
    assert!(pods.iter().all(|(pod, _)| scene.world.value(pod).unwrap()["status"]["phase"] == "Failed"));
    scene.world.stop().await;
}
