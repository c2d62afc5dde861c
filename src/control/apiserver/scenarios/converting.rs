//! Conversion of custom resources between two versions with different schemas, by a webhook.

use super::custom::CRDS;
use super::hooks::{Hook, MUTATING, Reply, configuration};
use super::*;

pub(super) const V1: &str = "/apis/stable.example.com/v1/namespaces/d/sites";
pub(super) const V2: &str = "/apis/stable.example.com/v2/namespaces/d/sites";

/// `v1` (stored) has `spec.address`, as `host:port`; `v2` has both by themselves.
pub(super) fn sites(client: &Value) -> Value {
    let text = json!({"type": "string"});
    let version = |name: &str, spec: Value| {
        json!({"name": name, "served": true, "storage": name == "v1", "subresources": {"status": {}},
            "selectableFields": if name == "v2" { json!([{"jsonPath": ".spec.port"}]) } else { json!(null) },
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": {"type": "object", "properties": spec},
                "status": {"type": "object", "properties": {"up": {"type": "boolean"}}}}}}})
    };
    json!({"metadata": {"name": "sites.stable.example.com"}, "spec": {"group": "stable.example.com", "scope": "Namespaced",
        "names": {"plural": "sites", "kind": "Site"},
        "conversion": {"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": client}},
        "versions": [version("v1", json!({"address": text})), version("v2", json!({"host": text, "port": text}))]}})
}

pub(super) fn site(name: &str, version: &str, spec: Value) -> Value {
    json!({"apiVersion": format!("stable.example.com/{version}"), "kind": "Site", "metadata": {"name": name}, "spec": spec})
}

fn converted(object: &Value, version: &Value) -> Value {
    let mut object = object.clone();
    let spec = &object["spec"];
    let text = |key: &str| spec[key].as_str().unwrap_or("").to_owned();
    let spec = if *version == "stable.example.com/v2" {
        let address = text("address");
        let (host, port) = address.split_once(':').unwrap_or((&address, ""));
        json!({"host": host, "port": port})
    } else {
        json!({"address": format!("{}:{}", text("host"), text("port"))})
    };
    object["spec"] = spec;
    object["apiVersion"] = version.clone();
    object["metadata"]["labels"]["converted"] = json!("yes");
    object
}

fn answered(review: &Value, objects: Vec<Value>) -> Value {
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview", "response":
        {"uid": review["request"]["uid"], "result": {"status": "Success"}, "convertedObjects": objects}})
}

pub(super) async fn converting() -> Hook {
    Hook::start(|review| {
        let request = &review["request"];
        let objects = request["objects"].as_array().unwrap();
        let objects = objects.iter().map(|one| converted(one, &request["desiredAPIVersion"])).collect();
        Reply::Say(answered(review, objects))
    })
    .await
}

async fn watch(world: &World, path: &str, rest: &str) -> Lines {
    let path = format!("{path}?watch=1&timeoutSeconds=3600{rest}");
    Lines::of(world.open(admin(), "GET", &path, &[], b"").await)
}

