//! Plans for pods with claims, by rows.

use std::sync::Arc;

use k8s_openapi::api::storage::v1::StorageClass;
use placement::claims;
use placement::claims::Classes;
use serde_json::{Value, json};

use crate::fixtures::{node, plan, pod, snapshot};
use crate::storage::Storage;
use crate::{NodeInfo, Plan, PodInfo, Snapshot, VolumeChoice};

const GIB: i64 = 1 << 30;

/// A node with this room for volumes, in GiB; none below zero.
fn roomy(name: &str, gib: i64) -> NodeInfo {
    let mut node = node(name, json!({}), json!({}));
    node.volume_room = (gib >= 0).then_some(gib * GIB);
    node
}

fn claim(name: &str, class: &str, size: &str, modes: &[&str]) -> Value {
    json!({"metadata": {"name": name, "namespace": "d", "uid": format!("uid-{name}")},
        "spec": {"storageClassName": class, "accessModes": modes, "resources": {"requests": {"storage": size}}}})
}

fn bound(name: &str, volume: &str, modes: &[&str]) -> Value {
    let mut claim = claim(name, "local", "1Gi", modes);
    claim["spec"]["volumeName"] = json!(volume);
    claim["status"] = json!({"phase": "Bound"});
    claim
}

fn volume(name: &str, class: &str, host: Option<&str>) -> Value {
    let mut volume = json!({"metadata": {"name": name}, "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "10Gi"}}});
    if let Some(host) = host {
        volume["metadata"]["labels"] = json!({"volumes.barque/node": host});
        volume["spec"]["csi"] = json!({"driver": "volumes.barque", "volumeHandle": name});
        let hostname = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [host]});
        volume["spec"]["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [hostname]}]}});
    }
    volume
}

fn storage(claims: &[Value], volumes: &[Value]) -> Storage {
    let class = |name: &str, provisioner: &str, mode: &str| json!({"metadata": {"name": name}, "provisioner": provisioner, "volumeBindingMode": mode});
    let classes: Vec<StorageClass> = serde_json::from_value(json!([
        class("local", "volumes.barque", "WaitForFirstConsumer"),
        class("cloud", "disks.example.com", "WaitForFirstConsumer"),
        class("at-once", "disks.example.com", "Immediate"),
        class("by-hand", "kubernetes.io/no-provisioner", "WaitForFirstConsumer"),
    ]))
    .unwrap();
    let name = |value: &Value| value["metadata"]["name"].as_str().unwrap().to_owned();
    let mut storage = Storage::default();
    for claim in claims {
        storage.set_claim(&("d".to_owned(), name(claim)), Some(serde_json::from_value(claim.clone()).unwrap()));
    }
    for volume in volumes {
        storage.set_volume(&name(volume), Some(serde_json::from_value(volume.clone()).unwrap()));
    }
    storage.classes = Classes::of(&classes);
    storage
}

fn using(name: &str, claims: &[&str]) -> Arc<PodInfo> {
    let volumes: Vec<Value> =
        claims.iter().map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}})).collect();
    pod(name, json!({"volumes": volumes}))
}

fn world(nodes: Vec<NodeInfo>, storage: Storage) -> Snapshot {
    let mut snapshot = snapshot(nodes);
    snapshot.storage = storage;
    snapshot
}

fn message(plan: &Plan) -> &str {
    plan.unschedulable.first().map_or("", |one| one.message.as_str())
}

const ONCE: &[&str] = &["ReadWriteOnce"];

