//! The steps of a rolling upgrade of a local cluster, and the load during one.

use std::collections::BTreeSet;
use std::path::Path;

use harness::figures::longest;
use harness::{Cluster, Master, Probe};
use nix::sys::signal::Signal;
use serde_json::Value;
use testkit::PATIENCE;

use super::{ask, chain};

/// Stops a process in order, and starts it with the program that the cluster has now.
pub fn replace(cluster: &Cluster, pid: i32) {
    cluster.signal(pid, Signal::SIGTERM).expect("a signal");
    cluster.ended(pid).expect("its end");
    cluster.up().expect("it starts again");
}

/// Two clients that write for as long as a cluster is upgraded, together twenty times a second or more.
pub struct Load {
    runtime: tokio::runtime::Runtime,
    probes: [Probe; 2],
}

impl Load {
    pub fn start(cluster: &Cluster) -> Self {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let probes = ["one", "two"].map(|name| {
            let client = cluster.gateway_client().expect("a client");
            runtime.block_on(async { Probe::steady(client, name) })
        });
        Self { runtime, probes }
    }

    /// Pauses the clients for a comparison of the masters, which are asked in turn: a write in between makes them differ.
    pub fn paused<T>(&self, compare: impl FnOnce() -> T) -> T {
        let _paused = self.probes.each_ref().map(|probe| self.runtime.block_on(probe.pause()));
        compare()
    }

    /// [`chain`] with the clients paused.
    pub fn chain(&self, cluster: &Cluster) -> String {
        self.paused(|| chain(cluster))
    }

    /// Every write was acknowledged, and is there.
    pub fn end(self, cluster: &Cluster) {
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
pub fn upgrade(program: &Path, cluster: &Cluster, command: &str) -> Result<Value, String> {
    ask(program, &cluster.kubeconfig(), &format!("upgrade {command}"))
}

/// Does what `barque upgrade check` of this program says until nothing is left, or only the end of the upgrade is.
pub fn follow(program: &Path, cluster: &Cluster) -> Vec<String> {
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

pub fn follower(cluster: &Cluster) -> Master {
    let leader = cluster.leader().expect("a leader").name;
    cluster.masters().expect("masters").into_iter().find(|master| master.name != leader).expect("a follower")
}

/// Asserts that a master refuses to start with the `old` program, and has lost nothing by the attempt.
pub fn assert_cannot_return(cluster: Cluster, old: &Path, new: &Path) -> Cluster {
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
