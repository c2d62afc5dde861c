//! The scheduling loop over a proposer that applies at once.

use objects::{Key, Object, kind};
use serde_json::{Value, json};
use state::{Change, Origin};
use store::Store;
use store::testing::DirectProposer;
use tokio::time::Instant;

use super::*;
use crate::NAME;

pub(super) fn world() -> (Store, Arc<DirectProposer>, FencedStore) {
    let (store, direct) = DirectProposer::start();
    let fenced = FencedStore::new(store.clone(), direct.lead(1));
    (store, direct, fenced)
}

pub(super) fn registry(store: &Store) -> Arc<Registry> {
    Arc::new(Registry::new(store.clone(), Arc::new(registry::Unreachable), registry::Options::default()))
}

pub(super) async fn put(store: &Store, value: Value) {
    let kind = kind::by_kind(value["apiVersion"].as_str().unwrap(), value["kind"].as_str().unwrap()).unwrap();
    let metadata = &value["metadata"];
    let namespace = metadata["namespace"].as_str().unwrap_or("");
    let key = Key::new(kind.resource(), namespace, metadata["name"].as_str().unwrap());
    let change = Change::Put { key, object: Arc::new(Object::new(kind, &value).unwrap()) };
    let deadline = Instant::now() + Duration::from_secs(5);
    store.transact(Origin::Client("t".into()), vec![], vec![change], deadline).await.unwrap();
}

pub(super) fn node(name: &str, cpu: &str) -> Value {
    let labels = json!({"kubernetes.io/hostname": name});
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "uid": name, "labels": labels}, "spec": {},
        "status": {"allocatable": {"cpu": cpu, "memory": "1Gi", "pods": "110"},
            "conditions": [{"type": "Ready", "status": "True"}]}})
}

pub(super) fn pod(name: &str, cpu: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "d", "uid": name, "generation": 1},
        "spec": {"schedulerName": NAME, "containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]},
        "status": {"phase": "Pending"}})
}

/// Waits until every pod is as `settled` says.
pub(super) async fn until(store: &Store, what: &str, settled: impl Fn(&Value) -> bool) -> Vec<Value> {
    let mut changes = store.changes();
    let waiting = async {
        loop {
            changes.borrow_and_update();
            let state = store.current();
            let pods: Vec<Value> =
                state.list(&"pods".into()).map(|pod| serde_json::from_slice(&pod.object.bytes()).unwrap()).collect();
            if pods.iter().all(&settled) {
                return pods;
            }
            changes.changed().await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(20), waiting).await.unwrap_or_else(|_| panic!("not in time: {what}"))
}

#[tokio::test]
async fn unschedulable_pod_is_bound_once_a_node_is_added() {
    let (store, direct, fenced) = world();
    let shutdown = base::Shutdown::new();
    put(&store, json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "d", "uid": "d"}})).await;
    put(&store, node("n1", "1")).await;
    let running = tokio::spawn(run(fenced, registry(&store), Arc::default(), shutdown.stopping()));
    put(&store, pod("a", "600m")).await;
    put(&store, pod("b", "600m")).await;
    let scheduled = |pod: &Value| pod["status"]["conditions"][0]["status"] == "True";
    until(&store, "one bound, one unscheduled", |pod| pod["status"]["conditions"].is_array()).await;
    let pods = until(&store, "conditions", |pod| pod["status"]["conditions"].is_array()).await;
    assert_eq!(pods.iter().filter(|pod| scheduled(pod)).count(), 1);
    let unscheduled = pods.iter().find(|pod| !scheduled(pod)).unwrap();
    assert_eq!(unscheduled["status"]["conditions"][0]["reason"], "Unschedulable");
    assert_eq!(unscheduled["status"]["conditions"][0]["message"], "0/1 nodes are available: 1 Insufficient cpu.");
    put(&store, node("n2", "1")).await;
    let pods = until(&store, "both bound", |pod| scheduled(pod)).await;
    let mut nodes: Vec<_> = pods.iter().map(|pod| pod["spec"]["nodeName"].as_str().unwrap().to_owned()).collect();
    nodes.sort();
    assert_eq!(nodes, ["n1", "n2"]);
    assert!(pods.iter().all(|pod| pod["metadata"]["generation"] == 1));
    // A newer leader: the loop ends by itself at its next write.
    direct.lead(2);
    put(&store, pod("c", "100m")).await;
    tokio::time::timeout(Duration::from_secs(20), running).await.expect("fenced").unwrap();
    let left = store.current();
    let unbound = left.get(&Key::new("pods", "d", "c")).unwrap();
    assert_eq!(unbound.meta().field("spec.nodeName"), "");
}

