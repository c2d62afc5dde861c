//! Preemption in passes of the loop. The tests named `conformance_…` have the substance of upstream's conformance tests of
//! `SchedulerPreemption`.

use std::collections::{BTreeMap, BTreeSet};

use objects::{Key, conditions};
use placement::claims;
use registry::events::Recorder;
use registry::value_of;
use serde_json::{Value, json};
use state::Change;

use super::engine::Engine;
use super::engine_tests::{Stepper, on};
use super::tests::{node, pod, put};
use crate::fixtures::dice;

const BUDGETS: &str = "poddisruptionbudgets.policy";

fn ranked(name: &str, priority: i64, cores: i64) -> Value {
    let mut pod = pod(name, &cores.to_string());
    pod["spec"]["priority"] = json!(priority);
    pod["spec"]["terminationGracePeriodSeconds"] = json!(45);
    pod
}

/// A ready pod with the label `app: a`.
fn running(node: &str, name: &str, priority: i64, cores: i64) -> Value {
    let mut pod = on(node, ranked(name, priority, cores));
    pod["metadata"]["labels"] = json!({"app": "a"});
    pod["status"] = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
    pod
}

fn using(claim: &str, mut pod: Value) -> Value {
    pod["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]);
    pod
}

fn budget(app: &str, allowed: i64) -> Value {
    json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": app, "namespace": "d", "uid": app},
        "spec": {"selector": {"matchLabels": {"app": app}}}, "status": {"disruptionsAllowed": allowed}})
}

fn class(provisioner: &str) -> Value {
    json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "s", "uid": "s"},
        "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"})
}

fn claim(name: &str, mode: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name, "namespace": "d", "uid": name},
        "spec": {"storageClassName": "s", "accessModes": [mode], "resources": {"requests": {"storage": "1Gi"}}}})
}

fn volume(mode: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "v", "uid": "v"},
        "spec": {"storageClassName": "s", "accessModes": [mode], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/v"}}})
}

impl Stepper {
    /// A cluster with nodes n1, n2, … of four cores, and these objects.
    async fn with(nodes: usize, objects: Vec<Value>) -> Self {
        let mut stepper = Self::new();
        put(&stepper.store, json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "d", "uid": "d"}}))
            .await;
        for number in 1..=nodes {
            put(&stepper.store, node(&format!("n{number}"), "4")).await;
        }
        stepper.add(objects).await;
        stepper
    }

    async fn add(&mut self, objects: Vec<Value>) {
        for object in objects {
            put(&self.store, object).await;
        }
        self.settle().await;
    }

    fn read(&self, resource: &str, name: &str) -> Value {
        value_of(self.store.current().get(&Key::new(resource, "d", name)).unwrap()).unwrap()
    }

    fn nominated(&self, pod: &str) -> String {
        self.store
            .current()
            .get(&Key::new("pods", "d", pod))
            .unwrap()
            .meta()
            .field("status.nominatedNodeName")
            .to_owned()
    }

    fn terminating(&self) -> Vec<String> {
        let state = self.store.current();
        state.list(&"pods".into()).filter(|pod| pod.meta().deleting).map(|pod| pod.key.name.to_string()).collect()
    }

    /// Removes the terminating pods, as their agents would.
    async fn finish(&mut self) {
        self.terminating().iter().for_each(|pod| self.delete(pod));
        self.settle().await;
    }
}

/// Two full nodes, and one pod of the lowest priority.
async fn preempts_only_the_lowest(priority: i64) {
    let pods = vec![
        running("n1", "low", 1, 2),
        running("n1", "b", 50, 2),
        running("n2", "c", 50, 2),
        running("n2", "d", 50, 2),
    ];
    let mut stepper = Stepper::with(2, pods).await;
    stepper.add(vec![ranked("p", priority, 2)]).await;
    assert_eq!(stepper.terminating(), ["low"]);
    assert_eq!([stepper.nominated("p"), stepper.node_of("p")], ["n1", ""]);
    stepper.finish().await;
    assert_eq!([stepper.nominated("p"), stepper.node_of("p")], ["", "n1"]);
    assert!(stepper.terminating().is_empty());
    assert_eq!(stepper.engine.mirror.snapshot.nodes.iter().map(|node| node.pods.len()).sum::<usize>(), 4);
}

#[tokio::test]
async fn conformance_high_priority_pod_preempts_only_the_lowest_priority_pod() {
    preempts_only_the_lowest(100).await;
}

#[tokio::test]
async fn conformance_critical_pod_preempts_only_the_lowest_priority_pod() {
    preempts_only_the_lowest(2_000_000_000).await;
}