#[tokio::test]
async fn every_verb_works_in_a_crd_version_that_needs_webhook_conversion() {
    let world = World::new().await;
    let hook = converting().await;
    world.define(&sites(&hook.client)).await;
    let made = world.post(V2, &site("a", "v2", json!({"host": "h", "port": "1"}))).await.expect(201);
    assert_eq!(made["spec"], json!({"host": "h", "port": "1"}));
    let key = Key::new("sites.stable.example.com", "d", "a");
    let stored = || world.api.store.current().get(&key).unwrap().to_value().unwrap();
    assert_eq!(
        (&stored()["apiVersion"], &stored()["spec"]),
        (&json!("stable.example.com/v1"), &json!({"address": "h:1"}))
    );
    hook.asked();
    assert_eq!(world.get(&format!("{V1}/a")).await.expect(200)["spec"], json!({"address": "h:1"}));
    assert!(hook.asked().is_empty(), "what is stored needs no webhook");

    // Patches, applies and whole objects are of the version that they name.
    let path = format!("{V2}/a");
    let patched = world.patch(&path, "merge-patch", &json!({"spec": {"port": "2"}})).await.expect(200);
    assert_eq!((&patched["spec"]["host"], &stored()["spec"]["address"]), (&json!("h"), &json!("h:2")));
    let mut whole = world.get(&path).await.expect(200);
    whole["spec"]["port"] = json!("3");
    world.put(&path, &whole).await.expect(200);
    assert_eq!(stored()["spec"]["address"], "h:3");
    let applied = site("a", "v2", json!({"port": "4"}));
    world.patch(&format!("{path}?fieldManager=me&force=true"), "apply-patch", &applied).await.expect(200);
    assert_eq!(stored()["spec"]["address"], "h:4");
    let up = world.patch(&format!("{path}/status"), "merge-patch", &json!({"status": {"up": true}})).await.expect(200);
    assert_eq!((&up["status"]["up"], &up["spec"]["port"]), (&json!(true), &json!("4")));
    let generation = stored()["metadata"]["generation"].clone();
    let same = world.get(&path).await.expect(200);
    world.put(&path, &same).await.expect(200);
    assert_eq!(stored()["metadata"]["generation"], generation);

    // One question for a page, and none for what is known.
    for name in ["b", "c", "d"] {
        world.post(V1, &site(name, "v1", json!({"address": "h:1"}))).await.expect(201);
    }
    hook.asked();
    let list = world.get(V2).await.expect(200);
    let ports: Vec<&Value> = list["items"].as_array().unwrap().iter().map(|one| &one["spec"]["port"]).collect();
    assert_eq!(ports, ["4", "1", "1", "1"]);
    assert!(hook.asked().len() <= 1);
    world.get(V2).await.expect(200);
    assert!(hook.asked().is_empty());
    let page = world.get(&format!("{V2}?limit=3")).await.expect(200);
    assert_eq!((page["items"].as_array().unwrap().len(), &page["metadata"]["remainingItemCount"]), (3, &json!(1)));
    // Selectors are about what is shown.
    for (query, count) in
        [("fieldSelector=spec.port%3D4", 1), ("labelSelector=converted", 4), ("limit=1&fieldSelector=spec.port%3D1", 1)]
    {
        let found = world.get(&format!("{V2}?{query}")).await.expect(200);
        assert_eq!(found["items"].as_array().unwrap().len(), count, "{query}");
    }
    world.delete(&path).await.expect(200);
    assert_eq!(world.delete(V2).await.expect(200)["items"][0]["spec"], json!({"host": "h", "port": "1"}));
    assert_eq!(world.get(V1).await.expect(200)["items"], json!([]));
}

#[tokio::test]
async fn watch_events_arrive_in_order_and_converted_to_the_requested_version() {
    let world = World::new().await;
    let hook = converting().await;
    world.define(&sites(&hook.client)).await;
    world.post(V1, &site("a", "v1", json!({"address": "h:0"}))).await.expect(201);
    let (mut old, mut new) = (watch(&world, V1, "").await, watch(&world, V2, "").await);
    let mut selected = watch(&world, V2, "&fieldSelector=spec.port%3D3").await;
    for port in 1..=5 {
        let spec = json!({"spec": {"address": format!("h:{port}")}});
        world.patch(&format!("{V1}/a"), "merge-patch", &spec).await.expect(200);
    }
    world.delete(&format!("{V2}/a")).await.expect(200);
    for port in 0..=5 {
        let (old, new) = (old.next().await.unwrap(), new.next().await.unwrap());
        assert_eq!(old["object"]["spec"]["address"], format!("h:{port}"));
        assert_eq!(new["object"]["spec"]["port"], port.to_string());
        assert_eq!(new["type"], if port == 0 { "ADDED" } else { "MODIFIED" });
        assert_eq!(old["object"]["metadata"]["resourceVersion"], new["object"]["metadata"]["resourceVersion"]);
    }
    assert_eq!((old.short().await, new.short().await), ("DELETED a".to_owned(), "DELETED a".to_owned()));
    assert_eq!((selected.short().await, selected.short().await), ("ADDED a".to_owned(), "DELETED a".to_owned()));
}

