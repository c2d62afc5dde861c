//! Admission: ways around it, races between two API servers, warnings and audit annotations.

use objects::{Key, Object, kind};
use state::Change;

use super::*;

const PODS: &str = "/api/v1/namespaces/d/pods";
const QUOTAS: &str = "/api/v1/namespaces/d/resourcequotas";
const LIMITS: &str = "/api/v1/namespaces/d/limitranges";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/d/deployments";

impl World {
    /// Another API server over the same store.
    pub(super) fn beside(&self, options: Options) -> Self {
        let cluster = Arc::clone(&self.cluster);
        let api = api(options, self.api.store.clone(), &cluster, Stopping::never());
        Self { api, direct: Arc::clone(&self.direct), cluster }
    }

    async fn label(&self, labels: Value) {
        let body = json!({"metadata": {"labels": labels}});
        self.patch("/api/v1/namespaces/d", "merge-patch", &body).await.expect(200);
    }

    /// A quota as it stands once the leader has counted.
    fn counted_quota(&self, name: &str, hard: &Value, used: &Value) {
        let value = json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": name, "namespace": "d", "uid": name},
            "spec": {"hard": hard}, "status": {"hard": hard, "used": used}});
        let kind = kind::by_kind("v1", "ResourceQuota").unwrap();
        let object = Arc::new(Object::new(kind, &value).unwrap());
        self.direct.write(vec![Change::Put { key: Key::new("resourcequotas", "d", name), object }]);
    }

    async fn used(&self, quota: &str) -> Value {
        self.get(&format!("{QUOTAS}/{quota}")).await.expect(200)["status"]["used"].clone()
    }
}

fn privileged(name: &str, list: &str) -> Value {
    let mut value = pod(name);
    value["spec"][list] = json!([{"name": "bad", "image": "busybox", "securityContext": {"privileged": true}}]);
    value
}

#[tokio::test]
async fn privileged_pods_are_rejected_through_every_write_path() {
    let world = World::new().await;
    world.label(json!({"pod-security.kubernetes.io/enforce": "baseline"})).await;
    let before = world.api.store.current().revision();
    for list in ["containers", "initContainers"] {
        let bad = privileged("p", list);
        let refused = world.post(PODS, &bad).await.expect(403);
        let wanted = "pods \"p\" is forbidden: violates PodSecurity \"baseline:latest\": privileged (container \"bad\" must not set \
                      securityContext.privileged=true)";
        assert_eq!((&refused["message"], &refused["reason"]), (&json!(wanted), &json!("Forbidden")), "{list}");
        world.post(&format!("{PODS}?dryRun=All"), &bad).await.expect(403);
        world.patch(&format!("{PODS}/p?fieldManager=x"), "apply-patch", &bad).await.expect(403);
    }
    assert_eq!(world.api.store.current().revision(), before);
    // Nor by an update: an image is all that may change, and it is looked at with the rest.
    world.label(json!({"pod-security.kubernetes.io/enforce": "privileged"})).await;
    world.post(PODS, &privileged("p", "containers")).await.expect(201);
    world.label(json!({"pod-security.kubernetes.io/enforce": "baseline"})).await;
    let image = json!({"spec": {"containers": [{"name": "bad", "image": "other"}]}});
    for query in ["", "?dryRun=All"] {
        world.patch(&format!("{PODS}/p{query}"), "strategic-merge-patch", &image).await.expect(403);
    }
    world.patch(&format!("{PODS}/p"), "merge-patch", &json!({"metadata": {"labels": {"a": "b"}}})).await.expect(200);
}

