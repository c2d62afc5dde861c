//! Compatibility with earlier releases: their data folders open with all objects, and their masters and agents work
//! beside today's.
//!
//! `tests/released` holds, for each, the folder of a stopped local cluster, a list of the objects in it, the flags of
//! its commands, and a backup with its keys if it could make one. The programs are too large for that:
//! `BARQUE_RELEASED` names a folder that has them as `RELEASE/barque.xz`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::figures::longest;
use harness::{Cluster, Master, Probe, Shape};
use nix::sys::signal::Signal;
use objects::policy_enforcement::CONDITION;
use serde_json::{Value, json};
use state::level::LEVEL;
use testkit::until;

const BARQUE: &str = env!("CARGO_BIN_EXE_barque");
const PATIENCE: Duration = Duration::from_secs(60);
const SHAPE: Shape = Shape { masters: 3, nodes: 3, runtime: "sim" };
/// Made anew by the cluster itself as time goes by: no promise rests on those that were there.
const PASSING: [&str; 4] = ["leases.coordination.k8s.io", "endpoints", "endpointslices.discovery.k8s.io", "pods"];

fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// The chain of all changes on each master, once all have seen the same.
fn chain(cluster: &Cluster) -> String {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let masters = cluster.masters().expect("masters");
    let status = |master: &Master| -> Result<Value, harness::Error> {
        let client = cluster.master_client(&master.name)?;
        Ok(runtime.block_on(client.get("/barque/v1/status"))?)
    };
    let agreed = cluster.wait("one revision on all masters", PATIENCE, || {
        let seen = masters.iter().map(status).collect::<Result<Vec<Value>, _>>()?;
        let revisions: Vec<&Value> = seen.iter().map(|one| &one["revision"]).collect();
        match revisions.iter().all(|revision| *revision == revisions[0]) {
            true => Ok(Some(seen)),
            false => Err(harness::Error::Answer(format!("revisions {revisions:?}"))),
        }
    });
    let agreed = agreed.expect("agreement");
    assert!(agreed.iter().all(|one| one["chain"] == agreed[0]["chain"]), "the masters have diverged: {agreed:#?}");
    agreed[0]["chain"].as_str().expect("a chain").to_owned()
}

/// A file in `tests/released`.
fn released(release: &str, extension: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/released/{release}.{extension}"))
}

/// Starts the cluster in the folder that a release has left.
fn open_folder(release: &str) -> Cluster {
    let archive = released(release, "tar.xz");
    let unpack = |dir: &Path| {
        // Certificates of agents end some day, so these join anew; the other test opens their folders.
        let members = ["--strip-components=1", "--exclude=c/node-*"];
        run(Command::new("tar").arg("-xJf").arg(archive).args(members).arg("-C").arg(dir));
        Ok(())
    };
    Cluster::start_in(Path::new(BARQUE), SHAPE, unpack).expect("it starts")
}

/// Asserts that a cluster has the objects of a release, and that its Secret can be decrypted.
fn assert_has_objects(release: &str, kubeconfig: &Path) {
    let kubectl = |line: &str| until(line, || crate::deployed::kubectl(kubeconfig, line));
    let objects = std::fs::read_to_string(released(release, "txt")).expect("a list");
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
    assert_eq!(level(kubeconfig), 1, "only `barque upgrade finish` raises the level");
}

/// The level of a cluster.
fn level(kubeconfig: &Path) -> Value {
    let status = until("the status", || crate::deployed::kubectl(kubeconfig, "get --raw /barque/v1/status"));
    serde_json::from_str::<Value>(&status).expect("JSON")["level"]["cluster"].take()
}

fn metadata<'a>(object: &'a Value, key: &str) -> &'a str {
    object["metadata"][key].as_str().unwrap_or("-")
}