#[tokio::test]
async fn conformance_a_victim_has_the_disruption_condition() {
    let mut victim = running("n1", "low", 1, 4);
    victim["metadata"]["finalizers"] = json!(["example.com/keep"]);
    let mut stepper = Stepper::with(1, vec![victim]).await;
    let (recorder, mut notes) = Recorder::to_channel(8);
    stepper.writer.recorder = recorder;
    stepper.add(vec![ranked("p", 9, 4)]).await;
    let victim = stepper.read("pods", "low");
    assert!(conditions::is_true(&victim["status"], "DisruptionTarget"));
    assert_eq!(conditions::field(&victim["status"], "DisruptionTarget", "reason"), "PreemptionByScheduler");
    assert_eq!(victim["metadata"]["deletionGracePeriodSeconds"], 45);
    assert_eq!(
        conditions::field(&stepper.read("pods", "p")["status"], "PodScheduled", "message"),
        "0/1 nodes are available: 1 Insufficient cpu. preemption: waiting for pods to leave the nominated node n1."
    );
    let notes = std::iter::from_fn(|| notes.try_recv().ok()).map(|note| format!("{}: {}", note.reason, note.message));
    assert_eq!(
        notes.collect::<Vec<_>>(),
        [
            "Preempted: Preempted by pod p with priority 9 on node n1: Insufficient cpu",
            "Preempting: Preempting low on node n1: Insufficient cpu"
        ]
    );
}

#[tokio::test]
async fn conformance_replacements_of_victims_stay_pending_and_cause_no_more_preemption() {
    let mut stepper = Stepper::with(0, vec![node("n1", "10")]).await;
    stepper.add(vec![ranked("rs1-0", 1, 2), ranked("rs2-0", 2, 3), ranked("rs3-0", 3, 4)]).await;
    stepper.add(vec![ranked("p", 4, 5)]).await;
    assert_eq!(stepper.terminating(), ["rs1-0", "rs2-0"]);
    stepper.add(vec![ranked("rs1-1", 1, 2), ranked("rs2-1", 2, 3)]).await;
    // There is room for the first replacement now, but not beside the nominated pod.
    stepper.delete("rs1-0");
    stepper.settle().await;
    stepper.finish().await;
    assert_eq!(["p", "rs3-0", "rs1-1", "rs2-1"].map(|name| stepper.node_of(name)), ["n1", "n1", "", ""]);
    assert!(stepper.terminating().is_empty());
}

#[tokio::test]
async fn preemption_is_written_atomically() {
    for changed in [("pods", "d", "a"), ("pods", "d", "p"), (BUDGETS, "d", "a"), ("nodes", "", "n1")] {
        let objects = vec![running("n1", "a", 1, 2), running("n1", "b", 1, 2), budget("a", 3)];
        let mut stepper = Stepper::with(1, objects).await;
        put(&stepper.store, ranked("p", 9, 4)).await;
        let key = Key::new(changed.0, changed.1, changed.2);
        let object = std::sync::Arc::clone(&stepper.store.current().get(&key).unwrap().object);
        stepper.direct.before_next_proposal(move |direct| {
            direct.write(vec![Change::Delete { key: key.clone() }]);
            direct.write(vec![Change::Put { key, object }]);
        });
        let written = |stepper: &Stepper| {
            let allowed = stepper.read(BUDGETS, "a")["status"]["disruptionsAllowed"].as_i64().unwrap();
            (stepper.nominated("p"), stepper.terminating().len(), allowed)
        };
        stepper.step().await;
        assert_eq!(written(&stepper), (String::new(), 0, 3), "{changed:?}");
        stepper.engine.retry_failed();
        stepper.step().await;
        assert_eq!(written(&stepper), ("n1".to_owned(), 2, 1), "{changed:?}");
    }
}

#[tokio::test]
async fn two_preemptions_do_not_spend_the_same_disruption_budget_allowance() {
    let mut other = running("n3", "other", 5, 4);
    other["metadata"]["labels"] = json!({});
    let objects = vec![running("n1", "a1", 1, 4), running("n2", "a2", 1, 4), other, budget("a", 1)];
    let mut stepper = Stepper::with(3, objects).await;
    stepper.add(vec![ranked("p", 9, 4), ranked("q", 9, 4)]).await;
    assert_eq!(stepper.terminating(), ["a2", "other"]);
}

