//! Filtered watches: what they deliver, and what they cost.

use std::sync::Arc;

use objects::{Key, Object, kind};
use serde_json::json;
use state::{Change, Command, Revision};

use crate::subscriptions::INBOX_MAX;
use crate::testing::DirectProposer;
use crate::{Error, Filter, Property, Store, Watch};

/// Writes a pod; each `version` is a change.
fn pod(namespace: &str, name: &str, node: &str, app: &str, version: usize) -> Change {
    let value = json!({"apiVersion": "v1", "kind": "Pod", "spec": {"nodeName": node}, "metadata":
        {"name": name, "namespace": namespace, "uid": version.to_string(), "labels": {"app": app}}});
    let object = Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &value).unwrap());
    Change::Put { key: Key::new("pods", namespace, name), object }
}

fn watch_node(store: &Store, node: &str) -> Watch {
    let filter = Filter { property: Property::Field("spec.nodeName", node.into()), ..Filter::default() };
    let mut watch = store.watch_filtered("pods", filter, store.current().revision());
    assert!(watch.ready().unwrap().is_empty());
    watch
}

fn drain(watch: &mut Watch) -> Vec<Revision> {
    let mut revisions = Vec::new();
    while watch.is_behind() {
        revisions.extend(watch.ready().unwrap().iter().map(|event| event.revision()));
    }
    revisions
}

#[test]
fn a_change_wakes_only_the_watches_that_it_concerns() {
    let cost = |nodes: usize| {
        let (store, direct) = DirectProposer::start();
        let mut watches: Vec<Watch> = (0..nodes).map(|node| watch_node(&store, &format!("n{node}"))).collect();
        direct.write((1..nodes).map(|node| pod("d", &format!("p{node}"), &format!("n{node}"), "a", 0)).collect());
        assert!(watches[1..].iter_mut().all(|watch| drain(watch).len() == 1));
        let before = store.current().visits();
        let revision = direct.write(vec![pod("d", "p0", "n0", "a", 0)]).revision();
        let woken = watches.iter().filter(|watch| watch.is_behind()).count();
        assert_eq!(watches.iter_mut().flat_map(drain).collect::<Vec<_>>(), [revision]);
        let visits = store.current().visits() - before;
        drop(watches);
        assert!(direct.replica.subscriptions().is_empty());
        (woken, visits)
    };
    assert_eq!([cost(20), cost(200)], [(1, 1), (1, 1)]);
}

#[test]
fn filtered_watches_deliver_every_match_in_order_at_any_pace() {
    let (store, direct) = DirectProposer::start();
    let properties = [
        Property::Any,
        Property::Name("p1".into()),
        Property::Field("spec.nodeName", "n1".into()),
        Property::Field("spec.nodeName", String::new()),
        Property::Label("app".into(), vec!["a".into(), "b".into()]),
    ];
    let mut watches = Vec::new();
    for property in properties {
        // The slowest readers overflow their inboxes.
        for (namespace, pace) in [("", 1), ("", 7), ("", 1000), ("x", 3), ("x", 1000)] {
            let filter = Filter { namespace: namespace.into(), property: property.clone() };
            let mut watch = store.watch_filtered("pods", filter.clone(), Revision(0));
            assert!(watch.ready().unwrap().is_empty());
            watches.push((watch, filter, pace, Vec::new()));
        }
    }
    let mut seed = 7_u64;
    let mut pick = |choices: &[&'static str]| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        choices[(seed >> 33) as usize % choices.len()]
    };
    for round in 1..=INBOX_MAX {
        let mut changes = Vec::new();
        for version in round * 3..round * 3 + 3 {
            let (namespace, name) = (pick(&["x", "y"]), pick(&["p1", "p2", "p3"]));
            changes.push(pod(namespace, name, pick(&["", "n1", "n2"]), pick(&["a", "b", "c"]), version));
            if pick(&["keep", "keep", "delete"]) == "delete" {
                changes.push(Change::Delete { key: Key::new("pods", namespace, name) });
            }
        }
        direct.write(changes);
        if round == 5 {
            direct.replica.replace(store.current());
        }
        for (watch, _, pace, seen) in &mut watches {
            if round == 6 || round % *pace == 0 {
                seen.extend(drain(watch));
            }
        }
    }
    let (state, pods) = (store.current(), "pods".into());
    for (mut watch, filter, pace, mut seen) in watches {
        seen.extend(drain(&mut watch));
        let events = state.events_after(&pods, Revision(0)).unwrap();
        let wanted: Vec<_> = events.filter(|event| filter.concerns(event)).map(|event| event.revision()).collect();
        assert!(wanted.len() > 50 && seen == wanted, "{filter:?}, read every {pace} rounds");
        assert!(watch.ready().unwrap().is_empty());
        assert_eq!(watch.position(), state.revision());
    }
}

#[test]
fn compaction_fails_only_the_watches_that_lose_an_event() {
    let (store, direct) = DirectProposer::start();
    let (mut idle, mut slow) = (watch_node(&store, "n1"), watch_node(&store, "n2"));
    let mut other_resource = store.watch("secrets", Revision(0));
    assert!(other_resource.ready().unwrap().is_empty());
    let until = direct.write(vec![pod("d", "a", "n2", "a", 0), pod("d", "b", "n3", "a", 0)]).revision();
    direct.apply(&Command::Compact { until });
    let revision = direct.write(vec![pod("d", "c", "n1", "a", 0), pod("d", "d", "n2", "a", 0)]).revisions[0];
    assert_eq!(drain(&mut idle), [revision]);
    for _ in 0..2 {
        assert_eq!(slow.ready().unwrap_err(), Error::Compacted { asked: Revision(0), compacted: until });
    }
    let Change::Put { object, .. } = pod("d", "s", "", "a", 0) else { unreachable!() };
    let revision = direct.write(vec![Change::Put { key: Key::new("secrets", "d", "s"), object }]).revision();
    assert_eq!(drain(&mut other_resource), [revision]);
}
