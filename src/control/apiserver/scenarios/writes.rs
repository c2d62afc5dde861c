//! CREATE, UPDATE, PATCH and DELETE.

use super::*;

const CM: &str = "/api/v1/namespaces/d/configmaps";
const PODS: &str = "/api/v1/namespaces/d/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/d/deployments";

fn revision(value: &Value) -> u64 {
    value["metadata"]["resourceVersion"].as_str().expect("a revision").parse().unwrap()
}

#[tokio::test]
async fn created_object_has_server_populated_fields() {
    let world = World::new().await;
    let made = world.post(&format!("{PODS}?fieldManager=tester"), &pod("p")).await.expect(201);
    let metadata = &made["metadata"];
    assert_eq!((&metadata["namespace"], &metadata["name"]), (&json!("d"), &json!("p")));
    assert!(metadata["uid"].as_str().is_some_and(|uid| uid.len() == 36));
    assert_eq!(metadata["managedFields"][0]["manager"], "tester");
    assert_eq!(made["status"]["phase"], "Pending");
    assert_eq!(made["spec"]["restartPolicy"], "Always");
    assert_eq!(made["spec"]["tolerations"].as_array().map(Vec::len), Some(2));
    assert_eq!(world.get(&format!("{PODS}/p")).await.expect(200), made);
}

#[tokio::test]
async fn generate_name_yields_distinct_names_with_a_five_character_suffix() {
    let world = World::new().await;
    let body = json!({"metadata": {"generateName": "x-"}});
    let mut names = std::collections::BTreeSet::new();
    for _ in 0..5 {
        let made = world.post(CM, &body).await.expect(201);
        names.insert(made["metadata"]["name"].as_str().unwrap().to_owned());
    }
    assert!(names.len() == 5 && names.iter().all(|name| name.starts_with("x-") && name.len() == 7), "{names:?}");
}

#[tokio::test]
async fn json_yaml_and_protobuf_bodies_are_accepted() {
    let world = World::new().await;
    let yaml = b"apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: yam\ndata:\n  a: \"1\"\n";
    let made = world.send(admin(), "POST", CM, &[("content-type", "application/yaml")], yaml).await.expect(201);
    assert_eq!(made["data"], json!({"a": "1"}));
    // runtime.Unknown{typeMeta: {v1, ConfigMap}, raw: ConfigMap{metadata: {name: "p"}, data: {a: 1}}}
    let raw = b"\x0a\x03\x0a\x01p\x12\x06\x0a\x01a\x12\x011";
    let mut bytes = b"k8s\0\x0a\x0f\x0a\x02v1\x12\x09ConfigMap\x12".to_vec();
    bytes.push(u8::try_from(raw.len()).unwrap());
    bytes.extend_from_slice(raw);
    let headers = [
        ("content-type", "application/vnd.kubernetes.protobuf"),
        ("accept", "application/vnd.kubernetes.protobuf,application/json"),
    ];
    let made = world.send(admin(), "POST", CM, &headers, &bytes).await.expect(201);
    assert_eq!((&made["metadata"]["name"], &made["data"]), (&json!("p"), &json!({"a": "1"})));
}

#[tokio::test]
async fn unknown_fields_follow_field_validation_mode() {
    let world = World::new().await;
    let mut body = config_map("w");
    body["daat"] = json!({});
    let answer = world.post(CM, &body).await;
    assert!(answer.expect(201)["daat"].is_null());
    assert_eq!(answer.warnings(), ["299 - \"unknown field \\\"daat\\\"\""]);
    body["metadata"]["name"] = json!("i");
    let answer = world.post(&format!("{CM}?fieldValidation=Ignore"), &body).await;
    assert_eq!((answer.code, answer.warnings().len()), (201, 0));
}

