//! Claims and volumes from their creation to their end, with all controllers.

use super::*;

fn volume(name: &str, class: &str, policy: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": class,
            "persistentVolumeReclaimPolicy": policy, "hostPath": {"path": "/data"}}})
}

fn claim(name: &str, class: Option<&str>) -> Value {
    let mut claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    if let Some(class) = class {
        claim["spec"]["storageClassName"] = json!(class);
    }
    claim
}

fn phase(value: &Option<Value>) -> &str {
    value.as_ref().and_then(|value| value["status"]["phase"].as_str()).unwrap_or("")
}

#[tokio::test]
async fn bound_claim_and_volume_are_deleted_only_after_the_pod_that_uses_them() {
    let world = World::start(&["n1"]).await;
    let wanted = world.create(claim("data", Some("by-hand")));
    let volume = world.create(volume("v", "by-hand", "Retain"));
    world
        .until("both are bound", |world| {
            phase(&world.value(&wanted)) == "Bound" && phase(&world.value(&volume)) == "Bound"
        })
        .await;
    let bound = world.value(&wanted).unwrap();
    assert_eq!((&bound["spec"]["volumeName"], &bound["status"]["capacity"]["storage"]), (&json!("v"), &json!("1Gi")));
    world.edit(&wanted, |claim| {
        (claim["metadata"]["annotations"], claim["metadata"]["finalizers"]) = (json!({}), json!([]))
    });
    world
        .until("its finalizer and annotation are restored", |world| {
            let metadata = &world.value(&wanted).unwrap()["metadata"];
            metadata["finalizers"] == bound["metadata"]["finalizers"]
                && metadata["annotations"]["pv.kubernetes.io/bind-completed"] == "yes"
        })
        .await;
    let pod =
        world.create(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "default"},
        "spec": {"containers": [{"name": "c", "image": "a"}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}}));
    world.until("the pod runs", |world| phase(&world.value(&pod)) == "Running").await;
    world.delete(&volume, Propagation::Background);
    world.delete(&wanted, Propagation::Background);
    // Something that the controllers do after both deletions.
    let other = world.create(claim("other", None));
    world.until("the default class", |world| world.value(&other).unwrap()["spec"]["storageClassName"] == "local").await;
    assert!(world.value(&wanted).is_some() && world.value(&volume).is_some(), "the pod still uses them");
    world.delete(&pod, Propagation::Background);
    world.until("both are gone", |world| world.value(&wanted).is_none() && world.value(&volume).is_none()).await;
    world.stop().await;
}

#[tokio::test]
async fn volume_of_a_deleted_claim_is_released_or_failed_and_rebinds_without_its_claim_ref() {
    let world = World::start(&["n1"]).await;
    for (name, policy, expected) in [("kept", "Retain", "Released"), ("orphan", "Delete", "Failed")] {
        let volume = world.create(volume(name, name, policy));
        let wanted = world.create(claim(name, Some(name)));
        world.until("bound", |world| phase(&world.value(&wanted)) == "Bound").await;
        world.delete(&wanted, Propagation::Background);
        world.until(expected, |world| phase(&world.value(&volume)) == expected).await;
        // Nobody else gets what is in it.
        let next = world.create(claim(&format!("{name}-next"), Some(name)));
        world.edit(&volume, |value| value["spec"]["claimRef"] = Value::Null);
        world.until("bound again", |world| phase(&world.value(&next)) == "Bound").await;
    }
    world.stop().await;
}

