//! Agents under a clock that `libfaketime` makes jump.

use std::fs;
use std::process::Command;

use chaos::clock::Clock;
use identity::Credential;
use serde_json::json;
use testkit::precondition::libfaketime;
use testkit::require;

use crate::deployed::{BARQUE, Running, until};
use crate::node_site::NodeSite;

const DAY: i64 = 24 * 3600;

fn agent(site: &NodeSite, clock: &Clock) -> Running {
    let mut command = Command::new(BARQUE);
    clock.attach(&mut command);
    site.agent_with(command, "node", "n1", 84)
}

#[test]
fn clock_ahead_ends_no_pod_and_purges_no_deleted_volume() {
    require!(libfaketime().is_some(), "libfaketime");
    let site = NodeSite::start(|_| {});
    let clock = Clock::new(site.path("clock")).unwrap();
    let mut node = agent(&site, &clock);
    site.run_pod("long", json!({"activeDeadlineSeconds": 3600}));
    let deleted = site.path("node/agent/volumes/deleted/pvc-1");
    fs::create_dir_all(&deleted).unwrap();
    // The end of another pod shows that the agent has worked under the wrong clock, and that deadlines still pass.
    let check = |name: &str| {
        site.kubectl(&format!("run {name} --image=sim --overrides={}", json!({"spec": {"activeDeadlineSeconds": 2}})));
        until("a deadline", || site.get(&format!("pod {name}"))["status"]["reason"] == "DeadlineExceeded");
        site.kubectl(&format!("label pod long {name}=ended"));
        site.kubectl(&format!("delete pod {name}"));
        assert_eq!(site.get("pod long")["status"]["phase"], "Running");
        assert!(deleted.exists());
    };
    clock.set(2000 * DAY, 1.0).unwrap();
    check("after-jump");

    // A new agent needs a time at which the master's certificate is valid.
    node.stop();
    clock.set(30 * DAY, 1.0).unwrap();
    node = agent(&site, &clock);
    check("after-restart");
    // libfaketime removes its shared memory only at a normal exit.
    node.stop();
}

#[test]
fn certificate_from_a_wrong_time_does_not_lock_the_node_out() {
    require!(libfaketime().is_some(), "libfaketime");
    let folder = tempfile::tempdir().unwrap();
    let clock = Clock::new(folder.path().join("clock")).unwrap();
    let mut site = NodeSite::start(|master| clock.attach(master));
    let mut node = agent(&site, &clock);
    site.await_node_at(84);
    node.stop();
    // With a token the node could join again.
    fs::remove_file(site.path("token")).unwrap();

    clock.set(300 * DAY, 1.0).unwrap();
    node = agent(&site, &clock);
    until("a certificate from the future", || {
        let credential = Credential::load(&site.path("node/client.json")).unwrap().unwrap();
        credential.check_dates(base::clock::now()).is_err()
    });
    node.stop();
    site.master.stop();

    site.master = site.place.start_ready();
    let _node = site.agent("node", "n1", 84);
    site.run_pod("p", json!({}));
}
