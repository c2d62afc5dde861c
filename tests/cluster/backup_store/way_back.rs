//! What a restore replaces, and what a deleted claim had, comes back.

use std::fs;

use harness::s3;
use testkit::{require, until};

use super::{CLAIM, NEEDS, Shop};

const RESTORE: &str = "restore pvc/data-db-0 -n shop";

/// The arguments of the last command that an output prints.
#[track_caller]
fn printed_command(output: &str) -> String {
    output.lines().rev().find_map(|line| line.strip_prefix("  barque ")).expect(output).to_owned()
}

#[test]
fn printed_command_undoes_a_restore_unless_the_former_data_is_gone() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 2);
    let volume = || shop.kubectl("get pvc data-db-0 -o jsonpath={.spec.volumeName},{.spec.resources.requests.storage}");
    let original = volume();
    shop.write("unsaved");
    let back = printed_command(&shop.ok(&format!("{RESTORE} --size 32Mi")));
    shop.await_pod("shop", "db-0");
    shop.write("after the restore");
    shop.refused(&format!("{RESTORE} --volume pvc-none"), "pvc-none");

    let forth = printed_command(&shop.ok(&back));
    shop.await_pod("shop", "db-0");
    assert_eq!([shop.read("shop", CLAIM), volume()], ["unsaved".to_owned(), original]);
    assert!(shop.ok(&back).contains("already"));
    until("one volume", || shop.kubectl("get pv -o jsonpath={..spec.persistentVolumeReclaimPolicy}") == "Delete");

    let data = shop.volume("shop", CLAIM).display().to_string().replace("/volumes/", "/volumes/deleted/");
    shop.ok(&forth);
    shop.await_pod("shop", "db-0");
    assert_eq!(shop.read("shop", CLAIM), "after the restore");

    // The node has needed the space.
    until("the deletion of the volume", || fs::remove_dir_all(data.trim_end_matches("/data")));
    let pod = || shop.kubectl("get pod db-0 -o jsonpath={.metadata.uid},{.metadata.deletionTimestamp}");
    let before = pod();
    shop.refused(&back, "has not found the data");
    assert_eq!([pod(), shop.read("shop", CLAIM)], [before, "after the restore".to_owned()]);
}

#[test]
fn deleted_claim_returns_with_its_release_and_its_plan_offers_undelete_first() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    shop.kubectl("annotate pvc data-db-0 meta.helm.sh/release-name=db");
    shop.kubectl("label pvc data-db-0 app.kubernetes.io/managed-by=Helm");
    shop.back_up();
    assert!(!shop.ok(&format!("{RESTORE} --dry-run")).contains("undelete"));
    shop.kubectl("delete statefulset/db pvc/data-db-0");
    let metadata = |claim: &str| {
        shop.kubectl(&format!("get pvc {claim} -o jsonpath={{.metadata.labels}}{{.metadata.annotations}}"))
    };

    shop.ok(&format!("{RESTORE} --as copy"));
    assert!(!metadata("copy").to_lowercase().contains("helm"), "{}", metadata("copy"));
    let plan = shop.ok(RESTORE).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(plan.starts_with("Consider `barque undelete pvc/data-db-0 -n shop`"), "{plan}");
    shop.mount(CLAIM);
    let restored = metadata(CLAIM);
    for pair in [r#"release-name":"db""#, r#"managed-by":"Helm""#, r#"schedule":"never""#] {
        assert!(restored.contains(pair), "{restored}");
    }
}