#[tokio::test]
async fn pending_claim_gets_the_default_class_and_a_lost_volume_is_reported() {
    let world = World::start_after(&["n1"], |direct| {
        let kind = kind::by_kind("v1", "PersistentVolumeClaim").unwrap();
        let mut old = claim("old", None);
        old["metadata"]["uid"] = json!("u");
        old["status"] = json!({"phase": "Pending"});
        let key = Key::new(kind.resource(), "default", "old");
        direct.write(vec![Change::Put { key, object: Arc::new(Object::new(kind, &old).unwrap()) }]);
    })
    .await;
    let old = Key::new("persistentvolumeclaims", "default", "old");
    world.until("the class", |world| world.value(&old).unwrap()["spec"]["storageClassName"] == "local").await;
    let class = world.value(&Key::new("storageclasses.storage.k8s.io", "", "local")).unwrap();
    assert_eq!(class["metadata"]["annotations"]["storageclass.kubernetes.io/is-default-class"], "true");

    let volume = world.create(volume("v", "by-hand", "Retain"));
    let wanted = world.create(claim("data", Some("by-hand")));
    world.until("bound", |world| phase(&world.value(&wanted)) == "Bound").await;
    world.put(vec![Change::Delete { key: volume }]);
    world.until("lost", |world| phase(&world.value(&wanted)) == "Lost").await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn claim_that_is_restored_before_its_volume_is_bound_once_the_volume_exists() {
    let (world, mut restored) = (World::start(&["n1"]).await, claim("data", Some("by-hand")));
    restored["metadata"]["annotations"] = json!({"pv.kubernetes.io/bind-completed": "yes"});
    restored["spec"]["volumeName"] = json!("v");
    let waiting = world.create(claim("another", Some("by-hand")));
    let restored = world.create(restored);
    world.until("lost", |world| phase(&world.value(&restored)) == "Lost").await;
    world.create(volume("v", "by-hand", "Retain"));
    world.until("bound", |world| phase(&world.value(&restored)) == "Bound").await;
    assert_eq!(phase(&world.value(&waiting)), "Pending");
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn bound_volume_that_is_replaced_without_its_claim_ref_returns_to_its_claim() {
    let world = World::start(&["n1"]).await;
    let volume = world.create(volume("v", "by-hand", "Retain"));
    let owner = world.create(claim("data", Some("by-hand")));
    world.until("bound", |world| phase(&world.value(&owner)) == "Bound").await;
    world.until("a namespace for events", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    let waiting = world.create(claim("another", Some("by-hand")));
    let is_refusal = |event: &Value| event["involvedObject"]["name"] == "another";
    world.until("the other claim waits", |world| world.list("events", "default").iter().any(is_refusal)).await;
    world.edit(&volume, |value| value["spec"]["claimRef"] = Value::Null);
    world.until("bound again", |world| world.value(&volume).unwrap()["spec"]["claimRef"]["name"] == "data").await;
    assert_eq!(phase(&world.value(&waiting)), "Pending");
    world.stop().await;
}

#[tokio::test]
async fn attributes_class_is_protected_from_its_level_on_and_deleted_after_its_last_user() {
    use objects::records::level;

    let world = World::start(&["n1"]).await;
    let class = |name: &str, finalizers: Value| {
        world.create(json!({"apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttributesClass",
            "metadata": {"name": name, "finalizers": finalizers}, "driverName": "a.example.com", "parameters": {"a": "1"}}))
    };
    let protection = json!(["kubernetes.io/vac-protection"]);
    // Also shows that the controller has seen all earlier changes.
    let delete_unused = async || {
        let unused = class("unused", protection.clone());
        world.delete(&unused, Propagation::Background);
        world.until("an unused class is deleted", |world| world.value(&unused).is_none()).await;
    };
    let is_protected = |key: &Key| world.value(key).unwrap()["metadata"]["finalizers"] == protection;
    let classes = ["gold", "silver"].map(|name| class(name, json!([])));
    delete_unused().await;
    assert!(!classes.iter().any(is_protected), "an older leader would never remove the finalizer");
    let record = level::record(state::level::PROTECTION_FINALIZERS, "u", base::clock::now()).unwrap();
    world.put(vec![Change::Put { key: level::record_key(), object: Arc::new(record) }]);
    world.until("the finalizers", |_| classes.iter().all(is_protected)).await;

    let mut of_driver = volume("v", "other", "Retain");
    of_driver["spec"].as_object_mut().unwrap().remove("hostPath");
    of_driver["spec"]["csi"] = json!({"driver": "a.example.com", "volumeHandle": "h"});
    for (class, mut user) in classes.iter().zip([claim("data", Some("by-hand")), of_driver]) {
        user["spec"]["volumeAttributesClassName"] = json!(&*class.name);
        let user = world.create(user);
        world.delete(class, Propagation::Background);
        delete_unused().await;
        assert!(world.value(class).is_some(), "{user} uses it");
        world.delete(&user, Propagation::Background);
        world.until("the class is deleted", |world| world.value(class).is_none()).await;
    }
    world.stop().await;
}

#[tokio::test]
async fn ephemeral_volume_claims_are_deleted_with_their_pod() {
    let world = World::start(&["n1"]).await;
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let pod =
        world.create(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "default"},
        "spec": {"containers": [{"name": "c", "image": "a"}],
            "volumes": [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}}]}}));
    let owned = Key::new("persistentvolumeclaims", "default", "p-scratch");
    world.until("its claim", |world| world.value(&owned).is_some()).await;
    world.delete(&pod, Propagation::Background);
    world.until("the claim is gone", |world| world.value(&owned).is_none()).await;
    world.stop().await;
}

