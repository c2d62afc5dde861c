//! Admission webhooks: ways around them, failures, and their changes.

use std::sync::atomic::{AtomicBool, Ordering};

use registry::Draft;
use store::FencedStore;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::hooks::*;
use super::refusal_table::{CM, DEPLOYMENTS, PODS};
use super::*;

const DENIED: &str = "admission webhook \"no.example.com\" denied the request: not with me";

fn is_bad(object: &Value) -> bool {
    let lists = ["containers", "initContainers", "ephemeralContainers"];
    lists.iter().flat_map(|list| object["spec"][list].as_array().into_iter().flatten()).any(|one| one["image"] == "bad")
}

fn with_image(name: &str, list: &str, image: &str) -> Value {
    let mut value = pod(name);
    value["spec"][list] = json!([{"name": "x", "image": image}]);
    value
}

/// The name of what each question was about, with the operation and the subresource.
fn about(asked: &[Value]) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or("").to_owned();
    asked
        .iter()
        .map(|one| format!("{} {}/{}", text(&one["operation"]), text(&one["name"]), text(&one["subResource"])))
        .collect()
}

#[tokio::test]
async fn no_write_path_bypasses_a_webhook() {
    let world = World::new().await;
    let hook = Hook::denying(is_bad).await;
    world.post(PODS, &pod("good")).await.expect(201);
    let wanted = configuration("no", &hook.client, &["pods", "pods/*"], json!({}));
    world.post(VALIDATING, &wanted).await.expect(201);
    let before = world.api.store.current().revision();
    for list in ["containers", "initContainers"] {
        let bad = with_image("p", list, "bad");
        for query in ["", "?dryRun=All"] {
            let refused = world.post(&format!("{PODS}{query}"), &bad).await.expect(403);
            assert_eq!(refused["message"], DENIED, "{list}{query}");
        }
        let applied = world.patch(&format!("{PODS}/p?fieldManager=x"), "apply-patch", &bad).await;
        assert_eq!(applied.expect(403)["message"], DENIED, "{list}");
    }
    let path = format!("{PODS}/good");
    let mut whole = world.get(&path).await.expect(200);
    whole["spec"]["containers"][0]["image"] = json!("bad");
    assert_eq!(world.put(&path, &whole).await.expect(403)["message"], DENIED);
    let container = json!([{"name": "main", "image": "bad"}]);
    let operation = json!([{"op": "replace", "path": "/spec/containers/0/image", "value": "bad"}]);
    let mut applied = pod("good");
    applied["spec"]["containers"] = container.clone();
    for (kind, query, body) in [
        ("strategic-merge-patch", "", json!({"spec": {"containers": container}})),
        ("merge-patch", "", json!({"spec": {"containers": whole["spec"]["containers"]}})),
        ("json-patch", "", operation),
        ("apply-patch", "?fieldManager=x&force=true", applied),
    ] {
        let refused = world.patch(&format!("{path}{query}"), kind, &body).await;
        assert_eq!(refused.expect(403)["message"], DENIED, "{kind}");
    }
    let debugger = json!({"spec": {"ephemeralContainers": [{"name": "debug", "image": "bad"}]}});
    let refused = world.patch(&format!("{path}/ephemeralcontainers"), "strategic-merge-patch", &debugger).await;
    assert_eq!(refused.expect(403)["message"], DENIED);
    assert_eq!(world.api.store.current().revision(), before, "nothing is stored");
    hook.asked();

    // Every subresource asks, each as what it is.
    world.patch(&format!("{path}/status"), "merge-patch", &json!({"status": {"phase": "Running"}})).await.expect(200);
    let binding = json!({"target": {"kind": "Node", "name": "n1"}});
    world.post(&format!("{path}/binding"), &binding).await.expect(201);
    // No agent is there to join.
    assert!(world.send(admin(), "POST", &format!("{path}/exec?command=sh&stdin=1"), &[], b"").await.code >= 400);
    world.post(&format!("{path}/eviction"), &json!({"metadata": {"name": "good"}})).await.expect(201);
    let asked = hook.asked();
    let wanted = ["UPDATE good/status", "CREATE good/binding", "CONNECT good/exec", "CREATE good/eviction"];
    assert_eq!(about(&asked), wanted);
    let kinds: Vec<&Value> = asked.iter().map(|one| &one["object"]["kind"]).collect();
    assert_eq!(kinds, ["Pod", "Binding", "PodExecOptions", "Eviction"]);
    assert_eq!(asked[2]["object"]["command"], json!(["sh"]));
    assert_eq!((&asked[0]["oldObject"]["kind"], &asked[2]["oldObject"]), (&json!("Pod"), &json!(null)));
}

