//! The deletion of objects, with their finalizers and dependents, and of collections and namespaces.

use serde_json::{Value, json};

use crate::behaviours::masters::{Door, Masters, Shared, config_map, define, definition, pod, revision, secret};

pub async fn delete_returns_the_object_or_a_status() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let lease = json!({"metadata": {"name": "a"}, "spec": {}});
        for (group_version, plural, body, group) in [
            ("v1", "secrets", secret("a"), None),
            ("coordination.k8s.io/v1", "leases", lease, Some("coordination.k8s.io")),
        ] {
            let made = at.post(&at.of(group_version, plural), &body).await.expect(201);
            let done = at.delete(&at.of(group_version, &format!("{plural}/a")), &Value::Null).await.expect(200);
            let mut details = json!({"name": "a", "kind": plural, "uid": made["metadata"]["uid"]});
            if let Some(group) = group {
                details["group"] = json!(group);
            }
            assert_eq!(
                (&done["kind"], &done["status"], &done["details"]),
                (&json!("Status"), &json!("Success"), &details)
            );
        }
        // These show what they were (upstream's `ReturnDeletedObject`): typed clients expect it.
        let service = json!({"metadata": {"name": "a"}, "spec": {"ports": [{"port": 80}]}});
        for (plural, kind, body) in [
            ("serviceaccounts", "ServiceAccount", json!({"metadata": {"name": "a"}})),
            ("services", "Service", service),
            ("pods", "Pod", pod("a", "true")),
        ] {
            let made = at.post(&at.of("v1", plural), &body).await.expect(201);
            let path = at.of("v1", &format!("{plural}/a"));
            let shown = at.delete(&path, &Value::Null).await.expect(200);
            assert_eq!((&shown["kind"], &shown["metadata"]["uid"]), (&json!(kind), &made["metadata"]["uid"]));
            at.get(&path).await.refused(404, "NotFound", &format!("{plural} \"a\" not found"));
        }
        let mut held = secret("held");
        held["metadata"]["finalizers"] = json!(["example.com/hold"]);
        at.post(&at.of("v1", "secrets"), &held).await.expect(201);
        let leaving = at.delete(&at.of("v1", "secrets/held"), &Value::Null).await.expect(200);
        assert!(leaving["kind"] == "Secret" && leaving["metadata"]["deletionTimestamp"].is_string(), "{leaving}");
    }
}

pub async fn finalizers_block_deletion_until_removed() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        let (all, path) = (at.of("v1", "secrets"), at.of("v1", "secrets/a"));
        let mut held = secret("a");
        held["metadata"]["finalizers"] = json!(["example.com/a", "example.com/b"]);
        at.post(&all, &held).await.expect(201);
        let mut lines = at.watch(&all).await;
        assert_eq!(lines.short().await, "ADDED a");
        let leaving = at.delete(&path, &Value::Null).await.expect(200);
        assert_eq!(lines.event().await.expect("an event"), json!({"type": "MODIFIED", "object": leaving}));
        let finalizers = async |all: Value| at.patch("merge", &path, &json!({"metadata": {"finalizers": all}})).await;
        let more = finalizers(json!(["example.com/a", "example.com/b", "example.com/c"])).await;
        let status = more.refused(422, "Invalid", "no new finalizers can be added if the object is being deleted");
        assert_eq!(status["details"]["causes"][0]["field"], "metadata.finalizers");
        let fewer = finalizers(json!(["example.com/b"])).await.expect(200);
        assert_eq!(lines.event().await.expect("an event")["object"], fewer);
        // The deletion may be repeated; it changes nothing.
        let again = at.delete(&path, &Value::Null).await.expect(200);
        assert_eq!(revision(&again), revision(&fewer));
        finalizers(Value::Null).await.expect(200);
        assert_eq!(lines.short().await, "DELETED a");
        at.get(&path).await.expect(404);
    }
}

