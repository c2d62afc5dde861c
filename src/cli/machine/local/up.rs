//! `barque up`: starts a local cluster of separate processes, or what of it does not run.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use client::kubeconfig::Server;
use client::{Address, Call, Client, Endpoints};
use commands::admin::token;
use commands::args::UpArgs;
use commands::kubeconfig;
use commands::progress::Progress;
use config_model::RuntimeChoice;
use configuration::NodeFile;
use identity::{Authority, JoinRole, JoinToken, ReloadableCert, tls};
use master::config::{JoinFile, MasterFile, PortFile, TimersFile};
use objects::{CompactSort, conditions};
use serde_json::Value;

use crate::Error;
use crate::local::layout::{self, GATEWAY, Layout, LocalMaster};
use crate::local::process::{self, Standing};
use crate::local::supervisor::Supervisor;
use crate::local::{location, purge, relocation, status};

/// How long a phase may take before `up` gives up; a cold disk may be slow, a cluster that needs longer is broken.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long the network of pods may take once all nodes are Ready. What keeps it away is for `barque net check` to say.
const NETWORK_PATIENCE: Duration = Duration::from_secs(10);
/// How often a condition is checked.
// TODO: watch for these conditions instead of polling.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Starts the cluster and waits until every node is Ready.
pub async fn run(args: UpArgs) -> Result<(), Error> {
    let log_flags = args.log.for_child()?;
    let mut progress = Progress::new();
    let timers = args.timers.as_deref().map(TimersFile::from_flag).transpose()?.unwrap_or_default();
    let dir = layout::absolute(&args.dir)?;
    let known = Layout::load(&dir)?;
    let again = known.is_some();
    let mut layout = match known {
        Some(known) => {
            if known.masters.len() != usize::from(args.masters) || known.nodes.len() != usize::from(args.nodes) {
                progress.note(&format!(
                    "{} already has {} masters and {} nodes; keeping them",
                    dir.display(),
                    known.masters.len(),
                    known.nodes.len()
                ));
            }
            if args.ipv6 && known.ranges.ipv6.is_none() {
                progress.note(&format!("{} stays an IPv4 cluster: --ipv6 only applies to new clusters", dir.display()));
            }
            relocation::relocate_if_needed(&dir, known, &mut progress).await?
        }
        None => {
            let runtime = choose_runtime(args.runtime, &mut progress).await?;
            let mut plan = Layout::plan(&dir, args.masters, args.nodes, runtime)?;
            purge::check_vacant(&dir, &plan)?;
            if args.ipv6 {
                plan.ranges.add_ipv6();
            }
            plan.save(&dir)?;
            location::record_location(&dir)?;
            plan
        }
    };
    if args.seccomp_default.is_some() && args.seccomp_default != layout.seccomp_default {
        layout.seccomp_default = args.seccomp_default;
        layout.save(&dir)?;
        if again {
            progress
                .note("--seccomp-default only applies to newly started agents; `barque down` stops the running ones");
        }
    }
    let layout = without_removed(&dir, layout, &mut progress);
    let supervisor = Supervisor::new(dir.clone(), log_flags);
    let mut up = Up { dir, layout, supervisor, timers };
    up.start_known_masters(&mut progress).await?;
    let admin = up.administrator()?;
    up.wait_ready(&admin, 1, &mut progress).await?;
    up.start_others(&admin, &mut progress).await?;
    up.write_kubeconfig(&admin)?;
    loop {
        up.wait_ready(&admin, up.layout.masters.len(), &mut progress).await?;
        up.wait_nodes(&admin, &mut progress).await?;
        progress.done();
        if up.supervisor.all_running() {
            break;
        }
        progress.note("a process was shutting down; restarting it");
    }
    let kubeconfig = layout::kubeconfig_path(&up.dir);
    eprintln!(
        "  {} in {:.1} s\n\n  kubectl --kubeconfig {} get nodes\n",
        if again { "Cluster started" } else { "New cluster started" },
        progress.seconds(),
        kubeconfig.display()
    );
    if args.detach { Ok(()) } else { status::live(&up.dir).await }
}

