//! Snapshots, claims made from them, and volumes that follow their pods to other nodes.

use testkit::require;

use super::*;
use crate::containers::fail;

const SETTLED: &str = "{.metadata.labels.volumes\\.barque/node} {.metadata.annotations.volumes\\.barque/moves-to}";

fn node_of(cluster: &Cluster, pod: &str) -> String {
    ok(cluster, &["get", "pod", pod, "-o", "jsonpath={.spec.nodeName}"])
}

/// Waits until the pod runs on another node than this one, and returns that.
fn elsewhere(cluster: &Cluster, before: &str) -> String {
    wait(cluster, &format!("db-0 on another node than {before}"), || {
        let seen = cluster.kubectl(&["get", "pod", "db-0", "-o", "jsonpath={.status.phase} {.spec.nodeName}"])?;
        Ok(seen.strip_prefix("Running ").filter(|node| *node != before).map(str::to_owned))
    })
}

fn ask_for_snapshot(cluster: &Cluster, name: &str) {
    apply(
        cluster,
        &json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": {"name": name},
            "spec": {"source": {"persistentVolumeClaimName": "data-db-0"}}}),
    );
}

/// Takes a snapshot. The test's disk may be one that copies only what is at rest: then it is taken while the pod restarts.
fn snapshot(cluster: &Cluster, name: &str) {
    ask_for_snapshot(cluster, name);
    let state = wait(cluster, "a word about the snapshot", || {
        let path = "jsonpath={.status.readyToUse} {.status.error.message}";
        let seen = cluster.kubectl(&["get", "volumesnapshot", name, "-o", path])?;
        Ok((seen.starts_with("true") || seen.contains("cannot snapshot a volume that is in use")).then_some(seen))
    });
    if !state.starts_with("true") {
        ok(cluster, &["delete", "pod", "db-0", "--timeout=60s"]);
    }
    let ready = "--for=jsonpath={.status.readyToUse}=true";
    if let Err(error) = cluster.kubectl(&["wait", ready, &format!("volumesnapshot/{name}"), "--timeout=60s"]) {
        fail(cluster, &error);
    }
}

/// Starts the pod `reader` on a claim that is made from a snapshot.
fn restore(cluster: &Cluster, snapshot: &str, size: &str) {
    let mut copy = claim("copy", size);
    copy["spec"]["dataSource"] =
        json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": snapshot});
    apply(cluster, &copy);
    let main = json!({"name": "main", "image": IMAGE, "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "command": ["sh", "-c", "cat /data/row; exec sleep 1000000"]});
    apply(
        cluster,
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "reader"}, "spec": {"containers": [main],
            "terminationGracePeriodSeconds": 1,
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "copy"}}]}}),
    );
    until_phase(cluster, "reader", "Running");
}

#[test]
fn copy_has_the_size_of_its_claim_and_a_truncated_source_is_rejected() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    apply(&cluster, &database());
    starts(&cluster, 1);
    let volume = ok(&cluster, &["get", "pvc", "data-db-0", "-o", "jsonpath={.spec.volumeName}"]);
    let image = cluster.dir().join(node_of(&cluster, "db-0")).join(format!("agent/volumes/{volume}.img"));

    // Where a file system cannot grow in use, only its file has grown when the snapshot is taken.
    ok(
        &cluster,
        &["patch", "pvc", "data-db-0", "-p", r#"{"spec": {"resources": {"requests": {"storage": "128Mi"}}}}"#],
    );
    wait(&cluster, "a larger file", || Ok(image.metadata().ok().filter(|found| found.len() == 128 << 20)));
    snapshot(&cluster, "growing");
    restore(&cluster, "growing", "128Mi");
    ok(&cluster, &["exec", "reader", "--", "sh", "-c", "busybox head -c 100000000 /dev/zero > /data/large"]);

    ok(&cluster, &["scale", "statefulset", "db", "--replicas=0"]);
    ok(&cluster, &["wait", "--for=delete", "pod/db-0", "--timeout=60s"]);
    std::fs::File::options().write(true).open(&image).unwrap().set_len(8 << 20).unwrap();
    ask_for_snapshot(&cluster, "cut");
    wait(&cluster, "the refusal of the snapshot", || {
        let told = cluster.kubectl(&["get", "volumesnapshot", "cut", "-o", "jsonpath={.status.error.message}"])?;
        Ok(told.contains("is truncated to 8388608 of").then_some(()))
    });
}

#[test]
fn volume_data_survives_a_move_and_snapshots() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    apply(&cluster, &database());
    until_phase(&cluster, "db-0", "Running");
    starts(&cluster, 1);
    inside(&cluster, "echo one > /data/row; sync");

    snapshot(&cluster, "first");
    until_phase(&cluster, "db-0", "Running");
    inside(&cluster, "echo two > /data/row; sync");

    restore(&cluster, "first", "128Mi");
    wait(&cluster, "the row of the snapshot", || Ok((cluster.kubectl(&["logs", "reader"])? == "one\n").then_some(())));

    // To a node that somebody names.
    let first = node_of(&cluster, "db-0");
    let nodes = ok(&cluster, &["get", "nodes", "-o", "jsonpath={.items[*].metadata.name}"]);
    let other = nodes.split(' ').find(|node| *node != first).expect("several nodes");
    ok(&cluster, &["annotate", "pvc", "data-db-0", &format!("volumes.barque/move-to={other}")]);
    assert_eq!(elsewhere(&cluster, &first), other);
    assert_eq!(inside(&cluster, "cat /data/row"), "two\n");
    let volume = ok(&cluster, &["get", "pvc", "data-db-0", "-o", "jsonpath={.spec.volumeName}"]);
    assert_eq!(ok(&cluster, &["get", "pv", &volume, "-o", &format!("jsonpath={SETTLED}")]).trim(), other);
    told(&cluster, "PersistentVolumeClaim", "data-db-0", &format!("The volume was moved to {other}"));

    // With its pod, from a node that is drained.
    ok(&cluster, &["annotate", "node", other, "volumes.barque/move-on-drain=true"]);
    ok(&cluster, &["drain", other, "--ignore-daemonsets", "--delete-emptydir-data", "--force", "--timeout=60s"]);
    elsewhere(&cluster, other);
    assert_eq!(inside(&cluster, "cat /data/row"), "two\n");

    ok(&cluster, &["delete", "volumesnapshot", "first", "--timeout=60s"]);
    let left = ok(&cluster, &["get", "volumesnapshotcontents", "-o", "name"]);
    assert_eq!(left, "", "the data go with the snapshot");
}
