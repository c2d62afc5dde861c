//! Tests of Jobs, with all controllers running and pods that terminate when the test sets their phase.

use super::*;

async fn started() -> World {
    let world = World::start(&[]).await;
    world.until("the namespace is there", |world| world.value(&Key::new("namespaces", "", "default")).is_some()).await;
    world
}

fn job(more: Value) -> Value {
    let mut spec =
        json!({"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}}});
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j", "namespace": "default"}, "spec": spec})
}

/// Pods that have not terminated.
fn at_work(world: &World) -> Vec<String> {
    let mut pods = world.live_pods();
    pods.retain(|pod| pod["status"]["phase"] == "Pending");
    pods.iter().map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

/// Sets the phase of a terminated pod, as its agent does.
fn end(world: &World, name: &str, phase: &str) {
    let key = Key::new("pods", "default", name);
    let mut value = world.value(&key).unwrap();
    value["status"]["phase"] = json!(phase);
    let kind = kind::by_kind("v1", "Pod").unwrap();
    world.put(vec![Change::Put { key, object: Arc::new(Object::new(kind, &value).unwrap()) }]);
}

fn condition<'a>(job: &'a Value, kind: &str) -> &'a str {
    conditions::field(&job["status"], kind, "reason")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_runs_its_pods_and_completes() {
    let world = started().await;
    let key = world.create(job(json!({"completions": 3, "parallelism": 2})));
    let mut seen = Vec::new();
    for expected in [2, 2, 1] {
        world.until("pods are at work", |world| at_work(world).len() == expected).await;
        let name = at_work(&world).remove(0);
        assert!(name.starts_with("j-") && !seen.contains(&name), "{name}");
        end(&world, &name, "Succeeded");
        seen.push(name);
    }
    world.until("complete", |world| condition(&world.value(&key).unwrap(), "Complete") == "CompletionsReached").await;
    let done = world.value(&key).unwrap();
    assert_eq!((&done["status"]["succeeded"], done["status"].get("active")), (&json!(3), None), "{done}");
    assert!(done["status"]["completionTime"].is_string());
    let pods = world.list("pods", "default");
    assert_eq!(pods.len(), 3);
    assert!(pods.iter().all(|pod| pod["metadata"].get("finalizers").is_none()), "{pods:?}");
    assert_eq!(pods[0]["metadata"]["labels"]["batch.kubernetes.io/job-name"], "j");
    world
        .until("told", |world| {
            let events = world.list("events", "default");
            ["SuccessfulCreate", "Completed"].iter().all(|reason| events.iter().any(|one| one["reason"] == *reason))
        })
        .await;
    world.stop().await;
}

/// On one thread, so that the controller sees all pods end at once.
#[tokio::test]
async fn pods_that_exceed_one_transaction_together_are_created_and_counted() {
    const PODS: usize = 12;
    let world = started().await;
    let mut large = job(json!({"completions": PODS, "parallelism": PODS}));
    large["spec"]["template"]["metadata"] = json!({"annotations": {"padding": "x".repeat(200_000)}});
    let key = world.create(large);
    world.until("all pods exist", |world| at_work(world).len() == PODS).await;
    at_work(&world).iter().for_each(|name| end(&world, name, "Succeeded"));
    world.until("complete", |world| condition(&world.value(&key).unwrap(), "Complete") == "CompletionsReached").await;
    assert_eq!(world.value(&key).unwrap()["status"]["succeeded"], PODS);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_fails_at_its_backoff_limit() {
    let world = started().await;
    let key = world.create(job(json!({"backoffLimit": 0, "parallelism": 2, "completions": 2})));
    world.until("pods are at work", |world| at_work(world).len() == 2).await;
    let first = at_work(&world).remove(0);
    end(&world, &first, "Failed");
    world.until("failed", |world| condition(&world.value(&key).unwrap(), "Failed") == "BackoffLimitExceeded").await;
    // The other pod was deleted.
    assert_eq!(at_work(&world), [] as [&str; 0]);
    assert!(world.value(&key).unwrap()["status"]["failed"].as_i64().is_some_and(|failed| failed >= 1));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_is_suspended_resumed_and_deleted_with_its_pods() {
    let world = started().await;
    let key = world.create(job(json!({"suspend": true})));
    world.until("held", |world| condition(&world.value(&key).unwrap(), "Suspended") == "JobSuspended").await;
    assert_eq!(world.list("pods", "default").len(), 0);
    world.edit(&key, |value| value["spec"]["suspend"] = json!(false));
    world.until("at work", |world| at_work(world).len() == 1).await;
    world.edit(&key, |value| value["spec"]["suspend"] = json!(true));
    world.until("held again, its pod gone", |world| world.list("pods", "default").is_empty()).await;
    world.edit(&key, |value| value["spec"]["suspend"] = json!(false));
    world.until("at work again", |world| at_work(world).len() == 1).await;
    world.delete(&key, Propagation::Background);
    world.until("all gone", |world| world.value(&key).is_none() && world.list("pods", "default").is_empty()).await;

    let key = world.create(job(json!({"ttlSecondsAfterFinished": 0})));
    world.until("at work", |world| at_work(world).len() == 1).await;
    let pod = at_work(&world).remove(0);
    end(&world, &pod, "Succeeded");
    world
        .until("gone by itself", |world| world.value(&key).is_none() && world.list("pods", "default").is_empty())
        .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_of_another_controller_is_ignored() {
    let world = started().await;
    let mut foreign = job(json!({"managedBy": "example.com/other"}));
    foreign["metadata"]["name"] = json!("foreign");
    world.create(foreign);
    let mut plain = job(json!({}));
    plain["metadata"]["name"] = json!("plain");
    world.create(plain);
    world.until("the plain one runs", |world| !at_work(world).is_empty()).await;
    assert!(world.list("pods", "default").iter().all(|pod| pod["metadata"]["labels"]["job-name"] == "plain"));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fail_index_rule_fails_only_the_index_of_the_matching_pod() {
    let world = started().await;
    let codes = json!({"operator": "In", "values": [42]});
    let mut wanted =
        job(json!({"completionMode": "Indexed", "completions": 2, "parallelism": 2, "backoffLimitPerIndex": 1,
        "podFailurePolicy": {"rules": [{"action": "FailIndex", "onExitCodes": codes}]}}));
    wanted["spec"]["template"]["metadata"] = json!({"annotations": {"a": "b"}});
    let key = world.create(wanted);
    world.until("each index is at work", |world| at_work(world).len() == 2).await;
    let pods = at_work(&world);
    let (first, second) = (&pods[0], &pods[1]);
    assert!(first.starts_with("j-0-") && second.starts_with("j-1-"), "{pods:?}");
    let of = |name: &str| world.value(&Key::new("pods", "default", name)).unwrap();
    assert_eq!(of(first)["metadata"]["annotations"]["batch.kubernetes.io/job-index-failure-count"], "0");
    // An exit code for which the policy fails the index.
    let mut fatal = of(first);
    fatal["status"] = json!({"phase": "Failed", "containerStatuses": [{"name": "c", "image": "i", "imageID": "", "ready": false,
        "restartCount": 0, "state": {"terminated": {"exitCode": 42}}}]});
    let kind = kind::by_kind("v1", "Pod").unwrap();
    let place = Key::new("pods", "default", first);
    world.put(vec![Change::Put { key: place, object: Arc::new(Object::new(kind, &fatal).unwrap()) }]);
    world.until("its index is lost", |world| world.value(&key).unwrap()["status"]["failedIndexes"] == "0").await;
    end(&world, second, "Succeeded");
    world.until("over", |world| condition(&world.value(&key).unwrap(), "Failed") == "FailedIndexes").await;
    assert_eq!(world.value(&key).unwrap()["status"]["completedIndexes"], "1");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_indexed_job_runs_each_index_until_it_succeeds() {
    let world = started().await;
    let key =
        world.create(job(json!({"completionMode": "Indexed", "completions": 3, "parallelism": 3, "backoffLimit": 5})));
    world.until("each index is at work", |world| at_work(world).len() == 3).await;
    let of = |world: &World, index: &str| -> Vec<String> {
        at_work(world).into_iter().filter(|name| name.starts_with(&format!("j-{index}-"))).collect()
    };
    for index in ["0", "2"] {
        let pods = of(&world, index);
        assert_eq!(pods.len(), 1, "{pods:?}");
        end(&world, &pods[0], "Succeeded");
    }
    world.until("counted", |world| world.value(&key).unwrap()["status"]["completedIndexes"] == "0,2").await;
    let pod = world.value(&Key::new("pods", "default", &of(&world, "1")[0])).unwrap();
    assert_eq!((&pod["spec"]["hostname"], at_work(&world).len()), (&json!("j-1"), 1));
    end(&world, pod["metadata"]["name"].as_str().unwrap(), "Succeeded");
    world.until("complete", |world| condition(&world.value(&key).unwrap(), "Complete") == "CompletionsReached").await;
    assert_eq!(world.value(&key).unwrap()["status"]["completedIndexes"], "0-2");
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn finished_job_of_another_controller_is_deleted_after_its_ttl() {
    let world = started().await;
    let key = world.create(job(json!({"managedBy": "example.com/queue", "ttlSecondsAfterFinished": 0})));
    let mut value = world.value(&key).unwrap();
    value["status"] = json!({"conditions": [{"type": "Failed", "status": "True"}]});
    let object = Arc::new(Object::new(kind::by_resource(&key.resource).unwrap(), &value).unwrap());
    world.put(vec![Change::Put { key: key.clone(), object }]);
    world.until("the Job is gone", |world| world.value(&key).is_none()).await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn backoff_doubles_with_each_deleted_pod() {
    let world = started().await;
    let key = world.create(job(json!({"backoffLimit": 10})));
    // The fifth back-off, of 160 s, is over by now. The sixth is not.
    let since = time::format(base::clock::now() - jiff::SignedDuration::from_secs(161));
    for failed in 1..=6_i64 {
        world.until("a pod exists", |world| at_work(world).len() == 1).await;
        let pod = Key::new("pods", "default", &at_work(&world)[0]);
        let mut value = world.value(&pod).unwrap();
        value["status"]["conditions"] = json!([{"type": "Ready", "status": "False", "lastTransitionTime": since}]);
        let object = Arc::new(Object::new(kind::by_kind("v1", "Pod").unwrap(), &value).unwrap());
        world.put(vec![Change::Put { key: pod.clone(), object }]);
        world.delete(&pod, Propagation::Background);
        world.until("it is counted", |world| world.value(&key).unwrap()["status"]["failed"] == failed).await;
    }
    // The paused clock advances only while the controllers are idle.
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(at_work(&world), [] as [&str; 0]);

    world.delete(&key, Propagation::Background);
    world.create(job(json!({})));
    world.until("a new Job of that name has a pod", |world| at_work(world).len() == 1).await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn plan_replaces_a_deleted_pod_without_a_backoff() {
    let mut world = started().await;
    world.create(job(json!({})));
    world.until("a pod exists", |world| at_work(world).len() == 1).await;
    world.shutdown.trigger();
    (&mut world.running).await.unwrap();
    let fenced = FencedStore::new(world.store.clone(), world.direct.lead(1));
    let mut stepper = crate::Stepper::new(fenced, registry(&world.store), seal());
    world.delete(&Key::new("pods", "default", &at_work(&world)[0]), Propagation::Background);
    while stepper.step().await.unwrap() {}
    assert_eq!(at_work(&world).len(), 1);
}
