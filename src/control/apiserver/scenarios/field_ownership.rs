//! The owners of fields that clients, agents and the control plane write.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use identity::KeyRequest;
use registry::Draft;

use super::*;

const PODS: &str = "/api/v1/namespaces/d/pods";
const MAPS: &str = "/api/v1/namespaces/d/configmaps";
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

/// The owners of a field, each as `MANAGER/SUBRESOURCE`. `field` is a JSON pointer into field sets.
async fn owners(world: &World, path: &str, field: &str) -> Vec<String> {
    let object = world.get(path).await.expect(200);
    let entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
    let name = |entry: &Value| ["manager", "subresource"].map(|key| entry[key].as_str().unwrap_or("")).join("/");
    entries.filter(|entry| entry["fieldsV1"].pointer(field).is_some()).map(name).collect()
}

#[tokio::test]
async fn controllers_scheduler_and_agent_own_what_they_write_of_a_pod() {
    let world = World::new().await;
    let (leader, now) = (store::FencedStore::new(world.api.store.clone(), world.direct.lead(1)), base::clock::now());
    let (quotas, quota) = ("/api/v1/namespaces/d/resourcequotas", "/api/v1/namespaces/d/resourcequotas/q");
    world.post(quotas, &json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "1"}}})).await.expect(201);
    let unused = json!({"status": {"hard": {"pods": "1"}, "used": {"pods": "0"}}});
    world.patch(&format!("{quota}/status"), "merge-patch", &unused).await.expect(200);
    let host = world.post("/api/v1/nodes", &json!({"metadata": {"name": "n"}})).await.expect(201);

    let (mut draft, mut new, path) = (Draft::new(), pod("p"), format!("{PODS}/p"));
    new["metadata"]["namespace"] = json!("d");
    let key =
        draft.create(&world.api.registry, &leader.current(), kind::by_kind("v1", "Pod").unwrap(), new).await.unwrap();
    draft.commit(&leader).await.unwrap();
    assert_eq!(owners(&world, &path, "/f:spec/f:dnsPolicy").await, ["kube-controller-manager/"]);
    assert!(owners(&world, &path, "/f:spec/f:volumes").await.is_empty(), "admission owns nothing");
    assert_eq!(owners(&world, quota, "/f:status/f:used/f:pods").await, ["kube-apiserver/status"]);

    let write = async |change: &dyn Fn(&mut Draft, &state::Stored)| {
        let mut draft = Draft::new();
        change(&mut draft, leader.current().get(&key).unwrap());
        draft.commit(&leader).await.unwrap();
        world.get(&path).await.expect(200)["metadata"]["managedFields"].take()
    };
    let unbound = write(&|draft, pod| draft.mark_unschedulable(pod, "full", now).unwrap()).await;
    let probed = r#"/f:status/f:conditions/k:{"type":"PodScheduled"}/f:lastProbeTime"#;
    assert_eq!(owners(&world, &path, probed).await, ["kube-scheduler/status"]);
    let uid = host["metadata"]["uid"].as_str().unwrap();
    assert_eq!(write(&|draft, pod| draft.bind(pod, "n", uid, now).unwrap()).await, unbound);

    let headers = [("content-type", "application/merge-patch+json"), ("user-agent", "barque/0.3.0")];
    let running = br#"{"status": {"phase": "Running"}}"#;
    world.send(node("n"), "PATCH", &format!("{path}/status"), &headers, running).await.expect(200);
    assert_eq!(owners(&world, &path, "/f:status/f:phase").await, ["kubelet/status"]);

    let change = |pod: &mut Value| {
        pod["metadata"]["labels"] = json!({"a": "b"});
        pod["status"]["phase"] = json!("Unknown");
    };
    write(&|draft, pod| assert!(draft.edit(pod, change).unwrap())).await;
    write(&|draft, pod| assert!(!draft.edit(pod, change).unwrap(), "a repeated edit is a write")).await;
    write(&|draft, pod| assert!(draft.delete(pod, &Default::default(), now).unwrap())).await;
    assert_eq!(owners(&world, &path, "/f:metadata/f:labels").await, ["kube-controller-manager/"]);
    assert_eq!(owners(&world, &path, "/f:status/f:phase").await, ["kube-controller-manager/status"]);
    assert!(owners(&world, &path, "/f:metadata/f:deletionTimestamp").await.is_empty());
}

#[tokio::test]
async fn incomplete_managed_fields_are_ignored_and_an_empty_list_resets_them() {
    let (world, path) = (World::new().await, format!("{MAPS}/c"));
    let mut map = world.post(&format!("{MAPS}?fieldManager=m"), &config_map("c")).await.expect(201);
    for (entries, expected) in [(json!([{"manager": "other"}]), &["m/"][..]), (json!([]), &[])] {
        map["metadata"]["managedFields"] = entries;
        map = world.put(&path, &map).await.expect(200);
        assert_eq!(owners(&world, &path, "/f:data").await, expected);
    }
}

#[tokio::test]
async fn managed_fields_that_make_an_object_too_large_are_dropped_except_by_apply() {
    let world = World::new().await;
    let large = |name: &str| {
        let mut map = config_map(name);
        map["data"] = (0..3_500).map(|at| (format!("{at:0250}"), "")).collect();
        map
    };
    for name in ["put", "patched"] {
        world.post(MAPS, &config_map(name)).await.expect(201);
    }
    for name in ["put", "absent"] {
        world.patch(&format!("{MAPS}/{name}?fieldManager=m"), "apply-patch", &large(name)).await.expect(413);
    }
    for written in [
        world.post(MAPS, &large("created")).await.expect(201),
        world.put(&format!("{MAPS}/put"), &large("put")).await.expect(200),
        world.patch(&format!("{MAPS}/patched"), "merge-patch", &large("patched")).await.expect(200),
    ] {
        assert!(written["metadata"]["managedFields"].is_null());
    }
}
