//! Tests of reflectors: complete, going back only with the whole cluster, and kept while masters fail.

use crate::fake::{Body, Call, FakeMaster, client, client_tls, eventually, json, stream};
use crate::{Client, Endpoints, ListWatch, Options, Reflector, RevisionFloor};
use base::{Shutdown, Stopping};
use bytes::Bytes;
use http::Response;
use serde_json::{Value, json as value};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;

/// A little cluster: objects by name with their revisions, a history, and open watches. Several fake
/// masters may show the same one.
#[derive(Default)]
struct World {
    revision: u64,
    objects: BTreeMap<String, u64>,
    history: Vec<(u64, Value)>,
    compacted: u64,
    watches: Vec<UnboundedSender<Bytes>>,
    lists: usize,
}

#[derive(Clone, Default)]
struct Cluster(Arc<Mutex<World>>);

impl Cluster {
    fn put(&self, name: &str) {
        self.change(name, "MODIFIED");
    }

    fn delete(&self, name: &str) {
        self.change(name, "DELETED");
    }

    fn change(&self, name: &str, kind: &str) {
        let mut world = self.0.lock().unwrap();
        world.revision += 1;
        let revision = world.revision;
        if kind == "DELETED" {
            world.objects.remove(name);
        } else {
            world.objects.insert(name.to_owned(), revision);
        }
        let event = value!({"type": kind, "object": object(name, revision)});
        world.history.push((revision, event.clone()));
        world.watches.retain(|watch| watch.send(Bytes::from(format!("{event}\n"))).is_ok());
    }

    /// Forgets history and ends all watches, so that clients must relist.
    fn compact(&self) {
        let mut world = self.0.lock().unwrap();
        world.revision += 1;
        world.compacted = world.revision;
        world.watches.clear();
    }

    fn lists(&self) -> usize {
        self.0.lock().unwrap().lists
    }

    fn answer(&self, call: &Call) -> Response<Body> {
        let mut world = self.0.lock().unwrap();
        let Some((_, from)) = call.path.split_once("resourceVersion=") else {
            world.lists += 1;
            let items: Vec<Value> = world.objects.iter().map(|(name, revision)| object(name, *revision)).collect();
            let revision = world.revision.to_string();
            return json(200, &value!({"metadata": {"resourceVersion": revision}, "items": items}));
        };
        let from: u64 = from.parse().unwrap();
        if from < world.compacted {
            return json(410, &value!({"reason": "Expired"}));
        }
        if from > world.revision {
            return json(504, &value!({"reason": "Timeout", "message": "Timeout: Too large resource version"}));
        }
        let (sender, response) = stream();
        for (_, event) in world.history.iter().filter(|(revision, _)| *revision > from) {
            sender.send(Bytes::from(format!("{event}\n"))).unwrap();
        }
        world.watches.push(sender);
        response
    }

    async fn master(&self) -> FakeMaster {
        let cluster = self.clone();
        FakeMaster::start(move |call| Some(cluster.answer(&call))).await
    }
}

fn object(name: &str, revision: u64) -> Value {
    value!({"metadata": {"name": name, "namespace": "ns", "resourceVersion": revision.to_string()}})
}

fn mirror(masters: &[&FakeMaster], floor: RevisionFloor, stopping: &Stopping) -> Reflector<String> {
    mirror_by(client(masters), floor, stopping)
}

fn mirror_by(client: Client, floor: RevisionFloor, stopping: &Stopping) -> Reflector<String> {
    let source = ListWatch { path: "/pods?fieldSelector=a".to_owned(), floor };
    Reflector::start(client, source, stopping, |object: Value| {
        let name = object["metadata"]["name"].as_str().unwrap().to_owned();
        if name == "broken" { Err("it is broken") } else { Ok(name) }
    })
}

fn names(reflector: &Reflector<String>) -> Vec<String> {
    reflector.snapshot().objects.keys().cloned().collect()
}

#[tokio::test]
async fn reflector_follows_cluster_changes() {
    let cluster = Cluster::default();
    cluster.put("a");
    let master = cluster.master().await;
    let floor = RevisionFloor::default();
    let reflector = mirror(&[&master], floor.clone(), &Stopping::never());
    assert!(reflector.synced().await);
    assert_eq!(names(&reflector), ["ns/a"]);
    let before = reflector.snapshot();
    let mut changes = reflector.subscribe();
    changes.mark_unchanged();
    cluster.put("b");
    changes.changed().await.unwrap();
    cluster.delete("a");
    eventually("the deletion arrives", || names(&reflector) == ["ns/b"]).await;
    assert_eq!(before.objects.len(), 1, "a snapshot changed under its reader");
    assert_eq!((reflector.snapshot().revision, floor.get()), (3, 3));
    assert!(reflector.get("ns/b").is_some() && reflector.last_contact().is_some());
    assert_eq!(cluster.lists(), 1);
}

