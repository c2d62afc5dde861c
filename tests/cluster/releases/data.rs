//! The data folders and backups of earlier releases.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use harness::Cluster;
use serde_json::{Value, json};
use testkit::precondition::libfaketime;
use testkit::until;

use super::{
    RELEASE_0_1_0, RELEASE_0_2_0, RELEASE_0_3_0, RELEASE_0_4_0, Release, SHAPE, ask, assert_intact, chain, level, run,
};
use crate::deployed::{BARQUE, Place, Running};

/// Recreated by the cluster itself as time goes by: no promise rests on those that were there.
const PASSING: [&str; 4] = ["leases.coordination.k8s.io", "endpoints", "endpointslices.discovery.k8s.io", "pods"];

/// The revisions and times at which a release journaled four changes: the ConfigMap `settings` was created and changed,
/// and `deleted` was created and deleted.
type Journal = [(u64, &'static str); 4];

const JOURNAL_0_3_0: Journal = [
    (266, "2026-12-29T11:34:21.507Z"),
    (267, "2026-12-29T11:34:21.88Z"),
    (268, "2026-12-29T11:34:22.467Z"),
    (269, "2026-12-29T11:34:23.019Z"),
];
const JOURNAL_0_4_0: Journal = [
    (270, "2027-01-03T02:28:09.947Z"),
    (271, "2027-01-03T02:28:10.131Z"),
    (272, "2027-01-03T02:28:10.272Z"),
    (273, "2027-01-03T02:28:10.476Z"),
];

/// Starts the cluster in the folder that a release has left.
fn open_folder(release: Release) -> Cluster {
    let archive = release.file("tar.xz");
    let unpack = |dir: &Path| {
        // Certificates of agents end some day, so these join again; the mixed clusters open their folders.
        let members = ["--strip-components=1", "--exclude=c/node-*"];
        run(Command::new("tar").arg("-xJf").arg(archive).args(members).arg("-C").arg(dir));
        Ok(())
    };
    Cluster::start_in(Path::new(BARQUE), SHAPE, unpack).expect("it starts")
}

/// Asserts that a cluster has the objects of a release, and that its Secret can be decrypted.
fn assert_has_objects(release: Release, kubeconfig: &Path) {
    let kubectl = |line: &str| until(line, || crate::deployed::kubectl(kubeconfig, line));
    let objects = std::fs::read_to_string(release.file("txt")).expect("a list");
    let mut wanted: BTreeMap<&str, BTreeSet<(&str, &str, &str)>> = BTreeMap::new();
    for line in objects.lines() {
        let [resource, namespace, name, uid] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        if !PASSING.contains(&resource) && !name.starts_with("join-token-") {
            wanted.entry(resource).or_default().insert((namespace, name, uid));
        }
    }
    assert!(wanted.len() > 20);
    for (resource, wanted) in wanted {
        let list: Value = serde_json::from_str(&kubectl(&format!("get {resource} -A -o json"))).expect("JSON");
        let items = list["items"].as_array().expect("items").iter();
        let identity = |object| ["namespace", "name", "uid"].map(|key| metadata(object, key));
        let found: BTreeSet<[&str; 3]> = items.map(identity).collect();
        for one in wanted {
            assert!(found.contains(&<[&str; 3]>::from(one)), "{resource}: {one:?} is not among {found:?}");
        }
    }
    assert_eq!(kubectl("get secret login -n shop -o go-template={{.data.password|base64decode}}"), "pä$$ wörd");
    assert_eq!(level(kubeconfig), release.level, "only `barque upgrade finish` raises the level");
}

fn metadata<'a>(object: &'a Value, key: &str) -> &'a str {
    object["metadata"][key].as_str().unwrap_or("-")
}

/// Opens the folder of a release, and asserts that it has its objects and that its pods run.
fn assert_folder_opens(release: Release) -> Cluster {
    let cluster = open_folder(release);
    assert_has_objects(release, &cluster.kubeconfig());
    cluster.kubectl(&["rollout", "status", "deployment", "--namespace=shop", "--timeout=60s"]).expect("its pods run");
    assert_intact(&cluster, "barque_state_scrubs_total");
    cluster
}

/// A command whose clock starts an hour after the last change of a journal. Without a journal it has the real clock.
fn soon_after(journal: Option<Journal>, program: &str) -> Command {
    let mut command = Command::new(program);
    let Some([.., (_, last_change)]) = journal else { return command };
    let age = base::clock::now().duration_since(last_change.parse().expect("a time"));
    command.env("LD_PRELOAD", libfaketime().expect("libfaketime, which `make test` installs"));
    command.env("FAKETIME", format!("{:+}", 3600 - age.as_secs())).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    command
}

/// Runs a restored master for one write, which sets the time of its log.
fn start_log_soon_after(journal: Option<Journal>, place: &Place) {
    let mut master = Running::start(soon_after(journal, BARQUE).args(place.arguments()), place.log());
    until("the first start", || master.log().contains("master is ready"));
    let mut print = soon_after(journal, BARQUE);
    let printed =
        print.args(["kubeconfig", "--servers", &place.api, "--dir"]).arg(&place.dir).output().expect("it runs");
    assert!(printed.status.success(), "{printed:?}");
    let kubeconfig = place.dir.with_extension("early-kubeconfig");
    std::fs::write(&kubeconfig, printed.stdout).expect("a file");
    run(soon_after(journal, BARQUE).args(["token", "create", "--role", "node", "--kubeconfig"]).arg(&kubeconfig));
    master.stop();
}

