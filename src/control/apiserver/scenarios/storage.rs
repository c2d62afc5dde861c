//! Admission of storage objects: protection finalizers, and a node's writes to claims.

use objects::records::level;

use super::*;

const CLAIMS: &str = "/api/v1/namespaces/d/persistentvolumeclaims";

fn claim() -> Value {
    json!({"metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

#[tokio::test]
async fn protection_finalizers_are_added_at_creation_from_their_level_on() {
    let volume = json!({"metadata": {"name": "v"},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}}});
    let class = json!({"metadata": {"name": "gold"}, "driverName": "a.example.com", "parameters": {"a": "1"}});
    for (path, mut object, finalizer) in [
        (CLAIMS, claim(), "kubernetes.io/pvc-protection"),
        ("/api/v1/persistentvolumes", volume, "kubernetes.io/pv-protection"),
        ("/apis/storage.k8s.io/v1/volumeattributesclasses", class, "kubernetes.io/vac-protection"),
    ] {
        let (world, path) = (World::new().await, format!("{path}?dryRun=All"));
        assert_eq!(world.post(&path, &object).await.expect(201)["metadata"]["finalizers"], Value::Null);
        let record = level::record(state::level::PROTECTION_FINALIZERS, "u", base::clock::now()).unwrap();
        world.direct.write(vec![Change::Put { key: level::record_key(), object: Arc::new(record) }]);
        let both = json!(["example.com/own", finalizer]);
        for given in [json!(["example.com/own"]), both.clone()] {
            object["metadata"]["finalizers"] = given;
            assert_eq!(world.post(&path, &object).await.expect(201)["metadata"]["finalizers"], both);
        }
    }
}

#[tokio::test]
async fn node_changes_only_the_expansion_status_of_a_claim() {
    let (world, path) = (World::new().await, format!("{CLAIMS}/data/status"));
    let created = world.post(CLAIMS, &claim()).await.expect(201);
    let mut user = pod("p");
    user["spec"]["nodeName"] = json!("n1");
    user["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    world.post("/api/v1/namespaces/d/pods", &user).await.expect(201);
    // As the agents of all releases send it.
    let expanded = json!({"metadata": {"resourceVersion": created["metadata"]["resourceVersion"]},
        "status": {"capacity": {"storage": "2Gi"}, "conditions": [], "allocatedResourceStatuses": null}});
    for (patch, code) in [
        (json!({"status": {"phase": "Lost"}}), 403),
        (json!({"status": {"accessModes": ["ReadWriteMany"]}}), 403),
        (json!({"metadata": {"annotations": {"a": "b"}}}), 403),
        (json!({"metadata": {"finalizers": ["example.com/hold"]}}), 403),
        (expanded, 200),
    ] {
        let headers = [("content-type", "application/merge-patch+json")];
        world.send(node("n1"), "PATCH", &path, &headers, patch.to_string().as_bytes()).await.expect(code);
    }
}

#[tokio::test]
async fn only_the_nodes_of_a_volume_change_its_record_and_get_its_secret() {
    use replica_model::api::{EXCHANGE, Message, PROMOTE};
    use replica_model::{Phase, Record};
    let world = World::governed().await;
    let volume = json!({"metadata": {"name": "v", "labels": {"volumes.barque/node": "n1"}}, "spec": {
        "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "csi": {"driver": "volumes.barque", "volumeHandle": "v"}}});
    let created = world.post("/api/v1/persistentvolumes", &volume).await.expect(201);
    // As after a restore of the masters to a time before the volume was converted.
    let mut record = Record::new(0, "n1", "n2");
    record.phase = Phase::InSync(record.version);
    let uid = created["metadata"]["uid"].as_str().unwrap().to_owned();
    let message = json!(Message { volume: "v".into(), uid, saved: Some(record), ..Message::default() }).to_string();
    let send = async |caller, path| world.send(caller, "POST", path, &[], message.as_bytes()).await;
    assert_eq!(send(node("n1"), EXCHANGE).await.expect(200)["volume"], created);
    let level = level::record(state::level::REPLICATED_VOLUMES, "u", base::clock::now()).unwrap();
    world.direct.write(vec![Change::Put { key: level::record_key(), object: Arc::new(level) }]);
    assert_eq!(send(node("n3"), EXCHANGE).await.expect(200)["volume"], created);
    let secret = async |name| send(node(name), EXCHANGE).await.expect(200)["secret"][1].clone();
    let [first, second, other] = [secret("n1").await, secret("n2").await, secret("n3").await];
    assert!(first.as_str().unwrap().len() == 32 && first == second && other.is_null());
    let user = || Caller::authenticated("u", Vec::new());
    for (caller, path) in [(user(), EXCHANGE), (user(), PROMOTE), (node("n1"), PROMOTE)] {
        send(caller, path).await.expect(403);
    }
}
