//! Two agents with one node's identity, and changes of a single machine that must not look like that.

use std::fs;
use std::process::Command;

use objects::node_claims::{CLAIMS, REFUSED_CLONE};
use serde_json::{Value, json};

use crate::deployed::{BARQUE, Running, until};
use crate::node_site::NodeSite;

/// The node `n1` with a pod in the directory `original`, and a copy of that in `copy`.
fn cloned_node() -> (NodeSite, Running) {
    let site = NodeSite::start(|_| {});
    let original = site.agent("original", "n1", 81);
    site.run_pod("p", json!({}));
    // A file may disappear while it is copied.
    until("a whole copy", || {
        Command::new("cp").arg("-aT").args([site.path("original"), site.path("copy")]).status().expect("cp").success()
    });
    (site, original)
}

#[track_caller]
fn assert_refused(site: &NodeSite, mut copy: Running) {
    assert_eq!(copy.wait().code(), Some(3), "{}", copy.log());
    let log = copy.log();
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains("at 127.0.0.81") && last.contains("barque leave"), "{log}");
    assert_eq!([site.running_containers("original"), site.running_containers("copy")], [1, 0]);
}

fn claims(site: &NodeSite) -> Value {
    until("claims", || {
        serde_json::from_str::<Value>(site.get("node n1")["metadata"]["annotations"][CLAIMS].as_str()?).ok()
    })
}

#[test]
fn copy_is_refused_and_reported_and_joins_once_it_is_emptied() {
    let (site, mut original) = cloned_node();
    assert_refused(&site, site.agent("copy", "n2", 82));
    assert_refused(&site, site.agent("copy", "n1", 82));
    site.await_node_at(81);
    let status = Command::new(BARQUE).args(["status", "--kubeconfig"]).arg(site.path("kubeconfig")).output().unwrap();
    assert!(String::from_utf8_lossy(&status.stdout).contains("clone of node n1 at 127.0.0.82"), "{status:?}");

    let mut second = site.agent("original", "n1", 83);
    assert_eq!(second.wait().code(), Some(1));
    assert!(second.log().contains("another agent is running"), "{}", second.log());

    original.kill();
    assert_refused(&site, site.agent("copy", "n1", 82));

    fs::remove_dir_all(site.path("copy")).unwrap();
    let _joined = site.agent("copy", "n2", 82);
    site.kubectl("wait --for=condition=Ready node/n2");
}

#[test]
fn original_takes_its_node_back_from_a_copy_that_started_while_it_was_down() {
    let (site, mut original) = cloned_node();
    original.kill();
    let copy = site.agent("copy", "n1", 82);
    site.await_node_at(82);
    let _original = site.agent("original", "n1", 81);
    assert_refused(&site, copy);
    site.await_node_at(81);
    until("the pod on the original", || site.get("pod p")["status"]["hostIP"] == "127.0.0.81");
    assert_eq!(site.get("pod p")["status"]["containerStatuses"][0]["restartCount"], 0);
}

#[test]
fn copy_starts_no_pod_while_the_masters_are_unreachable() {
    let (mut site, _original) = cloned_node();
    site.master.kill();
    // Containers do not survive a boot.
    fs::remove_dir_all(site.path("copy/sim")).unwrap();
    let copy = site.agent("copy", "n1", 82);
    until("the copy waits", || copy.log().contains("waiting for a master before starting pods"));
    assert_eq!(site.running_containers("copy"), 0);
    site.master = site.place.start_ready();
    assert_refused(&site, copy);
}

/// The test plays the other copy of a running VM.
#[test]
fn agent_whose_lease_is_written_by_its_twin_claims_again_and_can_be_refused() {
    let (site, mut agent) = cloned_node();
    let shared = claims(&site)["agents"][0].take();
    site.kubectl("annotate lease n1 -n kube-node-lease written-by=twin");
    let new_id = until("a new claim", || claims(&site)["agents"][1]["id"].as_str().map(str::to_owned));
    assert_eq!(site.running_containers("original"), 1);
    site.kubectl(&format!(
        "annotate node n1 --overwrite {CLAIMS}={}",
        json!({"agents": [shared], "refused": [new_id]})
    ));
    assert_eq!(agent.wait().code(), Some(3));
    assert_eq!(site.running_containers("original"), 0);
}

#[test]
fn crash_new_address_old_snapshot_and_moved_disk_raise_no_alarm() {
    let (site, mut agent) = cloned_node();
    let mut restart = |change: &dyn Fn(), dir: &str, name: &str, host: u8| {
        agent.kill();
        change();
        agent = site.agent(dir, name, host);
        until("the registration", || agent.log().contains("the node is registered"));
        site.await_node_at(host);
        assert_eq!(site.running_containers(dir), 1);
        assert!(site.get("node n1")["metadata"]["annotations"][REFUSED_CLONE].is_null());
    };
    restart(&|| {}, "original", "n1", 81);
    restart(&|| {}, "original", "ignored", 82);
    let restore = || {
        fs::remove_dir_all(site.path("original")).unwrap();
        fs::rename(site.path("copy"), site.path("original")).unwrap();
    };
    restart(&restore, "original", "ignored", 81);
    restart(&|| fs::rename(site.path("original"), site.path("moved")).unwrap(), "moved", "ignored", 83);
}
