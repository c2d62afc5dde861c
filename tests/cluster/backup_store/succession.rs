//! Two copies of one cluster: a rehearsal beside its original, and an old site beside its successor.

use std::fs;
use std::path::Path;

use harness::s3::{self, Behavior};
use serde_json::json;
use testkit::{require, until};

use super::site::{administer, restore, start};
use super::{NEEDS, Shop};
use crate::deployed::{Place, kubectl};

/// A backed-up shop with a floating address, which no simulated node can hold.
fn shop_with_address() -> Shop {
    let shop = Shop::protected(1, 1);
    // A pool hands out addresses only while a node is in its network.
    shop.apply(&json!({"apiVersion": "v1", "kind": "Node",
        "metadata": {"name": "away", "annotations": {"network.barque/networks": "192.0.2.11/24"}}}));
    shop.apply(&json!({"apiVersion": "network.barque/v1", "kind": "AddressPool", "metadata": {"name": "lan"},
        "spec": {"addresses": ["192.0.2.50"]}}));
    shop.kubectl("create service loadbalancer web --tcp=80");
    await_address(&shop.cluster.kubeconfig(), "NoEligibleNode");
    shop.kubectl("delete node away");
    shop
}

#[track_caller]
fn await_address(kubeconfig: &Path, reason: &str) {
    until(&format!("an address with the reason {reason}"), || {
        kubectl(kubeconfig, "get floatingaddress 192.0.2.50 -o jsonpath={.status.reason}").is_ok_and(|it| it == reason)
    });
}

#[test]
fn old_site_withdraws_when_it_learns_of_its_successor_until_one_command_resumes_it() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = shop_with_address();
    shop.kubectl("label node node-1 disk=ssd");
    shop.kubectl("taint node node-1 team=shop:PreferNoSchedule");
    shop.back_up();
    assert!(shop.ok("site resume").contains("has not withdrawn"));
    shop.cluster.barque(&["down"]).unwrap();

    let folder = tempfile::tempdir().unwrap();
    let kubeconfig = folder.path().join("kubeconfig");
    let new = Place::make(folder.path(), "new", "127.0.0.2", None);
    let printed = restore(&new, &shop.server.file("recovery.json"), &[]).unwrap();
    for command in
        ["label node node-1 --overwrite disk=ssd\n", "taint node node-1 --overwrite team=shop:PreferNoSchedule\n"]
    {
        assert!(printed.contains(command), "{printed}");
    }
    let _running = start(&new, &kubeconfig);
    administer(&kubeconfig, "backup now state").unwrap();

    // The old site comes back before the store does, and no backup is due that would tell it.
    shop.server.proxy.set(Behavior::Refuse(&["owners"], 503));
    shop.cluster.up().unwrap();
    shop.server.proxy.await_request().unwrap();
    shop.server.proxy.set(Behavior::EmptyListings(&["owners"]));
    await_address(&shop.cluster.kubeconfig(), "Withdrawn");
    assert_eq!(shop.finding("site-withdrawn").as_deref(), Some("critical"));
    until("what still runs", || shop.cluster.status().unwrap().to_string().contains("Pods still run in shop"));
    shop.kubectl("create cronjob report --image=any --schedule=@yearly");
    let overdue = json!({"status": {"lastScheduleTime": "2020-01-01T00:00:00Z"}});
    shop.kubectl(&format!("patch cronjob report --subresource=status --type=merge -p {overdue}"));
    shop.cluster.settle().unwrap();
    assert_eq!(shop.kubectl("get jobs -o name"), "");

    shop.server.proxy.set(Behavior::Refuse(&[], 503));
    assert!(shop.ok("site resume").contains("--take-over"));
    await_address(&shop.cluster.kubeconfig(), "NoEligibleNode");
    assert_eq!(shop.finding("site-withdrawn"), None);
    until("the CronJob's Job", || shop.kubectl("get jobs -o name").contains("report"));

    // When the store is taken back, it is the other site's turn.
    shop.server.proxy.set(Behavior::Pass);
    shop.ok(&format!("{} --take-over", shop.server.enable()));
    administer(&kubeconfig, "backup now state").unwrap_err();
    await_address(&kubeconfig, "Withdrawn");
    await_address(&shop.cluster.kubeconfig(), "NoEligibleNode");
}

#[test]
fn rehearsal_takes_no_address_repeats_no_job_and_writes_to_no_store_or_shared_volume() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = shop_with_address();
    shop.kubectl("create job migrate --image=any");
    shop.apply(&json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "nas"}, "spec": {
        "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteMany"], "nfs": {"server": "127.0.0.1", "path": "/"}}}));
    shop.apply(&json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "san"},
        "provisioner": "san.example.com"}));
    shop.apply(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "late"}, "spec": {
        "storageClassName": "san", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}));
    shop.back_up();
    shop.cluster.barque(&["down"]).unwrap();

    let writes = shop.server.proxy.writes();
    let folder = tempfile::tempdir().unwrap();
    let [kubeconfig, recovery] = ["kubeconfig", "recovery.json"].map(|name| folder.path().join(name));
    fs::copy(shop.server.file("recovery.json"), &recovery).unwrap();
    let place = Place::make(folder.path(), "rehearsal", "127.0.0.2", None);
    assert!(restore(&place, &recovery, &["--rehearsal", "-o", "json"]).unwrap().contains(r#""shop/late":"lost""#));
    let (_running, rows) = start(&place, &kubeconfig);
    assert_eq!(rows, "first");
    await_address(&kubeconfig, "Withdrawn");
    let fields = "-n shop get job/migrate pv/nas -o jsonpath={..spec.suspend},{..nfs.readOnly}";
    assert_eq!(kubectl(&kubeconfig, fields).unwrap(), "true,true");
    assert!(administer(&kubeconfig, &shop.server.enable()).unwrap_err().to_string().contains("--take-over"));
    let second = shop.server.file("second.env");
    administer(&kubeconfig, &format!("backup credentials {} --recovery-file {}", second.display(), recovery.display()))
        .unwrap();
    assert_eq!(shop.server.proxy.writes(), writes);

    shop.cluster.up().unwrap();
    shop.back_up();
    assert_eq!(shop.finding("site-withdrawn"), None);
    administer(&kubeconfig, "site resume").unwrap();
    await_address(&kubeconfig, "NoEligibleNode");
}
