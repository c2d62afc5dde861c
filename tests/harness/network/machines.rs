//! Three machines with a master and an agent each: network namespaces on one bridge, without a way to the real network.
//!
//! The agents share the machine's container engine, which leaves the network of pods to them and so knows nothing of the
//! machines. Unlike a [`World`](crate::World) they are visible from outside: containers have to be.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use client::Client;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::place::inside;
use crate::cluster::kubectl_binary;
use crate::fixture::{self, Access, Admin, Founding, Join, MasterConfig, Process, run, write_config};
use crate::hosts::{Bridge, command, ip, namespace};
use crate::wait::block_on;
use crate::{Error, Timers};

/// How many there are. They are counted from 1.
pub const MACHINES: u8 = 3;
/// The place of the bridge, from which all machines are reached.
pub const OUTSIDE: u8 = 0;
/// The API port of every master.
pub const API_PORT: u16 = 6443;
/// How long anything may take on a slow, loaded machine before it counts as not happening.
const PATIENCE: Duration = Duration::from_secs(90);

/// What runs on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A master.
    Master,
    /// The agent of a node.
    Node,
}

impl Role {
    fn word(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Node => "node",
        }
    }
}

/// How machines and their cluster are set up.
#[derive(Debug, Clone, Copy)]
pub struct Setup {
    /// The timers of the masters.
    pub timers: Timers,
    /// Whether machines, pods and Services have IPv6 addresses as well.
    pub ipv6: bool,
    /// The external address of the first node. No link has it, as in a cloud that translates it.
    pub external_address: Option<Ipv4Addr>,
}

/// The machines and their processes. Dropping them removes everything, containers included.
#[derive(Debug)]
pub struct Machines {
    folder: tempfile::TempDir,
    admin: Admin,
    processes: Vec<(u8, Role, Process)>,
    cluster: String,
    keep_logs: bool,
}

impl Machines {
    /// Makes the machines, and on them a cluster of this program. Masters wait for `node_grace` until a silent node is
    /// NotReady; `None` is their own default.
    ///
    /// # Errors
    /// [`Error::Command`] when the kernel refuses namespaces (they need root), [`Error::Late`] when the cluster does not
    /// get ready.
    pub fn start(barque: &Path, node_grace: Option<Duration>) -> Result<Self, Error> {
        let mut timers = Timers::PRODUCTION;
        if let Some(grace) = node_grace {
            timers.node_grace = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        }
        Self::start_with(barque, Setup { timers, ipv6: false, external_address: None })
    }

    /// Makes the machines and their cluster as `setup` says.
    ///
    /// # Errors
    /// As [`Machines::start`].
    pub fn start_with(barque: &Path, setup: Setup) -> Result<Self, Error> {
        let folder = tempfile::Builder::new().prefix("barque-").tempdir().map_err(Error::system("make a folder"))?;
        let admin = Admin { barque: barque.to_owned(), kubeconfig: folder.path().join("kubeconfig") };
        let mut machines = Self { folder, admin, processes: Vec::new(), cluster: String::new(), keep_logs: true };
        connect(setup)?;
        machines.configure_master(1, None, setup)?;
        machines.launch(1, Role::Master)?;
        let servers: Vec<String> = (1..=MACHINES).map(api).collect();
        let founding = Founding {
            admin: machines.admin.clone(),
            apis: servers.clone(),
            dir: machines.dir(1, Role::Master),
            log: machines.file(1, Role::Master, "log"),
            ready_within: PATIENCE,
            patience: PATIENCE,
        };
        // Threads and commands inherit the namespace.
        let (joins, nodes) = inside(&Self::place(OUTSIDE), || {
            block_on(async || founding.found().await.map(drop))?;
            Ok((founding.joins()?, founding.admin.token("node", MACHINES)?))
        })?;
        machines.cluster = fixture::cluster_id(&founding.dir)?;
        let nodes = machines.admin.save_token("node", &nodes)?;
        for (machine, join) in (2..=MACHINES).zip(joins) {
            machines.configure_master(machine, Some(join), setup)?;
            machines.launch(machine, Role::Master)?;
        }
        for machine in 1..=MACHINES {
            let mut more = json!({"masters": servers, "tokenFile": nodes, "address": Self::address(machine),
                "runtime": "docker", "gateway": "127.0.0.1:7443", "share": MACHINES});
            more["name"] = json!(format!("node-{machine}"));
            more["dir"] = json!(machines.dir(machine, Role::Node));
            if let Some(external) = setup.external_address.filter(|_| machine == 1) {
                more["externalAddress"] = json!(external);
            }
            write_config(&machines.file(machine, Role::Node, "json"), &more)?;
            machines.launch(machine, Role::Node)?;
        }
        machines.settle()?;
        Ok(machines)
    }

