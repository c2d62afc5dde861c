//! Tests that a change costs the controllers about as much in a cluster ten times as large, counted in objects visited.

use network_model::floating;
use rollout_model::annotations::ROLLBACK;
use state::Term;

use super::*;
use crate::ControllerStatus;

/// The sizes of the two clusters that are compared.
const SIZES: [usize; 2] = [8, 80];
/// The order of the controllers varies, and adds syncs to some runs. The cheapest of so many runs counts at each size.
const RUNS: usize = 5;
/// A settled cluster has had no write for this long. The backlog does not include Events that are being recorded.
const QUIET: Duration = Duration::from_millis(20);
/// The interval between the changes of a burst. The paused clock advances only when the controllers have read each.
const BURST_INTERVAL: Duration = Duration::from_millis(1);

/// A named change.
pub(super) type Case = (&'static str, fn(&Cluster));

/// A settled cluster with everything in the namespace `default`. For each index below its size it has a node `n{index}`,
/// and a Deployment of two pods, a Service and a PodDisruptionBudget named `app-{index}` with that label `app`. It also
/// has the DaemonSet `daemon` and a quota. Nodes stay ready without heartbeats for the length of a test.
pub(super) struct Cluster {
    pub world: World,
    status: Arc<ControllerStatus>,
}

impl Cluster {
    pub async fn start(size: usize) -> Self {
        let (store, direct) = DirectProposer::start();
        let (liveness, shutdown) = (Arc::clone(&direct.liveness), Shutdown::new());
        let mut options = Options::new("PEM", seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
        options.node_grace = Duration::from_secs(3600);
        let status = Arc::clone(&options.status);
        let fenced = FencedStore::new(store.clone(), direct.lead(1));
        let running = tokio::spawn(run(fenced, registry(&store), Arc::clone(&liveness), options, shutdown.stopping()));
        let cluster = Self { world: World { store, direct, liveness, shutdown, running }, status };
        cluster.settle().await;
        for index in 0..size {
            let name = format!("app-{index}");
            let metadata = json!({"name": name, "namespace": "default"});
            cluster.add_node(&format!("n{index}"));
            cluster.add_workload("Deployment", &name, json!({"replicas": 2}));
            cluster.world.create(json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata,
                "spec": {"clusterIP": "None", "selector": {"app": name}, "ports": [{"port": 80}]}}));
            cluster
                .world
                .create(json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata,
                "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": name}}}}));
        }
        cluster.add_workload("DaemonSet", "daemon", json!({}));
        cluster.settle().await;
        cluster.world.create(json!({"apiVersion": "v1", "kind": "ResourceQuota",
            "metadata": {"name": "all", "namespace": "default"}, "spec": {"hard": {"pods": "1000"}}}));
        cluster.settle().await;
        assert_eq!(cluster.world.live_pods().len(), 3 * size);
        cluster
    }

    /// Creates a ready node.
    pub fn add_node(&self, name: &str) {
        self.world.create(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
    }

    /// Creates a workload whose pods have its name as the label `app`.
    pub fn add_workload(&self, kind: &str, name: &str, mut spec: Value) {
        let (version, restart) = if kind == "Job" { ("batch/v1", "Never") } else { ("apps/v1", "Always") };
        spec["template"] = json!({"metadata": {"labels": {"app": name}},
            "spec": {"restartPolicy": restart, "containers": [{"name": "c", "image": "i"}]}});
        if kind != "Job" {
            spec["selector"] = json!({"matchLabels": {"app": name}});
        }
        self.world.create(
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": "default"}, "spec": spec}),
        );
    }

    /// The key of a pod with this label `app`.
    pub fn pod_of(&self, app: &str) -> Key {
        let state = self.world.store.current();
        state.find(&"pods".into(), "default", Term::Label("app", app)).next().expect("a pod").key.clone()
    }

    /// Changes any part of an object, also its status.
    pub fn overwrite(&self, key: &Key, mutate: impl FnOnce(&mut Value)) {
        let mut value = self.world.value(key).unwrap();
        mutate(&mut value);
        let object = Arc::new(Object::new(kind::by_resource(&key.resource).unwrap(), &value).unwrap());
        self.world.put(vec![Change::Put { key: key.clone(), object }]);
    }

    /// Acts as the scheduler and the agents until the controllers are idle. Pods that are not pinned run on `n0`.
    pub async fn settle(&self) {
        let mut last_write = (self.world.store.current().revision(), tokio::time::Instant::now());
        let is_idle = async || {
            self.run_pods();
            let revision = self.world.store.current().revision();
            if revision != last_write.0 {
                last_write = (revision, tokio::time::Instant::now());
            }
            match self.status.backlog() {
                Some(backlog) if backlog.busy.is_empty() && last_write.1.elapsed() >= QUIET => Ok(()),
                other => Err(format!("{other:?}")),
            }
        };
        let wait = testkit::Wait::new("idle controllers").within(Duration::from_secs(30));
        wait.poll_async(is_idle).await.unwrap();
    }

    fn run_pods(&self) {
        let (state, pods) = (self.world.store.current(), "pods".into());
        for pod in state.find(&pods, "", Term::node("")) {
            self.overwrite(&pod.key, |value| {
                value["spec"]["nodeName"] = value.pointer(TIE).cloned().unwrap_or_else(|| json!("n0"));
            });
            self.overwrite(&pod.key, |value| {
                let ip = format!("10.244.{}.{}", pod.created.0 / 250 % 250, 1 + pod.created.0 % 250);
                value["status"] = json!({"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}],
                    "conditions": [{"type": "Ready", "status": "True"}]});
            });
        }
        for pod in state.find(&pods, "", Term::Deleting) {
            self.world.put(vec![Change::Delete { key: pod.key.clone() }]);
        }
    }
}