#[tokio::test]
async fn new_leader_keeps_nominations_and_evicts_no_further_pods() {
    let pods = vec![running("n1", "a", 1, 2), running("n1", "b", 1, 2), running("n2", "c", 2, 4)];
    let mut stepper = Stepper::with(2, pods).await;
    stepper.add(vec![ranked("p", 9, 4)]).await;
    stepper.delete("a");
    stepper.engine = Engine::default();
    stepper.add(vec![ranked("replacement", 1, 2)]).await;
    assert_eq!(stepper.terminating(), ["b"]);
    assert_eq!(stepper.node_of("replacement"), "");
    // The room is free again once the nominated pod is deleted.
    stepper.delete("p");
    stepper.settle().await;
    assert_eq!(stepper.node_of("replacement"), "n1");
}

#[tokio::test]
async fn nomination_is_cleared_by_a_higher_priority_pod_or_node_loss() {
    let mut stepper = Stepper::with(1, vec![running("n1", "a", 1, 4), ranked("medium", 5, 4)]).await;
    stepper.add(vec![ranked("high", 9, 4)]).await;
    assert_eq!([stepper.nominated("medium"), stepper.nominated("high")], ["", "n1"]);
    let mut silent = node("n1", "4");
    silent["status"]["conditions"][0]["status"] = json!("Unknown");
    stepper.add(vec![silent]).await;
    assert_eq!(stepper.nominated("high"), "");
    stepper.add(vec![node("n1", "4")]).await;
    stepper.finish().await;
    assert_eq!([stepper.node_of("medium"), stepper.node_of("high")], ["", "n1"]);
}

