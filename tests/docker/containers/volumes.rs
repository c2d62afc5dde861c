//! Claims of real pods: as large as they say, kept by their data, and told in words when they cannot be had.

mod backup_hooks;
mod backups;
mod copies;
mod devices;
mod mishaps;
mod writers;

use harness::{Cluster, IMAGE};
use serde_json::{Value, json};
use testkit::require;

use super::{apply, cluster, ok, until_event, until_phase, wait};

fn claim(name: &str, size: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}})
}

/// A set whose pod adds a line to its volume at each start.
fn database() -> Value {
    let mut template = claim("data", "64Mi");
    template.as_object_mut().expect("an object").retain(|key, _| key == "metadata" || key == "spec");
    let main = json!({"name": "main", "image": IMAGE, "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "command": ["sh", "-c", "echo started >> /data/log; exec sleep 1000000"]});
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"},
        "spec": {"serviceName": "db", "selector": {"matchLabels": {"app": "db"}}, "volumeClaimTemplates": [template],
            "template": {"metadata": {"labels": {"app": "db"}},
                "spec": {"terminationGracePeriodSeconds": 1, "containers": [main]}}}})
}

fn inside(cluster: &Cluster, script: &str) -> String {
    ok(cluster, &["exec", "db-0", "--", "sh", "-c", script])
}

fn starts(cluster: &Cluster, wanted: usize) {
    wait(cluster, &format!("{wanted} starts"), || {
        let log = cluster.kubectl(&["exec", "db-0", "--", "cat", "/data/log"])?;
        Ok((log.lines().count() == wanted).then_some(()))
    });
}

fn told(cluster: &Cluster, kind: &str, name: &str, words: &str) {
    until_event(cluster, &format!("involvedObject.kind={kind},involvedObject.name={name}"), &[words]);
}

#[test]
fn volume_data_survives_pod_deletion_and_the_claim_size_is_enforced() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    apply(&cluster, &database());
    until_phase(&cluster, "db-0", "Running");
    starts(&cluster, 1);
    let bound = ok(&cluster, &["get", "pvc", "data-db-0", "-o", "jsonpath={.status.phase} {.status.capacity.storage}"]);
    assert_eq!(bound, "Bound 64Mi");

    // Full to the last byte, and nobody else notices.
    let full =
        inside(&cluster, "cat /dev/zero 2>&1 > /data/large; rm /data/large; echo row > /data/row; cat /data/row");
    assert!(full.contains("No space left on device") && full.ends_with("row\n"), "{full}");

    ok(&cluster, &["delete", "pod", "db-0", "--timeout=60s"]);
    until_phase(&cluster, "db-0", "Running");
    starts(&cluster, 2);

    // More room, at the latest for the next pod.
    ok(
        &cluster,
        &["patch", "pvc", "data-db-0", "-p", r#"{"spec": {"resources": {"requests": {"storage": "128Mi"}}}}"#],
    );
    wait(&cluster, "the volume's growth", || {
        let path = "jsonpath={.status.capacity.storage} {.status.conditions[*].type}";
        let seen = cluster.kubectl(&["get", "pvc", "data-db-0", "-o", path])?;
        Ok((seen.trim() == "128Mi" || seen == "64Mi FileSystemResizePending").then_some(()))
    });
    ok(&cluster, &["delete", "pod", "db-0", "--timeout=60s"]);
    until_phase(&cluster, "db-0", "Running");
    starts(&cluster, 3);
    let kib = inside(&cluster, "busybox df -k /data | busybox tail -n 1 | busybox awk '{print $2}'");
    assert!(kib.trim().parse::<u64>().is_ok_and(|kib| kib > 100 << 10), "{kib}");

    // A claim that is deleted while its pod runs stays until the pod is gone.
    ok(&cluster, &["delete", "pvc", "data-db-0", "--wait=false"]);
    assert_eq!(inside(&cluster, "cat /data/row"), "row\n");
    let volume = ok(&cluster, &["get", "pvc", "data-db-0", "-o", "jsonpath={.spec.volumeName}"]);
    ok(&cluster, &["delete", "statefulset", "db", "--timeout=60s"]);
    ok(&cluster, &["wait", "--for=delete", "pvc/data-db-0", &format!("pv/{volume}"), "--timeout=60s"]);
}

#[test]
fn database_keeps_committed_rows_under_faults() {
    require!(harness::engine_answers(), "a Docker engine");
    let program = harness::program_beside("chaos").unwrap_or_else(|error| panic!("{error}"));
    let output = std::process::Command::new(program).args(["database", "--runs", "1"]).output().expect("it starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
}

#[test]
fn unprovisionable_claim_reports_the_reason() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    let using = |name: &str| {
        let main = json!({"name": "main", "image": IMAGE, "command": ["sleep", "1000"]});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"containers": [main],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]}})
    };
    let with = |mut claim: Value, class: &str| {
        claim["spec"]["storageClassName"] = json!(class);
        claim
    };
    for (object, words) in [
        (claim("huge", "900Ti"), "requests 900Ti; the node with the most capacity, "),
        (with(claim("unknown", "1Gi"), "gp2"), "\"gp2\" not found; the default is \"local\""),
    ] {
        let name = object["metadata"]["name"].as_str().expect("a name");
        apply(&cluster, &object);
        apply(&cluster, &using(name));
        told(&cluster, "Pod", name, words);
    }
    told(&cluster, "PersistentVolumeClaim", "unknown", "\"gp2\" not found");
    // More than there is, by a class that takes the room only when it is used.
    apply(&cluster, &with(claim("thin", "900Gi"), "local-path"));
    apply(&cluster, &using("thin"));
    until_phase(&cluster, "thin", "Running");
}