#[tokio::test]
async fn csi_volume_is_attached_to_the_pods_node_and_detached_afterwards() {
    let world = World::start(&["n1", "n2"]).await;
    let mut disk = volume("disk", "cloud", "Retain");
    disk["spec"].as_object_mut().unwrap().remove("hostPath");
    disk["spec"]["csi"] = json!({"driver": "d.example.com", "volumeHandle": "handle"});
    world.create(disk);
    let wanted = world.create(claim("data", Some("cloud")));
    world.until("bound", |world| phase(&world.value(&wanted)) == "Bound").await;
    let pod = |name: &str| {
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "default"},
            "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "a"}],
                "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}})
    };
    let first = world.create(pod("p"));
    let attachments = |world: &World| world.list("volumeattachments.storage.k8s.io", "");
    world.until("attached", |world| attachments(world).len() == 1).await;
    let attachment = attachments(&world).remove(0);
    assert_eq!(attachment["metadata"]["name"], placement::claims::attachment_name("d.example.com", "handle", "n1"));
    assert_eq!(
        attachment["spec"],
        json!({"attacher": "d.example.com", "nodeName": "n1", "source": {"persistentVolumeName": "disk"}})
    );
    // The node says that it still uses it, until it has let go.
    let node = Key::new("nodes", "", "n1");
    let uses = |volumes: Value| {
        let mut value = world.value(&node).unwrap();
        value["status"]["volumesInUse"] = volumes;
        let object = Object::new(kind::by_kind("v1", "Node").unwrap(), &value).unwrap();
        world.put(vec![Change::Put { key: node.clone(), object: Arc::new(object) }]);
    };
    uses(json!(["kubernetes.io/csi/d.example.com^handle"]));
    world.delete(&first, Propagation::Background);
    world.until("the pod is gone", |world| world.value(&first).is_none()).await;
    let mut second = pod("q");
    second["spec"]["nodeName"] = json!("n2");
    let second = world.create(second);
    let told = |world: &World| {
        let events = world.list("events", "default");
        events.iter().any(|event| event["message"].to_string().contains("Multi-Attach error"))
    };
    world.until("a word about the other node", told).await;
    assert_eq!(attachments(&world)[0]["spec"]["nodeName"], "n1");
    uses(json!([]));
    let moved = |world: &World| attachments(world).iter().any(|one| one["spec"]["nodeName"] == "n2");
    world.until("attached to the other node", moved).await;
    assert_eq!(attachments(&world).len(), 1);
    world.delete(&second, Propagation::Background);
    world.until("detached", |world| attachments(world).is_empty()).await;
    world.stop().await;
}

/// A running pod on n1 with a local volume for each of these claims.
async fn pod_with_local_volumes(world: &World, names: &[&str]) -> Key {
    for name in names {
        let mut local = volume(name, name, "Retain");
        local["spec"].as_object_mut().unwrap().remove("hostPath");
        local["spec"]["csi"] = json!({"driver": placement::claims::DRIVER, "volumeHandle": name});
        placement::claims::give_to(&mut local, "n1");
        world.create(local);
        let wanted = world.create(claim(name, Some(name)));
        world.until("bound", |world| phase(&world.value(&wanted)) == "Bound").await;
    }
    let volumes: Vec<Value> =
        names.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}})).collect();
    let briefly = json!([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0}]);
    let pod = world.create(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "default"},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "a"}], "volumes": volumes, "tolerations": briefly}}));
    world.until("the pod runs", |world| phase(&world.value(&pod)) == "Running").await;
    pod
}

#[tokio::test]
async fn cancelling_one_volume_move_cancels_the_moves_of_all_volumes_of_the_pod() {
    let world = World::start(&["n1", "n2"]).await;
    pod_with_local_volumes(&world, &["data", "wal"]).await;
    let volumes = ["data", "wal"].map(|name| Key::new("persistentvolumes", "", name));
    volumes.iter().for_each(|key| world.edit(key, |value| placement::claims::begin_move(value, "n2")));
    let data = Key::new("persistentvolumeclaims", "default", "data");
    world.edit(&data, |value| value["metadata"]["annotations"][placement::claims::MOVE_TO] = json!("n1"));
    let stays = |key: &Key| world.value(key).unwrap()["metadata"]["annotations"][placement::claims::MOVES_TO].is_null();
    world.until("the end of the move", |_| stays(&volumes[0])).await;
    assert!(stays(&volumes[1]));
    world.stop().await;
}

#[tokio::test]
async fn pod_on_unreachable_node_reports_its_volume_location_until_out_of_service() {
    let world = World::start(&["n1", "n2", "n3"]).await;
    let pod = pod_with_local_volumes(&world, &["data"]).await;
    let node = Key::new("nodes", "", "n1");
    world.edit(&node, |value| value["metadata"]["labels"]["dead"] = json!("true"));
    let tells = |event: &Value| event["message"].to_string().contains("only on n1, which has been unreachable since");
    world.until("a word about its data", |world| world.list("events", "default").iter().any(tells)).await;
    assert!(world.value(&pod).is_some(), "it may still run");
    let taint = json!({"key": placement::claims::OUT_OF_SERVICE, "effect": "NoExecute"});
    world.edit(&node, |value| value["spec"]["taints"].as_array_mut().unwrap().push(taint.clone()));
    world.until("the pod is gone", |world| world.value(&pod).is_none()).await;
    world.stop().await;
}
