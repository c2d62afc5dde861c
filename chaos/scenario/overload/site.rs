//! The cluster under overload: three masters with limited memory, and agents with simulated containers.

use std::path::{Path, PathBuf};
use std::process::Command;

use client::Client;
use harness::cgroup::MemoryCgroup;
use harness::fixture::{self, Access, Admin, Founding, Join, MasterConfig, Process};
use harness::{Error, Timers};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::json;
use testkit::PATIENCE;

use crate::scenario::{peak_resident, workload};

const MASTERS: usize = 3;
const NODES: usize = 3;
const STATUS: &str = "/barque/v1/status";

struct Master {
    process: Process,
    _cgroup: MemoryCgroup,
}

/// A running cluster on loopback addresses of this program's own network namespace. Dropping it removes it.
pub struct Site {
    agents: Vec<Process>,
    masters: Vec<Master>,
    admin: Admin,
    timers: Timers,
    memory_mib: u64,
    folder: tempfile::TempDir,
}

impl Site {
    /// Starts the cluster, and waits until all masters vote and all nodes are Ready.
    pub async fn start(program: &Path, memory_mib: u64, timers: Timers) -> Result<Self, Error> {
        let folder = tempfile::Builder::new().prefix("barque-").tempdir().map_err(Error::system("make a folder"))?;
        let admin = Admin { barque: program.to_owned(), kubeconfig: folder.path().join("kubeconfig") };
        let mut site = Self { agents: Vec::new(), masters: Vec::new(), admin, timers, memory_mib, folder };

        site.start_master(None)?;
        let founding = Founding {
            admin: site.admin.clone(),
            apis: (1..=MASTERS).map(api_address).collect(),
            dir: site.path("master-1"),
            log: site.path("master-1.log"),
            ready_within: PATIENCE,
            patience: PATIENCE,
        };
        founding.found().await?;
        for join in founding.joins()? {
            site.start_master(Some(join))?;
        }
        for number in 1..=NODES {
            site.start_agent(number)?;
        }

        let client = site.client()?;
        harness::wait_paced("voting masters and Ready nodes", PATIENCE, async || {
            let status = client.get(STATUS).await?;
            let members = status["members"].as_array().into_iter().flatten();
            let voters = members.filter(|member| member["voter"] == true).count();
            let ready = workload::readiness(&client).await?.values().filter(|text| text.contains("True")).count();
            Ok((voters == MASTERS && ready == NODES).then_some(()))
        })
        .await?;
        Ok(site)
    }

    /// An administrator's client of all masters.
    pub fn client(&self) -> Result<Client, Error> {
        Access::load(&self.admin.kubeconfig)?.client(|_| true)
    }

    /// Creates a user with a ClusterRole, and returns the path of the user's kubeconfig.
    pub fn add_user(&self, name: &str, role: &str) -> Result<PathBuf, Error> {
        let kubeconfig = fixture::run(&mut self.admin.command(&["kubeconfig", "--user", name, "--role", role]))?;
        let path = self.path(&format!("{name}.kubeconfig"));
        std::fs::write(&path, kubeconfig).map_err(Error::system("write a kubeconfig"))?;
        Ok(path)
    }

    /// The API address of the leader.
    pub async fn leader(&self) -> Result<String, Error> {
        let access = Access::load(&self.admin.kubeconfig)?;
        for address in (1..=MASTERS).map(api_address) {
            if access.client_at(&address, None)?.get(STATUS).await?["role"] == "leader" {
                return Ok(address);
            }
        }
        Err(Error::Answer("no master is the leader".into()))
    }

    /// The current Raft term.
    pub async fn term(&self) -> Result<u64, Error> {
        let status = self.client()?.get(STATUS).await?;
        status["term"].as_u64().ok_or_else(|| Error::Answer(format!("the status has no term: {status}")))
    }

    /// The highest resident memory that any master has had, in MiB.
    ///
    /// # Errors
    /// [`Error::Broken`] if a master has exited.
    pub fn peak_memory(&mut self) -> Result<f64, Error> {
        let mut peak: f64 = 0.0;
        for (number, master) in (1..).zip(&mut self.masters) {
            if let Some(status) = master.process.ended()? {
                return Err(Error::broken("no master is killed", format!("master-{number} has ended ({status})")));
            }
            peak = peak.max(peak_resident(master.process.pid()));
        }
        Ok(peak)
    }

    /// Copies the logs to a folder that stays.
    pub fn keep_logs(&self) -> Result<PathBuf, Error> {
        fixture::keep_logs(self.folder.path())
    }

    fn start_master(&mut self, join: Option<Join>) -> Result<(), Error> {
        let number = self.masters.len() + 1;
        let name = format!("master-{number}");
        let config = MasterConfig {
            name: name.clone(),
            dir: self.path(&name),
            api: api_address(number),
            peers: format!("127.0.1.{number}:6444"),
            timers: self.timers,
            join,
        };
        let cgroup = MemoryCgroup::create(self.memory_mib)?;
        let process = self.spawn(cgroup.command(&self.admin.barque).arg("master"), &name, &config.minimal())?;
        self.masters.push(Master { process, _cgroup: cgroup });
        Ok(())
    }

    fn start_agent(&mut self, number: usize) -> Result<(), Error> {
        let name = format!("node-{number}");
        let config = json!({
            "name": name,
            "dir": self.path(&name),
            "address": format!("127.0.2.{number}"),
            "port": 10_250 + number,
            "runtime": "sim",
            "masters": (1..=MASTERS).map(api_address).collect::<Vec<_>>(),
            "tokenFile": self.admin.save_token(&name, &self.admin.token("node", 1)?)?,
        });
        let agent = self.spawn(Command::new(&self.admin.barque).arg("node"), &name, &config)?;
        self.agents.push(agent);
        Ok(())
    }

    fn spawn(&self, command: &mut Command, name: &str, config: &serde_json::Value) -> Result<Process, Error> {
        let file = self.path(&format!("{name}.yaml"));
        fixture::write_config(&file, config)?;
        Process::start(command.arg("--config").arg(file), &self.path(&format!("{name}.log")))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

/// Prepares this program's own namespaces and limits for sites.
pub fn prepare_world() -> Result<(), Error> {
    fixture::run(Command::new("ip").args(["link", "set", "lo", "up"]))?;
    // Killed agents leave the secrets of their pods there.
    fixture::run(Command::new("mount").args(["-t", "tmpfs", "shm", "/dev/shm"]))?;
    // The viewer has more connections than the usual soft limit of 1,024 files allows.
    getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard))
        .map_err(std::io::Error::from)
        .map_err(Error::system("raise the limit on open files"))
}

fn api_address(number: usize) -> String {
    format!("127.0.1.{number}:6443")
}
