//! Manifests as people write them: unusual ones that are accepted, and their warnings.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use identity::{KeyRequest, signers};

use super::*;

const SECRETS: &str = "/api/v1/namespaces/d/secrets";
const PODS: &str = "/api/v1/namespaces/d/pods";
const ENDPOINTS: &str = "/api/v1/namespaces/d/endpoints";

#[tokio::test]
async fn newlines_in_base64_are_not_stored() {
    let world = World::new().await;
    let wrapped = "YWJjZGVm\nZ2hp\r\n";
    let secret = json!({"metadata": {"name": "a"}, "data": {"k": wrapped}});
    assert_eq!(world.post(SECRETS, &secret).await.expect(201)["data"]["k"], "YWJjZGVmZ2hp");
    let patched = world.patch(&format!("{SECRETS}/a"), "merge-patch", &json!({"data": {"l": wrapped}})).await;
    assert_eq!(patched.expect(200)["data"]["l"], "YWJjZGVmZ2hp");
    let applied = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}, "data": {"m": wrapped}});
    let path = format!("{SECRETS}/a?fieldManager=m");
    let first = world.patch(&path, "apply-patch", &applied).await.expect(200);
    assert_eq!(first["data"]["m"], "YWJjZGVmZ2hp");
    assert_eq!(world.patch(&path, "apply-patch", &applied).await.expect(200), first, "nothing has changed");
    let map = json!({"metadata": {"name": "a"}, "binaryData": {"k": wrapped}});
    let made = world.post("/api/v1/namespaces/d/configmaps", &map).await.expect(201);
    assert_eq!(made["binaryData"]["k"], "YWJjZGVmZ2hp");
    let hook = json!({"name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"caBundle": wrapped, "service": {"namespace": "d", "name": "s", "path": ""}}});
    let hooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    let made = world.post(hooks, &json!({"metadata": {"name": "a"}, "webhooks": [hook]})).await.expect(201);
    assert_eq!(made["webhooks"][0]["clientConfig"]["caBundle"], "YWJjZGVmZ2hp");
    assert_eq!(made["webhooks"][0]["clientConfig"]["service"]["path"], "");
}

#[tokio::test]
async fn replacing_a_csr_with_its_manifest_succeeds_and_keeps_its_spec() {
    let world = World::new().await;
    let requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let key = KeyRequest::named("jane", None, Vec::new()).unwrap();
    // As `base64` prints it.
    let mut text = STANDARD.encode(key.request_pem());
    (1..=text.len() / 76).rev().for_each(|line| text.insert(line * 76, '\n'));
    let manifest = json!({"metadata": {"name": "a"},
        "spec": {"signerName": signers::API_CLIENT, "usages": ["client auth"], "request": text}});
    let made = world.post(requests, &manifest).await.expect(201);
    let path = format!("{requests}/a");
    let again = world.put(&path, &manifest).await.expect(200);
    assert_eq!(again["spec"], made["spec"]);
    let mut other = manifest;
    other["metadata"]["labels"] = json!({"a": "b"});
    other["spec"]["usages"] = json!(["server auth"]);
    let labelled = world.put(&path, &other).await.expect(200);
    assert_eq!((&labelled["spec"], &labelled["metadata"]["labels"]["a"]), (&made["spec"], &json!("b")));
}

#[tokio::test]
async fn pod_update_that_omits_the_default_tolerations_keeps_them() {
    let world = World::new().await;
    let path = format!("{PODS}/p?fieldManager=m");
    let manifest = |tolerations: Value| {
        let mut pod = pod("p");
        pod["spec"]["tolerations"] = tolerations;
        pod
    };
    let gpu = json!({"key": "gpu", "operator": "Exists"});
    let fast = json!({"key": "fast", "operator": "Exists"});
    world.patch(&path, "apply-patch", &manifest(json!([gpu]))).await.expect(201);
    let applied = world.patch(&path, "apply-patch", &manifest(json!([gpu, fast]))).await.expect(200);
    assert_eq!(applied["spec"]["tolerations"].as_array().map(Vec::len), Some(4));
    let mut whole = applied;
    whole["spec"]["tolerations"] = json!([gpu, fast]);
    whole["metadata"]["labels"] = json!({"a": "b"});
    assert_eq!(
        world.put(&format!("{PODS}/p"), &whole).await.expect(200)["spec"]["tolerations"].as_array().map(Vec::len),
        Some(4)
    );
}

#[tokio::test]
async fn negative_grace_period_of_a_pod_is_stored_as_one_second() {
    let world = World::new().await;
    let mut hasty = pod("p");
    hasty["spec"]["terminationGracePeriodSeconds"] = json!(-1);
    hasty["spec"]["nodeName"] = json!("n");
    let answer = world.post(PODS, &hasty).await;
    assert_eq!(answer.expect(201)["spec"]["terminationGracePeriodSeconds"], 1);
    world.patch(&format!("{PODS}/p"), "strategic-merge-patch", &hasty).await.expect(200);
    let ending = world.delete(&format!("{PODS}/p")).await.expect(200);
    assert_eq!(ending["metadata"]["deletionGracePeriodSeconds"], 1);
}

#[tokio::test]
async fn endpoints_api_returns_a_deprecation_warning() {
    let world = World::new().await;
    let told = ["299 - \"v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice\""];
    let answer = world.post(ENDPOINTS, &json!({"metadata": {"name": "a"}})).await;
    answer.expect(201);
    assert_eq!(answer.warnings(), told);
    assert_eq!(world.get(ENDPOINTS).await.warnings(), told);
    assert!(world.get("/apis/discovery.k8s.io/v1/namespaces/d/endpointslices").await.warnings().is_empty());
}

#[tokio::test]
async fn unknown_and_duplicate_fields_are_reported_in_body_order() {
    let world = World::new().await;
    let body = br#"{"zoo":1,"metadata":{"name":"a","zoo":1,"name":"a"},"data":{"b":"1","b":"2"},"ant":1}"#;
    let path = "/api/v1/namespaces/d/configmaps";
    let send = async |query: &str| world.send(admin(), "POST", &format!("{path}?{query}"), &[], body).await;
    let faults = [
        "unknown field \"zoo\"",
        "unknown field \"metadata.zoo\"",
        "duplicate field \"metadata.name\"",
        "duplicate field \"data.b\"",
        "unknown field \"ant\"",
    ];
    let refused = send("fieldValidation=Strict").await.expect(400);
    let message = refused["message"].as_str().unwrap();
    assert!(message.ends_with(&format!("strict decoding error: {}", faults.join(", "))), "{message}");
    let answer = send("dryRun=All").await;
    answer.expect(201);
    assert_eq!(answer.warnings(), faults.map(|fault| format!("299 - \"{}\"", fault.replace('"', "\\\""))));
}

#[tokio::test]
async fn reviews_have_no_table_form() {
    let world = World::new().await;
    let about = json!({"verb": "get", "resource": "pods", "namespace": "d"});
    let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
    for (path, kind, spec) in [
        (
            "authorization.k8s.io/v1/subjectaccessreviews",
            "SubjectAccessReview",
            json!({"user": "u", "resourceAttributes": about}),
        ),
        (
            "authorization.k8s.io/v1/selfsubjectaccessreviews",
            "SelfSubjectAccessReview",
            json!({"resourceAttributes": about}),
        ),
        (
            "authorization.k8s.io/v1/namespaces/d/localsubjectaccessreviews",
            "LocalSubjectAccessReview",
            json!({"user": "u", "resourceAttributes": about}),
        ),
        ("authorization.k8s.io/v1/selfsubjectrulesreviews", "SelfSubjectRulesReview", json!({"namespace": "d"})),
        ("authentication.k8s.io/v1/tokenreviews", "TokenReview", json!({"token": "t"})),
        ("authentication.k8s.io/v1/selfsubjectreviews", "SelfSubjectReview", json!(null)),
    ] {
        let body = if spec.is_null() { json!({}) } else { json!({ "spec": spec }) };
        world
            .send(admin(), "POST", &format!("/apis/{path}"), &[("accept", table)], body.to_string().as_bytes())
            .await
            .expect(406);
        for accept in [
            format!("{table},application/json"),
            "application/json".into(),
            "application/vnd.kubernetes.protobuf".into(),
        ] {
            let headers = [("accept", accept.as_str())];
            let answer =
                world.send(admin(), "POST", &format!("/apis/{path}"), &headers, body.to_string().as_bytes()).await;
            let answer = answer.expect(201);

            assert_eq!(answer["kind"], kind, "{accept}");
            assert!(answer["status"].is_object(), "{answer}");
        }
    }
}
