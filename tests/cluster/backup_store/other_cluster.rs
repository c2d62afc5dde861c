//! `barque restore --from`: a second cluster restores from the store of the first.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::s3::{self, Behavior, S3Server};
use harness::{Cluster, Shape};
use serde_json::Value;
use testkit::{require, until};

use super::{BARQUE, CLAIM, NEEDS, Shop};

/// An empty cluster with a server of its own.
fn staging() -> Shop {
    let cluster = Cluster::start(Path::new(BARQUE), Shape { masters: 1, nodes: 1, runtime: "sim" }).unwrap();
    Shop { cluster, server: S3Server::start().unwrap() }
}

#[test]
fn new_cluster_restores_a_namespace_and_a_claim_from_a_store_that_it_only_reads() {
    require!(s3::is_installed(), "{NEEDS}");
    let production = Shop::protected(1, 1);
    production.kubectl("create secret generic login --from-literal=word=abc");
    production.kubectl("create cronjob report --image=any --schedule=@yearly");
    let first = production.back_up();
    production.write("second");
    production.back_up();
    production.cluster.barque(&["down"]).unwrap();
    let writes = production.server.proxy.writes();
    let recovery = production.server.file("recovery.json");
    let from = format!("--from {}", recovery.display());

    let staging = staging();
    for way in ["barque restore namespace/NAME --from", "barque init --restore"] {
        staging.refused(&production.server.enable(), way);
    }
    staging.refused(&format!("restore namespace/other {from}"), "no backup has the namespace");
    staging.refused(&format!("restore pvc/other -n shop {from}"), "has no backup of claim shop/other");
    assert!(staging.ok(&format!("restore namespace/shop {from} --dry-run")).contains("is only read"));
    staging.ok(&format!("restore namespace/shop {from}"));
    staging.await_pod("shop", "db-0");
    assert_eq!(staging.read("shop", CLAIM), "second");
    let fields = "get secret/login cronjob/report -o jsonpath={..data.word},{..spec.suspend}";
    assert_eq!(staging.kubectl(fields), "YWJj,true");
    for command in ["backup now", "backup disable"] {
        staging.refused(command, "no backup store");
    }

    // A restore that waits for its pod outlasts the first `enable`.
    staging.ok(&format!("restore pvc/{CLAIM} -n shop {from} --at {first} --as old"));
    staging.ok(&format!("{} --drill-days 0", staging.server.enable()));
    staging.mount("old");
    assert_eq!(staging.read("shop", "old"), "first");

    // The cluster's own backups stay its own.
    staging.write("staged");
    staging.back_up();
    staging.ok(&format!("restore pvc/{CLAIM} -n shop {from} --at {first} --again"));
    staging.await_pod("shop", "db-0");
    assert_eq!(staging.read("shop", CLAIM), "first");
    staging.back_up();
    assert!(!staging.server.paths(&[CLAIM, "/snapshots/"]).unwrap().is_empty());
    assert_eq!(production.server.proxy.writes(), writes);

    let key = serde_json::from_slice::<Value>(&fs::read(&recovery).unwrap()).unwrap()["key"].take();
    let found = Command::new("grep").args(["-rlF", key.as_str().unwrap()]).arg(staging.cluster.dir()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "", "files with the other cluster's key");
    production.cluster.up().unwrap();
    production.back_up();
}

#[test]
fn restore_from_another_store_fails_with_the_cause_and_continues_after_a_replacement_of_the_keys() {
    require!(s3::is_installed(), "{NEEDS}");
    let production = Shop::protected(1, 1);
    let staging = staging();
    staging.kubectl("create namespace shop");
    let command = format!("restore pvc/{CLAIM} -n shop --from {}", production.server.file("recovery.json").display());
    production.server.proxy.set(Behavior::Refuse(&["claims"], 403));
    staging.refused(&command, "check the credentials");
    assert_eq!(staging.kubectl("get pvc -o name"), "");

    production.server.proxy.set(Behavior::Pass);
    staging.ok(&command);
    staging.ok("keys replace");
    // This writes a kubeconfig with the new keys.
    staging.cluster.up().unwrap();
    staging.ok("keys replace --finish");
    staging.apply(&super::pod(CLAIM, CLAIM));
    until("the failure", || staging.subject(CLAIM)["failures"].to_string().contains("with --from"));
    // A restore waits for the deletion of a pod that no controller would recreate.
    staging.kubectl(&format!("delete pod {CLAIM}"));
    staging.ok(&command);
    staging.apply(&super::pod(CLAIM, CLAIM));
    staging.await_pod("shop", CLAIM);
    assert_eq!(staging.read("shop", CLAIM), "first");
}