#[tokio::test]
async fn a_pending_pod_is_scheduled_when_others_free_resources() {
    let (store, _direct, fenced) = world();
    let shutdown = base::Shutdown::new();
    put(&store, node("n1", "1")).await;
    let mut big = pod("big", "800m");
    big["spec"]["nodeName"] = json!("n1");
    put(&store, big.clone()).await;
    let running = tokio::spawn(run(fenced, registry(&store), Arc::default(), shutdown.stopping()));
    let is = |name: &'static str, status: &'static str| {
        move |pod: &Value| pod["metadata"]["name"] != name || pod["status"]["conditions"][0]["status"] == status
    };
    put(&store, pod("next", "600m")).await;
    until(&store, "no room", is("next", "False")).await;
    // Resized in place, the first one gives room back.
    big["metadata"]["generation"] = json!(2);
    big["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("300m");
    put(&store, big).await;
    until(&store, "room", is("next", "True")).await;

    let term = json!({"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": "kubernetes.io/hostname"});
    let mut friend = pod("friend", "10m");
    friend["spec"]["affinity"] = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    put(&store, friend).await;
    until(&store, "no company", is("friend", "False")).await;
    // Another client binds the matching pod to the node.
    let mut company = pod("db", "10m");
    company["metadata"]["labels"] = json!({"app": "db"});
    company["spec"]["nodeName"] = json!("n1");
    put(&store, company).await;
    until(&store, "company", is("friend", "True")).await;
    shutdown.trigger();
    running.await.unwrap();
}

#[tokio::test]
async fn scheduler_binds_all_of_a_thousand_pending_pods() {
    let (store, _, fenced) = world();
    let shutdown = base::Shutdown::new();
    for number in 0..10 {
        put(&store, node(&format!("n{number}"), "64")).await;
    }
    for number in 0..1000 {
        put(&store, pod(&format!("p{number:04}"), "100m")).await;
    }
    let running = tokio::spawn(run(fenced, registry(&store), Arc::default(), shutdown.stopping()));
    until(&store, "all bound", |pod| pod["spec"]["nodeName"].is_string()).await;
    shutdown.trigger();
    running.await.unwrap();
}

#[tokio::test]
async fn the_scheduler_reports_that_it_is_ready_even_without_pods() {
    let (store, _direct, fenced) = world();
    let (ready, shutdown) = (Arc::new(Standby::default()), base::Shutdown::new());
    let running = tokio::spawn(run(fenced, registry(&store), Arc::clone(&ready), shutdown.stopping()));
    tokio::time::timeout(Duration::from_secs(20), ready.progress().wait_for(Option::is_some)).await.unwrap().unwrap();
    shutdown.trigger();
    running.await.unwrap();
}

#[tokio::test]
async fn a_revision_is_reported_as_handled_only_after_its_pod_is_bound() {
    let (store, direct, fenced) = world();
    let standby = Arc::new(Standby::default());
    let shutdown = base::Shutdown::new();
    put(&store, node("n1", "1")).await;
    put(&store, pod("a", "100m")).await;
    let (seen, at_binding) = tokio::sync::oneshot::channel();
    let progress = standby.progress();
    direct.before_next_proposal(move |_| seen.send(*progress.borrow()).unwrap());
    let running = tokio::spawn(run(fenced, registry(&store), Arc::clone(&standby), shutdown.stopping()));
    assert_eq!(at_binding.await.unwrap(), None);

    // The first change needs a plan, and the second does not.
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "e", "uid": "e"}});
    for change in [pod("b", "100m"), namespace] {
        put(&store, change).await;
        let revision = Some(store.current().revision());
        let mut progress = standby.progress();
        let handled = progress.wait_for(|handled| *handled >= revision);
        tokio::time::timeout(Duration::from_secs(20), handled).await.unwrap().unwrap();
        assert!(store.current().list(&"pods".into()).all(|pod| pod.meta().field("spec.nodeName") == "n1"));
    }
    shutdown.trigger();
    running.await.unwrap();
}
