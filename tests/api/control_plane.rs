//! The differential suites of the control plane on Barque, compared with the recorded answers of Kubernetes.
//! The scheduler's suite needs no cluster, and runs in that crate.

use std::path::Path;
use std::process::Command;

use harness::Cluster;
use testkit::precondition::is_root;
use testkit::require;

fn assert_agreement(suite: &str) {
    let cluster = Cluster::without_agents(Path::new(env!("CARGO_BIN_EXE_barque"))).expect("a cluster");
    let status = Command::new("python3")
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/control_plane"))
        .args(["-B", "-m", suite, "barque", "--kubectl"])
        .arg(harness::kubectl_binary())
        .env("KUBECONFIG", cluster.kubeconfig())
        .status()
        .expect("python3 starts");
    assert!(status.success(), "Barque differs from Kubernetes; its logs: {:?}", cluster.keep_logs());
}

#[test]
fn writes_match_the_recorded_answers_of_kubernetes() {
    assert_agreement("writes");
}

#[test]
fn fields_are_validated_and_stored_as_in_kubernetes() {
    assert_agreement("fields");
}

#[test]
fn controllers_settle_in_the_recorded_states_of_kubernetes() {
    require!(is_root(), "root");
    // The suite serves metrics at this address, because masters refuse endpoints in the loopback range.
    harness::network::place::enter_new().expect("a network namespace");
    harness::fixture::run(Command::new("ip").args(["address", "add", "192.0.2.10/32", "dev", "lo"]))
        .expect("an address");
    assert_agreement("controllers");
}