#[tokio::test]
async fn invalid_pod_security_labels_are_rejected_on_create_and_patch() {
    let world = World::new().await;
    let bad = json!({"pod-security.kubernetes.io/enforce": "strict"});
    world.post("/api/v1/namespaces", &json!({"metadata": {"name": "n", "labels": bad}})).await.expect(422);
    let body = json!({"metadata": {"labels": bad}});
    world.patch("/api/v1/namespaces/d", "merge-patch", &body).await.expect(422);
    let operation =
        json!([{"op": "add", "path": "/metadata/labels/pod-security.kubernetes.io~1enforce", "value": "strict"}]);
    world.patch("/api/v1/namespaces/d", "json-patch", &operation).await.expect(422);
    // Taking the label away opens the namespace at once, and for whoever may change it.
    world.label(json!({"pod-security.kubernetes.io/enforce": "baseline"})).await;
    world.post(PODS, &privileged("p", "containers")).await.expect(403);
    let gone = json!([{"op": "remove", "path": "/metadata/labels/pod-security.kubernetes.io~1enforce"}]);
    world.patch("/api/v1/namespaces/d", "json-patch", &gone).await.expect(200);
    world.post(PODS, &privileged("p", "containers")).await.expect(201);
}

#[tokio::test]
async fn pod_security_violation_warns_for_a_deployment_and_rejects_a_pod() {
    let world = World::new().await;
    world.label(json!({"pod-security.kubernetes.io/enforce": "restricted"})).await;
    let answer = world.post(DEPLOYMENTS, &deployment("web", 1)).await;
    answer.expect(201);
    assert!(
        answer.warnings()[0].contains("would violate PodSecurity \\\"restricted:latest\\\": allowPrivilegeEscalation")
    );
    world.post(PODS, &pod("p")).await.expect(403);
    world
        .label(json!({"pod-security.kubernetes.io/enforce": null, "pod-security.kubernetes.io/warn": "baseline"}))
        .await;
    let answer = world.post(PODS, &privileged("p", "initContainers")).await;
    answer.expect(201);
    assert!(answer.warnings()[0].starts_with("299 - \"would violate PodSecurity \\\"baseline:latest\\\": privileged"));
}

#[tokio::test]
async fn limit_range_supplies_defaults_and_is_enforced_on_create_apply_and_dry_run() {
    let world = World::new().await;
    let range = json!({"metadata": {"name": "l"}, "spec": {"limits": [{"type": "Container", "default": {"cpu": "500m"},
        "max": {"cpu": "1"}}]}});
    world.post(LIMITS, &range).await.expect(201);
    let made = world.post(PODS, &pod("p")).await.expect(201);
    let resources = &made["spec"]["containers"][0]["resources"];
    assert_eq!(resources, &json!({"limits": {"cpu": "500m"}, "requests": {"cpu": "500m"}}));
    assert_eq!(made["status"]["qosClass"], "Burstable", "it asks for something now");
    // What the server wrote is nobody's.
    assert!(!made["metadata"]["managedFields"].to_string().contains("f:cpu"));
    // Limits are not raised behind its back.
    let raised = json!({"spec": {"containers": [{"name": "main", "resources": {"limits": {"cpu": "9"}}}]}});
    world.patch(&format!("{PODS}/p"), "strategic-merge-patch", &raised).await.expect(422);
    let mut large = pod("q");
    large["spec"]["initContainers"] = json!([{"name": "i", "image": "i", "resources": {"limits": {"cpu": "2"}}}]);
    let wanted = "pods \"q\" is forbidden: maximum cpu usage per Container is 1, but limit is 2";
    assert_eq!(world.post(PODS, &large).await.expect(403)["message"], wanted);
    large["apiVersion"] = json!("v1");
    let applied = world.patch(&format!("{PODS}/q?fieldManager=x"), "apply-patch", &large).await;
    assert_eq!(applied.expect(403)["message"], wanted);
    assert_eq!(world.post(&format!("{PODS}?dryRun=All"), &large).await.expect(403)["message"], wanted);
}

