//! A Nomad cluster on loopback: three servers, and clients that run a sleeping task with `raw_exec`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::fixture::Process;
use harness::{Error, wait_paced};
use http::Method;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testkit::Wait;

use super::DEADLINE;
use super::plain_http::{Endpoint, elements};
use crate::failover::PROBE;
use crate::manifests;
use crate::plane::{MEMBERS, check_running, write};

const JOB: &str = "sleep";
/// Flags of `unshare` that make a client the first process of a PID namespace. Its executors and tasks, which normally
/// outlive it, then die with it.
const NAMESPACES: [&str; 4] = ["--map-root-user", "--pid", "--kill-child", "--mount-proc"];
/// Hides the host's cgroups and runs its arguments as a user other than root, for whom Nomad needs no cgroups or mounts.
const WITHOUT_CGROUPS: &str =
    r#"mount -n -t tmpfs tmpfs /sys/fs/cgroup && exec unshare --map-user=65534 --map-group=65534 "$0" "$@""#;

/// A running cluster. Dropping it kills its processes and removes its data.
pub struct Nomad {
    program: PathBuf,
    /// The `unshare` process of each client, by node name.
    clients: BTreeMap<String, Process>,
    servers: Vec<Process>,
    endpoints: Vec<Endpoint>,
    rpc_addresses: Vec<String>,
    // Removed after the processes have exited.
    folder: tempfile::TempDir,
}

impl Nomad {
    /// Starts the servers and waits until all vote.
    pub async fn start(program: &Path) -> Result<Self, Error> {
        let mut nomad = Self {
            program: program.canonicalize().map_err(Error::system(format!("find {}", program.display())))?,
            clients: BTreeMap::new(),
            servers: Vec::new(),
            endpoints: Vec::new(),
            rpc_addresses: Vec::new(),
            folder: tempfile::Builder::new().prefix("nomad-").tempdir().map_err(Error::system("make a folder"))?,
        };
        write(&nomad.folder.path().join("agent.hcl"), include_str!("agent.hcl"))?;
        let mut flags = vec!["-server".to_owned(), format!("-bootstrap-expect={MEMBERS}")];
        for member in 0..MEMBERS {
            let (process, [port, rpc, serf]) =
                nomad.spawn(Command::new(&nomad.program), &format!("server-{member}"), &flags)?;
            let endpoint = Endpoint { port };
            nomad.servers.push(process);
            nomad.endpoints.push(endpoint);
            nomad.rpc_addresses.push(format!("127.0.0.1:{rpc}"));
            nomad.wait("a listening Nomad server", async || endpoint.get("/v1/agent/members").await.map(Some)).await?;
            if member == 0 {
                flags.push(format!("-join=127.0.0.1:{serf}"));
            }
        }
        nomad.leader().await?;
        println!("Nomad started in {}; pids {:?}", nomad.folder.path().display(), nomad.server_pids());
        Ok(nomad)
    }

    /// The API of each server.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// The process of each server.
    pub fn server_pids(&self) -> Vec<i32> {
        self.servers.iter().map(Process::pid).collect()
    }

    /// The index of the leading server, once all servers vote.
    pub async fn leader(&self) -> Result<usize, Error> {
        let find = |raft: Value| {
            let voters: Vec<&Value> = elements(&raft["Servers"]).filter(|server| server["Voter"] == true).collect();
            let leader = voters.iter().find(|server| server["Leader"] == true)?;
            let index = self.rpc_addresses.iter().position(|address| leader["Address"] == address.as_str())?;
            (voters.len() == MEMBERS).then_some(index)
        };
        self.wait("a leader of Nomad", async || self.get("/v1/operator/raft/configuration").await.map(find)).await
    }

    /// Starts the clients and waits until all are ready.
    pub async fn start_clients(&mut self, count: usize) -> Result<(), Error> {
        let flags = ["-client".to_owned(), format!("-servers={}", self.rpc_addresses.join(","))];
        for number in 0..count {
            let name = format!("client-{number}");
            let mut command = Command::new("unshare");
            command.args(NAMESPACES).args(["sh", "-c", WITHOUT_CGROUPS]).arg(&self.program);
            let (process, _) = self.spawn(command, &name, &flags)?;
            self.clients.insert(name, process);
        }
        let all_ready = |nodes: Vec<String>| (nodes.len() == count).then_some(());
        self.wait("ready Nomad clients", async || self.nodes_with_status("ready").await.map(all_ready)).await
    }