#[tokio::test]
async fn incremental_reflector_builds_on_the_last_state_and_relists_after_an_event_that_does_not_fit() {
    let cluster = Cluster::default();
    cluster.put("a");
    let master = cluster.master().await;
    let source = ListWatch { path: "/pods".to_owned(), floor: RevisionFloor::default() };
    let count_events = |_: Value, last: Option<&u32>| match last {
        None => Ok(0),
        Some(2) => Err("the third event does not fit".to_owned()),
        Some(events) => Ok(events + 1),
    };
    let reflector = Reflector::start_incremental(client(&[&master]), source, &Stopping::never(), count_events);
    assert!(reflector.synced().await);
    cluster.put("a");
    cluster.put("a");
    eventually("two events arrive", || reflector.get("ns/a").as_deref() == Some(&2)).await;
    assert_eq!(cluster.lists(), 1);
    cluster.put("a");
    eventually("the list replaces the object", || reflector.get("ns/a").as_deref() == Some(&0)).await;
    assert_eq!((cluster.lists(), reflector.snapshot().revision), (2, 4));
}

#[tokio::test]
async fn reader_is_woken_only_after_all_events_that_arrived_together() {
    let cluster = Cluster::default();
    let master = cluster.master().await;
    let source = ListWatch { path: "/pods".to_owned(), floor: RevisionFloor::default() };
    let reader = Arc::new(OnceLock::<watch::Receiver<u64>>::new());
    let seen_reader = Arc::clone(&reader);
    let was_reader_woken = move |_: Value| seen_reader.get().unwrap().has_changed();
    let reflector = Reflector::start(client(&[&master]), source, &Stopping::never(), was_reader_woken);
    eventually("the watch is open", || !cluster.0.lock().unwrap().watches.is_empty()).await;
    reader.set(reflector.subscribe()).unwrap();

    let event = |name, revision| value!({"type": "ADDED", "object": object(name, revision)});
    let lines = format!("{}\n{}\n\n", event("a", 1), event("b", 2));
    cluster.0.lock().unwrap().watches[0].send(lines.into()).unwrap();
    eventually("the reader is woken", || reader.get().unwrap().has_changed().unwrap()).await;
    assert_eq!(reflector.get("ns/b").as_deref(), Some(&false));
}

#[tokio::test]
async fn frozen_master_causes_no_lost_change_and_no_relist() {
    let cluster = Cluster::default();
    cluster.put("a");
    let (one, two) = (cluster.master().await, cluster.master().await);
    let reflector = mirror(&[&one, &two], RevisionFloor::default(), &Stopping::never());
    assert!(reflector.synced().await);
    eventually("the watch is open", || one.calls().len() == 2).await;
    one.freeze();
    cluster.put("b");
    cluster.delete("a");
    eventually("the other master tells", || names(&reflector) == ["ns/b"]).await;
    assert_eq!(cluster.lists(), 1);
    let resumed = two.calls();
    assert!(resumed[0].path.ends_with("resourceVersion=1"), "{resumed:?}");
}

#[tokio::test]
async fn watch_resumes_after_a_random_delay_without_a_relist() {
    let cluster = Cluster::default();
    let (one, two) = (cluster.master().await, cluster.master().await);
    let (client, spread) = (client(&[&one, &two]), Duration::from_millis(200));
    assert_eq!(client.rewatch_delay(), Duration::ZERO);
    client.set_rewatch_spread(spread);
    let delays: Vec<Duration> = (0..20).map(|_| client.rewatch_delay()).collect();
    assert!(delays.iter().all(|delay| *delay < spread) && delays.iter().any(|delay| *delay != delays[0]));
    cluster.put("a");
    let reflector = mirror_by(client, RevisionFloor::default(), &Stopping::never());
    eventually("the watch is open", || one.calls().len() == 2).await;
    one.freeze();
    cluster.put("b");
    eventually("the change arrives", || names(&reflector) == ["ns/a", "ns/b"]).await;
    assert_eq!(cluster.lists(), 1);
}

#[tokio::test]
async fn expired_revision_triggers_a_relist() {
    let cluster = Cluster::default();
    cluster.put("a");
    let master = cluster.master().await;
    let reflector = mirror(&[&master], RevisionFloor::default(), &Stopping::never());
    assert!(reflector.synced().await);
    eventually("the watch is open", || master.calls().len() == 2).await;
    cluster.delete("a");
    cluster.put("b");
    cluster.compact();
    cluster.put("c");
    eventually("the new list is there", || names(&reflector) == ["ns/b", "ns/c"]).await;
    assert_eq!(cluster.lists(), 2, "the first list, and one after the compaction");
}