#[tokio::test]
async fn pod_gets_the_priority_of_its_class_and_keeps_it_when_an_update_omits_it() {
    let world = World::new().await;
    let class = json!({"metadata": {"name": "high"}, "value": 1000});
    world.post("/apis/scheduling.k8s.io/v1/priorityclasses", &class).await.expect(201);
    let mut value = pod("p");
    value["spec"]["priorityClassName"] = json!("high");
    let made = world.post(PODS, &value).await.expect(201);
    assert_eq!(
        (&made["spec"]["priority"], &made["spec"]["preemptionPolicy"]),
        (&json!(1000), &json!("PreemptLowerPriority"))
    );
    // A manifest names neither: that is no change.
    let mut manifest = made.clone();
    for field in ["priority", "preemptionPolicy"] {
        manifest["spec"].as_object_mut().unwrap().remove(field);
    }
    manifest["metadata"]["labels"] = json!({"a": "b"});
    assert_eq!(world.put(&format!("{PODS}/p"), &manifest).await.expect(200)["spec"]["priority"], 1000);
    value["metadata"]["name"] = json!("q");
    value["spec"]["priorityClassName"] = json!("none");
    let refused = world.post(PODS, &value).await.expect(403);
    assert_eq!(refused["message"], "pods \"q\" is forbidden: no PriorityClass with name none was found");
    assert_eq!(world.post(PODS, &pod("plain")).await.expect(201)["spec"]["priority"], 0);
}

#[tokio::test]
async fn creates_are_charged_to_quota_but_dry_runs_and_updates_are_not() {
    let world = World::new().await;
    let hard = json!({"count/configmaps": "2", "pods": "1"});
    world.counted_quota("q", &hard, &json!({"count/configmaps": "0", "pods": "0"}));
    let maps = "/api/v1/namespaces/d/configmaps";
    world.post(&format!("{maps}?dryRun=All"), &config_map("dry")).await.expect(201);
    assert_eq!(world.used("q").await["count/configmaps"], "0");
    let made = world.post(maps, &config_map("a")).await.expect(201);
    assert_eq!(world.get(&format!("{maps}/a")).await.expect(200), made);
    world
        .patch(
            &format!("{maps}/b?fieldManager=x"),
            "apply-patch",
            &json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "b"}}),
        )
        .await
        .expect(201);
    assert_eq!(world.used("q").await, json!({"count/configmaps": "2", "pods": "0"}));
    let wanted = "configmaps \"c\" is forbidden: exceeded quota: q, requested: count/configmaps=1, used: count/configmaps=2, limited: \
                  count/configmaps=2";
    assert_eq!(world.post(maps, &config_map("c")).await.expect(403)["message"], wanted);
    let dry = world.post(&format!("{maps}?dryRun=All"), &config_map("c")).await.expect(403);
    assert_eq!(dry["message"], wanted);
    // A name that is taken is told before, and charges nothing.
    let generated = world.post(maps, &json!({"metadata": {"generateName": "x-"}})).await;
    generated.expect(403);
    // An update charges nothing.
    world.patch(&format!("{maps}/a"), "merge-patch", &json!({"data": {"a": "2"}})).await.expect(200);
    assert_eq!(world.used("q").await["count/configmaps"], "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_creates_on_two_servers_never_exceed_a_quota() {
    let world = World::new().await;
    world.counted_quota("q", &json!({"pods": "5"}), &json!({"pods": "0"}));
    let (left, right) = (Arc::new(world.beside(Options::default())), Arc::new(world.beside(Options::default())));
    let all = (0..20).map(|number| {
        let server = Arc::clone(if number % 2 == 0 { &left } else { &right });
        tokio::spawn(async move { server.post(PODS, &pod(&format!("p{number}"))).await })
    });
    let mut made = 0;
    for answer in futures::future::join_all(all.collect::<Vec<_>>()).await {
        let answer = answer.unwrap();
        if answer.code == 201 {
            made += 1;
        } else {
            let message = answer.expect(403)["message"].as_str().unwrap().to_owned();
            assert!(message.contains("exceeded quota: q, requested: pods=1, used: pods=5"), "{message}");
        }
    }
    assert_eq!((made, world.used("q").await), (5, json!({"pods": "5"})));
    assert_eq!(world.get(PODS).await.expect(200)["items"].as_array().map(Vec::len), Some(5));
}