/// Makes the changes one after the other in a small and in a large cluster, and compares the objects visited for each.
/// The test must run on a paused clock.
pub(super) async fn assert_constant_cost(cases: &[Case]) {
    assert_constant_cost_after(&[], cases).await;
}

/// The same after some steps whose cost does not count.
pub(super) async fn assert_constant_cost_after(steps: &[fn(&Cluster)], cases: &[Case]) {
    let mut costs = Vec::new();
    for size in SIZES {
        let mut lowest = vec![u64::MAX; cases.len()];
        for _ in 0..RUNS {
            for (lowest, cost) in lowest.iter_mut().zip(measure(size, steps, cases).await) {
                *lowest = cost.min(*lowest);
            }
        }
        costs.push(lowest);
    }
    let rows = cases.iter().zip(&costs[0]).zip(&costs[1]).map(|(((name, _), small), large)| (*name, *small, *large));
    let rows: Vec<(&str, u64, u64)> = rows.collect();
    println!("visits in the small and the large cluster: {rows:?}");
    // Each scan adds at least the difference of the sizes. The order in which controllers run varies, and with it the
    // number of syncs, by about a tenth.
    let slack = (SIZES[1] - SIZES[0]) as u64 / 2;
    let growing: Vec<_> = rows.iter().filter(|(_, small, large)| *large > small + small / 6 + slack).collect();
    assert!(growing.is_empty(), "these changes cost more in a larger cluster: {growing:?}");
}

/// The objects that are visited for each case, in a new cluster.
async fn measure(size: usize, steps: &[fn(&Cluster)], cases: &[Case]) -> Vec<u64> {
    let cluster = Cluster::start(size).await;
    for step in steps {
        step(&cluster);
        cluster.settle().await;
    }
    let visits = || cluster.world.store.current().visits();
    let mut costs = Vec::new();
    for (_, change) in cases {
        let before = visits();
        change(&cluster);
        cluster.settle().await;
        costs.push(visits() - before);
    }
    cluster.world.stop().await;
    costs
}

fn deployment_key(name: &str) -> Key {
    Key::new("deployments.apps", "default", name)
}

