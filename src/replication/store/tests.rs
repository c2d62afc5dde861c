//! The store over a proposer that applies each transaction at once.

use std::sync::Arc;
use std::time::Duration;

use objects::sealing::DATA_KEYS;
use objects::{Key, Object, kind};
use serde_json::json;
use state::{Change, Command, Origin, Precondition, Refusal, Revision};
use tokio::time::Instant;

use crate::testing::DirectProposer;
use crate::*;

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(5)
}

async fn put(store: &Store, resource: &str, name: &str, preconditions: Vec<Precondition>) -> Result<Revision, Error> {
    let config_map = kind::by_kind("v1", "ConfigMap").expect("served");
    let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata":
        {"name": name, "namespace": "d", "uid": format!("{}", store.current().revision())}});
    let object = Arc::new(Object::new(config_map, &value).expect("object"));
    let changes = vec![Change::Put { key: Key::new(resource, "d", name), object }];
    store.transact(Origin::Client("t".into()), preconditions, changes, soon()).await.map(|done| done.revision())
}

#[tokio::test]
async fn a_watch_sees_each_change_of_its_resource_once_and_in_order() {
    let (store, _) = DirectProposer::start();
    put(&store, "configmaps", "a", vec![]).await.unwrap();
    let mut watch = store.watch("configmaps", Revision(0));
    put(&store, "secrets", "x", vec![]).await.unwrap();
    let writer = store.clone();
    let writing = tokio::spawn(async move {
        for number in 0..50 {
            put(&writer, "configmaps", &format!("n{number}"), vec![]).await.unwrap();
        }
    });
    let mut seen = Vec::new();
    while seen.len() < 51 {
        let events = tokio::time::timeout(Duration::from_secs(5), watch.next()).await.expect("in time").unwrap();
        seen.extend(events.iter().map(|event| event.revision().0));
    }
    writing.await.unwrap();
    let expected: Vec<u64> = std::iter::once(1).chain(3..53).collect();
    assert_eq!(seen, expected);
    assert!(watch.ready().unwrap().is_empty());
    assert_eq!(watch.position(), Revision(52));
}

#[tokio::test]
async fn watch_delivers_a_burst_of_events_in_batches_and_loses_none() {
    let (store, _) = DirectProposer::start();
    for number in 0..1_200 {
        put(&store, "configmaps", &format!("n{number}"), vec![]).await.unwrap();
    }
    let mut watch = store.watch("configmaps", Revision(0));
    let sizes: Vec<usize> = std::iter::from_fn(|| Some(watch.ready().unwrap().len())).take(4).collect();
    assert_eq!(sizes, [500, 500, 200, 0]);
}

#[tokio::test]
async fn idle_watch_advances_past_compacted_revisions() {
    let (store, direct) = DirectProposer::start();
    let mut watch = store.watch("secrets", Revision(0));
    for round in 1..4 {
        put(&store, "configmaps", &format!("n{round}"), vec![]).await.unwrap();
        assert!(watch.ready().unwrap().is_empty());
        assert_eq!(watch.position(), Revision(round));
        direct.apply(&Command::Compact { until: Revision(round) });
    }
    put(&store, "secrets", "a", vec![]).await.unwrap();
    assert_eq!(watch.next().await.unwrap().len(), 1);
}

