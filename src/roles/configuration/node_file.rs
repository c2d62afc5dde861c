//! The configuration file of a node.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use config_model::{LogFile, RuntimeChoice};
use serde::{Deserialize, Serialize};

use crate::maintenance::Maintenance;
use crate::{EvictionFile, ImageCleanupFile};

/// Where the manifests of CSI drivers look for a node's agent.
const KUBELET_DIR: &str = "/var/lib/kubelet";
/// Where the manifests of log collectors look for `pods` and `containers`.
const CONTAINER_LOGS_DIR: &str = "/var/log";

/// A node's configuration file. `config/node.yaml` is a commented example.
#[derive(Debug, Clone, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct NodeFile {
    /// Name of the node. Defaults to the host name.
    pub name: Option<String>,
    /// Data directory.
    pub dir: Option<PathBuf>,
    /// API addresses of the masters.
    pub masters: Vec<String>,
    /// File that contains the join token.
    pub token_file: Option<PathBuf>,
    /// Address advertised to masters and other nodes. Defaults to the address of the default route.
    pub address: Option<IpAddr>,
    /// Public address of the node, behind NAT or on another interface; shown in the status of LoadBalancer Services.
    pub external_address: Option<IpAddr>,
    /// Port on which the agent listens (TLS).
    pub port: Option<u16>,
    /// Addresses or CIDR ranges of the machine at which node ports, host ports and load balancers without a pool answer, besides `address`.
    /// `init` and `join` write `["0.0.0.0/0", "::/0"]`, which selects all. Without the key, or with an empty list, only `address` answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_addresses: Option<Vec<String>>,
    /// The `hostIP` of host ports that name none. Unset or 0.0.0.0 means `address`, `portAddresses` and 127.0.0.1.
    /// At 127.0.0.1, only TCP and UDP answer, and only while the agent runs. A host port stays closed if its `hostIP` is neither
    /// among those addresses nor an IPv4 loopback address.
    pub host_port_address: Option<IpAddr>,
    /// Listen address of the local API proxy, which forwards connections to a healthy master.
    pub gateway: Option<SocketAddr>,
    /// Container runtime.
    pub runtime: Option<RuntimeChoice>,
    /// Pod network mode.
    pub pod_network: Option<PodNetwork>,
    /// UDP port for pod traffic between machines (VXLAN); must be the same on all nodes.
    pub vxlan_port: Option<u16>,
    /// Whether this node routes traffic for the `externalIPs` of Services. They let authors of Services intercept any address.
    #[serde(rename = "externalIPs")]
    pub external_ips: bool,
    /// Directory for local persistent volumes, for example on a separate disk; the node uses a subdirectory of it. Defaults to a subdirectory of `dir`.
    pub volumes_dir: Option<PathBuf>,
    /// Total capacity for local persistent volumes, such as `200Gi`. Defaults to half of the disk.
    pub volumes_size: Option<String>,
    /// Synchronization and comparison of replicated volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<ReplicasFile>,
    /// Kubelet root directory that CSI drivers and device plugins expect. Longhorn cannot detect it: set `csi.kubeletRootDir` in its
    /// chart, or the variable `KUBELET_ROOT_DIR` in its Deployment `longhorn-driver-deployer`. Defaults to `/var/lib/kubelet`, unless agents share the machine or the runtime is `sim`.
    pub kubelet_dir: Option<PathBuf>,
    /// Devices of the machine that unprivileged pods can request as extended resources, without a device plugin. Each entry is one device; entries may have the same `resource`. A plugin that registers that resource takes its place. The CDI specifications in `/etc/cdi` and `/var/run/cdi` need no entry: each `kind` becomes a resource, unless agents share the machine or an administrator has added that name to the Node's capacity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub devices: Option<Vec<DeviceFile>>,
    /// Directory in whose `pods` and `containers` log collectors find the logs. Defaults to `/var/log`, or `agent/log` in `dir` if agents share the machine or `kubeletDir` is inside `dir`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_logs_dir: Option<PathBuf>,
    /// Number of agents on this machine; each reports its share of the CPU and memory.
    pub share: Option<u32>,
    /// Resources of the machine that pods cannot use, for the system and for a master beside the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reserved: Option<ReservedFile>,
    /// How long a reboot or shutdown of the machine waits for pods.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shutdown: Option<ShutdownFile>,
    /// Log level and format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<LogFile>,
    /// Labels to set on the Node object.
    pub labels: BTreeMap<String, String>,
    /// Unsafe sysctls that pods may set, as names or patterns that end in `*`.
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Whether the runtime's default seccomp profile applies to containers that specify none. Defaults to true.
    // Left out of files that `barque up` writes: older releases refuse unknown keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seccomp_default: Option<bool>,
    /// Whether `docker stats` works for new pods up to Docker 27, which makes them start more slowly. Defaults to false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub docker_stats: Option<bool>,
    /// When pods are evicted because the node runs out of memory, disk space, inodes or process ids.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eviction: Option<EvictionFile>,
    /// When unused images that this node has pulled are removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_cleanup: Option<ImageCleanupFile>,
    /// Leases for StatefulSet pods that have opted in to automatic failover.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failover: Option<FailoverFile>,
    /// What `barque reboot` and `barque upgrade apply` may do to this machine. Beside a master, the stricter value counts. A change needs no restart. Defaults to `all`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<Maintenance>,
}

impl NodeFile {
    /// The directory that the agent shares with CSI drivers; `None` is one in its own data directory. The machine's
    /// drivers are not for an agent whose containers are simulated, or for one that shares the machine with others.
    pub fn effective_kubelet_dir(&self, is_simulated: bool) -> Option<PathBuf> {
        let owns_machine = !is_simulated && self.runtime != Some(RuntimeChoice::Sim) && self.share.unwrap_or(1) == 1;
        self.kubelet_dir.clone().or_else(|| owns_machine.then(|| KUBELET_DIR.into()))
    }

