//! Three machines with a master and an agent each: network namespaces on one bridge, without a way to the real network.
//!
//! The agents share the machine's container engine, which leaves the network of pods to them and so knows nothing of the
//! machines. Unlike a [`World`](crate::World) they are visible from outside: containers have to be.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use client::{Address, Client, Endpoints, Kubeconfig};
use identity::{ReloadableCert, tls};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use super::place::inside;
use crate::cluster::{kubectl_binary, run};
use crate::hosts::{Bridge, command, ip, namespace};
use crate::{Error, Timers};

/// How many there are. They are counted from 1.
pub const MACHINES: u8 = 3;
/// The place of the bridge, from which all machines are reached.
pub const OUTSIDE: u8 = 0;
const API_PORT: u16 = 6443;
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
    barque: PathBuf,
    processes: Vec<(u8, Role, Child)>,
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
        let (barque, processes, cluster) = (barque.to_owned(), Vec::new(), String::new());
        let mut machines = Self { folder, barque, processes, cluster, keep_logs: true };
        connect(setup)?;
        machines.configure_master(1, None, setup)?;
        machines.launch(1, Role::Master)?;
        machines.found()?;
        let masters = machines.token(Role::Master, MACHINES - 1)?;
        let nodes = machines.token(Role::Node, MACHINES)?;
        for machine in 2..=MACHINES {
            machines.configure_master(machine, Some(&masters), setup)?;
            machines.launch(machine, Role::Master)?;
        }
        let servers: Vec<String> = (1..=MACHINES).map(api).collect();
        for machine in 1..=MACHINES {
            let mut more = json!({"masters": servers, "tokenFile": nodes, "address": Self::address(machine),
                "runtime": "docker", "gateway": "127.0.0.1:7443", "share": MACHINES});
            if let Some(external) = setup.external_address.filter(|_| machine == 1) {
                more["externalAddress"] = json!(external);
            }
            machines.configure(machine, Role::Node, more)?;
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
        let log = File::options().create(true).append(true).open(self.file(machine, role, "log"));
        let log = log.map_err(Error::system("open a log"))?;
        let errors = log.try_clone().map_err(Error::system("open a log"))?;
        let mut command = command(&Self::place(machine), &self.barque);
        command.args([role.word(), "--config"]).arg(self.file(machine, role, "json"));
        let child = command.stdin(Stdio::null()).stdout(log).stderr(errors).spawn();
        self.processes.push((machine, role, child.map_err(Error::system(format!("start a {}", role.word())))?));
        Ok(())
    }

    /// Kills a machine's master or agent.
    ///
    /// # Errors
    /// [`Error::System`] when it cannot be killed.
    pub fn kill(&mut self, machine: u8, role: Role) -> Result<(), Error> {
        let of = |(place, what, _): &mut (u8, Role, Child)| *place == machine && *what == role;
        for (_, _, mut child) in self.processes.extract_if(.., of) {
            child.kill().and_then(|()| child.wait()).map_err(Error::system(format!("kill a {}", role.word())))?;
        }
        Ok(())
    }

    /// Sends a signal to a machine's master or agent.
    ///
    /// # Errors
    /// [`Error::System`] when it does not run.
    pub fn signal(&self, machine: u8, role: Role, signal: Signal) -> Result<(), Error> {
        for (_, _, child) in self.processes.iter().filter(|(place, what, _)| (*place, *what) == (machine, role)) {
            // `nsenter` has become the program.
            let pid = Pid::from_raw(i32::try_from(child.id()).unwrap_or(i32::MAX));
            kill(pid, signal)
                .map_err(std::io::Error::from)
                .map_err(Error::system(format!("signal a {}", role.word())))?;
        }
        Ok(())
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
        let clients = self.with(Role::Master).into_iter().map(|machine| self.client_of(machine..=machine));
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
        command.env("NO_PROXY", "*").env("KUBECONFIG", self.kubeconfig());
        command
    }

    /// A client of all masters, for a thread outside.
    ///
    /// # Errors
    /// [`Error::Client`] when the kubeconfig cannot be used.
    pub fn client(&self) -> Result<Client, Error> {
        self.client_of(1..=MACHINES)
    }

    fn client_of(&self, machines: RangeInclusive<u8>) -> Result<Client, Error> {
        let file = Kubeconfig::load(&self.kubeconfig())?;
        let own = file.credential.clone().map(ReloadableCert::new).transpose()?;
        let addresses = machines.map(|machine| api(machine).parse()).collect::<Result<Vec<Address>, _>>()?;
        Ok(Client::new(Endpoints::in_order(addresses)?, tls::api_client(&file.trust, own)?))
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

    /// Writes the kubeconfig once the first master has founded the cluster.
    fn found(&mut self) -> Result<(), Error> {
        let dir = self.folder.path().join("master-1");
        self.cluster = wait("a cluster", || {
            let record = std::fs::read(dir.join("master.json")).unwrap_or_default();
            let record: Value = serde_json::from_slice(&record).unwrap_or_default();
            Ok(record["cluster"].as_str().map(str::to_owned))
        })?;
        let servers: Vec<String> = (1..=MACHINES).map(api).collect();
        let mut command = Command::new(&self.barque);
        let text = run(command.args(["kubeconfig", "--servers", &servers.join(","), "--dir"]).arg(&dir))?;
        std::fs::write(self.kubeconfig(), text).map_err(Error::system("write the kubeconfig"))?;
        // Where tokens are kept.
        wait("the system's namespace", || self.kubectl(&["get", "namespace", "kube-system"]).map(Some)).map(drop)
    }

    /// A file with a token for so many joins.
    fn token(&self, role: Role, uses: u8) -> Result<PathBuf, Error> {
        let mut command = self.tool(&self.barque);
        command.args(["token", "create", "--role", role.word(), "--uses", &uses.to_string(), "--kubeconfig"]);
        let token = run(command.arg(self.kubeconfig()))?;
        let path = self.folder.path().join(format!("token-{}", role.word()));
        std::fs::write(&path, token).map_err(Error::system("write a token"))?;
        Ok(path)
    }

    fn configure_master(&self, machine: u8, token: Option<&Path>, setup: Setup) -> Result<(), Error> {
        let port = |port: u16| json!({"listen": SocketAddr::from((Self::address(machine), port))});
        let mut more =
            json!({"api": port(API_PORT), "peers": port(API_PORT + 1), "timers": setup.timers.configuration()});
        if let Some(token) = token {
            more["join"] = json!({"masters": [api(1)], "tokenFile": token});
        }
        if setup.ipv6 {
            more["podRangeIPv6"] = json!("fd12:3456:789a::/56");
            more["serviceRangeIPv6"] = json!("fd12:3456:789a:ff00::/112");
        }
        self.configure(machine, Role::Master, more)
    }

    fn configure(&self, machine: u8, role: Role, mut config: Value) -> Result<(), Error> {
        let name = format!("{}-{machine}", role.word());
        config["dir"] = json!(self.folder.path().join(&name));
        config["name"] = json!(name);
        let file = self.file(machine, role, "json");
        std::fs::write(file, config.to_string()).map_err(Error::system("write a configuration"))
    }

    fn file(&self, machine: u8, role: Role, ending: &str) -> PathBuf {
        self.folder.path().join(format!("{}-{machine}.{ending}", role.word()))
    }

    fn kubeconfig(&self) -> PathBuf {
        self.folder.path().join("kubeconfig")
    }

    /// Copies what the processes have logged to a folder that stays.
    fn save_logs(&self) -> Result<PathBuf, Error> {
        let kept = tempfile::Builder::new().prefix("barque-logs-").tempdir().map_err(Error::system("make a folder"))?;
        let logs = (1..=MACHINES).flat_map(|machine| [Role::Master, Role::Node].map(|role| (machine, role)));
        for from in logs.map(|(machine, role)| self.file(machine, role, "log")).filter(|path| path.exists()) {
            let to = kept.path().join(from.file_name().unwrap_or_default());
            std::fs::copy(&from, to).map_err(Error::system("copy a log"))?;
        }
        Ok(kept.keep())
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if self.keep_logs {
            match self.save_logs() {
                Ok(folder) => eprintln!("The logs are kept in {}.", folder.display()),
                Err(error) => eprintln!("The logs are lost: {error}"),
            }
        }
        // What has ended by itself needs no end; whatever is missing is not left over.
        for (_, _, process) in &mut self.processes {
            let _ = process.kill().and_then(|()| process.wait());
        }
        if !self.cluster.is_empty() {
            let label = format!("label=io.barque.cluster={}", self.cluster);
            let containers = run(Command::new("docker").args(["ps", "-aq", "--filter", &label])).unwrap_or_default();
            let _ =
                run(Command::new("docker").args(["rm", "--force", "--volumes"]).args(containers.split_whitespace()));
            let _ = agent::delete_memory_volumes(&self.cluster);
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
pub(super) fn wait<T>(what: &str, look: impl Fn() -> Result<Option<T>, Error>) -> Result<T, Error> {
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
