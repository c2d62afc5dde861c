//! The options of an agent.

use crate::{Certificates, Error, EvictionOptions, MemoryFolders, SharedLimits, Trust};
use crate::{MachineStop, Reserved, ShutdownOptions};
use pod_network::NetworkOptions;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The options of an agent.
#[derive(Debug, Clone)]
pub struct Options {
    /// The node's name.
    pub node: String,
    /// The cluster's id. A data folder of another cluster is refused.
    pub cluster: String,
    /// The data folder, for the state that survives a restart and for the pods' volumes.
    pub dir: PathBuf,
    /// The folders for volumes that must not reach a disk (Secrets, emptyDir of medium Memory); `None` puts them into
    /// `dir`.
    pub memory_dir: Option<MemoryFolders>,
    /// The folder for local volumes, as on a disk of their own; `None` puts them into `dir`.
    pub volumes_dir: Option<PathBuf>,
    /// The bytes that local volumes may take in all; `None` means half of the disk.
    pub volumes_bytes: Option<u64>,
    /// The settings of replicated volumes.
    pub replicas: volumes::ReplicaOptions,
    /// The folder in which storage drivers (CSI) and device plugins look for the kubelet, `/var/lib/kubelet` as a rule.
    pub kubelet_dir: PathBuf,
    /// The devices that pods can request without a plugin.
    pub devices: Vec<devices::ConfiguredDevice>,
    /// The directories whose CDI specifications become extended resources.
    pub cdi_dirs: Vec<PathBuf>,
    /// The directory in whose `pods` and `containers` log collectors find the logs, `/var/log` as a rule.
    pub container_logs_dir: PathBuf,
    /// The address of the agent's server for logs, exec, attach and port-forward.
    pub listen: SocketAddr,
    /// The address under which masters reach this node. Unless it is a loopback address, it is also the host address of
    /// its pods.
    pub address: IpAddr,
    /// The address under which the world reaches this node, where it is another one.
    pub external_address: Option<IpAddr>,
    /// The port under which masters reach `listen`; `None` means the port that was opened.
    pub port: Option<u16>,
    /// Labels of the node beside the well-known ones.
    pub labels: BTreeMap<String, String>,
    /// How many agents share this machine. Each reports its part of the processors, the memory and the
    /// disk. Must not be 0.
    pub share: u32,
    /// What is kept from the pods of this machine.
    pub reserved: Reserved,
    /// Whether a master runs on this machine, for which more is reserved by default.
    pub beside_master: bool,
    /// The limits of a planned shutdown.
    pub shutdown: ShutdownOptions,
    /// To be set when the machine goes down. The agent then stops its pods, and ends.
    pub machine_stop: watch::Sender<Option<MachineStop>>,
    /// The maximum number of pods on the node.
    pub pods_max: u32,
    /// The address on which host ports are opened where a pod names none; `None` means all.
    pub host_port_address: Option<IpAddr>,
    /// The unsafe sysctls that pods may set; a `*` at the end matches any suffix.
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Whether containers that name no seccomp profile get the container engine's default one; otherwise none.
    pub seccomp_default: bool,
    /// Whether `docker stats` must work for new pods.
    pub docker_stats: bool,
    /// When pods are evicted.
    pub eviction: EvictionOptions,
    /// When unused images are removed.
    pub image_cleanup: ImageCleanupOptions,
    /// The gateway: a local endpoint that forwards to a healthy master.
    pub gateway: Option<GatewayOptions>,
    /// The pod network; `None` leaves pods on the container engine's bridge.
    pub network: Option<NetworkOptions>,
    /// The port at which load balancers ask whether the node takes traffic, 10256 as a rule; `None` answers them nowhere,
    /// neither there nor at the `healthCheckNodePort` of Services.
    pub health_port: Option<u16>,
    /// The agent's certificates, which it renews before they expire; `None` turns that off.
    pub certificates: Option<Certificates>,
    /// What the agent's TLS configurations trust, for the case that the cluster replaces its authorities.
    pub trust: Option<Trust>,
    /// The TLS configuration for calls to other agents, from `identity::tls::agent_client`; without it no volume is moved from
    /// this node.
    pub to_agents: Option<Arc<rustls::ClientConfig>>,
    /// The interval of heartbeats.
    pub heartbeat: Duration,
    /// How long listing the containers may fail before the node is NotReady. If its containers have stopped as well,
    /// it then loses its pods within seconds, so the timeout should be longer than a restart of the container engine.
    pub engine_timeout: Duration,
    /// Enforces the failover leases of pods; without it the agent takes none.
    pub failover: Option<Arc<crate::FailoverGuard>>,
    /// Answers the leader about rolling reboots and upgrades; without it the agent does not serve that route.
    pub maintainer: Option<maintainer::Maintainer>,
    /// Becomes true when the agent has registered its node.
    pub registered: watch::Sender<bool>,
    /// Changes when another machine may be running as this node.
    pub clone_signs: watch::Sender<crate::CloneSigns>,
    /// The taints with which the Node is created.
    pub(crate) taints: Vec<serde_json::Value>,
    /// Whether the node is hollow: nothing on this machine is used, see [`crate::run_hollow`].
    pub(crate) hollow: bool,
    /// Whether a hollow node omits requests that its simulated pods do not need: see [`crate::FullTraffic`].
    pub(crate) saves_requests: bool,
    /// The limits that a hollow node shares with the others of its process.
    pub(crate) shared_limits: Option<SharedLimits>,
}