#[tokio::test]
async fn dry_run_returns_the_normal_result_and_stores_nothing() {
    let world = World::new().await;
    let before = world.api.store.current().revision();
    let made = world.post(&format!("{PODS}?dryRun=All"), &pod("p")).await.expect(201);
    assert_eq!(made["spec"]["restartPolicy"], "Always");
    assert!(made["metadata"]["resourceVersion"].is_null());
    let missing = world.post("/api/v1/namespaces/none/pods?dryRun=All", &pod("p")).await;
    assert_eq!(missing.expect(404)["message"], "namespaces \"none\" not found");
    world.get(&format!("{PODS}/p")).await.expect(404);
    assert_eq!(world.api.store.current().revision(), before);

    let kept = world.post(CM, &config_map("a")).await.expect(201);
    world.post(&format!("{CM}?dryRun=All"), &config_map("a")).await.expect(409);
    let patched =
        world.patch(&format!("{CM}/a?dryRun=All"), "merge-patch", &json!({"data": {"a": "2"}})).await.expect(200);
    assert_eq!((&patched["data"]["a"], revision(&patched)), (&json!("2"), revision(&kept)));
    world.delete(&format!("{CM}/a?dryRun=All")).await.expect(200);
    let body = json!({"dryRun": ["All"]});
    world.send(admin(), "DELETE", &format!("{CM}/a"), &[], body.to_string().as_bytes()).await.expect(200);
    assert_eq!(world.get(&format!("{CM}/a")).await.expect(200), kept);
}

#[tokio::test]
async fn dry_run_of_a_creation_returns_the_resource_version_of_the_request() {
    let world = World::new().await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/d/leases";
    let path = format!("{leases}/a?dryRun=All&fieldManager=ann");
    for (given, returned) in [("", None), ("0", Some("0")), ("7", Some("7"))] {
        let metadata = json!({"name": "a", "resourceVersion": given});
        let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata});
        for (verb, answer) in [
            ("create", world.post(&format!("{leases}?dryRun=All"), &lease).await),
            ("update", world.put(&path, &lease).await),
            ("apply", world.patch(&path, "apply-patch", &lease).await),
        ] {
            assert_eq!(answer.expect(201)["metadata"]["resourceVersion"].as_str(), returned, "{verb}");
        }
    }
    world.get(&format!("{leases}/a")).await.expect(404);
    let stored = world.post(leases, &json!({"metadata": {"name": "a", "resourceVersion": "0"}})).await.expect(201);
    assert!(revision(&stored) > 0);
}

#[tokio::test]
async fn a_write_that_changes_nothing_keeps_its_revision() {
    let world = World::new().await;
    let made = world.post(DEPLOYMENTS, &deployment("x", 2)).await.expect(201);
    let path = format!("{DEPLOYMENTS}/x");
    let same = world.put(&path, &made).await.expect(200);
    assert_eq!(same, made);
    for (kind, body) in
        [("merge-patch", json!({"spec": {"replicas": 2}})), ("strategic-merge-patch", json!({"metadata": {}}))]
    {
        assert_eq!(revision(&world.patch(&path, kind, &body).await.expect(200)), revision(&made), "{kind}");
    }
    let changed = world.patch(&path, "merge-patch", &json!({"spec": {"replicas": 3}})).await.expect(200);
    assert!(revision(&changed) > revision(&made));
    assert_eq!((&made["metadata"]["generation"], &changed["metadata"]["generation"]), (&json!(1), &json!(2)));
    let stale = world.put(&path, &made).await.expect(409);
    assert_eq!(stale["reason"], "Conflict");
    let mut unconditional = made.clone();
    unconditional["metadata"]["resourceVersion"] = json!("0");
    world.put(&path, &unconditional).await.expect(200);
}

#[tokio::test]
async fn status_and_spec_are_written_through_separate_endpoints() {
    let world = World::new().await;
    let made = world.post(DEPLOYMENTS, &deployment("x", 2)).await.expect(201);
    let path = format!("{DEPLOYMENTS}/x");
    let both = json!({"spec": {"replicas": 5}, "status": {"replicas": 7}});
    let through_status = world.patch(&format!("{path}/status"), "merge-patch", &both).await.expect(200);
    assert_eq!((&through_status["spec"]["replicas"], &through_status["status"]["replicas"]), (&json!(2), &json!(7)));
    assert_eq!(through_status["metadata"]["generation"], made["metadata"]["generation"]);
    let other = json!({"spec": {"replicas": 5}, "status": {"replicas": 9}});
    let through_main = world.patch(&path, "merge-patch", &other).await.expect(200);
    assert_eq!((&through_main["spec"]["replicas"], &through_main["status"]["replicas"]), (&json!(5), &json!(7)));
    assert_eq!(world.get(&format!("{path}/status")).await.expect(200), through_main);
}

