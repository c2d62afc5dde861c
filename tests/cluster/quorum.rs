//! The readiness of masters that stop or have no quorum, and the complete removal of a cluster.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use client::{Call, Client};
use harness::{Cluster, Master, Shape};
use nix::sys::signal::Signal;
use serde_json::json;

/// One call of one master: status code and body.
async fn ask(client: &Client, call: Call) -> Option<(u16, String)> {
    let call = call.deadline(Duration::from_secs(20));
    let answer = client.request_to(&client.endpoints().current(), call).await.ok()?;
    Some((answer.status.as_u16(), String::from_utf8_lossy(&answer.body).into_owned()))
}

async fn get(client: &Client, path: &str) -> Option<(u16, String)> {
    ask(client, Call::get(path)).await
}

fn with_kubeconfig(cluster: &Cluster, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_barque"));
    command.args(arguments).arg("--kubeconfig").arg(cluster.kubeconfig()).output().expect("the program")
}

fn kill(cluster: &Cluster, master: &Master) {
    cluster.signal(master.pid, Signal::SIGKILL).expect("it runs");
    cluster.ended(master.pid).expect("it ends");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readyz_reports_shutdown_and_quorum_loss() {
    let shape = Shape { masters: 3, nodes: 1, runtime: "sim" };
    let cluster = Cluster::for_failover(Path::new(env!("CARGO_BIN_EXE_barque")), shape).expect("a cluster");
    cluster.kubectl(&["create", "configmap", "kept", "--from-literal=a=1"]).unwrap();

    // A leader that stops reports so while it hands over. That is soon done: on busy processors nobody may have asked meanwhile,
    // and then the next leader is stopped.
    let mut drained = None;
    for _ in 0..5 {
        drained = stop_leader(&cluster).await;
        if drained.is_some() {
            break;
        }
    }
    let drained = drained.expect("it was asked while it stopped");
    assert!(drained.contains("this master is stopping") && drained.contains("readyz check failed"), "{drained}");

    // Two of three die: the third knows no leader, says so, and serves nothing that may be stale.
    let masters = cluster.masters().unwrap();
    let left = cluster.master_client(&masters[2].name).unwrap();
    kill(&cluster, &masters[0]);
    kill(&cluster, &masters[1]);
    let reason = testkit::until_async("no quorum", async || match get(&left, "/readyz").await.expect("an answer") {
        // An election is tried first.
        (503, reason) if reason.contains("no quorum") => Ok(reason),
        (code, body) => Err(format!("{code} {body}")),
    })
    .await;
    assert!(reason.contains("no quorum: 1 of 3 masters is reachable, 2 are needed"), "{reason}");
    let (code, refusal) = get(&left, "/api/v1/namespaces/default/configmaps/kept").await.expect("an answer");
    assert!(code == 503 && refusal.contains("cannot serve reads") && refusal.contains("1 of 3"), "{refusal}");
    let lost = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "lost"}});
    let write = Call::new(http::Method::POST, "/api/v1/namespaces/default/configmaps").json(&lost);
    let (code, refusal) = ask(&left, write).await.expect("an answer");
    assert!(code == 503 && refusal.contains("1 of 3"), "certainly not done: {code} {refusal}");
    let old = get(&left, "/api/v1/namespaces/default/configmaps/kept?resourceVersion=0").await.expect("an answer");
    assert_eq!(old.0, 200, "what may be stale is asked for as such: {}", old.1);

    // The status works all the same.
    let status = cluster.status().expect("it ends with 0");
    assert!(status["leader"].is_null() && status["tolerates"] == 0, "{status}");
    let warnings = status["warnings"].to_string();
    assert!(warnings.contains("No quorum: 1 of 3 masters are reachable, 2 are needed"), "{warnings}");
    let shown = cluster.barque(&["status"]).unwrap();
    assert!(shown.contains("unreachable") && shown.contains("! No quorum"), "{shown}");

    let check = with_kubeconfig(&cluster, &["upgrade", "check"]);
    let shown = String::from_utf8_lossy(&check.stdout);
    assert_eq!(check.status.code(), Some(1), "no other master may be restarted: {check:?}");
    assert!(shown.contains("no leader with a quorum") && shown.contains("master-1 is unreachable"), "{check:?}");

    // With one of them back all is as before.
    cluster.up().unwrap();
    cluster.kubectl(&["get", "configmap", "kept"]).unwrap();
    cluster.kubectl(&["get", "configmap", "lost"]).expect_err("it was refused, so it is not there");

    let (id, dir) = (cluster.id().unwrap(), cluster.dir().to_owned());
    cluster.barque(&["down", "--delete-data"]).unwrap();
    assert!(!dir.exists());
    assert_eq!(harness::fixture::processes_of(&dir).unwrap(), Vec::<String>::new());
    for place in ["/dev/shm", "/run", "/tmp"] {
        let names = std::fs::read_dir(place).into_iter().flatten().flatten().map(|entry| entry.file_name());
        let left: Vec<_> = names.filter(|name| name.to_string_lossy().contains(&id)).collect();
        assert!(left.is_empty(), "{place}: {left:?}");
    }
}

