//! Tests of the deletion of namespaces.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use objects::Status;

use super::*;

/// The message of a condition of a namespace.
fn said(world: &World, namespace: &Key, kind: &str) -> String {
    let value = world.value(namespace).unwrap_or_default();
    conditions::field(&value["status"], kind, "message").to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_is_deleted_with_all_its_objects() {
    let world = World::start(&["n1"]).await;
    let namespace = world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}}));
    world
        .until("it is furnished", |world| world.value(&Key::new("serviceaccounts", "team", "default")).is_some())
        .await;
    let mut value = deployment(3, "a");
    value["metadata"]["namespace"] = json!("team");
    let key = world.create(value);
    world.rolled_out(&key, 3).await;
    let held = world.create(json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "held", "namespace": "team", "finalizers": ["example.com/mine"]}}));
    world.delete(&namespace, Propagation::Background);
    world
        .until("it says what it waits for", |world| {
            let value = world.value(&namespace).unwrap();
            let remain = conditions::is_true(&value["status"], "NamespaceFinalizersRemaining");
            remain && world.list("pods", "team").is_empty()
        })
        .await;
    world.put(vec![Change::Delete { key: held }]);
    world.until("it is gone", |world| world.value(&namespace).is_none()).await;
    let state = world.store.current();
    assert_eq!(kind::all().iter().map(|kind| state.list_in(&kind.resource(), "team").count()).sum::<usize>(), 0);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_does_not_wait_for_the_retries_of_its_jobs() {
    let world = World::start(&[]).await;
    let namespace = world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}}));
    world.create(json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j", "namespace": "team"},
        "spec": {"completionMode": "Indexed", "completions": 1, "backoffLimitPerIndex": 1,
            "template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}}}}));
    world.until("it is at work", |world| !world.list("pods", "team").is_empty()).await;
    world.delete(&namespace, Propagation::Background);
    world.until("it is gone", |world| world.value(&namespace).is_none()).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_are_deleted_before_other_objects() {
    let world = World::start(&[]).await;
    let namespace = world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}}));
    let policy = world.create(json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": "closed", "namespace": "team"}, "spec": {"podSelector": {}}}));
    let pod = world.create(json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "held", "namespace": "team", "finalizers": ["example.com/mine"]},
        "spec": {"containers": [{"name": "c", "image": "a"}]}}));
    world.delete(&namespace, Propagation::Background);
    world
        .until("it says what it waits for", |world| {
            said(world, &namespace, "NamespaceContentRemaining")
                == "Some resources are remaining: pods. has 1 resource instances"
                && said(world, &namespace, "NamespaceFinalizersRemaining")
                    .ends_with("example.com/mine in 1 resource instances")
        })
        .await;
    assert!(world.value(&policy).is_some(), "the pod may still run");
    world.put(vec![Change::Delete { key: pod }]);
    world.until("it is gone", |world| world.value(&namespace).is_none()).await;
    assert!(world.value(&policy).is_none());
    world.stop().await;
}

const FLUNDERS: &str = "/apis/wardle.example.com/v1/namespaces/team/flunders";

/// Aggregated API servers: `wardle` and `inside` have flunders, the one for metrics has no deletable objects, `silent`
/// does not exist, and `hanging` does not respond.
#[derive(Default)]
struct Others {
    flunders: Mutex<Vec<Value>>,
    away: AtomicBool,
}

impl Others {
    fn answer(&self, method: &str, path: &str) -> Result<Value, Status> {
        if self.away.load(Ordering::Relaxed) {
            return Err(Status::unavailable("gone fishing"));
        }
        let resource = |name: &str, verbs: &[&str]| {
            let resource = json!({"name": name, "namespaced": true, "kind": "Thing", "verbs": verbs});
            Ok(json!({"kind": "APIResourceList", "resources": [resource]}))
        };
        let mut flunders = self.flunders.lock().unwrap();
        match (method, path.split('?').next().unwrap_or("")) {
            ("GET", "/apis/wardle.example.com/v1" | "/apis/inside.example.com/v1") => {
                resource("flunders", &["delete", "deletecollection", "list"])
            }
            ("GET", "/apis/metrics.k8s.io/v1beta1") => resource("pods", &["get", "list"]),
            ("GET", FLUNDERS) => Ok(json!({"kind": "FlunderList", "items": *flunders})),
            ("DELETE", FLUNDERS) => {
                flunders.retain(|one| one["metadata"]["finalizers"].is_array());
                Ok(json!({"kind": "Status", "status": "Success"}))
            }
            _ => Err(Status::no_such_path()),
        }
    }
}

impl ExtensionServers for Others {
    fn request<'a>(&'a self, _: &'a Value, method: &'a str, path: &'a str) -> BoxFuture<'a, Result<Value, Status>> {
        let (answer, hangs) = (self.answer(method, path), path.starts_with("/apis/hanging.example.com/"));
        Box::pin(async move { if hangs { std::future::pending().await } else { answer } })
    }