#[tokio::test]
async fn create_rechecks_a_quota_that_changed_before_the_write() {
    let world = World::new().await;
    world.counted_quota("q", &json!({"pods": "1"}), &json!({"pods": "0"}));
    // Another master takes the last place after this one has read, and before it has written.
    let (hard, used) = (json!({"pods": "1"}), json!({"pods": "1"}));
    let value = json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "d", "uid": "q"},
        "spec": {"hard": hard}, "status": {"hard": hard, "used": used}});
    world.direct.before_next_proposal(move |direct| {
        let object = Arc::new(Object::new(kind::by_kind("v1", "ResourceQuota").unwrap(), &value).unwrap());
        direct.write(vec![Change::Put { key: Key::new("resourcequotas", "d", "q"), object }]);
    });
    let refused = world.post(PODS, &pod("p")).await.expect(403);
    assert!(refused["message"].as_str().unwrap().contains("used: pods=1, limited: pods=1"));
    world.get(&format!("{PODS}/p")).await.expect(404);
    // A quota that is gone meanwhile holds nobody up.
    world.counted_quota("q", &json!({"pods": "1"}), &json!({"pods": "0"}));
    world.direct.before_next_proposal(|direct| {
        direct.write(vec![Change::Delete { key: Key::new("resourcequotas", "d", "q") }]);
    });
    world.post(PODS, &pod("p")).await.expect(201);
}

#[tokio::test]
async fn expanded_claim_is_charged_the_size_difference() {
    let world = World::new().await;
    let class = json!({"metadata": {"name": "fast", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "p", "allowVolumeExpansion": true});
    world.post("/apis/storage.k8s.io/v1/storageclasses", &class).await.expect(201);
    world.counted_quota("q", &json!({"requests.storage": "3Gi"}), &json!({"requests.storage": "0"}));
    let claims = "/api/v1/namespaces/d/persistentvolumeclaims";
    let claim = json!({"metadata": {"name": "c"}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}});
    let answer = world.post(claims, &claim).await;
    assert_eq!(answer.expect(201)["spec"]["storageClassName"], "fast");
    assert!(answer.warnings().is_empty());
    assert_eq!(world.used("q").await["requests.storage"], "1Gi");
    let size = |size: &str| json!({"spec": {"resources": {"requests": {"storage": size}}}});
    let path = format!("{claims}/c");
    world.patch(&path, "merge-patch", &size("2Gi")).await.expect(422);
    world.patch(&format!("{path}/status"), "merge-patch", &json!({"status": {"phase": "Bound"}})).await.expect(200);
    let refused = world.patch(&path, "merge-patch", &size("4Gi")).await.expect(403);
    assert!(
        refused["message"].as_str().unwrap().contains("requested: requests.storage=3Gi, used: requests.storage=1Gi")
    );
    world.patch(&path, "merge-patch", &size("3Gi")).await.expect(200);
    assert_eq!(world.used("q").await["requests.storage"], "3Gi");
}

#[tokio::test]
async fn kinds_without_a_controller_return_a_warning() {
    let world = World::new().await;
    let classes = "/apis/resource.k8s.io/v1/deviceclasses";
    let class = json!({"metadata": {"name": "n"}, "spec": {}});
    let told = "299 - \"this version of Barque stores deviceclasses.resource.k8s.io but does not act on them\"";
    for query in ["?dryRun=All", ""] {
        let answer = world.post(&format!("{classes}{query}"), &class).await;
        answer.expect(201);
        assert_eq!(answer.warnings(), [told]);
    }
    let answer =
        world.patch(&format!("{classes}/n"), "merge-patch", &json!({"metadata": {"labels": {"a": "b"}}})).await;
    assert_eq!(answer.warnings(), [told]);
    let read = world.get(&format!("{classes}/n")).await;
    assert!(read.warnings().is_empty());
    for (path, body) in [
        (DEPLOYMENTS, deployment("x", 0)),
        (PODS, pod("p")),
        (LIMITS, json!({"metadata": {"name": "l"}, "spec": {"limits": []}})),
    ] {
        let answer = world.post(path, &body).await;
        answer.expect(201);
        assert!(answer.warnings().is_empty(), "{path}");
    }
}

