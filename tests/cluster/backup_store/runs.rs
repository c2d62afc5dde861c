//! Runs: hooks that hang, cancellation, the claims of one pod, and what the commands report.

use harness::s3::{self, Behavior};
use serde_json::{Value, json};
use testkit::{require, until};

use super::{CLAIM, NEEDS, Shop, past_second};

/// Creates a pod with these annotations and new claims, and waits until it runs.
fn start_pod(shop: &Shop, namespace: &str, name: &str, annotations: &Value, claims: &[&str]) {
    let file = shop.server.file("pod.json");
    let mut items = Vec::new();
    let mut volumes = Vec::new();
    for claim in claims {
        items.push(json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": claim},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}}));
        volumes.push(json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
    }
    items.push(json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "annotations": annotations},
        "spec": {"containers": [{"name": "main", "image": "any"}], "volumes": volumes}}));
    std::fs::write(&file, json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()).unwrap();
    until("the pod's creation", || shop.cluster.kubectl(&["apply", "-n", namespace, "-f", file.to_str().unwrap()]));
    shop.await_pod(namespace, name);
}

#[test]
fn hung_hooks_hold_up_no_other_namespace_and_are_cancelled() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    let mut commands = Vec::new();
    for phase in ["dump", "pre", "post"] {
        let hook = json!({format!("{phase}.backup.barque/command"): "sleep 3000",
            format!("{phase}.backup.barque/timeout"): "1h"});
        shop.kubectl(&format!("create namespace {phase}"));
        start_pod(&shop, phase, "first", &hook, &[phase]);
        commands.push(shop.cluster.administer_in_background(&format!("backup now pvc/{phase} -n {phase}")).unwrap());
        start_pod(&shop, phase, "second", &hook, &[&format!("{phase}-2")]);
        until("the hook to hang", || shop.subject(phase)["run"]["progress"]["awaitsHook"] == true);
    }
    let _queued = shop.cluster.administer_in_background("backup now pvc/dump-2 -n dump").unwrap();
    until("the request", || shop.subject("dump-2")["requested"] == json!(["backup"]));
    assert!(shop.ok("backup list -n pre").contains("backup waits for a hook"));
    let status = shop.ok("status").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(status.contains("The first backup of") && !status.contains("backup enable"), "{status}");

    shop.back_up();
    shop.ok("backup drill pvc/data-db-0 -n shop");
    shop.ok("restore pvc/data-db-0 -n shop");
    assert!(shop.subject("dump-2")["run"].is_null(), "a namespace has one turn at a time");

    assert_eq!(shop.ok("backup cancel pvc/dump-2 -n dump"), "The backup of dump/dump-2 is cancelled.\n");
    for (phase, command) in ["dump", "pre"].into_iter().zip(&mut commands) {
        shop.ok(&format!("backup cancel pvc/{phase} -n {phase}"));
        assert!(!until("the command's end", || command.ended().unwrap()).success());
        assert!(command.log().contains("it was cancelled"), "{}", command.log());
        let claim = shop.subject(phase);
        assert!(claim["run"].is_null() && claim["backups"] == 0 && claim["failures"] == json!({}), "{claim}");
        shop.refused(&format!("backup cancel pvc/{phase} -n {phase}"), "is running or requested");
    }
    shop.refused("backup cancel pvc/missing -n shop", "not found");
    shop.kubectl("annotate pod first -n pre pre.backup.barque/command-");
    shop.ok("backup now pvc/pre -n pre");
}

#[test]
fn claims_of_a_pod_are_backed_up_together_and_dated_after_their_files_were_read() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    start_pod(&shop, "shop", "app", &json!({}), &["tables", "log", "cache"]);
    shop.kubectl("annotate pvc cache backup.barque/schedule=never");
    shop.server.proxy.set(Behavior::Hold(&["put ", "claims/"]));
    let mut command = shop.cluster.administer_in_background("backup now pvc/tables -n shop").unwrap();
    shop.server.proxy.await_request().unwrap();
    let during = past_second();
    shop.server.proxy.set(Behavior::Pass);
    assert!(until("the backup", || command.ended().unwrap()).success(), "{}", command.log());

    let [tables, log, cache] = ["tables", "log", "cache"].map(|claim| shop.subject(claim));
    assert!(tables["lastBackup"]["time"].is_string() && tables["due"].is_string(), "{tables}");
    assert_eq!([&log["lastBackup"]["time"], &log["due"]], [&tables["lastBackup"]["time"], &tables["due"]]);
    assert_eq!(cache["backups"], 0);
    shop.refused(&format!("restore pvc/tables -n shop --at {during} --dry-run"), "no backup as old as --at");
}

#[test]
fn commands_fail_for_what_does_not_exist_and_name_what_they_leave_out() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    for command in ["now", "drill", "prune", "list"] {
        shop.refused(&format!("backup {command} -n shpo"), "namespace shpo not found");
        shop.refused(&format!("backup {command} pvc/missing -n shop"), "check its name and -n");
    }
    shop.refused("backup dump pvc/missing -n shop", "check its name and -n");
    shop.apply(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "unused"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}}));
    let results: Value = serde_json::from_str(&shop.ok("backup now -n shop -o json")).unwrap();
    let skipped = json!({"shop/data-db-0": "its schedule is `never`", "shop/unused": "it has no volume yet"});
    assert_eq!(results["skipped"], skipped);
    assert!(shop.ok("backup drill -n shop").contains("Skipped shop/data-db-0: its schedule is `never`."));
    shop.refused("backup now pvc/unused -n shop", "it has no volume yet");
    let listed = shop.ok("backup list");
    assert!(listed.starts_with("Backups go to") && !listed.contains("has no backups yet"), "{listed}");

    // The backups of a deleted namespace can still be named.
    shop.kubectl("delete namespace shop");
    assert!(shop.ok("backup list -n shop").contains(CLAIM));
    shop.ok("backup prune -n shop");
    shop.ok("backup prune pvc/data-db-0 -n shop");
    shop.refused("backup now -n shop", "namespace shop not found");
}
