//! Real clients, unmodified, on three masters: each runs through the gateway and through a follower at the same time,
//! also while the leader dies. The programs and charts beside this file are written as users write them.

mod helm;
mod kopf;
mod kube_rs;
mod kubectl;
mod prometheus;
mod python;
mod ships;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::Command;

use client::Kubeconfig;
use harness::{Cluster, Master, Shape};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::deployed::{PATIENCE, Running, until};

/// A way to the cluster. What is done on it is done in a namespace of the same name.
struct Way {
    name: &'static str,
    /// The way is its current context.
    kubeconfig: PathBuf,
}

/// Three masters, two simulated nodes, and two ways there.
struct Harbour {
    // Ended first: it takes its processes along.
    cluster: Cluster,
    folder: tempfile::TempDir,
    /// The master that the second way leads to.
    follower: String,
    ways: [Way; 2],
    /// How many programs were started.
    started: Cell<usize>,
}

impl Harbour {
    fn open() -> Self {
        let shape = Shape { masters: 3, nodes: 2, runtime: "sim" };
        let cluster = Cluster::for_failover(Path::new(env!("CARGO_BIN_EXE_barque")), shape).expect("a cluster");
        let folder = tempfile::tempdir().expect("a folder");
        let masters = cluster.masters().expect("the masters");
        let follower = masters.into_iter().find(|master| master.role == "follower").expect("a follower").name;
        let ways = [("gateway", "barque"), ("follower", follower.as_str())].map(|(name, context)| {
            let mut file = Kubeconfig::load(&cluster.kubeconfig()).expect("the kubeconfig");
            file.current = context.to_owned();
            let kubeconfig = folder.path().join(name);
            file.save(&kubeconfig).expect("a kubeconfig of the way");
            cluster.kubectl(&["create", "namespace", name]).expect("its namespace");
            Way { name, kubeconfig }
        });
        cluster.settle().expect("the accounts of the namespaces");
        Self { cluster, folder, follower, ways, started: Cell::new(0) }
    }

    /// Starts a program on a way, with a log of its own.
    fn start(&self, way: &Way, name: &str, command: &mut Command) -> Program {
        self.started.set(self.started.get() + 1);
        let log = self.folder.path().join(format!("log-{}", self.started.get()));
        let command =
            command.env("KUBECONFIG", &way.kubeconfig).env("PYTHONUNBUFFERED", "1").env("PYTHONDONTWRITEBYTECODE", "1");
        Program { name: format!("{name} through the {}", way.name), running: Running::start(command, &log) }
    }

    /// Kills the leader, which is not the master that the second way leads to, and waits for the next one.
    fn kill_leader(&self) {
        let mut leader = self.cluster.leader().expect("a leader");
        if leader.name == self.follower {
            // A busy machine has moved the leadership. It moves on when the leader stands still.
            self.cluster.signal(leader.pid, Signal::SIGSTOP).expect("it runs");
            let next = self.leader_after(&leader);
            self.cluster.signal(leader.pid, Signal::SIGCONT).expect("it runs");
            leader = next;
        }
        self.cluster.signal(leader.pid, Signal::SIGKILL).expect("it runs");
        let next = self.leader_after(&leader);
        eprintln!("{} was killed, {} leads", leader.name, next.name);
    }

    fn leader_after(&self, old: &Master) -> Master {
        let another = |master: &Master| master.role == "leader" && master.name != old.name;
        let look = || Ok(self.cluster.masters()?.into_iter().find(another));
        self.cluster.wait("another leader", PATIENCE, look).expect("one of the others")
    }

    /// Runs kubectl in the namespace of a way, through the gateway.
    fn kubectl(&self, way: &Way, line: &str) -> String {
        let arguments: Vec<&str> = ["-n", way.name].into_iter().chain(line.split_whitespace()).collect();
        self.cluster.kubectl(&arguments).unwrap_or_else(|error| panic!("kubectl {line}: {error}"))
    }

    /// Waits until what kubectl prints of something is this.
    fn shows(&self, way: &Way, line: &str, expected: &str) {
        let arguments: Vec<&str> = ["-n", way.name].into_iter().chain(line.split_whitespace()).collect();
        let look = || Ok((self.cluster.kubectl(&arguments)? == expected).then_some(()));
        let shown = self.cluster.wait(&format!("{expected:?} through the {}", way.name), PATIENCE, look);
        shown.unwrap_or_else(|error| panic!("kubectl {line}: {error}; now: {:?}", self.cluster.kubectl(&arguments)));
    }

    /// Waits until events tell that all this has happened to an object.
    fn told(&self, way: &Way, name: &str, reasons: &[&str]) {
        let selector = format!("involvedObject.name={name}");
        let reason = "jsonpath={.items[*].reason}";
        let events = ["-n", way.name, "get", "events", "--field-selector", &selector, "-o", reason];
        let look = || {
            let told = self.cluster.kubectl(&events)?;
            Ok(reasons.iter().all(|reason| told.contains(reason)).then_some(()))
        };
        self.cluster.wait(&format!("events {reasons:?} of {name}"), PATIENCE, look).expect("they are told");
    }
}

/// A client at work. When a test fails, what it said is shown.
struct Program {
    name: String,
    running: Running,
}

impl Program {
    /// Waits until it has said something.
    fn says(&mut self, words: &str) {
        let Self { name, running } = self;
        until(&format!("{words:?} of {name}"), || {
            let said = running.log().contains(words);
            assert!(said || running.ended().is_none(), "{name} has ended");
            said.then_some(())
        });
    }

    /// Waits for its end, which must be a good one, and returns what it said.
    fn finish(&mut self) -> String {
        let status = self.running.wait();
        assert!(status.success(), "{}: {status}", self.name);
        self.running.log()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.running.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("== {}\n{}", self.name, lines[lines.len().saturating_sub(60)..].join("\n"));
        }
    }
}

/// A file beside this one.
fn beside(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/api/clients").join(name)
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}
