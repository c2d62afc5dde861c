//! A local cluster of real processes, started by `barque up` and removed when dropped.

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use client::Client;
use identity::epoch::founded_as;
use nix::sys::signal::Signal;
use serde_json::Value;
use sha2::{Digest, Sha256};
use testkit::{PATIENCE, Wait, precondition};

use crate::fixture::{self, Access, run};
use crate::shared::Shared;
use crate::{Error, Timers, settle_blocking, wait_blocking};

/// What to start.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    /// Number of masters.
    pub masters: u8,
    /// Number of nodes.
    pub nodes: u8,
    /// `docker` or `sim`.
    pub runtime: &'static str,
}

/// A master as `barque status` shows it.
#[derive(Debug, Clone)]
pub struct Master {
    /// Its name.
    pub name: String,
    /// Its process.
    pub pid: i32,
    /// `leader`, `follower`, …
    pub role: String,
}

/// A node as `barque status` shows it.
#[derive(Debug, Clone)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// The process of its agent; 0 when it does not run.
    pub pid: i32,
    /// Whether it is Ready.
    pub ready: bool,
}

/// A running cluster. Dropping it stops and removes everything, also after a panic; a shared one goes after its last user.
#[derive(Debug)]
pub struct Cluster {
    binary: PathBuf,
    dir: PathBuf,
    home: Home,
    shape: Shape,
    timers: Timers,
    up_seconds: f64,
    kubectl: PathBuf,
}

/// What keeps a cluster's folder.
#[derive(Debug)]
enum Home {
    Own { _folder: tempfile::TempDir },
    Shared { _hold: Shared },
}

impl Cluster {
    /// Starts a cluster with the given `barque` binary and [`Timers::CALM`], and waits until every node is Ready and the
    /// cluster has settled.
    ///
    /// # Errors
    /// [`Error::Command`] with what `barque up` printed.
    pub fn start(binary: &Path, shape: Shape) -> Result<Self, Error> {
        Self::create(binary, shape, Timers::CALM, |_| Ok(()))
    }

    /// As [`Cluster::start`], in a folder in which `prepare` has put files, such as a node's configuration.
    ///
    /// # Errors
    /// As [`Cluster::start`], and what `prepare` returns.
    pub fn start_prepared(
        binary: &Path,
        shape: Shape,
        prepare: impl FnOnce(&Path) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        Self::create(binary, shape, Timers::CALM, prepare)
    }

