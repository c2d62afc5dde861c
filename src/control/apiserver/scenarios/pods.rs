//! Changes of a running pod through its subresources: ephemeral containers and resizes.

use super::*;

const PODS: &str = "/api/v1/namespaces/d/pods";
const DOOR: &str = "/api/v1/namespaces/d/pods/p/ephemeralcontainers";

fn adding(list: Value) -> Value {
    json!({"spec": {"ephemeralContainers": list}})
}

#[tokio::test]
async fn ephemeral_containers_update_changes_nothing_else() {
    let world = World::new().await;
    world.post(PODS, &pod("p")).await.expect(201);
    // As `kubectl debug` sends it, and more than the door lets through.
    let mut patch = adding(json!([{"name": "sh", "image": "busybox", "stdin": true, "targetContainerName": "main"}]));
    patch["metadata"] = json!({"labels": {"l": "1"}});
    patch["spec"]["hostNetwork"] = json!(true);
    let dry = world.patch(&format!("{DOOR}?dryRun=All"), "strategic-merge-patch", &patch).await.expect(200);
    assert_eq!(dry["spec"]["ephemeralContainers"][0]["name"], "sh");
    assert!(world.get(DOOR).await.expect(200)["spec"]["ephemeralContainers"].is_null());
    let after = world.patch(DOOR, "strategic-merge-patch", &patch).await.expect(200);
    let added = &after["spec"]["ephemeralContainers"][0];
    assert_eq!((&added["name"], &added["terminationMessagePath"]), (&json!("sh"), &json!("/dev/termination-log")));
    assert_eq!((&after["metadata"]["labels"], &after["spec"]["hostNetwork"]), (&json!(null), &json!(null)));
    assert_eq!(after["metadata"]["generation"], 2);
    let owners = after["metadata"]["managedFields"].as_array().unwrap();
    assert!(owners.iter().any(|owner| owner["subresource"] == "ephemeralcontainers"), "{owners:?}");

    let mut whole = world.get(DOOR).await.expect(200);
    let list = whole["spec"]["ephemeralContainers"].as_array_mut().unwrap();
    list.push(json!({"name": "second", "image": "busybox"}));
    let after = world.put(DOOR, &whole).await.expect(200);
    assert_eq!(after["spec"]["ephemeralContainers"].as_array().map(Vec::len), Some(2));
    // Not through the pod itself, neither then nor at its creation.
    let third = json!([{"name": "third", "image": "busybox"}]);
    let refused = world.patch(&format!("{PODS}/p"), "strategic-merge-patch", &adding(third.clone())).await.expect(422);
    assert!(refused["message"].as_str().unwrap().contains("pod updates may not change fields"), "{refused}");
    let mut new = pod("q");
    new["spec"]["ephemeralContainers"] = third;
    let refused = world.post(PODS, &new).await.expect(422);
    assert!(refused["message"].as_str().unwrap().contains("cannot be set on create"), "{refused}");
}

#[tokio::test]
async fn invalid_ephemeral_containers_are_rejected() {
    let world = World::new().await;
    world.post(PODS, &pod("p")).await.expect(201);
    let first = json!({"name": "sh", "image": "busybox"});
    world.patch(DOOR, "strategic-merge-patch", &adding(json!([first]))).await.expect(200);
    let with = |field: &str, value: Value| {
        let mut other = json!({"name": "other", "image": "busybox"});
        other[field] = value;
        json!([first, other])
    };
    for (list, field, words) in [
        (json!([]), "spec.ephemeralContainers", "existing ephemeral containers \"sh\" may not be removed"),
        (
            json!([{"name": "sh", "image": "other"}]),
            "spec.ephemeralContainers",
            "existing ephemeral containers \"sh\" may not be changed",
        ),
        (with("name", json!("main")), "spec.ephemeralContainers[1].name", "Duplicate value: \"main\""),
        (with("image", json!("")), "spec.ephemeralContainers[1].image", "Required value"),
        (
            with("ports", json!([{"containerPort": 80}])),
            "spec.ephemeralContainers[1].ports",
            "Forbidden: cannot be set for an Ephemeral Container",
        ),
        (
            with("targetContainerName", json!("none")),
            "spec.ephemeralContainers[1].targetContainerName",
            "Not found: \"none\"",
        ),
    ] {
        let refused = world.patch(DOOR, "merge-patch", &adding(list.clone())).await.expect(422);
        let cause = &refused["details"]["causes"][0];
        assert_eq!(cause["field"], field, "{list}: {refused}");
        assert!(cause["message"].as_str().unwrap().contains(words), "{list}: {refused}");
    }
    for (method, code) in [("POST", 405), ("DELETE", 405)] {
        world.send(admin(), method, DOOR, &[], b"{}").await.expect(code);
    }
    world.get(&DOOR.replace("/p/", "/none/")).await.expect(404);
    let stored = world.get(DOOR).await.expect(200);
    assert_eq!(stored["spec"]["ephemeralContainers"].as_array().map(Vec::len), Some(1));
}

