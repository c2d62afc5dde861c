//! The configuration file of a master, and the options that it stands for.

mod first_start;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apiserver::audit;
use backups::local::{self, FileKind};
use config_model::LogFile;
use configuration::{Error, read, read_token};
use objects::allocation::{AddressRange, Network};
use serde::{Deserialize, Serialize};

use crate::memory;

/// The minimum `stateMibMax`, in MiB: well above the size of an empty cluster.
const STATE_MIB_MIN: u64 = 16;

/// A master's configuration file. `config/master.yaml` is a commented example.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MasterFile {
    /// Name of the master; must be unique in the cluster.
    pub name: String,
    /// Data directory.
    pub dir: PathBuf,
    /// The API endpoint, used by kubectl, agents and gateways.
    pub api: PortFile,
    /// The peer endpoint, used for Raft traffic between masters.
    pub peers: PortFile,
    /// Additional peer addresses to try when other masters are unreachable at their recorded addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_masters: Vec<String>,
    /// Additional DNS names and IP addresses for this master's API certificate. `barque api-name add` sets them for all masters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    /// How to join an existing cluster. If unset, a master with an empty data directory creates a new cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<JoinFile>,
    /// Pod CIDR of a new cluster; cannot be changed later. Defaults to `10.244.0.0/15`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_range: Option<String>,
    /// Service CIDR of a new cluster; cannot be changed later. Defaults to `10.96.0.0/16`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_range: Option<String>,
    /// IPv6 pod CIDR; enables dual-stack and cannot be changed later. Requires `serviceRangeIPv6`.
    #[serde(rename = "podRangeIPv6", default, skip_serializing_if = "Option::is_none")]
    pub pod_range_ipv6: Option<String>,
    /// IPv6 Service CIDR; cannot be changed later. Requires `podRangeIPv6`.
    #[serde(rename = "serviceRangeIPv6", default, skip_serializing_if = "Option::is_none")]
    pub service_range_ipv6: Option<String>,
    /// Raft timers and other timeouts.
    #[serde(default)]
    pub timers: TimersFile,
    /// Limit on the total size of all objects, in MiB. Defaults to what fits in the smallest master's memory, at most 2048.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_mib_max: Option<u64>,
    /// Audit log settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<AuditFile>,
    /// Scheduled backup settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupsFile>,
    /// Log level and format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<LogFile>,
    /// What `barque reboot` and `barque upgrade apply` may do to this machine. Beside a node, the stricter value counts. A change needs no restart. Defaults to the node's value, or `restart` without a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<configuration::maintenance::Maintenance>,
}

/// The `backups` section.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct BackupsFile {
    /// Interval between backups on each master, in minutes; 0 disables scheduled backups.
    pub every_minutes: u32,
    /// Number of most recent backups to keep.
    pub kept: usize,
    /// Number of hourly backups to keep. Defaults to 24.
    // This key and the next two are written only if set: older releases reject unknown keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_hourly: Option<usize>,
    /// Number of daily backups to keep. Defaults to 7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_daily: Option<usize>,
    /// Number of weekly backups to keep. Defaults to 4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_weekly: Option<usize>,
    /// Directory to which each backup is copied.
    pub copy_to: Option<PathBuf>,
    /// Program to run after each backup, with the backup's path as its argument.
    pub hook: Option<PathBuf>,
}

impl Default for BackupsFile {
    fn default() -> Self {
        Self {
            every_minutes: 60,
            kept: 6,
            kept_hourly: None,
            kept_daily: None,
            kept_weekly: None,
            copy_to: None,
            hook: None,
        }
    }
}

impl BackupsFile {
    fn options(self) -> Result<local::Options, Error> {
        if self.kept == 0 {
            return Err(Error::Invalid("backups.kept must be at least 1".into()));
        }
        for (key, path) in [("copyTo", &self.copy_to), ("hook", &self.hook)] {
            if let Some(path) = path.as_ref().filter(|path| !path.is_absolute()) {
                return Err(Error::Invalid(format!("backups.{key}: {} must be an absolute path", path.display())));
            }
        }
        let default = local::Retention::default();
        Ok(local::Options {
            interval: Duration::from_secs(60 * u64::from(self.every_minutes)),
            retention: local::Retention {
                latest: self.kept,
                hourly: self.kept_hourly.unwrap_or(default.hourly),
                daily: self.kept_daily.unwrap_or(default.daily),
                weekly: self.kept_weekly.unwrap_or(default.weekly),
            },
            offsite: local::Offsite { folder: self.copy_to, hook: self.hook },
        })
    }
}