#[tokio::test]
async fn webhook_can_deny_attach_delete_and_scale() {
    let world = World::new().await;
    for name in ["a", "b"] {
        world.post(PODS, &pod(name)).await.expect(201);
        world.post(CM, &config_map(name)).await.expect(201);
    }
    world.post(DEPLOYMENTS, &deployment("web", 1)).await.expect(201);
    let hook = Hook::denying(|_| true).await;
    let rules = |resource: &str, operation: &str| json!({"apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource], "operations": [operation]});
    let all = json!({"rules": [rules("pods/attach", "CONNECT"), rules("configmaps", "DELETE"), rules("deployments/scale", "*")]});
    world.post(VALIDATING, &configuration("no", &hook.client, &[], all.clone())).await.expect(201);
    let refused = world.send(admin(), "POST", &format!("{PODS}/a/attach?stdin=1"), &[], b"").await.expect(403);
    assert_eq!(refused["message"], DENIED);
    assert_eq!(world.delete(&format!("{CM}/a")).await.expect(403)["message"], DENIED);
    assert_eq!(world.delete(CM).await.expect(403)["message"], DENIED);
    // Also where the webhook says so in the words of what is let pass when a collection is deleted.
    let conflict = Hook::start(|review| {
        let mut answer = verdict(review, false);
        answer["response"]["status"]["code"] = json!(409);
        Reply::Say(answer)
    })
    .await;
    let held = json!({"rules": [rules("configmaps", "DELETE")]});
    let hooks =
        |hook: &Hook, rules: Value| json!({"webhooks": configuration("no", &hook.client, &[], rules)["webhooks"]});
    world.patch(&format!("{VALIDATING}/no"), "merge-patch", &hooks(&conflict, held)).await.expect(200);
    assert_eq!(world.delete(CM).await.expect(409)["message"], DENIED);
    assert_eq!(world.get(CM).await.expect(200)["items"].as_array().unwrap().len(), 2);
    world.patch(&format!("{VALIDATING}/no"), "merge-patch", &hooks(&hook, all)).await.expect(200);
    hook.asked();
    let scale = json!({"spec": {"replicas": 3}});
    let refused = world.patch(&format!("{DEPLOYMENTS}/web/scale"), "merge-patch", &scale).await.expect(403);
    assert_eq!(refused["message"], DENIED);
    // What was asked about other objects may still come in.
    let asked = hook.asked().into_iter().find(|one| one["subResource"] == "scale").unwrap();
    let kind = json!({"group": "autoscaling", "version": "v1", "kind": "Scale"});
    assert_eq!((&asked["kind"], &asked["object"]["spec"]["replicas"]), (&kind, &json!(3)));
    assert_eq!(asked["resource"], json!({"group": "apps", "version": "v1", "resource": "deployments"}));
    // Scaling the object itself is another request.
    world.patch(&format!("{DEPLOYMENTS}/web"), "merge-patch", &scale).await.expect(200);
}

#[tokio::test]
async fn failed_webhook_call_follows_the_failure_policy() {
    let world = World::new().await;
    let review =
        |response: Value| json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
    let wrong = review(json!({"uid": "other", "allowed": true}));
    let unpatchable = json!([{"op": "remove", "path": "/none"}]);
    let nowhere =
        json!({"url": "https://127.0.0.1:1/", "caBundle": Hook::start(|_| Reply::Hang).await.client["caBundle"]});
    let rows: Vec<(Option<Hook>, &str)> = vec![
        (None, "connect"),
        (Some(Hook::start(move |_| Reply::Say(wrong.clone())).await), "expected response.uid="),
        (Some(Hook::start(|_| Reply::Babble(200, b"<html>".to_vec())).await), "couldn't get version/kind"),
        (Some(Hook::start(|_| Reply::Babble(200, vec![b' '; 4 << 20])).await), "response exceeds"),
        (Some(Hook::start(|_| Reply::Babble(302, vec![])).await), "status code 302"),
        (Some(Hook::start(|_| Reply::Babble(500, b"secret".to_vec())).await), "(\"unknown\") has prevented"),
        (Some(Hook::start(|_| Reply::Babble(200, "[".repeat(100_000).into_bytes())).await), "json parse error"),
        (Some(Hook::start(|_| Reply::Hang).await), "context deadline exceeded"),
    ];
    for (hook, words) in &rows {
        let client = hook.as_ref().map_or(&nowhere, |hook| &hook.client);
        let seconds = if words.contains("deadline") { 1 } else { 30 };
        for path in [MUTATING, VALIDATING] {
            let mut wanted = configuration("h", client, &["configmaps"], json!({"timeoutSeconds": seconds}));
            world.post(path, &wanted).await.expect(201);
            let refused = world.post(CM, &config_map("a")).await.expect(500);
            let message = refused["message"].as_str().unwrap();
            let head = "Internal error occurred: failed calling webhook \"h.example.com\": ";
            assert!(message.starts_with(head) && message.contains(words), "{words}: {message}");
            assert!(!message.contains("secret"), "{message}");
            world.get(&format!("{CM}/a")).await.expect(404);
            wanted["webhooks"][0]["failurePolicy"] = json!("Ignore");
            let changed = json!({"webhooks": wanted["webhooks"]});
            world.patch(&format!("{path}/h"), "merge-patch", &changed).await.expect(200);
            world.post(CM, &config_map("a")).await.expect(201);
            world.delete(&format!("{path}/h")).await.expect(200);
            world.delete(&format!("{CM}/a")).await.expect(200);
        }
    }
    // A patch that does not fit is no failed call: nothing passes it over.
    let hook = Hook::patching(move |_| unpatchable.clone()).await;
    let wanted = configuration("h", &hook.client, &["configmaps"], json!({"failurePolicy": "Ignore"}));
    world.post(MUTATING, &wanted).await.expect(201);
    world.post(CM, &config_map("a")).await.expect(500);
}

/// Another name is another object, for a webhook too: it is asked about each, and none has what an earlier answer wrote.
#[tokio::test(flavor = "multi_thread")]
async fn generated_name_collision_reruns_admission_on_the_original_object() {
    let world = Arc::new(World::new().await);
    let (first, rival, runtime) = (AtomicBool::new(true), Arc::clone(&world), Handle::current());
    let hook = Hook::patching(move |object| {
        if !first.swap(false, Ordering::SeqCst) {
            return json!([]);
        }
        // While the first object waits for this answer, somebody else takes its name.
        let same = config_map(object["metadata"]["name"].as_str().unwrap());
        block_in_place(|| runtime.block_on(rival.post(CM, &same))).expect(201);
        json!([{"op": "add", "path": "/data/b", "value": "2"}])
    })
    .await;
    world.post(MUTATING, &configuration("h", &hook.client, &["configmaps"], json!({}))).await.expect(201);
    let made = world.post(CM, &json!({"metadata": {"generateName": "x-"}, "data": {"a": "1"}})).await.expect(201);
    assert_eq!(made["data"], json!({"a": "1"}));
    let names: Vec<Value> = hook.asked().iter().map(|one| one["object"]["metadata"]["name"].clone()).collect();
    assert!(names.len() == 3 && names[0] == names[1] && names[2] == made["metadata"]["name"], "{names:?}, {made}");
    assert_ne!(names[0], names[2]);
}

#[tokio::test]
async fn object_growth_through_webhook_patches_is_bounded() {
    let world = World::new().await;
    let doubling: Vec<Value> =
        (0..40).map(|at| json!({"op": "copy", "from": "/data", "path": format!("/data/x{at}")})).collect();
    let doubling = Value::Array(doubling);
    let many = Value::Array(vec![json!({"op": "test", "path": "/kind", "value": "ConfigMap"}); 10_001]);
    let large = json!([{"op": "add", "path": "/data/a", "value": "x".repeat(2 << 20)}]);
    for (patch, code, words) in [(doubling, 500, "size increase"), (many, 500, "10001"), (large, 422, "Too long")] {
        let hook = Hook::patching(move |_| patch.clone()).await;
        world.post(MUTATING, &configuration("h", &hook.client, &["configmaps"], json!({}))).await.expect(201);
        let refused = world.post(CM, &config_map("a")).await.expect(code);
        assert!(refused["message"].as_str().unwrap().contains(words), "{words}: {refused}");
        world.delete(&format!("{MUTATING}/h")).await.expect(200);
    }
    world.get(&format!("{CM}/a")).await.expect(404);
}

#[tokio::test]
async fn failing_webhook_cannot_block_changes_to_webhook_configurations() {
    let world = World::new().await;
    let nowhere =
        json!({"url": "https://127.0.0.1:1/", "caBundle": Hook::start(|_| Reply::Hang).await.client["caBundle"]});
    for path in [MUTATING, VALIDATING] {
        world.post(path, &configuration("all", &nowhere, &["*/*"], json!({}))).await.expect(201);
    }
    let refused = world.post(CM, &config_map("a")).await.expect(500);
    assert!(refused["message"].as_str().unwrap().contains("failed calling webhook \"all.example.com\""), "{refused}");
    for path in [MUTATING, VALIDATING] {
        world
            .patch(&format!("{path}/all"), "merge-patch", &json!({"metadata": {"labels": {"a": "b"}}}))
            .await
            .expect(200);
        world.delete(&format!("{path}/all")).await.expect(200);
    }
    world.post(CM, &config_map("a")).await.expect(201);
    // What does not compile never gets that far.
    let condition = json!({"matchConditions": [{"name": "c", "expression": "... [] bad expression"}]});
    let refused = world.post(VALIDATING, &configuration("c", &nowhere, &["pods"], condition)).await.expect(422);
    assert!(refused["message"].as_str().unwrap().contains("compilation failed"), "{refused}");
}

#[tokio::test]
async fn match_conditions_exclude_requests() {
    let world = World::new().await;
    let hook = Hook::denying(|_| true).await;
    let conditions = json!({"matchConditions": [
        {"name": "not-mine", "expression": "request.userInfo.username != 'admin' || object.metadata.name == 'mine'"},
        {"name": "labelled", "expression": "object.metadata.labels['checked'] == 'yes'"}]});
    world.post(VALIDATING, &configuration("no", &hook.client, &["configmaps"], conditions)).await.expect(201);
    world.post(CM, &config_map("other")).await.expect(201);
    assert!(hook.asked().is_empty());
    // A condition without a value shuts the door, unasked.
    let refused = world.post(CM, &config_map("mine")).await.expect(403);
    assert!(refused["message"].as_str().unwrap().contains("resulted in error: no such key: labels"), "{refused}");
    assert!(hook.asked().is_empty());
    let mut mine = config_map("mine");
    mine["metadata"]["labels"] = json!({"checked": "yes"});
    assert_eq!(world.post(CM, &mine).await.expect(403)["message"], DENIED);
}

#[tokio::test]
async fn mutating_webhooks_run_in_sequence_and_are_reinvoked() {
    let world = World::new().await;
    let add = |key: &'static str| {
        move |object: &Value| {
            if object["data"][key].is_null() {
                let seen = object["data"].as_object().unwrap().len();
                json!([{"op": "add", "path": format!("/data/{key}"), "value": seen.to_string()}])
            } else {
                json!([])
            }
        }
    };
    let (first, second, third) =
        (Hook::patching(add("first")).await, Hook::patching(add("second")).await, Hook::patching(add("third")).await);
    let needed = json!({"reinvocationPolicy": "IfNeeded"});
    // Asked in the order of their names, whichever was there first.
    world.post(MUTATING, &configuration("b", &second.client, &["configmaps"], json!({}))).await.expect(201);
    world.post(MUTATING, &configuration("a", &first.client, &["configmaps"], needed.clone())).await.expect(201);
    world.post(MUTATING, &configuration("c", &third.client, &["configmaps"], needed)).await.expect(201);
    let made = world.post(&format!("{CM}?fieldManager=me"), &config_map("x")).await.expect(201);
    assert_eq!(made["data"], json!({"a": "1", "first": "1", "second": "2", "third": "3"}));
    // The first has not seen what came after it; the third has seen everything.
    assert_eq!([&first, &second, &third].map(|hook| hook.asked().len()), [2, 1, 1]);
    assert!(!made["metadata"]["managedFields"].to_string().contains("f:first"), "what webhooks write is nobody's");
    let tried = world.post(&format!("{CM}?dryRun=All"), &config_map("y")).await.expect(201);
    assert_eq!(tried["data"]["third"], "3");
    let asked = third.asked().remove(0);
    assert_eq!((&asked["dryRun"], &asked["options"]["dryRun"]), (&json!(true), &json!(["All"])));
}

#[tokio::test]
async fn webhook_mutations_are_defaulted_validated_and_charged_to_quota() {
    let world = World::new().await;
    let hook = Hook::patching(|object| {
        let sidecar = json!({"name": "sidecar", "image": "mesh", "resources": {"requests": {"cpu": "1"}}, "odd": 1});
        match object["metadata"]["name"].as_str() {
            Some("invalid") => json!([{"op": "replace", "path": "/spec/containers/0/name", "value": "No Name"}]),
            Some("thief") => json!([{"op": "replace", "path": "/metadata/uid", "value": "mine"},
                {"op": "replace", "path": "/status", "value": {"phase": "Running"}}]),
            _ => json!([{"op": "add", "path": "/spec/containers/-", "value": sidecar}]),
        }
    })
    .await;
    let mut wanted = configuration("h", &hook.client, &["pods"], json!({}));
    wanted["webhooks"][0]["rules"][0]["operations"] = json!(["CREATE"]);
    world.post(MUTATING, &wanted).await.expect(201);
    let made = world.post(PODS, &pod("a")).await.expect(201);
    let sidecar = &made["spec"]["containers"][1];
    assert_eq!((&sidecar["imagePullPolicy"], &sidecar["odd"]), (&json!("Always"), &json!(null)));
    assert_eq!(made["status"]["qosClass"], "Burstable");
    let refused = world.post(PODS, &pod("invalid")).await.expect(422);
    assert!(refused["message"].as_str().unwrap().contains("spec.containers[0].name"), "{refused}");
    let made = world.post(PODS, &pod("thief")).await.expect(201);
    assert_ne!(made["metadata"]["uid"], "mine");
    assert_eq!(made["status"]["phase"], "Pending");
    // The quota pays for what is stored, not for what was sent.
    let hard = json!({"requests.cpu": "1500m"});
    let quota = json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "d", "uid": "q"},
        "spec": {"hard": hard}, "status": {"hard": hard, "used": {"requests.cpu": "0"}}});
    let object = Arc::new(Object::new(kind::by_kind("v1", "ResourceQuota").unwrap(), &quota).unwrap());
    world.direct.write(vec![Change::Put { key: Key::new("resourcequotas", "d", "q"), object }]);
    let mut small = pod("b");
    small["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1m"}});
    world.post(PODS, &small).await.expect(201);
    let used = world.get("/api/v1/namespaces/d/resourcequotas/q").await.expect(200)["status"]["used"].clone();
    assert_eq!(used, json!({"requests.cpu": "1001m"}));
    small["metadata"]["name"] = json!("c");
    let refused = world.post(PODS, &small).await.expect(403);
    assert!(refused["message"].as_str().unwrap().contains("exceeded quota: q"), "{refused}");
}