/// Stops the leader, starts it again, and returns the first reason why it was not ready meanwhile.
async fn stop_leader(cluster: &Cluster) -> Option<String> {
    let leader = cluster.leader().expect("a leader");
    let client = cluster.master_client(&leader.name).expect("a client");
    assert_eq!(get(&client, "/readyz").await, Some((200, "ok".to_owned())));
    let asking = tokio::spawn(async move {
        let mut drained = None;
        while let Some((code, body)) = get(&client, "/readyz").await {
            if code == 503 {
                drained.get_or_insert(body);
            }
        }
        drained
    });
    cluster.signal(leader.pid, Signal::SIGTERM).expect("a signal");
    let drained = asking.await.expect("it ends with the leader");
    cluster.ended(leader.pid).expect("its end");
    cluster.up().expect("it starts again");
    drained
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seven_masters_survive_leader_failure_and_its_removal() {
    let shape = Shape { masters: 7, nodes: 0, runtime: "sim" };
    let cluster = Cluster::for_failover(Path::new(env!("CARGO_BIN_EXE_barque")), shape).expect("a cluster");
    let dead = cluster.leader().unwrap();
    kill(&cluster, &dead);
    cluster.kubectl(&["create", "configmap", "after", "--from-literal=a=1"]).unwrap();
    cluster.tolerates(2).unwrap();
    let other = cluster.leader().unwrap().name;
    let planned = with_kubeconfig(&cluster, &["master", "remove", &other, "--untrusted", "--dry-run"]);
    let obstacle = format!("cannot be replaced yet: master {} is unreachable", dead.name);
    assert!(String::from_utf8_lossy(&planned.stdout).contains(&obstacle), "{planned:?}");

    let removed = with_kubeconfig(&cluster, &["master", "remove", &dead.name]);
    let told = String::from_utf8_lossy(&removed.stdout);
    assert!(told.contains("6 masters are left, of which 2 may fail"), "{removed:?}");
    cluster.kubectl(&["get", "configmap", "after"]).unwrap();

    // The context of the removed master leads to another one.
    let through_it = ["--context", &dead.name, "get", "configmap", "after"];
    cluster.kubectl(&through_it).expect_err("nobody listens there");
    std::fs::set_permissions(cluster.kubeconfig(), PermissionsExt::from_mode(0o640)).unwrap();
    for words in ["replaced with", "is unchanged"] {
        let mut update = Command::new(env!("CARGO_BIN_EXE_barque"));
        let updated = update.args(["kubeconfig", "--update"]).arg(cluster.kubeconfig()).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&updated.stdout).matches(words).count(), 1, "{updated:?}");
        cluster.kubectl(&through_it).unwrap();
    }
    assert_eq!(std::fs::metadata(cluster.kubeconfig()).unwrap().permissions().mode() & 0o777, 0o640);
}