/// The `api` and `peers` sections.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PortFile {
    /// Address to listen on.
    pub listen: SocketAddr,
    /// `host:port` advertised to others. Defaults to `listen`; required if that is a wildcard address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
}

/// The `join` section.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct JoinFile {
    /// API addresses of the masters.
    pub masters: Vec<String>,
    /// File that contains the join token.
    pub token_file: PathBuf,
}

/// The `timers` section.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TimersFile {
    /// Interval between the leader's heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// Minimum election timeout, in milliseconds.
    pub election_ms_min: u64,
    /// Maximum election timeout, in milliseconds.
    pub election_ms_max: u64,
    /// Time without a heartbeat after which a node is marked NotReady, in milliseconds.
    pub node_grace_ms: u64,
    /// Minimum number of Raft log entries between snapshots, unless they exceed both 64 MiB and the state's size.
    pub snapshot_every: u64,
    /// Timeout for joining the cluster at the first start, in milliseconds.
    pub join_ms: u64,
}

impl TimersFile {
    /// Reads the value of `barque up --timers`.
    pub fn from_flag(text: &str) -> Result<Self, Error> {
        let timers: Self =
            configuration::parse(text).map_err(|error| Error::Invalid(format!("failed to parse --timers: {error}")))?;
        timers.check()?;
        Ok(timers)
    }

    fn check(&self) -> Result<(), Error> {
        if self.election_ms_min >= self.election_ms_max || self.election_ms_min / 2 < self.heartbeat_ms {
            return Err(Error::Invalid(format!(
                "timers must satisfy heartbeatMs {} × 2 ≤ electionMsMin {} < electionMsMax {}",
                self.heartbeat_ms, self.election_ms_min, self.election_ms_max
            )));
        }
        Ok(())
    }
}

impl Default for TimersFile {
    fn default() -> Self {
        Self {
            heartbeat_ms: 60,
            election_ms_min: 150,
            election_ms_max: 350,
            node_grace_ms: 4_000,
            snapshot_every: 10_000,
            join_ms: 30_000,
        }
    }
}

/// The `audit` section.
#[derive(Debug, Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AuditFile {
    /// File with an `audit.k8s.io/v1` Policy. Defaults to the built-in policy, shown in `config/audit-policy.yaml`.
    pub policy_file: Option<PathBuf>,
    /// Path of the audit log. Defaults to `audit.log` in the data directory.
    pub path: Option<PathBuf>,
    /// Behavior when the audit log cannot be written.
    pub mode: AuditMode,
    /// Size at which the file is rotated, in MiB.
    pub file_mib_max: u64,
    /// Number of rotated files to keep.
    pub files_kept: u32,
}

/// What happens when the audit log cannot be written.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AuditMode {
    /// No request is delayed. Audit events are dropped, and counted in `apiserver_audit_error_total`.
    BestEffort,
    /// API writes are rejected with status 500. If the policy keeps the stage `RequestReceived`, each write is logged before
    /// it takes effect.
    Blocking,
}

impl Default for AuditFile {
    fn default() -> Self {
        Self { policy_file: None, path: None, mode: AuditMode::BestEffort, file_mib_max: 64, files_kept: 4 }
    }
}

impl PortFile {
    fn options(&self, key: &str) -> Result<crate::Port, Error> {
        let advertise = match &self.advertise {
            Some(text) => text.clone(),
            None if self.listen.ip().is_unspecified() => {
                return Err(Error::Invalid(format!(
                    "{key}.listen is the wildcard address {}: set {key}.advertise to the host:port that other machines use",
                    self.listen
                )));
            }
            None => self.listen.to_string(),
        };
        Ok(crate::Port { listen: self.listen, advertise })
    }
}

