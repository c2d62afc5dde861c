//! The settings of a node, from its configuration and its machine.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::files::DiskError;
use client::Invitation;
use config_model::RuntimeChoice;
use configuration::{NodeFile, PodNetwork, ReplicasFile, ReservedFile, ShutdownFile};
use identity::{JoinToken, node_labels};
use ipnet::IpNet;
use objects::quantity::Quantity;
use objects::sysctls;

use crate::Error;

/// The agent's port, as a kubelet's.
const PORT: u16 = 10_250;
/// The port that VXLAN has been given (RFC 7348).
const VXLAN_PORT: u16 = 4789;
/// The longest shutdown for pods: after 30 minutes systemd reboots or powers off by force.
const SHUTDOWN_SECONDS_MAX: u32 = 1500;
/// The configuration of a master that `barque init` or `barque join` has set up.
const MASTER_CONFIG: &str = "/etc/barque/master.yaml";

/// The settings of a node: its configuration, checked and with all defaults.
pub struct Settings {
    pub(crate) name: String,
    /// False if `name` is the host name by default.
    pub(crate) is_name_configured: bool,
    pub(crate) dir: PathBuf,
    pub(crate) masters: Vec<String>,
    pub(crate) token: Option<JoinToken>,
    /// The file that the token is from; it is read again when the node has to join again.
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) address: IpAddr,
    pub(crate) external_address: Option<IpAddr>,
    pub(crate) port: u16,
    pub(crate) port_addresses: Option<Vec<IpNet>>,
    pub(crate) host_port_address: Option<IpAddr>,
    pub(crate) gateway: Option<SocketAddr>,
    pub(crate) runtime: RuntimeChoice,
    pub(crate) pod_network: PodNetwork,
    pub(crate) vxlan_port: u16,
    pub(crate) external_ips: bool,
    pub(crate) volumes_dir: Option<PathBuf>,
    /// `None` is a folder of the agent's own.
    pub(crate) kubelet_dir: Option<PathBuf>,
    /// The same if the containers turn out to be simulated.
    pub(crate) simulated_kubelet_dir: Option<PathBuf>,
    /// `None` is a directory of the agent's own.
    pub(crate) container_logs_dir: Option<PathBuf>,
    pub(crate) devices: Vec<agent::ConfiguredDevice>,
    pub(crate) volumes_bytes: Option<u64>,
    pub(crate) replicas: agent::ReplicaOptions,
    pub(crate) share: u32,
    pub(crate) reserved: agent::Reserved,
    /// If this file exists, the node reserves resources for a master on its machine.
    pub(crate) master_config: PathBuf,
    pub(crate) maintenance: maintainer::Options,
    pub(crate) shutdown: agent::ShutdownOptions,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) allowed_unsafe_sysctls: Vec<String>,
    pub(crate) seccomp_default: bool,
    pub(crate) docker_stats: bool,
    pub(crate) eviction: agent::EvictionOptions,
    pub(crate) image_cleanup: agent::ImageCleanupOptions,
    pub(crate) failover: agent::FailoverOptions,
    pub(crate) join_deadline: Duration,
}