    /// Starts one master without agents. Nodes that a test creates as objects stay Ready for a day.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn without_agents(binary: &Path) -> Result<Self, Error> {
        let timers = Timers { node_grace: 24 * 60 * 60 * 1000, ..Timers::CALM };
        Self::create(binary, Shape { masters: 1, nodes: 0, runtime: "sim" }, timers, |_| Ok(()))
    }

    /// Starts a cluster with [`Timers::PRODUCTION`]: for measurements, and where masters or nodes fail or restart.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn for_failover(binary: &Path, shape: Shape) -> Result<Self, Error> {
        Self::start_in(binary, shape, |_| Ok(()))
    }

    /// As [`Cluster::for_failover`], in a folder that `fill` has filled with what another cluster left.
    ///
    /// # Errors
    /// As [`Cluster::start`], and what `fill` returns.
    pub fn start_in(binary: &Path, shape: Shape, fill: impl FnOnce(&Path) -> Result<(), Error>) -> Result<Self, Error> {
        Self::create(binary, shape, Timers::PRODUCTION, fill)
    }

    fn create(
        binary: &Path,
        shape: Shape,
        timers: Timers,
        fill: impl FnOnce(&Path) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        Self::create_below(&std::env::temp_dir(), binary, shape, timers, fill)
    }

    pub(crate) fn create_below(
        parent: &Path,
        binary: &Path,
        shape: Shape,
        timers: Timers,
        fill: impl FnOnce(&Path) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        let folder =
            tempfile::Builder::new().prefix("barque-").tempdir_in(parent).map_err(Error::system("make a folder"))?;
        let mut cluster = Self {
            binary: binary.to_owned(),
            dir: folder.path().to_owned(),
            home: Home::Own { _folder: folder },
            shape,
            timers,
            up_seconds: 0.0,
            kubectl: kubectl_binary(),
        };
        fill(cluster.dir())?;
        let began = Instant::now();
        cluster.up()?;
        cluster.up_seconds = began.elapsed().as_secs_f64();
        cluster.settle()?;
        Ok(cluster)
    }

    /// A calm cluster that all tests use which ask for this name and shape; the first one starts it. Who uses it leaves its processes and
    /// the work of the others alone.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn shared(binary: &Path, shape: Shape, name: &str) -> Result<Self, Error> {
        let name = format!("{name}-{}-{}-{}", shape.masters, shape.nodes, shape.runtime);
        let timers = Timers::CALM;
        let hold = Shared::join(&name, binary, |dir| up(binary, dir, shape, timers))?;
        let (binary, dir, kubectl) = (binary.to_owned(), hold.dir(), kubectl_binary());
        let cluster = Self { binary, dir, home: Home::Shared { _hold: hold }, shape, timers, up_seconds: 0.0, kubectl };
        cluster.settle()?;
        Ok(cluster)
    }

    /// The `barque` binary that belongs to the running program, or the one that `BARQUE_PROGRAM` names.
    ///
    /// # Errors
    /// [`Error::System`] when there is none.
    pub fn binary_beside() -> Result<PathBuf, Error> {
        match std::env::var_os("BARQUE_PROGRAM") {
            Some(path) => Ok(path.into()),
            None => program_beside("barque"),
        }
    }

    /// Starts what is not running, and waits until every node is Ready.
    ///
    /// # Errors
    /// [`Error::Command`] with what `barque up` printed.
    pub fn up(&self) -> Result<(), Error> {
        up(&self.binary, self.dir(), self.shape, self.timers)
    }

    /// Waits until the controllers are idle and every master that runs has applied everything: see [`crate::settle()`].
    ///
    /// # Errors
    /// [`Error::Late`] with what is still busy.
    pub fn settle(&self) -> Result<(), Error> {
        let masters = self.masters()?;
        let running = masters.iter().filter(|master| master.pid != 0);
        settle_blocking(&running.map(|master| self.master_client(&master.name)).collect::<Result<Vec<_>, _>>()?)
    }

    /// Seconds from the start of the first process to the last node's readiness.
    pub fn up_seconds(&self) -> f64 {
        self.up_seconds
    }

    /// The cluster's folder.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The kubeconfig; its default context is the gateway.
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir().join("kubeconfig")
    }

    /// Runs `barque ARGUMENTS --dir FOLDER`.
    ///
    /// # Errors
    /// [`Error::Command`] when it does not end with 0.
    pub fn barque(&self, arguments: &[&str]) -> Result<String, Error> {
        barque(&self.binary, self.dir(), arguments)
    }

    /// Runs a command of `barque` that takes `--kubeconfig`. Its arguments are separated by spaces.
    ///
    /// # Errors
    /// [`Error::Command`] when it fails.
    pub fn administer(&self, line: &str) -> Result<String, Error> {
        run(&mut self.admin_command(line))
    }

    /// As [`Self::administer`], without waiting for it.
    ///
    /// # Errors
    /// When it does not start.
    pub fn administer_in_background(&self, line: &str) -> Result<crate::fixture::Process, Error> {
        let log = self.dir().join(format!("command-{}.log", base::random::suffix(6)));
        crate::fixture::Process::start(&mut self.admin_command(line), &log)
    }

    fn admin_command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(line.split(' ')).arg("--kubeconfig").arg(self.kubeconfig());
        command
    }

    /// What `barque status -o json` shows.
    ///
    /// # Errors
    /// [`Error::Command`], or [`Error::Answer`] when it is not JSON.
    pub fn status(&self) -> Result<Value, Error> {
        let text = self.barque(&["status", "-o", "json"])?;
        serde_json::from_str(&text).map_err(|error| Error::Answer(format!("{error}: {text}")))
    }

    /// The masters.
    ///
    /// # Errors
    /// As [`Cluster::status`].
    pub fn masters(&self) -> Result<Vec<Master>, Error> {
        Ok(list(&self.status()?["masters"])
            .iter()
            .map(|master| Master { name: text(&master["name"]), pid: pid(&master["pid"]), role: text(&master["role"]) })
            .collect())
    }

    /// The nodes.
    ///
    /// # Errors
    /// As [`Cluster::status`].
    pub fn nodes(&self) -> Result<Vec<Node>, Error> {
        Ok(list(&self.status()?["nodes"])
            .iter()
            .map(|node| Node { name: text(&node["name"]), pid: pid(&node["pid"]), ready: node["ready"] == true })
            .collect())
    }

    /// The leader, once there is one.
    ///
    /// # Errors
    /// [`Error::Late`] when none shows in time.
    pub fn leader(&self) -> Result<Master, Error> {
        self.wait("a leader", PATIENCE, || Ok(self.masters()?.into_iter().find(|master| master.role == "leader")))
    }

    /// Term of the newest leader.
    ///
    /// # Errors
    /// As [`Cluster::status`].
    pub fn term(&self) -> Result<u64, Error> {
        self.status()?["term"].as_u64().ok_or_else(|| Error::Answer("the status has no term".into()))
    }

    /// Sends a signal to one of this cluster's processes.
    ///
    /// # Errors
    /// [`Error::Answer`] for a pid that is not this cluster's.
    pub fn signal(&self, pid: i32, signal: Signal) -> Result<(), Error> {
        let command_line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let ours = self.dir().to_string_lossy();
        if pid <= 1 || !String::from_utf8_lossy(&command_line).contains(&*ours) {
            return Err(Error::Answer(format!("process {pid} is not of this cluster")));
        }
        fixture::signal(pid, signal)
    }

    /// Waits until a process that was told to end has ended, so that [`Cluster::up`] finds it gone.
    ///
    /// # Errors
    /// [`Error::Late`] when it goes on.
    pub fn ended(&self, pid: i32) -> Result<(), Error> {
        self.wait(&format!("the end of process {pid}"), PATIENCE, || Ok(has_ended(pid).then_some(())))
    }

    /// Waits until `barque status` says that so many masters may fail; it does not count one that answers slowly.
    ///
    /// # Errors
    /// [`Error::Late`] with the last status.
    pub fn tolerates(&self, failures: u64) -> Result<(), Error> {
        self.wait(&format!("a cluster that tolerates {failures} failures"), PATIENCE, || {
            let status = self.status()?;
            if status["tolerates"] == failures { Ok(Some(())) } else { Err(Error::Answer(status.to_string())) }
        })
    }

    /// Kills a node as a power cut would: its agent, its router and its containers.
    ///
    /// # Errors
    /// [`Error::Late`] when the engine does not kill them.
    pub fn kill_node(&self, node: &Node) -> Result<(), Error> {
        self.signal(node.pid, Signal::SIGKILL)?;
        self.ended(node.pid)?;
        // While the router answers, the node keeps its pods.
        let hash = Sha256::digest(format!("{}/{}", self.id()?, node.name));
        let router = format!("barque-{:010x}", hash[..5].iter().fold(0_u64, |id, byte| (id << 8) | u64::from(*byte)));
        if Path::new("/run/netns").join(&router).exists() {
            run(Command::new("ip").args(["netns", "delete", &router]))?;
        }
        let label = format!("label=io.barque.node={}", node.name);
        let cluster = format!("label=io.barque.cluster={}", self.id()?);
        // A container may end by itself between the list and the kill, and an agent's last call may still start one.
        self.wait("the node's containers to be dead", PATIENCE, || {
            let listed = run(Command::new("docker").args(["ps", "-q", "--filter", &label, "--filter", &cluster]))?;
            let ids: Vec<&str> = listed.split_whitespace().collect();
            if ids.is_empty() {
                return Ok(Some(()));
            }
            run(Command::new("docker").arg("kill").args(ids)).map(|_| None)
        })
    }

    /// Copies what the processes have logged, and the cluster's status as it is now, to a folder that stays.
    ///
    /// # Errors
    /// [`Error::System`] when it cannot be copied.
    pub fn keep_logs(&self) -> Result<PathBuf, Error> {
        let kept = fixture::keep_logs(self.dir())?;
        // A cluster in trouble may have no status; its error says something too.
        let status = self.status().map_or_else(|error| error.to_string(), |status| format!("{status:#}"));
        std::fs::write(kept.join("status"), status).map_err(Error::system("keep the status"))?;
        Ok(kept)
    }

    /// How often the agents have logged that they began to lose heartbeats.
    ///
    /// # Errors
    /// When a log cannot be read.
    pub fn heartbeat_outages(&self) -> Result<usize, Error> {
        let count = |node: &Node| {
            let log = std::fs::read_to_string(self.dir().join(&node.name).join("log"));
            Ok(log.map_err(Error::system("read an agent's log"))?.matches("no master accepted the heartbeat").count())
        };
        self.nodes()?.iter().map(count).sum()
    }

    /// Ids of this cluster's running containers.
    ///
    /// # Errors
    /// [`Error::Command`] when the engine does not answer.
    pub fn containers(&self) -> Result<BTreeSet<String>, Error> {
        let cluster = format!("label=io.barque.cluster={}", self.id()?);
        let listed = run(Command::new("docker").args(["ps", "-q", "--filter", &cluster]))?;
        Ok(listed.split_whitespace().map(str::to_owned).collect())
    }

    /// The cluster's id.
    ///
    /// # Errors
    /// [`Error::Answer`] when the founder's record cannot be read.
    pub fn id(&self) -> Result<String, Error> {
        Ok(founded_as(&fixture::cluster_id(&self.dir().join("master-1"))?).to_owned())
    }

    /// A client that goes through the gateway only, as kubectl does.
    ///
    /// # Errors
    /// [`Error::Client`] when the kubeconfig cannot be used.
    pub fn gateway_client(&self) -> Result<Client, Error> {
        self.client(|name| name == "barque")
    }

    /// A client of one master.
    ///
    /// # Errors
    /// [`Error::Client`] when the kubeconfig cannot be used.
    pub fn master_client(&self, master: &str) -> Result<Client, Error> {
        self.client(|name| name == master)
    }

    /// A client that knows all masters and goes through no gateway.
    ///
    /// # Errors
    /// [`Error::Client`] when the kubeconfig cannot be used.
    pub fn masters_client(&self) -> Result<Client, Error> {
        self.client(|name| name != "barque")
    }

    fn client(&self, wanted: impl Fn(&str) -> bool) -> Result<Client, Error> {
        Access::load(&self.kubeconfig())?.client(wanted)
    }

    /// The same cluster; what is started from now on runs another `barque` program.
    pub fn with_program(mut self, binary: &Path) -> Self {
        binary.clone_into(&mut self.binary);
        self
    }

    /// The same cluster, driven by another kubectl.
    pub fn with_kubectl(mut self, kubectl: PathBuf) -> Self {
        self.kubectl = kubectl;
        self
    }

    /// Runs `kubectl ARGUMENTS` with this cluster's kubeconfig; the client of [`Cluster::with_kubectl`], else the one named by
    /// `KUBECTL`, else the one on the PATH.
    ///
    /// # Errors
    /// [`Error::Command`] when it does not end with 0.
    pub fn kubectl(&self, arguments: &[&str]) -> Result<String, Error> {
        run(&mut self.kubectl_command(arguments))
    }

    /// The command that [`Cluster::kubectl`] runs, for tests that want its pieces.
    pub fn kubectl_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.kubectl);
        command.arg("--kubeconfig").arg(self.kubeconfig()).args(arguments);
        command
    }

    /// Waits until `look` finds something.
    ///
    /// # Errors
    /// [`Error::Late`] when it does not in time, with the last error seen.
    pub fn wait<T>(
        &self,
        what: &str,
        patience: Duration,
        look: impl Fn() -> Result<Option<T>, Error>,
    ) -> Result<T, Error> {
        wait_blocking(what, patience, look)
    }
}