    /// Runs a service with one sleeping task, and waits until its deployment has succeeded.
    pub async fn deploy(&self) -> Result<(), Error> {
        let task = json!({"Name": "main", "Driver": "raw_exec", "Config": {"command": "sleep", "args": ["1000000"]}});
        let group = json!({"Name": "main", "Count": 1, "Tasks": [task]});
        let job = json!({"Job": {"ID": JOB, "Type": "service", "TaskGroups": [group]}});
        // Allocations, like variables, need the keyring, which the first leader creates in the background.
        self.wait("Nomad's keyring", async || put_variable(self.endpoints[0]).await.map(Some)).await?;
        self.endpoints[0].send(Method::PUT, "/v1/jobs", &job).await?;
        let path = format!("/v1/job/{JOB}/deployment");
        let succeeded = |deployment: Value| (deployment["Status"] == "successful").then_some(());
        self.wait("a successful Nomad deployment", async || self.get(&path).await.map(succeeded)).await
    }

    /// The names of the nodes on which the API shows the task as running.
    pub async fn workload_nodes(&self) -> Result<Vec<String>, Error> {
        let allocations = self.get(&format!("/v1/job/{JOB}/allocations")).await?;
        let running = elements(&allocations).filter(|allocation| allocation["ClientStatus"] == "running");
        Ok(running.filter_map(|allocation| allocation["NodeName"].as_str()).map(str::to_owned).collect())
    }

    /// The names of the nodes with this status, such as `ready` or `down`.
    pub async fn nodes_with_status(&self, status: &str) -> Result<Vec<String>, Error> {
        let nodes = self.get("/v1/nodes").await?;
        let matching = elements(&nodes).filter(|node| node["Status"] == status);
        Ok(matching.filter_map(|node| node["Name"].as_str()).map(str::to_owned).collect())
    }

    /// Kills a client with its executors and tasks, as a power cut would.
    pub fn kill_client(&self, name: &str) -> Result<(), Error> {
        self.clients.get(name).ok_or_else(|| Error::Answer(format!("unknown node {name}")))?.signal(Signal::SIGKILL)
    }

    async fn get(&self, path: &str) -> Result<Value, Error> {
        self.endpoints[0].get(path).await
    }

    /// Polls until `look` finds something. Fails at once, with the end of its log, if an agent has exited.
    async fn wait<T>(&self, what: &str, look: impl AsyncFn() -> Result<Option<T>, Error>) -> Result<T, Error> {
        let poll = async || match self.servers.iter().chain(self.clients.values()).try_for_each(check_running) {
            Ok(()) => look().await.map(|found| found.map(Ok)),
            Err(exited) => Ok(Some(Err(exited))),
        };
        wait_paced(what, DEADLINE, poll).await?
    }

    /// Starts an agent, and returns it with its HTTP, RPC and Serf ports.
    fn spawn(&self, mut command: Command, name: &str, flags: &[String]) -> Result<(Process, [u16; 3]), Error> {
        let [port, rpc, serf] = base::ports::for_process::<3>().map_err(Error::system("find free ports"))?;
        let (folder, file) = (self.folder.path(), format!("{name}.hcl"));
        write(&folder.join(&file), &format!("ports {{\nhttp = {port}\nrpc = {rpc}\nserf = {serf}\n}}\n"))?;
        // The user's variables for Nomad, Consul and Vault must not apply. Executors put their sockets in TMPDIR.
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("TMPDIR", folder);
        command.current_dir(folder).args(["agent", "-config=agent.hcl"]).arg(format!("-config={file}"));
        command.arg(format!("-node={name}")).arg(format!("-data-dir={}", folder.join(name).display())).args(flags);
        Ok((Process::start(&mut command, &folder.join(format!("{name}.log")))?, [port, rpc, serf]))
    }
}

impl Drop for Nomad {
    fn drop(&mut self) {
        // A client exits shortly after its `unshare`, as the last process of its namespace.
        let agents: Vec<i32> = self.clients.values().filter_map(only_child).collect();
        self.clients.clear();
        let have_exited = || agents.iter().all(|pid| base::process::stat(*pid).is_none());
        if let Err(error) = Wait::new("the exit of Nomad's clients").within(DEADLINE).poll(have_exited) {
            eprintln!("bench: {error}");
        }
    }
}

/// Creates a variable, which is one entry in the Raft log.
pub async fn put_variable(server: Endpoint) -> Result<(), Error> {
    let path = format!("/v1/var/{}", manifests::unique(PROBE));
    server.send(Method::PUT, &path, &json!({"Items": {"value": "x"}})).await.map(drop)
}

fn only_child(parent: &Process) -> Option<i32> {
    let pid = parent.pid();
    std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?.trim().parse().ok()
}