#[tokio::test]
async fn patch_without_resource_version_is_retried_on_conflict() {
    let world = World::new().await;
    world.post(CM, &config_map("a")).await.expect(201);
    let intrude = |key: &'static str| {
        world.direct.before_next_proposal(move |direct| {
            let at = objects::Key::new("configmaps", "d", "a");
            let mut value = direct.replica.current().get(&at).unwrap().to_value().unwrap();
            value["data"][key] = json!("theirs");
            let kind = objects::kind::by_kind("v1", "ConfigMap").unwrap();
            let object = Arc::new(objects::Object::new(kind, &value).unwrap());
            direct.write(vec![state::Change::Put { key: at, object }]);
        });
    };
    intrude("b");
    let patched = world.patch(&format!("{CM}/a"), "merge-patch", &json!({"data": {"c": "mine"}})).await.expect(200);
    assert_eq!(patched["data"], json!({"a": "1", "b": "theirs", "c": "mine"}));
    // With a version it is not.
    let read = world.get(&format!("{CM}/a")).await.expect(200);
    intrude("d");
    world.put(&format!("{CM}/a"), &read).await.expect(200);
    let mut changed = world.get(&format!("{CM}/a")).await.expect(200);
    changed["data"]["e"] = json!("mine");
    intrude("d2");
    world.put(&format!("{CM}/a"), &changed).await.expect(409);
}

#[tokio::test]
async fn apply_creates_merges_and_detects_ownership_conflicts() {
    let world = World::new().await;
    let path = format!("{CM}/a");
    let config =
        |data: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data});
    let made = world
        .patch(&format!("{path}?fieldManager=one"), "apply-patch", &config(json!({"a": "1", "b": "1"})))
        .await
        .expect(201);
    assert_eq!(made["metadata"]["managedFields"][0]["operation"], "Apply");
    let again = world
        .patch(&format!("{path}?fieldManager=one"), "apply-patch", &config(json!({"a": "1", "b": "1"})))
        .await
        .expect(200);
    assert_eq!(revision(&again), revision(&made));
    let conflict =
        world.patch(&format!("{path}?fieldManager=two"), "apply-patch", &config(json!({"a": "2"}))).await.expect(409);
    assert_eq!(conflict["details"]["causes"][0]["reason"], "FieldManagerConflict");
    let forced = world
        .patch(&format!("{path}?fieldManager=two&force=true"), "apply-patch", &config(json!({"a": "2"})))
        .await
        .expect(200);
    assert_eq!(forced["data"], json!({"a": "2", "b": "1"}));
    let dropped = world.patch(&format!("{path}?fieldManager=one"), "apply-patch", &config(json!({}))).await.expect(200);
    assert_eq!(dropped["data"], json!({"a": "2"}));
    let yaml = b"apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: yam\ndata:\n  a: b\n";
    let headers = [("content-type", "application/apply-patch+yaml")];
    world.send(admin(), "PATCH", &format!("{CM}/yam?fieldManager=k"), &headers, yaml).await.expect(201);
    let missing =
        world.patch("/api/v1/namespaces/none/configmaps/a?fieldManager=one", "apply-patch", &config(json!({}))).await;
    assert_eq!(missing.expect(404)["message"], "namespaces \"none\" not found");
}