impl Settings {
    /// Checks a configuration, which was read from `config_path` if there is one. A `token` takes the place of the file's
    /// `tokenFile`; `join_deadline` limits the first join.
    ///
    /// # Errors
    /// [`Error::Configuration`] for an invalid or missing value.
    pub fn new(
        file: NodeFile,
        config_path: Option<&Path>,
        token: Option<&str>,
        join_deadline: Duration,
    ) -> Result<Self, Error> {
        let [kubelet_dir, simulated_kubelet_dir] =
            [false, true].map(|is_simulated| file.effective_kubelet_dir(is_simulated));
        let container_logs_dir = file.effective_container_logs_dir();
        let dir = file.dir.unwrap_or_else(|| configuration::NODE_DIR.into());
        let joined = dir.join("node.json").exists();
        let token_file = file.token_file.clone().filter(|_| token.is_none());
        let token = match (token, file.token_file) {
            (Some(text), _) => Some(text.parse::<Invitation>()?.token),
            // A node that is in already needs no token, and its file may be gone; if not, it tells the cluster.
            (None, Some(path)) if joined => configuration::read_token(&path).ok(),
            (None, Some(path)) => Some(configuration::read_token(&path)?),
            (None, None) => None,
        };
        let masters = file.masters;
        if masters.is_empty() {
            return Err(Error::invalid(
            "no masters configured: pass --masters HOST:PORT,HOST:PORT,HOST:PORT, or set `masters` in the configuration".into(),
        ));
        }
        let is_name_configured = file.name.is_some();
        let name = match file.name {
            Some(name) => name,
            None => host_name()?,
        };
        let address = match file.address {
            Some(address) => address,
            None => default_address()?,
        };
        let external_address = file.external_address.filter(|external| *external != address);
        check_external(external_address)?;
        check_labels(file.labels.keys())?;
        check_sysctls(&file.allowed_unsafe_sysctls)?;
        Ok(Self {
            name,
            is_name_configured,
            dir,
            masters,
            token,
            token_file,
            address,
            external_address,
            port: file.port.unwrap_or(PORT),
            port_addresses: file.port_addresses.as_deref().map(port_addresses).transpose()?,
            host_port_address: file.host_port_address,
            gateway: file.gateway,
            runtime: file.runtime.unwrap_or(RuntimeChoice::Auto),
            pod_network: file.pod_network.unwrap_or_default(),
            vxlan_port: file.vxlan_port.unwrap_or(VXLAN_PORT),
            external_ips: file.external_ips,
            volumes_dir: file.volumes_dir,
            kubelet_dir,
            simulated_kubelet_dir,
            container_logs_dir,
            devices: devices(file.devices.unwrap_or_default())?,
            volumes_bytes: file.volumes_size.as_deref().map(size).transpose()?,
            replicas: replicas(&file.replicas.unwrap_or_default())?,
            share: file.share.unwrap_or(1),
            reserved: reserved(&file.reserved.unwrap_or_default())?,
            master_config: master_config(config_path),
            maintenance: configuration::maintenance::options(maintainer::Role::Node, config_path),
            shutdown: shutdown(&file.shutdown.unwrap_or_default())?,
            labels: file.labels,
            allowed_unsafe_sysctls: file.allowed_unsafe_sysctls,
            seccomp_default: file.seccomp_default.unwrap_or(true),
            docker_stats: file.docker_stats.unwrap_or(false),
            eviction: crate::pressure::eviction(&file.eviction.unwrap_or_default())?,
            image_cleanup: crate::pressure::image_cleanup(&file.image_cleanup.unwrap_or_default())?,
            failover: crate::failover::options(file.failover.unwrap_or_default())?,
            join_deadline,
        })
    }

    /// The keys that have a default, with their values here, for `docs/reference/configuration.md`.
    pub fn keys_with_defaults(&self) -> serde_json::Value {
        serde_json::json!({
            "dir": self.dir,
            "port": self.port,
            "runtime": self.runtime,
            "podNetwork": self.pod_network,
            "vxlanPort": self.vxlan_port,
            "kubeletDir": self.kubelet_dir,
            "containerLogsDir": self.container_logs_dir,
            "share": self.share,
            "shutdown": {
                "graceSeconds": self.shutdown.grace_seconds,
                "criticalGraceSeconds": self.shutdown.critical_grace_seconds,
            },
            "seccompDefault": self.seccomp_default,
            "dockerStats": self.docker_stats,
            "eviction": {
                "podGraceSecondsMax": self.eviction.pod_grace_max.as_secs(),
                "transitionSeconds": self.eviction.transition.as_secs(),
            },
            "imageCleanup": {
                "highPercent": self.image_cleanup.high_percent,
                "lowPercent": self.image_cleanup.low_percent,
                "minAgeSeconds": self.image_cleanup.min_age.as_secs(),
            },
        })
    }
}