#[tokio::test]
async fn watch_from_a_compacted_revision_fails() {
    let (store, direct) = DirectProposer::start();
    for name in ["a", "b", "c"] {
        put(&store, "configmaps", name, vec![]).await.unwrap();
    }
    let mut state = direct.replica.current();
    state.apply(99, &Command::Compact { until: Revision(2) }).unwrap();
    let mut waiting = store.watch("configmaps", Revision(1));
    direct.replica.replace(state);
    let compacted = Error::Compacted { asked: Revision(1), compacted: Revision(2) };
    assert_eq!(waiting.next().await.unwrap_err(), compacted);
    assert_eq!(store.watch("configmaps", Revision(2)).ready().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn read_of_a_future_revision_waits_for_it_and_fails_at_the_deadline() {
    let (store, _) = DirectProposer::start();
    let refused = store.not_older_than(Revision(1), soon()).await.map(|state| state.revision());
    assert_eq!(refused, Err(Error::Future { asked: Revision(1), have: Revision(0) }));
    let reader = store.clone();
    let reading =
        tokio::spawn(async move { reader.not_older_than(Revision(1), soon()).await.map(|state| state.revision()) });
    tokio::task::yield_now().await;
    put(&store, "configmaps", "a", vec![]).await.unwrap();
    assert_eq!(reading.await.unwrap(), Ok(Revision(1)));
}

#[tokio::test]
async fn failed_precondition_error_names_the_key() {
    let (store, _) = DirectProposer::start();
    put(&store, "configmaps", "a", vec![]).await.unwrap();
    let key = Key::new("configmaps", "d", "a");
    let refused = put(&store, "configmaps", "a", vec![Precondition::Absent(key.clone())]).await;
    assert_eq!(refused, Err(Error::Refused(Refusal::AlreadyExists(key))));
}

#[tokio::test(start_paused = true)]
async fn silence_is_measured_from_the_last_heartbeat_of_the_current_node_uid() {
    let liveness = Liveness::default();
    let silence = |uid| liveness.silence("n", uid, Instant::now()).as_secs();
    tokio::time::advance(Duration::from_secs(3)).await;
    liveness.record(NodeHeartbeat { node: "n".into(), uid: "1".into(), probes: None });
    tokio::time::advance(Duration::from_secs(2)).await;
    assert_eq!((silence("1"), silence("2")), (2, 5));
    liveness.reset();
    assert_eq!((silence("1"), silence("2")), (0, 0));
    assert!(!liveness.has_heartbeat("n", "1"));
}

/// A change that leaves an object with so much in it.
fn holding(name: &str, length: usize, deleting: bool) -> Change {
    let config_map = kind::by_kind("v1", "ConfigMap").expect("served");
    let mut value = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"k": "x".repeat(length)},
        "metadata": {"name": name, "namespace": "d", "uid": name}});
    if deleting {
        value["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    }
    let object = Arc::new(Object::new(config_map, &value).expect("object"));
    Change::Put { key: Key::new("configmaps", "d", name), object }
}

/// The same change of an object of another resource.
fn of(resource: &str, change: Change) -> Change {
    let Change::Put { key, object } = change else { panic!("nothing is put") };
    Change::Put { key: Key::new(resource, &key.namespace, &key.name), object }
}

#[tokio::test]
async fn full_store_accepts_essential_and_shrinking_writes() {
    let (store, direct) = DirectProposer::start();
    let event = |length| of("events", holding("event", length, false));
    direct.write(vec![holding("a", 50_000, false), holding("b", 50_000, false), holding("going", 1, true), event(1)]);
    direct.write(vec![of("controllerrevisions.apps", holding("first", 1, false))]);
    let bytes = store.current().bytes();
    let (client, node, leader) = (Origin::Client("c".into()), Origin::Node("n".into()), Origin::Leader(direct.lead(1)));
    let marked = |length| holding("a", length, true);
    let updated = |length| holding("a", length, false);
    let delete = || Change::Delete { key: Key::new("configmaps", "d", "a") };
    let revision = || of("controllerrevisions.apps", holding("c", 10_000, false));
    let pod = |length| of("pods", holding("c", length, false));
    // Limits: with room, without, with the reserve of clients used up, and with that of all used up.
    let limits = [2 * bytes, bytes, bytes / 26 * 25, bytes / 2];
    let rows = [
        (&client, holding("c", 1, false), [true, false, false, false]),
        (&client, revision(), [true, false, false, false]),
        (&client, updated(51_100), [true, false, false, false]),
        (&client, updated(51_000), [true, true, false, false]),
        (&client, updated(50_000), [true, true, true, true]),
        (&client, updated(49_999), [true, true, true, true]),
        (&client, marked(50_100), [true, true, true, true]),
        (&client, holding("going", 3_000, true), [true, true, true, false]),
        (&client, delete(), [true, true, true, true]),
        (&node, pod(1), [true, true, true, false]),
        (&node, pod(5_000), [true, true, false, false]),
        (&node, pod(10_000), [true, false, false, false]),
        (&node, updated(60_000), [true, true, true, true]),
        (&node, event(100), [true, false, false, false]),
        (&leader, pod(1), [true, true, true, false]),
        (&leader, pod(5_000), [true, true, false, false]),
        (&leader, pod(10_000), [true, false, false, false]),
        (&leader, revision(), [true, true, true, false]),
        (&leader, of(DATA_KEYS, holding("c", 10_000, false)), [true, true, true, false]),
        (&leader, updated(60_000), [true, true, true, true]),
        (&leader, event(100), [true, false, false, false]),
        (&leader, of("events", holding("c", 1, false)), [true, false, false, false]),
        (&leader, delete(), [true, true, true, true]),
    ];
    for (row, (origin, change, taken)) in rows.into_iter().enumerate() {
        for (max, taken) in limits.into_iter().zip(taken) {
            let outcome =
                store.clone().limited_to(max).dry_run(origin.clone(), vec![], vec![change.clone()], soon()).await;
            assert_eq!(outcome, if taken { Ok(()) } else { Err(Error::Full { bytes, max }) }, "row {row}: {origin:?}");
        }
    }
}

#[tokio::test]
async fn disk_pressure_rejects_growing_writes_and_rewrites_of_large_objects() {
    let (store, direct) = DirectProposer::start();
    direct.write(vec![holding("large", 100_000, false), holding("small", 1_000, false)]);
    let write = async |change: Change| {
        let outcome = store.dry_run(Origin::Client("c".into()), vec![], vec![change], soon()).await;
        assert!(matches!(outcome, Ok(()) | Err(Error::DisksFull)), "{outcome:?}");
        outcome.is_ok()
    };
    let rows = [
        (holding("new", 10_000, false), false),
        (holding("large", 100_000, false), false),
        (holding("large", 99_000, false), true),
        (holding("large", 100_000, true), true),
        (holding("small", 1_000, false), true),
        (Change::Delete { key: Key::new("configmaps", "d", "large") }, true),
    ];
    let other = store.clone();
    for (row, (change, taken)) in rows.into_iter().enumerate() {
        other.limit_for_disk_pressure(Some(store.current().bytes()));
        assert_eq!(write(change.clone()).await, taken, "row {row}");
        other.limit_for_disk_pressure(None);
        assert!(write(change).await, "row {row}, with room");
    }
}

#[tokio::test]
async fn full_store_rejects_a_growing_write_before_proposing_it() {
    let (store, direct) = DirectProposer::start();
    direct.write(vec![holding("a", 10_000, false), holding("b", 10_000, false)]);
    let full = store.clone().limited_to(store.current().bytes());
    let write = async |preconditions: Vec<Precondition>, change: Change| {
        full.transact(Origin::Client("c".into()), preconditions, vec![change], soon()).await.map(|done| done.revision())
    };
    let refused = write(vec![], holding("c", 10_000, false)).await.unwrap_err();
    assert!(matches!(refused, Error::Full { .. }), "{refused}");
    assert!(refused.to_string().contains("Delete unused objects, or give every master more memory"), "{refused}");
    let key = Key::new("configmaps", "d", "a");
    let exists = write(vec![Precondition::Absent(key.clone())], holding("a", 20_000, false)).await;
    assert_eq!(
        exists,
        Err(Error::Refused(Refusal::AlreadyExists(key.clone()))),
        "a create of what exists fails for that reason"
    );
    assert_eq!(store.current().revision(), Revision(2), "nothing was done");
    // The room of what is deleted is free at once, although history still has it.
    write(vec![], Change::Delete { key }).await.unwrap();
    write(vec![], holding("c", 10_000, false)).await.unwrap();
}
