//! Tests of StatefulSets, DaemonSets, ReplicationControllers and CronJobs, with all controllers running.

use std::collections::HashMap;

use state::EventKind;

use super::*;

async fn started(nodes: &[&str]) -> World {
    let world = World::start(nodes).await;
    world
        .until("the namespace is there", |world| {
            world.value(&Key::new("serviceaccounts", "default", "default")).is_some()
        })
        .await;
    world
}

/// A set of a kind of `apps/v1` named `s`, with `more` in its spec.
fn set(kind: &str, image: &str, more: Value) -> Value {
    let mut spec = json!({"selector": {"matchLabels": {"app": "s"}}, "template": {"metadata": {"labels": {"app": "s"}},
        "spec": {"containers": [{"name": "c", "image": image}]}}});
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "s", "namespace": "default"}, "spec": spec})
}

fn names(objects: &[Value]) -> Vec<&str> {
    objects.iter().map(|object| object["metadata"]["name"].as_str().unwrap()).collect()
}

impl World {
    /// Waits until a status has these fields.
    async fn reports(&self, key: &Key, expected: Value) {
        let what = format!("{key} reports {expected}");
        self.until(&what, |world| {
            let status = world.value(key).unwrap()["status"].clone();
            expected.as_object().unwrap().iter().all(|(field, value)| status[field] == *value)
        })
        .await;
    }

