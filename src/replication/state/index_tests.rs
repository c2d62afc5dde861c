//! Lookups through the index return what a scan returns, and visit little more than that.

use std::sync::Arc;

use objects::selector::Labels;
use objects::{Key, Object, Resource, kind};
use serde_json::json;

use crate::{Change, Command, Origin, RequestId, Revision, State, Stored, Term, Transaction};

fn pod(namespace: &str, name: &str, [app, tier, node, owner]: [u64; 4], deleting: bool) -> Change {
    let mut value = json!({
        "apiVersion": "v1", "kind": "Pod", "spec": {},
        "metadata": {
            "name": name, "namespace": namespace, "uid": name,
            "labels": {"app": format!("a{app}"), "tier": format!("t{tier}")},
            "ownerReferences": [{"uid": format!("o{owner}")}],
        },
    });
    if node > 0 {
        value["spec"]["nodeName"] = json!(format!("n{node}"));
    }
    if deleting {
        value["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    }
    let object = Object::new(kind::by_kind("v1", "Pod").unwrap(), &value).unwrap();
    Change::Put { key: Key::new("pods", namespace, name), object: Arc::new(object) }
}

fn apply(state: &mut State, index: u64, changes: Vec<Change>) {
    let (id, origin) = (RequestId(index.into()), Origin::Client("test".into()));
    let transaction = Transaction { id, origin, at_ms: index, preconditions: Vec::new(), changes };
    state.apply(index, &Command::Transact(vec![transaction])).unwrap();
}

fn assert_lookups_equal_scans(state: &State) {
    let pods = Resource::from("pods");
    for namespace in ["", "x", "y"] {
        let scan = |keep: &dyn Fn(&Stored) -> bool| -> Vec<&Arc<Stored>> {
            state
                .list(&pods)
                .filter(|pod| (namespace.is_empty() || &*pod.key.namespace == namespace) && keep(pod))
                .collect()
        };
        for term in [Term::node(""), Term::node("n1"), Term::Owner("o2"), Term::Label("app", "a0"), Term::Deleting] {
            let expected = scan(&|pod| term.matches(pod.meta()));
            assert_eq!(state.find(&pods, namespace, term).collect::<Vec<_>>(), expected, "{term:?}");
            if namespace.is_empty() {
                assert_eq!(state.find_all(term).collect::<Vec<_>>(), expected, "{term:?}");
            }
        }
        for text in
            ["", "app=a1", "app=a1,tier=t0", "app in (a0,a2),tier in (t1,t2)", "app=a0,tier!=t1", "app", "app=z"]
        {
            let selector = Labels::parse(text).unwrap();
            let expected = scan(&|pod| selector.matches(&pod.meta().labels));
            assert_eq!(state.select(&pods, namespace, &selector).collect::<Vec<_>>(), expected, "{text}");
        }
    }
}

#[test]
fn index_lookups_equal_full_scans_after_random_changes() {
    let mut seed = 7_u64;
    let mut below = |bound: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % bound
    };
    let mut state = State::default();
    for index in 1..=400 {
        let (namespace, name) = (if below(2) == 0 { "x" } else { "y" }, format!("p{}", below(20)));
        let change = match below(4) {
            0 => Change::Delete { key: Key::new("pods", namespace, &name) },
            _ => pod(namespace, &name, [below(3), below(3), below(3), below(3)], below(5) == 0),
        };
        apply(&mut state, index, vec![change]);
        assert_lookups_equal_scans(&state);
    }
    assert_lookups_equal_scans(&State::load(state.rows().map(Result::unwrap), None).unwrap());
    assert_lookups_equal_scans(&state.at(&"pods".into(), Revision(100)).unwrap());
}

#[test]
fn selector_lookup_visits_only_objects_with_its_most_selective_label() {
    let mut state = State::default();
    apply(&mut state, 1, (0..1_000).map(|n| pod("x", &format!("p{n}"), [n % 100, 0, 0, 0], false)).collect());
    let (before, selector) = (state.visits(), Labels::parse("tier=t0,app=a7").unwrap());
    assert_eq!(state.select(&"pods".into(), "x", &selector).count(), 10);
    assert_eq!(state.visits() - before, 10);
}
