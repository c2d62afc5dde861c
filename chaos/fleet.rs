//! Masters as processes, each in a network namespace of its own and on a disk that can lose its power.

mod bandwidth;
mod connections;
mod files;
mod members;
mod recovery;
mod snapshots;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use client::{Call, Client};
use identity::Credential;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::clock::Clock;

use crate::{Disk, Trouble};
pub use connections::Socket;
pub use files::{FileKind, Flip};
pub use harness::fixture::Timers;
use harness::fixture::{self, Access, Admin, Founding, Join, MasterConfig, Process, QUESTION, log_tail, write_config};
pub use harness::wait;
use harness::{Error, World};

const API_PORT: u16 = 6443;
const PEER_PORT: u16 = 6444;
/// How long a sync of a healthy disk takes, as on a good SSD.
const SYNC: Duration = Duration::from_millis(1);
/// Few entries between snapshots, so that members which were away get one.
pub(crate) const SNAPSHOT_EVERY: u64 = 300;
/// How long a master may take to get ready.
const READY: Duration = Duration::from_secs(30);

/// What runs as a master: the program, and what comes before `--config FILE`.
#[derive(Debug, Clone)]
pub struct Program {
    /// The binary.
    pub path: PathBuf,
    /// Its first arguments.
    pub arguments: Vec<String>,
}

impl Program {
    /// The program `barque`.
    pub fn barque(path: PathBuf) -> Self {
        Self { path, arguments: vec!["master".into()] }
    }
}

/// What one master says about the cluster.
#[derive(Debug, Clone)]
pub struct View {
    /// Its raft id.
    pub id: u64,
    /// Whether it leads.
    pub leads: bool,
    /// Its term.
    pub term: u64,
    /// Its revision.
    pub revision: u64,
    /// Checksum over the whole history up to the revision.
    pub chain: String,
    /// Index of its newest snapshot.
    pub snapshot: u64,
}

struct Seat {
    child: Option<Process>,
    frozen: bool,
    /// Whether it runs the other release.
    is_other: bool,
    clock: Option<Clock>,
    /// Its port for other masters, which changes when it moves.
    peer_port: u16,
    /// For [`Fleet::take_log_lines`].
    log_lines_taken: usize,
    // Dropped last: it unmounts.
    disk: Disk,
}

/// Masters and simulated nodes, started one by one. Dropping it ends all of them.
pub struct Fleet {
    world: World,
    folder: PathBuf,
    program: Program,
    /// Another release, to which masters go at a restart and back.
    other: Option<Program>,
    admin: Admin,
    timers: Timers,
    seats: Vec<Seat>,
    nodes: Vec<Process>,
    gateway: Option<Process>,
    access: Option<Access>,
}

impl Fleet {
    /// Starts `masters` masters of `program`, one after the other, and waits until all vote.
    ///
    /// # Errors
    /// [`Error::Late`] when one does not get ready; its log says why.
    pub async fn start(
        world: World,
        folder: &Path,
        barque: &Path,
        program: Program,
        masters: usize,
        timers: Timers,
    ) -> Result<Self, Error> {
        Self::start_founded_by(None, world, folder, barque, program, masters, timers).await
    }

    /// As [`Fleet::start`], but an `earlier` release founds the cluster, which therefore keeps that release's level.
    ///
    /// # Errors
    /// As [`Fleet::start`].
    pub async fn start_founded_by(
        earlier: Option<Program>,
        world: World,
        folder: &Path,
        barque: &Path,
        program: Program,
        masters: usize,
        timers: Timers,
    ) -> Result<Self, Error> {
        let seats = (0..masters)
            .map(|number| {
                let disk = Disk::mount_with(&seat_dir(folder, number), SYNC)?;
                Ok(Seat {
                    child: None,
                    frozen: false,
                    is_other: false,
                    clock: None,
                    peer_port: PEER_PORT,
                    log_lines_taken: 0,
                    disk,
                })
            })
            .collect::<Result<_, Error>>()?;
        let admin = Admin { barque: barque.to_owned(), kubeconfig: folder.join("kubeconfig") };
        let mut fleet = Self {
            world,
            folder: folder.to_owned(),
            program,
            other: earlier,
            admin,
            timers,
            seats,
            nodes: Vec::new(),
            gateway: None,
            access: None,
        };
        fleet.seats[0].is_other = fleet.other.is_some();
        fleet.configure(0, None)?;
        fleet.launch(0)?;
        let founding = Founding {
            admin: fleet.admin.clone(),
            apis: fleet.apis(),
            dir: fleet.dir(0),
            log: fleet.log_path(&name_of(0)),
            ready_within: READY,
            patience: Duration::from_secs(20),
        };
        fleet.access = Some(founding.found().await?);
        if fleet.other.take().is_some() {
            fleet.restart(0).await?;
        }
        for (host, join) in (1..).zip(founding.joins()?) {
            fleet.configure(host, Some(join))?;
            fleet.launch(host)?;
        }
        fleet.all_ready().await?;
        Ok(fleet)
    }