    /// The directory for the links to containers' logs; `None` is one in the agent's own data directory.
    pub fn effective_container_logs_dir(&self) -> Option<PathBuf> {
        // That marks a local cluster, whose files cannot have a key that older releases refuse.
        let is_local =
            self.kubelet_dir.as_ref().zip(self.dir.as_ref()).is_some_and(|(kubelet, dir)| kubelet.starts_with(dir));
        let owns_machine = !is_local && self.share.unwrap_or(1) == 1;
        self.container_logs_dir.clone().or_else(|| owns_machine.then(|| CONTAINER_LOGS_DIR.into()))
    }
}

/// One device that pods can request.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeviceFile {
    /// Name that containers put into `resources.limits`, with a domain of your choice, such as `example.com/video`.
    pub resource: String,
    /// The device's nodes, links to them (`/dev/serial/by-id/...`), or directories of them (`/dev/snd`). A container gets all of them at the same paths, and can read and write them as any user. While one is missing, the device is unhealthy and not allocatable. A container must restart to see a device that was plugged in again under another number.
    pub paths: Vec<PathBuf>,
    /// Number of containers that may have the device at the same time, up to 1000. Defaults to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
}

/// The settings of replicated volumes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ReplicasFile {
    /// Bytes a second that this node receives in all synchronizations together; a sixth of that while pods use the disk.
    /// At the default, 100 GiB take between half an hour and three hours. Defaults to `60Mi`.
    pub sync_rate: Option<String>,
    /// Time between two comparisons of all blocks of a volume whose primary is on this node, or `never`. Defaults to `720h`.
    pub compare_every: Option<String>,
}

/// The settings of failover leases.
#[derive(Debug, Clone, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct FailoverFile {
    /// Seconds after which leased pods are stopped if the agent cannot renew its lease. Defaults to 20.
    pub lease_seconds: Option<u32>,
    /// Upper limit of their termination grace period in that case. Defaults to 5.
    pub grace_seconds: Option<u32>,
    /// Seconds that the leader allows for starting the agent and killing the containers. Defaults to 10.
    pub margin_seconds: Option<u32>,
    /// Hardware watchdog, such as `/dev/watchdog`, that resets the machine if leased pods cannot be stopped.
    pub watchdog_device: Option<PathBuf>,
}

/// The resources that are kept from pods. Each amount is for the whole machine.
#[derive(Debug, Clone, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ReservedFile {
    /// CPU, such as `500m`. Defaults to `100m`, twice that beside a master.
    pub cpu: Option<String>,
    /// Memory, such as `1Gi`. Defaults to 256 MiB plus 5%, at most 2 GiB; twice that beside a master.
    pub memory: Option<String>,
    /// Disk space in `dir`, such as `5Gi`. Defaults to 2%, at most 512 MiB; twice that beside a master.
    pub ephemeral_storage: Option<String>,
    /// Processes and threads. Defaults to a fifth of the kernel's limit, at least 4096.
    pub pids: Option<u64>,
}

/// The limits of a planned shutdown.
#[derive(Debug, Clone, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ShutdownFile {
    /// Upper limit for the grace periods of ordinary pods.
    pub grace_seconds: Option<u32>,
    /// Upper limit for the grace periods of critical pods, which are stopped afterwards.
    pub critical_grace_seconds: Option<u32>,
}

/// The pod network mode of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum PodNetwork {
    /// The cluster network, with Services and DNS, if the machine supports it.
    #[default]
    Router,
    /// The container runtime's bridge: pods can only reach pods on the same machine.
    Bridge,
}

/// The backend of the crate `runtime` that a choice stands for.
pub fn backend(choice: RuntimeChoice) -> runtime::Backend {
    match choice {
        RuntimeChoice::Auto => runtime::Backend::Auto,
        RuntimeChoice::Docker => runtime::Backend::Docker,
        RuntimeChoice::Sim => runtime::Backend::Sim,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_with_runtime_sim_or_on_a_shared_machine_does_not_use_the_default_kubelet_dir() {
        let dir = |runtime, share| NodeFile { runtime, share, ..NodeFile::default() }.effective_kubelet_dir(false);
        assert_eq!(NodeFile::default().effective_kubelet_dir(true), None, "`auto` without Docker, or a flag");
        assert_eq!(dir(None, None), Some("/var/lib/kubelet".into()));
        assert_eq!(dir(Some(RuntimeChoice::Docker), Some(1)), Some("/var/lib/kubelet".into()));
        assert_eq!([dir(Some(RuntimeChoice::Sim), None), dir(None, Some(3))], [None, None]);
        let named = NodeFile { kubelet_dir: Some("/k".into()), share: Some(3), ..NodeFile::default() };
        assert_eq!(named.effective_kubelet_dir(true), Some("/k".into()));
    }

    #[test]
    fn only_a_node_that_owns_its_machine_links_logs_in_var_log() {
        let file = |kubelet: &str, share| NodeFile {
            dir: Some("/n".into()),
            kubelet_dir: Some(kubelet.into()),
            share,
            ..NodeFile::default()
        };
        for (file, expected) in [
            (NodeFile::default(), Some("/var/log")),
            (file("/k", Some(1)), Some("/var/log")),
            (file("/k", Some(3)), None),
            (file("/n/kubelet", Some(1)), None),
            (NodeFile { container_logs_dir: Some("/l".into()), ..file("/n/kubelet", Some(3)) }, Some("/l")),
        ] {
            assert_eq!(file.effective_container_logs_dir(), expected.map(PathBuf::from), "{file:?}");
        }
    }
}
