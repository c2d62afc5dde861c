//! Single passes of the loop: what they read, what they retry, and what follows a failed write.

use events::Recorder;
use objects::Key;
use serde_json::{Value, json};
use state::{Change, Command};
use store::Store;
use store::testing::DirectProposer;

use super::tests::{node, pod, put, registry, world};
use super::*;

/// A scheduler whose passes are made by the test.
pub(super) struct Stepper {
    pub store: Store,
    pub direct: Arc<DirectProposer>,
    pub writer: Writer,
    pub engine: Engine,
}

impl Stepper {
    pub fn new() -> Self {
        let (store, direct, fenced) = world();
        let writer = Writer { store: fenced, registry: registry(&store), recorder: Recorder::to_channel(1).0 };
        Self { store, direct, writer, engine: Engine::default() }
    }

    /// Makes passes until nothing is due; returns whether anything was.
    pub async fn settle(&mut self) -> bool {
        let mut passes = 0;
        while self.step().await {
            passes += 1;
            assert!(passes < 1000, "the scheduler does not come to rest");
        }
        passes > 0
    }

    /// Makes one pass if one is due; returns whether it was.
    pub async fn step(&mut self) -> bool {
        let state = self.store.current();
        self.engine.catch_up(&state, false);
        if !self.engine.has_work() {
            return false;
        }
        let writes = self.engine.decide(&state, Instant::now());
        let failed = self.writer.write(writes, &state).await;
        self.engine.undo(&failed);
        true
    }

    pub fn node_of(&self, pod: &str) -> String {
        self.store.current().get(&Key::new("pods", "d", pod)).unwrap().meta().field("spec.nodeName").to_owned()
    }

    pub fn delete(&self, pod: &str) {
        self.direct.write(vec![Change::Delete { key: Key::new("pods", "d", pod) }]);
    }
}

pub(super) fn on(node: &str, mut pod: Value) -> Value {
    pod["spec"]["nodeName"] = json!(node);
    pod
}

#[tokio::test]
async fn one_more_pod_costs_the_same_in_a_cluster_ten_times_as_large() {
    let mut costs = Vec::new();
    for nodes in [5, 50] {
        let mut stepper = Stepper::new();
        for number in 0..nodes {
            put(&stepper.store, node(&format!("n{number}"), "64")).await;
            let metadata = json!({"name": format!("c{number}"), "namespace": "d", "uid": format!("c{number}")});
            put(&stepper.store, json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata}))
                .await;
            put(&stepper.store, pod(&format!("huge{number}"), "65")).await;
        }
        for number in 0..nodes * 10 {
            put(&stepper.store, on(&format!("n{}", number % nodes), pod(&format!("old{number}"), "1"))).await;
        }
        put(&stepper.store, pod("first", "2")).await;
        stepper.settle().await;
        let before = (stepper.store.current().visits(), stepper.engine.planner.evaluations());
        put(&stepper.store, pod("second", "2")).await;
        stepper.settle().await;
        costs.push((stepper.store.current().visits() - before.0, stepper.engine.planner.evaluations() - before.1));
        assert_eq!(stepper.node_of("second"), "n1");
    }
    assert_eq!(costs[0], costs[1], "objects visited, and nodes evaluated");
}

#[tokio::test]
async fn unschedulable_pods_are_retried_only_after_changes_that_can_help() {
    let mut stepper = Stepper::new();
    put(&stepper.store, node("n1", "1")).await;
    put(&stepper.store, on("n1", pod("old", "600m"))).await;
    put(&stepper.store, pod("next", "600m")).await;
    put(&stepper.store, pod("huge", "2")).await;
    assert!(stepper.settle().await);

    let mut running = on("n1", pod("old", "600m"));
    running["status"]["phase"] = json!("Running");
    let mut heartbeat = node("n1", "1");
    heartbeat["status"]["conditions"][0]["lastHeartbeatTime"] = json!("2026-01-01T00:00:00Z");
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "c", "namespace": "d", "uid": "c"}});
    for change in [running, heartbeat, claim, on("n1", pod("other", "1m"))] {
        put(&stepper.store, change.clone()).await;
        assert!(!stepper.settle().await, "{change}");
    }

    stepper.delete("old");
    stepper.settle().await;
    assert_eq!(stepper.node_of("next"), "n1");
    stepper.delete("other");
    assert!(!stepper.settle().await, "the huge pod does not fit on the empty node either");
    put(&stepper.store, node("n1", "3")).await;
    stepper.settle().await;
    assert_eq!(stepper.node_of("huge"), "n1");
}

