//! `barque up` while processes of the cluster are ending: afterwards the whole cluster runs. And a cluster that gains IPv6
//! addresses while its masters restart one after the other.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use harness::{Cluster, Error, Shape};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::Signal;
use nix::unistd::{Pid, geteuid, getsid};
use serde_json::Value;

const ROUNDS: usize = 5;
const PATIENCE: Duration = Duration::from_secs(60);

fn cluster() -> Cluster {
    let shape = Shape { masters: 3, nodes: 2, runtime: "sim" };
    Cluster::for_failover(Path::new(env!("CARGO_BIN_EXE_barque")), shape).expect("a cluster")
}

/// The process that `up` has noted for this member, running or not.
fn pid(cluster: &Cluster, name: &str) -> i32 {
    let path = cluster.dir().join(name).join("process.json");
    let noted: Value = serde_json::from_slice(&std::fs::read(path).expect("a noted process")).expect("JSON");
    i32::try_from(noted["pid"].as_i64().expect("a pid")).expect("a pid")
}

/// Tells members to end and calls `up` at once: each must be another process then, and the cluster whole.
fn end_and_up(cluster: &Cluster, names: &[&str], signal: Signal) {
    let before: BTreeMap<&str, i32> = names.iter().map(|name| (*name, pid(cluster, name))).collect();
    for pid in before.values() {
        cluster.signal(*pid, signal).expect("it runs");
    }
    cluster.up().unwrap_or_else(|error| panic!("{signal} of {names:?}: {error}"));
    for (name, before) in before {
        assert_ne!(pid(cluster, name), before, "{name} was started again after {signal}");
    }
    whole(cluster);
}

/// Every process runs, every master and node says so, and the gateway takes a write at the first attempt.
fn whole(cluster: &Cluster) {
    for master in cluster.masters().expect("the masters") {
        assert_ne!(master.pid, 0, "{master:?}");
    }
    for node in cluster.nodes().expect("the nodes") {
        assert!(node.pid != 0 && node.ready, "{node:?}");
    }
    let name = format!("note-{}", cluster.term().expect("a term"));
    cluster
        .kubectl(&["create", "configmap", &name, "--from-literal=a=1", "--request-timeout=10s"])
        .expect("the gateway takes a ConfigMap");
    cluster
        .kubectl(&["delete", "configmap", &name, "--request-timeout=10s"])
        .expect("the gateway deletes the ConfigMap");
    // An election may be under way at any moment.
    let has_role = |master: &harness::Master| matches!(&*master.role, "leader" | "follower");
    let with_roles = || Ok(cluster.masters()?.iter().all(has_role).then_some(()));
    cluster.wait("a role for each master", PATIENCE, with_roles).expect("all lead or follow");
    cluster.tolerates(1).expect("one master may fail");
}

#[test]
fn masters_raise_their_file_limit_and_get_a_larger_cpu_share() {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).expect("a limit");
    setrlimit(Resource::RLIMIT_NOFILE, 1_024, most).expect("what a shell gives");
    let cluster = cluster();
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", pid(&cluster, "master-1"))).expect("its limits");
    let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).expect("one on files");
    assert_eq!(files.split_whitespace().next(), Some(most.to_string().as_str()));
    // The kernel shares the processors out by sessions: one for each, and more for those that elections and clients wait for.
    for name in ["master-1", "master-2", "master-3", "gateway", "node-1"] {
        let pid = pid(&cluster, name);
        assert_eq!(getsid(Some(Pid::from_raw(pid))), Ok(Pid::from_raw(pid)), "{name} leads its session");
        if let Ok(share) = std::fs::read_to_string(format!("/proc/{pid}/autogroup")) {
            let is_preferred = name != "node-1" && geteuid().is_root();
            assert_eq!(share.trim().ends_with("nice -10"), is_preferred, "{name}: {share}");
        }
    }
}

