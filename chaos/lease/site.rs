//! The cluster of the lease scenario: masters in one network namespace, and each agent in its own on the same bridge.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use client::{Call, Client};
use futures::future::try_join_all;
use harness::fixture::{self, Access, Admin, Founding, Join, MasterConfig, Process, QUESTION, write_config};
use harness::hosts::{Bridge, command, ip, namespace};
use harness::{Error, Timers, interruption};
use serde_json::{Value, json};
use testkit::Wait;

use super::supervisor::Supervisor;

/// How long anything may take on a slow, loaded machine before it counts as not happening.
const PATIENCE: Duration = Duration::from_secs(150);
/// The address of the masters.
const MASTERS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// The settings of the agents and their supervisors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Times {
    pub(super) lease: Duration,
    pub(super) grace: Duration,
    margin: Duration,
    watchdog: Duration,
}

impl Times {
    /// Those of `config/node.yaml` and `config/barque-node.service`.
    pub const DEFAULT: Self = Self::of_seconds(20, 5, 10, 15);
    /// A handover after ten seconds.
    pub const SHORT: Self = Self::of_seconds(3, 1, 3, 2);

    const fn of_seconds(lease: u64, grace: u64, margin: u64, watchdog: u64) -> Self {
        Self {
            lease: Duration::from_secs(lease),
            grace: Duration::from_secs(grace),
            margin: Duration::from_secs(margin),
            watchdog: Duration::from_secs(watchdog),
        }
    }

    /// The time from the last renewal to the handover.
    pub(super) fn handover(self) -> Duration {
        self.lease + self.grace + self.margin + self.watchdog + Duration::from_secs(1)
    }
}

/// Removes the containers and namespaces when it is dropped, and keeps the logs unless all went well.
struct Cleanup {
    folder: PathBuf,
    nodes: usize,
    cluster: String,
    keep_logs: bool,
}

/// The running cluster. The processes end before the cleanup, and that before the folder goes.
pub(super) struct Site {
    pub agents: Vec<Supervisor>,
    masters: Mutex<Vec<Process>>,
    cleanup: Cleanup,
    pub folder: tempfile::TempDir,
    barque: PathBuf,
    access: Access,
    pub client: Client,
    pub times: Times,
}

impl Cleanup {
    /// Makes the namespaces.
    fn with_network(folder: &Path, nodes: usize) -> Result<Self, Error> {
        let cleanup = Self { folder: folder.to_owned(), nodes, cluster: String::new(), keep_logs: true };
        let bridge = Bridge::make(Some(&place(None)), &[MASTERS.into()])?;
        (0..nodes).try_for_each(|node| bridge.add_host(&place(Some(node)), node, &[address(node)]))?;
        Ok(cleanup)
    }
}

impl Site {
    /// Starts a cluster and does `work` with it. The logs are kept unless that returns true as well.
    pub fn with<T: Send>(
        barque: &Path,
        (masters, nodes): (usize, usize),
        times: Times,
        work: impl AsyncFnOnce(&Site) -> Result<(T, bool), Error> + Send,
    ) -> Result<T, Error> {
        harness::ensure_image()?;
        let folder = tempfile::Builder::new().prefix("barque-").tempdir().map_err(Error::system("make a folder"))?;
        let cleanup = Cleanup::with_network(folder.path(), nodes)?;
        // Threads and commands inherit the namespace.
        harness::network::inside(&namespace(&place(None)), || {
            harness::block_on(async move || {
                let starting = Box::pin(Self::start(barque, folder, cleanup, masters, times));
                let mut site = interruption::cancelling(starting).await?;
                let (result, is_fine) = interruption::cancelling(work(&site)).await?;
                site.cleanup.keep_logs = !is_fine;
                Ok(result)
            })
        })
    }

    async fn start(
        barque: &Path,
        folder: tempfile::TempDir,
        mut cleanup: Cleanup,
        count: usize,
        times: Times,
    ) -> Result<Self, Error> {
        let root = folder.path();
        let configure = |number: usize, join: Option<Join>| {
            let (name, peers) = (format!("master-{number}"), format!("{MASTERS}:{}", 7443 + number));
            let (dir, timers) = (root.join(&name), Timers::PRODUCTION);
            let config = MasterConfig { name, dir: dir.clone(), api: api(number), peers, timers, join };
            write_config(&dir.with_extension("json"), &config.minimal())?;
            start_master(barque, root, number)
        };
        let mut masters = vec![configure(0, None)?];
        let founding = Founding {
            admin: Admin { barque: barque.to_owned(), kubeconfig: root.join("kubeconfig") },
            apis: (0..count).map(api).collect(),
            dir: root.join("master-0"),
            log: root.join("master-0.log"),
            ready_within: PATIENCE,
            patience: PATIENCE,
        };
        let access = founding.found().await?;
        cleanup.cluster = fixture::cluster_id(&founding.dir)?;
        let token = founding.admin.token("node", u8::try_from(cleanup.nodes).unwrap_or(u8::MAX))?;
        let token = founding.admin.save_token("node", &token)?;
        for (index, join) in founding.joins()?.into_iter().enumerate() {
            masters.push(configure(index + 1, Some(join))?);
        }
        let mut agents = Vec::new();
        for node in 0..cleanup.nodes {
            let dir = root.join(format!("node-{node}"));
            let mut config = json!({"name": format!("node-{node}"), "dir": dir, "masters": founding.apis,
                "tokenFile": token, "address": address(node), "runtime": "docker", "podNetwork": "bridge",
                "share": cleanup.nodes, "labels": {"lane": format!("lane-{}", node / 2)}});
            if times != Times::DEFAULT {
                config["failover"] = json!({"leaseSeconds": times.lease.as_secs(), "graceSeconds": times.grace.as_secs(),
                    "marginSeconds": times.margin.as_secs()});
            }
            write_config(&dir.with_extension("json"), &config)?;
            let mut command = command(&namespace(&place(Some(node))), barque);
            command.args(["node", "--config"]).arg(dir.with_extension("json"));
            agents.push(Supervisor::start(command, &dir, times.watchdog)?);
        }
        let (client, masters, barque) = (access.client(|_| true)?, Mutex::new(masters), barque.to_owned());
        let site = Self { agents, masters, cleanup, folder, barque, access, client, times };
        try_join_all((0..site.agents.len()).map(|node| site.ready(node))).await?;
        for number in 0..count {
            let votes = async || Ok(matches!(&*site.role(number).await?, "leader" | "follower").then_some(()));
            wait("the vote of a master", votes).await?;
        }
        Ok(site)
    }