#[test]
fn commands_and_flags_of_earlier_releases_exist() {
    for release in ["8ca99da", "ea3a773"] {
        for line in std::fs::read_to_string(released(release, "commands")).expect("a list").lines() {
            let (command, flags) = line.split_once(':').expect(line);
            let help = crate::deployed::barque(&command.split(' ').skip(1).chain(["-h"]).collect::<Vec<_>>());
            // Flags stand before their descriptions, which may name other flags.
            let listed = help.lines().map(str::trim).filter(|line| line.starts_with('-'));
            let known: Vec<&str> = listed.flat_map(|line| line.split([' ', ',']).take(3)).collect();
            for flag in flags.split_whitespace() {
                assert!(known.contains(&flag), "{command} {flag} of release {release} is gone");
            }
        }
    }
}

#[test]
fn the_folder_of_release_ea3a773_opens_whole() {
    let cluster = open_folder("ea3a773");
    assert_has_objects("ea3a773", &cluster.kubeconfig());
    cluster.kubectl(&["rollout", "status", "deployment", "--namespace=shop", "--timeout=60s"]).expect("its pods run");
    chain(&cluster);
}

#[test]
fn the_backup_of_release_ea3a773_is_restored() {
    testkit::require!(testkit::precondition::is_root(), "root");
    let folder = tempfile::tempdir().expect("a folder");
    let place = crate::deployed::Place::make(folder.path(), "m", "127.0.0.1", None);
    let [backup, keys] = ["backup", "keys"].map(|extension| released("ea3a773", extension));
    run(Command::new(BARQUE).args(["backup", "verify"]).arg(&backup).arg("--keys").arg(&keys));
    // Without a network: a restore probes the addresses in the backup, and other tests may listen there.
    let restore = ["--net", BARQUE, "master", "restore", "--config", place.arguments()[2]];
    run(Command::new("unshare").args(restore).arg("--backup").arg(&backup).arg("--keys").arg(&keys));
    let _master = place.start_ready();
    let kubeconfig = folder.path().join("kubeconfig");
    place.kubeconfig(&kubeconfig, &[&place.api]);
    assert_has_objects("ea3a773", &kubeconfig);
}

#[test]
fn the_folder_of_release_8ca99da_opens_whole() {
    let cluster = open_folder("8ca99da");
    assert_has_objects("8ca99da", &cluster.kubeconfig());
    cluster
        .kubectl(&["rollout", "status", "deployment", "--namespace", "shop", "--timeout=60s"])
        .expect("its pods run");
    let bound = ["wait", "--for=jsonpath={.status.phase}=Bound", "pvc/data-db-0", "--namespace=shop", "--timeout=60s"];
    cluster.kubectl(&bound).expect("the claim that has waited since that release is bound");
    chain(&cluster);
}

/// The program of an earlier release; `None` without `BARQUE_RELEASED`.
fn program(release: &str, folder: &Path) -> Option<PathBuf> {
    let released = std::env::var_os("BARQUE_RELEASED")?;
    let packed = Path::new(&released).join(release).join("barque.xz");
    let program = folder.join("barque");
    let file = std::fs::File::create(&program).expect("a file");
    let unpacked = Command::new("xz").arg("-dc").arg(&packed).stdout(file).status().expect("xz");
    assert!(unpacked.success(), "{}", packed.display());
    run(Command::new("chmod").arg("+x").arg(&program));
    Some(program)
}

/// Stops a process in order, and starts it with the program that the cluster has now.
fn replace(cluster: &Cluster, pid: i32) {
    cluster.signal(pid, Signal::SIGTERM).expect("a signal");
    cluster.ended(pid).expect("its end");
    cluster.up().expect("it starts again");
}

