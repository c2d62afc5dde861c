//! Tests of admission for objects of controllers, and of quotas.

use super::*;

fn quota(pods: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "default"},
        "spec": {"hard": {"pods": pods, "count/replicasets.apps": "9"}}})
}

async fn world() -> World {
    let world = World::start(&["n1"]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    world
}

fn used(world: &World) -> Value {
    world.value(&Key::new("resourcequotas", "default", "q")).unwrap()["status"]["used"]["pods"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_set_creates_as_many_pods_as_a_quota_allows() {
    let world = world().await;
    let key = world.create(quota("3"));
    world.until("it is counted", |world| used(world) == "0").await;
    let web = world.create(deployment(5, "a"));
    world
        .until("three pods, and the reason why not more", |world| {
            let told = world.list("events", "default").into_iter().any(|event| {
                event["reason"] == "FailedCreate"
                    && event["message"].as_str().is_some_and(|text| {
                        text.contains("exceeded quota: q, requested: pods=1, used: pods=3, limited: pods=3")
                    })
            });
            world.live_pods().len() == 3 && used(world) == "3" && told
        })
        .await;
    world
        .until("the set says so", |world| {
            let sets = world.list("replicasets.apps", "default");
            sets.iter().any(|set| conditions::is_true(&set["status"], "ReplicaFailure"))
        })
        .await;
    // When more is allowed, the set is reconciled at once.
    world.edit(&key, |quota| quota["spec"]["hard"]["pods"] = json!("4"));
    let before = Instant::now();
    world.until("a fourth", |world| world.live_pods().len() == 4 && used(world) == "4").await;
    assert!(before.elapsed() < Duration::from_secs(20), "woken, not waited for");
    // The usage of deleted pods is released.
    world.edit(&key, |quota| quota["spec"]["hard"]["pods"] = json!("10"));
    world.edit(&web, |value| value["spec"]["replicas"] = json!(1));
    world.until("one is used", |world| used(world) == "1" && world.list("pods", "default").len() == 1).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn terminated_pods_do_not_count_against_quota() {
    // Without nodes no agent changes the phase of the failed pod.
    let world = World::start(&[]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    world.create(quota("3"));
    world.until("it is counted", |world| used(world) == "0").await;
    world.create(deployment(1, "a"));
    world.until("one is used", |world| used(world) == "1").await;
    // The set replaces a failed pod, which remains and does not count.
    let pod = world.live_pods().remove(0);
    let failed = Key::new("pods", "default", pod["metadata"]["name"].as_str().unwrap());
    let mut ended = world.value(&failed).unwrap();
    ended["status"]["phase"] = json!("Failed");
    let object = Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &ended).unwrap());
    world.put(vec![Change::Put { key: failed.clone(), object }]);
    world
        .until("two pods, one used", |world| {
            world.list("pods", "default").len() == 2 && used(world) == "1" && world.value(&failed).is_some()
        })
        .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_security_applies_to_the_pods_of_a_template() {
    let world = world().await;
    let namespace = Key::new("namespaces", "", "default");
    world.edit(&namespace, |value| {
        value["metadata"]["labels"] = json!({"pod-security.kubernetes.io/enforce": "baseline"})
    });
    let mut web = deployment(1, "a");
    web["spec"]["template"]["spec"]["initContainers"] =
        json!([{"name": "i", "image": "a", "securityContext": {"privileged": true}}]);
    world.create(web);
    world
        .until("the refusal is told", |world| {
            world.list("events", "default").iter().any(|event| {
                event["message"]
                    .as_str()
                    .is_some_and(|text| text.contains("violates PodSecurity \"baseline:latest\": privileged"))
            })
        })
        .await;
    assert!(world.live_pods().is_empty());
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn system_priority_classes_are_created_again() {
    let world = World::start(&[]).await;
    let key = |name: &str| Key::new("priorityclasses.scheduling.k8s.io", "", name);
    for (name, value) in [("system-cluster-critical", 2_000_000_000_i64), ("system-node-critical", 2_000_001_000)] {
        world.until("it is made", |world| world.value(&key(name)).is_some_and(|class| class["value"] == value)).await;
        world.delete(&key(name), Propagation::Background);
        world.until("it is made again", |world| world.value(&key(name)).is_some()).await;
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_are_type_checked_and_apply_to_controllers() {
    let world = world().await;
    let policy = |kind: &str, resource: &str, more: Value| {
        let mut spec = json!({"matchConstraints": {"resourceRules": [{"apiGroups": [if resource == "pods" { "" } else { "apps" }],
            "apiVersions": ["v1"], "operations": ["CREATE"], "resources": [resource]}]}});
        more.as_object().unwrap().iter().for_each(|(key, value)| spec[key.as_str()] = value.clone());
        json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "p"}, "spec": spec})
    };
    let checked = |world: &World, key: &Key, generation: i64| {
        let status = world.value(key).unwrap()["status"].take();
        (status["observedGeneration"] == generation).then(|| status["typeChecking"].clone())
    };
    let expression = |text: &str| json!({"validations": [{"expression": text}]});
    let key = world.create(policy("ValidatingAdmissionPolicy", "deployments", expression("object.replicas > 1")));
    world.until("it is looked at", |world| checked(world, &key, 1).is_some()).await;
    let told = checked(&world, &key, 1).unwrap();
    assert!(
        told["expressionWarnings"][0]["warning"].as_str().unwrap().contains("undefined field 'replicas'"),
        "{told}"
    );
    world.edit(&key, |value| value["spec"]["validations"] = json!([{"expression": "object.spec.replicas > 1"}]));
    world.until("it is looked at again", |world| checked(world, &key, 2) == Some(json!({}))).await;
    // Mutating policies apply to objects of controllers, too.
    let label = "Object{metadata: Object.metadata{labels: {'by': request.userInfo.username.split(':')[1]}}}";
    let mutations = json!({"reinvocationPolicy": "Never", "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": label}}]});
    world.create(policy("MutatingAdmissionPolicy", "pods", mutations));
    world.create(json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingAdmissionPolicyBinding",
        "metadata": {"name": "b"}, "spec": {"policyName": "p"}}));
    world.create(deployment(1, "a"));
    world
        .until("its pod has the label", |world| {
            world.list("pods", "default").iter().any(|pod| pod["metadata"]["labels"]["by"] == "kube-controller-manager")
        })
        .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_get_distinct_uids_and_are_mutated_individually_by_admission_policies() {
    let world = world().await;
    let key = world.create(deployment(3, "a"));
    world.rolled_out(&key, 3).await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    let label = "Object{metadata: Object.metadata{labels: {'name': object.metadata.name}}}";
    world.create(json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingAdmissionPolicy",
        "metadata": {"name": "p"}, "spec": {"matchConstraints": {"resourceRules": [rule]}, "reinvocationPolicy": "Never",
            "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": label}}]}}));
    world.create(json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingAdmissionPolicyBinding",
        "metadata": {"name": "b"}, "spec": {"policyName": "p"}}));
    world.edit(&key, |value| value["spec"]["replicas"] = json!(6));
    world.rolled_out(&key, 6).await;
    let pods = world.live_pods();
    let uids: std::collections::HashSet<_> = pods.iter().map(|pod| pod["metadata"]["uid"].as_str()).collect();
    let labelled = pods.iter().filter(|pod| pod["metadata"]["labels"]["name"] == pod["metadata"]["name"]);
    assert_eq!((uids.len(), labelled.count()), (6, 3));
    world.stop().await;
}