#[test]
fn pod_with_unavailable_volumes_reports_the_reason() {
    let mut copying = claim("copying", "local", "1Gi", ONCE);
    copying["spec"]["dataSourceRef"] = json!({"kind": "PersistentVolumeClaim", "name": "other"});
    let mut restoring = claim("restoring", "local", "1Gi", ONCE);
    restoring["spec"]["dataSourceRef"] =
        json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "s"});
    let mut deleted = claim("deleted", "local", "1Gi", ONCE);
    deleted["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    let claims = [
        restoring,
        deleted,
        claim("fits", "local", "5Gi", ONCE),
        claim("huge", "local", "50Gi", ONCE),
        claim("shared", "local", "1Gi", &["ReadWriteMany"]),
        claim("unknown", "gp2", "1Gi", ONCE),
        claim("at-once", "at-once", "1Gi", ONCE),
        claim("by-hand", "by-hand", "1Gi", ONCE),
        claim("cloud", "cloud", "1Gi", ONCE),
        copying,
        claim("none", "", "1Gi", ONCE),
        bound("lost", "gone", ONCE),
    ];
    let snapshot = world(vec![roomy("n1", 12), roomy("n2", 3), roomy("n3", -1)], storage(&claims, &[]));
    for (claim, words) in [
        ("fits", &[][..]),
        (
            "huge",
            &[
                "3 node(s) did not have enough free storage",
                "requests 50Gi; the node with the most capacity, n1, has 12Gi available",
            ],
        ),
        ("shared", &["ReadWriteMany", "local to one node"]),
        ("unknown", &["storageclass.storage.k8s.io \"gp2\" not found"]),
        ("at-once", &["pod has unbound immediate PersistentVolumeClaims"]),
        ("by-hand", &["3 node(s) didn't find available persistent volumes to bind"]),
        ("cloud", &["waiting for disks.example.com to provision a volume for claim \"cloud\" on "]),
        ("copying", &["persistentvolumeclaim \"other\" not found"]),
        ("restoring", &["volumesnapshot \"s\" not found"]),
        ("deleted", &["persistentvolumeclaim \"deleted\" is being deleted"]),
        ("none", &["pod has unbound immediate PersistentVolumeClaims"]),
        ("lost", &["bound to non-existent persistentvolume \"gone\""]),
        ("absent", &["persistentvolumeclaim \"absent\" not found"]),
    ] {
        let plan = plan(snapshot.clone(), &[using("p", &[claim])], &[]);
        let told = message(&plan);
        assert_eq!(told.is_empty(), words.is_empty(), "{claim}: {told}");
        assert!(words.iter().all(|word| told.contains(word)), "{claim}: {told}");
    }
    let own = pod("p", json!({"volumes": [{"name": "own", "ephemeral": {}}]}));
    let plan = plan(snapshot, &[own], &[]);
    assert!(
        message(&plan)
            .contains("waiting for ephemeral volume controller to create the persistentvolumeclaim \"p-own\"")
    );
}

#[test]
fn storage_capacity_is_reserved_only_once() {
    let names: Vec<String> = (0..10).map(|number| format!("c{number}")).collect();
    let claims: Vec<Value> = names.iter().map(|name| claim(name, "local", "4Gi", ONCE)).collect();
    let pods: Vec<_> = names.iter().map(|name| using(name, &[name])).collect();
    let plan = plan(world(vec![roomy("n1", 10), roomy("n2", 13)], storage(&claims, &[])), &pods, &[]);
    let on = |node: &str| plan.bindings.iter().filter(|binding| binding.node == node).count();
    assert_eq!((on("n1"), on("n2"), plan.unschedulable.len()), (2, 3, 5));
    let new =
        |binding: &crate::Binding| matches!(&binding.claims[..], [one] if matches!(one.volume, VolumeChoice::New(_)));
    assert!(plan.bindings.iter().all(new));
}

#[test]
fn thin_volume_may_exceed_the_free_capacity_of_its_node() {
    let claims = [claim("a", "local-path", "500Gi", ONCE)];
    let plan = plan(world(vec![roomy("n1", 1)], storage(&claims, &[])), &[using("p", &["a"])], &[]);
    assert_eq!(message(&plan), "");
}