fn devices(entries: Vec<configuration::DeviceFile>) -> Result<Vec<agent::ConfiguredDevice>, Error> {
    let device = |entry: configuration::DeviceFile| agent::ConfiguredDevice {
        resource: entry.resource,
        paths: entry.paths,
        count: entry.count.unwrap_or(1),
    };
    let devices: Vec<agent::ConfiguredDevice> = entries.into_iter().map(device).collect();
    agent::check_devices(&devices).map_err(Error::invalid)?;
    Ok(devices)
}

/// Where a master on this machine would have its configuration: beside the node's, or else in the default place.
fn master_config(node_config: Option<&Path>) -> PathBuf {
    node_config.map_or_else(|| PathBuf::from(MASTER_CONFIG), |path| path.with_file_name("master.yaml"))
}

/// The bytes of `volumesSize`.
fn size(text: &str) -> Result<u64, Error> {
    let amount: Option<Quantity> = text.trim().parse().ok();
    let bytes = amount.and_then(|amount| u64::try_from(amount.to_bytes()).ok()).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| Error::invalid(format!("volumesSize: invalid size {text:?}: use a quantity such as 200Gi")))
}

fn replicas(file: &ReplicasFile) -> Result<agent::ReplicaOptions, Error> {
    /// DRBD accepts no higher rate.
    const RATES: std::ops::RangeInclusive<u64> = 1 << 20..=4 << 30;
    let mut options = agent::ReplicaOptions::default();
    if let Some(text) = &file.sync_rate {
        options.sync_rate = size(text).ok().filter(|bytes| RATES.contains(bytes)).ok_or_else(|| {
            Error::invalid(format!(
                "replicas.syncRate: invalid rate {text:?}: use bytes a second from 1Mi to 4Gi, such as 200Mi"
            ))
        })?;
    }
    match file.compare_every.as_deref().map(str::trim) {
        None => {}
        Some(text) if text.eq_ignore_ascii_case("never") => options.compare_every = None,
        Some(text) => {
            let parsed = objects::time::parse_duration(text).ok().and_then(|it| Duration::try_from(it).ok());
            let interval = parsed.filter(|interval| interval.as_secs() > 0).ok_or_else(|| {
                Error::invalid(format!(
                    "replicas.compareEvery: invalid duration {text:?}: use hours, such as 168h, or never"
                ))
            })?;
            options.compare_every = Some(interval);
        }
    }
    Ok(options)
}

fn reserved(file: &ReservedFile) -> Result<agent::Reserved, Error> {
    let amount = |key: &str, text: &Option<String>, unit: fn(Quantity) -> i64, example: &str| {
        let Some(text) = text else { return Ok(None) };
        let amount = text.trim().parse().ok().and_then(|amount| u64::try_from(unit(amount)).ok());
        let invalid = || format!("reserved.{key}: invalid amount {text:?}: use a quantity such as {example}");
        amount.map(Some).ok_or_else(|| Error::invalid(invalid()))
    };
    Ok(agent::Reserved {
        cpu_milli: amount("cpu", &file.cpu, Quantity::to_milli, "500m")?,
        memory: amount("memory", &file.memory, Quantity::to_bytes, "1Gi")?,
        ephemeral_storage: amount("ephemeralStorage", &file.ephemeral_storage, Quantity::to_bytes, "5Gi")?,
        pids: file.pids,
    })
}

fn shutdown(file: &ShutdownFile) -> Result<agent::ShutdownOptions, Error> {
    let default = agent::ShutdownOptions::default();
    let grace_seconds = file.grace_seconds.unwrap_or(default.grace_seconds);
    let critical_grace_seconds = file.critical_grace_seconds.unwrap_or(default.critical_grace_seconds);
    if grace_seconds.saturating_add(critical_grace_seconds) > SHUTDOWN_SECONDS_MAX {
        return Err(Error::invalid(format!(
            "shutdown: graceSeconds and criticalGraceSeconds must add up to at most {SHUTDOWN_SECONDS_MAX}, because \
             systemd does not wait longer: run `kubectl drain` first for pods that need more"
        )));
    }
    Ok(agent::ShutdownOptions { grace_seconds, critical_grace_seconds })
}

