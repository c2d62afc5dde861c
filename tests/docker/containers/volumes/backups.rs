//! Backups of real pods: hooks, dumps, and volumes in image files.

use std::path::Path;

use harness::s3::{self, S3Server};
use harness::{Cluster, Shape};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testkit::{require, until};

use super::{apply, database, inside, ok, starts, until_phase};

const BACK_UP: &str = "backup now pvc/data-db-0";

/// A cluster with a store and this StatefulSet, whose claim is backed up only on request.
pub(super) fn start(mut set: Value) -> (Cluster, S3Server) {
    harness::ensure_image().expect("the test image");
    let shape = Shape { masters: 1, nodes: 1, runtime: "docker" };
    let cluster = Cluster::start(Path::new(env!("CARGO_BIN_EXE_barque")), shape).expect("a cluster");
    set["spec"]["volumeClaimTemplates"][0]["metadata"]["annotations"] = json!({"backup.barque/schedule": "never"});
    apply(&cluster, &set);
    let server = S3Server::start().expect("a server");
    cluster.administer(&server.enable()).expect("a store");
    until_phase(&cluster, "db-0", "Running");
    (cluster, server)
}

#[test]
fn hooks_surround_the_backup_and_the_post_hook_survives_the_agent() {
    require!(harness::engine_answers(), "a Docker engine");
    require!(s3::is_installed(), "SeaweedFS");
    let (cluster, _server) = start(database());
    let annotate = |annotation: &str| drop(ok(&cluster, &["annotate", "--overwrite", "pod", "db-0", annotation]));
    let refused = |words: &str| {
        let error = cluster.administer(BACK_UP).expect_err(words).to_string();
        assert!(error.contains(words), "{error}");
    };
    let claim = || s3::subject(&cluster.administer("backup list -o json").expect("a list"), "data-db-0");
    annotate(r#"pre.hook.backup.velero.io/command=["sh", "-c", "echo locked > /data/lock"]"#);
    annotate(r#"post.hook.backup.velero.io/command=["sh", "-c", "echo free > /data/lock"]"#);
    annotate("dump.backup.barque/command=echo noise >&2; busybox seq 200000");
    cluster.administer(BACK_UP).expect("a backup");
    assert_eq!(inside(&cluster, "cat /data/lock"), "free\n");
    let dump = cluster.administer("backup dump pvc/data-db-0").expect("a dump");
    assert!(dump.lines().eq((1..=200_000).map(|number| number.to_string())));

    annotate("dump.backup.barque/command=echo half; echo no connection >&2; exit 3");
    refused("exited with 3: no connection");
    annotate("dump.backup.barque/command-");
    annotate("pre.backup.barque/command=echo locked > /data/lock; exec sleep 1000");
    annotate("pre.backup.barque/timeout=2s");
    refused("timed out after 2s");
    assert_eq!(inside(&cluster, "cat /data/lock"), "free\n");

    annotate("pre.backup.barque/timeout=10m");
    let _backup = cluster.administer_in_background(BACK_UP).expect("a process");
    until("the pre hook", || inside(&cluster, "cat /data/lock") == "locked\n");
    let agent = cluster.nodes().expect("nodes")[0].pid;
    cluster.signal(agent, Signal::SIGKILL).and_then(|()| cluster.ended(agent)).expect("a dead agent");
    cluster.administer("backup disable").expect("no more backups");
    cluster.up().expect("a new agent");
    until("the post hook", || {
        cluster.kubectl(&["exec", "db-0", "--", "cat", "/data/lock"]).is_ok_and(|it| it == "free\n")
    });
    assert_eq!(claim()["backups"], 1);

    cluster.administer("restore pvc/data-db-0").expect("a restore");
    starts(&cluster, 2);
    assert_eq!(inside(&cluster, "cat /data/lock"), "locked\n");
}

#[test]
fn idle_file_system_and_block_volume_are_restored() {
    require!(harness::engine_answers(), "a Docker engine");
    require!(s3::is_installed(), "SeaweedFS");
    let (mut set, mut block) = (database(), super::claim("raw", "16Mi"));
    block["spec"]["volumeMode"] = json!("Block");
    set["spec"]["volumeClaimTemplates"].as_array_mut().expect("claims").push(block);
    set["spec"]["template"]["spec"]["containers"][0]["volumeDevices"] =
        json!([{"name": "raw", "devicePath": "/dev/raw"}]);
    let (cluster, _server) = start(set);
    let administer = |line: &str| cluster.administer(line).unwrap_or_else(|error| panic!("{error}"));
    inside(&cluster, "echo saved | busybox dd of=/dev/raw bs=1M seek=9 conv=fsync");
    ok(&cluster, &["scale", "statefulset/db", "--replicas=0"]);
    ok(&cluster, &["wait", "--for=delete", "pod/db-0", "--timeout=60s"]);
    for claim in ["data-db-0", "raw-db-0"] {
        let listed = administer(&format!("backup now pvc/{claim}"));
        assert!(!listed.contains("live files"), "{listed}");
        administer(&format!("backup drill pvc/{claim}"));
    }
    ok(&cluster, &["scale", "statefulset/db", "--replicas=1"]);
    starts(&cluster, 2);
    inside(&cluster, "echo later | busybox dd of=/dev/raw bs=1M seek=9 conv=fsync; echo later >> /data/log");
    administer("restore pvc/raw-db-0 --size 32Mi");
    administer("restore pvc/data-db-0");
    starts(&cluster, 2);
    let read = "busybox dd if=/dev/raw bs=1 skip=9437184 count=6 2>/dev/null; busybox blockdev --getsize64 /dev/raw";
    assert_eq!(inside(&cluster, read), "saved\n33554432\n");
    let scratch = cluster.dir().join("node-1/agent/volumes/scratch");
    until("no scratch directory", || scratch.read_dir().expect("a directory").next().is_none());
}

#[test]
fn database_is_restored_with_every_row_and_a_planted_loss_is_found() {
    require!(harness::engine_answers(), "a Docker engine");
    require!(s3::is_installed(), "SeaweedFS");
    let chaos = harness::program_beside("chaos").unwrap_or_else(|error| panic!("{error}"));
    let outcome = harness::fixture::run(std::process::Command::new(chaos).args(["restore", "--quick"]));
    assert!(outcome.unwrap_or_else(|error| panic!("{error}")).contains("The planted fault was found"));
}

#[test]
fn host_path_claim_with_more_files_than_a_usual_volume_has_inodes_is_drilled_and_restored() {
    require!(harness::engine_answers(), "a Docker engine");
    require!(s3::is_installed(), "SeaweedFS");
    let (cluster, server) = start(database());
    let administer = |line: &str| cluster.administer(line).unwrap_or_else(|error| panic!("{error}"));
    let host = server.file("host");
    std::fs::create_dir(&host).expect("a directory");
    (0..10_000).for_each(|number| std::fs::write(host.join(number.to_string()), "").expect("a file"));
    let mut claim = super::claim("files", "32Mi");
    claim["metadata"]["annotations"] = json!({"backup.barque/schedule": "never"});
    apply(
        &cluster,
        &json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "host"}, "spec": {
            "capacity": {"storage": "32Mi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": host},
            "claimRef": {"namespace": "default", "name": "files"}}}),
    );
    apply(&cluster, &claim);
    let volumes = json!({"spec": {"template": {"spec": {
        "volumes": [{"name": "files", "persistentVolumeClaim": {"claimName": "files"}}],
        "containers": [{"name": "main", "volumeMounts": [{"name": "files", "mountPath": "/files"}]}]}}}});
    ok(&cluster, &["patch", "statefulset", "db", "-p", &volumes.to_string()]);
    let has_files = |count: &str| {
        until(&format!("{count} files"), || {
            let counted = cluster.kubectl(&["exec", "db-0", "--", "sh", "-c", "busybox ls /files | busybox wc -l"]);
            counted.is_ok_and(|counted| counted.trim() == count)
        });
    };
    has_files("10000");
    administer("backup now pvc/files");
    // A drill writes only if a fifth of its disk stays free, and this machine's may be fuller.
    let scratch = cluster.dir().join("node-1/agent/volumes/scratch");
    until("no scratch directory", || scratch.read_dir().expect("a directory").next().is_none());
    mount(Some("scratch"), &scratch, Some("tmpfs"), MsFlags::empty(), Some("size=1g")).expect("a mount");
    let drilled = cluster.administer("backup drill pvc/files");
    until("the drill's clean-up", || scratch.read_dir().expect("a directory").next().is_none());
    umount2(&scratch, MntFlags::MNT_DETACH).expect("an unmount");
    assert!(!drilled.expect("a drill").contains("read only"));
    inside(&cluster, "echo later > /files/later");
    let output = administer("restore pvc/files");
    has_files("10000");
    assert!(output.contains("barque restore pvc/files -n default --volume host"), "{output}");
    administer("restore pvc/files --volume host");
    has_files("10001");
}