/// Writes objects of several kinds, and lets the leader's duties write more.
fn write(cluster: &Cluster, round: &str) {
    let namespace = format!("round-{round}");
    cluster.kubectl(&["create", "namespace", &namespace]).expect("a namespace");
    let kubectl = |line: &str| {
        let words = ["-n", &namespace].into_iter().chain(line.split(' ')).collect::<Vec<_>>();
        cluster.kubectl(&words).unwrap_or_else(|error| panic!("{line}: {error}"));
    };
    kubectl("create secret generic key --from-literal=a=b");
    kubectl("create configmap settings --from-literal=a=b");
    kubectl("create deployment web --image=web:1 --replicas=3");
    kubectl("expose deployment web --port=80");
    kubectl("create poddisruptionbudget web --selector=app=web --min-available=1");
    kubectl("rollout status deployment web --timeout=60s");
    kubectl("scale deployment web --replicas=1");
    kubectl("delete configmap settings");
}

/// Two clients that write for as long as a cluster is upgraded, together twenty times a second or more.
struct Load {
    runtime: tokio::runtime::Runtime,
    probes: [Probe; 2],
}

impl Load {
    fn start(cluster: &Cluster) -> Self {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let probes = ["one", "two"].map(|name| {
            let client = cluster.gateway_client().expect("a client");
            runtime.block_on(async { Probe::steady(client, name) })
        });
        Self { runtime, probes }
    }

    /// [`chain`] with the clients paused: masters are asked in turn, and a write in between makes their revisions differ.
    fn chain(&self, cluster: &Cluster) -> String {
        let _paused = self.probes.each_ref().map(|probe| self.runtime.block_on(probe.pause()));
        chain(cluster)
    }

    /// Every write was acknowledged, and is there.
    fn end(self, cluster: &Cluster) {
        // A fast machine is through all steps before the clients have written much.
        let is_enough = || self.probes.iter().all(|probe| self.runtime.block_on(probe.count()) > 50);
        cluster.wait("fifty writes of each client", PATIENCE, || Ok(is_enough().then_some(()))).expect("writes");
        let ended = self.probes.map(|probe| self.runtime.block_on(probe.finish()));
        let found = cluster.kubectl(&["get", "configmaps", "-o", "name"]).expect("a list");
        let found: BTreeSet<&str> = found.lines().filter_map(|line| line.strip_prefix("configmap/")).collect();
        for (written, failed) in ended {
            let gap = longest(&written);
            assert_eq!(failed, 0, "clients repeat a write for ten seconds; the longest gap was {gap:?}");
            let lost: Vec<_> = written.iter().filter(|one| !found.contains(one.name.as_str())).collect();
            assert!(written.len() > 50 && lost.is_empty(), "lost of {}: {lost:?}", written.len());
        }
    }
}

/// Runs `barque upgrade COMMAND`: what it says, or why it fails.
fn upgrade(program: &Path, cluster: &Cluster, command: &str) -> Result<Value, String> {
    let mut barque = Command::new(program);
    let output = barque.args(["upgrade", command, "-o", "json", "--kubeconfig"]).arg(cluster.kubeconfig()).output();
    let output = output.expect("it runs");
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).expect("JSON")),
        false => {
            let said = [output.stdout, output.stderr].concat();
            Err(String::from_utf8_lossy(&said).into_owned())
        }
    }
}

/// Does what `barque upgrade check` of this program says until nothing is left, or only the end of the upgrade is.
fn follow(program: &Path, cluster: &Cluster) -> Vec<String> {
    let mut steps: Vec<String> = Vec::new();
    loop {
        // A master that has just restarted may lag, and an agent may not have reported its release yet.
        let plan = cluster.wait("a cluster that can be upgraded, and another step than the last", PATIENCE, || {
            let plan = upgrade(program, cluster, "check").map_err(harness::Error::Answer)?;
            Ok(steps.last().is_none_or(|last| plan["next"]["name"] != **last).then_some(plan))
        });
        let plan = plan.expect("a next step");
        let Some(name) = plan["next"]["name"].as_str() else { return steps };
        let masters = cluster.masters().expect("masters").into_iter().map(|master| (master.name, master.pid));
        let nodes = cluster.nodes().expect("nodes").into_iter().map(|node| (node.name, node.pid));
        let (_, pid) = masters.chain(nodes).find(|(known, _)| known == name).expect("it is of this cluster");
        replace(cluster, pid);
        steps.push(name.to_owned());
        assert!(steps.len() <= 6, "each is upgraded once: {steps:?}");
    }
}

