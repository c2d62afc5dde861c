//! Stores that are full, slow, away, damaged, or without conditional writes.

use std::time::Duration;

use harness::s3::{self, Behavior};
use testkit::require;

use super::{CLAIM, NEEDS, Shop};

#[test]
fn failed_backup_is_reported_and_does_not_replace_the_last_good_one() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    let good = shop.subject(CLAIM)["lastBackup"].take();
    shop.write("second");
    for (behavior, words) in [
        (Behavior::Refuse(&["put ", "/data/"], 507), "it is full"),
        (Behavior::Refuse(&["put ", "/snapshots/"], 403), "check the credentials"),
        (Behavior::Refuse(&[], 503), "check the server"),
    ] {
        shop.server.proxy.set(behavior);
        shop.refused("backup now pvc/data-db-0 -n shop", words);
        assert_eq!(shop.subject(CLAIM)["lastBackup"], good);
        assert_eq!(shop.finding("store-backup-failed").as_deref(), Some("warning"));
    }
    shop.server.proxy.set(Behavior::Delay(&["put ", "claims/"], Duration::from_secs(2)));
    shop.back_up();
    shop.server.proxy.await_request().unwrap();
    shop.server.proxy.set(Behavior::Pass);
    shop.ok("backup prune");
    shop.ok("backup drill pvc/data-db-0 -n shop");
    assert_eq!(shop.finding("store-backup-failed"), None);
}

#[test]
fn damage_is_found_and_the_next_backup_does_not_depend_on_it() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    for (generation, method, command) in
        [("/1/data/", "PUT", "backup drill"), ("/2/data/", "DELETE", "backup now"), ("/3/data/", "PUT", "restore")]
    {
        for pack in shop.server.paths(&[CLAIM, generation]).unwrap() {
            shop.server.request(method, &pack, &["-d", &"x".repeat(2_000)]).unwrap();
        }
        shop.refused(&format!("{command} pvc/data-db-0 -n shop"), "the repository is damaged");
        if command == "restore" {
            shop.ok("restore pvc/data-db-0 -n shop --cancel");
            shop.await_pod("shop", "db-0");
        }
        assert_eq!(shop.finding("store-damaged").as_deref(), Some("info"));
        shop.back_up();
        shop.ok("backup drill pvc/data-db-0 -n shop");
    }
    assert_eq!(shop.ok("backup list pvc/data-db-0 -n shop").matches("may be damaged").count(), 3);
    let keep = "--keep-last 1 --keep-hourly 0 --keep-daily 0 --keep-weekly 0 --keep-monthly 0 --keep-deleted-days 0";
    shop.ok(&format!("{} {keep}", shop.server.enable()));
    shop.ok("backup prune");
    assert_eq!(shop.server.paths(&[CLAIM]).unwrap(), shop.server.paths(&[CLAIM, "/4/"]).unwrap());
    shop.ok("backup drill pvc/data-db-0 -n shop");
    shop.kubectl("delete statefulset/db pvc/data-db-0");
    shop.ok("backup prune");
    assert_eq!(shop.server.paths(&[CLAIM]).unwrap(), [""; 0]);
}

#[test]
fn nodes_write_through_masters_if_the_server_has_no_conditional_writes() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::start(1, 1);
    shop.server.proxy.set(Behavior::Refuse(&["\nif-none-match:"], 501));
    assert!(shop.ok(&shop.server.enable()).contains("through the masters"));
    shop.back_up();
    shop.write("unsaved");
    shop.ok("restore pvc/data-db-0 -n shop");
    assert_eq!(shop.read("shop", CLAIM), "first");
}
