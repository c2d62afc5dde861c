//! The backups of claims that are deleted and come back.

use harness::s3;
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
