//! S3 servers as they are: MinIO, Object Lock, missing conditional writes, incomplete listings, and providers' key files.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::Cluster;
use harness::fixture::run;
use harness::s3::{self, Behavior, S3Server};
use serde_json::json;
use testkit::{require, until};

use super::site::{administer, restore};
use super::{BARQUE, CLAIM, NEEDS, Shop};
use crate::deployed::Place;

const KEEP_ONE: &str = "--keep-last 1 --keep-hourly 0 --keep-daily 0 --keep-weekly 0 --keep-monthly 0 --drill-days 0";

/// Backs up 10 MB of new data, and checks that it was sent once.
#[track_caller]
fn back_up_without_repeating_uploads(shop: &Shop) {
    let file = shop.volume("shop", CLAIM).join("random");
    run(Command::new("sh").args(["-c", "head -c 10000000 /dev/urandom >$0"]).arg(file)).unwrap();
    let before = shop.server.proxy.uploaded_bytes();
    shop.back_up();
    let sent = shop.server.proxy.uploaded_bytes() - before;
    assert!((10_000_000..11_000_000).contains(&sent), "{sent} bytes");
}

fn minio_shop(object_lock: bool) -> Shop {
    let shop = Shop::with_server(S3Server::start_minio(object_lock).unwrap(), 1, 1);
    shop.kubectl("annotate pvc data-db-0 backup.barque/schedule=never");
    shop
}

#[test]
fn minio_bucket_with_object_lock_is_backed_up_pruned_and_restored() {
    require!(s3::has_minio(), "MinIO");
    let shop = minio_shop(true);
    // Unlike AWS, MinIO does not insist on checksums by itself. It verifies those that it gets.
    shop.server.proxy.set(Behavior::RequireChecksums);
    let enabled = shop.ok(&format!("{} {KEEP_ONE}", shop.server.enable()));
    assert!(!enabled.contains("through the masters"), "{enabled}");
    back_up_without_repeating_uploads(&shop);
    shop.write("second");
    shop.back_up();
    shop.ok("backup prune");
    let snapshots = shop.server.paths(&[CLAIM, "/snapshots/"]).unwrap();
    assert_eq!(snapshots.len(), 1);
    assert!(shop.server.request("GET", &snapshots[0], &["-i"]).unwrap().contains("COMPLIANCE"));
    shop.ok("backup drill");
    shop.write("unsaved");
    shop.ok("restore pvc/data-db-0 -n shop");
    assert_eq!(shop.read("shop", CLAIM), "second");
}

#[test]
fn minio_is_used_with_the_key_files_that_providers_hand_out() {
    require!(s3::has_minio(), "MinIO");
    let shop = minio_shop(false);
    let file = |name: &str| shop.server.file(name);
    let enable = |name: &str| shop.server.enable().replace("first.env", name);
    let replace = |name: &str| {
        format!("backup credentials {} --recovery-file {}", file(name).display(), file("recovery.json").display())
    };
    let csv = "\u{feff}Access key ID,Secret access key\r\nfirst,first-s3-secret\r\n";
    fs::write(file("keys.csv"), csv.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    shop.refused(&enable("keys.csv"), "--region");
    let rclone = "[store]\ntype = s3\naccess_key_id = first\nsecret_access_key = first-s3-secret\nregion = test-region";
    fs::write(file("rclone.conf"), rclone).unwrap();
    shop.ok(&enable("rclone.conf"));
    assert!(!shop.ok(&replace("keys.csv")).contains("temporary"));

    let mut curl = Command::new("curl");
    curl.args(["-fsS", "-m", "20", "--aws-sigv4", "aws:amz:test-region:sts", "-u", "first:first-s3-secret"]);
    let role = run(curl.args(["-d", "Action=AssumeRole&Version=2011-06-15", &shop.server.url()])).unwrap();
    let element = |name: &str| role.split(&format!("<{name}>")).nth(1).unwrap().split('<').next().unwrap();
    let mut session = json!({});
    for name in ["AccessKeyId", "SecretAccessKey", "SessionToken"] {
        session["Credentials"][name] = json!(element(name));
    }
    fs::write(file("session.json"), session.to_string()).unwrap();
    assert!(shop.ok(&replace("session.json")).contains("temporary"));
    back_up_without_repeating_uploads(&shop);
    shop.write("unsaved");
    shop.ok("restore pvc/data-db-0 -n shop");
    assert_eq!(shop.read("shop", CLAIM), "first");
}

#[test]
fn server_without_conditional_writes_gets_each_pack_once() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::start(1, 1);
    shop.kubectl("annotate pvc data-db-0 backup.barque/schedule=never");
    shop.server.proxy.set(Behavior::Refuse(&["\nif-none-match:"], 501));
    shop.ok(&shop.server.enable());
    back_up_without_repeating_uploads(&shop);
}