impl AuditFile {
    /// The audit options of a master with this data directory.
    fn options(&self, dir: &Path) -> Result<audit::Options, Error> {
        if self.file_mib_max == 0 {
            return Err(Error::Invalid("audit.fileMibMax must be at least 1".into()));
        }
        let mut options = audit::Options::in_folder(dir);
        if let Some(path) = &self.policy_file {
            let checked = read::<audit::Policy>(path)?.check();
            options.policy = checked.map_err(|error| Error::Parse { path: path.clone(), reason: error.to_string() })?;
        }
        if let Some(path) = &self.path {
            if matches!(FileKind::of(path), Ok(FileKind::Backup(_) | FileKind::Keys(_))) {
                let path = path.display();
                return Err(Error::Invalid(format!("audit.path: {path} is a backup or key file: choose another path")));
            }
            options.path.clone_from(path);
        }
        options.mode = match self.mode {
            AuditMode::BestEffort => audit::Mode::BestEffort,
            AuditMode::Blocking => audit::Mode::Blocking,
        };
        options.bytes_max = self.file_mib_max.saturating_mul(1024 * 1024);
        options.files_max = self.files_kept;
        Ok(options)
    }
}

impl MasterFile {
    /// Rejects a data directory that belongs to a different cluster than the join token. A master that has already
    /// joined needs no token, so the token file may be missing.
    fn check_cluster(&self, join: &JoinFile) -> Result<(), crate::Error> {
        let Ok(token) = read_token(&join.token_file) else { return Ok(()) };
        let (authority, _) = crate::administrator(&self.dir)?;
        if authority.bundle().made_token_with(token.authority_hash()) {
            return Ok(());
        }
        let cluster = crate::cluster_id(&self.dir).unwrap_or_default();
        Err(Error::OtherCluster { dir: self.dir.clone(), cluster }.into())
    }

    fn state_bytes_max(&self) -> Result<Option<u64>, Error> {
        match self.state_mib_max {
            None => Ok(None),
            Some(mib) if mib < STATE_MIB_MIN => {
                Err(Error::Invalid(format!("stateMibMax is {mib}, but must be at least {STATE_MIB_MIN}")))
            }
            Some(mib) => Ok(Some(mib.saturating_mul(1024 * 1024))),
        }
    }

    fn network(&self) -> Result<Network, Error> {
        let text = |given: &Option<String>, default: AddressRange| given.clone().unwrap_or_else(|| default.to_string());
        let pods = text(&self.pod_range, Network::DEFAULT.pods);
        let network = Network::founding(&pods, &text(&self.service_range, Network::DEFAULT.services));
        let ipv6 = (self.pod_range_ipv6.as_deref(), self.service_range_ipv6.as_deref());
        network.and_then(|network| network.with_ipv6(ipv6.0, ipv6.1)).map_err(Error::Invalid)
    }