const NETWORK_POLICIES: &str = "/apis/networking.k8s.io/v1/namespaces/d/networkpolicies";

#[tokio::test]
async fn network_policies_get_a_warning_until_the_upgrade_is_finished() {
    let world = World::new().await;
    let policy = |name: &str| json!({"metadata": {"name": name}, "spec": {"podSelector": {}}});
    let before = world.post(NETWORK_POLICIES, &policy("before")).await;
    before.expect(201);
    let warnings = before.warnings();
    assert!(warnings.len() == 1 && warnings[0].contains("barque upgrade finish"), "{warnings:?}");

    let record = objects::records::level::record(state::level::NETWORK_POLICIES, "u", base::clock::now()).unwrap();
    world.direct.write(vec![Change::Put { key: objects::records::level::record_key(), object: Arc::new(record) }]);
    let after = world.post(NETWORK_POLICIES, &policy("after")).await;
    after.expect(201);
    assert!(after.warnings().is_empty(), "{:?}", after.warnings());
}

#[tokio::test]
async fn network_policies_with_100_000_peers_or_ranges_are_refused_with_limit_and_remedy() {
    let world = World::new().await;
    let ranges: Vec<String> =
        (0..100_000).map(|host| format!("{}/32", std::net::Ipv4Addr::from(0x0a00_0000_u32 + host))).collect();
    for (peers, code, expected) in [
        (json!([{"ipBlock": {"cidr": "10.0.0.0/8", "except": ranges}}]), 422, "the limit is 10000: use wider CIDRs"),
        (json!(vec![json!({"podSelector": {}}); 100_000]), 413, "more than 100000 objects; split it"),
    ] {
        let policy = json!({"metadata": {"name": "huge"}, "spec": {"podSelector": {}, "ingress": [{"from": peers}]}});
        let refused = world.post(NETWORK_POLICIES, &policy).await.expect(code);
        assert!(refused["message"].as_str().unwrap().contains(expected), "{refused}");
    }
}

const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
const BINDINGS: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings";

fn policy(name: &str, expression: &str, group: &str, resources: &str, operations: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"validations": [{"expression": expression, "message": "not here"}],
        "matchConstraints": {"resourceRules": [{"apiGroups": [group], "apiVersions": ["v1"], "operations": [operations],
            "resources": [resources]}]}}})
}

async fn bind(world: &World, policy: Value, action: &str) {
    let name = policy["metadata"]["name"].clone();
    world.post(POLICIES, &policy).await.expect(201);
    let binding = json!({"metadata": {"name": name}, "spec": {"policyName": name, "validationActions": [action]}});
    world.post(BINDINGS, &binding).await.expect(201);
}

