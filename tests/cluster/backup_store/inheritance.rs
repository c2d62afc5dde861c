//! The backups of claims that are deleted and come back.

use harness::s3;
use serde_json::json;
use testkit::{require, until};

use super::{CLAIM, NEEDS, Shop};

#[test]
fn claim_keeps_its_backups_after_undelete_and_after_a_restore_but_a_new_one_gets_none() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    let first = shop.back_up();
    let uid = shop.subject(CLAIM)["uid"].take();
    let plan_of_first = format!("restore pvc/data-db-0 -n shop --at {first} --as old --dry-run");
    // Removes the backups of deleted claims, and of no others.
    let prune = || {
        shop.ok(&format!("{} --keep-last 20 --keep-deleted-days 0", shop.server.enable()));
        shop.ok("backup prune");
        shop.ok(&format!("{} --keep-deleted-days 30", shop.server.enable()));
    };
    let delete = |objects: &str| {
        shop.kubectl(&format!("delete {objects}"));
        until("the deletion", || shop.subject(CLAIM)["deleted"].is_string());
    };

    delete("namespace shop");
    shop.ok("undelete namespace/shop");
    shop.await_pod("shop", "db-0");
    shop.write("second");
    shop.back_up();
    prune();
    let claim = shop.subject(CLAIM);
    assert!(claim["uid"] == uid && claim["backups"] == 3 && claim["due"].is_null(), "{claim}");
    shop.ok(&plan_of_first);

    shop.kubectl("scale statefulset/db --replicas=0");
    delete("pvc/data-db-0");
    shop.ok("restore pvc/data-db-0 -n shop");
    shop.kubectl("scale statefulset/db --replicas=1");
    shop.await_pod("shop", "db-0");
    assert_eq!(shop.read("shop", CLAIM), "second");
    shop.back_up();
    prune();
    let claim = shop.subject(CLAIM);
    assert!(claim["uid"] == uid && claim["backups"] == 4 && claim["due"].is_null(), "{claim}");
    shop.ok(&plan_of_first);
    shop.ok("backup drill pvc/data-db-0 -n shop");

    shop.kubectl("scale statefulset/db --replicas=0");
    delete("pvc/data-db-0");
    shop.kubectl("scale statefulset/db --replicas=1");
    shop.await_pod("shop", "db-0");
    shop.back_up();
    prune();
    shop.refused(&plan_of_first, "no backup as old as --at");
}

#[test]
fn undeleted_claim_keeps_its_backups_unless_its_static_volume_was_replaced() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    let host = tempfile::tempdir().unwrap();
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "files"}, "spec": {
        "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteMany"], "hostPath": {"path": host.path()}}});
    shop.apply(&volume);
    shop.apply(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "files"}, "spec": {
        "storageClassName": "", "accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}}));
    let back_up_and_list = || {
        shop.mount("files");
        shop.ok("backup now pvc/files -n shop");
        shop.ok("backup list pvc/files -n shop")
    };
    back_up_and_list();

    for kinds in ["pod,pvc", "pod,pvc,pv"] {
        shop.kubectl(&format!("delete {kinds} files"));
        shop.ok("undelete pvc/files -n shop");
        let listed = back_up_and_list();
        assert!(!listed.contains("claim deleted"), "{kinds}: {listed}");
    }

    shop.kubectl("delete pod,pvc,pv files");
    shop.apply(&volume);
    shop.ok("undelete pvc/files -n shop");
    let listed = back_up_and_list();
    assert_eq!(listed.matches("claim deleted").count(), 3, "{listed}");
}
