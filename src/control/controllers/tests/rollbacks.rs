//! Tests of automatic rollbacks, with all controllers running on a simulated clock.

mod program;
mod random;
mod site;

use futures::FutureExt;
use messages::rollbacks::RolledBack;
use rollout_model::annotations::ROLLBACK;
use rollout_model::kept_logs::KeptLogs;

use super::*;
use crate::AskAgent;
use site::Site;

pub(super) fn set_level(world: &World, level: u32) {
    let record = objects::records::level::record(level, "u", base::clock::now()).unwrap();
    world.put(vec![Change::Put { key: objects::records::level::record_key(), object: Arc::new(record) }]);
}

/// Gives a pod the status of a container that has just crashed for the second time.
pub(super) fn crash_twice(pod: &mut Value) {
    let now = base::clock::now();
    let exit = json!({"exitCode": 1, "startedAt": time::format(now - Duration::from_secs(30)), "finishedAt": time::format(now)});
    pod["status"]["conditions"] = json!([{"type": "Ready", "status": "False"}]);
    pod["status"]["containerStatuses"] = json!([{"name": "c", "image": "i", "imageID": "", "ready": false,
        "restartCount": 1, "state": {"terminated": exit}}]);
}

fn annotate(site: &Site, key: &Key, value: &str) {
    site.world.edit(key, |object| object["metadata"]["annotations"][ROLLBACK] = json!(value));
}

fn namespace() -> Key {
    Key::new("namespaces", "", "default")
}

/// Creates a Deployment of the image `good`, without the annotation, and waits until it is complete.
async fn deploy(site: &mut Site, replicas: usize, change: impl FnOnce(&mut Value)) -> Key {
    let mut value = deployment(replicas.try_into().unwrap(), "good");
    change(&mut value["spec"]);
    let key = site.world.create(value);
    serves(site, "good", replicas).await;
    key
}

/// Waits until exactly these pods exist, and are ready.
async fn serves(site: &mut Site, image: &str, replicas: usize) {
    let holds = |site: &Site| site.ready_pods(image) == replicas && site.world.live_pods().len() == replicas;
    site.until(&format!("{replicas} pods of {image} serve"), 300, holds).await;
}

/// A Deployment that has opted in and is proven, and whose template then changes to this image.
async fn release(site: &mut Site, replicas: usize, image: &str, change: impl FnOnce(&mut Value)) -> Key {
    let key = deploy(site, replicas, change).await;
    annotate(site, &key, "5m");
    site.pass(1).await;
    site.release(&key, image);
    key
}

async fn until_rolled_back(site: &mut Site, key: &Key) -> String {
    site.until("the Deployment is rolled back", 800, |site| site.rolled_back(key, "status") == "True").await;
    site.rolled_back(key, "message")
}

fn event_count(site: &Site, reason: &str) -> i64 {
    let events = site.world.list("events", "default");
    events.iter().filter(|event| event["reason"] == reason).map(|event| event["count"].as_i64().unwrap_or(1)).sum()
}

fn kept_logs(site: &Site, key: &Key) -> Option<KeptLogs> {
    KeptLogs::read(&site.world.store.current().get(&KeptLogs::key(key))?.object)
}

