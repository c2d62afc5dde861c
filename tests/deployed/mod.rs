//! Masters and nodes as docs/deployment.md starts them: processes with a configuration file, a folder and an address
//! each.
//!
//! [`chaos::Cluster`] is what `barque up` starts; this is for tests that need single processes.

// Each test program uses its own part.
#![allow(dead_code)]

use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use chaos::Timers;
use client::{Address, Call, Client, Endpoints, Kubeconfig};
use identity::{ReloadableCert, tls};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
#[allow(unused_imports)]
pub use testkit::{PATIENCE, until};

/// The program under test.
pub const BARQUE: &str = env!("CARGO_BIN_EXE_barque");

/// Ports that nobody else takes while this test runs.
pub fn free_ports<const N: usize>() -> [u16; N] {
    base::ports::for_process().expect("free ports")
}

/// A process, what it writes going to a file. Killed when dropped.
pub struct Running {
    child: Child,
    log: PathBuf,
}

impl Running {
    /// Starts a command; its output is added to `log`.
    pub fn start(command: &mut Command, log: &Path) -> Self {
        let file = std::fs::OpenOptions::new().create(true).append(true).open(log).expect("a log");
        let errors = file.try_clone().expect("a log");
        let child = command.stdin(Stdio::null()).stdout(file).stderr(errors).spawn().expect("it starts");
        Self { child, log: log.to_owned() }
    }

    /// Starts `barque ARGUMENTS`.
    pub fn barque(arguments: &[&str], log: &Path) -> Self {
        Self::start(Command::new(BARQUE).args(arguments), log)
    }

    /// What it has written so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Signals it.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.child.id()).expect("a pid"));
        kill(pid, signal).expect("it runs");
    }

    /// How it ended, when it has.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child")
    }

    /// Waits for its end.
    pub fn wait(&mut self) -> ExitStatus {
        let log = self.log.clone();
        until(&format!("the end of the process that logs to {}", log.display()), || self.ended())
    }

    /// Stops it in order, which must end with 0.
    pub fn stop(&mut self) {
        self.signal(Signal::SIGTERM);
        let status = self.wait();
        assert!(status.success(), "{status}: {}", self.log());
    }

    /// Kills it.
    pub fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        assert_eq!(self.wait().signal(), Some(Signal::SIGKILL as i32));
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended long ago.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A master's place: what is in its configuration file.
pub struct Place {
    /// Its folder; the data lies in `data` below it, the configuration beside it.
    pub dir: PathBuf,
    /// `host:port` of its API.
    pub api: String,
    /// `host:port` for other masters.
    pub peers: String,
    config: PathBuf,
    log: PathBuf,
}

impl Place {
    /// Writes the configuration of a master at `address`, which is the sample of `config/` with names, places and
    /// [`Timers::CALM`] filled in.
    pub fn make(folder: &Path, name: &str, address: &str, join: Option<(&str, &Path)>) -> Self {
        let [api, peers] = free_ports::<2>().map(|port| format!("{address}:{port}"));
        let (config, log) = (folder.join(format!("{name}.yaml")), folder.join(format!("{name}.log")));
        let place = Self { dir: folder.join(name), api, peers, config, log };
        let mut text = include_str!("../../config/master.yaml")
            .replace("name: master-1", &format!("name: {name}"))
            .replace("/var/lib/barque/master", &place.dir.display().to_string());
        for (port, own) in [("6443", &place.api), ("6444", &place.peers)] {
            text = text.replace(&format!("10.0.0.1:{port}"), own).replace(&format!("0.0.0.0:{port}"), own);
        }
        if let Some((master, token)) = join {
            text.push_str(&format!("join: {{masters: ['{master}'], tokenFile: '{}'}}\n", token.display()));
        }
        std::fs::write(&place.config, text).expect("a file");
        place.replace_timers(Timers::PRODUCTION, Timers::CALM);
        place
    }

    /// The same with the timers of the sample, for tests in which masters or nodes fail.
    pub fn for_failover(folder: &Path, name: &str, address: &str, join: Option<(&str, &Path)>) -> Self {
        let place = Self::make(folder, name, address, join);
        place.replace_timers(Timers::CALM, Timers::PRODUCTION);
        place
    }

    fn replace_timers(&self, old: Timers, new: Timers) {
        let (old, new) = (old.configuration(), new.configuration());
        for (key, value) in old.as_object().expect("an object") {
            self.edit(&format!("{key}: {value}"), &format!("{key}: {}", new[key]));
        }
    }

    /// Changes the configuration.
    pub fn edit(&self, from: &str, to: &str) {
        let text = std::fs::read_to_string(&self.config).expect("a file");
        assert!(text.contains(from), "{from} is not in {text}");
        std::fs::write(&self.config, text.replace(from, to)).expect("a file");
    }

    /// The arguments that run it.
    pub fn arguments(&self) -> [&str; 3] {
        ["master", "--config", self.config.to_str().expect("a name")]
    }