fn follower(cluster: &Cluster) -> Master {
    let leader = cluster.leader().expect("a leader").name;
    cluster.masters().expect("masters").into_iter().find(|master| master.name != leader).expect("a follower")
}

/// Asserts that a master refuses to start with the `old` program, and has lost nothing by the attempt.
fn assert_cannot_return(cluster: Cluster, old: &Path, new: &Path) -> Cluster {
    let master = follower(&cluster);
    let cluster = cluster.with_program(old);
    cluster.signal(master.pid, Signal::SIGTERM).expect("a signal");
    cluster.ended(master.pid).expect("its end");
    let refused = cluster.up().expect_err("a release that does not know the level").to_string();
    assert!(refused.contains("upgrade this master first"), "{refused}");
    let cluster = cluster.with_program(new);
    cluster.up().expect("it starts again");
    cluster
}

#[test]
fn a_cluster_of_release_8ca99da_is_upgraded_under_load_and_can_go_back() {
    let folder = tempfile::tempdir().expect("a folder");
    testkit::require!(let Some(old) = program("8ca99da", folder.path()), "BARQUE_RELEASED");
    let cluster = Cluster::for_failover(&old, SHAPE).expect("a cluster of that release");
    write(&cluster, "old");
    let load = Load::start(&cluster);

    // One master and one agent of today beside the others; then all, in the order that the command names.
    let cluster = cluster.with_program(Path::new(BARQUE));
    replace(&cluster, follower(&cluster).pid);
    replace(&cluster, cluster.nodes().expect("nodes")[0].pid);
    write(&cluster, "one");
    for (command, words) in [("master remove master-1", "cannot remove masters"), ("keys replace", "upgrade")] {
        let mut barque = Command::new(BARQUE);
        let output = barque.args(command.split(' ')).arg("--kubeconfig").arg(cluster.kubeconfig()).output();
        let output = output.expect("it runs");
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(words), "{output:?}");
    }
    let first = load.chain(&cluster);
    let leader = cluster.leader().expect("a leader").name;
    let steps = follow(Path::new(BARQUE), &cluster);
    assert_eq!((steps.len(), &steps[1]), (4, &leader), "the leader is the last master: {steps:?}");
    write(&cluster, "new");
    assert_ne!(load.chain(&cluster), first);
    let plan = upgrade(Path::new(BARQUE), &cluster, "check").expect("a plan");
    assert!(plan["cluster"]["level"] == 1 && plan["next"]["step"] == "finish", "{plan}");

    // The way back, on what today's has written.
    let cluster = cluster.with_program(&old);
    for master in cluster.masters().expect("masters") {
        replace(&cluster, master.pid);
    }
    for node in cluster.nodes().expect("nodes") {
        replace(&cluster, node.pid);
    }
    write(&cluster, "back");
    load.chain(&cluster);

    // Forward again, and this time the upgrade is finished.
    let cluster = cluster.with_program(Path::new(BARQUE));
    assert_eq!(follow(Path::new(BARQUE), &cluster).len(), 6);
    let finished = upgrade(Path::new(BARQUE), &cluster, "finish").expect("a level that all know");
    assert!(finished["before"] == 1 && finished["level"] == LEVEL, "{finished}");
    load.chain(&cluster);
    let cluster = assert_cannot_return(cluster, &old, Path::new(BARQUE));
    load.end(&cluster);
    chain(&cluster);
    for round in ["old", "one", "new", "back"] {
        // The last round may still be scaling down.
        let namespace = format!("round-{round}");
        let one_runs = cluster.wait(&format!("one running pod in {namespace}"), PATIENCE, || {
            let phases =
                cluster.kubectl(&["get", "pods", "-n", &namespace, "-o", "jsonpath={.items[*].status.phase}"])?;
            if phases == "Running" { Ok(Some(())) } else { Err(harness::Error::Answer(phases)) }
        });
        one_runs.expect("its Deployment has one replica");
    }
}