/// A secret that belongs to configuration maps.
async fn owned(at: &Door, name: &str, owners: &[&Value], blocks: bool) -> String {
    let reference = |owner: &&Value| {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"],
            "blockOwnerDeletion": blocks})
    };
    let mut one = secret(name);
    one["metadata"]["ownerReferences"] = owners.iter().map(reference).collect();
    at.post(&at.of("v1", "secrets"), &one).await.expect(201);
    at.of("v1", &format!("secrets/{name}"))
}

async fn owner(at: &Door, name: &str) -> (Value, String) {
    (
        at.post(&at.of("v1", "configmaps"), &config_map(name)).await.expect(201),
        at.of("v1", &format!("configmaps/{name}")),
    )
}

pub async fn dependents_follow_the_propagation_policy() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        for by_query in [false, true] {
            let delete = async |path: &str, policy: &str| {
                if by_query {
                    at.delete(&format!("{path}?propagationPolicy={policy}"), &Value::Null).await.expect(200)
                } else {
                    at.delete(path, &json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": policy}))
                        .await
                        .expect(200)
                }
            };
            let (first, path) = owner(at, "background").await;
            let dependent = owned(at, "of-background", &[&first], true).await;
            assert_eq!(delete(&path, "Background").await["status"], "Success");
            at.get(&path).await.expect(404);
            at.until_gone(&dependent).await;

            let (second, path) = owner(at, "foreground").await;
            let dependent = owned(at, "of-foreground", &[&second], true).await;
            let hold = json!({"metadata": {"finalizers": ["example.com/hold"]}});
            at.patch("merge", &dependent, &hold).await.expect(200);
            let leaving = delete(&path, "Foreground").await;
            assert_eq!(leaving["metadata"]["finalizers"], json!(["foregroundDeletion"]));
            at.until("the dependent's deletion", &dependent, |one| one["metadata"]["deletionTimestamp"].is_string())
                .await;
            masters.settle();
            at.get(&path).await.expect(200);
            at.patch("merge", &dependent, &json!({"metadata": {"finalizers": null}})).await.expect(200);
            at.until_gone(&path).await;
            at.get(&dependent).await.expect(404);

            let (third, path) = owner(at, "orphan").await;
            let dependent = owned(at, "of-orphan", &[&third], true).await;
            delete(&path, "Orphan").await;
            at.until_gone(&path).await;
            masters.settle();
            let left = at.get(&dependent).await.expect(200);
            assert!(left["metadata"]["ownerReferences"].is_null(), "{left}");
            at.delete(&dependent, &Value::Null).await.expect(200);
        }
        let (object, path) = owner(at, "guarded").await;
        for wrong in [json!({"uid": "other"}), json!({"resourceVersion": "1"})] {
            let refused = at.delete(&path, &json!({"preconditions": wrong})).await;
            refused.refused(409, "Conflict", "Operation cannot be fulfilled on configmaps \"guarded\"");
        }
        let metadata = &object["metadata"];
        let right = json!({"preconditions": {"uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"]}});
        at.delete(&path, &right).await.expect(200);
        let sideways = at.delete(&path, &json!({"propagationPolicy": "Sideways"})).await;
        sideways.refused(422, "Invalid", "propagationPolicy: Unsupported value: \"Sideways\"");
    }
}