#[tokio::test]
async fn webhook_warnings_are_returned_to_the_client() {
    let world = World::new().await;
    let hook = Hook::start(|review| {
        let mut answer = verdict(review, true);
        answer["response"]["warnings"] = json!(["mind the gap"]);
        Reply::Say(answer)
    })
    .await;
    world.post(VALIDATING, &configuration("w", &hook.client, &["configmaps"], json!({}))).await.expect(201);
    let answer = world.post(CM, &config_map("a")).await;
    answer.expect(201);
    assert_eq!(answer.warnings(), ["299 - \"mind the gap\""]);
}

/// Creates a pod as a controller does; gives it as it is stored.
async fn created_by_controller(world: &World) -> Result<Value, registry::Error> {
    let mut made = pod("");
    made["metadata"] = json!({"generateName": "p-", "namespace": "d"});
    let (store, registry) = (&world.api.store, &world.api.registry);
    let mut draft = Draft::new();
    let key = draft.create(registry, &store.current(), kind::by_kind("v1", "Pod").unwrap(), made).await?;
    draft.commit(&FencedStore::new(store.clone(), world.direct.lead(1))).await?;
    Ok(store.current().get(&key).unwrap().to_value().unwrap())
}

#[tokio::test]
async fn webhooks_are_called_for_pods_of_controllers() {
    let world = World::new().await;
    assert_eq!(created_by_controller(&world).await.unwrap()["metadata"]["labels"], Value::Null);
    let hook = Hook::patching(|_| json!([{"op": "add", "path": "/metadata/labels", "value": {"mesh": "on"}}])).await;
    world.post(MUTATING, &configuration("h", &hook.client, &["pods"], json!({}))).await.expect(201);
    assert_eq!(created_by_controller(&world).await.unwrap()["metadata"]["labels"], json!({"mesh": "on"}));
    assert_eq!(hook.asked()[0]["userInfo"]["username"], "system:kube-controller-manager");
    let hook = Hook::denying(|_| true).await;
    world.post(VALIDATING, &configuration("no", &hook.client, &["pods"], json!({}))).await.expect(201);
    assert_eq!(created_by_controller(&world).await.unwrap_err().to_string(), DENIED);
}

#[tokio::test]
async fn a_webhook_is_called_once_for_a_status_patch_of_an_agent() {
    let world = World::new().await;
    world.direct.write(vec![super::cost::stored_pod("p", "n", json!({}))]);
    let hook = Hook::denying(|pod| pod["status"]["phase"] == "Failed").await;
    world.post(VALIDATING, &configuration("no", &hook.client, &["pods/status"], json!({}))).await.expect(201);
    let (path, headers) = ("/api/v1/namespaces/d/pods/p/status", [("content-type", "application/merge-patch+json")]);
    for (case, phase, code) in [("changed", "Running", 200), ("unchanged", "Running", 200), ("denied", "Failed", 403)] {
        let patch = json!({"status": {"phase": phase}}).to_string();
        let answer = world.send(node("n"), "PATCH", path, &headers, patch.as_bytes()).await;
        assert_eq!((answer.code, hook.asked().len()), (code, 1), "{case}: {}", answer.text);
    }
}
