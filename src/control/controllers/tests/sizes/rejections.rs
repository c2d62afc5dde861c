//! Writes that cannot succeed are reported on their objects, and retried with back-off.

use super::*;

#[tokio::test(start_paused = true)]
async fn objects_that_are_too_large_to_create_are_reported_on_their_owners() {
    let world = World::start(&["n1"]).await;
    world.create(global("v1/Namespace", NAMESPACE, json!({})));
    // As if admission had added to the template: beyond the reserve for creations, within that for updates.
    let oversize = |kind: &str, name: &str| {
        let mut owner = workload(kind, name, json!({}));
        owner["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["x".repeat(OBJECT_BYTES_MAX + 40_000)]);
        world.create(owner)
    };
    let owners = [
        (oversize("apps/v1/Deployment", "web"), "ReplicaSetCreateError", Some("Progressing")),
        (oversize("apps/v1/ReplicaSet", "set"), "FailedCreate", Some("ReplicaFailure")),
        (oversize("batch/v1/Job", "job"), "FailedCreate", None),
        (oversize("apps/v1/DaemonSet", "daemon"), "FailedSync", None),
    ];
    // The clock is simulated, and would never advance beside a retry loop without delays.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let events = world.list("events", NAMESPACE);
    for (key, reason, condition) in owners {
        let reports = |event: &&Value| {
            event["involvedObject"]["name"] == *key.name && event["message"].to_string().contains("too large")
        };
        let event = events.iter().find(reports).unwrap_or_else(|| panic!("{key}: {events:?}"));
        assert!(
            event["type"] == "Warning" && event["reason"] == reason && event["count"].as_u64() < Some(20),
            "{event}"
        );
        let status = world.value(&key).unwrap()["status"].take();
        assert!(condition.is_none_or(|kind| conditions::field(&status, kind, "reason") == reason), "{status}");
    }
    world.stop().await;
}
