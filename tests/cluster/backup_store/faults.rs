//! Stores that are full, slow, away, damaged, or without conditional writes.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use harness::s3::{self, Behavior};
use nix::mount::{MntFlags, MsFlags};
use testkit::{require, until};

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
    shop.server.proxy.set(Behavior::Refuse(&["claims/"], 403));
    for task in ["drill", "prune"] {
        shop.refused(&format!("backup {task} pvc/data-db-0 -n shop"), "check the credentials");
        assert_eq!(shop.finding(&format!("store-{task}-failed")).as_deref(), Some("warning"));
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
        assert_eq!(shop.phase("shop", "db-0"), "Running");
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

#[test]
fn full_disk_of_the_store_or_of_the_node_is_named() {
    require!(s3::is_installed(), "{NEEDS}");
    require!(testkit::precondition::is_root(), "root");
    let shop = Shop::start(1, 1);
    shop.kubectl("annotate pvc data-db-0 backup.barque/schedule=never");
    let store = SmallDisk::mount(shop.server.file("store"));
    shop.ok(&format!("backup enable {} --recovery-file {}", store.0.display(), shop.server.file("key").display()));
    shop.back_up();
    assert!(fs::write(store.0.join("other"), vec![1; 9 << 20]).is_err());
    shop.write("unsaved");
    shop.refused("backup now pvc/data-db-0 -n shop", "No space left");

    shop.ok("restore pvc/data-db-0 -n shop --as copy");
    let scratch = SmallDisk::mount(shop.cluster.dir().join("node-1/agent/volumes/scratch"));
    shop.apply(&super::pod("copy", "copy"));
    until("the failure", || shop.subject("copy")["failures"].to_string().contains("free up disk space"));
    drop(scratch);
    shop.await_pod("shop", "copy");
    assert_eq!(shop.read("shop", "copy"), "first");
}

/// A file system of 8 MiB.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: PathBuf) -> Self {
        fs::create_dir_all(&path).unwrap();
        nix::mount::mount(Some("small"), &path, Some("tmpfs"), MsFlags::empty(), Some("size=8m")).unwrap();
        Self(path)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = nix::mount::umount2(&self.0, MntFlags::MNT_DETACH);
    }
}