    /// Starts simulated nodes beside the masters and waits until they are Ready.
    ///
    /// # Errors
    /// [`Error::Late`] when one does not get Ready.
    pub async fn add_nodes(&mut self, nodes: usize) -> Result<(), Error> {
        let masters = self.addresses();
        for number in 1..=nodes {
            let (name, token) = (format!("node-{number}"), self.admin.token("node", 1)?);
            // It asks any master, and one with a planted stale read may not know the token yet.
            self.all_caught_up().await?;
            let dir = self.folder.join(&name);
            let mut command = Command::new(&self.admin.barque);
            command.args(["node", "--masters", &masters, "--token", token.trim(), "--name", &name, "--dir"]);
            command.arg(&dir).args(["--runtime", "sim", "--address", "10.77.0.1"]);
            let file = json!({"port": 10_250 + number, "gateway": format!("127.0.0.1:{}", 7_500 + number)});
            let config = self.folder.join(format!("{name}.json"));
            write_config(&config, &file)?;
            command.arg("--config").arg(&config);
            self.nodes.push(self.spawn(command, &name)?);
        }
        let client = self.client(0)?;
        wait("Ready nodes", Duration::from_secs(30), async || {
            let list = client.json(Call::get("/api/v1/nodes").deadline(QUESTION)).await?;
            let ready = |node: &Value| {
                let conditions = node["status"]["conditions"].as_array();
                conditions.is_some_and(|all| all.iter().any(|one| one["type"] == "Ready" && one["status"] == "True"))
            };
            let count = list["items"].as_array().map_or(0, |items| items.iter().filter(|node| ready(node)).count());
            Ok((count == nodes).then_some(()))
        })
        .await
    }

    /// Number of masters.
    pub fn len(&self) -> usize {
        self.seats.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.seats.is_empty()
    }

    /// The network between the masters.
    pub fn world(&self) -> &World {
        &self.world
    }

    /// Where a master's API listens.
    pub fn address(host: usize) -> std::net::SocketAddr {
        (World::address(host), API_PORT).into()
    }

    /// The API addresses of all masters, as flags take them.
    fn addresses(&self) -> String {
        self.apis().join(",")
    }

    fn apis(&self) -> Vec<String> {
        (0..self.len()).map(|host| Self::address(host).to_string()).collect()
    }

    fn peer_address(&self, host: usize) -> String {
        format!("{}:{}", World::address(host), self.seats[host].peer_port)
    }

    /// All masters but this one.
    pub fn others(&self, host: usize) -> Vec<usize> {
        (0..self.len()).filter(|other| *other != host).collect()
    }

    /// A client of one master only.
    ///
    /// # Errors
    /// [`Error::Client`] when the kubeconfig cannot be used.
    pub fn client(&self, host: usize) -> Result<Client, Error> {
        self.access()?.client_at(&Self::address(host).to_string(), None)
    }

    /// The same with another certificate.
    ///
    /// # Errors
    /// As [`Fleet::client`].
    pub fn client_as(&self, host: usize, credential: Credential) -> Result<Client, Error> {
        self.access()?.client_at(&Self::address(host).to_string(), Some(credential))
    }

    fn access(&self) -> Result<&Access, Error> {
        self.access.as_ref().ok_or_else(|| Error::Answer("there is no kubeconfig yet".into()))
    }

    /// Prints a kubeconfig on the first master; all clients use it from now on.
    fn print_kubeconfig(&self) -> Result<(), Error> {
        self.admin.print_kubeconfig(&self.dir(0), &self.addresses())?;
        self.access()?.reload(&self.admin.kubeconfig)
    }

    /// Starts a master that does not run.
    ///
    /// # Errors
    /// [`Error::System`] when its program cannot be started.
    pub fn launch(&mut self, host: usize) -> Result<(), Error> {
        if self.seats[host].child.is_some() {
            return Ok(());
        }
        let seat = &self.seats[host];
        let program = self.other.as_ref().filter(|_| seat.is_other).unwrap_or(&self.program);
        let mut command = self.world.command(host, &program.path);
        command.args(&program.arguments).arg("--config").arg(self.config_path(host));
        seat.clock.iter().for_each(|clock| clock.attach(&mut command));
        let child = self.spawn(command, &name_of(host))?;
        self.seats[host].child = Some(child);
        Ok(())
    }