#[test]
fn up_restarts_a_terminating_leader() {
    let cluster = cluster();
    for round in 0..ROUNDS {
        let leader = cluster.leader().expect("a leader");
        eprintln!("round {round}: {} leads", leader.name);
        end_and_up(&cluster, &[&leader.name], if round == ROUNDS - 1 { Signal::SIGKILL } else { Signal::SIGTERM });
    }
}

#[test]
fn up_restarts_a_terminating_agent_and_gateway() {
    let cluster = cluster();
    for round in 0..ROUNDS {
        end_and_up(&cluster, &["node-1", "gateway"], if round % 2 == 0 { Signal::SIGTERM } else { Signal::SIGKILL });
    }
    end_and_up(&cluster, &["master-1", "master-2", "master-3", "node-1", "node-2", "gateway"], Signal::SIGTERM);
}

#[test]
fn masters_stopping_in_sequence_answer_every_write() {
    let cluster = cluster();
    for round in 0..ROUNDS {
        // The leader first: its successor may be the next one that ends.
        let leader = cluster.leader().expect("a leader");
        cluster.signal(leader.pid, Signal::SIGTERM).expect("the leader runs");
        cluster.up().expect("up succeeds beside masters that end");
        let next = cluster.leader().expect("a leader");
        cluster.signal(next.pid, Signal::SIGTERM).expect("the next leader runs");
        let name = format!("round-{round}");
        cluster
            .wait("a write while a master ends", PATIENCE, || {
                let outcome = cluster.kubectl(&["create", "configmap", &name, "--request-timeout=10s"]);
                match outcome {
                    // Its answer was lost with the master that ended; the write itself stands.
                    Err(Error::Command { output, .. }) if output.contains("already exists") => Ok(Some(())),
                    outcome => outcome.map(|_| Some(())),
                }
            })
            .expect("a write gets an answer");
        cluster.up().expect("up succeeds beside masters that end");
        whole(&cluster);
    }
}

#[test]
fn cluster_gains_ipv6_when_its_masters_configure_ipv6_cidrs() {
    let cluster = cluster();
    let kubectl = |line: &str| {
        cluster.kubectl(&line.split(' ').collect::<Vec<_>>()).unwrap_or_else(|error| panic!("{line}: {error}"))
    };
    let ranges = || kubectl("get nodes -o jsonpath={.items[*].spec.podCIDRs[*]}");
    kubectl("create service clusterip web --tcp=80");
    assert_eq!(ranges().split(' ').count(), 2, "{}", ranges());
    for master in cluster.masters().expect("the masters") {
        let path = cluster.dir().join(&master.name).join("config.json");
        let mut file: Value = serde_json::from_slice(&std::fs::read(&path).expect("its file")).expect("JSON");
        file["podRangeIPv6"] = "fd12:1:2::/56".into();
        file["serviceRangeIPv6"] = "fd12:1:2:ff00::/112".into();
        std::fs::write(&path, file.to_string()).expect("its file");
        end_and_up(&cluster, &[&master.name], Signal::SIGTERM);
    }
    let both = cluster.wait("a second range for each node", PATIENCE, || {
        let ranges = cluster.kubectl(&["get", "nodes", "-o", "jsonpath={.items[*].spec.podCIDRs[*]}"])?;
        Ok(Some(ranges).filter(|ranges| ranges.matches("::/64").count() == 2))
    });
    let both = both.expect("they get it");
    assert_eq!(both.split(' ').collect::<std::collections::BTreeSet<_>>().len(), 4, "{both}");
    let policy = r#"{"spec":{"ipFamilyPolicy":"RequireDualStack"}}"#;
    // Refused until the leader has added the range of Services, too.
    let patch = || cluster.kubectl(&["patch", "service", "web", "-p", policy]).map(Some);
    cluster.wait("a second address for the Service", PATIENCE, patch).expect("it gets one");
    let addresses = kubectl("get service web -o jsonpath={.spec.clusterIPs[*]}");
    assert!(addresses.contains(" fd12:1:2:ff00::"), "{addresses}");
}