    /// The address of a machine, or of the place outside.
    pub fn address(machine: u8) -> Ipv4Addr {
        Ipv4Addr::new(192, 0, 2, 10 + machine)
    }

    /// Its IPv6 address, with [`Setup::ipv6`].
    pub fn ipv6_address(machine: u8) -> Ipv6Addr {
        Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 10 + u16::from(machine))
    }

    /// The network namespace of a machine.
    pub fn place(machine: u8) -> PathBuf {
        namespace(&name(machine))
    }

    /// The network namespace of a node's router.
    ///
    /// # Errors
    /// [`Error::Command`] when the machine has none.
    pub fn router(&self, machine: u8) -> Result<PathBuf, Error> {
        // The node's link is called by the same id, and only this machine has it.
        let links = run(Command::new("ip").args(["-n", &name(machine), "-o", "link", "show"]))?;
        let ids = links.split_whitespace().filter_map(|word| word.strip_prefix("bq")?.split(['@', ':']).next());
        let routers = ids.map(|id| namespace(&format!("barque-{id}")));
        routers.into_iter().find(|path| path.exists()).ok_or_else(|| Error::Answer(format!("no router in: {links}")))
    }

    /// Starts a master or agent that was started before and has ended.
    ///
    /// # Errors
    /// [`Error::System`] when it cannot be started.
    pub fn launch(&mut self, machine: u8, role: Role) -> Result<(), Error> {
        let mut command = command(&Self::place(machine), &self.admin.barque);
        command.args([role.word(), "--config"]).arg(self.file(machine, role, "json"));
        let process = Process::start(&mut command, &self.file(machine, role, "log"))?;
        self.processes.push((machine, role, process));
        Ok(())
    }

    /// Kills a machine's master or agent.
    ///
    /// # Errors
    /// [`Error::System`] when it cannot be killed.
    pub fn kill(&mut self, machine: u8, role: Role) -> Result<(), Error> {
        let of = |(place, what, _): &mut (u8, Role, Process)| *place == machine && *what == role;
        self.processes.extract_if(.., of).try_for_each(|(_, _, mut process)| process.kill())
    }

    /// Stops a machine's master or agent with SIGTERM, and waits until it has ended.
    ///
    /// # Errors
    /// [`Error::Late`] when it does not end.
    pub fn stop(&mut self, machine: u8, role: Role) -> Result<(), Error> {
        let of = |(place, what, _): &mut (u8, Role, Process)| *place == machine && *what == role;
        self.processes.extract_if(.., of).try_for_each(|(_, _, mut process)| {
            process.signal(Signal::SIGTERM)?;
            let ended = testkit::Wait::new("the end of a stopped process").within(PATIENCE);
            Ok(ended.poll(|| matches!(process.ended(), Ok(Some(_))))?)
        })
    }

    /// Sends a signal to a machine's master or agent.
    ///
    /// # Errors
    /// [`Error::System`] when it does not run.
    pub fn signal(&self, machine: u8, role: Role, signal: Signal) -> Result<(), Error> {
        let mut found = self.processes.iter().filter(|(place, what, _)| (*place, *what) == (machine, role));
        found.try_for_each(|(_, _, process)| process.signal(signal))
    }

    /// Cuts a machine's power, as others see it: nothing comes from it any more.
    ///
    /// # Errors
    /// As [`Machines::kill`].
    pub fn cut_power(&mut self, machine: u8) -> Result<(), Error> {
        ip(&format!("-n {} link set eth0 down", name(machine)))?;
        self.kill(machine, Role::Master)?;
        self.kill(machine, Role::Node)
    }

    /// The machine whose master leads.
    ///
    /// # Errors
    /// [`Error::Late`] when none does.
    pub fn leader(&self) -> Result<u8, Error> {
        wait("a leader", || {
            let leads = |machine: &u8| self.role_of(*machine).is_ok_and(|role| role == "leader");
            Ok(self.with(Role::Master).into_iter().find(leads))
        })
    }

    /// Waits until all masters that run vote, all nodes with an agent are Ready, and the controllers are idle.
    ///
    /// # Errors
    /// [`Error::Late`] when that does not come about.
    pub fn settle(&self) -> Result<(), Error> {
        for machine in self.with(Role::Master) {
            wait(&format!("the vote of master {machine}"), || {
                Ok(["leader", "follower"].contains(&self.role_of(machine)?.as_str()).then_some(()))
            })?;
        }
        let ready = "jsonpath={.status.conditions[?(@.type=='Ready')].status}";
        for machine in self.with(Role::Node) {
            wait(&format!("node {machine} Ready"), || {
                let text = self.kubectl(&["get", "node", &format!("node-{machine}"), "-o", ready])?;
                Ok((text == "True").then_some(()))
            })?;
        }
        let access = Access::load(&self.admin.kubeconfig)?;
        let clients = self.with(Role::Master).into_iter().map(|machine| access.client_at(&api(machine), None));
        let clients = clients.collect::<Result<Vec<_>, _>>()?;
        // Threads inherit the namespace.
        inside(&Self::place(OUTSIDE), || crate::settle_blocking(&clients))
    }

    /// Runs `kubectl ARGUMENTS` outside, with a master that runs.
    ///
    /// # Errors
    /// [`Error::Command`] when it does not end with 0.
    pub fn kubectl(&self, arguments: &[&str]) -> Result<String, Error> {
        let server = self.with(Role::Master).first().map_or_else(|| api(1), |machine| api(*machine));
        let mut command = self.tool(&kubectl_binary());
        run(command.args(["--server", &format!("https://{server}")]).args(arguments))
    }

    /// The command that runs a client outside, with the cluster's kubeconfig.
    pub fn tool(&self, program: &Path) -> Command {
        let mut command = command(&Self::place(OUTSIDE), program);
        // No proxy of this machine leads there.
        command.env("NO_PROXY", "*").env("KUBECONFIG", &self.admin.kubeconfig);
        // kubectl caches discovery by address, which is the same for all `Machines`.
        command.env("KUBECACHEDIR", self.folder.path().join("kubectl-cache"));
        command
    }

    /// A client of all masters, for a thread outside.
    ///
    /// # Errors
    /// [`Error::Client`] when the kubeconfig cannot be used.
    pub fn client(&self) -> Result<Client, Error> {
        Access::load(&self.admin.kubeconfig)?.client(|_| true)
    }

    /// The directory with the data and logs of all machines.
    pub fn root(&self) -> &Path {
        self.folder.path()
    }

    /// The lines of all agents' logs that contain a text.
    pub fn agent_log_lines(&self, text: &str) -> Vec<String> {
        let log = |machine| std::fs::read_to_string(self.file(machine, Role::Node, "log")).unwrap_or_default();
        let logs: String = (1..=MACHINES).map(log).collect();
        logs.lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
    }

    /// Says that all went well: the logs are not kept.
    pub fn forget_logs(&mut self) {
        self.keep_logs = false;
    }

    /// The machines with a process of this role.
    fn with(&self, role: Role) -> Vec<u8> {
        self.processes.iter().filter(|(_, what, _)| *what == role).map(|(machine, ..)| *machine).collect()
    }

    fn role_of(&self, machine: u8) -> Result<String, Error> {
        let line = format!("--server https://{} --request-timeout 5s get --raw /barque/v1/status", api(machine));
        let text = run(self.tool(&kubectl_binary()).args(line.split(' ')))?;
        let status: Value = serde_json::from_str(&text).map_err(|error| Error::Answer(error.to_string()))?;
        Ok(status["role"].as_str().unwrap_or_default().to_owned())
    }

    fn configure_master(&self, machine: u8, join: Option<Join>, setup: Setup) -> Result<(), Error> {
        let (name, dir) = (format!("master-{machine}"), self.dir(machine, Role::Master));
        let peers = format!("{}:{}", Self::address(machine), API_PORT + 1);
        let mut more = MasterConfig { name, dir, api: api(machine), peers, timers: setup.timers, join }.minimal();
        if setup.ipv6 {
            more["podRangeIPv6"] = json!("fd12:3456:789a::/56");
            more["serviceRangeIPv6"] = json!("fd12:3456:789a:ff00::/112");
        }
        write_config(&self.file(machine, Role::Master, "json"), &more)
    }

    fn dir(&self, machine: u8, role: Role) -> PathBuf {
        self.folder.path().join(format!("{}-{machine}", role.word()))
    }

    fn file(&self, machine: u8, role: Role, ending: &str) -> PathBuf {
        self.dir(machine, role).with_extension(ending)
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if self.keep_logs {
            match fixture::keep_logs(self.folder.path()) {
                Ok(folder) => eprintln!("The logs are kept in {}.", folder.display()),
                Err(error) => eprintln!("The logs are lost: {error}"),
            }
        }
        // The processes end first; after that, whatever is missing is not left over.
        self.processes.clear();
        if !self.cluster.is_empty() {
            fixture::remove_containers(&self.cluster);
            let _ = volumes::delete_memory_volumes(&self.cluster);
        }
        for machine in 1..=MACHINES {
            if let Ok(router) = self.router(machine) {
                let _ = ip(&format!("netns del {}", router.file_name().unwrap_or_default().to_string_lossy()));
            }
        }
        for machine in OUTSIDE..=MACHINES {
            let _ = ip(&format!("netns del {}", name(machine)));
        }
    }
}

/// Waits until `look` finds something.
pub fn wait<T>(what: &str, look: impl Fn() -> Result<Option<T>, Error>) -> Result<T, Error> {
    crate::wait_blocking(what, PATIENCE, look)
}

/// The name of a machine's network namespace.
fn name(machine: u8) -> String {
    format!("bqchaos-{}-{machine}", std::process::id())
}

fn api(machine: u8) -> String {
    format!("{}:{API_PORT}", Machines::address(machine))
}

/// Makes the namespaces and joins them.
fn connect(setup: Setup) -> Result<(), Error> {
    let addresses = |machine: u8| {
        let ipv6 = setup.ipv6.then(|| Machines::ipv6_address(machine).into());
        [Machines::address(machine).into()].into_iter().chain(ipv6).collect::<Vec<IpAddr>>()
    };
    let bridge = Bridge::make(Some(&name(OUTSIDE)), &addresses(OUTSIDE))?;
    for machine in 1..=MACHINES {
        bridge.add_host(&name(machine), machine.into(), &addresses(machine))?;
        if let Some(external) = setup.external_address {
            ip(&format!("-n {} route add {external} via {}", name(machine), Machines::address(OUTSIDE)))?;
        }
    }
    Ok(())
}