#[tokio::test]
async fn deletion_waits_for_finalizers_and_the_pod_grace_period() {
    let world = World::new().await;
    let mut held = config_map("held");
    held["metadata"]["finalizers"] = json!(["example.com/hold"]);
    world.post(CM, &held).await.expect(201);
    let path = format!("{CM}/held");
    let leaving = world.delete(&path).await.expect(200);
    assert!(leaving["metadata"]["deletionTimestamp"].is_string());
    world
        .patch(&path, "merge-patch", &json!({"metadata": {"finalizers": ["example.com/hold", "example.com/new"]}}))
        .await
        .expect(422);
    world.patch(&path, "merge-patch", &json!({"metadata": {"finalizers": null}})).await.expect(200);
    world.get(&path).await.expect(404);

    let made = world.post(CM, &config_map("plain")).await.expect(201);
    let gone = world.delete(&format!("{CM}/plain")).await.expect(200);
    assert_eq!((&gone["status"], &gone["details"]["uid"]), (&json!("Success"), &made["metadata"]["uid"]));

    let mut bound = pod("bound");
    bound["spec"]["nodeName"] = json!("n1");
    world.post(PODS, &bound).await.expect(201);
    let leaving = world.delete(&format!("{PODS}/bound")).await.expect(200);
    assert_eq!(leaving["metadata"]["deletionGracePeriodSeconds"], 30);
    let same = world.delete(&format!("{PODS}/bound")).await.expect(200);
    assert_eq!(same["metadata"]["resourceVersion"], leaving["metadata"]["resourceVersion"]);
    world.delete(&format!("{PODS}/bound?gracePeriodSeconds=0")).await.expect(200);
    world.get(&format!("{PODS}/bound")).await.expect(404);
    world.post(PODS, &pod("free")).await.expect(201);
    world.delete(&format!("{PODS}/free")).await.expect(200);
    world.get(&format!("{PODS}/free")).await.expect(404);
}

#[tokio::test]
async fn a_collection_is_deleted_by_selector() {
    let world = World::new().await;
    for (name, label) in [("a", "x"), ("b", "x"), ("c", "y")] {
        let mut body = config_map(name);
        body["metadata"]["labels"] = json!({"l": label});
        world.post(CM, &body).await.expect(201);
    }
    world.delete(&format!("{CM}?labelSelector=l%3Dx&dryRun=All")).await.expect(200);
    assert_eq!(world.get(CM).await.expect(200)["items"].as_array().map(Vec::len), Some(3));
    let deleted = world.delete(&format!("{CM}?labelSelector=l%3Dx")).await.expect(200);
    assert_eq!((&deleted["kind"], deleted["items"].as_array().map(Vec::len)), (&json!("ConfigMapList"), Some(2)));
    let left = world.get(CM).await.expect(200);
    assert_eq!(left["items"].as_array().map(Vec::len), Some(1));
    assert_eq!(left["items"][0]["metadata"]["name"], "c");
}

#[tokio::test]
async fn namespace_is_deleted_in_two_phases() {
    let world = World::new().await;
    let ending = world.delete("/api/v1/namespaces/d").await.expect(200);
    assert_eq!(ending["status"]["phase"], "Terminating");
    let refused = world.post(CM, &config_map("late")).await.expect(403);
    assert_eq!(refused["details"]["causes"][0]["reason"], "NamespaceTerminating");
    assert!(refused["message"].as_str().unwrap().contains("because it is being terminated"), "{refused}");
    let mut done = world.get("/api/v1/namespaces/d").await.expect(200);
    done["spec"]["finalizers"] = json!([]);
    world.put("/api/v1/namespaces/d", &done).await.expect(200);
    world.get("/api/v1/namespaces/d").await.expect(200);
    world.put("/api/v1/namespaces/d/finalize", &done).await.expect(200);
    world.get("/api/v1/namespaces/d").await.expect(404);
}

