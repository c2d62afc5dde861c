//! Sharing saves most bytes of pods and Events, and changes nothing that can be read, stored or compared.

use bytes::BytesMut;
use objects::kind;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::*;
use crate::tests::{apply, reloaded, transaction};
use crate::{Applied, Change, Command, Revision, Row, State, Stored};

/// The versions of a replica, in the order in which they are written.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Stage {
    Created,
    Bound,
    Running,
}

const STAGES: [Stage; 3] = [Stage::Created, Stage::Bound, Stage::Running];

/// Text that differs for each number, like a uid.
fn id(number: usize) -> String {
    format!("{:032x}", StdRng::seed_from_u64(number as u64).random::<u128>())
}

fn pod(set: usize, number: usize, stage: Stage) -> Value {
    let time = format!("2027-01-01T00:00:{:02}Z", number % 60);
    let variables: Vec<Value> = (0..10).map(|at| json!({"name": format!("V{at}"), "value": id(set + at)})).collect();
    let fields: Value = (0..10).map(|at| (format!("k:{{\"name\":\"V{at}\"}}"), json!({"f:value": {}}))).collect();
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("set-{set}-{number}"), "namespace": "d", "uid": id(number), "creationTimestamp": time,
            "managedFields": [{"manager": "kube-controller-manager", "time": time, "fieldsV1": {"f:env": fields}}],
            "ownerReferences": [{"kind": "ReplicaSet", "name": format!("set-{set}"), "uid": id(set), "controller": true}]},
        "spec": {"containers": [{"name": "main", "env": variables}]},
        "status": {"phase": "Pending"}});
    if stage >= Stage::Bound {
        pod["spec"]["nodeName"] = json!(format!("node-{number}"));
    }
    if stage >= Stage::Running {
        let conditions = ["Initialized", "Ready", "ContainersReady", "PodScheduled"]
            .map(|name| json!({"type": name, "status": "True", "lastTransitionTime": time}));
        pod["status"] = json!({"phase": "Running", "podIP": format!("10.0.0.{number}"), "conditions": conditions});
    }
    pod
}

fn event(number: usize) -> Value {
    json!({"apiVersion": "v1", "kind": "Event", "reason": "Pulled", "type": "Normal", "count": 1,
        "metadata": {"name": format!("web-{number}.1"), "namespace": "d", "uid": id(number)},
        "involvedObject": {"apiVersion": "v1", "kind": "Pod", "name": format!("web-{number}"), "namespace": "d"},
        "message": "Container image \"app:1\" already present on machine", "source": {"component": "kubelet"}})
}

fn keyed(value: &Value) -> (Key, Arc<Object>) {
    let kind = kind::by_kind("v1", value["kind"].as_str().unwrap()).unwrap();
    let key = Key::new(kind.resource(), "d", value["metadata"]["name"].as_str().unwrap());
    (key, Arc::new(Object::new(kind, value).unwrap()))
}

fn put(value: &Value) -> Change {
    let (key, object) = keyed(value);
    Change::Put { key, object }
}

fn write(state: &mut State, id: usize, change: Change) -> Applied {
    apply(state, 1, vec![transaction(id as u128, vec![], vec![change])])
}

/// Every version of the resource's objects that the state keeps.
fn versions(state: &State, resource: &str) -> Vec<Arc<Stored>> {
    let resource = resource.into();
    let events = state.events_after(&resource, state.compacted()).unwrap();
    let mut versions: Vec<Arc<Stored>> = events.filter_map(|event| event.previous.clone()).collect();
    versions.extend(state.list(&resource).cloned());
    versions
}

/// The bytes that these versions keep in memory, in percent of their size.
fn percent_kept(versions: &[Arc<Stored>]) -> usize {
    let kept: usize = versions.iter().map(|stored| stored.object.unshared_size()).sum();
    100 * kept / versions.iter().map(|stored| stored.object.size()).sum::<usize>()
}

#[test]
fn replicas_and_their_history_keep_a_sixth_of_their_bytes_also_after_a_restart() {
    let mut state = State::default();
    // Two sets start at the same time, so that their versions alternate.
    for number in 0..100 {
        for stage in STAGES {
            let id = state.revision().0 as usize;
            write(&mut state, id, put(&pod(1_000 * (1 + number % 2), number, stage)));
        }
    }
    for state in [&state, &reloaded(&state)] {
        let versions = versions(state, "pods");
        assert_eq!(versions.len(), 300);
        assert!(percent_kept(&versions) <= 16, "{}%", percent_kept(&versions));
    }
}