    /// The options of the master.
    pub fn options(&self) -> Result<crate::Options, crate::Error> {
        let join = match &self.join {
            Some(join) if self.dir.join("master.json").exists() => {
                self.check_cluster(join)?;
                None
            }
            Some(join) => {
                // Before the token is missed: a master that has lost its record has none any more.
                crate::check_unused(&self.dir)?;
                Some(crate::JoinOptions {
                    masters: join.masters.clone(),
                    token: read_token(&join.token_file)?,
                    deadline: Duration::from_millis(self.timers.join_ms),
                })
            }
            None => None,
        };
        let timers = &self.timers;
        timers.check()?;
        let options = crate::Options {
            name: self.name.clone(),
            dir: self.dir.clone(),
            api: self.api.options("api")?,
            peers: self.peers.options("peers")?,
            other_masters: self.other_masters.clone(),
            names: self.names.clone(),
            join,
            network: self.network()?,
            timers: crate::Timers {
                heartbeat: Duration::from_millis(timers.heartbeat_ms),
                election_min: Duration::from_millis(timers.election_ms_min),
                election_max: Duration::from_millis(timers.election_ms_max),
            },
            snapshot_every: timers.snapshot_every,
            node_grace: Duration::from_millis(timers.node_grace_ms),
            state_bytes_max: self.state_bytes_max()?,
            budget: memory::Budget::of(memory::usable_bytes(None)),
            audit: self.audit.clone().unwrap_or_default().options(&self.dir)?,
            backups: self.backups.clone().unwrap_or_default().options()?,
            dashboard: None,
            config_file: None,
        };
        match first_start::check_master(&options) {
            // Earlier releases accepted such values, and an upgrade must not stop a master.
            Err(error) if self.dir.join("master.json").exists() => tracing::warn!(%error, "invalid configuration"),
            checked => checked?,
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config_model::RuntimeChoice;
    use configuration::NodeFile;

    fn master(yaml: &str) -> Result<crate::Options, String> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("master.yaml");
        std::fs::write(&path, yaml).unwrap();
        read::<MasterFile>(&path)
            .map_err(crate::Error::from)
            .and_then(|file| file.options())
            .map_err(|error| error.to_string())
    }

    const GOOD: &str = "name: m\ndir: /d\napi: {listen: '127.0.0.1:1'}\npeers: {listen: '127.0.0.1:2'}\n";

    #[test]
    fn minimal_config_file_is_valid() {
        let options = master(GOOD).unwrap();
        assert_eq!(options.api.advertise, "127.0.0.1:1");
        assert_eq!(options.node_grace, Duration::from_secs(4));
        assert_eq!(options.state_bytes_max, None);
        assert_eq!(master(&format!("{GOOD}stateMibMax: 64\n")).unwrap().state_bytes_max, Some(64 << 20));
    }

    #[test]
    fn first_master_configures_the_cluster_cidrs() {
        assert_eq!(master(GOOD).unwrap().network, Network::DEFAULT);
        let ranges = |pods: &str, services: &str| {
            master(&format!("{GOOD}podRange: {pods}\nserviceRange: {services}\n")).map(|options| options.network)
        };
        let given =
            Network { pods: "10.1.0.0/16".parse().unwrap(), services: "10.2.0.0/16".parse().unwrap(), ipv6: None };
        assert_eq!(ranges("10.1.0.0/16", "10.2.0.0/16"), Ok(given));
        assert!(ranges("10.1.0.0/16", "10.1.0.0/16").unwrap_err().contains("overlap"));
        // One that is named has to fit the other's default.
        let error = master(&format!("{GOOD}podRange: 10.96.0.0/12\n")).unwrap_err();
        assert!(error.contains("podRange 10.96.0.0/12 and serviceRange 10.96.0.0/16"), "{error}");
    }

    #[test]
    fn ipv6_pod_and_service_cidrs_must_be_set_together() {
        let (pods, services) = ("podRangeIPv6: fd12::/48\n", "serviceRangeIPv6: fd13::/112\n");
        let network = master(&format!("{GOOD}{pods}{services}")).unwrap().network;
        assert_eq!(network, Network::DEFAULT.with_ipv6(Some("fd12::/48"), Some("fd13::/112")).unwrap());
        assert_eq!(network.to_value()["ipv6"], serde_json::json!({"pods": "fd12::/48", "services": "fd13::/112"}));
        for (alone, fragment) in
            [(pods, "podRangeIPv6 is set, but serviceRangeIPv6 is not"), (services, "podRangeIPv6 is not")]
        {
            let error = master(&format!("{GOOD}{alone}")).unwrap_err();
            assert!(error.contains(fragment), "{error}");
        }
    }

    #[test]
    fn sample_config_files_parse() {
        let master = parsed::<MasterFile>(include_str!("../../../../config/master.yaml"));
        let options = master.options().expect("the sample is complete");
        assert_eq!((options.peers.advertise.as_str(), options.join), ("10.0.0.1:6444", None));
        let defaults = TimersFile::default();
        let timers = serde_json::to_value(&master.timers).unwrap();
        assert_eq!(timers, serde_json::to_value(&defaults).unwrap(), "the sample shows the defaults");
        assert_eq!((master.backups.is_some(), &options.backups), (true, &local::Options::default()), "here too");
        assert_eq!(options.state_bytes_max, None, "here too");
        assert_eq!((master.pod_range.is_some(), options.network), (true, Network::DEFAULT), "here too");
        assert_eq!(options.audit, audit::Options::in_folder(&master.dir), "here too");
        // What the sample explains in comments is right too.
        let text = include_str!("../../../../config/master.yaml");
        let named = text
            .replace(
                "  # policyFile: /etc/barque/",
                concat!("  policyFile: ", env!("CARGO_MANIFEST_DIR"), "/../../../config/"),
            )
            .replace("  # path:", "  path:");
        let audited = parsed::<MasterFile>(&named).options().expect("the commented keys are right").audit;
        assert_eq!(audited, audit::Options { path: "/var/log/barque/audit.log".into(), ..options.audit });
        let commented = text.lines().filter_map(|line| line.strip_prefix("# "));
        let joining: Vec<&str> = commented.filter(|line| *line == "join:" || line.starts_with("  ")).collect();
        let join = parsed::<MasterFile>(&format!("{text}{}\n", joining.join("\n"))).join.expect("the commented part");
        assert_eq!((&*join.masters[0], join.token_file.to_str()), ("10.0.0.1:6443", Some("/etc/barque/token")));
        let both = text.replace("# podRangeIPv6", "podRangeIPv6").replace("# serviceRangeIPv6", "serviceRangeIPv6");
        assert!(parsed::<MasterFile>(&both).options().expect("the ranges are right").network.ipv6.is_some());
        let node = parsed::<NodeFile>(include_str!("../../../../config/node.yaml"));
        assert_eq!((node.masters.len(), node.port, node.runtime), (3, Some(10_250), Some(RuntimeChoice::Docker)));
    }

    #[test]
    fn sample_files_do_not_set_the_key_that_release_0_4_0_refuses() {
        for sample in [include_str!("../../../../config/master.yaml"), include_str!("../../../../config/node.yaml")] {
            assert!(sample.contains("\n# maintenance: ") && !sample.contains("\nmaintenance:"));
        }
    }

    fn parsed<T: serde::de::DeserializeOwned>(yaml: &str) -> T {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file.yaml");
        std::fs::write(&path, yaml).unwrap();
        read(&path).expect("it parses")
    }

    #[test]
    fn a_master_without_its_audit_policy_does_not_start() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("policy.yaml");
        let head = "apiVersion: audit.k8s.io/v1\nkind: Policy\n";
        let refused = |text: Option<&str>| {
            if let Some(text) = text {
                std::fs::write(&path, text).unwrap();
            }
            let error = master(&format!("{GOOD}audit: {{policyFile: {}}}\n", path.display())).expect_err("refused");
            assert!(error.contains(&*path.display().to_string()), "{error} does not name the file");
            assert_eq!(error.lines().count(), 1, "{error}");
            error
        };
        for (text, fragment) in [
            (None, "cannot read"),
            (Some(""), "failed to parse"),
            (Some("rules: ["), "failed to parse"),
            (Some(&*format!("{head}rules:\n- level: Metdata\n")), "Metdata"),
            (Some(&*format!("{head}rules:\n- level: None\n  verb: [get]\n")), "verb"),
            (Some(&*format!("{head}rules: []\n")), "rules: at least one rule"),
            (
                Some(&*format!("{head}rules:\n- level: None\n  nonResourceURLs: [metrics]\n")),
                "rules[0].nonResourceURLs[0]",
            ),
        ] {
            let error = refused(text);
            assert!(error.contains(fragment), "{error} lacks {fragment}");
        }
        std::fs::write(&path, format!("{head}rules:\n- level: Request\n")).unwrap();
        let options = master(&format!("{GOOD}audit: {{policyFile: {}, mode: blocking}}\n", path.display())).unwrap();
        assert_eq!((options.audit.mode, &*options.audit.path), (audit::Mode::Blocking, Path::new("/d/audit.log")));
        assert_ne!(options.audit.policy, audit::Policy::default());
    }

    #[test]
    fn config_errors_name_their_key() {
        let rows = [
            (GOOD.replace("name: m", "nam: m"), "nam"),
            (GOOD.replace("127.0.0.1:1", "0.0.0.0:1"), "api.advertise"),
            (GOOD.replace("127.0.0.1:2", "nowhere"), "invalid socket address syntax at line 4"),
            (format!("{GOOD}timers: {{heartbeatMs: 100}}\n"), "electionMsMin"),
            (format!("{GOOD}stateMibMax: 0\n"), "stateMibMax"),
            (format!("{GOOD}audit: {{mode: loud}}\n"), "loud"),
            (format!("{GOOD}audit: {{fileMibMax: 0}}\n"), "audit.fileMibMax"),
            (format!("{GOOD}join: {{masters: [a], tokenFile: /none}}\n"), "/none"),
        ];
        for (yaml, fragment) in rows {
            let error = master(&yaml).expect_err(&yaml);
            assert!(error.contains(fragment), "{error} lacks {fragment}");
            assert_eq!(error.lines().count(), 1, "{error}");
        }
    }
}
