//! Effects are read from histories that are written by hand. `tests/api/insight/drain.rs` runs whole simulations.

use std::sync::Arc;

use objects::{Key, Object, kind};
use plan_model::{Drain, DrainedWorkload, Effect, Refusal};
use rollout_model::{Cause, Failure, Move};
use serde_json::{Value, json};
use state::{Change, Command, Origin, RequestId, State, Stored, Transaction};

use super::Refused;
use super::effects::Outcome;

/// A cluster with the Deployment `web`, whose pods are on the nodes `a` and `b`. The node `a` is drained.
#[derive(Clone)]
struct History {
    state: State,
    entries: u64,
}

fn owned(kind: &str, name: &str, owner: Option<&str>, mut object: Value) -> Value {
    object["apiVersion"] = json!(if kind == "Pod" { "v1" } else { "apps/v1" });
    object["kind"] = json!(kind);
    object["metadata"] = json!({"name": name, "namespace": "shop", "uid": format!("{kind}-{name}")});
    if let Some(owner) = owner {
        let uid = format!("{owner}-web");
        object["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "apps/v1", "kind": owner, "name": "web", "uid": uid, "controller": true}]);
    }
    object
}

/// A ready pod; without a node, one that cannot be scheduled.
fn pod(name: &str, node: &str) -> Value {
    let message = "0/2 nodes are available: 1 Insufficient cpu. preemption: no victims.";
    let status = if node.is_empty() {
        json!({"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False", "message": message}]})
    } else {
        json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]})
    };
    owned("Pod", name, Some("ReplicaSet"), json!({"spec": {"nodeName": node}, "status": status}))
}

impl History {
    fn new(strategy: &str) -> Self {
        Self { state: State::default(), entries: 0 }
            .put(&owned("Deployment", "web", None, json!({"spec": {"strategy": {"type": strategy}}})))
            .put(&owned("ReplicaSet", "web", Some("Deployment"), json!({"spec": {"replicas": 1}})))
            .put(&pod("old", "a"))
    }

    fn write(&self, change: Change) -> Self {
        let mut next = self.clone();
        next.entries += 1;
        let transaction = Transaction {
            id: RequestId(next.entries.into()),
            origin: Origin::Client("test".into()),
            at_ms: 0,
            preconditions: Vec::new(),
            changes: vec![change],
        };
        next.state.apply(next.entries, &Command::Transact(vec![transaction])).unwrap();
        next
    }

    fn put(&self, object: &Value) -> Self {
        let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).unwrap();
        let kind = kind::by_kind(text("/apiVersion"), text("/kind")).unwrap();
        let key = Key::new(kind.resource(), "shop", text("/metadata/name"));
        self.write(Change::Put { key, object: Arc::new(Object::new(kind, object).unwrap()) })
    }

    fn stop_old_pod(&self) -> Self {
        self.write(Change::Delete { key: Key::new("pods", "shop", "old") })
    }

    /// The verdict for a drain that has led from this state to `after`, and that got this answer for the old pod.
    fn verdict(&self, after: &Self, refusal: Option<&str>) -> DrainedWorkload {
        let pod: &Stored = self.state.get(&Key::new("pods", "shop", "old")).unwrap();
        let refused = Vec::from_iter(refusal.map(|message| Refused { pod, message: message.to_owned() }));
        let outcome = Outcome { before: &self.state, after: &after.state, node: "a", refused: &refused };
        outcome.workloads(&[pod]).remove(0).verdict
    }
}

#[test]
fn order_of_start_and_stop_decides_the_effect() {
    let single = History::new("Recreate");
    let moved = single.verdict(&single.put(&pod("new", "b")).stop_old_pod(), None);
    assert_eq!((moved.effect, moved.reason.as_str()), (Effect::ReplacedFirst, ""));

    let down = single.verdict(&single.stop_old_pod().put(&pod("new", "b")), None);
    assert_eq!((down.effect, down.waits_for_node), (Effect::Down, false));
    assert_eq!(down.reason, "its Deployment has the strategy Recreate");

    let pair = single.put(&pod("other", "b"));
    assert_eq!(pair.verdict(&pair.stop_old_pod().put(&pod("new", "b")), None).effect, Effect::Evicted);
}