/// The options of the gateway.
#[derive(Debug, Clone)]
pub struct GatewayOptions {
    /// The address on which it listens.
    pub listen: SocketAddr,
    /// The TLS configuration for its health checks of the masters, from `identity::tls::api_client`.
    pub tls: Arc<rustls::ClientConfig>,
}

/// When an agent removes the unused images that it has pulled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImageCleanupOptions {
    /// The usage of the engine's disk at which the removal begins; with 100 no image is ever removed.
    pub high_percent: u8,
    /// The usage at which it ends.
    pub low_percent: u8,
    /// How long an image must have been unused.
    pub min_age: Duration,
}

impl Default for ImageCleanupOptions {
    fn default() -> Self {
        Self { high_percent: 85, low_percent: 80, min_age: Duration::from_secs(120) }
    }
}

impl Options {
    /// The default options: 110 pods, a heartbeat each second, a timeout of 30 s for the container engine, the whole
    /// machine.
    pub fn new(
        node: impl Into<String>,
        cluster: impl Into<String>,
        dir: impl Into<PathBuf>,
        listen: SocketAddr,
        address: IpAddr,
    ) -> Self {
        let dir = dir.into();
        Self {
            node: node.into(),
            cluster: cluster.into(),
            kubelet_dir: dir.join("kubelet"),
            devices: Vec::new(),
            cdi_dirs: Vec::new(),
            container_logs_dir: dir.join("log"),
            dir,
            memory_dir: Some(MemoryFolders::default()),
            volumes_dir: None,
            volumes_bytes: None,
            replicas: volumes::ReplicaOptions::default(),
            listen,
            address,
            external_address: None,
            port: None,
            labels: BTreeMap::new(),
            share: 1,
            reserved: Reserved::default(),
            beside_master: false,
            shutdown: ShutdownOptions::default(),
            machine_stop: watch::Sender::new(None),
            pods_max: 110,
            host_port_address: None,
            allowed_unsafe_sysctls: Vec::new(),
            seccomp_default: true,
            docker_stats: false,
            eviction: EvictionOptions::default(),
            image_cleanup: ImageCleanupOptions::default(),
            gateway: None,
            network: None,
            health_port: None,
            certificates: None,
            trust: None,
            to_agents: None,
            heartbeat: Duration::from_secs(1),
            engine_timeout: crate::limits::ENGINE_TIMEOUT,
            failover: None,
            maintainer: None,
            registered: watch::Sender::new(false),
            clone_signs: watch::Sender::default(),
            taints: Vec::new(),
            hollow: false,
            saves_requests: false,
            shared_limits: None,
        }
    }

    /// The options of the node's volumes.
    pub(crate) fn volumes(&self, engine_shares_mounts: bool) -> volumes::Options {
        volumes::Options {
            cluster: self.cluster.clone(),
            node: self.node.clone(),
            dir: self.dir.clone(),
            volumes_dir: self.volumes_dir.clone(),
            volumes_bytes: self.volumes_bytes,
            replicas: self.replicas,
            share: self.share,
            kubelet_dir: self.kubelet_dir.clone(),
            to_agents: self.to_agents.clone(),
            engine_shares_mounts,
        }
    }

    /// The options of the node's devices.
    pub(crate) fn devices(&self, features: runtime::Features) -> devices::Options {
        devices::Options {
            dir: self.dir.clone(),
            kubelet_dir: self.kubelet_dir.clone(),
            configured: self.devices.clone(),
            cdi_dirs: self.cdi_dirs.clone(),
            engine_lacks_cdi: features.lacks_cdi,
        }
    }

    /// Fails on invalid options.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let refuse = |reason: &str| Err(Error::Options(reason.to_owned()));
        if self.node.is_empty() || self.cluster.is_empty() {
            return refuse("node and cluster must not be empty");
        }
        if self.share == 0 || self.pods_max == 0 {
            return refuse("share and pods_max must be at least 1");
        }
        if self.heartbeat.is_zero() {
            return refuse("the heartbeat interval must not be zero");
        }
        if self.address.is_unspecified() {
            return refuse("address must be reachable from other machines");
        }
        Ok(())
    }
}
