//! Migration from `kubectl apply` to server-side apply: the owners of fields that the server sets in new objects.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use identity::KeyRequest;

use super::*;

const PODS: &str = "/api/v1/namespaces/d/pods";
const JOBS: &str = "/apis/batch/v1/namespaces/d/jobs";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

/// Makes one set of fields of two.
fn join(one: &mut Value, other: &Value) {
    for (key, value) in other.as_object().into_iter().flatten() {
        join(&mut one[key.as_str()], value);
    }
    if one.is_null() {
        *one = json!({});
    }
}

/// Hands over to the applier what `kubectl apply` has owned, as `kubectl apply --server-side` does.
fn handed_over(object: &Value) -> Value {
    let mut fields = json!({});
    for entry in object["metadata"]["managedFields"].as_array().unwrap() {
        assert!(["kubectl", "kubectl-client-side-apply"].contains(&entry["manager"].as_str().unwrap()), "{entry}");
        join(&mut fields, &entry["fieldsV1"]);
    }
    let entry = json!({"manager": "kubectl", "operation": "Apply", "apiVersion": object["apiVersion"],
        "fieldsType": "FieldsV1", "fieldsV1": fields});
    json!([{"op": "replace", "path": "/metadata/managedFields", "value": [entry]}])
}

#[tokio::test]
async fn server_populated_fields_have_no_field_manager() {
    let world = World::new().await;
    let mut alone = pod("alone");
    alone["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": "1"}});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "nightly"}, "spec": {"suspend": true,
        "template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "report:1"}]}}}});
    let key = KeyRequest::named("jane", None, Vec::new()).unwrap();
    // What a request says of its author counts for nothing.
    let request = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"name": "jane"}, "spec": {"signerName": "example.com/s", "usages": ["client auth"],
            "request": STANDARD.encode(key.request_pem()), "username": "somebody"}});
    for (collection, body, added) in [
        (JOBS, job, &["f:selector", "controller-uid", "job-name"][..]),
        (PODS, alone, &["f:tolerations", "kube-api-access", "f:serviceAccountName", "f:priority"]),
        (REQUESTS, request, &["f:username", "f:groups"]),
    ] {
        let kind = &body["kind"];
        let made = world.post(&format!("{collection}?fieldManager=kubectl-client-side-apply"), &body).await.expect(201);
        let owned = made["metadata"]["managedFields"].to_string();
        for field in added {
            assert!(made.to_string().contains(field.trim_start_matches("f:")), "{kind} has no {field}: {made}");
            assert!(!owned.contains(field), "{kind}: {field} is the creator's: {owned}");
        }
        assert!(owned.contains("f:spec"), "{kind}: {owned}");
        let path = format!("{collection}/{}", body["metadata"]["name"].as_str().unwrap());
        let apply = format!("{path}?fieldManager=kubectl");
        let mut applied = body.clone();
        applied["spec"].as_object_mut().unwrap().remove("username");
        let first = world.patch(&apply, "apply-patch", &applied).await.expect(200);
        world.patch(&apply, "json-patch", &handed_over(&first)).await.expect(200);
        for _ in 0..2 {
            let again = world.patch(&apply, "apply-patch", &applied).await;
            assert_eq!(again.warnings(), [""; 0]);
            assert_eq!(again.expect(200)["spec"], made["spec"], "{kind}");
        }
    }
}
