//! A cluster that has lost its quorum for good goes on with one master.

use std::process::{Command, Output};
use std::time::Duration;

use client::Call;
use harness::{Cluster, Node};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::operations::masters::{BARQUE, Running, ask, config, get, kill, on_small_disk, run, spawn, wait};
use crate::operations::refusal;

const PATIENCE: Duration = Duration::from_secs(30);

fn rebuild(cluster: &Cluster, arguments: &[&str]) -> Output {
    let command = ["master", "rebuild", "--config"];
    let output = Command::new(BARQUE).args(command).arg(config(cluster, "master-1")).args(arguments).output();
    output.expect("the program")
}

/// It is refused with the reason, and harms nothing: with more room the same command works.
fn rebuild_on_a_full_disk(cluster: &Cluster) {
    let script = r#"set -- "$0" master rebuild --config "$1" --lost master-2 --lost master-3
        cat /dev/zero > "$folder/filler" 2> /dev/null
        ! "$@" && rm "$folder/filler" && "$@""#;
    let output = on_small_disk(cluster, "master-1", script).output().expect("a shell");
    assert!(crate::operations::done(&output).contains("continues with only master"));
    assert!(String::from_utf8_lossy(&output.stderr).contains("No space left"), "{output:?}");
}

/// Kills the agent of a node, and starts it again.
fn restart(cluster: &Cluster, node: &Node) -> Running {
    let line = std::fs::read_to_string(format!("/proc/{}/cmdline", node.pid)).expect("it runs");
    cluster.signal(node.pid, Signal::SIGKILL).expect("it runs");
    cluster.ended(node.pid).expect("it ends");
    spawn(cluster, &node.name, Command::new(BARQUE).args(line.split_terminator('\0').skip(1)))
}

fn nodes_are_ready(status: &Value) -> bool {
    status["nodes"][0]["ready"] == true && status["nodes"][1]["ready"] == true
}

pub async fn the_survivor_goes_on_and_those_who_return_mislead_nobody(cluster: &Cluster) {
    cluster.kubectl(&["create", "configmap", "kept", "--from-literal=a=1"]).unwrap();
    cluster.kubectl(&["--context", "master-1", "get", "configmap", "kept"]).expect("the survivor has it");
    let others = ["--lost", "master-2", "--lost", "master-3"];
    assert!(refusal(&rebuild(cluster, &others)).contains("in use by another process"));

    let (masters, nodes) = (cluster.masters().unwrap(), cluster.nodes().unwrap());
    kill(cluster, &masters[0]);
    let alive = refusal(&rebuild(cluster, &others));
    assert!(alive.contains("master-2, master-3 can be reached") && alive.contains("majority of 3"), "{alive}");
    kill(cluster, &masters[1]);
    kill(cluster, &masters[2]);
    let unnamed = refusal(&rebuild(cluster, &["--lost", "master-2"]));
    assert!(unnamed.contains("--lost master-2 --lost master-3"), "{unnamed}");
    let planned = rebuild(cluster, &[&others[..], &["--dry-run"]].concat());
    let shown = String::from_utf8_lossy(&planned.stdout);
    assert!(planned.status.success() && shown.contains("Nothing was changed"), "{planned:?}");

    rebuild_on_a_full_disk(cluster);
    let done = rebuild(cluster, &[&others[..], &["-o", "json"]].concat());
    let done: Value = serde_json::from_slice(&done.stdout).unwrap_or_else(|_| panic!("{done:?}"));
    assert_eq!(done["agents"]["asked"], 2, "{done}");
    let survivor = cluster.master_client("master-1").unwrap();
    let mut first = run(cluster, "master-1");
    let status = wait(&survivor, "/barque/v1/status", "its node returns", nodes_are_ready).await;
    assert!(status["members"].as_array().is_some_and(|members| members.len() == 1), "{status}");
    let revision = status["revision"].as_u64().unwrap();
    assert!(revision > 1_000_000_000 && status["epoch"].is_string(), "{status}");
    let kept = "/api/v1/namespaces/default/configmaps/kept";
    let old = get(&survivor, kept).await["metadata"]["resourceVersion"].clone();
    let watch = format!("/api/v1/configmaps?watch=1&resourceVersion={}", old.as_str().unwrap());
    let call = Call::get(watch).deadline(Duration::from_secs(5));
    let refused = survivor.request_to(&survivor.endpoints().current(), call).await.unwrap();
    assert!(String::from_utf8_lossy(&refused.body).contains("\"code\":410"), "{refused:?}");

    let gateway = cluster.gateway_client().unwrap();
    wait(&gateway, kept, "the gateway leads to it", |_| true).await;

    // Agents that restart while the survivor is off remember its epoch, and keep a master of before from being rebuilt.
    let has_saved = |node: &Node| cluster.dir().join(&node.name).join("agent/epoch.json").exists();
    cluster.wait("a saved epoch", PATIENCE, || Ok(nodes.iter().all(has_saved).then_some(()))).unwrap();
    first.kill();
    let mut agents: Vec<Running> = nodes.iter().map(|node| restart(cluster, node)).collect();
    let older = |flags: &[&str]| {
        let mut command = Command::new(BARQUE);
        command.args(["master", "rebuild", "--lost", "master-1", "--lost", "master-3", "--dry-run", "--config"]);
        command.arg(config(cluster, "master-2")).args(flags).output().unwrap()
    };
    let is_refused = || String::from_utf8_lossy(&older(&[]).stderr).contains("all later changes would be lost");
    cluster.wait("a refusal by the word of an agent", PATIENCE, || Ok(is_refused().then_some(()))).unwrap();
    assert!(crate::operations::done(&older(&["--accept-older-data"])).contains("would continue"));

    // The others return. They lead each other, and nobody follows them.
    let (mut second, mut third) = (run(cluster, "master-2"), run(cluster, "master-3"));
    let returned = cluster.master_client("master-2").unwrap();
    wait(&returned, "/barque/v1/status", "they have a leader", |status| status["quorum"] == true).await;
    let refusals = |metrics: &Value| metrics.as_str().is_some_and(|text| text.contains("code=\"421\""));
    wait(&returned, "/metrics", "the agent turns away from them", refusals).await;
    assert!(ask(&gateway, kept).await.is_none(), "the gateway leads to none of them");

    // Once it is back they end, and can join as new ones.
    let mut first = run(cluster, "master-1");
    for old in [&mut second, &mut third] {
        old.ends_as_removed().await;
    }
    wait(&survivor, "/barque/v1/status", "its node returns again", nodes_are_ready).await;
    for name in ["master-2", "master-3"] {
        std::fs::remove_dir_all(cluster.dir().join(name)).unwrap();
    }
    first.kill();
    agents.iter_mut().for_each(Running::kill);
    cluster.up().unwrap();
    cluster.tolerates(1).unwrap();
    cluster.kubectl(&["get", "configmap", "kept"]).unwrap();
}
