//! Preconditions and other metadata in writes. `tests/control_plane/writes` compares their combinations with Kubernetes.

use super::*;

const CM: &str = "/api/v1/namespaces/d/configmaps";
const PODS: &str = "/api/v1/namespaces/d/pods";

#[tokio::test]
async fn apply_checks_uid_resource_version_and_deletion_fields() {
    let world = World::new().await;
    for (field, value, code) in [
        ("uid", json!("other"), 409),
        ("resourceVersion", json!("12345"), 201),
        ("resourceVersion", json!("12345"), 409),
        ("resourceVersion", json!(""), 200),
        ("resourceVersion", json!("0"), 200),
        ("uid", json!("other"), 422),
        ("deletionTimestamp", json!("2020-01-01T00:00:00Z"), 422),
        ("deletionGracePeriodSeconds", json!(5), 422),
    ] {
        let mut body = config_map("a");
        body["metadata"][field] = value;
        let answer = world.patch(&format!("{CM}/a?fieldManager=m"), "apply-patch", &body).await;
        assert_eq!(answer.code, code, "{body}: {}", answer.text);
    }
}

#[tokio::test]
async fn agent_gets_409_for_the_status_of_a_replaced_pod() {
    let world = World::new().await;
    let mut bound = pod("p");
    bound["spec"]["nodeName"] = json!("n1");
    world.post(PODS, &bound).await.expect(201);
    let patch = br#"{"metadata": {"uid": "other"}, "status": {"message": "m"}}"#;
    let headers = [("content-type", "application/merge-patch+json")];
    for (caller, code) in [(node("n1"), 409), (admin(), 422)] {
        world.send(caller, "PATCH", &format!("{PODS}/p/status"), &headers, patch).await.expect(code);
    }
}

#[tokio::test]
async fn namespace_of_a_cluster_scoped_object_and_duplicate_owners_are_dropped() {
    let world = World::new().await;
    let owner = json!({"apiVersion": "v1", "kind": "Namespace", "name": "d", "uid": "u", "controller": true});
    let role = json!({"metadata": {"name": "r", "namespace": "d", "ownerReferences": [owner, owner]}});
    let created = world.post(&format!("{RBAC}/clusterroles"), &role).await;
    for (answer, code) in [(created, 201), (world.put(&format!("{RBAC}/clusterroles/r"), &role).await, 200)] {
        let metadata = &answer.expect(code)["metadata"];
        assert_eq!((&metadata["namespace"], &metadata["ownerReferences"]), (&Value::Null, &json!([owner])));
        assert!(answer.warnings()[0].contains("duplicate entries"));
    }
}

#[tokio::test]
async fn items_of_built_in_lists_have_no_type() {
    let world = World::new().await;
    let event = json!({"metadata": {"name": "a"}, "involvedObject": {"kind": "Pod", "namespace": "d"}, "message": "m"});
    let (events, secrets) = ("/api/v1/namespaces/d/events", "/api/v1/namespaces/d/secrets");
    for (written, read, body) in [
        (CM, CM, config_map("a")),
        (secrets, secrets, json!({"metadata": {"name": "a"}})),
        (events, events, event.clone()),
        (events, "/apis/events.k8s.io/v1/namespaces/d/events", event),
    ] {
        world.post(written, &body).await.expect(201);
        let mut item = world.get(&format!("{read}/a")).await.expect(200);
        for key in ["apiVersion", "kind"] {
            item.as_object_mut().unwrap().remove(key).unwrap();
        }
        assert_eq!(world.get(read).await.expect(200)["items"], json!([item]));
        assert_eq!(world.delete(read).await.expect(200)["items"], json!([item]));
    }
}