pub async fn object_is_garbage_collected_after_its_last_owner() {
    let masters = Masters::shared(Shared::Steady).await;
    for at in masters.doors() {
        // An owner of the same name is not the owner.
        let (first, path) = owner(at, "a").await;
        at.delete(&path, &Value::Null).await.expect(200);
        let (reborn, path) = owner(at, "a").await;
        let of_the_dead = owned(at, "of-the-dead", &[&first], false).await;
        at.until_gone(&of_the_dead).await;

        // Two owners: one may go.
        let (second, other) = owner(at, "b").await;
        let shared = owned(at, "shared", &[&reborn, &second], true).await;
        at.delete(&path, &json!({"propagationPolicy": "Foreground"})).await.expect(200);
        at.until_gone(&path).await;
        let left = at
            .until("one owner less", &shared, |one| {
                one["metadata"]["ownerReferences"].as_array().map(Vec::len) == Some(1)
            })
            .await;
        assert_eq!(left["metadata"]["ownerReferences"][0]["uid"], second["metadata"]["uid"]);
        at.delete(&other, &Value::Null).await.expect(200);
        at.until_gone(&shared).await;

        // A circle goes as a whole.
        let (one, first) = owner(at, "one").await;
        let (two, second) = owner(at, "two").await;
        for (path, owner) in [(&first, &two), (&second, &one)] {
            let reference = json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": owner["metadata"]["name"],
                "uid": owner["metadata"]["uid"], "blockOwnerDeletion": true}]);
            at.patch("merge", path, &json!({"metadata": {"ownerReferences": reference}})).await.expect(200);
        }
        at.delete(&first, &json!({"propagationPolicy": "Foreground"})).await.expect(200);
        at.until_gone(&first).await;
        at.until_gone(&second).await;

        // Who does not block is not waited for.
        let (object, path) = owner(at, "c").await;
        let free = owned(at, "free", &[&object], false).await;
        at.patch("merge", &free, &json!({"metadata": {"finalizers": ["example.com/hold"]}})).await.expect(200);
        at.delete(&path, &json!({"propagationPolicy": "Foreground"})).await.expect(200);
        at.until_gone(&path).await;
        at.get(&free).await.expect(200);
        at.patch("merge", &free, &json!({"metadata": {"finalizers": null}})).await.expect(200);
        at.until_gone(&free).await;

        // An owner in another namespace is none, which people are told.
        let (far, path) = owner(&at.within("default"), &format!("far-from-{}", at.namespace)).await;
        let lost = owned(at, "lost", &[&far], false).await;
        at.until_gone(&lost).await;
        let events = at.of("v1", "events?fieldSelector=involvedObject.name%3Dlost%2Creason%3DOwnerRefInvalidNamespace");
        let told = at.until("an event about it", &events, |events| events["items"][0].is_object()).await;
        let wanted = format!("does not exist in namespace \"{}\"", at.namespace);
        assert!(told["items"][0]["message"].as_str().is_some_and(|text| text.ends_with(&wanted)), "{told}");
        at.get(&path).await.expect(200);
    }
}

pub async fn pods_terminate_gracefully() {
    let masters = Masters::shared(Shared::Running).await;
    for at in masters.doors() {
        let all = at.of("v1", "pods");
        let mut nowhere = pod("nowhere", "sleep infinity");
        nowhere["spec"]["nodeSelector"] = json!({"no": "such"});
        at.post(&all, &nowhere).await.expect(201);
        at.delete(&format!("{all}/nowhere"), &Value::Null).await.expect(200);
        at.get(&format!("{all}/nowhere")).await.expect(404);

        at.post(&all, &pod("deaf", "trap '' TERM; sleep infinity")).await.expect(201);
        at.post(&all, &pod("polite", "sleep infinity")).await.expect(201);
        let (deaf, polite) = (format!("{all}/deaf"), format!("{all}/polite"));
        for path in [&deaf, &polite] {
            at.until("a running pod", path, |pod| pod["status"]["phase"] == "Running").await;
        }
        let grace = |pod: &Value| pod["metadata"]["deletionGracePeriodSeconds"].as_i64();
        for path in [&deaf, &polite] {
            let leaving = at.delete(path, &Value::Null).await.expect(200);
            assert!(leaving["kind"] == "Pod" && leaving["metadata"]["deletionTimestamp"].is_string(), "{leaving}");
            assert_eq!(grace(&leaving), Some(30));
        }
        at.until_gone(&polite).await;
        let longer = at.delete(&deaf, &json!({"gracePeriodSeconds": 300})).await.expect(200);
        assert_eq!(grace(&longer), Some(30), "only shorter");
        let shorter = at.delete(&deaf, &json!({"gracePeriodSeconds": 20})).await.expect(200);
        assert_eq!(grace(&shorter), Some(20));
        at.delete(&deaf, &json!({"gracePeriodSeconds": 0})).await.expect(200);
        at.get(&deaf).await.expect(404);
    }
}