/// A webhook that annotates every object.
struct Annotating;

impl ExtensionServers for Annotating {
    fn call_webhook<'a>(
        &'a self,
        _: &'a Value,
        review: &'a Value,
        _: usize,
        _: tokio::time::Instant,
    ) -> BoxFuture<'a, Result<Value, String>> {
        let object = &review["request"]["object"];
        let mut annotations = object["metadata"]["annotations"].clone();
        annotations["seen"] = json!("yes");
        let patch = json!([{"op": "add", "path": "/metadata/annotations", "value": annotations}]);
        let response = json!({"uid": review["request"]["uid"], "allowed": true, "patchType": "JSONPatch",
            "patch": STANDARD.encode(patch.to_string())});
        let answer = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
        Box::pin(async move { Ok(answer) })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn webhooks_are_called_for_the_objects_of_workloads() {
    let (store, direct) = DirectProposer::start();
    let (liveness, shutdown) = (Arc::clone(&direct.liveness), Shutdown::new());
    let options = Options::new("PEM", seal(), Arc::new(|_| Box::pin(async { Ok(()) })));
    let registry = Arc::new(Registry::new(store.clone(), Arc::new(Annotating), registry::Options::default()));
    let fenced = FencedStore::new(store.clone(), direct.lead(1));
    let running = tokio::spawn(run(fenced, registry, Arc::clone(&liveness), options, shutdown.stopping()));
    let world = World { store, direct, liveness, shutdown, running };
    let account = Key::new("serviceaccounts", "default", "default");
    world.until("the namespace is there", |world| world.value(&account).is_some()).await;
    world.create(json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": "all"}, "webhooks": [{"name": "all.example.com", "sideEffects": "None",
            "admissionReviewVersions": ["v1"], "clientConfig": {"url": "https://hook.example.com"},
            "rules": [{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]}]}]}));
    let template = json!({"metadata": {"labels": {"app": "s"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let claim = json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}}});
    let selector = json!({"matchLabels": {"app": "s"}});
    world.create(
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "s", "namespace": "default"},
        "spec": {"selector": selector, "template": template, "volumeClaimTemplates": [claim]}}),
    );
    let mut once = template;
    once["spec"]["restartPolicy"] = json!("Never");
    world
        .create(json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "c", "namespace": "default"},
        "spec": {"schedule": "@every 1s", "jobTemplate": {"spec": {"template": once}}}}));
    world.create(deployment(1, "a"));
    for resource in ["pods", "persistentvolumeclaims", "replicasets.apps", "jobs.batch"] {
        let seen = |one: &Value| one["metadata"]["annotations"]["seen"] == "yes";
        world.until(resource, |world| world.list(resource, "default").iter().any(seen)).await;
        assert!(world.list(resource, "default").iter().all(seen), "{resource}");
    }
    world.stop().await;
}

/// By the runner: the controller of Deployments records no event of its own for this.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_set_rejected_by_quota_records_an_event_on_its_deployment() {
    let world = world().await;
    let mut none = quota("9");
    none["spec"]["hard"]["count/replicasets.apps"] = json!("0");
    world.create(none);
    world.until("it is counted", |world| used(world) == "0").await;
    world.create(deployment(1, "a"));
    world
        .until("an event at the Deployment", |world| {
            world.list("events", "default").into_iter().any(|event| {
                event["reason"] == "ReplicaSetCreateError"
                    && event["involvedObject"]["kind"] == "Deployment"
                    && event["message"].as_str().is_some_and(|text| text.contains("exceeded quota: q"))
            })
        })
        .await;
    world.stop().await;
}