    /// Ends a master at once, as a crash of its process does. Its disk keeps what was written.
    ///
    /// # Errors
    /// [`Error::System`] when the signal cannot be sent.
    pub fn kill(&mut self, host: usize) -> Result<(), Error> {
        if let Some(mut child) = self.seats[host].child.take() {
            child.kill()?;
        }
        self.seats[host].frozen = false;
        Ok(())
    }

    /// Cuts the power of these masters: their processes end, and what their disks had not synced is gone. Returns how many
    /// bytes were lost.
    ///
    /// # Errors
    /// [`Error::System`] when one cannot be killed, or its disk not be cut.
    pub fn cut_power(&mut self, hosts: &[usize]) -> Result<u64, Error> {
        for host in hosts {
            self.kill(*host)?;
        }
        let mut dropped = 0;
        for host in hosts {
            self.seats[*host].disk.cut_power()?;
            dropped += self.seats[*host].disk.counters().bytes_dropped;
        }
        Ok(dropped)
    }

    /// Stops a master's process where it is.
    ///
    /// # Errors
    /// [`Error::System`] when the signal cannot be sent.
    pub fn freeze(&mut self, host: usize) -> Result<(), Error> {
        self.seats[host].frozen = true;
        self.signal(host, Signal::SIGSTOP)
    }

    /// Lets it go on.
    ///
    /// # Errors
    /// [`Error::System`] when the signal cannot be sent.
    pub fn thaw(&mut self, host: usize) -> Result<(), Error> {
        self.seats[host].frozen = false;
        self.signal(host, Signal::SIGCONT)
    }

    /// From now on a master's disk behaves like this.
    pub fn trouble(&self, host: usize, trouble: Trouble) {
        self.seats[host].disk.trouble(trouble);
    }

    /// The syncs that a master's disk has not answered yet.
    pub fn syncs_waiting(&self, host: usize) -> u64 {
        self.seats[host].disk.counters().syncs_waiting
    }

    /// Masters that are restarted go to this release, and back at the next restart.
    pub fn alternate_with(&mut self, other: Option<Program>) {
        self.other = other;
    }

    /// Whether a master runs the other release.
    pub fn runs_other(&self, host: usize) -> bool {
        self.seats[host].is_other
    }

    /// Gives each master a clock of its own, from its next start on.
    ///
    /// # Errors
    /// [`Error::System`] without `libfaketime`.
    pub fn give_clocks(&mut self) -> Result<(), Error> {
        for host in 0..self.seats.len() {
            self.seats[host].clock = Some(Clock::new(self.folder.join(format!("clock-{}", host + 1)))?);
        }
        Ok(())
    }

    /// Sets the clock of a master that has one: off by so many seconds, and at this rate.
    ///
    /// # Errors
    /// [`Error::System`] when the file of the clock cannot be written.
    pub fn set_clock(&self, host: usize, seconds: i64, rate: f64) -> Result<(), Error> {
        self.seats[host].clock.as_ref().map_or(Ok(()), |clock| clock.set(seconds, rate))
    }

    /// The data folder of a master.
    pub fn dir(&self, host: usize) -> PathBuf {
        seat_dir(&self.folder, host)
    }

    /// Clears every fault: resumes frozen processes, resets clocks, heals partitions, repairs disks, restarts masters.
    ///
    /// # Errors
    /// As the single steps.
    pub fn clear_faults(&mut self) -> Result<(), Error> {
        self.world.heal()?;
        for host in 0..self.seats.len() {
            self.trouble(host, Trouble::None);
            self.set_clock(host, 0, 1.0)?;
            if self.seats[host].frozen {
                self.thaw(host)?;
            }
            self.reap(host)?;
            self.launch(host)?;
        }
        Ok(())
    }

    /// Forgets a master's process if it has ended by itself, and tells whether it had.
    ///
    /// # Errors
    /// [`Error::System`] when the process cannot be asked.
    pub fn reap(&mut self, host: usize) -> Result<bool, Error> {
        let Some(child) = &mut self.seats[host].child else { return Ok(false) };
        let ended = child.ended()?.is_some();
        if ended {
            self.seats[host].child = None;
        }
        Ok(ended)
    }

    /// A master's answer to `/barque/v1/status`.
    ///
    /// # Errors
    /// [`Error::Client`] when it does not answer.
    pub async fn status(&self, host: usize) -> Result<Value, Error> {
        Ok(self.client(host)?.json(Call::get("/barque/v1/status").deadline(QUESTION)).await?)
    }

    /// What a master says now; `None` when it does not answer.
    pub async fn view(&self, host: usize) -> Option<View> {
        let shown = self.status(host).await.ok()?;
        Some(View {
            id: shown["id"].as_u64()?,
            leads: shown["role"] == "leader",
            term: shown["term"].as_u64()?,
            revision: shown["revision"].as_u64()?,
            chain: shown["chain"].as_str()?.to_owned(),
            snapshot: shown["snapshot"].as_u64().unwrap_or(0),
        })
    }