#[tokio::test]
async fn validating_policies_apply_to_create_patch_scale_and_delete() {
    let world = World::new().await;
    world.post(&format!("{POLICIES}?dryRun=All"), &policy("bad", "object.", "", "pods", "*")).await.expect(422);
    world.post(DEPLOYMENTS, &deployment("web", 9)).await.expect(201);
    bind(&world, policy("few", "object.spec.replicas <= 5", "apps", "deployments", "*"), "Deny").await;
    let wanted = "deployments.apps \"web\" is forbidden: ValidatingAdmissionPolicy 'few' with binding 'few' denied request: not here";
    let path = format!("{DEPLOYMENTS}/web");
    let more = json!({"spec": {"replicas": 10}});
    assert_eq!(world.patch(&path, "merge-patch", &more).await.expect(422)["message"], wanted);
    assert_eq!(world.patch(&format!("{path}?dryRun=All"), "merge-patch", &more).await.expect(422)["message"], wanted);
    // Its scale is an object of its own, and so is what is said about it.
    let fewer = "object.kind == 'Scale' && object.spec.replicas <= oldObject.spec.replicas";
    bind(&world, policy("scales", fewer, "apps", "deployments/scale", "UPDATE"), "Deny").await;
    let scale = format!("{path}/scale");
    let refused = world.patch(&scale, "merge-patch", &more).await.expect(422);
    assert_eq!(refused["message"], wanted.replace("few", "scales"));
    world.patch(&scale, "merge-patch", &json!({"spec": {"replicas": 8}})).await.expect(200);
    let mut many = deployment("other", 7);
    many["apiVersion"] = json!("apps/v1");
    world.post(DEPLOYMENTS, &many).await.expect(422);
    world.patch(&format!("{DEPLOYMENTS}/other?fieldManager=x"), "apply-patch", &many).await.expect(422);
    world.patch(&path, "merge-patch", &json!({"spec": {"replicas": 5}})).await.expect(200);
    // A deletion has no object: the expression fails, and so does the deletion.
    let refused = world.delete(&path).await.expect(422);
    assert!(refused["message"].as_str().unwrap().contains("resulted in error: no such"), "{refused}");
    world.delete(&format!("{BINDINGS}/few")).await.expect(200);
    world.delete(&path).await.expect(200);
}

#[tokio::test]
async fn validating_policies_apply_to_subresources() {
    let world = World::new().await;
    world.post(PODS, &pod("p")).await.expect(201);
    bind(
        &world,
        policy("sealed", "object.kind != 'PodExecOptions' || !('sh' in object.command)", "", "pods/exec", "CONNECT"),
        "Deny",
    )
    .await;
    let refused = world.send(admin(), "POST", &format!("{PODS}/p/exec?command=sh&stdin=1"), &[], b"").await.expect(422);
    let wanted =
        "pods \"p\" is forbidden: ValidatingAdmissionPolicy 'sealed' with binding 'sealed' denied request: not here";
    assert_eq!(refused["message"], wanted);
    bind(&world, policy("fixed", "object.target.name == 'n1'", "", "pods/binding", "CREATE"), "Deny").await;
    let binding = |node: &str| json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": node}});
    world.post(&format!("{PODS}/p/binding"), &binding("n2")).await.expect(422);
    world.post(&format!("{PODS}/p/binding"), &binding("n1")).await.expect(201);
    bind(&world, policy("stays", "false", "", "pods/eviction", "CREATE"), "Deny").await;
    world.post(&format!("{PODS}/p/eviction"), &json!({"metadata": {"name": "p"}})).await.expect(422);
    let added = json!({"spec": {"ephemeralContainers": [{"name": "e", "image": "busybox"}]}});
    let none = "!has(object.spec.ephemeralContainers)";
    bind(&world, policy("alone", none, "", "pods/ephemeralcontainers", "UPDATE"), "Deny").await;
    world.patch(&format!("{PODS}/p/ephemeralcontainers"), "strategic-merge-patch", &added).await.expect(422);
    let status = json!({"status": {"phase": "Running"}});
    bind(&world, policy("still", "false", "", "pods/status", "UPDATE"), "Warn").await;
    let answer = world.patch(&format!("{PODS}/p/status"), "merge-patch", &status).await;
    answer.expect(200);
    let wanted = "299 - \"Validation failed for ValidatingAdmissionPolicy 'still' with binding 'still': not here\"";
    assert_eq!(answer.warnings(), [wanted]);
}