#[test]
fn pods_are_scheduled_to_the_node_of_their_volumes() {
    let claims = [bound("data", "v", ONCE)];
    let volumes = [volume("v", "local", Some("n2"))];
    let place = |nodes: Vec<NodeInfo>| {
        let plan = plan(world(nodes, storage(&claims, &volumes)), &[using("p", &["data"])], &[]);
        let place = plan.bindings.first().map(|binding| binding.node.clone()).unwrap_or_default();
        (place, message(&plan).to_owned())
    };
    assert_eq!(place(vec![roomy("n1", 9), roomy("n2", 0)]), ("n2".to_owned(), String::new()));
    let (_, gone) = place(vec![roomy("n1", 9)]);
    assert!(
        gone.contains("volume node affinity conflict") && gone.contains("only on n2, which is not in the cluster"),
        "{gone}"
    );
    let mut cordoned = node("n2", json!({}), json!({"unschedulable": true}));
    cordoned.volume_room = Some(0);
    let (_, told) = place(vec![roomy("n1", 9), cordoned]);
    assert!(told.contains("kubectl uncordon n2"), "{told}");
    let mut silent = serde_json::to_value(&*node("n2", json!({}), json!({})).node).unwrap();
    silent["status"]["conditions"][0] =
        json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": "2026-01-01T14:03:00Z"});
    silent["spec"]["taints"] = json!([{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}]);
    let silent = NodeInfo::of(serde_json::from_value(silent).unwrap());
    let (_, told) = place(vec![roomy("n1", 9), silent]);
    assert!(told.contains("which has been unreachable since 2026-01-01T14:03:00Z"), "{told}");
}

#[test]
fn volume_reserved_for_a_claim_is_never_replaced_by_a_new_one() {
    let claims = [claim("data", "local", "1Gi", ONCE)];
    let mut kept = volume("rescued", "local", Some("n2"));
    kept["spec"]["claimRef"] = json!({"namespace": "d", "name": "data"});
    let place = |nodes: Vec<NodeInfo>| {
        let plan = plan(world(nodes, storage(&claims, &[kept.clone()])), &[using("p", &["data"])], &[]);
        plan.bindings.first().map(|binding| (binding.node.clone(), binding.claims[0].volume.clone()))
    };
    assert_eq!(place(vec![roomy("n1", 99)]), None);
    let expected = ("n2".to_owned(), VolumeChoice::Existing("rescued".to_owned()));
    assert_eq!(place(vec![roomy("n1", 99), roomy("n2", 0)]), Some(expected));
}

#[test]
fn access_modes_limit_where_a_second_pod_can_use_a_volume() {
    let user = using("writer", &["data"]);
    for (modes, expected) in [
        (&["ReadWriteOnce"][..], Some("n1")),
        (&["ReadWriteMany"], Some("n2")),
        (&["ReadWriteOncePod"], None),
        (&["ReadWriteOnce", "ReadOnlyMany"], Some("n1")),
        (&["ReadOnlyMany"], Some("n2")),
    ] {
        let claims = [bound("data", "v", modes)];
        let mut nodes = vec![roomy("n1", 0), roomy("n2", 0)];
        nodes[0].add(Arc::clone(&user));
        let plan = plan(world(nodes, storage(&claims, &[volume("v", "nfs", None)])), &[using("p", &["data"])], &[]);
        assert_eq!(
            plan.bindings.first().map(|binding| binding.node.as_str()),
            expected,
            "{modes:?} {}",
            message(&plan)
        );
    }
}

#[test]
fn pod_with_node_name_gets_its_volume_on_that_node() {
    let claims = [claim("data", "local", "5Gi", ONCE)];
    let placed = |node: &str| {
        let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
        pod("p", json!({"nodeName": node, "volumes": volumes}))
    };
    let snapshot = world(vec![roomy("n1", 10), roomy("n2", 1)], storage(&claims, &[]));
    let first = plan(snapshot.clone(), &[], &[placed("n1")]);
    assert!(!first.bindings[0].binds_pod && first.bindings[0].claims.len() == 1);
    let second = plan(snapshot, &[], &[placed("n2")]);
    assert!(message(&second).contains("n2 (the pod's nodeName): node(s) did not have enough free storage"));
}

