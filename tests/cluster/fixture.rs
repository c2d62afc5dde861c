//! The cluster fixture itself: calm timers reach the masters, and after `settle` a single read is enough.

use std::path::Path;
use std::process::Command;

use harness::{Cluster, Shape, Timers};
use serde_json::Value;

const BARQUE: &str = env!("CARGO_BIN_EXE_barque");

#[test]
fn after_settle_every_master_serves_the_controllers_writes() {
    let cluster = Cluster::start(Path::new(BARQUE), Shape { masters: 3, nodes: 0, runtime: "sim" }).unwrap();
    let masters = cluster.masters().unwrap();
    for (round, master) in masters.iter().enumerate() {
        let config = std::fs::read(cluster.dir().join(&master.name).join("config.json")).unwrap();
        let config: Value = serde_json::from_slice(&config).unwrap();
        assert_eq!(config["timers"]["electionMsMax"], Timers::CALM.election_max);

        cluster.kubectl(&["create", "deployment", &master.name, "--image=sim", "--replicas=30"]).unwrap();
        cluster.settle().unwrap();
        // With this version a master answers from its own state, however old that is.
        let path = "/api/v1/namespaces/default/pods?resourceVersion=0";
        let pods = cluster.kubectl(&["--context", &master.name, "get", "--raw", path]).unwrap();
        let pods: Value = serde_json::from_str(&pods).unwrap();
        assert_eq!(pods["items"].as_array().unwrap().len(), 30 * (round + 1));

        let status = cluster.kubectl(&["--context", &master.name, "get", "--raw", "/barque/v1/status"]).unwrap();
        let status: Value = serde_json::from_str(&status).unwrap();
        assert!(status.get("controllers").is_some(), "without it settle() does not wait for them: {status}");
    }
}

#[test]
fn up_refuses_invalid_timers_before_it_writes_anything() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("cluster");
    for (timers, words) in [("{electionMsMin: 400}", "electionMsMax 350"), ("{soon: 1}", "failed to parse --timers")] {
        let mut up = Command::new(BARQUE);
        let output = up.args(["up", "--detach", "--runtime", "sim", "--timers", timers, "--dir"]).arg(&dir).output();
        let output = output.unwrap();
        assert!(
            output.status.code() == Some(2) && String::from_utf8_lossy(&output.stderr).contains(words),
            "{output:?}"
        );
        assert!(!dir.exists());
    }
}
