//! Three Barque masters with the default configuration, except for the address ranges.

use std::path::{Path, PathBuf};
use std::process::Command;

use client::Kubeconfig;
use harness::fixture::{Admin, Founding, Join, MasterConfig, Process};
use harness::relay::Relay;
use harness::{Error, Timers, wait};
use identity::{ReloadableCert, ReloadableTrust, tls};
use serde_json::{Value, json};

use super::{MEMBERS, START, Settings, free_ports, ready, write};
use crate::api::Api;

/// The grace period of nodes without an agent.
const DAY_MS: u64 = 86_400_000;
/// The pods that a hollow node has room for by default.
const HOLLOW_PODS: usize = 110;
const STATUS: &str = "/barque/v1/status";

/// The masters' processes.
pub struct Masters {
    admin: Admin,
    folder: PathBuf,
    processes: Vec<Process>,
    _relays: Vec<Relay>,
}

impl Masters {
    /// Starts the masters and waits until all vote.
    pub(super) async fn start(program: PathBuf, folder: &Path, settings: Settings) -> Result<(Self, Vec<Api>), Error> {
        let (ports, peers) = (free_ports()?, free_ports()?);
        let (advertised, relays) = Relay::in_front_of(&peers, settings.round_trip)?;
        let admin = Admin { barque: program, kubeconfig: folder.join("kubeconfig") };
        let mut masters = Self { admin, folder: folder.to_owned(), processes: Vec::new(), _relays: relays };
        let timers =
            if settings.heartbeats { Timers::PRODUCTION } else { Timers { node_grace: DAY_MS, ..Timers::PRODUCTION } };
        let configure = |member: usize, join: Option<Join>| {
            let (name, dir) = (name(member), folder.join(name(member)));
            let path = dir.with_extension("yaml");
            let (api, peers) = (address(ports[member]), address(peers[member]));
            let mut file = MasterConfig { name, dir, api, peers, timers, join }.minimal();
            file["peers"]["advertise"] = json!(address(advertised[member]));
            file["podRange"] = json!(settings.ranges.pods);
            file["serviceRange"] = json!(settings.ranges.services);
            write(&path, &file.to_string())
        };

        configure(0, None)?;
        let founder = masters.spawn(0)?;
        let founding = Founding {
            admin: masters.admin.clone(),
            apis: ports.map(address).to_vec(),
            dir: folder.join(name(0)),
            log: founder.log_path().to_owned(),
            ready_within: START,
            patience: testkit::PATIENCE,
        };
        masters.processes.push(founder);
        founding.found().await?;
        let kubeconfig = Kubeconfig::load(&masters.admin.kubeconfig)?;
        let certificate = kubeconfig.credential.map(ReloadableCert::new).transpose()?;
        let tls = tls::api_client(&ReloadableTrust::new(&kubeconfig.trust)?, certificate)?;
        let apis = ports.iter().map(|port| Api::new(*port, &tls, None)).collect::<Result<Vec<_>, _>>()?;

        for (member, join) in (1..).zip(founding.joins()?) {
            configure(member, Some(join))?;
            let process = masters.spawn(member)?;
            ready(&apis[member], &process).await?;
            masters.processes.push(process);
        }
        let all_vote = |status: Value| {
            let members = status["members"].as_array().into_iter().flatten();
            (members.filter(|member| member["voter"] == true).count() == MEMBERS).then_some(())
        };
        wait("three voting masters", START, async || apis[0].get(STATUS).await.map(all_vote)).await?;
        Ok((masters, apis))
    }

    /// Starts a killed master again and waits until it is ready.
    pub async fn restart(&mut self, member: usize, api: &Api) -> Result<(), Error> {
        self.processes[member].kill()?;
        self.processes[member] = self.spawn(member)?;
        ready(api, &self.processes[member]).await
    }

    /// Starts `barque hollow` with nodes named `PREFIX-N` that accept all pods.
    pub fn hollow(&self, prefix: &str, nodes: usize) -> Result<Process, Error> {
        self.hollow_with_capacity(prefix, nodes, HOLLOW_PODS)
    }

    /// As [`Self::hollow`], with room for so many pods on each node.
    pub fn hollow_with_capacity(&self, prefix: &str, nodes: usize, pods: usize) -> Result<Process, Error> {
        let mut command = Command::new(&self.admin.barque);
        command.args(["hollow", "--no-taint", "--prefix", prefix, "--nodes", &nodes.to_string()]);
        command.args(["--pods", &pods.to_string()]);
        command.arg("--kubeconfig").arg(&self.admin.kubeconfig);
        Process::start(&mut command, &self.folder.join(format!("{prefix}.log")))
    }

    /// The program and the administrator's kubeconfig.
    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    pub(super) fn process(&self, member: usize) -> &Process {
        &self.processes[member]
    }

    fn spawn(&self, member: usize) -> Result<Process, Error> {
        let stem = self.folder.join(name(member));
        let mut command = Command::new(&self.admin.barque);
        Process::start(
            command.args(["master", "--config"]).arg(stem.with_extension("yaml")),
            &stem.with_extension("log"),
        )
    }
}

/// The leading member and its term, once there is one.
pub(super) async fn leader(apis: &[Api]) -> Result<(usize, u64), Error> {
    wait("a leader", START, async || {
        for (member, api) in apis.iter().enumerate() {
            let status = api.get(STATUS).await?;
            if status["role"] == "leader" {
                return Ok(status["term"].as_u64().map(|term| (member, term)));
            }
        }
        Ok(None)
    })
    .await
}

fn name(member: usize) -> String {
    format!("master-{}", member + 1)
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}