#[tokio::test(start_paused = true)]
async fn a_change_of_a_workload_costs_the_same_in_a_larger_cluster() {
    assert_constant_cost(&[
        ("new Deployment", |cluster| cluster.add_workload("Deployment", "new", json!({"replicas": 3}))),
        ("rollout", |cluster| {
            cluster.world.edit(&deployment_key("app-1"), |value| {
                value["spec"]["template"]["spec"]["containers"][0]["image"] = json!("newer");
            });
        }),
        ("scale down", |cluster| {
            cluster.world.edit(&deployment_key("app-2"), |value| value["spec"]["replicas"] = json!(1));
        }),
        ("pod status update", |cluster| {
            cluster
                .overwrite(&cluster.pod_of("app-3"), |pod| pod["status"]["conditions"][0]["status"] = json!("False"));
        }),
        ("move", |cluster| {
            let request = rollout_model::Move { cause: rollout_model::Cause::Eviction, target: None };
            cluster.overwrite(&cluster.pod_of("app-0"), |pod| request.request(&mut pod["status"], base::clock::now()));
        }),
        ("pod deletion", |cluster| cluster.world.delete(&cluster.pod_of("app-4"), Propagation::Background)),
        ("orphaned pod", |cluster| {
            cluster.world.edit(&cluster.pod_of("app-5"), |pod| pod["metadata"]["ownerReferences"] = json!([]));
        }),
        ("background deletion", |cluster| cluster.world.delete(&deployment_key("app-6"), Propagation::Background)),
        ("foreground deletion", |cluster| cluster.world.delete(&deployment_key("app-7"), Propagation::Foreground)),
        ("new StatefulSet", |cluster| cluster.add_workload("StatefulSet", "db", json!({"replicas": 2}))),
        ("new Job", |cluster| cluster.add_workload("Job", "job", json!({}))),
        ("completed Job", |cluster| {
            cluster.overwrite(&cluster.pod_of("job"), |pod| pod["status"] = json!({"phase": "Succeeded"}));
        }),
        ("deleted Job", |cluster| {
            cluster.world.delete(&Key::new("jobs.batch", "default", "job"), Propagation::Background);
        }),
        ("new ServiceAccount", |cluster| {
            let metadata = json!({"name": "new", "namespace": "default"});
            cluster.world.create(json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}));
        }),
        ("new Node", |cluster| cluster.add_node("new")),
        ("node status update", |cluster| {
            cluster
                .overwrite(&Key::new("nodes", "", "n1"), |node| node["status"]["images"] = json!([{"names": ["i"]}]));
        }),
        ("daemon pod deletion", |cluster| cluster.world.delete(&cluster.pod_of("daemon"), Propagation::Background)),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn judging_a_release_costs_the_same_in_a_larger_cluster() {
    fn opt_in(cluster: &Cluster) {
        rollbacks::set_level(&cluster.world, state::level::ROLLBACKS);
        let namespace = Key::new("namespaces", "", "default");
        cluster.world.edit(&namespace, |value| value["metadata"]["annotations"][ROLLBACK] = json!("5m"));
    }
    fn crash(cluster: &Cluster) {
        cluster.overwrite(&cluster.pod_of("app-1"), rollbacks::crash_twice);
    }
    let cases: [Case; 4] = [
        ("release", |cluster| {
            cluster.world.edit(&deployment_key("app-1"), |value| {
                value["spec"]["template"]["spec"]["containers"][0]["image"] = json!("newer");
            });
        }),
        ("crash of a proven pod", |cluster| cluster.overwrite(&cluster.pod_of("app-2"), rollbacks::crash_twice)),
        ("rollback", crash),
        ("namespace label", |cluster| {
            assert_eq!(cluster.world.condition(&deployment_key("app-1"), "RolledBack"), "True");
            cluster
                .world
                .edit(&Key::new("namespaces", "", "default"), |value| value["metadata"]["labels"]["a"] = json!("b"));
        }),
    ];
    assert_constant_cost_after(&[opt_in], &cases).await;
}

/// Only the validation of pools reads all nodes, and the choice of a holder for the policy Cluster.
#[tokio::test(start_paused = true)]
async fn floating_addresses_cost_the_same_in_a_larger_cluster() {
    use floating_addresses::{annotate, apply_pool, create_service, holders, raise_level};
    fn node(name: &str) -> Key {
        Key::new("nodes", "", name)
    }
    let steps: [fn(&Cluster); 3] = [
        |cluster| raise_level(&cluster.world),
        |Cluster { world, .. }| {
            for (host, value) in (1..).zip(world.list("nodes", "")) {
                let name = value["metadata"]["name"].as_str().unwrap();
                annotate(world, &node(name), floating::NETWORKS, &format!("10.0.0.{host}/24"));
            }
            apply_pool(world, "lan", &["10.0.0.200-10.0.0.209"]);
            // The second is held by `n1`. Changes of `n0` cost more anyway, because it runs all pods.
            create_service(world, 1, 80, json!({}), "Cluster");
            create_service(world, 3, 80, json!({}), "Cluster");
        },
        // Not measured: the number of syncs for a new Service varies too much with the order of the controllers.
        |Cluster { world, .. }| {
            let service = create_service(world, 2, 80, json!({}), "Local");
            world.edit(&service, |value| value["spec"]["selector"] = json!({"app": "app-1"}));
        },
    ];
    let cases: [Case; 5] = [
        ("status update of the holder", |cluster| {
            assert_eq!(holders(&cluster.world), "n0 n1 n0");
            cluster.overwrite(&node("n1"), |node| node["status"]["images"] = json!([{"names": ["i"]}]));
        }),
        ("stop of another node", |cluster| annotate(&cluster.world, &node("n2"), floating::STOPPING, "true")),
        ("conflict", |cluster| {
            annotate(&cluster.world, &node("n1"), floating::CONFLICTS, "10.0.0.201=02:00:00:00:00:01")
        }),
        ("endpoint change", |cluster| cluster.world.delete(&cluster.pod_of("app-1"), Propagation::Background)),
        ("release", |cluster| cluster.world.delete(&Key::new("services", "default", "s1"), Propagation::Background)),
    ];
    assert_constant_cost_after(&steps, &cases).await;
}

/// A change of a zone's CPUs reaches only the Services that are divided by them, and no sync reads all nodes.
#[tokio::test(start_paused = true)]
async fn topology_hints_cost_the_same_in_a_larger_cluster() {
    use topology::{MODE, ZONE};
    fn change_node(cluster: &Cluster, change: fn(&mut Value)) {
        cluster.overwrite(&Key::new("nodes", "", "n1"), change);
    }
    fn hints(cluster: &Cluster) -> usize {
        // By the index, because these visits count too.
        let (state, resource) = (cluster.world.store.current(), "endpointslices.discovery.k8s.io".into());
        let mut count = 0;
        for name in ["app-1", "app-2"] {
            for slice in state.find(&resource, "default", Term::Label("kubernetes.io/service-name", name)) {
                count += String::from_utf8_lossy(&slice.object.bytes()).matches("forZones").count();
            }
        }
        count
    }
    let prepare: fn(&Cluster) = |cluster| {
        let nodes = crate::framework::runner::keys_of(cluster.world.store.current().list(&"nodes".into()));
        for (key, zone) in nodes.iter().zip(["a", "b"].into_iter().cycle()) {
            cluster.overwrite(key, |node| {
                node["metadata"]["labels"][ZONE] = json!(zone);
                node["status"]["allocatable"] = json!({"cpu": "4"});
            });
        }
        let service = |name: &str| Key::new("services", "default", name);
        cluster.world.edit(&service("app-1"), |value| value["metadata"]["annotations"] = json!({MODE: "Auto"}));
        cluster.world.edit(&service("app-2"), |value| value["spec"]["trafficDistribution"] = json!("PreferSameNode"));
    };
    let cases: [Case; 5] = [
        ("node status update", |cluster| {
            assert_eq!(hints(cluster), 4);
            change_node(cluster, |node| node["status"]["images"] = json!([{"names": ["i"]}]));
        }),
        ("endpoint change", |cluster| cluster.world.delete(&cluster.pod_of("app-1"), Propagation::Background)),
        ("more CPUs", |cluster| change_node(cluster, |node| node["status"]["allocatable"]["cpu"] = json!("5"))),
        ("node without a zone", |cluster| change_node(cluster, |node| node["metadata"]["labels"] = json!({}))),
        ("end of the automatic mode", |cluster| {
            assert_eq!(hints(cluster), 2);
            let service = Key::new("services", "default", "app-1");
            cluster.world.edit(&service, |service| service["metadata"]["annotations"] = json!({}));
        }),
    ];
    assert_constant_cost_after(&[prepare], &cases).await;
}

#[tokio::test(start_paused = true)]
async fn pods_that_become_ready_in_a_burst_cause_few_status_writes() {
    let cluster = Cluster::start(1).await;
    cluster.add_workload("Deployment", "web", json!({"replicas": 20}));
    cluster.settle().await;
    let state = cluster.world.store.current();
    let pods: Vec<Key> =
        crate::framework::runner::keys_of(state.find(&"pods".into(), "default", Term::Label("app", "web")));
    let set_ready = |pod: &Key, ready: &str| {
        cluster.overwrite(pod, |value| value["status"]["conditions"][0]["status"] = json!(ready));
    };
    pods.iter().for_each(|pod| set_ready(pod, "False"));
    cluster.settle().await;
    let before = cluster.world.store.current().revision();
    for pod in &pods {
        set_ready(pod, "True");
        tokio::time::sleep(BURST_INTERVAL).await;
    }
    assert_eq!(cluster.world.value(&deployment_key("web")).unwrap()["status"]["availableReplicas"], 20);
    for resource in ["replicasets.apps", "deployments.apps"] {
        let writes = cluster.world.store.current().events_after(&resource.into(), before).unwrap().count();
        assert!(writes <= 2, "{writes} writes of {resource}");
    }
    cluster.world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn replicated_volumes_cost_the_same_in_a_larger_cluster() {
    use placement::claims::{DRIVER, REPLICAS, replicas};
    use replica_model::{Record, Replication};
    fn claim() -> Key {
        Key::new("persistentvolumeclaims", "default", "n1")
    }
    let prepare: fn(&Cluster) = |cluster| {
        for index in 1..cluster.world.list("nodes", "").len() {
            let (name, other) = (format!("n{index}"), format!("n{}", index - 1));
            let named = json!({"namespace": "default", "name": name});
            let volume = cluster.world.create(json!({"apiVersion": "v1", "kind": "PersistentVolume",
                "metadata": {"name": name}, "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
                    "claimRef": named, "csi": {"driver": DRIVER, "volumeHandle": name}}}));
            cluster.overwrite(&volume, |it| {
                let replication =
                    Replication::new(it["metadata"]["uid"].as_str().unwrap(), Record::new(0, &name, &other));
                replicas::store(it, &replication);
            });
            cluster.world.create(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": named,
                "spec": {"storageClassName": "", "accessModes": ["ReadWriteOnce"],
                    "resources": {"requests": {"storage": "1Gi"}}}}));
        }
    };
    let cases: [Case; 2] = [
        ("node status update", |cluster| {
            assert_eq!(
                conditions::field(&cluster.world.value(&claim()).unwrap()["status"], "Replicated", "reason"),
                "Syncing"
            );
            cluster
                .overwrite(&Key::new("nodes", "", "n1"), |node| node["status"]["images"] = json!([{"names": ["i"]}]));
        }),
        ("conversion to one copy", |cluster| {
            cluster.overwrite(&claim(), |it| it["metadata"]["annotations"][REPLICAS] = json!("1"));
        }),
    ];
    assert_constant_cost_after(&[prepare], &cases).await;
}