#[test]
fn failed_move_is_the_reason_for_an_outage_and_for_a_refusal() {
    let before = History::new("RollingUpdate");
    let mut marked = pod("old", "a");
    let request = Move { cause: Cause::Drain, target: None };
    request.fail(&mut marked["status"], Failure::Refused, "its replacement exceeds a quota", base::clock::now());
    let failed = before.put(&marked);

    let down = before.verdict(&failed.stop_old_pod().put(&pod("new", "b")), None);
    assert_eq!((down.effect, down.reason.as_str()), (Effect::Down, "its replacement exceeds a quota"));

    let stays = before.verdict(&failed, Some("Cannot evict pod as it would violate the pod's disruption budget."));
    assert_eq!((stays.effect, stays.refusal), (Effect::Stays, None), "another replica would fail in the same way");
    assert_eq!(stays.reason, "its disruption budget allows no eviction, and its replacement exceeds a quota");
}

#[test]
fn workload_whose_pod_fits_nowhere_is_down_until_the_node_is_uncordoned() {
    let before = History::new("RollingUpdate");
    let workloads = vec![before.verdict(&before.stop_old_pod().put(&pod("new", "")), None)];
    let drain = Drain { node: "a".to_owned(), workloads, ..Drain::default() };
    assert_eq!(drain.lasting_loss().unwrap(), "Deployment shop/web will be down until a is uncordoned.");
    let expected = "Will be down until a is uncordoned\n  \
                    - Deployment shop/web: it fits on no other node (0/2 nodes are available: 1 Insufficient cpu)\n";
    assert_eq!(drain.blocks(), [expected]);
    assert_eq!(drain.workloads[0].hindrance, Some(plan_model::Hindrance::Capacity));
}

#[test]
fn move_whose_replacement_never_becomes_ready_holds_the_drain() {
    let before = History::new("RollingUpdate");
    let workloads = vec![before.verdict(&before, Some(&rollout_model::Moving { detail: "" }.to_string()))];
    let drain = Drain { node: "a".to_owned(), workloads, ..Drain::default() };
    assert_eq!(drain.holdup().unwrap(), "Deployment shop/web cannot leave a: its replacement does not become ready.");
}

#[test]
fn new_pod_on_the_drained_node_is_noticed() {
    let before = History::new("RollingUpdate");
    for (node, expected) in [("a", 1), ("b", 0)] {
        let after = before.put(&pod("new", node));
        let outcome = Outcome { before: &before.state, after: &after.state, node: "a", refused: &[] };
        assert_eq!(outcome.returned().len(), expected);
    }
}

#[test]
fn move_that_waits_for_a_rollout_is_no_obstacle() {
    let second_set = owned("ReplicaSet", "next", Some("Deployment"), json!({"spec": {"replicas": 1}}));
    let rolling = History::new("RollingUpdate").put(&second_set);
    let verdict = rolling.verdict(&rolling, Some(&rollout_model::Moving { detail: "" }.to_string()));
    assert_eq!(verdict.effect, Effect::ReplacedFirst);
    assert!(verdict.reason.contains("waits for its rollout"), "{verdict:?}");
}

#[test]
fn refusal_tells_a_budget_from_an_unready_pod_and_from_a_webhook() {
    let budget = "Cannot evict pod as it would violate the pod's disruption budget.";
    let healthy = History::new("RollingUpdate");
    let mut crashing = pod("other", "b");
    crashing["status"]["conditions"][0]["status"] = json!("False");
    let degraded = healthy.put(&crashing);
    for (before, message, refusal, words) in [
        (&healthy, budget, Some(Refusal::Budget), "allows no eviction"),
        (&degraded, budget, None, "one of its pods is not ready"),
        (&healthy, r#"failed calling webhook "guard": timed out"#, Some(Refusal::FailingWebhook), "timed out"),
        (&healthy, r#"admission webhook "guard" denied the request: no"#, None, "denied the request"),
    ] {
        let verdict = before.verdict(before, Some(message));
        assert_eq!((verdict.effect, verdict.refusal), (Effect::Stays, refusal), "{message}");
        assert!(verdict.reason.contains(words), "{verdict:?}");
    }
}