/// Binds a policy that changes objects of a group's kinds.
async fn change(world: &World, name: &str, group: &str, resources: &[&str], mutation: &Value) {
    let path = "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolic";
    let rule = json!({"apiGroups": [group], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": resources});
    let spec =
        json!({"reinvocationPolicy": "Never", "mutations": [mutation], "matchConstraints": {"resourceRules": [rule]}});
    world.post(&format!("{path}ies"), &json!({"metadata": {"name": name}, "spec": spec})).await.expect(201);
    let binding = json!({"metadata": {"name": name}, "spec": {"policyName": name}});
    world.post(&format!("{path}ybindings"), &binding).await.expect(201);
}

fn applied(expression: &str) -> Value {
    json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}})
}

#[tokio::test]
async fn mutating_policies_apply_to_every_write_verb() {
    let world = World::new().await;
    let side = "Object{spec: Object.spec{initContainers: [Object.spec.initContainers{name: 'mesh', image: 'mesh', restartPolicy: 'Always'}]}}";
    change(&world, "mesh", "", &["pods"], &applied(side)).await;
    let made = world.post(PODS, &pod("p")).await.expect(201);
    let added = &made["spec"]["initContainers"][0];
    assert_eq!((&added["name"], &added["terminationMessagePath"]), (&json!("mesh"), &json!("/dev/termination-log")));
    assert!(!made["metadata"]["managedFields"].to_string().contains("mesh"), "nobody who writes pods owns it");
    assert_eq!(world.get(&format!("{PODS}/p")).await.expect(200), made);
    let dry = world.post(&format!("{PODS}?dryRun=All"), &pod("q")).await.expect(201);
    assert_eq!(dry["spec"]["initContainers"][0]["image"], "mesh");

    let capped = "Object{spec: Object.spec{replicas: object.spec.replicas > 5 ? 5 : object.spec.replicas}}";
    change(&world, "cap", "apps", &["deployments", "deployments/scale"], &applied(capped)).await;
    assert_eq!(world.post(DEPLOYMENTS, &deployment("web", 9)).await.expect(201)["spec"]["replicas"], 5);
    let path = format!("{DEPLOYMENTS}/web");
    let replicas = |count: i64| json!({"spec": {"replicas": count}});
    assert_eq!(world.patch(&path, "merge-patch", &replicas(2)).await.expect(200)["spec"]["replicas"], 2);
    assert_eq!(world.patch(&path, "merge-patch", &replicas(7)).await.expect(200)["spec"]["replicas"], 5);
    assert_eq!(world.put(&path, &deployment("web", 8)).await.expect(200)["spec"]["replicas"], 5);
    let scaled = world.patch(&format!("{path}/scale"), "merge-patch", &replicas(6)).await.expect(200);
    assert_eq!(scaled["spec"]["replicas"], 5);
    let apply = format!("{path}?fieldManager=x&force=true");
    assert_eq!(world.patch(&apply, "apply-patch", &deployment("web", 6)).await.expect(200)["spec"]["replicas"], 5);

    // What a policy makes of an object is judged as if its writer had sent it.
    let spoilt = json!({"patchType": "JSONPatch", "jsonPatch": {"expression": "[JSONPatch{op: 'replace', path: '/spec/replicas', value: -1}]"}});
    change(&world, "spoil", "apps", &["deployments"], &spoilt).await;
    let refused = world.post(DEPLOYMENTS, &deployment("other", 1)).await.expect(422);
    assert!(refused["message"].as_str().unwrap().contains("must be greater than or equal to 0"), "{refused}");
}

