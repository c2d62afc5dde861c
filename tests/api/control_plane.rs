//! The differential suites of the control plane on Barque, compared with the recorded answers of Kubernetes.
//! The scheduler's suite needs no cluster, and runs in that crate.

use std::path::Path;
use std::process::Command;

use harness::fixture::{self, Admin, Founding, MasterConfig, Process};
use harness::{Cluster, Timers};
use testkit::precondition::is_root;
use testkit::{PATIENCE, require};

const BARQUE: &str = env!("CARGO_BIN_EXE_barque");

fn agrees(suite: &str, kubeconfig: &Path) -> bool {
    let status = Command::new("python3")
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/control_plane"))
        .args(["-B", "-m", suite, "barque", "--kubectl"])
        .arg(harness::kubectl_binary())
        .env("KUBECONFIG", kubeconfig)
        .status()
        .expect("python3 starts");
    status.success()
}

fn assert_agreement(suite: &str) {
    let cluster = Cluster::without_agents(Path::new(BARQUE)).expect("a cluster");
    let kubeconfig = cluster.kubeconfig();
    assert!(agrees(suite, &kubeconfig), "Barque differs from Kubernetes; its logs: {:?}", cluster.keep_logs());
}

/// Starts a master with the address ranges of the suite `fields`, which a local cluster may not get. Its kubeconfig is in `dir`.
fn start_master(dir: &Path) -> Process {
    let [api, peers] = base::ports::for_process().expect("free ports").map(|port| format!("127.0.0.1:{port}"));
    let config = MasterConfig {
        name: "master-1".into(),
        dir: dir.join("master-1"),
        api: api.clone(),
        peers,
        timers: Timers { node_grace: 24 * 60 * 60 * 1000, ..Timers::CALM },
        join: None,
    };
    let file = dir.join("master-1.yaml");
    let log = dir.join("master-1.log");
    let mut content = config.minimal();
    content["podRange"] = "10.128.0.0/16".into();
    content["serviceRange"] = "10.96.0.0/16".into();
    fixture::write_config(&file, &content).expect("a configuration");
    let master = Process::start(Command::new(BARQUE).args(["master", "--config"]).arg(file), &log).expect("a master");

    let admin = Admin { barque: BARQUE.into(), kubeconfig: dir.join("kubeconfig") };
    let founding =
        Founding { admin, apis: vec![api], dir: config.dir, log, ready_within: PATIENCE, patience: PATIENCE };
    harness::block_on(async || founding.found().await).expect("the master becomes ready");
    master
}

#[test]
fn writes_match_the_recorded_answers_of_kubernetes() {
    assert_agreement("writes");
}

#[test]
fn fields_are_validated_and_stored_as_in_kubernetes() {
    let folder = tempfile::tempdir().expect("a folder");
    let _master = start_master(folder.path());
    let agreed = agrees("fields", &folder.path().join("kubeconfig"));
    assert!(agreed, "Barque differs from Kubernetes; its logs: {:?}", fixture::keep_logs(folder.path()));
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