pub async fn collection_and_namespace_deletion_remove_their_contents() {
    let masters = Masters::shared(Shared::Defining).await;
    for at in masters.doors() {
        let all = at.of("v1", "secrets");
        let fill = async || {
            for (name, label) in [("a", "x"), ("b", "x"), ("c", "y")] {
                let mut one = secret(name);
                one["metadata"]["labels"] = json!({"l": label});
                at.post(&all, &one).await;
            }
        };
        let left = async || -> Vec<String> {
            let found = at.get(&all).await.expect(200);
            let items = found["items"].as_array().expect("a list");
            items.iter().map(|one| one["metadata"]["name"].as_str().expect("a name").to_owned()).collect()
        };
        fill().await;
        at.delete(&format!("{all}?dryRun=All"), &Value::Null).await.expect(200);
        assert_eq!(left().await, ["a", "b", "c"]);
        at.delete(&format!("{all}?labelSelector=l%3Dx&fieldSelector=metadata.name%3Da"), &Value::Null)
            .await
            .expect(200);
        assert_eq!(left().await, ["b", "c"]);
        at.delete(&format!("{all}?labelSelector=l%3Dx"), &json!({"propagationPolicy": "Background"})).await.expect(200);
        assert_eq!(left().await, ["c"]);
        let (object, path) = owner(at, "owner").await;
        let dependent = owned(at, "of-owner", &[&object], true).await;
        at.delete(
            &at.of("v1", "configmaps?fieldSelector=metadata.name%3Downer"),
            &json!({"propagationPolicy": "Orphan"}),
        )
        .await
        .expect(200);
        at.until_gone(&path).await;
        masters.settle();
        at.get(&dependent).await.expect(200);

        // A namespace takes along what is in it, of every kind, and waits for whom it was told to wait for.
        let group = format!("{}.example.com", at.namespace);
        define(at, &definition(&group, "ships", "Ship", json!({"type": "object"}))).await;
        let (name, namespace) = (format!("{}-full", at.namespace), format!("/api/v1/namespaces/{}-full", at.namespace));
        let mut made = at.post("/api/v1/namespaces", &json!({"metadata": {"name": name}})).await.expect(201);
        made["spec"]["finalizers"] = json!(["kubernetes", "example.com/me"]);
        at.put(&format!("{namespace}/finalize"), &made).await.expect(200);
        let ships = format!("/apis/{group}/v1/namespaces/{name}/ships");
        let mut ship = json!({"metadata": {"name": "a", "finalizers": ["example.com/hold"]}});
        at.post(&ships, &ship).await.expect(201);
        at.post(&format!("{namespace}/secrets"), &secret("a")).await.expect(201);
        let ending = at.delete(&namespace, &Value::Null).await.expect(200);
        assert_eq!(ending["status"]["phase"], "Terminating");
        at.until("what holds it", &namespace, |namespace| {
            let conditions = namespace["status"]["conditions"].as_array().into_iter().flatten();
            conditions.into_iter().any(|one| one["type"] == "NamespaceFinalizersRemaining" && one["status"] == "True")
        })
        .await;
        at.until_gone(&format!("{namespace}/secrets/a")).await;
        ship["metadata"]["finalizers"] = Value::Null;
        at.patch("merge", &format!("{ships}/a"), &ship).await.expect(200);
        let emptied = at.until("its own finalizer to be left", &namespace, |one| {
            one["spec"]["finalizers"] == json!(["example.com/me"])
        });
        let mut emptied = emptied.await;
        at.get(&format!("{ships}/a")).await.expect(404);
        emptied["spec"]["finalizers"] = json!([]);
        at.put(&format!("{namespace}/finalize"), &emptied).await.expect(200);
        at.until_gone(&namespace).await;
    }
}