/// The layout without masters that were removed from the cluster, and those first that belong to it: the others join them.
fn without_removed(dir: &Path, mut layout: Layout, progress: &mut Progress) -> Layout {
    let folder = |master: &LocalMaster| layout::process_dir(dir, &master.name);
    let (removed, mut masters): (Vec<_>, Vec<_>) =
        layout.masters.into_iter().partition(|master| master::was_removed(&folder(master)));
    for master in &removed {
        let name = &master.name;
        progress.note(&format!(
            "{name} was removed from the cluster; empty {} to let it join again",
            folder(master).display()
        ));
    }
    masters.compact_sort_by_key(|master| !folder(master).join("master.json").exists());
    layout.masters = masters;
    layout
}

/// Takes Docker where an engine answers, else simulated containers, with a message.
async fn choose_runtime(wanted: RuntimeChoice, progress: &mut Progress) -> Result<RuntimeChoice, Error> {
    let probe = async || {
        // Nothing is run under this name; it only serves to ask whether an engine answers.
        let scope = runtime::Scope::new("probe", "probe")?;
        runtime::docker::Docker::new(scope, None)?.ping().await
    };
    match wanted {
        RuntimeChoice::Sim => Ok(RuntimeChoice::Sim),
        RuntimeChoice::Docker => probe().await.map(|()| RuntimeChoice::Docker).map_err(Error::from),
        RuntimeChoice::Auto => match probe().await {
            Ok(()) => Ok(RuntimeChoice::Docker),
            Err(error) => {
                progress.note(&format!("{error}; falling back to simulated containers: nothing really runs"));
                Ok(RuntimeChoice::Sim)
            }
        },
    }
}

struct Up {
    dir: std::path::PathBuf,
    layout: Layout,
    supervisor: Supervisor,
    /// For masters that have no configuration yet.
    timers: TimersFile,
}

/// An administrator of the cluster, with a client that knows all its masters.
struct Administrator {
    authority: Authority,
    credential: identity::Credential,
    client: Client,
}

impl Up {
    /// Starts all masters that have joined before waiting for any: after everything was stopped, one of them alone is
    /// no quorum.
    async fn start_known_masters(&mut self, progress: &mut Progress) -> Result<(), Error> {
        progress.begin("first master");
        let masters = self.layout.masters.clone();
        for (position, master) in masters.iter().enumerate() {
            if position == 0 || self.master_record(master).exists() {
                self.start_master(master, None)?;
            }
        }
        let record = self.master_record(&masters[0]);
        self.wait("the first master's identity", &masters[0].name, progress, async || Ok(record.exists())).await
    }

    /// The file that a master has once it has founded or joined the cluster.
    fn master_record(&self, master: &LocalMaster) -> std::path::PathBuf {
        layout::process_dir(&self.dir, &master.name).join("master.json")
    }

    fn start_master(&mut self, master: &LocalMaster, join: Option<JoinFile>) -> Result<(), Error> {
        let folder = layout::process_dir(&self.dir, &master.name);
        let port = |port: u16| PortFile { listen: ([127, 0, 0, 1], port).into(), advertise: None };
        // The others get the ranges from the cluster.
        let founding = join.is_none().then(|| self.layout.ranges.clone());
        let (pods_ipv6, services_ipv6) = founding.as_ref().and_then(|ranges| ranges.ipv6.clone()).unzip();
        let file = MasterFile {
            name: master.name.clone(),
            dir: folder.clone(),
            api: port(master.api),
            peers: port(master.peers),
            other_masters: Vec::new(),
            names: Vec::new(),
            join,
            pod_range: founding.as_ref().map(|ranges| ranges.pods.clone()),
            service_range: founding.map(|ranges| ranges.services),
            pod_range_ipv6: pods_ipv6,
            service_range_ipv6: services_ipv6,
            timers: self.timers.clone(),
            state_mib_max: None,
            audit: None,
            backups: None,
            log: None,
            maintenance: None,
        };
        let path = folder.join("config.json");
        // A file that was edited since stays as it is.
        if !path.exists() {
            configuration::write(&path, &file)?;
        }
        self.supervisor.ensure_started(&master.name, &["master", "--config", &path.display().to_string()])
    }

    fn administrator(&self) -> Result<Administrator, Error> {
        let founder = layout::process_dir(&self.dir, &self.layout.masters[0].name);
        let (authority, credential) = master::administrator(&founder)?;
        let own = ReloadableCert::new(credential.clone())?;
        let tls = tls::api_client(&authority.serving()?, Some(own))?;
        let endpoints = Endpoints::parse(&self.layout.api_addresses().join(","))?;
        Ok(Administrator { authority, credential, client: Client::new(endpoints, tls) })
    }