#[tokio::test]
async fn objects_that_fail_conversion_are_not_returned() {
    let world = World::new().await;
    let good = converting().await;
    world.define(&sites(&good.client)).await;
    world.post(V1, &site("a", "v1", json!({"address": "h:1"}))).await.expect(201);
    let converter = |client: &Value| json!({"spec": {"conversion": {"webhook": {"clientConfig": client}}}});
    let definition = format!("{CRDS}/sites.stable.example.com");
    let failure = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview"});
    let uid = |review: &Value| {
        let mut object = converted(&review["request"]["objects"][0], &review["request"]["desiredAPIVersion"]);
        object["metadata"]["uid"] = json!("other");
        answered(review, vec![object])
    };
    let nowhere = json!({"url": "https://127.0.0.1:1/", "caBundle": good.client["caBundle"]});
    let rows = [
        (None, "connect"),
        (Some(Hook::start(|_| Reply::Babble(200, b"?".to_vec())).await), "json parse error"),
        (Some(Hook::start(move |_| Reply::Say(failure.clone())).await), "returned no response"),
        (Some(Hook::start(|review| Reply::Say(answered(review, vec![]))).await), "returned 0 objects, expected 1"),
        (Some(Hook::start(move |review| Reply::Say(uid(review))).await), "must have the same UID"),
    ];
    for (hook, words) in rows {
        let client = hook.as_ref().map_or(&nowhere, |hook| &hook.client);
        world.patch(&definition, "merge-patch", &converter(client)).await.expect(200);
        let new = site("b", "v2", json!({"host": "h", "port": "1"}));
        for answer in [world.get(&format!("{V2}/a")).await, world.get(V2).await, world.post(V2, &new).await] {
            let refused = answer.expect(500);
            let message = refused["message"].as_str().unwrap();
            assert!(message.starts_with("conversion webhook for stable.example.com/v"), "{message}");
            assert!(message.contains(words), "{words}: {message}");
        }
        // A watch says so and ends; that of the stored version goes on.
        let (mut old, mut broken) = (watch(&world, V1, "").await, watch(&world, V2, "").await);
        assert_eq!(old.short().await, "ADDED a");
        let event = broken.next().await.unwrap();
        assert_eq!((&event["type"], &event["object"]["code"]), (&json!("ERROR"), &json!(500)));
        assert_eq!(broken.next().await, None);
        let label = json!({"metadata": {"labels": {"seen": words.len().to_string()}}});
        world.patch(&format!("{V1}/a"), "merge-patch", &label).await.expect(200);
        assert_eq!(old.short().await, "MODIFIED a");
    }
    assert_eq!(world.get(V1).await.expect(200)["items"].as_array().unwrap().len(), 1, "nothing came in unconverted");
    world.patch(&definition, "merge-patch", &converter(&good.client)).await.expect(200);
    world.get(&format!("{V2}/a")).await.expect(200);
}

#[tokio::test]
async fn admission_webhooks_receive_the_version_they_registered_for() {
    let world = World::new().await;
    let hook = converting().await;
    world.define(&sites(&hook.client)).await;
    // It knows v2 only, and changes what only that has.
    let admission = Hook::patching(|_| {
        json!([{"op": "replace", "path": "/spec/port", "value": "443"}, {"op": "add", "path": "/spec/odd", "value": 1}])
    })
    .await;
    let mut wanted = configuration("h", &admission.client, &["sites"], json!({}));
    wanted["webhooks"][0]["rules"][0]["apiVersions"] = json!(["v2"]);
    world.post(MUTATING, &wanted).await.expect(201);
    let made = world.post(V1, &site("a", "v1", json!({"address": "h:80"}))).await.expect(201);
    assert_eq!(made["spec"], json!({"address": "h:443"}));
    let asked = admission.asked().remove(0);
    let version = |key: &str| asked[key]["version"].clone();
    assert_eq!((version("kind"), version("requestKind")), (json!("v2"), json!("v1")));
    assert_eq!(asked["object"]["spec"], json!({"host": "h", "port": "80"}));
    // What the schema does not know goes, also in the version that was asked for.
    let made = world.post(V2, &site("b", "v2", json!({"host": "h", "port": "80"}))).await.expect(201);
    assert_eq!(made["spec"], json!({"host": "h", "port": "443"}));
}
