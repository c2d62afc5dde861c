//! The restore of a whole cluster from its recovery file.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::fixture::run;
use harness::s3;
use serde_json::json;
use testkit::{require, until};

use super::{BARQUE, CLAIM, NEEDS, Shop};
use crate::deployed::{Place, Running, kubectl};

pub fn restore(place: &Place, recovery: &Path, flags: &[&str]) -> Result<String, String> {
    let mut command = Command::new(BARQUE);
    command.args(["master", "restore", "--config", place.arguments()[2], "--recovery-file"]).arg(recovery);
    run(command.args(flags)).map_err(|error| error.to_string())
}

/// Starts a restored master and a new node, and returns them with the rows of the claim, once its pod runs.
pub fn start(place: &Place, kubeconfig: &Path) -> ([Running; 2], String) {
    let master = place.start_ready();
    place.kubeconfig(kubeconfig, &[&place.api]);
    let (node, volumes) = place.start_simulated_node(kubeconfig);
    let get = |what: &str| kubectl(kubeconfig, &format!("-n shop get {what}")).unwrap_or_default();
    until("the pod", || get("pod db-0 -o jsonpath={.status.phase},{.spec.nodeName}") == "Running,new-node");
    let volume = get("pvc data-db-0 -o jsonpath={.spec.volumeName}");
    ([master, node], fs::read_to_string(volumes.join(volume).join("data/rows")).unwrap())
}

pub fn administer(kubeconfig: &Path, line: &str) -> Result<String, harness::Error> {
    run(Command::new(BARQUE).args(line.split(' ')).arg("--kubeconfig").arg(kubeconfig))
}

