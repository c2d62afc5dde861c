//! A person with a home directory, who runs `barque` and kubectl.

use std::path::{Path, PathBuf};
use std::process::Command;

use client::{Call, Client, Endpoints, Kubeconfig};
use harness::fixture::{Process, run};
use harness::{Cluster, Error, Shape};
use serde_json::Value;
use testkit::until;

pub const BARQUE: &str = env!("CARGO_BIN_EXE_barque");

pub fn cluster(masters: u8, nodes: u8) -> Cluster {
    Cluster::for_failover(Path::new(BARQUE), Shape { masters, nodes, runtime: "sim" }).expect("a cluster")
}

pub fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).expect("a file")).expect("JSON")
}

/// The URL of a master's API.
pub fn url(cluster: &Cluster, master: &str) -> String {
    let config = read_json(&cluster.dir().join(master).join("config.json"));
    format!("https://{}", config["api"]["listen"].as_str().expect("an address"))
}

/// A client of the first master without a credential.
pub fn stranger(cluster: &Cluster) -> Client {
    let file = Kubeconfig { credential: None, ..Kubeconfig::load(&cluster.kubeconfig()).expect("a kubeconfig") };
    file.client(Endpoints::parse(&url(cluster, "master-1")).expect("an address")).expect("a client")
}

/// The status and the body of one request to a client's first server.
pub fn send(client: &Client, call: Call) -> (u16, String) {
    let (runtime, server) = (tokio::runtime::Runtime::new().expect("a runtime"), &client.endpoints().addresses()[0]);
    client.reconnect();
    let response = runtime.block_on(client.request_to(server, call.deadline(testkit::PATIENCE))).expect("a response");
    (response.status.as_u16(), String::from_utf8_lossy(&response.body).into_owned())
}

/// Checks that no file of the cluster has a secret: logs, audit logs, and the databases with their journals.
pub fn assert_nowhere(cluster: &Cluster, secret: &str) {
    let found = Command::new("grep").args(["-rlsF", "--", secret]).arg(cluster.dir()).output().expect("grep");
    assert!(secret.len() > 10 && found.stdout.is_empty(), "{found:?}");
}

#[track_caller]
pub fn assert_refused(outcome: Result<String, Error>, words: &str) {
    assert!(matches!(&outcome, Err(Error::Command { output, .. }) if output.contains(words)), "{words}: {outcome:?}");
}

pub struct Person {
    pub home: tempfile::TempDir,
    pub browser: PathBuf,
}

impl Person {
    pub fn new() -> Self {
        Self { home: tempfile::tempdir().expect("a folder"), browser: "false".into() }
    }

    pub fn with(kubeconfig: &str) -> Self {
        let person = Self::new();
        identity::files::write_private(&person.kubeconfig(), kubeconfig.as_bytes()).expect("a kubeconfig");
        person
    }

    /// With a copy of the cluster's own kubeconfig.
    pub fn administrator(cluster: &Cluster) -> Self {
        Self::with(&std::fs::read_to_string(cluster.kubeconfig()).expect("a kubeconfig"))
    }

    /// With this user entry, for the cluster's gateway.
    pub fn with_user(cluster: &Cluster, user: &Value) -> Self {
        let file = Kubeconfig { credential: None, ..Kubeconfig::load(&cluster.kubeconfig()).expect("a kubeconfig") };
        Self::with(&file.to_yaml().replace("user: {}", &format!("user: {user}")))
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.home.path().join(".kube/config")
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.home.path().join(name), content).expect("a file");
    }

    /// A line for the shell that begins with `barque` or `kubectl`.
    fn command(&self, line: &str) -> Command {
        let (name, arguments) = line.split_once(' ').expect("arguments");
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec \"$0\" {arguments}")]);
        command.arg(if name == "barque" { BARQUE.into() } else { harness::kubectl_binary() });
        command.current_dir(&self.home).env("HOME", self.home.path()).env("BROWSER", &self.browser);
        command.env("KUBECONFIG", self.kubeconfig());
        command
    }

    pub fn tries(&self, line: &str) -> Result<String, Error> {
        run(&mut self.command(line))
    }

    /// Runs a command that succeeds and prints these words.
    #[track_caller]
    pub fn does(&self, line: &str, words: &str) -> String {
        let output = self.tries(line).expect("success");
        eprint!("$ {line}\n{output}");
        assert!(output.contains(words), "{line}: no {words:?} in {output}");
        output
    }

    #[track_caller]
    pub fn is_refused(&self, line: &str, words: &str) {
        assert_refused(self.tries(line), words);
    }

    /// Starts a command, and waits until it prints these words.
    #[track_caller]
    pub fn starts(&self, line: &str, words: &str) -> Process {
        let process = Process::start(&mut self.command(line), &self.home.path().join(base::random::suffix(8)));
        let process = process.expect("a process");
        until(line, || if process.log().contains(words) { Ok(()) } else { Err(process.log()) });
        process
    }

    /// Starts a watch that is open once it has printed an event.
    pub fn watches(&self, flags: &str) -> Process {
        self.starts(&format!("kubectl {flags} get --raw /api/v1/namespaces/default/services?watch=1"), "ADDED")
    }
}

#[track_caller]
pub fn assert_ends(mut process: Process) -> String {
    until("the end of a command", || process.ended().expect("its state").ok_or_else(|| process.log()));
    process.log()
}