    fn probe<'a>(&'a self, service: &'a Value) -> BoxFuture<'a, Result<(), (&'static str, String)>> {
        let silent = service["spec"]["group"] == "silent.example.com";
        let answer = if silent { Err(("ServiceNotFound", "there is none".to_owned())) } else { Ok(()) };
        Box::pin(async move { answer })
    }
}

/// A cluster without nodes, whose masters reach these servers.
fn beside(others: &Arc<Others>) -> World {
    let (store, direct) = DirectProposer::start();
    let (liveness, shutdown) = (Arc::clone(&direct.liveness), Shutdown::new());
    let options = Options::new("PEM", seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
    let registry = Arc::new(Registry::new(store.clone(), Arc::clone(others) as _, registry::Options::default()));
    let fenced = FencedStore::new(store.clone(), direct.lead(1));
    let running = tokio::spawn(run(fenced, registry, Arc::clone(&liveness), options, shutdown.stopping()));
    World { store, direct, liveness, shutdown, running }
}

/// Creates the APIService of a server that runs in this namespace.
fn registered(world: &World, name: &str, home: &str) -> Key {
    let (version, group) = name.split_once('.').unwrap();
    world.create(json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": name},
        "spec": {"group": group, "version": version, "groupPriorityMinimum": 1000, "versionPriority": 15,
            "service": {"namespace": home, "name": "others"}}}))
}

#[tokio::test(start_paused = true)]
async fn objects_of_aggregated_servers_are_deleted_with_their_namespace() {
    let others = Arc::new(Others::default());
    *others.flunders.lock().unwrap() = vec![
        json!({"metadata": {"name": "a"}}),
        json!({"metadata": {"name": "b", "finalizers": ["example.com/mine"]}}),
    ];
    let world = beside(&others);
    let wardle = registered(&world, "v1.wardle.example.com", "default");
    world.until("it is there", |world| world.condition(&wardle, "Available") == "True").await;
    let namespace = world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}}));
    world.delete(&namespace, Propagation::Background);
    world
        .until("it says what it waits for", |world| {
            said(world, &namespace, "NamespaceContentRemaining")
                == "Some resources are remaining: flunders.wardle.example.com has 1 resource instances"
                && said(world, &namespace, "NamespaceFinalizersRemaining")
                    .ends_with("example.com/mine in 1 resource instances")
        })
        .await;
    others.flunders.lock().unwrap().clear();
    // There is no notification: the namespace is reconciled again after a delay.
    world.until("it is gone", |world| world.value(&namespace).is_none()).await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn namespace_deletion_waits_only_for_unavailable_api_services_with_namespaced_objects() {
    let others = Arc::new(Others::default());
    let world = beside(&others);
    let wardle = registered(&world, "v1.wardle.example.com", "default");
    let metrics = registered(&world, "v1beta1.metrics.k8s.io", "default");
    let silent = registered(&world, "v1.silent.example.com", "default");
    // A server in the namespace itself cannot become available again.
    let inside = registered(&world, "v1.inside.example.com", "team");
    world
        .until("it is known what they keep", |world| {
            [&wardle, &inside].iter().all(|key| world.condition(key, "KeepsNamespacedObjects") == "True")
                && world.condition(&metrics, "KeepsNamespacedObjects") == "False"
                && world.condition(&silent, "Available") == "False"
        })
        .await;
    others.away.store(true, Ordering::Relaxed);
    let namespace = world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}}));
    world.delete(&namespace, Propagation::Background);
    let begins = "Discovery failed for some groups, 1 failing: unable to retrieve the complete list of server APIs: \
                  wardle.example.com/v1: gone fishing; ";
    world
        .until("it says whom it waits for", |world| {
            said(world, &namespace, "NamespaceDeletionDiscoveryFailure").starts_with(begins)
        })
        .await;
    // After the deletion of its APIService, the objects of a server do not matter.
    world.put(vec![Change::Delete { key: wardle }]);
    world.until("it is gone", |world| world.value(&namespace).is_none()).await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_hanging_server_does_not_delay_other_namespaces() {
    let world = beside(&Arc::default());
    // All objects exist before the controllers start, which reconcile namespaces by name.
    let hanging = registered(&world, "v1.hanging.example.com", "default");
    let mut value = world.value(&hanging).unwrap();
    value["status"]["conditions"] = json!([{"type": "Available", "status": "True"}]);
    let kind = kind::by_resource(&hanging.resource).unwrap();
    world.put(vec![Change::Put { key: hanging, object: Arc::new(Object::new(kind, &value).unwrap()) }]);
    let ending = |name: &str| {
        let key = world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}));
        world.delete(&key, Propagation::Background);
    };
    ["a", "b", "c", "d", "team"].into_iter().for_each(ending);
    let pod = world.create(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "team"},
        "spec": {"containers": [{"name": "c", "image": "a"}]}}));
    let began = Instant::now();
    world.until("the pod is gone", |world| world.value(&pod).is_none()).await;
    assert!(began.elapsed() < Duration::from_secs(5), "it waited for the server: {:?}", began.elapsed());
    world.stop().await;
}