/// Verifies and restores the backup of a release, and asserts that it has its objects and its journal.
///
/// The log of a restored cluster starts at the time of its master's clock, and the journal keeps seven days. So the restore
/// and the first start happen soon after the backup was made.
fn assert_backup_is_restored(release: Release, journal: Option<Journal>) {
    let folder = tempfile::tempdir().expect("a folder");
    let place = Place::make(folder.path(), "m", "127.0.0.1", None);
    let [backup, keys] = ["backup", "keys"].map(|extension| release.file(extension));
    run(Command::new(BARQUE).args(["backup", "verify"]).arg(&backup).arg("--keys").arg(&keys));
    // Without a network: a restore probes the addresses in the backup, and other tests may listen there.
    let restore = ["--net", BARQUE, "master", "restore", "--config", place.arguments()[2]];
    run(soon_after(journal, "unshare").args(restore).arg("--backup").arg(&backup).arg("--keys").arg(&keys));
    if journal.is_some() {
        start_log_soon_after(journal, &place);
    }

    let _master = place.start_ready();
    let kubeconfig = folder.path().join("kubeconfig");
    place.kubeconfig(&kubeconfig, &[&place.api]);
    assert_has_objects(release, &kubeconfig);
    if let Some(journal) = journal {
        assert_has_order_and_journal(&kubeconfig, journal);
    }
}

/// Asserts that a cluster has the custom resource and the journal that a release left, and undeletes from that journal.
///
/// Entries expire by the time of the log, which does not jump when a cluster starts again.
fn assert_has_order_and_journal(kubeconfig: &Path, journal: Journal) {
    let kubectl = |line: &str| until(line, || crate::deployed::kubectl(kubeconfig, line));
    let barque = |line: &str| ask(Path::new(BARQUE), kubeconfig, line);
    assert_eq!(kubectl("get orders.shop.example first -n shop -o jsonpath={.spec.n}"), "1");

    let changes =
        |name: &str| until("the history", || barque(&format!("history configmap/{name} -n shop")))["changes"].take();
    let summary = |changes: &Value| -> Value {
        let changes = changes.as_array().expect("changes").iter();
        changes.map(|it| json!([it["revision"], it["time"], it["verb"], it["user"], it["manager"]])).collect()
    };
    let entry =
        |(revision, time): (u64, &str), verb: &str, manager: &str| json!([revision, time, verb, "admin", manager]);
    let settings = changes("settings");
    let expected =
        json!([entry(journal[0], "created", "kubectl-create"), entry(journal[1], "changed", "kubectl-patch")]);
    assert_eq!(summary(&settings), expected);
    let diff = settings[1]["diff"].as_array().expect("a diff").iter().filter_map(Value::as_str);
    let changed: Vec<&str> = diff.filter(|line| line.starts_with(['-', '+'])).collect();
    assert_eq!(changed, [r#"-   a: "1""#, r#"+   a: "2""#]);

    let expected = json!([entry(journal[2], "created", "kubectl-create"), entry(journal[3], "deleted", "kubectl")]);
    assert_eq!(summary(&changes("deleted")), expected);
    let restored = barque("undelete configmap/deleted -n shop").expect("the journal has its content");
    assert_eq!(restored["objects"][0]["result"], "restored", "{restored}");
    assert_eq!(kubectl("get configmap deleted -n shop -o jsonpath={.data.a}"), "kept");
}

#[test]
fn release_0_1_0_folder_opens_with_every_object_and_its_waiting_claim_is_bound() {
    let cluster = assert_folder_opens(RELEASE_0_1_0);
    let bound = ["wait", "--for=jsonpath={.status.phase}=Bound", "pvc/data-db-0", "--namespace=shop", "--timeout=60s"];
    cluster.kubectl(&bound).expect("the claim that has waited since that release is bound");
    chain(&cluster);
}

#[test]
fn release_0_2_0_folder_opens_with_every_object() {
    chain(&assert_folder_opens(RELEASE_0_2_0));
}

#[test]
fn release_0_2_0_backup_is_restored_with_every_object() {
    testkit::require!(testkit::precondition::is_root(), "root");
    assert_backup_is_restored(RELEASE_0_2_0, None);
}

#[test]
fn release_0_3_0_folder_opens_with_every_object_and_its_journal() {
    let cluster = assert_folder_opens(RELEASE_0_3_0);
    assert_has_order_and_journal(&cluster.kubeconfig(), JOURNAL_0_3_0);
    chain(&cluster);
}

#[test]
fn release_0_3_0_backup_is_restored_with_every_object_and_its_journal() {
    testkit::require!(testkit::precondition::is_root(), "root");
    assert_backup_is_restored(RELEASE_0_3_0, Some(JOURNAL_0_3_0));
}

#[test]
fn release_0_4_0_folder_opens_with_every_object_and_its_journal_and_its_masters_agree() {
    let cluster = assert_folder_opens(RELEASE_0_4_0);
    assert_has_order_and_journal(&cluster.kubeconfig(), JOURNAL_0_4_0);
    assert_intact(&cluster, "barque_state_comparisons_total");
    chain(&cluster);
}

#[test]
fn release_0_4_0_backup_is_restored_with_every_object_and_its_journal() {
    testkit::require!(testkit::precondition::is_root(), "root");
    assert_backup_is_restored(RELEASE_0_4_0, Some(JOURNAL_0_4_0));
}