#[tokio::test]
async fn scale_subresource_reads_validates_and_updates_the_replicas_of_a_deployment() {
    let world = World::new().await;
    world.post(DEPLOYMENTS, &deployment("x", 2)).await.expect(201);
    let path = format!("{DEPLOYMENTS}/x/scale");
    let scale = world.get(&path).await.expect(200);
    assert_eq!((&scale["kind"], &scale["apiVersion"]), (&json!("Scale"), &json!("autoscaling/v1")));
    assert_eq!((&scale["spec"]["replicas"], &scale["status"]["selector"]), (&json!(2), &json!("app=x")));
    let table = world.accepting(&path, "application/json;as=Table;v=v1;g=meta.k8s.io").await.expect(200);
    let columns: Vec<&Value> =
        table["columnDefinitions"].as_array().unwrap().iter().map(|column| &column["name"]).collect();
    assert_eq!(columns, ["Name", "Desired", "Available", "Age"]);
    let cells = &table["rows"][0]["cells"];
    assert_eq!((&cells[0], &cells[1], &cells[2]), (&json!("x"), &json!(2), &json!(0)));
    let tried = world.patch(&format!("{path}?dryRun=All"), "merge-patch", &json!({"spec": {"replicas": 9}})).await;
    assert_eq!(tried.expect(200)["spec"]["replicas"], 9);
    assert_eq!(world.get(&path).await.expect(200), scale);
    let more = world.patch(&path, "merge-patch", &json!({"spec": {"replicas": 4}})).await.expect(200);
    assert_eq!(more["spec"]["replicas"], 4);
    let mut stale = scale.clone();
    stale["spec"]["replicas"] = json!(1);
    world.put(&path, &stale).await.expect(409);
    stale["metadata"]["resourceVersion"] = json!("");
    world.put(&path, &stale).await.expect(200);
    assert_eq!(world.get(&format!("{DEPLOYMENTS}/x")).await.expect(200)["spec"]["replicas"], 1);
    let negative = world.patch(&path, "merge-patch", &json!({"spec": {"replicas": -1}})).await.expect(422);
    assert_eq!(negative["details"]["causes"][0]["field"], "spec.replicas");
    world.patch(&path, "merge-patch", &json!({"spec": {"replicas": "many"}})).await.expect(422);
}

#[tokio::test]
async fn applying_a_scale_takes_ownership_of_replicas() {
    let world = World::new().await;
    world.post(&format!("{DEPLOYMENTS}?fieldManager=maker"), &deployment("x", 2)).await.expect(201);
    let path = format!("{DEPLOYMENTS}/x/scale");
    let wanted =
        |replicas: i64| json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": replicas}});
    let refused = world.patch(&path, "apply-patch", &wanted(4)).await.expect(422);
    assert_eq!(refused["details"]["causes"][0]["field"], "fieldManager");
    let by = |manager: &str, force: bool| format!("{path}?fieldManager={manager}&force={force}");
    let refused = world.patch(&by("ann", false), "apply-patch", &wanted(4)).await.expect(409);
    let cause = &refused["details"]["causes"][0];
    assert_eq!((&cause["reason"], &cause["field"]), (&json!("FieldManagerConflict"), &json!(".spec.replicas")));
    let mut other = wanted(4);
    other["kind"] = json!("Deployment");
    world.patch(&by("ann", true), "apply-patch", &other).await.expect(400);
    let mut odd = wanted(4);
    odd["spec"]["paused"] = json!(true);
    world.patch(&by("ann", true), "apply-patch", &odd).await.expect(400);
    assert_eq!(world.patch(&by("ann", true), "apply-patch", &wanted(4)).await.expect(200)["spec"]["replicas"], 4);
    let owners = async || {
        let found = world.get(&format!("{DEPLOYMENTS}/x")).await.expect(200);
        let entries = found["metadata"]["managedFields"].as_array().unwrap().clone();
        let owning = entries.into_iter().filter(|entry| entry["fieldsV1"]["f:spec"]["f:replicas"].is_object());
        owning
            .map(|entry| ["manager", "operation", "subresource", "apiVersion"].map(|key| entry[key].clone()))
            .collect::<Vec<_>>()
    };
    assert_eq!(owners().await, [["ann", "Apply", "scale", "apps/v1"].map(Value::from)]);
    // Whoever scales without applying takes it over, as an autoscaler does.
    world
        .patch(&format!("{path}?fieldManager=hpa"), "merge-patch", &json!({"spec": {"replicas": 6}}))
        .await
        .expect(200);
    assert_eq!(owners().await, [["hpa", "Update", "scale", "apps/v1"].map(Value::from)]);
    world.patch(&by("ann", false), "apply-patch", &wanted(4)).await.expect(409);
    world.patch(&by("ann", false), "apply-patch", &wanted(6)).await.expect(200);
    assert_eq!(owners().await.len(), 2);
}

