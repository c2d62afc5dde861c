//! Hooks in real containers: their pipes, their cancellation, and their place around the claims of one pod.

use harness::s3;
use serde_json::json;
use testkit::{require, until};

use super::backups::start;
use super::{claim, database, inside, ok};

const BACK_UP: &str = "backup now pvc/data-db-0";

#[test]
fn failure_in_a_pipe_fails_the_backup_and_cancel_kills_the_hook() {
    require!(harness::engine_answers(), "a Docker engine");
    require!(s3::is_installed(), "SeaweedFS");
    let (cluster, _server) = start(database());
    let annotate = |annotation: &str| drop(ok(&cluster, &["annotate", "--overwrite", "pod", "db-0", annotation]));
    for (phase, line) in [("dump", "pg_dumpall | cat"), ("pre", "cd / && psql | cat"), ("post", "psql 2>&1 | cat")] {
        annotate(&format!("{phase}.backup.barque/command={line}"));
        let error = cluster.administer(BACK_UP).expect_err(line).to_string();
        assert!(error.contains(&format!("{phase}.backup.barque/command of pod db-0 exited with 127")), "{error}");
        annotate(&format!("{phase}.backup.barque/command-"));
    }
    annotate("dump.backup.barque/command=echo rows | cat");
    assert!(!cluster.administer(BACK_UP).expect("a backup").contains("pipefail"));
    assert_eq!(cluster.administer("backup dump pvc/data-db-0").expect("a dump"), "rows\n");
    annotate("dump.backup.barque/command=sh -c 'pg_dumpall | cat'");
    assert!(cluster.administer(BACK_UP).expect("a backup").contains("pipefail"));

    annotate("pre.backup.barque/command=echo locked > /data/lock; sleep 4242 | cat");
    annotate("pre.backup.barque/timeout=1h");
    annotate("post.backup.barque/command=echo free > /data/lock");
    let _backup = cluster.administer_in_background(BACK_UP).expect("a process");
    let is_hook_running = || inside(&cluster, "busybox ps").contains("sleep 4242");
    until("the pre hook", || is_hook_running() && inside(&cluster, "cat /data/lock || true") == "locked\n");
    cluster.administer("backup cancel pvc/data-db-0").expect("a cancellation");
    assert_eq!(inside(&cluster, "cat /data/lock"), "free\n");
    assert!(!is_hook_running());
}

#[test]
fn pre_and_post_hooks_run_once_around_all_claims_of_a_pod() {
    require!(harness::engine_answers(), "a Docker engine");
    require!(s3::is_installed(), "SeaweedFS");
    let mut set = database();
    let template = &mut set["spec"]["template"];
    template["metadata"]["annotations"] = json!({
        "pre.backup.barque/command": "echo pre >> /tmp/hooks; echo locked > /a/lock; echo locked > /b/lock",
        "post.backup.barque/command": "echo post >> /tmp/hooks; echo free > /a/lock; echo free > /b/lock",
    });
    template["spec"]["containers"][0]["command"] = json!(["sh", "-c", "mkdir -p /tmp; exec sleep 1000000"]);
    for name in ["a", "b"] {
        let mounts = set["spec"]["template"]["spec"]["containers"][0]["volumeMounts"].as_array_mut().expect("mounts");
        mounts.push(json!({"name": name, "mountPath": format!("/{name}")}));
        set["spec"]["volumeClaimTemplates"].as_array_mut().expect("claims").push(claim(name, "16Mi"));
    }
    let (cluster, _server) = start(set);
    let administer = |line: &str| cluster.administer(line).unwrap_or_else(|error| panic!("{error}"));
    administer("backup now pvc/a-db-0");
    let count = s3::subject(&administer("backup list -o json"), "a-db-0")["backups"].as_u64().expect("a count");
    assert_eq!(inside(&cluster, "cat /tmp/hooks"), "pre\npost\n".repeat(count as usize));

    // The claim that was not named was read between the hooks too.
    administer("restore pvc/b-db-0");
    until("the restored file", || {
        cluster.kubectl(&["exec", "db-0", "--", "cat", "/b/lock"]).is_ok_and(|text| text == "locked\n")
    });
}
