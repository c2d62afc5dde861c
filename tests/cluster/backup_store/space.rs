//! Restores of a claim that takes more than half of its only node.

use std::fs;

use harness::s3::{self, Behavior};
use objects::quantity::Quantity;
use serde_json::{Value, json};
use testkit::{require, until};

use super::{CLAIM, NEEDS, Shop};

const RESTORE: &str = "restore pvc/data-db-0 -n shop --again";

/// Gives the claim two thirds of its node, and returns the name of its volume.
fn enlarge(shop: &Shop) -> String {
    let node: Value = serde_json::from_str(&shop.kubectl("get node node-1 -o json")).unwrap();
    let capacity = Quantity::from_value(&node["status"]["allocatable"]["volumes.barque/room"]).unwrap().to_bytes();
    shop.ok(&format!("{RESTORE} --size {}Mi", (capacity >> 20) * 2 / 3));
    shop.await_pod("shop", "db-0");
    shop.kubectl("get pvc data-db-0 -o jsonpath={.spec.volumeName}")
}

#[test]
fn volume_is_deleted_for_space_only_with_consent_and_an_intact_backup() {
    require!(s3::is_installed(), "{NEEDS}");
    let (shop, store) = super::damage::shop_with_directory_store();
    let intact = format!("{RESTORE} --at {}", shop.back_up());
    let volume = enlarge(&shop);
    let shell =
        |script: String| harness::fixture::run(std::process::Command::new("sh").args(["-ec", &script])).unwrap();
    shell(format!("head -c 2M /dev/urandom > {}/video", shop.volume("shop", CLAIM).display()));
    let damaged = format!("{RESTORE} --at {}", shop.back_up());
    let pack = format!("$(find {}/claims -size +1000k)", store.display());
    shell(format!("head -c 16 /dev/zero | dd of={pack} bs=1 seek=1000000 conv=notrunc status=none"));
    shop.write("unsaved");

    let pod = || shop.kubectl("get pod db-0 -o jsonpath={.metadata.uid},{.metadata.deletionTimestamp}");
    let before = pod();
    let plan = shop.ok(&format!("{intact} --dry-run"));
    assert!(plan.contains("CANNOT BE KEPT") && !plan.contains("is kept"), "{plan}");
    shop.refused(&intact, "pass --yes");
    shop.refused(&format!("{damaged} --yes --skip-verify"), "lacks video");
    shop.refused(&format!("{damaged} --yes --skip-damaged"), "the last good copy");
    let set_policy = |policy: &str| {
        shop.kubectl(&format!(r#"patch pv {volume} -p {{"spec":{{"persistentVolumeReclaimPolicy":"{policy}"}}}}"#))
    };
    set_policy("Retain");
    shop.refused(&format!("{intact} --yes"), "set its reclaim policy to Delete");
    set_policy("Delete");
    assert_eq!(pod(), before);

    shop.ok(&format!("{intact} --yes"));
    shop.await_pod("shop", "db-0");
    assert_eq!(shop.read("shop", CLAIM), "first");

    // Only the node's capacity was too small, not its disk.
    shop.ok(&format!("restore pvc/data-db-0 -n shop --volume {volume}"));
    shop.await_pod("shop", "db-0");
    assert_eq!(shop.read("shop", CLAIM), "unsaved");
}

#[test]
fn volume_is_not_deleted_without_a_pod_or_for_a_backup_that_another_cluster_could_prune() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    enlarge(&shop);
    let restore = format!("{RESTORE} --yes");
    shop.refused(&format!("{restore} --from {}", shop.server.file("recovery.json").display()), "could prune");
    shop.kubectl("scale statefulset/db --replicas=0");
    until("the end of the pod", || shop.phase("shop", "db-0").is_empty());
    shop.refused(&restore, "scale its workload up");
    let mut unschedulable = super::pod("reader", CLAIM);
    unschedulable["spec"]["nodeSelector"] = json!({"disk": "none"});
    shop.apply(&unschedulable);
    shop.refused(&restore, "no pod on a node");
    shop.ok("backup disable");
    shop.refused(&restore, "could prune");
}

#[test]
fn restore_is_refused_if_the_volume_or_its_node_has_changed_during_the_verification() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    let earlier = shop.kubectl("get pvc data-db-0 -o jsonpath={.spec.volumeName}");
    let present = enlarge(&shop);
    let claim = shop.subject(CLAIM);
    let file = shop.server.file("request.json");
    let refused = |volume: &str, words: &str| {
        let request =
            json!({"target": claim, "source": claim, "snapshot": claim["restored"], "volumeToDelete": volume});
        fs::write(&file, json!({"restore": request}).to_string()).unwrap();
        let answer =
            shop.cluster.kubectl(&["create", "--raw", "/barque/v1/backup-store", "-f", file.to_str().unwrap()]);
        let error = answer.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    };
    refused(&earlier, "no longer has the volume");

    let node = shop.cluster.nodes().unwrap().into_iter().find(|node| node.name == "node-1").unwrap();
    shop.cluster.signal(node.pid, nix::sys::signal::Signal::SIGKILL).unwrap();
    until("the loss of the node", || shop.kubectl("get node node-1").contains("NotReady"));
    refused(&present, "whose node is not Ready");
}

#[test]
fn restore_without_space_keeps_the_volume_on_a_cordoned_node_and_can_be_repeated_after_a_failure() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    enlarge(&shop);
    shop.write("unsaved");
    let await_reason = |words: &str| {
        until(words, || shop.subject(CLAIM)["restore"]["waitsFor"].to_string().contains(words));
    };
    let begin_and_cordon = || {
        // A pod without a controller holds the restore up.
        shop.mount(CLAIM);
        let command = shop.cluster.administer_in_background(&format!("{RESTORE} --yes")).unwrap();
        await_reason("you to delete pod");
        shop.kubectl("cordon node-1");
        shop.kubectl(&format!("delete pod {CLAIM}"));
        await_reason("to be uncordoned");
        command
    };
    let cancel = "restore pvc/data-db-0 -n shop --cancel";
    let _cancelled = begin_and_cordon();
    shop.ok(cancel);
    assert_eq!(shop.read("shop", CLAIM), "unsaved");
    shop.kubectl("uncordon node-1");

    let mut failed = begin_and_cordon();
    shop.server.proxy.set(Behavior::Refuse(&["get ", "claims/", "/data/", "range:"], 403));
    shop.kubectl("uncordon node-1");
    until("the failure of the download", || failed.ended().unwrap());
    assert!(failed.log().contains("Pass --at") && !failed.log().contains("--cancel"), "{}", failed.log());
    shop.refused(cancel, "has no former volume");
    shop.server.proxy.set(Behavior::Pass);
    let mut repeated = shop.cluster.administer_in_background(RESTORE).unwrap();
    assert!(until("the restore", || repeated.ended().unwrap()).success(), "{}", repeated.log());
    shop.await_pod("shop", "db-0");
    assert_eq!(shop.read("shop", CLAIM), "first");
}