#[tokio::test]
async fn binding_assigns_a_pod_to_a_node_and_a_second_binding_gets_409() {
    let world = World::new().await;
    world.post(PODS, &pod("p")).await.expect(201);
    let metadata = json!({"name": "p", "labels": {"topology.kubernetes.io/zone": "z"}, "annotations": {"by": "mine"}});
    let binding = |node: &str| json!({"apiVersion": "v1", "kind": "Binding", "metadata": metadata, "target": {"kind": "Node", "name": node}});
    let path = format!("{PODS}/p/binding");
    world.post(&path, &json!({"target": {"kind": "Node", "name": ""}})).await.expect(422);
    world.post(&path, &json!({"target": {"kind": "Cloud", "name": "n"}})).await.expect(422);
    // Schedulers of old send all bindings to one place.
    let old = "/api/v1/namespaces/d/bindings";
    world.post(old, &json!({"target": {"kind": "Node", "name": "n1"}})).await.expect(400);
    world.get(old).await.expect(405);
    for path in [path.as_str(), old] {
        world.post(&format!("{path}?dryRun=All"), &binding("n1")).await.expect(201);
        assert!(world.get(&format!("{PODS}/p")).await.expect(200)["spec"]["nodeName"].is_null());
    }
    assert_eq!(world.post(old, &binding("n1")).await.expect(201)["status"], "Success");
    let bound = world.get(&format!("{PODS}/p")).await.expect(200);
    assert_eq!(bound["spec"]["nodeName"], "n1");
    assert_eq!(
        (&bound["metadata"]["labels"], &bound["metadata"]["annotations"]),
        (&metadata["labels"], &metadata["annotations"])
    );
    assert_eq!(bound["status"]["conditions"][0]["type"], "PodScheduled");
    let refused = world.post(&path, &binding("n2")).await.expect(409);
    assert!(refused["message"].as_str().unwrap().contains("already assigned to node \"n1\""), "{refused}");
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"}});
    assert_eq!(world.post(&format!("{PODS}/p/eviction"), &eviction).await.expect(201)["status"], "Success");
    assert!(world.get(&format!("{PODS}/p")).await.expect(200)["metadata"]["deletionTimestamp"].is_string());
    world.post(&format!("{PODS}/none/eviction"), &json!({})).await.expect(404);
    world.post(&path, &binding("n2")).await.expect(409);
}

#[tokio::test]
async fn bindings_and_pods_binding_need_separate_permissions() {
    let world = World::governed().await;
    world.post(PODS, &pod("p")).await.expect(201);
    let (one, all) = (format!("{PODS}/p/binding"), "/api/v1/namespaces/d/bindings");
    for (user, resource, codes) in [("ann", "bindings", (403, 201)), ("bob", "pods/binding", (201, 403))] {
        world.grant(user, "d", user, json!([{"verbs": ["create"], "apiGroups": [""], "resources": [resource]}])).await;
        let binding = json!({"metadata": {"name": "p"}, "target": {"name": "n"}});
        world.by(user, "POST", &format!("{one}?dryRun=All"), &binding).await.expect(codes.0);
        world.by(user, "POST", &format!("{all}?dryRun=All"), &binding).await.expect(codes.1);
    }
}

#[tokio::test]
async fn put_creates_a_missing_lease_or_limit_range_but_not_a_config_map() {
    let world = World::governed().await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/d/leases";
    let lease = json!({"metadata": {"name": "l"}, "spec": {"holderIdentity": "a"}});
    let made = world.put(&format!("{leases}/l"), &lease).await.expect(201);
    assert_eq!(world.get(&format!("{leases}/l")).await.expect(200), made);
    // Who held a lease that is gone is told so.
    world.delete(&format!("{leases}/l")).await.expect(200);
    let status = world.put(&format!("{leases}/l"), &made).await.expect(409);
    assert!(status["message"].as_str().unwrap().contains("UID in precondition"), "{status}");
    world.get(&format!("{leases}/l")).await.expect(404);
    world.put(&format!("{leases}/l/status"), &lease).await.expect(404);
    world.put(&format!("{CM}/c"), &json!({"metadata": {"name": "c"}})).await.expect(404);

    let other = world.put(&format!("{leases}/other"), &lease).await.expect(400);
    assert!(other["message"].as_str().unwrap().contains("(l) does not match the name on the URL (other)"), "{other}");

    // To change is not to create.
    let range = json!({"metadata": {"name": "r"}, "spec": {"limits": []}}).to_string();
    let path = "/api/v1/namespaces/d/limitranges/r";
    world.grant("changer", "d", "changer", json!([rule(&["update"], &["limitranges"])])).await;
    world.grant("maker", "d", "maker", json!([rule(&["update", "create"], &["limitranges"])])).await;
    for (user, code) in [("changer", 403), ("maker", 201), ("changer", 200)] {
        world.send(Caller::authenticated(user, []), "PUT", path, &[], range.as_bytes()).await.expect(code);
    }
}