#[tokio::test]
async fn stale_master_does_not_overwrite_newer_state() {
    let (wiped, real) = (Cluster::default(), Cluster::default());
    for name in ["a", "b", "c"] {
        real.put(name);
    }
    wiped.put("x");
    let (stale, current) = (wiped.master().await, real.master().await);
    let floor = RevisionFloor::new(3);
    let reflector = mirror(&[&stale, &current], floor.clone(), &Stopping::never());
    assert!(reflector.synced().await);
    assert_eq!(names(&reflector), ["ns/a", "ns/b", "ns/c"]);
    assert!(wiped.lists() >= 1, "the stale master was never asked");
    assert_eq!(floor.seen().rollback, None, "one stale master is no rollback");
}

#[tokio::test]
async fn all_reflectors_relist_after_the_cluster_is_rolled_back() {
    let cluster = Cluster::default();
    for name in ["a", "b", "c"] {
        cluster.put(name);
    }
    let (master, floor) = (cluster.master().await, RevisionFloor::default());
    let reflectors = [0, 1].map(|_| mirror(&[&master], floor.clone(), &Stopping::never()));
    eventually("both watch", || cluster.0.lock().unwrap().watches.len() == 2).await;
    {
        // One watch stays open and sees nothing.
        let mut world = cluster.0.lock().unwrap();
        world.watches.pop();
        world.history.truncate(1);
        world.objects.retain(|name, _| name == "a");
        world.revision = 1;
    }
    let went_back = |reflector: &Reflector<String>| {
        reflector.snapshot().rollback.is_some_and(|rollback| rollback.seen == 3) && names(reflector) == ["ns/a"]
    };
    eventually("both have the older state", || reflectors.iter().all(went_back)).await;
    assert_eq!((floor.get(), floor.generation()), (1, 1));
    cluster.put("d");
    eventually("both follow it", || reflectors.iter().all(|one| names(one) == ["ns/a", "ns/d"])).await;
}

#[tokio::test]
async fn reflector_keeps_its_last_state_while_no_master_is_reachable() {
    let cluster = Cluster::default();
    cluster.put("a");
    let master = cluster.master().await;
    let options = Options { call_deadline: Duration::from_millis(500), ..Options::default() };
    let endpoints = Endpoints::in_order([master.address.clone()]).unwrap();
    let client = Client::with_options(endpoints, client_tls(), options);
    let reflector = mirror_by(client, RevisionFloor::default(), &Stopping::never());
    assert!(reflector.synced().await);
    master.kill().await;
    eventually("the trouble is told", || reflector.last_error().is_some()).await;
    assert_eq!(names(&reflector), ["ns/a"]);
}

#[tokio::test]
async fn objects_of_all_pages_are_read_including_deeply_nested_ones() {
    let mut deep = object("deep", 1);
    deep["spec"] = (0..200).fold(value!({"$serde_json::private::RawValue": 1}), |inner, _| value!({"next": inner}));
    let master = FakeMaster::start(move |call| {
        let page = if call.path.contains("watch=true") {
            return None;
        } else if call.path.contains("continue=next") {
            value!({"metadata": {"resourceVersion": "7"}, "items": [object("second", 2)]})
        } else {
            value!({"metadata": {"resourceVersion": "7", "continue": "next"}, "items": [deep]})
        };
        Some(json(200, &page))
    })
    .await;
    let source = ListWatch { path: "/things".to_owned(), floor: RevisionFloor::default() };
    let reflector = Reflector::start(client(&[&master]), source, &Stopping::never(), Ok::<Value, String>);
    eventually("the list arrives", || reflector.snapshot().synced).await;
    assert_eq!(reflector.snapshot().revision, 7);
    assert!(reflector.get("ns/deep").unwrap()["spec"]["next"].is_object());
    assert_eq!(reflector.get("ns/second").as_deref(), Some(&object("second", 2)));
}

#[tokio::test]
async fn undecodable_object_is_skipped_and_later_events_arrive() {
    let cluster = Cluster::default();
    cluster.put("a");
    let master = cluster.master().await;
    let reflector = mirror(&[&master], RevisionFloor::default(), &Stopping::never());
    assert!(reflector.synced().await);
    cluster.put("broken");
    cluster.put("z");
    eventually("later objects arrive", || names(&reflector) == ["ns/a", "ns/z"]).await;
}

#[tokio::test]
async fn reflector_stops_on_shutdown_or_when_its_last_handle_is_dropped() {
    let cluster = Cluster::default();
    let master = cluster.master().await;
    let scope = Shutdown::new();
    let reflector = mirror(&[&master], RevisionFloor::default(), &scope.stopping());
    assert!(reflector.synced().await);
    let watching = || !cluster.0.lock().unwrap().watches.is_empty();
    eventually("the watch is open", watching).await;
    drop(reflector.clone());
    drop(reflector);
    eventually("the watch is closed", || {
        cluster.put("tick");
        !watching()
    })
    .await;
    scope.trigger();
    let frozen = FakeMaster::ready("frozen").await;
    frozen.freeze();
    let never = mirror(&[&frozen], RevisionFloor::default(), &scope.stopping());
    let synced = tokio::time::timeout(Duration::from_secs(5), never.synced()).await;
    assert_eq!(synced, Ok(false));
}
