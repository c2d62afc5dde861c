//! Wishes for room, by rows.

use std::sync::Arc;

use placement::claims::SnapshotData;
use serde_json::{Value, json};

use super::*;
use crate::NodeInfo;
use crate::fixtures::{node, pod, snapshot};

const GIB: i64 = 1 << 30;

fn roomy(name: &str, gib: i64) -> NodeInfo {
    let mut node = node(name, json!({}), json!({}));
    node.volume_room = Some(gib * GIB);
    node
}

/// A cluster in which the claims `data` and `log` of one pod are bound to volumes of 4 GiB on `n1`.
fn world(annotations: Value, room: i64) -> Snapshot {
    let user = json!([{"name": "a", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "b", "persistentVolumeClaim": {"claimName": "log"}}]);
    let mut first = roomy("n1", 1);
    first.add(pod("db-0", json!({"volumes": user, "nodeName": "n1"})));
    let mut world = snapshot(vec![first, roomy("n2", room), roomy("n3", 99)]);
    world.nodes[2].node = Arc::default();
    for (name, annotations) in [("data", annotations), ("log", json!({}))] {
        let claim = json!({"metadata": {"name": name, "namespace": "d", "uid": name, "annotations": annotations},
            "spec": {"volumeName": name, "resources": {"requests": {"storage": "4Gi"}}}, "status": {"phase": "Bound"}});
        let volume = json!({"metadata": {"name": name, "labels": {"volumes.barque/node": "n1"}},
            "spec": {"capacity": {"storage": "4Gi"}, "csi": {"driver": "volumes.barque", "volumeHandle": name}}});
        let claim = serde_json::from_value(claim).unwrap();
        world.storage.set_claim(&("d".into(), name.into()), Some(claim));
        world.storage.set_volume(name, Some(serde_json::from_value(volume).unwrap()));
    }
    world
}

fn told(grants: &[Grant]) -> &str {
    match grants {
        [Grant::Refuse { message, .. }] => message,
        other => panic!("{other:?}"),
    }
}

#[test]
fn volumes_of_a_pod_move_together_if_capacity_suffices_for_all() {
    let to = |node: &str| json!({"volumes.barque/move-to": node});
    let mut plenty = world(to("n2"), 9);
    let moved = |name: &str| Grant::Move { volume: name.into(), node: "n2".into() };
    assert_eq!(grant(&mut plenty), [moved("data"), moved("log")]);
    assert_eq!(plenty.nodes[1].volume_room, Some(GIB));
    assert!(grant(&mut world(to("n1"), 9)).is_empty(), "it is there");
    assert!(told(&grant(&mut world(to("n2"), 7))).contains("it needs 8Gi, but n2 has 7Gi available"));
    assert!(told(&grant(&mut world(to("n9"), 9))).contains("node \"n9\" not found"));
    assert!(told(&grant(&mut world(to("n3"), 9))).contains("cannot accept volumes"));
    let mut tainted = world(to("n2"), 9);
    let cordoned = node("n2", json!({}), json!({"unschedulable": true}));
    tainted.nodes[1] = NodeInfo { volume_room: Some(99 * GIB), ..cordoned };
    assert!(told(&grant(&mut tainted)).contains("its pod db-0 cannot run on n2"));
}

#[test]
fn snapshot_is_denied_capacity_already_granted_to_another() {
    let data = |name: &str, gib: i64| SnapshotData {
        content: name.into(),
        node: "n2".into(),
        volume: Some("v".into()),
        room: gib * GIB,
        ..SnapshotData::default()
    };
    let mut world = world(json!({}), 5);
    world.storage.set_content("a", Some(data("a", 3)));
    world.storage.set_content("b", Some(data("b", 3)));
    let grants = grant(&mut world);
    assert_eq!(grants[0], Grant::Snapshot { content: "a".into() });
    assert!(told(&grants[1..]).contains("the snapshot needs 3Gi, but n2 has 2Gi available"));
}

#[test]
fn claim_expansion_is_granted_if_its_node_has_capacity() {
    let mut world = world(json!({}), 5);
    let asks = |world: &mut Snapshot, size: &str| {
        let key = ("d".to_owned(), "data".to_owned());
        let mut value = serde_json::to_value(&*world.storage.claims[&key]).unwrap();
        value["spec"]["resources"]["requests"]["storage"] = json!(size);
        world.storage.set_claim(&key, Some(serde_json::from_value(value).unwrap()));
    };
    asks(&mut world, "9Gi");
    assert!(told(&grant(&mut world)).contains("cannot grow by 5Gi: n1 has 1Gi available"));
    asks(&mut world, "5Gi");
    assert_eq!(grant(&mut world), [Grant::Grow { volume: "data".into(), size: "5Gi".into() }]);
}