#[tokio::test]
async fn explicit_zero_is_kept_in_every_encoding() {
    let world = World::new().await;
    let field = |number: u8, bytes: &[u8]| -> Vec<u8> {
        [&[number << 3 | 2, u8::try_from(bytes.len()).unwrap()][..], bytes].concat()
    };
    let zero = field(3, &[1 << 3, 0, 2 << 3, 0, 3 << 3 | 2, 0]);
    let budget = [field(1, &field(1, b"c")), field(2, &zero)].concat();
    let kind = [field(1, b"policy/v1"), field(2, b"PodDisruptionBudget")].concat();
    let protobuf = [b"k8s\0".to_vec(), field(1, &kind), field(2, &budget)].concat();
    let path = "/apis/policy/v1/namespaces/d/poddisruptionbudgets";
    for (media, body) in [
        ("application/json", br#"{"metadata": {"name": "a"}, "spec": {"maxUnavailable": 0}}"#.to_vec()),
        ("application/yaml", b"metadata:\n  name: b\nspec:\n  maxUnavailable: 0\n".to_vec()),
        ("application/vnd.kubernetes.protobuf", protobuf),
    ] {
        let made = world.send(admin(), "POST", path, &[("content-type", media)], &body).await.expect(201);
        assert_eq!(made["spec"], json!({"maxUnavailable": 0}), "{media}");
    }
}

/// Whoever writes through another version of an API takes nothing from an object that only the stored one has a field for.
#[tokio::test]
async fn write_through_another_api_version_keeps_the_fields_of_the_storage_version() {
    let world = World::new().await;
    let held = json!({"name": "a", "finalizers": ["example.com/hold"]});
    let load = json!({"type": "Pods", "pods": {"metric": {"name": "load"}, "target": {"type": "AverageValue", "averageValue": "3"}}});
    let cpu = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}});
    let scaler = json!({"metadata": held, "spec": {"maxReplicas": 3, "metrics": [cpu, load],
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"},
        "behavior": {"scaleDown": {"stabilizationWindowSeconds": 60}}}});
    let event = json!({"metadata": held, "involvedObject": {"kind": "Pod", "namespace": "d", "name": "p"}, "reason": "Seen",
        "message": "m", "type": "Normal", "count": 3, "source": {"component": "c"}, "firstTimestamp": "2026-07-24T08:00:00Z"});
    for (stored, other, body, said) in [
        (
            "/apis/autoscaling/v2/namespaces/d/horizontalpodautoscalers",
            "/apis/autoscaling/v1/namespaces/d/horizontalpodautoscalers/a",
            scaler,
            &["spec"][..],
        ),
        (
            "/api/v1/namespaces/d/events",
            "/apis/events.k8s.io/v1/namespaces/d/events/a",
            event,
            &["involvedObject", "message", "count", "source", "firstTimestamp"],
        ),
    ] {
        let made = world.post(stored, &body).await.expect(201);
        world.patch(other, "merge-patch", &json!({"metadata": {"labels": {"a": "b"}}})).await.expect(200);
        world.delete(other).await.expect(200);
        let left = world.get(&format!("{stored}/a")).await.expect(200);
        assert!(left["metadata"]["labels"]["a"] == "b" && left["metadata"]["deletionTimestamp"].is_string(), "{left}");
        for field in said {
            assert!(!made[*field].is_null() && made[*field] == left[*field], "{field} was {}: {left}", made[*field]);
        }
    }
}