    /// The leader and its term, once there is one.
    ///
    /// # Errors
    /// [`Error::Late`] when none shows within twenty seconds.
    pub async fn leader(&self) -> Result<(usize, u64), Error> {
        wait("a leader", Duration::from_secs(20), async || {
            let mut best = None;
            for host in 0..self.seats.len() {
                if self.seats[host].child.is_none() || self.seats[host].frozen {
                    continue;
                }
                if let Some(view) = self.view(host).await.filter(|view| view.leads) {
                    best = best.max(Some((view.term, host)));
                }
            }
            Ok(best.map(|(term, host)| (host, term)))
        })
        .await
    }

    /// Waits until every master is ready.
    ///
    /// # Errors
    /// [`Error::Late`] with the end of the log of the master that is not.
    pub async fn all_ready(&self) -> Result<(), Error> {
        for host in 0..self.seats.len() {
            self.ready(host).await?;
        }
        Ok(())
    }

    /// Waits until the controllers are idle and every master that runs has applied everything: see [`harness::settle()`].
    ///
    /// # Errors
    /// [`Error::Late`] with what is still busy.
    pub async fn settle(&self) -> Result<(), Error> {
        let running = (0..self.len()).filter(|host| self.seats[*host].child.is_some() && !self.seats[*host].frozen);
        harness::settle(&running.map(|host| self.client(host)).collect::<Result<Vec<_>, _>>()?).await
    }

    /// Waits until every master has applied what any of them has now.
    async fn all_caught_up(&self) -> Result<(), Error> {
        let revisions = async || {
            let views = futures::future::join_all((0..self.len()).map(|host| self.view(host))).await;
            views.into_iter().map(|view| Some(view?.revision)).collect::<Option<Vec<_>>>()
        };
        let patience = Duration::from_secs(30);
        let now = wait("the revisions of all masters", patience, async || Ok(revisions().await)).await?;
        let reached = async || Ok(revisions().await.filter(|all| all.iter().min() >= now.iter().max()));
        wait("the newest revision on all masters", patience, reached).await.map(drop)
    }

    /// Waits until a master is ready.
    ///
    /// # Errors
    /// [`Error::Late`] with the end of its log.
    pub async fn ready(&self, host: usize) -> Result<(), Error> {
        fixture::ready(&self.client(host)?, host + 1, &self.log_path(&name_of(host)), READY).await
    }

    /// Checks that no master has ended by itself.
    ///
    /// # Errors
    /// [`Error::Broken`] with the end of the log of one that has.
    pub fn none_ended(&mut self) -> Result<(), Error> {
        for host in 0..self.len() {
            if self.reap(host)? {
                let name = name_of(host);
                let text = format!("{name} has ended by itself; its log ends:\n{}", log_tail(&self.log_path(&name)));
                return Err(Error::broken("processes", text));
            }
        }
        Ok(())
    }

    /// Log of a process.
    pub fn log_path(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{name}.log"))
    }

    fn config_path(&self, host: usize) -> PathBuf {
        self.folder.join(format!("master-{}.json", host + 1))
    }

    fn configure(&self, host: usize, join: Option<Join>) -> Result<(), Error> {
        write_config(&self.config_path(host), &self.configuration(host, join))
    }

    fn configuration(&self, host: usize, join: Option<Join>) -> Value {
        let (api, peers) = (Self::address(host).to_string(), self.peer_address(host));
        let config = MasterConfig { name: name_of(host), dir: self.dir(host), api, peers, timers: self.timers, join };
        let mut file = config.minimal();
        file["timers"]["snapshotEvery"] = json!(SNAPSHOT_EVERY);
        file
    }

    fn spawn(&self, mut command: Command, name: &str) -> Result<Process, Error> {
        Process::start(&mut command, &self.log_path(name))
    }

    fn signal(&self, host: usize, signal: Signal) -> Result<(), Error> {
        self.seats[host].child.as_ref().map_or(Ok(()), |child| child.signal(signal))
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // A process cannot end in the middle of a sync.
        (0..self.len()).for_each(|host| self.trouble(host, Trouble::None));
        // All processes end before the network and the disks go.
        self.seats.iter_mut().for_each(|seat| seat.child = None);
        self.nodes.clear();
        self.gateway = None;
    }
}

fn name_of(host: usize) -> String {
    format!("master-{}", host + 1)
}

fn seat_dir(folder: &Path, host: usize) -> PathBuf {
    folder.join(format!("disk-{}", host + 1))
}