#[test]
fn recovery_file_restores_everything_elsewhere_and_the_former_cluster_stops_writing() {
    require!(s3::is_installed(), "{NEEDS}");
    let (shop, folder) = (Shop::protected(1, 1), tempfile::tempdir().unwrap());
    let (recovery, kubeconfig) = (shop.server.file("recovery.json"), folder.path().join("kubeconfig"));
    shop.kubectl("create secret generic login --from-literal=word=abc");
    shop.kubectl("create cronjob report --image=any --schedule=@yearly");
    let first = shop.back_up();
    shop.apply(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "unsaved"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}}));
    shop.mount("unsaved");
    shop.write("second");
    shop.kubectl("delete pvc unsaved --wait=false");
    shop.ok("keys replace");
    shop.back_up();

    let [rehearsal, new] = ["rehearsal", "new"].map(|name| Place::make(folder.path(), name, "127.0.0.2", None));
    assert!(restore(&new, &recovery, &[]).unwrap_err().contains("still running"));
    assert!(restore(&new, &recovery, &["--rehearsal"]).unwrap_err().contains("separate network"));
    shop.cluster.signal(shop.cluster.leader().unwrap().pid, nix::sys::signal::Signal::SIGKILL).unwrap();
    assert!(restore(&new, &recovery, &[]).unwrap_err().contains("--state-only"));
    shop.cluster.barque(&["down"]).unwrap();
    let (text, wrong) = (fs::read_to_string(&recovery).unwrap(), folder.path().join("wrong.json"));
    for (content, words) in [
        (text.replace(r#""key": ""#, r#""key": "0"#), "does not have the key"),
        (text.replace("first-s3", "expired"), "check the credentials"),
        (text.replace("prod", "empty"), "has no backup"),
        (text[..text.len() / 2].to_owned(), "incomplete"),
    ] {
        fs::write(&wrong, content).unwrap();
        let refusal = restore(&new, &wrong, &[]).unwrap_err();
        assert!(refusal.contains(words), "{refusal}");
    }

    let stored = shop.server.paths(&[]).unwrap();
    restore(&rehearsal, &recovery, &["--rehearsal", "--at", &first]).unwrap();
    assert_eq!(start(&rehearsal, &kubeconfig).1, "first");
    assert_eq!(shop.server.paths(&[]).unwrap(), stored);

    assert!(restore(&new, &recovery, &["-o", "json"]).unwrap().contains(r#""shop/unsaved":"lost""#));
    let (_running, rows) = start(&new, &kubeconfig);
    assert_eq!(rows, "second");
    let get = |what: &str| kubectl(&kubeconfig, &format!("-n shop get {what}")).unwrap();
    assert_eq!(get("nodes -o name").trim(), "node/new-node");
    let fields = "jsonpath={..data.word},{..spec.suspend},{..status.phase}";
    assert_eq!(get(&format!("secret/login cronjob/report pod/unsaved -o {fields}")), "YWJj,true,Pending");
    administer(&kubeconfig, "backup now pvc/data-db-0 -n shop").unwrap();

    shop.cluster.up().unwrap();
    assert_eq!(until("the finding", || shop.finding("store-taken-over")), "critical");
    shop.refused("backup prune", "took it over");
    shop.refused(&shop.server.enable(), "--take-over");
    shop.ok(&format!("{} --take-over", shop.server.enable()));
    assert!(administer(&kubeconfig, "backup now state").unwrap_err().to_string().contains("took it over"));
}

#[test]
fn restore_of_only_the_state_keeps_the_newer_data_of_surviving_nodes() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    shop.write("unsaved");
    let (master, dir) = (shop.cluster.leader().unwrap().pid, shop.cluster.dir().join("master-1"));
    shop.cluster.signal(master, nix::sys::signal::Signal::SIGKILL).and_then(|()| shop.cluster.ended(master)).unwrap();
    let config = fs::read(dir.join("config.json")).unwrap();
    fs::remove_dir_all(&dir).and(fs::create_dir(&dir)).and(fs::write(dir.join("config.json"), config)).unwrap();
    let mut command = Command::new(BARQUE);
    command.args(["master", "restore", "--state-only", "--config"]).arg(dir.join("config.json"));
    run(command.arg("--recovery-file").arg(shop.server.file("recovery.json"))).unwrap();
    shop.cluster.up().unwrap();
    shop.back_up();
    assert_eq!(shop.read("shop", CLAIM), "unsaved");
    assert_eq!(shop.subject(CLAIM)["backups"], 2);
}

#[test]
fn earlier_state_is_restored_with_the_newest_claims_if_the_last_one_is_damaged() {
    require!(s3::is_installed(), "{NEEDS}");
    let (shop, folder) = (Shop::protected(1, 1), tempfile::tempdir().unwrap());
    let (recovery, place) = (shop.server.file("recovery.json"), Place::make(folder.path(), "new", "127.0.0.2", None));
    shop.apply(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "late"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}}));
    // In this state, one claim has no volume yet, and the other is being restored.
    shop.mount(CLAIM);
    let mut command = shop.cluster.administer_in_background("restore pvc/data-db-0 -n shop").unwrap();
    until("the restore", || shop.subject(CLAIM)["restore"].is_object());
    shop.ok("backup now state");
    shop.server.proxy.set(s3::Behavior::Refuse(&["put ", "state/"], 403));
    shop.ok("restore pvc/data-db-0 -n shop --cancel");
    until("the end of the command", || command.ended().unwrap());
    shop.mount("late");
    shop.write("second");
    for claim in ["late", CLAIM] {
        shop.refused(&format!("backup now pvc/{claim} -n shop"), "check the credentials");
    }
    let at = super::past_second();
    shop.server.proxy.set(s3::Behavior::Pass);
    shop.ok("backup now state");
    let intact = shop.server.paths(&["state/", "/data/"]).unwrap();
    shop.ok("backup now state");
    shop.cluster.barque(&["down"]).unwrap();
    for pack in shop.server.paths(&["state/", "/data/"]).unwrap().iter().filter(|pack| !intact.contains(pack)) {
        shop.server.request("DELETE", pack, &[]).unwrap();
    }

    let refusal = restore(&place, &recovery, &[]).unwrap_err();
    assert!(refusal.contains("is missing") && refusal.contains("pass --at"), "{refusal}");
    let advised = refusal.split_whitespace().last().unwrap();
    restore(&place, &recovery, &["--at", advised, "--dry-run"]).unwrap();
    let plan = restore(&place, &recovery, &["--at", &at, "-o", "json"]).unwrap();
    assert!(plan.contains(r#""shop/late":{"restored""#), "{plan}");
    assert_eq!(start(&place, &folder.path().join("kubeconfig")).1, "second");
}