    /// Waits until the first `count` masters are ready; when these are all, also until they vote, for before they do
    /// the loss of one stops the cluster.
    async fn wait_ready(&mut self, admin: &Administrator, count: usize, progress: &mut Progress) -> Result<(), Error> {
        if count > 1 {
            progress.begin("masters ready");
        }
        // A second master votes only once there is a third.
        let vote = count > 2 && count == self.layout.masters.len();
        for master in self.layout.masters.clone().iter().take(count) {
            let address = Address::new("127.0.0.1", master.api)?;
            let ask = async |path: &str| {
                let call = Call::get(path).deadline(Duration::from_secs(1));
                admin.client.request_to(&address, call).await.ok().filter(|answer| answer.status.is_success())
            };
            let probe = async || {
                if ask("/readyz").await.is_none() {
                    return Ok(false);
                }
                // During a change of the voters, the former ones are needed as well.
                let votes = |view: Value| {
                    matches!(view["role"].as_str(), Some("leader" | "follower")) && view["changing"] != true
                };
                let view = if vote { ask("/barque/v1/status").await } else { return Ok(true) };
                Ok(view.is_some_and(|answer| answer.json("the status").is_ok_and(votes)))
            };
            self.wait(&format!("{} to become ready", master.name), &master.name, progress, probe).await?;
        }
        Ok(())
    }

    async fn start_others(&mut self, admin: &Administrator, progress: &mut Progress) -> Result<(), Error> {
        progress.begin("other masters and nodes");
        // Where tokens are kept: the founder makes it as the first thing that it does as a leader.
        let founder = self.layout.masters[0].name.clone();
        let probe = async || Ok(admin.client.get("/api/v1/namespaces/kube-system").await.is_ok());
        self.wait("the kube-system namespace", &founder, progress, probe).await?;
        let addresses = self.layout.api_addresses();
        for master in self.layout.masters.clone().iter().skip(1) {
            let token_file = self.token_file(admin, JoinRole::Master, &master.name).await?;
            // Only the founder is known to serve already; the others are still coming up.
            self.start_master(master, Some(JoinFile { masters: addresses[..1].to_vec(), token_file }))?;
        }
        for (position, node) in self.layout.nodes.clone().iter().enumerate() {
            let folder = layout::process_dir(&self.dir, &node.name);
            let mut masters = addresses.clone();
            let count = masters.len();
            masters.rotate_left(position % count);
            let path = folder.join("config.json");
            let edited = configuration::read::<NodeFile>(&path).unwrap_or_default();
            let file = NodeFile {
                name: Some(node.name.clone()),
                dir: Some(folder.clone()),
                masters,
                token_file: Some(self.token_file(admin, JoinRole::Node, &node.name).await?),
                address: Some(node.address),
                port: Some(node.port),
                host_port_address: Some(node.address),
                gateway: Some(([127, 0, 0, 1], node.gateway).into()),
                runtime: Some(self.layout.runtime),
                kubelet_dir: Some(folder.join("kubelet")),
                share: u32::try_from(self.layout.nodes.len()).ok(),
                container_logs_dir: edited.container_logs_dir,
                devices: edited.devices,
                docker_stats: edited.docker_stats,
                log: edited.log,
                reserved: edited.reserved,
                eviction: edited.eviction,
                image_cleanup: edited.image_cleanup,
                shutdown: edited.shutdown,
                seccomp_default: self.layout.seccomp_default,
                ..configuration::NodeFile::default()
            };
            if !self.supervisor.is_running(&node.name) {
                configuration::write(&path, &file)?;
            }
            self.supervisor.ensure_started(&node.name, &["node", "--config", &path.display().to_string()])?;
        }
        let listen = format!("127.0.0.1:{}", self.layout.gateway);
        let kubeconfig = layout::kubeconfig_path(&self.dir).display().to_string();
        self.write_kubeconfig(admin)?;
        let arguments =
            ["gateway", "--masters", &addresses.join(","), "--listen", &listen, "--kubeconfig", &kubeconfig];
        self.supervisor.ensure_started(GATEWAY, &arguments)
    }