    fn set_image(&self, key: &Key, image: &str) {
        self.edit(key, |value| value["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stateful_set_whose_pod_is_invalid_gets_a_failed_create_event() {
    let world = World::start(&["n1"]).await;
    let account = Key::new("serviceaccounts", "default", "default");
    world.until("the namespace is there", |world| world.value(&account).is_some()).await;
    // The name of the revision goes into a label of the pod, which has room for 63 characters.
    let name = "s".repeat(60);
    let template = json!({"metadata": {"labels": {"app": "s"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    world.create(
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name, "namespace": "default"},
        "spec": {"selector": {"matchLabels": {"app": "s"}}, "template": template}}),
    );
    let is_reported = |event: &Value| {
        event["reason"] == "FailedCreate"
            && event["involvedObject"]["name"] == *name
            && event["message"].as_str().unwrap_or("").contains("must be no more than 63")
    };
    world.until("an event says why", |world| world.list("events", "default").iter().any(is_reported)).await;
    assert!(world.list("pods", "default").is_empty());
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stateful_set_keeps_pod_names_and_claims_through_updates_and_scaling() {
    let world = started(&["n1", "n2"]).await;
    let claim = json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}}});
    let more = json!({"replicas": 3, "serviceName": "s", "volumeClaimTemplates": [claim]});
    let key = world.create(set("StatefulSet", "a", more));
    world.reports(&key, json!({"readyReplicas": 3, "availableReplicas": 3, "currentReplicas": 3})).await;
    let pods = world.live_pods();
    assert_eq!(names(&pods), ["s-0", "s-1", "s-2"]);
    assert_eq!(pods[1]["metadata"]["labels"]["apps.kubernetes.io/pod-index"], "1");
    assert_eq!((&pods[1]["spec"]["hostname"], &pods[1]["spec"]["subdomain"]), (&json!("s-1"), &json!("s")));
    let claims = || names(&world.list("persistentvolumeclaims", "default")).join(" ");
    assert_eq!(claims(), "data-s-0 data-s-1 data-s-2");
    let made = world.value(&key).unwrap()["status"]["currentRevision"].clone();

    world.set_image(&key, "b");
    world
        .until("it has rolled", |world| {
            let status = &world.value(&key).unwrap()["status"];
            status["currentRevision"] != made && status["currentRevision"] == status["updateRevision"]
        })
        .await;
    assert_eq!(images(&world.live_pods()), ["b"]);
    // After a rollback the first revision is the latest again.
    world.set_image(&key, "a");
    world.reports(&key, json!({"currentRevision": made, "updateRevision": made, "readyReplicas": 3})).await;
    assert_eq!(images(&world.live_pods()), ["a"]);
    let mut numbers: Vec<i64> = world
        .list("controllerrevisions.apps", "default")
        .iter()
        .map(|revision| revision["revision"].as_i64().unwrap())
        .collect();
    numbers.sort();
    assert_eq!(numbers, [2, 3]);

    world.edit(&key, |value| value["spec"]["replicas"] = json!(1));
    world.until("one is left", |world| names(&world.list("pods", "default")) == ["s-0"]).await;
    assert_eq!(claims(), "data-s-0 data-s-1 data-s-2");
    // From now on claims are deleted with the set.
    world.edit(&key, |value| value["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] = json!("Delete"));
    let owned = |world: &World| world.value(&Key::new("persistentvolumeclaims", "default", "data-s-0")).unwrap();
    world.until("it owns its claim", |world| owned(world)["metadata"]["ownerReferences"].is_array()).await;
    world.delete(&key, Propagation::Background);
    world
        .until("all gone but for the claims that it had left behind", |world| {
            world.list("pods", "default").is_empty()
                && world.list("controllerrevisions.apps", "default").is_empty()
                && names(&world.list("persistentvolumeclaims", "default")) == ["data-s-1", "data-s-2"]
        })
        .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_daemon_set_runs_on_every_eligible_node() {
    let world = started(&["n1", "n2"]).await;
    let key = world.create(set("DaemonSet", "a", json!({})));
    world.reports(&key, json!({"desiredNumberScheduled": 2, "numberReady": 2, "numberAvailable": 2})).await;
    let mut places: Vec<Value> = world.live_pods().iter().map(|pod| pod["spec"]["nodeName"].clone()).collect();
    places.sort_by_key(Value::to_string);
    assert_eq!(places, ["n1", "n2"]);
    world.set_image(&key, "b");
    world
        .until("it has rolled", |world| {
            // While the second pod is replaced, the status may still count two.
            let pods = world.live_pods();
            pods.len() == 2 && images(&pods) == ["b"] && world.value(&key).unwrap()["status"]["numberAvailable"] == 2
        })
        .await;
    assert_eq!(world.list("controllerrevisions.apps", "default").len(), 2);
    // A node with a new taint keeps its pod; one that is no longer selected does not.
    let node = Key::new("nodes", "", "n2");
    world.edit(&node, |value| value["spec"]["taints"] = json!([{"key": "k", "effect": "NoSchedule"}]));
    world.reports(&key, json!({"desiredNumberScheduled": 1, "numberMisscheduled": 1})).await;
    world.edit(&node, |value| value["spec"]["taints"] = json!([]));
    world.edit(&node, |value| value["metadata"]["labels"]["disk"] = json!("ssd"));
    world.edit(&key, |value| value["spec"]["template"]["spec"]["nodeSelector"] = json!({"disk": "ssd"}));
    world
        .until("it is on the chosen node only", |world| {
            let pods = world.list("pods", "default");
            pods.len() == 1 && pods[0]["spec"]["nodeName"] == "n2" && pods[0]["spec"]["nodeSelector"].is_object()
        })
        .await;
    world.stop().await;
}

/// Two pods would need the same ports and files of the node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_ever_has_two_pods_of_a_daemon_set() {
    let world = started(&["n1", "n2"]).await;
    let mut pods = world.store.watch("pods", world.store.current().revision());
    let key = world.create(set("DaemonSet", "0", json!({})));
    for image in 1..30 {
        world
            .reports(&key, json!({"updatedNumberScheduled": 2, "numberAvailable": 2, "observedGeneration": image}))
            .await;
        world.set_image(&key, &image.to_string());
    }
    let (mut there, mut made) = (HashMap::new(), 0);
    loop {
        let events = pods.ready().unwrap();
        if events.is_empty() {
            break;
        }
        for event in events {
            let pod: Value = serde_json::from_slice(&event.current.object.bytes()).unwrap();
            let node = pod.pointer(TIE).cloned().unwrap();
            match event.kind {
                EventKind::Created => {
                    made += 1;
                    assert_eq!(there.insert(node, event.key().clone()), None, "{pod}");
                }
                EventKind::Deleted => _ = there.remove(&node),
                EventKind::Updated => {}
            }
        }
    }
    assert!(made >= 2 * 29, "{made}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replication_controller_adopts_scales_and_reports_failures() {
    let world = started(&["n1"]).await;
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "mine", "namespace": "default",
        "labels": {"app": "r"}}, "spec": {"containers": [{"name": "c", "image": "a"}]}});
    let pod = world.create(pod);
    let quota = world.create(json!({"apiVersion": "v1", "kind": "ResourceQuota",
        "metadata": {"name": "q", "namespace": "default"}, "spec": {"hard": {"pods": "2"}}}));
    world.until("it is counted", |world| world.value(&quota).unwrap()["status"]["used"]["pods"] == "1").await;
    let key = world.create(json!({"apiVersion": "v1", "kind": "ReplicationController",
        "metadata": {"name": "r", "namespace": "default"}, "spec": {"replicas": 3, "selector": {"app": "r"},
            "template": {"metadata": {"labels": {"app": "r"}}, "spec": {"containers": [{"name": "c", "image": "a"}]}}}}));
    world
        .until("two pods, and the reason why not more", |world| {
            let status = &world.value(&key).unwrap()["status"];
            let message = conditions::field(status, "ReplicaFailure", "message");
            status["replicas"] == 2 && message.contains("exceeded quota: q")
        })
        .await;
    assert_eq!(world.value(&pod).unwrap()["metadata"]["ownerReferences"][0]["kind"], "ReplicationController");
    world.edit(&quota, |value| value["spec"]["hard"]["pods"] = json!("5"));
    world.reports(&key, json!({"readyReplicas": 3, "conditions": null})).await;
    // A pod that no longer matches is released and replaced.
    world.edit(&pod, |value| value["metadata"]["labels"]["app"] = json!("x"));
    world
        .until("released and replaced", |world| {
            world.value(&pod).unwrap()["metadata"].get("ownerReferences").is_none() && world.live_pods().len() == 4
        })
        .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cron_job_creates_jobs_and_updates_its_status() {
    let world = started(&[]).await;
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
    let key = world.create(json!({"apiVersion": "batch/v1", "kind": "CronJob",
        "metadata": {"name": "tick", "namespace": "default"},
        "spec": {"schedule": "@every 1s", "concurrencyPolicy": "Forbid", "jobTemplate": {"spec": {"template": template}}}}));
    let jobs = |world: &World| world.list("jobs.batch", "default");
    world.until("a job is made", |world| !jobs(world).is_empty()).await;
    let job = jobs(&world).remove(0);
    assert!(job["metadata"]["name"].as_str().unwrap().starts_with("tick-"), "{job}");
    let status = world.value(&key).unwrap()["status"].clone();
    assert_eq!((&status["active"][0]["uid"], status["lastScheduleTime"].is_string()), (&job["metadata"]["uid"], true));
    world.until("its pod is there", |world| !world.live_pods().is_empty()).await;
    // Sets the phase of its pod, as the agent does.
    let mut pod = world.live_pods().remove(0);
    pod["status"]["phase"] = json!("Succeeded");
    let place = Key::new("pods", "default", pod["metadata"]["name"].as_str().unwrap());
    let kind = kind::by_kind("v1", "Pod").unwrap();
    world.put(vec![Change::Put { key: place, object: Arc::new(Object::new(kind, &pod).unwrap()) }]);
    world.until("noted", |world| world.value(&key).unwrap()["status"]["lastSuccessfulTime"].is_string()).await;
    // While it is suspended no Job is created, and existing ones are deleted with it.
    world.edit(&key, |value| value["spec"]["suspend"] = json!(true));
    world.delete(&key, Propagation::Background);
    world.until("all gone", |world| jobs(world).is_empty() && world.list("pods", "default").is_empty()).await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn job_of_another_owner_does_not_count_as_a_run_of_a_cron_job() {
    let world = started(&[]).await;
    let spec = json!({"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}}});
    let [key, other] = ["tick", "other"].map(|name| {
        world.create(json!({"apiVersion": "batch/v1", "kind": "CronJob",
            "metadata": {"name": name, "namespace": "default"},
            "spec": {"schedule": "@every 1h", "jobTemplate": {"spec": spec}}}))
    });
    let due = base::clock::now().as_second() - 60;
    let uid = world.value(&other).unwrap()["metadata"]["uid"].clone();
    let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "name": "other", "uid": uid, "controller": true});
    world.create(json!({"apiVersion": "batch/v1", "kind": "Job", "spec": spec,
        "metadata": {"name": format!("tick-{}", due / 60), "namespace": "default", "ownerReferences": [owner]}}));
    let mut cron = world.value(&key).unwrap();
    cron["status"] = json!({"lastScheduleTime": time::format(Timestamp::from_second(due - 3600).unwrap())});
    let kind = kind::by_kind("batch/v1", "CronJob").unwrap();
    world.put(vec![Change::Put { key: key.clone(), object: Arc::new(Object::new(kind, &cron).unwrap()) }]);
    let is_refusal = |event: &Value| event["reason"] == "FailedCreate" && event["involvedObject"]["name"] == "tick";
    world.until("an event says why", |world| world.list("events", "default").iter().any(is_refusal)).await;
    assert_eq!(world.value(&key).unwrap()["status"], cron["status"]);
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stateful_set_reports_a_taken_pod_name_and_creates_the_pod_once_it_is_free() {
    let world = started(&["n1"]).await;
    let key = world.create(set("StatefulSet", "a", json!({"replicas": 2, "podManagementPolicy": "Parallel"})));
    let pod = Key::new("pods", "default", "s-0");
    world.reports(&key, json!({"readyReplicas": 2})).await;
    world.edit(&pod, |value| value["metadata"]["labels"]["app"] = json!("debug"));
    world.edit(&key, |value| value["spec"]["replicas"] = json!(1));
    world.reports(&key, json!({"replicas": 1, "observedGeneration": 2})).await;
    assert_eq!(names(&world.live_pods()), ["s-0", "s-1"], "the surplus pod stays");
    let is_reported = |event: &Value| event["message"].as_str().unwrap().contains("\"s-0\" already exists");
    world.until("an event says why", |world| world.list("events", "default").iter().any(is_reported)).await;
    world.delete(&pod, Propagation::Background);
    world.until("the new pod replaces both", |world| names(&world.live_pods()) == ["s-0"]).await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn deployment_with_the_longest_name_gets_its_pods() {
    let (world, mut value) = (started(&["n1"]).await, deployment(1, "a"));
    value["metadata"]["name"] = json!("w".repeat(253));
    world.rolled_out(&world.create(value), 1).await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn revision_in_use_counts_against_the_history_limit_of_a_daemon_set() {
    let world = started(&["n1"]).await;
    let spec = json!({"revisionHistoryLimit": 1, "updateStrategy": {"type": "OnDelete"}});
    let key = world.create(set("DaemonSet", "a", spec));
    world.reports(&key, json!({"numberReady": 1})).await;
    for (image, generation) in [("b", 2), ("c", 3)] {
        world.set_image(&key, image);
        world.reports(&key, json!({"observedGeneration": generation})).await;
    }
    world.until("b is deleted", |world| world.list("controllerrevisions.apps", "default").len() == 2).await;
    world.stop().await;
}