#[tokio::test]
async fn unschedulable_condition_follows_the_generation_of_the_pod() {
    let mut stepper = Stepper::new();
    let read = |store: &Store| ::registry::value_of(store.current().get(&Key::new("pods", "d", "a")).unwrap()).unwrap();
    put(&stepper.store, pod("a", "1")).await;
    stepper.settle().await;
    let mut changed = read(&stepper.store);
    changed["spec"]["activeDeadlineSeconds"] = json!(60);
    changed["metadata"]["generation"] = json!(2);
    put(&stepper.store, changed).await;
    stepper.settle().await;
    assert_eq!(read(&stepper.store)["status"]["conditions"][0]["observedGeneration"], 2);
}

#[tokio::test]
async fn pod_deleted_during_binding_does_not_fail_its_batch_and_frees_its_resources() {
    let mut stepper = Stepper::new();
    put(&stepper.store, node("n1", "3")).await;
    for name in ["a", "b", "c", "d"] {
        put(&stepper.store, pod(name, "1")).await;
    }
    stepper.direct.before_next_proposal(|direct| {
        direct.write(vec![Change::Delete { key: Key::new("pods", "d", "b") }]);
    });
    stepper.settle().await;
    assert_eq!(["a", "c", "d"].map(|name| stepper.node_of(name)), ["n1"; 3]);
}

#[tokio::test]
async fn a_failed_binding_is_retried_and_counted_once() {
    let mut stepper = Stepper::new();
    put(&stepper.store, node("n1", "1")).await;
    put(&stepper.store, pod("a", "1")).await;
    stepper.direct.fail(Some(store::Error::Unavailable("no leader".into())));
    stepper.settle().await;
    stepper.direct.fail(None);
    assert_eq!(stepper.node_of("a"), "");
    stepper.engine.retry_failed();
    stepper.settle().await;
    assert_eq!(stepper.node_of("a"), "n1");
    assert_eq!(stepper.engine.mirror.snapshot.nodes[0].requested.cpu_milli, 1000);
}

#[tokio::test]
async fn changes_whose_events_were_compacted_are_not_missed() {
    let mut stepper = Stepper::new();
    put(&stepper.store, node("n1", "1")).await;
    put(&stepper.store, pod("a", "1")).await;
    stepper.settle().await;
    stepper.delete("a");
    put(&stepper.store, pod("b", "1")).await;
    stepper.direct.apply(&Command::Compact { until: stepper.store.current().revision() });
    stepper.settle().await;
    assert_eq!(stepper.node_of("b"), "n1");
}

#[tokio::test]
async fn pods_at_the_size_limit_are_bound() {
    let mut stepper = Stepper::new();
    put(&stepper.store, node("n1", "4")).await;
    for name in ["a", "b", "c"] {
        let mut large = pod(name, "1");
        let free = store::OBJECT_BYTES_MAX - large.to_string().len();
        large["spec"]["containers"][0]["args"] = json!(["x".repeat(free - 64)]);
        put(&stepper.store, large).await;
    }
    stepper.settle().await;
    assert_eq!(["a", "b", "c"].map(|name| stepper.node_of(name)), ["n1"; 3]);
}

#[tokio::test]
async fn binding_that_cannot_be_written_is_reported_on_the_pod() {
    let (mut stepper, (recorder, mut notes)) = (Stepper::new(), Recorder::to_channel(8));
    stepper.writer.recorder = recorder;
    put(&stepper.store, node("n1", "4")).await;
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "s", "uid": "s"},
        "provisioner": "example.org/disks", "volumeBindingMode": "WaitForFirstConsumer"});
    put(&stepper.store, class).await;
    // Its annotations have no space for the selected node.
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "c", "namespace": "d", "uid": "c", "annotations": {"a": "x".repeat((256 << 10) - 1)}},
        "spec": {"storageClassName": "s", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    put(&stepper.store, claim).await;
    let mut user = pod("p", "1");
    user["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]);
    put(&stepper.store, user).await;
    stepper.settle().await;
    let state = stepper.store.current();
    let user = state.get(&Key::new("pods", "d", "p")).unwrap().to_value().unwrap();
    assert_eq!(user["status"]["conditions"][0]["reason"], "SchedulerError");
    let mut notes = std::iter::from_fn(|| notes.try_recv().ok());
    assert!(
        notes.any(|note| note.warning && note.reason == "FailedScheduling" && note.message.contains("annotations"))
    );
    stepper.engine.retry_failed();
    stepper.settle().await;
    assert_eq!(stepper.store.current().revision(), state.revision(), "a retry writes nothing");
}