    pub async fn get(&self, path: &str) -> Result<Value, Error> {
        Ok(self.client.json(Call::get(path).deadline(QUESTION)).await?)
    }

    pub async fn lease(&self, node: usize) -> Result<Value, Error> {
        self.get(&format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/node-{node}")).await
    }

    /// Waits until a node takes pods.
    pub async fn ready(&self, node: usize) -> Result<(), Error> {
        wait(&format!("node-{node} Ready"), async || {
            let node = self.get(&format!("/api/v1/nodes/node-{node}")).await?;
            let is_ready = objects::conditions::is_true(&node["status"], "Ready");
            Ok((is_ready && node["spec"]["taints"].as_array().is_none_or(Vec::is_empty)).then_some(()))
        })
        .await
    }

    /// Waits until a node has renewed its Lease, and takes pods.
    pub async fn returned(&self, node: usize) -> Result<(), Error> {
        let before = wait("a Lease", async || self.lease(node).await.map(Some)).await?;
        let renewed = async || Ok((self.lease(node).await? != before).then_some(()));
        wait(&format!("a renewal of node-{node}"), renewed).await?;
        self.ready(node).await
    }

    /// Plugs a node into the bridge, or pulls it out: its packets vanish, and no connection is closed.
    pub fn connect(&self, node: usize, is_connected: bool) -> Result<(), Error> {
        let master = if is_connected { "master hosts" } else { "nomaster" };
        ip(&format!("-n {} link set veth-{node} {master}", place(None)))
    }

    /// Whether a node has the folder of a pod, which is deleted after its containers.
    pub fn has_pod(&self, node: usize, uid: &str) -> bool {
        self.folder.path().join(format!("node-{node}/agent/pods/{uid}")).exists()
    }

    pub fn kill_containers(&self, node: usize) -> Result<(), Error> {
        let ids = containers(&self.cleanup.cluster, &["--filter", &format!("label=io.barque.node=node-{node}")])?;
        fixture::run(Command::new("docker").arg("kill").args(ids.split_whitespace())).map(drop)
    }

    /// Kills the leader, and starts it again.
    pub async fn restart_leader(&self) -> Result<(), Error> {
        let masters = || self.masters.lock().unwrap_or_else(PoisonError::into_inner);
        let count = masters().len();
        let leader = wait("a leader", async || {
            let roles = try_join_all((0..count).map(|number| self.role(number))).await?;
            Ok(roles.iter().position(|role| role == "leader"))
        });
        let leader = leader.await?;
        masters()[leader].kill()?;
        masters()[leader] = start_master(&self.barque, self.folder.path(), leader)?;
        Ok(())
    }

    async fn role(&self, master: usize) -> Result<String, Error> {
        let call = Call::get("/barque/v1/status").deadline(QUESTION);
        let status = self.access.client_at(&api(master), None)?.json(call).await?;
        Ok(status["role"].as_str().unwrap_or_default().to_owned())
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        if let Some(Ok(kept)) = self.keep_logs.then(|| fixture::keep_logs(&self.folder)) {
            eprintln!("The logs are kept in {}.", kept.display());
        }
        if !self.cluster.is_empty() {
            fixture::remove_containers(&self.cluster);
            let _ = volumes::delete_memory_volumes(&self.cluster);
        }
        for node in (0..self.nodes).map(Some).chain([None]) {
            let _ = ip(&format!("netns del {}", place(node)));
        }
    }
}

/// Polls until `look` finds something; slowly, because all lanes do.
pub(super) async fn wait<T>(what: &str, look: impl AsyncFn() -> Result<Option<T>, Error>) -> Result<T, Error> {
    let found = async || look().await?.ok_or_else(|| Error::Aborted("not yet".to_owned()));
    Ok(Wait::new(what).within(PATIENCE).every(Duration::from_millis(100)).poll_async(found).await?)
}

fn containers(cluster: &str, more: &[&str]) -> Result<String, Error> {
    let label = format!("label=io.barque.cluster={cluster}");
    fixture::run(Command::new("docker").args(["ps", "-q", "--filter", &label]).args(more))
}

fn start_master(barque: &Path, root: &Path, number: usize) -> Result<Process, Error> {
    let base = root.join(format!("master-{number}"));
    let mut command = Command::new(barque);
    Process::start(command.args(["master", "--config"]).arg(base.with_extension("json")), &base.with_extension("log"))
}

/// The name of the network namespace of a node, or of the masters.
fn place(node: Option<usize>) -> String {
    format!("bqlease-{}-{}", std::process::id(), node.map_or("masters".to_owned(), |node| node.to_string()))
}

fn address(node: usize) -> IpAddr {
    Ipv4Addr::new(192, 0, 2, u8::try_from(10 + node).unwrap_or(u8::MAX)).into()
}

fn api(master: usize) -> String {
    format!("{MASTERS}:{}", 6443 + master)
}