/// The ranges of `portAddresses`. An entry that could never select an address is refused.
fn port_addresses(entries: &[String]) -> Result<Vec<IpNet>, Error> {
    let range = |text: &String| {
        let single = || text.parse::<IpAddr>().ok().filter(|address| !address.is_unspecified()).map(IpNet::from);
        match text.parse::<IpNet>().ok().or_else(single) {
            Some(range) if range.addr().is_loopback() => Err(Error::invalid(format!(
                "portAddresses: {text} is a loopback address, at which node ports cannot be served: remove it"
            ))),
            Some(range) => Ok(range),
            None => Err(Error::invalid(format!(
                "portAddresses: invalid entry {text:?}: use an address of this machine, a range such as 203.0.113.0/24, \
                 or 0.0.0.0/0 and ::/0 for all"
            ))),
        }
    };
    entries.iter().map(range).collect()
}

/// Refuses an external address that nobody outside can reach.
fn check_external(address: Option<IpAddr>) -> Result<(), Error> {
    match address.filter(|address| address.is_unspecified() || address.is_loopback() || address.is_multicast()) {
        Some(address) => Err(Error::invalid(format!(
            "externalAddress: {address} is not a valid host address: use the node's public address, or leave it unset"
        ))),
        None => Ok(()),
    }
}

/// Refuses labels that masters would not accept from a node.
fn check_labels<'a>(mut keys: impl Iterator<Item = &'a String>) -> Result<(), Error> {
    match keys.find(|key| !node_labels::agent_may_set(key)) {
        Some(key) => Err(Error::invalid(format!(
            "labels: {key} is a restricted label that only administrators can set: kubectl label node NAME {key}=…"
        ))),
        None => Ok(()),
    }
}

/// Refuses kernel parameters that are not separate for each pod: the engine would refuse every pod with them.
fn check_sysctls(allowed: &[String]) -> Result<(), Error> {
    match allowed.iter().find(|name| sysctls::shared_by(name.trim_end_matches('*')).is_none()) {
        Some(name) => Err(Error::invalid(format!(
            "allowedUnsafeSysctls: {name} is not a namespaced sysctl: only kernel.shm*, kernel.msg*, kernel.sem, \
             fs.mqueue.* and net.* are allowed"
        ))),
        None => Ok(()),
    }
}

fn host_name() -> Result<String, Error> {
    let name = nix::unistd::gethostname().map_err(|errno| {
        DiskError::of("read", Path::new("the host name"))(std::io::Error::from_raw_os_error(errno as i32))
    })?;
    Ok(name.to_string_lossy().to_lowercase())
}