    /// A token in a file of the process that will use it; one that has joined already needs none.
    async fn token_file(&self, admin: &Administrator, role: JoinRole, name: &str) -> Result<std::path::PathBuf, Error> {
        let folder = layout::process_dir(&self.dir, name);
        let path = folder.join("token");
        let joined = folder.join("master.json").exists() || folder.join("node.json").exists();
        if !joined && process::standing(&self.dir, name) == Standing::Gone {
            let token: JoinToken = token::create(&admin.client, &admin.authority.serving()?, role, 1, 1).await?;
            identity::files::write_private(&path, token.expose().as_bytes())?;
        }
        Ok(path)
    }

    /// Waits until every agent serves and its node is Ready, and until the gateway serves.
    async fn wait_nodes(&mut self, admin: &Administrator, progress: &mut Progress) -> Result<(), Error> {
        progress.begin("nodes ready");
        for node in self.layout.nodes.clone() {
            let path = format!("/api/v1/nodes/{}", node.name);
            let agent = SocketAddr::new(node.address, node.port);
            let probe = async || {
                let call = Call::get(&path).deadline(Duration::from_secs(2));
                // A Node stays Ready for a while after its agent has ended.
                Ok(accepts(agent).await && admin.client.json(call).await.is_ok_and(|node| is_ready(&node)))
            };
            self.wait(&format!("{} to become ready", node.name), &node.name, progress, probe).await?;
        }
        if self.layout.runtime == RuntimeChoice::Docker {
            self.wait_network(admin).await;
        }
        let gateway = SocketAddr::from(([127, 0, 0, 1], self.layout.gateway));
        self.wait("the gateway", GATEWAY, progress, async || Ok(accepts(gateway).await)).await
    }

    /// Waits until it is known how each node's pods are connected, for a while.
    async fn wait_network(&self, admin: &Administrator) {
        let waiting = async {
            for node in &self.layout.nodes {
                let path = format!("/api/v1/nodes/{}", node.name);
                let is_known = |node: Value| conditions::find(&node["status"], "PodsOnBridge").is_some();
                while !admin.client.get(&path).await.is_ok_and(is_known) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        };
        let _ = tokio::time::timeout(NETWORK_PATIENCE, waiting).await;
    }

    /// Waits until a process runs and fulfils a condition.
    async fn wait(
        &mut self,
        what: &str,
        name: &str,
        progress: &Progress,
        condition: impl AsyncFn() -> Result<bool, Error>,
    ) -> Result<(), Error> {
        progress.news(what);
        let began = Instant::now();
        loop {
            // Any of them: a master is not ready without the others.
            self.supervisor.restart_ended()?;
            if self.supervisor.is_running(name) && condition().await? {
                return Ok(());
            }
            if began.elapsed() > TIMEOUT {
                return Err(Error::Command(commands::Error::Slow {
                    phase: what.to_owned(),
                    seconds: TIMEOUT.as_secs(),
                    hint: format!("see {}", layout::log_path(&self.dir, name).display()),
                }));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn write_kubeconfig(&self, admin: &Administrator) -> Result<(), Error> {
        let path = layout::kubeconfig_path(&self.dir);
        let founder = layout::process_dir(&self.dir, &self.layout.masters[0].name);
        let cluster = master::cluster_id(&founder).unwrap_or_default();
        let server = |name: &str, port: u16| {
            let cluster = format!("{name}-{}", kubeconfig::short(&cluster));
            Ok::<_, Error>(Server {
                name: name.to_owned(),
                cluster,
                address: Address::new("127.0.0.1", port)?,
                tls_server_name: None,
            })
        };
        let masters = self.layout.masters.iter().map(|master| server(&master.name, master.api));
        let servers =
            std::iter::once(server("barque", self.layout.gateway)).chain(masters).collect::<Result<Vec<_>, Error>>()?;
        let file = kubeconfig::assemble(servers, &cluster, &admin.authority, admin.credential.clone())?;
        Ok(kubeconfig::replace(&path, file)?)
    }
}

/// Whether a process accepts connections there.
async fn accepts(address: SocketAddr) -> bool {
    let connecting = tokio::net::TcpStream::connect(address);
    matches!(tokio::time::timeout(Duration::from_secs(1), connecting).await, Ok(Ok(_)))
}

/// Whether a Node object says that it is Ready.
pub fn is_ready(node: &Value) -> bool {
    node["status"]["conditions"].as_array().is_some_and(|conditions| {
        conditions.iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
    })
}
