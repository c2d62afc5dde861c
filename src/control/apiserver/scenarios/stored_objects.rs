//! Whatever the API has stored can be read, listed, watched, patched and deleted.

use objects::canonical::DEPTH_MAX;
use serde_json::Map;

use super::hooks::{Hook, MUTATING, configuration};
use super::*;

const THINGS: &str = "/apis/example.org/v1/namespaces/d/things";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const METADATA: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";

/// Runs a scenario on stacks of the size that a master's threads have.
fn with_server_stacks(scenario: impl AsyncFnOnce() + Send + 'static) {
    const STACK_BYTES: usize = 8 << 20;
    let run = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().thread_stack_size(STACK_BYTES).build();
        runtime.unwrap().block_on(scenario());
    };
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(run).unwrap().join().unwrap();
}

async fn world_with_things() -> World {
    let world = World::new().await;
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    world
        .define(
            &json!({"metadata": {"name": "things.example.org"}, "spec": {"group": "example.org", "scope": "Namespaced",
            "names": {"plural": "things", "kind": "Thing"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}}),
        )
        .await;
    world
}

/// A custom resource with a finalizer and so many levels in all.
fn thing(levels: usize, end: Value) -> Value {
    let mut thing =
        json!({"apiVersion": "example.org/v1", "kind": "Thing", "metadata": {"name": "t", "finalizers": ["a/b"]}});
    thing["spec"] = (2..levels).fold(end, |below, _| Value::Object(Map::from_iter([("a".to_owned(), below)])));
    thing
}

#[test]
fn deeply_nested_custom_resources_support_every_verb() {
    with_server_stacks(async || {
        let world = world_with_things().await;
        let hook =
            Hook::patching(|_| json!([{"op": "add", "path": "/metadata/annotations", "value": {"a": "b"}}])).await;
        let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["things"],
            "operations": ["CREATE", "UPDATE"]});
        world.post(MUTATING, &configuration("annotate", &hook.client, &[], json!({"rules": [rule]}))).await.expect(201);
        let one = format!("{THINGS}/t");
        for thing in [
            thing(130, json!({"b": 1})),
            thing(DEPTH_MAX, json!({"b": 1})),
            thing(3, json!({"$serde_json::private::RawValue": 1, "most": f64::MAX})),
        ] {
            let created = world.post(THINGS, &thing).await.expect(201);
            assert!(created["spec"] == thing["spec"] && created["metadata"]["annotations"]["a"] == "b");
            let mut watch = Lines::of(world.open(admin(), "GET", &format!("{THINGS}?watch=true"), &[], b"").await);
            assert_eq!(watch.short().await, "ADDED t");
            for accept in ["application/json", TABLE, METADATA] {
                world.accepting(&format!("{THINGS}?includeObject=Object&pretty=true"), accept).await.expect(200);
            }
            let read = world.get(&one).await.expect(200);
            world.put(&one, &read).await.expect(200);
            world.patch(&one, "merge-patch", &json!({"metadata": {"labels": {"a": "b"}}})).await.expect(200);
            let applied = world.patch(&format!("{one}?fieldManager=m"), "apply-patch", &thing).await.expect(200);
            let managers = applied["metadata"]["managedFields"].as_array().unwrap();
            assert!(managers.iter().all(|entry| entry["manager"] != "before-first-apply"), "owners were lost");
            world.delete(&one).await.expect(200);
            world
                .patch(&one, "json-patch", &json!([{"op": "remove", "path": "/metadata/finalizers"}]))
                .await
                .expect(200);
            world.get(&one).await.expect(404);
        }
        world.post(THINGS, &thing(DEPTH_MAX + 1, json!({}))).await.expect(400);
        world.get(&one).await.expect(404);
    });
}

#[tokio::test]
async fn roles_with_unusual_or_maximum_length_names_can_be_read_and_deleted() {
    let world = World::new().await;
    for collection in [format!("{RBAC}/clusterroles"), format!("{}/roles", rbac_in("d"))] {
        for name in ["DOMAIN\\user", "a b?#", "line\nbreak\0", &"x".repeat(4096)] {
            world.post(&collection, &json!({"metadata": {"name": name}})).await.expect(201);
            let path = format!("{collection}/{}", base::percent::encode(name));
            assert_eq!(world.get(&path).await.expect(200)["metadata"]["name"], name);
            world.delete(&path).await.expect(200);
        }
        world.post(&collection, &json!({"metadata": {"name": "x".repeat(4097)}})).await.expect(422);
    }
}

#[tokio::test]
async fn trust_bundle_with_a_maximum_length_name_can_be_read_and_deleted() {
    let world = World::new().await;
    let bundles = "/apis/certificates.k8s.io/v1/clustertrustbundles";
    let (domain, path) = (vec!["d".repeat(62); 4].join("."), "p".repeat(63));
    let bundle = |name: &str| {
        let spec = json!({"signerName": format!("{domain}/{path}"), "trustBundle": "-----BEGIN CERTIFICATE-----"});
        json!({"metadata": {"name": name}, "spec": spec})
    };
    let longest = format!("{domain}:{path}:{domain}");
    world.post(bundles, &bundle(&longest)).await.expect(201);
    world.get(&format!("{bundles}/{longest}")).await.expect(200);
    world.delete(&format!("{bundles}/{longest}")).await.expect(200);
    world.post(bundles, &bundle(&format!("{domain}:{path}:a/b:c"))).await.expect(422);
}

#[tokio::test]
async fn event_whose_indexed_fields_exceed_a_log_entry_is_rejected() {
    let world = World::new().await;
    let event = |field: &str| json!({"metadata": {"generateName": "e"}, "involvedObject": {"namespace": "d"}, field: "x".repeat(1_450_000)});
    let events = "/api/v1/namespaces/d/events";
    assert_eq!(world.post(events, &event("message")).await.code, 201);
    assert_eq!(world.post(events, &event("reportingComponent")).await.code, 413);
}

#[tokio::test]
async fn an_object_at_the_size_limit_can_be_deleted() {
    let world = World::new().await;
    let revisions = "/apis/apps/v1/namespaces/d/controllerrevisions";
    let sized = |bytes: usize| json!({"metadata": {"name": "r", "finalizers": ["a/b"]}, "revision": 1, "data": "x".repeat(bytes)});
    let (mut accepted, mut refused) = (store::OBJECT_BYTES_MAX - 4096, store::OBJECT_BYTES_MAX);
    while refused - accepted > 8 {
        let middle = accepted.midpoint(refused);
        match world.post(&format!("{revisions}?dryRun=All"), &sized(middle)).await.code {
            201 => accepted = middle,
            _ => refused = middle,
        }
    }
    assert_eq!(world.post(revisions, &sized(accepted)).await.code, 201);
    let one = format!("{revisions}/r");
    assert_eq!(world.delete(&format!("{one}?propagationPolicy=Orphan")).await.code, 200);
    assert_eq!(world.patch(&one, "merge-patch", &json!({"metadata": {"finalizers": null}})).await.code, 200);
    world.get(&one).await.expect(404);
}