#[tokio::test]
async fn mutating_policy_cannot_escalate_rbac_privileges() {
    let world = World::governed().await;
    let rules = json!([{"verbs": ["create"], "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["roles"]}]);
    world.grant("ann", "d", "makes-roles", rules).await;
    let path = format!("{}/roles", rbac_in("d"));
    let nothing = |name: &str| json!({"metadata": {"name": name}, "rules": []});
    world.by("ann", "POST", &path, &nothing("before")).await.expect(201);
    let all =
        "[JSONPatch{op: 'add', path: '/rules', value: [{'verbs': ['*'], 'apiGroups': ['*'], 'resources': ['*']}]}]";
    let mutation = json!({"patchType": "JSONPatch", "jsonPatch": {"expression": all}});
    change(&world, "more", "rbac.authorization.k8s.io", &["roles"], &mutation).await;
    let refused = world.by("ann", "POST", &path, &nothing("after")).await.expect(403);
    assert!(refused["message"].as_str().unwrap().contains("attempting to grant RBAC permissions"), "{refused}");
}

#[tokio::test]
async fn policy_params_require_read_access_by_the_policy_author() {
    let world = World::governed().await;
    let rules = json!([{"verbs": ["*"], "apiGroups": ["admissionregistration.k8s.io"], "resources": ["*"]}]);
    world.grant("ann", "", "makes-policies", rules).await;
    let with_params = |name: &str| {
        let mut policy = policy(name, "params.data.x == ''", "", "configmaps", "*");
        policy["spec"]["paramKind"] = json!({"apiVersion": "v1", "kind": "Secret"});
        policy
    };
    let field = |refused: &Value| refused["details"]["causes"][0]["field"].clone();
    let refused = world.by("ann", "POST", POLICIES, &with_params("tells")).await.expect(422);
    assert_eq!(field(&refused), "spec.paramKind", "{refused}");
    world.by("ann", "POST", POLICIES, &policy("plain", "true", "", "configmaps", "*")).await.expect(201);
    let late = json!({"spec": {"paramKind": {"apiVersion": "v1", "kind": "Secret"}}});
    world.by("ann", "PATCH", &format!("{POLICIES}/plain"), &late).await.expect(422);
    // Nor by a binding of somebody else's policy; that one exists says nothing of which objects it may read.
    world.post(POLICIES, &with_params("tells")).await.expect(201);
    let binding = |name: &str, reference: Value| json!({"metadata": {"name": name}, "spec": {"policyName": "tells", "validationActions": ["Warn"], "paramRef": reference}});
    let one = json!({"name": "s", "namespace": "d", "parameterNotFoundAction": "Allow"});
    let all = json!({"selector": {}, "namespace": "d", "parameterNotFoundAction": "Allow"});
    for reference in [&one, &all] {
        let refused = world.by("ann", "POST", BINDINGS, &binding("b", reference.clone())).await.expect(422);
        assert_eq!(field(&refused), "spec.paramRef", "{refused}");
    }
    world.grant("ann", "d", "reads-secrets", json!([rule(&["get"], &["secrets"])])).await;
    world.by("ann", "POST", BINDINGS, &binding("one", one)).await.expect(201);
    world.by("ann", "POST", BINDINGS, &binding("all", all)).await.expect(422);
    // What is there may be changed in other ways.
    let labelled = json!({"metadata": {"labels": {"a": "b"}}});
    world.by("ann", "PATCH", &format!("{POLICIES}/tells"), &labelled).await.expect(200);
}

#[tokio::test]
async fn admission_policy_expressions_can_read_request_options() {
    let world = World::new().await;
    let expression = "request.options.kind == 'DeleteOptions' ? request.options.?gracePeriodSeconds.orValue(1) != 0 \
                      : request.options.?fieldManager.orValue('') != 'eve'";
    bind(&world, policy("options", expression, "", "configmaps", "*"), "Deny").await;
    let maps = "/api/v1/namespaces/d/configmaps";
    world.post(&format!("{maps}?fieldManager=eve"), &config_map("a")).await.expect(422);
    world.post(maps, &config_map("a")).await.expect(201);
    let change = json!({"data": {"a": "2"}});
    world.patch(&format!("{maps}/a?fieldManager=eve"), "merge-patch", &change).await.expect(422);
    world.delete(&format!("{maps}/a?gracePeriodSeconds=0")).await.expect(422);
    world.delete(&format!("{maps}/a")).await.expect(200);
}
