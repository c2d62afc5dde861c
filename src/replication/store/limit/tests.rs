//! Runaways of several kinds, and what the store accepts beside them.

use std::sync::Arc;

use objects::{Key, Object, kind};
use serde_json::{Value, json};
use state::{Change, Origin};
use tokio::time::Instant;

use crate::testing::DirectProposer;
use crate::{DEADLINE, Error, Store};

const MAX: u64 = 4 << 20;

fn client() -> Origin {
    Origin::Client("c".into())
}

/// A store with the limit [`MAX`], and the origin of its controllers.
fn start() -> (Store, Origin) {
    let (store, direct) = DirectProposer::start();
    store.set_bytes_max(MAX);
    (store, Origin::Leader(direct.lead(1)))
}

/// A write of about 2 KB. Of an object's content the limit reads only the metadata and the phase.
fn put(key: Key, mut metadata: Value, phase: &str) -> Change {
    metadata["name"] = json!(&*key.name);
    metadata["uid"] = json!(&*key.name);
    let value = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata,
        "status": {"phase": phase, "message": "x".repeat(1_600)}});
    Change::Put { key, object: Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &value).unwrap()) }
}

fn plain(resource: &str, namespace: &str) -> Change {
    put(Key::new(resource, namespace, &base::random::uid()), json!({}), "")
}

fn owned(resource: &str, namespace: &str, owner: &str, phase: &str) -> Change {
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner, "controller": true});
    put(Key::new(resource, namespace, &base::random::uid()), json!({"ownerReferences": [owner]}), phase)
}

async fn write(store: &Store, origin: &Origin, change: Change) -> Result<(), Error> {
    store.transact(origin.clone(), vec![], vec![change], Instant::now() + DEADLINE).await.map(drop)
}

/// Writes until the store refuses.
async fn flood(store: &Store, origin: &Origin, next: impl Fn() -> Change) -> Error {
    loop {
        assert!(store.current().bytes() < MAX + MAX / 4, "the reserves are exceeded");
        if let Err(error) = write(store, origin, next()).await {
            return error;
        }
    }
}

#[tokio::test]
async fn runaway_stops_at_its_share_and_leaves_room_for_others() {
    let check = async |by_leader: bool, next: fn() -> Change, named: &str, percent: u64| {
        let (store, leader) = start();
        let origin = if by_leader { leader.clone() } else { client() };
        assert_eq!(flood(&store, &origin, next).await, Error::ShareUsed(named.into()));
        assert_eq!(store.current().bytes() * 100 / MAX, percent, "{named}");
        write(&store, &client(), plain("configmaps", "b")).await.unwrap();
        write(&store, &leader, plain("events", "b")).await.unwrap();
        write(&store, &leader, owned("pods", "a", "neighbor", "Pending")).await.unwrap();
    };
    check(true, || owned("pods", "a", "web", "Pending"), "pods of ReplicaSet web", 5).await;
    check(true, || owned("pods", "a", "web", "Running"), "pods of ReplicaSet web", 80).await;
    check(true, || plain("events", "a"), "events in namespace a", 11).await;
    check(false, || plain("configmaps", "a"), "configmaps in namespace a", 80).await;
    check(false, || plain("leases.coordination.k8s.io", "a"), "leases.coordination.k8s.io in namespace a", 80).await;
    check(false, || plain("namespaces", ""), "namespaces", 80).await;
    check(false, || owned("configmaps", "a", &base::random::uid(), ""), "objects in namespace a", 88).await;
}

#[tokio::test]
async fn workload_gets_more_pods_when_its_pending_ones_start() {
    let (store, leader) = start();
    let next = || owned("pods", "a", "web", "Pending");
    flood(&store, &leader, next).await;
    let keys: Vec<Key> = store.current().list(&"pods".into()).map(|pod| pod.key.clone()).collect();
    for key in keys {
        let Change::Put { object, .. } = owned("pods", "a", "web", "Running") else { panic!("nothing is put") };
        write(&store, &leader, Change::Put { key, object }).await.unwrap();
    }
    write(&store, &leader, next()).await.unwrap();
}

#[tokio::test]
async fn client_may_update_pending_pods_whose_share_is_used_up() {
    let (store, leader) = start();
    flood(&store, &leader, || owned("pods", "a", "web", "Pending")).await;
    let key = store.current().list(&"pods".into()).next().unwrap().key.clone();
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "web", "controller": true});
    let metadata = json!({"ownerReferences": [owner], "annotations": {"a": "x".repeat(2_000)}});
    write(&store, &client(), put(key, metadata, "Pending")).await.unwrap();
    write(&store, &client(), owned("pods", "a", "web", "Pending")).await.unwrap_err();
}

#[tokio::test]
async fn each_flood_leaves_a_reserve_for_more_important_writes() {
    let (store, leader) = start();
    flood(&store, &leader, || owned("pods", "a", &base::random::uid(), "Pending")).await;
    assert!(store.current().bytes() > MAX);
    write(&store, &client(), plain("configmaps", "b")).await.unwrap();

    flood(&store, &client(), || plain("configmaps", &base::random::uid())).await;
    write(&store, &leader, owned("pods", "b", "shop", "Pending")).await.unwrap();
    write(&store, &client(), owned("pods", "b", "database", "Pending")).await.unwrap();

    flood(&store, &leader, || owned("pods", &base::random::uid(), "web", "Pending")).await;
    write(&store, &client(), plain("sessions.barque", "")).await.unwrap();

    flood(&store, &client(), || plain("sessions.barque", "")).await;
    write(&store, &client(), plain("resourcequotas", "a")).await.unwrap();
}

#[tokio::test]
async fn allowance_is_renewed_once_the_state_is_within_its_limit() {
    let (store, _) = start();
    flood(&store, &client(), || plain("configmaps", "a")).await;
    for _ in 0..2 {
        store.set_bytes_max(MAX / 2);
        write(&store, &client(), plain("sessions.barque", "")).await.unwrap();
        flood(&store, &client(), || plain("sessions.barque", "")).await;
        store.set_bytes_max(MAX);
        write(&store, &client(), plain("configmaps", "b")).await.unwrap();
    }
}

#[tokio::test]
async fn helm_rolls_back_but_does_not_upgrade_beyond_the_reserve() {
    let (store, leader) = start();
    write(&store, &leader, owned("replicasets.apps", "a", "web", "")).await.unwrap();
    flood(&store, &client(), || plain("configmaps", "a")).await;
    store.set_bytes_max(MAX / 2);
    let helm = Origin::Editor { user: "u".into(), manager: "helm".into(), wall_ms: 0 };
    let release = |status: &str| {
        put(Key::new("configmaps", "a", "v2"), json!({"labels": {"owner": "helm", "status": status}}), "")
    };
    write(&store, &helm, release("pending-upgrade")).await.unwrap_err();
    write(&store, &helm, plain("services", "a")).await.unwrap_err();

    write(&store, &helm, release("pending-rollback")).await.unwrap();
    write(&store, &helm, plain("services", "a")).await.unwrap();
    write(&store, &helm, plain("services", "b")).await.unwrap_err();
    write(&store, &client(), plain("services", "a")).await.unwrap_err();
    write(&store, &leader, owned("replicasets.apps", "a", "web", "")).await.unwrap();
    write(&store, &leader, owned("replicasets.apps", "a", "new", "")).await.unwrap_err();
}