#[test]
fn empty_listing_hides_neither_the_owner_nor_the_backups_of_a_store() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    let enable = shop.server.enable();
    shop.server.proxy.set(Behavior::EmptyListings(&[]));
    let other = Cluster::without_agents(Path::new(BARQUE)).unwrap();
    let refusal = other.administer(&enable.replace("recovery.json", "other.json")).unwrap_err().to_string();
    assert!(refusal.contains("belongs to another cluster"), "{refusal}");
    shop.server.proxy.set(Behavior::EmptyListings(&["owners"]));
    shop.back_up();

    // Without its catalog, the store's backups would be pruned as unknown ones.
    shop.server.proxy.set(Behavior::Pass);
    shop.ok("backup disable");
    shop.ok(&enable.replace("/prod", "/next").replace("recovery.json", "next.json"));
    shop.ok("backup disable");
    shop.server.proxy.set(Behavior::EmptyListings(&["state"]));
    shop.refused(&enable, "lists no intact backup of the state");
    shop.server.proxy.set(Behavior::EmptyListings(&["state%2f http"]));
    shop.ok(&enable);
    assert_eq!(shop.subject(CLAIM)["backups"], 2);

    shop.cluster.barque(&["down"]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let place = Place::make(folder.path(), "new", "127.0.0.2", None);
    restore(&place, &shop.server.file("recovery.json"), &["--dry-run"]).unwrap();
}

#[test]
fn site_restore_finds_an_unlisted_newest_state_and_names_a_lost_one() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    let earlier = shop.server.paths(&["state/", "/snapshots/"]).unwrap();
    let at = super::past_second();
    shop.kubectl("create cronjob report --image=any --schedule=@yearly");
    shop.ok("backup now state");
    shop.cluster.barque(&["down"]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let place = Place::make(folder.path(), "new", "127.0.0.2", None);
    let recovery = shop.server.file("recovery.json");

    shop.server.proxy.set(Behavior::EmptyListings(&["state", "snapshots"]));
    let plan = restore(&place, &recovery, &["--dry-run", "-o", "json"]).unwrap();
    assert!(plan.contains(r#""cronJobs":1"#), "{plan}");

    shop.server.proxy.set(Behavior::Pass);
    for path in shop.server.paths(&["state/", "/snapshots/"]).unwrap() {
        if !earlier.contains(&path) {
            shop.server.request("DELETE", &path, &[]).unwrap();
        }
    }
    let refusal = restore(&place, &recovery, &["--dry-run"]).unwrap_err();
    assert!(refusal.contains("is missing") && refusal.contains("pass --at"), "{refusal}");
    restore(&place, &recovery, &["--dry-run", "--at", &at]).unwrap();
}

#[test]
fn lost_newest_state_does_not_enter_the_catalog() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    let earlier = shop.server.paths(&["state/", "/snapshots/"]).unwrap();
    shop.ok("backup now state");
    shop.ok("backup disable");
    let mut lost = shop.server.paths(&["state/", "/snapshots/"]).unwrap();
    lost.retain(|path| !earlier.contains(path));
    assert!(!lost.is_empty());
    for path in &lost {
        shop.server.request("DELETE", path, &[]).unwrap();
    }

    let recovery = fs::read_to_string(shop.server.file("recovery.json")).unwrap();
    let file = shop.server.file("request.json");
    fs::write(&file, format!(r#"{{"foreignCatalog": [{recovery}, "shop"]}}"#)).unwrap();
    let catalog = until("the catalog", || {
        let answer = shop.kubectl(&format!("create --raw /barque/v1/backup-store -f {}", file.display()));
        answer.contains(CLAIM).then_some(answer)
    });
    for path in &lost {
        assert!(!catalog.contains(path.rsplit('/').next().unwrap()), "{catalog}");
    }
}

#[test]
fn directory_on_the_disk_of_the_only_master_is_no_copy_outside_it() {
    let folder = tempfile::tempdir().unwrap();
    let [store, recovery, kubeconfig] = ["store", "recovery.json", "kubeconfig"].map(|name| folder.path().join(name));
    let place = Place::make(folder.path(), "only", "127.0.0.2", None);
    let _master = place.start_ready();
    place.kubeconfig(&kubeconfig, &[&place.api]);
    fs::create_dir(&store).unwrap();
    let enable = format!("backup enable {} --recovery-file {}", store.display(), recovery.display());
    assert!(administer(&kubeconfig, &enable).unwrap().contains("is on the disk of master only"));
    let status = administer(&kubeconfig, "status -o json").unwrap();
    assert!(status.contains("no-backup-copy"), "{status}");
}