fn has_ended(pid: i32) -> bool {
    base::process::stat(pid).is_none()
}

fn barque(binary: &Path, dir: &Path, arguments: &[&str]) -> Result<String, Error> {
    run(Command::new(binary).args(arguments).arg("--dir").arg(dir))
}

fn up(binary: &Path, dir: &Path, shape: Shape, timers: Timers) -> Result<(), Error> {
    let (masters, nodes) = (shape.masters.to_string(), shape.nodes.to_string());
    let arguments = ["up", "--detach", "--masters", &masters, "--nodes", &nodes, "--runtime", shape.runtime];
    let mut command = Command::new(binary);
    // Earlier releases ignore the variable, and would refuse the flag.
    command.env("BARQUE_TIMERS", timers.configuration().to_string());
    run(command.args(arguments).arg("--dir").arg(dir)).map(drop)
}

/// A program of this workspace: beside the running one, or in a folder above a test program.
///
/// # Errors
/// [`Error::System`] when it is not built.
pub fn program_beside(name: &str) -> Result<PathBuf, Error> {
    let own = std::env::current_exe().map_err(Error::system("find this program"))?;
    let missing = || std::io::Error::from(std::io::ErrorKind::NotFound);
    // Cargo puts a test program into `build/PACKAGE/HASH/out` below the directory of the programs.
    own.ancestors()
        .skip(1)
        .take(5)
        .map(|folder| folder.join(name))
        .find(|path| path.is_file())
        .ok_or_else(missing)
        .map_err(Error::system(format!("find the program `{name}`; build it with `cargo build --workspace`")))
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if matches!(self.home, Home::Shared { .. }) {
            return;
        }
        let status = self.status().unwrap_or_default();
        let pids = |role: &str| list(&status[role]).iter().map(|process| pid(&process["pid"])).collect::<Vec<_>>();
        let signal_all = |pids: &[i32], signal: Signal| pids.iter().for_each(|pid| drop(self.signal(*pid, signal)));
        let (masters, nodes) = (pids("masters"), pids("nodes"));
        // A frozen process takes no SIGTERM.
        signal_all(&masters, Signal::SIGCONT);
        signal_all(&nodes, Signal::SIGCONT);
        if masters.len() > 1 {
            // A leader that stops in order waits seconds for a successor. Agents end before it, as in `barque down`.
            signal_all(&nodes, Signal::SIGTERM);
            let agents = Wait::new("the end of the agents").within(Duration::from_secs(8));
            let _left_to_down = agents.poll(|| nodes.iter().all(|pid| has_ended(*pid)));
            signal_all(&masters, Signal::SIGKILL);
        }
        // In a process group of its own, the command is out of reach of Ctrl-C.
        let mut down = Command::new(&self.binary);
        down.args(["down", "--purge", "--dir"]).arg(self.dir()).process_group(0);
        if let Err(error) = run(&mut down) {
            eprintln!("the cluster in {} could not be removed: {error}", self.dir().display());
        }
    }
}

/// kubectl as named by `KUBECTL`, on the PATH, or as `make test` has fetched it.
pub fn kubectl_binary() -> PathBuf {
    if let Some(named) = std::env::var_os("KUBECTL") {
        return named.into();
    }
    precondition::kubectl().unwrap_or_else(|| "kubectl".into())
}

/// Whether a Docker engine answers.
pub fn engine_answers() -> bool {
    run(Command::new("docker").arg("version")).is_ok()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or("").to_owned()
}

fn pid(value: &Value) -> i32 {
    value.as_i64().and_then(|pid| i32::try_from(pid).ok()).unwrap_or(0)
}