#[test]
fn available_volume_is_bound_to_only_one_claim_in_a_plan() {
    let claims = [claim("a", "by-hand", "1Gi", ONCE), claim("b", "by-hand", "1Gi", ONCE)];
    let volumes = [volume("v", "by-hand", None)];
    let pods = [using("p", &["a"]), using("q", &["b"])];
    let both = plan(world(vec![roomy("n1", 0)], storage(&claims, &volumes)), &pods, &[]);
    assert_eq!((both.bindings.len(), both.unschedulable.len()), (1, 1));
    assert_eq!(both.bindings[0].claims[0].volume, VolumeChoice::Existing("v".into()));
    let greedy = plan(world(vec![roomy("n1", 0)], storage(&claims, &volumes)), &[using("p", &["a", "b"])], &[]);
    assert!(greedy.bindings.is_empty());
}

#[test]
fn claim_from_a_snapshot_needs_it_ready_and_must_match_its_mode_and_cover_its_size() {
    for (is_ready, size, mode, words) in [
        (true, "2Gi", "Filesystem", ""),
        (false, "2Gi", "Filesystem", "volumesnapshot \"s\" is not ready yet"),
        (true, "1Gi", "Filesystem", "requests less than the 2147483648 bytes of volumesnapshot \"s\""),
        (true, "2Gi", "Block", "has a different volumeMode than volumesnapshot \"s\""),
    ] {
        let mut wanted = claim("data", "local", size, ONCE);
        wanted["spec"]["volumeMode"] = json!(mode);
        wanted["spec"]["dataSourceRef"] =
            json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "s"});
        let mut storage = storage(&[wanted], &[]);
        let data = claims::SnapshotData { node: "n1".into(), size: 2 * GIB, is_ready, ..Default::default() };
        storage.snapshots.insert(("d".into(), "s".into()), data);
        let plan = plan(world(vec![roomy("n1", 12)], storage), &[using("p", &["data"])], &[]);
        assert!(message(&plan).contains(words) && plan.bindings.is_empty() != words.is_empty(), "{}", message(&plan));
        for binding in &plan.bindings {
            let VolumeChoice::New(volume) = &binding.claims[0].volume else { panic!("{binding:?}") };
            assert_eq!(volume["spec"]["csi"]["volumeAttributes"][claims::COPY_BYTES], "2147483648");
        }
    }
}

#[test]
fn restored_volume_of_a_lost_claim_is_not_given_to_another_claim() {
    let mut lost = bound("owner", "v", ONCE);
    lost["status"]["phase"] = json!("Lost");
    let claims = [claim("new", "by-hand", "1Gi", ONCE), lost];
    let mut snapshot = world(vec![roomy("n1", 1)], storage(&claims, &[volume("v", "by-hand", None)]));
    assert!(plan(snapshot.clone(), &[using("p", &["new"])], &[]).bindings.is_empty());
    snapshot.storage.set_claim(&("d".to_owned(), "owner".to_owned()), None);
    assert_eq!(plan(snapshot, &[using("p", &["new"])], &[]).bindings.len(), 1);
}

#[test]
fn bound_volume_without_a_claim_ref_is_not_given_to_another_claim() {
    let claims = [claim("new", "by-hand", "1Gi", ONCE), bound("owner", "v", ONCE)];
    let mut snapshot = world(vec![roomy("n1", 1)], storage(&claims, &[volume("v", "by-hand", None)]));
    let refused = plan(snapshot.clone(), &[using("p", &["new"])], &[]);
    assert!(message(&refused).contains("didn't find available persistent volumes"));
    snapshot.storage.set_claim(&("d".to_owned(), "owner".to_owned()), None);
    assert_eq!(plan(snapshot, &[using("p", &["new"])], &[]).bindings.len(), 1);
}