#[tokio::test]
async fn ephemeral_containers_go_through_admission() {
    let world = World::new().await;
    world.post(PODS, &pod("p")).await.expect(201);
    let label = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    world.patch("/api/v1/namespaces/d", "merge-patch", &label).await.expect(200);
    let bad = adding(json!([{"name": "bad", "image": "busybox", "securityContext": {"privileged": true}}]));
    for (kind, query) in [("strategic-merge-patch", ""), ("merge-patch", "?dryRun=All")] {
        let refused = world.patch(&format!("{DOOR}{query}"), kind, &bad).await.expect(403);
        let words = "violates PodSecurity \"baseline:latest\": privileged (container \"bad\"";
        assert!(refused["message"].as_str().unwrap().contains(words), "{refused}");
    }
    // Roles give the door by its own name: who may change pods may not add containers to them.
    world.govern();
    world.grant("ann", "d", "pods", json!([rule(&["get", "patch", "update"], &["pods"])])).await;
    let fine = adding(json!([{"name": "sh", "image": "busybox"}]));
    world.by("ann", "PATCH", DOOR, &fine).await.expect(403);
    world.grant("ann", "d", "debug", json!([rule(&["patch"], &["pods/ephemeralcontainers"])])).await;
    world.by("ann", "PATCH", DOOR, &fine).await.expect(200);
}

#[tokio::test]
async fn resize_subresource_changes_only_resources_and_is_subject_to_admission() {
    let world = World::new().await;
    let resources = |cpu: &str| json!({"requests": {"cpu": cpu, "memory": "64Mi"}, "limits": {"memory": "1Gi"}});
    let mut small = pod("p");
    small["spec"]["containers"][0]["resources"] = resources("1");
    world.post(PODS, &small).await.expect(201);
    let door = format!("{PODS}/p/resize");
    let asking = |resources: Value| json!({"spec": {"containers": [{"name": "main", "resources": resources}]}});
    // As `kubectl patch --subresource resize` sends it, and more than the door lets through.
    let mut patch = asking(resources("2"));
    patch["spec"]["containers"][0]["image"] = json!("other");
    let after = world.patch(&door, "strategic-merge-patch", &patch).await.expect(200);
    let main = &after["spec"]["containers"][0];
    assert_eq!((&main["resources"]["requests"]["cpu"], &main["image"]), (&json!("2"), &json!("busybox")));
    assert_eq!(after["metadata"]["generation"], 2);
    let refused = world.patch(&format!("{PODS}/p"), "strategic-merge-patch", &asking(resources("3"))).await.expect(422);
    assert!(refused["message"].as_str().unwrap().contains("pod updates may not change fields"), "{refused}");
    let refused = world.patch(&door, "merge-patch", &asking(json!({"limits": {"memory": "1Gi"}}))).await.expect(422);
    assert!(refused["message"].as_str().unwrap().contains("resource requests cannot be removed"), "{refused}");
    // It is charged to quotas and held to limits as a new pod is.
    let limit = json!({"metadata": {"name": "l"}, "spec": {"limits": [{"type": "Container", "max": {"cpu": "4"}}]}});
    world.post("/api/v1/namespaces/d/limitranges", &limit).await.expect(201);
    let mut much = resources("5");
    much["limits"]["cpu"] = json!("5");
    let refused = world.patch(&door, "strategic-merge-patch", &asking(much)).await.expect(403);
    assert!(refused["message"].as_str().unwrap().contains("maximum cpu usage per Container is 4"), "{refused}");
}