#[tokio::test(start_paused = true)]
async fn old_revision_serves_within_twenty_seconds_of_the_second_crash() {
    let strategies =
        [json!({}), json!({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}), json!({"type": "Recreate"})];
    for replicas in [1, 3] {
        for strategy in &strategies {
            let mut site = Site::start().await;
            let key = release(&mut site, replicas, "crashing", |spec| spec["strategy"] = strategy.clone()).await;
            let released = site.world.value(&key).unwrap();
            serves(&mut site, "crashing", replicas).await;
            let has_crashed_twice = |site: &Site| {
                site.containers_of("crashing").iter().any(|container| container.exits == 2)
                    || !site.rolled_back(&key, "status").is_empty()
            };
            let seconds = site.until("a second crash", 100, has_crashed_twice).await;
            assert!(seconds > 50, "rolled back at the first crash: {seconds}");
            // Without a surge, the failed pods that still serve are replaced one at a time.
            let expected = if strategy["rollingUpdate"]["maxSurge"] == 0 { 1 } else { replicas };
            let seconds = site.until("the old pods serve", 20, |site| site.ready_pods("good") >= expected).await;
            println!("{replicas} replicas, {strategy}: {seconds} s");
            serves(&mut site, "good", replicas).await;

            let after = site.world.value(&key).unwrap();
            assert_eq!(after["spec"], released["spec"]);
            assert_eq!(after["metadata"]["generation"], released["metadata"]["generation"]);
            assert_eq!(conditions::field(&after["status"], "Progressing", "reason"), "ProgressDeadlineExceeded");
            assert_eq!(after["status"]["updatedReplicas"].as_i64().unwrap_or(0), 0);
            let message = site.rolled_back(&key, "message");
            let parsed = RolledBack::parse(&message).unwrap();
            assert_eq!((parsed.failed.number, parsed.serving.number), (2, 1));
            assert!(parsed.cause.ends_with("last with exit code 1"), "{message}");
            assert_eq!(event_count(&site, "RolledBack"), 1);
            site.world.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn release_that_hangs_or_never_starts_is_rolled_back() {
    for (image, cause) in [("hanging", "lost readiness for a minute"), ("missing", "deadline (ImagePullBackOff)")] {
        let mut site = Site::start().await;
        let key = release(&mut site, 2, image, |spec| spec["progressDeadlineSeconds"] = json!(90)).await;
        let message = until_rolled_back(&mut site, &key).await;
        assert!(message.contains(cause), "{message}");
        serves(&mut site, "good", 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn annotation_may_come_with_the_bad_template_or_be_on_the_namespace() {
    for is_on_namespace in [false, true] {
        let mut site = Site::start().await;
        let key = deploy(&mut site, 1, |spec| spec["revisionHistoryLimit"] = json!(0)).await;
        // No controller runs between these two writes.
        annotate(&site, &if is_on_namespace { namespace() } else { key.clone() }, "5m");
        site.release(&key, "crashing");
        until_rolled_back(&mut site, &key).await;
        serves(&mut site, "good", 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn release_before_the_first_is_proven_returns_to_it_and_later_ones_to_the_newest_proven() {
    let mut site = Site::start().await;
    annotate(&site, &namespace(), "5m");
    let key = deploy(&mut site, 1, |_| {}).await;
    for (interim, seconds, expected) in [("good", 0, "good"), ("good-2", 60, "good"), ("good-3", 310, "good-3")] {
        site.release(&key, interim);
        serves(&mut site, interim, 1).await;
        site.pass(seconds).await;
        site.release(&key, "crashing");
        until_rolled_back(&mut site, &key).await;
        serves(&mut site, expected, 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_judged_without_the_opt_in() {
    let claim = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    for (level, on_namespace, on_deployment, volumes) in [
        (state::level::ROLLBACKS, None, None, json!([])),
        (state::level::ROLLBACKS, None, Some("five minutes"), json!([])),
        (state::level::ROLLBACKS, Some("5m"), Some("off"), json!([])),
        (state::level::ROLLBACKS, Some("5m"), None, claim),
        (state::level::ROLLBACKS - 1, None, Some("5m"), json!([])),
    ] {
        let mut site = Site::start_with(level, Arc::new(|_, _| std::future::pending().boxed())).await;
        let key = deploy(&mut site, 1, |spec| spec["template"]["spec"]["volumes"] = volumes).await;
        on_deployment.inspect(|value| annotate(&site, &key, value));
        on_namespace.inspect(|value| annotate(&site, &namespace(), value));
        site.release(&key, "crashing");
        site.until("three crashes", 200, |site| site.containers_of("crashing").iter().any(|one| one.exits == 3)).await;
        assert_eq!(site.rolled_back(&key, "status"), "");
        let sets = site.world.list("replicasets.apps", "default");
        assert!(sets.iter().all(|set| set["status"]["conditions"].is_null()), "{sets:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn rollback_survives_elections_and_scaling_and_ends_with_the_template_or_the_annotation() {
    let mut site = Site::start().await;
    let key = release(&mut site, 3, "crashing", |_| {}).await;
    serves(&mut site, "crashing", 3).await;
    site.elect_after(2).await;
    until_rolled_back(&mut site, &key).await;
    site.elect_after(2).await;
    for (replicas, paused) in [(3, false), (5, false), (0, false), (2, false), (0, true), (1, true), (1, false)] {
        site.world.edit(&key, |value| {
            value["spec"]["replicas"] = json!(replicas);
            value["spec"]["paused"] = json!(paused);
        });
        serves(&mut site, "good", replicas).await;
        assert_eq!(site.rolled_back(&key, "status"), "True");
    }
    assert_eq!(event_count(&site, "RolledBack"), 1);

    // As `kubectl rollout undo` does, this restarts no pod.
    let pods = site.world.live_pods();
    site.release(&key, "good");
    site.pass(2).await;
    let status = site.world.value(&key).unwrap()["status"].take();
    assert_eq!(conditions::field(&status, "Progressing", "reason"), "NewReplicaSetAvailable");
    assert_eq!(site.rolled_back(&key, "status"), "");
    assert_eq!(site.world.live_pods(), pods);

    // The failed template gets another chance when it is released again.
    site.release(&key, "crashing");
    serves(&mut site, "crashing", 1).await;
    assert!(until_rolled_back(&mut site, &key).await.starts_with("Revision 4 "));
    serves(&mut site, "good", 1).await;
    annotate(&site, &key, "off");
    serves(&mut site, "crashing", 1).await;
    assert_eq!(site.rolled_back(&key, "status"), "");
}

#[tokio::test(start_paused = true)]
async fn undo_from_one_failed_revision_to_another_keeps_the_proven_pods() {
    let mut site = Site::start().await;
    let key = release(&mut site, 1, "crashing", |_| {}).await;
    until_rolled_back(&mut site, &key).await;
    serves(&mut site, "good", 1).await;
    site.release(&key, "crashing-fix");
    serves(&mut site, "crashing-fix", 1).await;
    until_rolled_back(&mut site, &key).await;
    serves(&mut site, "good", 1).await;

    let pods = site.world.live_pods();
    site.release(&key, "crashing");
    site.pass(10).await;
    assert!(site.rolled_back(&key, "message").starts_with("Revision 4 "));
    assert_eq!(site.world.live_pods(), pods);
}

#[tokio::test(start_paused = true)]
async fn outage_that_hits_both_revisions_causes_no_rollback() {
    let mut site = Site::start().await;
    let key = release(&mut site, 3, "good-2", |spec| spec["minReadySeconds"] = json!(30)).await;
    site.until("a new pod is ready", 60, |site| site.ready_pods("good-2") == 1).await;
    site.is_database_down = true;
    site.pass(700).await;
    assert_eq!(site.rolled_back(&key, "reason"), "ProvenRevisionFails");
    site.is_database_down = false;
    serves(&mut site, "good-2", 3).await;
    assert_eq!(site.rolled_back(&key, "status"), "");
    assert_eq!(event_count(&site, "RolledBack"), 0);
}

#[tokio::test(start_paused = true)]
async fn outage_of_the_databases_node_holds_a_rollback_for_ten_minutes() {
    for (seconds, expected) in [(400, ""), (2000, "True")] {
        let mut site = Site::start().await;
        site.pass(100).await;
        let key = release(&mut site, 3, "good-2", |_| {}).await;
        serves(&mut site, "good-2", 3).await;
        site.cut_power(site::DATABASE_NODE, seconds);
        site.pass(380).await;
        assert_eq!(site.rolled_back(&key, "reason"), "NodeOutage");
        site.pass(1100).await;
        assert_eq!(site.rolled_back(&key, "status"), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn rollback_waits_for_the_config_map_of_the_proven_revision() {
    let mut site = Site::start().await;
    let sources = json!([{"secretRef": {"name": "extra", "optional": true}}, {"configMapRef": {"name": "settings"}}]);
    let key =
        release(&mut site, 1, "crashing", |spec| spec["template"]["spec"]["containers"][0]["envFrom"] = sources).await;
    site.until("the rollback is held", 100, |site| site.rolled_back(&key, "status") == "False").await;
    assert!(site.rolled_back(&key, "message").contains("needs ConfigMap settings"));
    site.world.create(
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings", "namespace": "default"}}),
    );
    until_rolled_back(&mut site, &key).await;
}

#[tokio::test(start_paused = true)]
async fn log_lines_are_kept_out_of_sight_and_removed_with_their_replica_set_or_deployment() {
    for deletes_deployment in [false, true] {
        let mut site = Site::start().await;
        let key = release(&mut site, 5, "crashing", |spec| spec["revisionHistoryLimit"] = json!(0)).await;
        until_rolled_back(&mut site, &key).await;
        serves(&mut site, "good", 5).await;
        let logs = kept_logs(&site, &key).unwrap();
        assert_eq!((logs.revision, logs.pods.len()), (2, 3));
        assert_eq!(logs.pods[0].lines, [format!("/lastLines/default/{}/c?ended=true", logs.pods[0].pod)]);
        for resource in ["deployments.apps", "replicasets.apps", "events"] {
            assert!(!json!(site.world.list(resource, "default")).to_string().contains("lastLines"), "{resource}");
        }

        // No leader sees these changes happen.
        if deletes_deployment {
            site.world.delete(&key, Propagation::Background);
        } else {
            site.release(&key, "good");
        }
        site.elect_after(0).await;
        site.until("the lines are removed", 10, |site| kept_logs(site, &key).is_none()).await;
        let state = site.world.store.current();
        assert!(state.journal().entries().all(|entry| entry.key != KeptLogs::key(&key)));
    }
}

#[tokio::test(start_paused = true)]
async fn log_lines_of_a_second_rollback_replace_those_of_the_first() {
    let mut site = Site::start().await;
    let key = release(&mut site, 3, "crashing", |_| {}).await;
    until_rolled_back(&mut site, &key).await;
    serves(&mut site, "good", 3).await;
    assert_eq!(kept_logs(&site, &key).unwrap().revision, 2);

    site.release(&key, "hanging");
    site.until("the lines of revision 3", 800, |site| kept_logs(site, &key).unwrap().revision == 3).await;
}

#[tokio::test(start_paused = true)]
async fn agents_that_hang_delay_a_rollback_by_two_seconds() {
    let hanging: AskAgent = Arc::new(|_, _| std::future::pending().boxed());
    let mut site = Site::start_with(state::level::ROLLBACKS, hanging).await;
    let key = release(&mut site, 3, "crashing", |_| {}).await;
    site.until("a second crash", 100, |site| site.containers_of("crashing").iter().any(|one| one.exits == 2)).await;
    site.until("the rollback begins", 3, |site| site.rolled_back(&key, "status") == "True").await;
    assert_eq!(kept_logs(&site, &key).unwrap().pods, []);
}