#[test]
fn versions_of_a_pod_without_a_controller_share_their_bytes() {
    let mut state = State::default();
    let mut pod = pod(0, 0, Stage::Running);
    pod["metadata"]["ownerReferences"] = json!([]);
    for restarts in 0..20 {
        pod["status"]["containerStatuses"] = json!([{"restartCount": restarts}]);
        write(&mut state, restarts, put(&pod));
    }
    assert!(percent_kept(&versions(&state, "pods")) <= 10);
}

#[test]
fn events_with_one_reason_keep_a_third_of_their_bytes() {
    let mut state = State::default();
    for number in 0..100 {
        write(&mut state, number, put(&event(number)));
    }
    assert!(percent_kept(&versions(&state, "events")) <= 33);
}

#[test]
fn base_is_freed_with_the_last_object_that_shares_it() {
    let mut state = State::default();
    let pods = [0, 1].map(|number| pod(0, number, Stage::Running));
    for (id, pod) in pods.iter().enumerate() {
        write(&mut state, id, put(pod));
    }
    let base = Arc::downgrade(&state.get(&keyed(&pods[0]).0).unwrap().object);
    let mut is_kept = Vec::new();
    for (id, pod) in (2..).zip(&pods) {
        write(&mut state, id, Change::Delete { key: keyed(pod).0 });
        state.apply(1, &Command::Compact { until: state.revision() }).unwrap();
        is_kept.push(base.upgrade().is_some());
    }
    assert_eq!(is_kept, [true, false]);
}

#[test]
fn small_pod_does_not_keep_a_large_one_in_memory() {
    let mut bases = Bases::default();
    let mut large = pod(0, 0, Stage::Running);
    large["metadata"]["annotations"] = json!({"note": "x".repeat(1_000)});
    let (key, large) = keyed(&large);
    let large = bases.share(&key, large);
    let (key, small) = keyed(&pod(0, 1, Stage::Running));
    let _small = bases.share(&key, small);
    assert_eq!(Arc::strong_count(&large), 1);
}

#[test]
fn number_of_groups_is_limited() {
    let mut bases = Bases::default();
    for number in 0..=GROUPS_MAX {
        let (key, object) = keyed(&json!({"kind": "Pod", "metadata": {"name": "a", "uid": number.to_string()}}));
        bases.share(&key, object);
        assert!((1..=GROUPS_MAX).contains(&bases.0.len()));
    }
}

fn random_change(random: &mut StdRng) -> Change {
    let number = random.random_range(0..6);
    let mut value = match random.random_range(0..4) {
        0 => event(number),
        _ => pod(100 * random.random_range(0..2), number, STAGES[random.random_range(0..3)]),
    };
    if random.random_ratio(1, 3) {
        let note: String = (0..random.random_range(0..40)).map(|_| id(random.random_range(0..100))).collect();
        value["metadata"]["annotations"] = json!({"é\"": note});
    }
    let (key, object) = keyed(&value);
    match random.random_range(0..10) {
        0 => Change::Delete { key },
        _ => Change::Put { key, object },
    }
}

/// All forms in which the API sends the versions of pods and Events.
fn answers(state: &State) -> BytesMut {
    let mut out = BytesMut::new();
    for stored in ["pods", "events"].into_iter().flat_map(|resource| versions(state, resource)) {
        stored.write_json(&mut out).unwrap();
        stored.write_partial("v1", &mut out).unwrap();
        stored.object.write_list_item(stored.revision.0, &mut out);
        out.extend_from_slice(stored.to_value().unwrap().to_string().as_bytes());
        assert!(digest::is_intact(&stored.object));
    }
    out
}

fn rows(state: &State) -> Vec<Row> {
    state.rows().map(Result::unwrap).collect()
}

#[test]
fn state_that_shares_equals_one_that_does_not() {
    for seed in 0..20 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut shared = State::default();
        let mut whole = State::default();
        for id in 0..120 {
            let change = random_change(&mut random);
            // A copy knows no bases.
            whole = whole.complete_copy();
            let expected = write(&mut whole, id, change.clone());
            let found = write(&mut shared, id, change);
            assert_eq!((found.answers, found.writes), (expected.answers, expected.writes), "seed {seed}");
            if id == 60 {
                let compaction = Command::Compact { until: Revision(30) };
                assert_eq!(shared.apply(1, &compaction).unwrap().writes, whole.apply(1, &compaction).unwrap().writes);
            }
        }
        assert_eq!(percent_kept(&versions(&whole, "pods")), 100);
        assert!(percent_kept(&versions(&shared, "pods")) < 90, "seed {seed}");
        let totals = |state: &State| (state.digest(), state.chain(), state.bytes(), state.history_size());
        for state in [&shared, &reloaded(&shared)] {
            assert_eq!(totals(state), totals(&whole), "seed {seed}");
            assert_eq!(rows(state), rows(&whole), "seed {seed}");
            assert_eq!(answers(state), answers(&whole), "seed {seed}");
        }
    }
}
