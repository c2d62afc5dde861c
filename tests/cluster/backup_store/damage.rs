//! Restores from a damaged repository.

use std::fs;
use std::path::PathBuf;

use harness::s3;
use testkit::require;

use super::{CLAIM, NEEDS, Shop};

const RESTORE: &str = "restore pvc/data-db-0 -n shop";

/// A shop without scheduled backups, and the directory of its store, whose files a test can damage.
pub(super) fn shop_with_directory_store() -> (Shop, PathBuf) {
    let shop = Shop::start(1, 1);
    let store = shop.server.file("store");
    fs::create_dir(&store).unwrap();
    shop.kubectl("annotate pvc data-db-0 backup.barque/schedule=never");
    shop.ok(&format!("backup enable {} --recovery-file {}", store.display(), shop.server.file("key").display()));
    (shop, store)
}

#[test]
fn damaged_file_is_named_and_the_others_are_restored_on_request() {
    require!(s3::is_installed(), "{NEEDS}");
    let (shop, store) = shop_with_directory_store();
    let shell =
        |script: String| harness::fixture::run(std::process::Command::new("sh").args(["-ec", &script])).unwrap();
    shell(format!("head -c 2M /dev/urandom > {}/video", shop.volume("shop", CLAIM).display()));
    shop.back_up();
    shop.write("second");
    shop.back_up();
    let pack = format!("$(find {}/claims -size +1000k)", store.display());
    shell(format!("head -c 16 /dev/zero | dd of={pack} bs=1 seek=1000000 conv=notrunc status=none"));
    shop.write("unsaved");

    let pod = || shop.kubectl("get pod db-0 -o jsonpath={.metadata.uid},{.metadata.deletionTimestamp}");
    let before = pod();
    let time = shop.subject(CLAIM)["lastBackup"]["time"].as_str().unwrap()[.."2026-12-01T12:00:00".len()].to_owned();
    let advice = &format!("lacks video. `barque restore --skip-damaged --at {time}Z`");
    // No drill has found the damage yet.
    shop.refused(RESTORE, advice);
    assert_eq!(pod(), before);
    shop.refused("backup drill pvc/data-db-0 -n shop", advice);

    // A backup of the present files must not be taken for the damaged one.
    shop.back_up();
    shop.refused(&format!("{RESTORE} --skip-damaged"), &format!("pass --at {time}Z for the damaged backup"));
    let output = shop.ok(&format!("{RESTORE} --skip-damaged --at {time}Z"));
    assert!(output.contains("damaged in the store:\n  video\n"), "{output}");
    shop.await_pod("shop", "db-0");
    assert_eq!(shop.read("shop", CLAIM), "second");
    assert!(!shop.volume("shop", CLAIM).join("video").exists());
    assert_eq!(shop.subject(CLAIM)["skipped"]["names"][0], "video");
}