#[tokio::test]
async fn victims_replacement_created_with_a_node_name_is_not_preempted_again() {
    let pinned = |name: &str| {
        let mut pod = running("n1", name, 1, 1);
        pod["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "s", "uid": "s", "controller": true}]);
        pod
    };
    // The first list does not show how a pod got its node.
    let mut stepper = Stepper::with(1, vec![pinned("first"), ranked("p", 9, 4)]).await;
    assert_eq!(stepper.terminating(), ["first"]);
    stepper.add(vec![pinned("second")]).await;
    stepper.finish().await;
    assert!(stepper.terminating().is_empty());
    assert_eq!(stepper.nominated("p"), "");
}

#[tokio::test]
async fn victims_too_large_for_one_transaction_are_evicted_in_one_round() {
    let large = ["a", "b", "c", "d"].map(|name| {
        let mut pod = running("n1", name, 1, 1);
        pod["spec"]["containers"][0]["args"] = json!(["x".repeat(1500 << 10)]);
        pod
    });
    let mut stepper = Stepper::with(1, large.into()).await;
    stepper.add(vec![ranked("p", 9, 4)]).await;
    assert_eq!(stepper.terminating(), ["a", "b", "c", "d"]);
    stepper.finish().await;
    assert_eq!(stepper.node_of("p"), "n1");
}

#[tokio::test]
async fn preemption_and_nomination_takeover_work_for_pods_too_large_for_one_transaction() {
    let large = |mut pod: Value| {
        pod["spec"]["containers"][0]["args"] = json!(["x".repeat(1500 << 10)]);
        pod
    };
    let mut stepper = Stepper::with(1, vec![large(running("n1", "a", 1, 4))]).await;
    stepper.add(vec![large(ranked("medium", 5, 4))]).await;
    assert_eq!(stepper.terminating(), ["a"]);
    assert_eq!(stepper.nominated("medium"), "n1");
    stepper.add(vec![large(ranked("high", 9, 4))]).await;
    assert_eq!(stepper.nominated("high"), "n1");
    stepper.finish().await;
    assert_eq!([stepper.node_of("high"), stepper.node_of("medium"), stepper.nominated("medium")], ["n1", "", ""]);
}

#[tokio::test]
async fn pod_whose_volume_is_unavailable_preempts_nothing() {
    let once = || claim("c", "ReadWriteOnce");
    for storage in [
        vec![],
        vec![once()],
        vec![once(), class("kubernetes.io/no-provisioner")],
        // The node has no room for local volumes.
        vec![once(), class(claims::DRIVER)],
        vec![once(), class("disks.example.com")],
    ] {
        let mut stepper = Stepper::with(1, storage.clone()).await;
        stepper.add(vec![running("n1", "a", 1, 4), using("c", ranked("p", 9, 4))]).await;
        assert!(stepper.terminating().is_empty(), "{storage:?}");
    }
}

#[tokio::test]
async fn a_volume_is_provisioned_before_pods_are_evicted_for_it() {
    let objects = vec![class("disks.example.com"), claim("c", "ReadWriteOnce"), running("n1", "a", 1, 4)];
    let mut stepper = Stepper::with(1, objects).await;
    stepper.add(vec![using("c", ranked("p", 9, 4))]).await;
    let (mut claim, mut volume) = (stepper.read("persistentvolumeclaims", "c"), volume("ReadWriteOnce"));
    assert_eq!(claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"], "n1");
    claims::bind_volume(&mut volume, &claim);
    claims::bind_claim(&mut claim, &volume);
    stepper.add(vec![volume, claim]).await;
    assert_eq!(stepper.terminating(), ["a"]);
}

#[tokio::test]
async fn the_volume_of_a_nominated_pod_is_held_for_it() {
    let mut roomy = node("n1", "4");
    roomy["status"]["allocatable"][claims::ROOM] = json!("1536Mi");
    for storage in
        [vec![class("kubernetes.io/no-provisioner"), volume("ReadWriteOnce")], vec![class(claims::DRIVER), roomy]]
    {
        let mut stepper = Stepper::with(2, storage).await;
        stepper.add(["c1", "c2", "c3"].map(|name| claim(name, "ReadWriteOnce")).into()).await;
        let victims =
            [("n1", "a"), ("n1", "b"), ("n2", "c"), ("n2", "d")].map(|(node, name)| running(node, name, 1, 2));
        stepper.add(victims.into()).await;
        stepper.add(vec![using("c1", ranked("p", 9, 2)), using("c2", ranked("q", 9, 2))]).await;
        assert_eq!(stepper.terminating().len(), 1, "there is one volume for two pods");
        stepper.engine = Engine::default();
        stepper.add(vec![using("c3", ranked("small", 1, 0))]).await;
        stepper.finish().await;
        assert_eq!(["p", "q", "small"].map(|name| stepper.node_of(name).is_empty()), [false, true, true]);
        assert!(stepper.terminating().is_empty());
    }
}

#[tokio::test]
async fn pod_using_a_read_write_once_pod_claim_is_preempted() {
    let mode = "ReadWriteOncePod";
    let objects = vec![class("kubernetes.io/no-provisioner"), volume(mode), claim("c", mode), running("n1", "a", 0, 1)];
    let mut stepper = Stepper::with(2, objects).await;
    stepper.add(vec![using("c", ranked("user", 1, 1))]).await;
    let node = stepper.node_of("user");
    stepper.add(vec![using("c", ranked("p", 9, 1))]).await;
    assert_eq!(stepper.terminating(), ["user"]);
    stepper.add(vec![using("c", ranked("replacement", 1, 1))]).await;
    stepper.finish().await;
    assert_eq!([stepper.node_of("p"), stepper.node_of("replacement")], [node.as_str(), ""]);
}

/// What the property test knows of a pod.
#[derive(Debug, Clone, PartialEq)]
struct Seen {
    priority: i64,
    cores: i64,
    node: String,
    nominated: String,
    deleting: bool,
}

/// A random cluster of three nodes with eight cores each.
struct Round {
    stepper: Stepper,
    seed: u64,
    /// Priority and cores by name.
    specs: BTreeMap<String, (i64, i64)>,
    /// Pods that have evicted others, and have not been displaced since.
    preemptors: BTreeSet<String>,
    evictions: usize,
}

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const CORES: i64 = 8;

/// The cores of the pods that are on a node or nominated for it, and that `counts` selects.
fn load(pods: &BTreeMap<String, Seen>, node: &str, counts: impl Fn(&Seen) -> bool) -> i64 {
    pods.values().filter(|pod| (pod.node == node || pod.nominated == node) && counts(pod)).map(|pod| pod.cores).sum()
}

impl Round {
    fn pods(&self) -> BTreeMap<String, Seen> {
        let state = self.stepper.store.current();
        let pods = state.list(&"pods".into()).map(|pod| {
            let (meta, (priority, cores)) = (pod.meta(), self.specs[&*pod.key.name]);
            let [node, nominated] =
                ["spec.nodeName", "status.nominatedNodeName"].map(|path| meta.field(path).to_owned());
            (pod.key.name.to_string(), Seen { priority, cores, node, nominated, deleting: meta.deleting })
        });
        pods.collect()
    }

    /// Pods are running and ready from the start, so that they count for their budgets.
    async fn create(&mut self, priority: i64, cores: i64) {
        let name = format!("p{:03}", self.specs.len());
        let mut pod = running("", &name, priority, cores);
        pod["metadata"]["labels"]["app"] = json!(format!("app{cores}"));
        self.specs.insert(name, (priority, cores));
        put(&self.stepper.store, pod).await;
    }

    fn allowed(&self) -> Vec<i64> {
        let allowed =
            |cores| self.stepper.read(BUDGETS, &format!("app{cores}"))["status"]["disruptionsAllowed"].as_i64();
        (1..=4).map(|cores| allowed(cores).unwrap_or(0)).collect()
    }

    /// Makes one pass and checks it; then replaces its victims, as their controllers would.
    async fn step(&mut self) -> bool {
        let (before, mut allowed) = (self.pods(), self.allowed());
        let has_worked = self.stepper.step().await;
        let after = self.pods();
        let changed = || after.iter().filter(|(name, pod)| before[*name] != **pod);
        let victims: Vec<&Seen> = changed().map(|(_, pod)| pod).filter(|pod| pod.deleting).collect();
        let nominee = changed().find(|(_, pod)| !pod.nominated.is_empty());
        for node in NODES {
            assert!(load(&after, node, |pod| !pod.node.is_empty()) <= CORES, "{node} is overcommitted");
            assert!(
                load(&after, node, |pod| !pod.deleting) <= CORES,
                "a pod that is nominated for {node} will not fit"
            );
        }
        for (name, pod) in changed().filter(|(name, pod)| pod.node.is_empty() && !before[*name].nominated.is_empty()) {
            let (_, higher) = nominee.expect("a nomination ends only for another");
            assert!(
                higher.priority > pod.priority && higher.nominated == before[name].nominated,
                "{name} is displaced"
            );
            self.preemptors.remove(name);
        }
        if !victims.is_empty() {
            let (name, pod) = nominee.expect("victims are evicted with a nomination");
            assert!(self.preemptors.insert(name.clone()), "{name} evicts twice");
            for node in NODES {
                // The pod itself is part of the load of its nominated node.
                let own = if node == pod.nominated { 0 } else { pod.cores };
                let taken = load(&after, node, |other| !other.node.is_empty() || other.priority >= pod.priority);
                assert!(taken + own > CORES, "{name} fits on {node} without victims");
            }
            let staying = load(&after, &pod.nominated, |other| {
                !other.deleting && (other.nominated.is_empty() || other.priority >= pod.priority)
            });
            for victim in &victims {
                assert!(victim.priority < pod.priority && victim.node == pod.nominated, "{victim:?} for {pod:?}");
                assert!(staying + victim.cores > CORES, "{victim:?} could have stayed beside {pod:?}");
                let left = &mut allowed[victim.cores as usize - 1];
                *left = (*left - 1).max(0);
            }
        }
        assert_eq!(self.allowed(), allowed);
        self.evictions += victims.len();
        for victim in victims {
            self.create(victim.priority, victim.cores).await;
        }
        has_worked
    }

    async fn play(seed: u64) -> usize {
        let stepper = Stepper::with(0, NODES.map(|name| node(name, &CORES.to_string())).into()).await;
        let mut round = Self { stepper, seed, specs: BTreeMap::new(), preemptors: BTreeSet::new(), evictions: 0 };
        for cores in 1..=4 {
            put(&round.stepper.store, budget(&format!("app{cores}"), dice(&mut round.seed, 3))).await;
        }
        let mut arrivals = 16;
        for _ in 0..1000 {
            let (has_worked, terminating) = (round.step().await, round.stepper.terminating());
            if !has_worked && arrivals == 0 && terminating.is_empty() {
                round.check_rest();
                return round.evictions;
            }
            match dice(&mut round.seed, 10) {
                0 => round.stepper.engine = Engine::default(),
                1..=3 if !terminating.is_empty() => {
                    round.stepper.delete(&terminating[dice(&mut round.seed, terminating.len() as i64) as usize]);
                }
                _ => {
                    for _ in 0..arrivals.min(1 + dice(&mut round.seed, 2)) {
                        let (priority, cores) = (dice(&mut round.seed, 6) - 1, 1 + dice(&mut round.seed, 4));
                        round.create(priority, cores).await;
                        arrivals -= 1;
                    }
                }
            }
        }
        panic!("the cluster does not come to rest");
    }

    fn check_rest(&self) {
        let pods = self.pods();
        for (name, pod) in pods.iter().filter(|(_, pod)| pod.node.is_empty()) {
            assert!(pod.nominated.is_empty() && !self.preemptors.contains(name), "{name} has evicted in vain");
            for node in NODES {
                assert!(
                    load(&pods, node, |other| other.priority >= pod.priority) + pod.cores > CORES,
                    "{name} could have {node}"
                );
            }
        }
    }
}

#[tokio::test]
async fn high_priority_pod_is_scheduled_in_random_clusters() {
    let mut evictions = 0;
    for seed in 0..200 {
        // Shown if the test fails.
        println!("seed {seed}");
        evictions += Box::pin(Round::play(seed)).await;
    }
    assert!(evictions > 400, "only {evictions} evictions");
}
