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