fn master_pid(cluster: &Cluster, name: &str) -> i32 {
    until(name, || cluster.masters().ok()?.into_iter().find(|master| master.name == name && master.pid != 0)).pid
}

#[test]
fn masters_and_agents_of_release_ea3a773_lead_follow_and_join_beside_new_ones() {
    let folder = tempfile::tempdir().expect("a folder");
    testkit::require!(let Some(old) = program("ea3a773", folder.path()), "BARQUE_RELEASED");
    let new = Path::new(BARQUE);
    let cluster = Cluster::for_failover(&old, Shape { nodes: 2, ..SHAPE }).expect("a cluster of that release");
    let load = Load::start(&cluster);
    // A master is replaced by one with an empty folder, which runs the cluster's program.
    let rejoin = |cluster: &Cluster, name: &str| {
        let pid = master_pid(cluster, name);
        cluster.signal(pid, Signal::SIGTERM).expect("a signal");
        cluster.ended(pid).expect("its end");
        std::fs::remove_dir_all(cluster.dir().join(name)).expect("its folder");
        cluster.up().expect("it joins");
        until("three masters again", || cluster.masters().is_ok_and(|masters| masters.len() == 3));
        cluster.tolerates(1).expect("it votes");
    };

    // A new master joins two old ones, and one agent is new.
    let cluster = cluster.with_program(new);
    rejoin(&cluster, "master-3");
    replace(&cluster, cluster.nodes().expect("nodes")[0].pid);
    write(&cluster, "one");
    load.chain(&cluster);
    // An old leader would close the connection at a lookup of usage.
    let node_metrics = ["--context", "master-3", "get", "nodes.v1.metrics.k8s.io", "-o", "name"];
    cluster.kubectl(&node_metrics).expect("a list, also under an old leader");

    // All masters are new, and then an old one joins them.
    for name in ["master-1", "master-2"] {
        replace(&cluster, master_pid(&cluster, name));
        let log = std::fs::read_to_string(cluster.dir().join(name).join("log")).expect("its log");
        assert!(!log.contains("/barque/v1/usage"), "{name} has denied a usage report: {log}");
    }
    until("the usage of the new agent alone", || {
        cluster.kubectl(&node_metrics).is_ok_and(|names| names.lines().count() == 1)
    });
    let cluster = cluster.with_program(&old);
    rejoin(&cluster, "master-2");
    write(&cluster, "two");
    load.chain(&cluster);

    // The way back, on what the new ones have written.
    for name in ["master-1", "master-3"] {
        replace(&cluster, master_pid(&cluster, name));
    }
    replace(&cluster, cluster.nodes().expect("nodes")[0].pid);
    write(&cluster, "back");
    load.chain(&cluster);

    let cluster = cluster.with_program(new);
    finish_with_old_agents(&cluster);
    load.chain(&cluster);
    let cluster = assert_cannot_return(cluster, &old, new);
    load.end(&cluster);
    chain(&cluster);
}