    /// Where it logs.
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Runs the master.
    pub fn start(&self) -> Running {
        Running::barque(&self.arguments(), &self.log)
    }

    /// Runs the master and waits until it is ready.
    pub fn start_ready(&self) -> Running {
        let mut running = self.start();
        self.ready(&mut running);
        running
    }

    /// Waits until the master is ready.
    pub fn ready(&self, running: &mut Running) {
        let caller = until("the master's certificates", || {
            assert!(running.ended().is_none(), "the master has ended: {}", running.log());
            self.dir.join("master.json").exists().then(|| self.caller())
        });
        until("a ready master", || {
            assert!(running.ended().is_none(), "the master has ended: {}", running.log());
            (caller.get("/readyz")?.0 == 200).then_some(())
        });
    }

    /// An administrator's kubeconfig for these servers, made by `barque kubeconfig` from this master's folder.
    pub fn kubeconfig(&self, path: &Path, servers: &[&str]) {
        let servers = servers.join(",");
        let dir = self.dir.to_str().expect("a name");
        std::fs::write(path, barque(&["kubeconfig", "--dir", dir, "--servers", &servers])).expect("a file");
    }

    /// An administrator who speaks to this master alone.
    pub fn caller(&self) -> Caller {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("kubeconfig");
        self.kubeconfig(&path, &[&self.api]);
        Caller::new(&path)
    }
}

/// Waits until the controllers are idle and these masters have applied everything: see [`chaos::settle()`].
pub fn settle(masters: &[&Place]) {
    let clients: Vec<Client> = masters.iter().map(|master| master.caller().client).collect();
    chaos::settle_blocking(&clients).unwrap_or_else(|error| panic!("{error}"));
}

/// Runs `barque ARGUMENTS`, which must succeed, and returns its standard output.
pub fn barque(arguments: &[&str]) -> String {
    let output = Command::new(BARQUE).args(arguments).output().expect("barque starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "barque {}: {errors}", arguments.join(" "));
    String::from_utf8(output.stdout).expect("text")
}

/// Runs `kubectl LINE` with a kubeconfig: what it printed, or what it complained.
pub fn kubectl(kubeconfig: &Path, line: &str) -> Result<String, String> {
    let mut command = Command::new(chaos::kubectl_binary());
    let output = command.arg("--kubeconfig").arg(kubeconfig).args(line.split_whitespace()).output();
    let output = output.expect("kubectl starts; make test fetches it");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Where ConfigMaps are.
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn config_map(name: &str, data: &str) -> serde_json::Value {
    serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"filler": data}})
}

/// An administrator of the cluster, one call at a time.
pub struct Caller {
    client: Client,
    runtime: tokio::runtime::Runtime,
}

impl Caller {
    /// The user of a kubeconfig, who speaks to its servers.
    pub fn new(kubeconfig: &Path) -> Self {
        let file = Kubeconfig::load(kubeconfig).expect("a kubeconfig");
        let own = file.credential.clone().map(ReloadableCert::new).transpose().expect("a certificate");
        let servers = Endpoints::in_order(file.servers.iter().map(|server| server.address.clone()));
        let client = Client::new(servers.expect("servers"), tls::api_client(&file.trust, own).expect("TLS"));
        Self { client, runtime: tokio::runtime::Runtime::new().expect("a runtime") }
    }

    fn server(&self) -> Address {
        self.client.endpoints().current()
    }

    /// GET, once: the status code and the body; `None` without an answer.
    pub fn get(&self, path: &str) -> Option<(u16, String)> {
        self.call(Call::get(path).deadline(Duration::from_secs(10)))
    }

    /// Creates a ConfigMap with that many bytes; whether it was acknowledged.
    pub fn create(&self, name: &str, bytes: usize) -> bool {
        self.try_create(name, bytes).is_some_and(|(code, _)| code == 201)
    }

    /// The same: what was answered.
    pub fn try_create(&self, name: &str, bytes: usize) -> Option<(u16, String)> {
        let call = Call::new(http::Method::POST, CONFIG_MAPS).json(&config_map(name, &"x".repeat(bytes)));
        self.call(call.deadline(Duration::from_secs(10)))
    }

    /// Puts other data into a ConfigMap.
    pub fn replace(&self, name: &str, data: &str) -> Option<(u16, String)> {
        let call = Call::new(http::Method::PUT, format!("{CONFIG_MAPS}/{name}")).json(&config_map(name, data));
        self.call(call.deadline(Duration::from_secs(10)))
    }

    /// Deletes a ConfigMap.
    pub fn delete(&self, name: &str) -> Option<(u16, String)> {
        let call = Call::new(http::Method::DELETE, format!("{CONFIG_MAPS}/{name}"));
        self.call(call.deadline(Duration::from_secs(10)))
    }

    fn call(&self, call: Call) -> Option<(u16, String)> {
        let answer = self.runtime.block_on(self.client.request_to(&self.server(), call)).ok()?;
        Some((answer.status.as_u16(), String::from_utf8_lossy(&answer.body).into_owned()))
    }
}