/// The address that the default route would use; nothing is sent.
fn default_address() -> Result<IpAddr, Error> {
    // TEST-NET-1: only the route to it is looked up.
    const ELSEWHERE: (Ipv4Addr, u16) = (Ipv4Addr::new(192, 0, 2, 1), 9);
    let found = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| {
        socket.connect(ELSEWHERE)?;
        socket.local_addr()
    });
    found
        .map(|address| address.ip())
        .map_err(|error| Error::invalid(format!("failed to detect this machine's address ({error}): pass --address")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_reserved_quantities_and_overlong_shutdown_grace_are_rejected() {
        let file = |cpu: &str| ReservedFile { cpu: Some(cpu.into()), memory: Some("0".into()), ..Default::default() };
        let expected = agent::Reserved { cpu_milli: Some(1500), memory: Some(0), ..Default::default() };
        assert_eq!(reserved(&file("1.5")).unwrap(), expected);
        for text in ["-1", "much", "10%"] {
            assert!(reserved(&file(text)).unwrap_err().to_string().contains("reserved.cpu"), "{text}");
        }
        let lasting = |seconds| shutdown(&ShutdownFile { grace_seconds: Some(seconds), ..Default::default() });
        assert!(lasting(0).is_ok() && lasting(1470).is_ok() && lasting(1471).is_err() && lasting(u32::MAX).is_err());
    }

    #[test]
    fn settings_of_replicas_are_parsed_or_refused_by_name() {
        let parse = |rate: &str, every: &str| {
            replicas(&ReplicasFile { sync_rate: Some(rate.into()), compare_every: Some(every.into()) })
        };
        assert_eq!(parse("60Mi", "720h").unwrap(), agent::ReplicaOptions::default());
        assert_eq!(parse("1Gi", "Never").unwrap(), agent::ReplicaOptions { sync_rate: 1 << 30, compare_every: None });
        for rate in ["60", "5Gi", "fast"] {
            assert!(parse(rate, "1h").unwrap_err().to_string().contains("replicas.syncRate"), "{rate}");
        }
        for every in ["30d", "0s", "-1h", "7"] {
            assert!(parse("1Mi", every).unwrap_err().to_string().contains("replicas.compareEvery"), "{every}");
        }
    }

    #[test]
    fn master_configuration_is_looked_for_beside_that_of_the_node() {
        for (node, master) in [
            (Some("/etc/barque/node.yaml"), "/etc/barque/master.yaml"),
            (Some("/tmp/cluster/node-1.json"), "/tmp/cluster/master.yaml"),
            (Some("node.yaml"), "master.yaml"),
            (None, "/etc/barque/master.yaml"),
        ] {
            assert_eq!(master_config(node.map(Path::new)), Path::new(master), "{node:?}");
        }
    }

    #[test]
    fn port_addresses_are_single_addresses_or_ranges() {
        let parse = |text: &str| port_addresses(&[text.to_owned()]).map_err(|error| error.to_string());
        for (text, range) in [("0.0.0.0/0", "0.0.0.0/0"), ("::/0", "::/0"), ("203.0.113.7", "203.0.113.7/32")] {
            assert_eq!(parse(text).unwrap()[0].to_string(), range);
        }
        for text in ["0.0.0.0", "eth1", "10.0.0.0/33", "127.0.0.0/8", "::1"] {
            assert!(parse(text).unwrap_err().contains(text), "{text}");
        }
    }

    #[test]
    fn external_address_cannot_be_unspecified_loopback_or_multicast() {
        let check = |text: &str| check_external(Some(text.parse().unwrap())).map_err(|error| error.to_string());
        assert!(check("203.0.113.7").is_ok() && check("2001:db8::7").is_ok() && check_external(None).is_ok());
        for text in ["0.0.0.0", "127.0.0.1", "::1", "224.0.0.1"] {
            assert!(check(text).unwrap_err().contains(text), "{text}");
        }
    }

    #[test]
    fn labels_that_a_node_may_not_set_are_reported() {
        let check = |key: &str| check_labels([key.to_owned()].iter()).map_err(|error| error.to_string());
        assert_eq!(check("zone"), Ok(()));
        let refused = check("node-role.kubernetes.io/gpu").unwrap_err();
        assert!(
            refused.contains("labels: node-role.kubernetes.io/gpu") && refused.contains("kubectl label"),
            "{refused}"
        );
    }

    #[test]
    fn non_namespaced_sysctls_cannot_be_allowed() {
        let check = |name: &str| check_sysctls(&[name.to_owned()]).map_err(|error| error.to_string());
        for good in ["net.core.somaxconn", "kernel.msg*", "net.*", "kernel.sem", "fs.mqueue.*"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for bad in ["*", "vm.*", "kernel.*", "vm.max_map_count", ""] {
            assert!(check(bad).unwrap_err().contains("allowedUnsafeSysctls"), "{bad}");
        }
    }
}