/// Upgrades the masters of a cluster with a NetworkPolicy, finishes the upgrade, and then upgrades one of two agents.
/// That one was new before, so its Node still has the condition that it wrote then.
fn finish_with_old_agents(cluster: &Cluster) {
    let new = Path::new(BARQUE);
    let policy = cluster.dir().join("policy.json");
    let deny = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": "deny"}, "spec": {"podSelector": {}}});
    std::fs::write(&policy, deny.to_string()).expect("a file");
    cluster.kubectl(&["create", "-f", &policy.to_string_lossy()]).expect("a policy");
    let check = || until("a plan", || upgrade(new, cluster, "check"))["networkPolicies"].take();
    let expected = json!({"pending": ["default/deny"], "oldAgents": ["node-1", "node-2"], "failingNodes": []});
    until("both agents to be listed", || Some(check()).filter(|seen| *seen != expected).map_or(Ok(()), Err));
    let text = until("the plan as text", || {
        let output = Command::new(new).args(["upgrade", "check", "--kubeconfig"]).arg(cluster.kubeconfig()).output();
        String::from_utf8(output.ok()?.stdout).ok().filter(|text| text.contains("Next:"))
    });
    assert!(text.starts_with("These NetworkPolicies") && text.contains("\n  default/deny\n"), "{text}");

    for name in ["master-1", "master-2", "master-3"] {
        replace(cluster, master_pid(cluster, name));
    }
    let reasons = || {
        let path = format!("jsonpath={{.items[*].status.conditions[?(@.type=='{CONDITION}')].reason}}");
        cluster.kubectl(&["get", "nodes", "-o", &path]).unwrap_or_else(|error| error.to_string())
    };
    assert!(!reasons().contains("AgentTooOld"), "nothing is enforced yet");
    let finished = until("the end of the upgrade", || upgrade(new, cluster, "finish"));
    assert!(finished["level"] == LEVEL && finished["networkPolicies"] == expected, "{finished}");
    until("the leader to mark both agents", || reasons() == "AgentTooOld AgentTooOld");
    replace(cluster, cluster.nodes().expect("nodes")[0].pid);
    until("the upgraded agent to clear its condition", || reasons() == "Supported AgentTooOld");
    assert_eq!(check(), json!({"pending": [], "oldAgents": ["node-2"], "failingNodes": []}));
}

/// The same program as a later release, which knows one more level and a command of it.
fn later(folder: &Path) -> PathBuf {
    let program = folder.join("later");
    let level = LEVEL + 1;
    let script = format!("#!/bin/sh\nBARQUE_TEST_LEVEL={level} exec {BARQUE} \"$@\"\n");
    std::fs::write(&program, script).expect("a file");
    run(Command::new("chmod").arg("+x").arg(&program));
    program
}

#[test]
fn a_level_begins_when_all_masters_know_it_and_ends_the_way_back() {
    let folder = tempfile::tempdir().expect("a folder");
    let later = later(folder.path());
    let cluster = Cluster::for_failover(Path::new(BARQUE), Shape { nodes: 1, ..SHAPE }).expect("a cluster of today");
    assert_eq!(level(&cluster.kubeconfig()), LEVEL, "a new cluster starts at the newest level");
    let load = Load::start(&cluster);

    let cluster = cluster.with_program(&later);
    replace(&cluster, follower(&cluster).pid);
    let refused = upgrade(&later, &cluster, "finish").expect_err("the leader does not know it");
    assert!(refused.contains(&format!(", runs a release that supports levels up to {LEVEL}")), "{refused}");
    replace(&cluster, cluster.leader().expect("a leader").pid);
    let refused = upgrade(&later, &cluster, "finish").expect_err("one master does not know it");
    assert!(refused.contains(&format!("up to {LEVEL}: upgrade it first")), "{refused}");

    // There, back with one master, and there again: nothing has begun.
    follow(&later, &cluster);
    let cluster = cluster.with_program(Path::new(BARQUE));
    replace(&cluster, follower(&cluster).pid);
    let cluster = cluster.with_program(&later);
    assert_eq!(follow(&later, &cluster).len(), 1);
    let finished = upgrade(&later, &cluster, "finish").expect("all know it");
    assert!(finished["before"] == LEVEL && finished["level"] == LEVEL + 1, "{finished}");

    // The next tenure begins with the command of the new level.
    replace(&cluster, cluster.leader().expect("a leader").pid);
    load.chain(&cluster);
    let cluster = assert_cannot_return(cluster, Path::new(BARQUE), &later);
    load.end(&cluster);
    chain(&cluster);
}
