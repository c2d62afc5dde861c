//! A typed view of a master's answer to `/barque/v1/status`. `barque status` derives its findings from it, and the master its
//! metrics, so both show the same facts.
//!
//! Older releases report fewer facts: every field has a default, and is optional where absence has a meaning.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use explain::ObjectRef;
use jiff::Timestamp;
use objects::records::api_names::ApiName;
use serde::{Deserialize, Serialize};
use state::damage::Damage;

use crate::capacity::{self, describe_capacity};
use crate::maintenance::{MaintenanceFacts, OperationFacts};

/// A member that has not answered for this long counts as unreachable; masters ping each other twice a second.
const CONTACT_MS_MAX: u64 = 2_000;

/// What one master reports about itself and the cluster.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// Its Raft id.
    pub id: u64,
    /// The id that the cluster was founded with.
    pub cluster: Option<String>,
    /// Its Raft term.
    pub term: u64,
    /// leader, follower, candidate, learner or stopped.
    pub role: String,
    /// Raft id of the leader that it knows.
    pub leader: Option<u64>,
    /// Whether it knows a leader with a quorum.
    pub quorum: bool,
    /// Index of the last entry that it has applied.
    pub last_applied: u64,
    /// Index of the last entry in its log.
    pub last_log: u64,
    /// The members of the cluster, itself included.
    pub members: Vec<MemberFacts>,
    /// Why the log has an old address of this master, while it does.
    #[serde(rename = "astray")]
    pub outdated_address: Option<String>,
    /// Whether it has lost entries or a vote, and has not caught up yet.
    pub rolled_back: bool,
    /// For how long a write to its disk has been under way, in milliseconds, if that is too long for it to take part.
    pub disk_stall_ms: Option<u64>,
    /// The time that nine of ten recent syncs of its log stayed below, in microseconds; 0 with too few syncs.
    pub fsync_recent_us: u64,
    /// Raft ids of the other members that last reported a nearly full disk.
    pub members_with_disk_pressure: Vec<u64>,
    /// The nodes.
    pub nodes: Vec<NodeFacts>,
    /// Whether evictions are paused because most nodes are away.
    pub evictions_held: bool,
    /// Whether a replacement of the cluster's keys was begun and not finished.
    pub replaces_keys: bool,
    /// Size of the state.
    pub size: SizeFacts,
    /// The masters' memory; `None` from releases before 0.5.0.
    pub memory: Option<MemoryFacts>,
    /// Who takes most of the state.
    pub largest_consumer: Option<LargestConsumer>,
    /// The disk of its data folder.
    pub disk: DiskFacts,
    /// Its backups; the first release makes none.
    pub backups: Option<BackupFacts>,
    /// The backup store, if one was configured.
    pub backup_store: Option<backup_model::StoreFacts>,
    /// The copies of volumes; `None` from releases before 0.4.0.
    pub volumes: Option<explain::volumes::VolumeFacts>,
    /// The problems of workloads; `None` from releases before 0.5.0, and in a master's first seconds.
    pub workloads: Option<explain::outages::WorkloadFacts>,
    /// The problems of images; `None` from followers, from releases before 0.5.0, and in a leader's first seconds.
    pub images: Option<explain::images::ImageFacts>,
    /// Facts that releases before `barque status --check` do not report.
    pub health: Option<Health>,
    /// The floating address of the API, if the cluster has one.
    pub api_address: Option<ApiAddressFacts>,
    /// The additional names in its API certificate; `None` from releases before 0.5.0.
    pub api_names: Option<ApiNameFacts>,
    /// The notifications, if they are enabled.
    pub notifications: Option<NotificationFacts>,
    /// The cluster's level, and the newest that this master supports.
    pub level: LevelFacts,
    /// The rolling reboots and upgrades.
    pub maintenance: MaintenanceFacts,
}

impl Facts {
    /// The operation that stops machines now. Each of its steps has a deadline, so it explains no outage for long.
    pub fn advancing_operation(&self) -> Option<&OperationFacts> {
        self.maintenance.operation.as_ref().filter(|operation| operation.is_advancing())
    }

    /// Whether an advancing operation works on a master, and all other masters are reachable.
    pub fn are_masters_down_as_planned(&self) -> bool {
        let Some(operation) = self.advancing_operation() else { return false };
        let mut down = self.members.iter().filter(|member| !member.is_connected());
        !operation.stopped_masters.is_empty() && down.all(|member| operation.stopped_masters.contains(&member.name))
    }

    /// Whether an advancing operation works on nodes, and all other nodes are Ready.
    pub fn are_nodes_down_as_planned(&self) -> bool {
        let Some(operation) = self.advancing_operation() else { return false };
        let mut down = self.nodes.iter().filter(|node| !node.ready);
        !operation.stopped_nodes.is_empty() && down.all(|node| operation.stopped_nodes.contains(&node.name))
    }

    /// Whether an advancing operation works on one of these nodes.
    pub fn is_any_node_stopped(&self, nodes: &[String]) -> bool {
        let Some(operation) = self.advancing_operation() else { return false };
        nodes.iter().any(|node| operation.stopped_nodes.contains(node))
    }

    /// Whether volumes are degraded, and each of them has a copy on a node that an advancing operation works on.
    pub fn are_volumes_degraded_as_planned(&self) -> bool {
        let Some(volumes) = &self.volumes else { return false };
        let holders = &volumes.degraded_holders;
        !holders.is_empty() && holders.iter().all(|nodes| self.is_any_node_stopped(nodes))
    }
}

/// The notifications of a cluster, as one master sees them. No field has a part of a URL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NotificationFacts {
    /// Why the last message was not accepted.
    pub failure: Option<String>,
    /// Why the last heartbeat was not accepted.
    pub heartbeat_failure: Option<String>,
    /// Whether the heartbeat is paused, because its URL was set in the cluster that this one is a copy of.
    pub is_heartbeat_inherited: bool,
    /// The loss of the quorum, while this master sees one.
    pub outage: Option<OutageFacts>,
}

/// How far one master has come with reporting the loss of the quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageFacts {
    /// When the master noticed the loss.
    pub since: Timestamp,
    /// Whether the receiver has accepted the master's message.
    pub is_reported: bool,
    /// Whether the master's last attempt has failed.
    pub is_failing: bool,
}

/// Levels as one master reports them; 0 from a release that does not.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct LevelFacts {
    /// That of the cluster.
    pub cluster: u32,
    /// The newest that it supports.
    pub known: u32,
}

/// The floating address of the API, as one master sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiAddressFacts {
    /// Address and port.
    pub address: SocketAddr,
    /// Whether the master answers for it.
    pub holds: bool,
    /// Why the master cannot hold it, with the remedy.
    pub problem: Option<String>,
}

/// The additional names in one master's API certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiNameFacts {
    /// The names from `barque api-name add`.
    pub cluster: Vec<ApiName>,
    /// The names from the master's configuration file.
    pub configured: Vec<String>,
}

/// One member, as the reporting master knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct MemberFacts {
    /// Its Raft id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// `host:port` of its port for other masters.
    pub peer: String,
    /// URL of its API.
    pub api: String,
    /// Whether it votes.
    pub voter: bool,
    /// Log entries that it lacks; only the leader knows.
    pub lag: Option<u64>,
    /// Milliseconds since it last answered the reporting master.
    pub last_contact_ms: Option<u64>,
    /// The address that it has announced, while the log has another one.
    pub moved_to: Option<String>,
    /// Whether it has lost entries or a vote, and has not caught up yet.
    pub rolled_back: bool,
    /// Whether its log contradicts that of the reporting master.
    pub diverged: bool,
    /// Peer address of a clone of it that was refused lately.
    pub refused_clone: Option<String>,
    /// The damage that it has found in its own data.
    pub damage: Option<Damage>,
    /// Whether its state differs from that of the reporting master.
    pub state_differs: bool,
    /// Whether it had the state of the reporting master in their last comparison. Releases up to 0.4.0 do not say.
    pub state_agrees: bool,
    /// Whether its state began to differ while it ran another release than the reporting master.
    pub differed_across_releases: bool,
}

impl MemberFacts {
    /// Whether it answers the reporting master, or is that master.
    pub fn is_connected(&self) -> bool {
        self.last_contact_ms.is_some_and(|ms| ms < CONTACT_MS_MAX)
    }
}

/// One node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct NodeFacts {
    /// Its name.
    pub name: String,
    /// Whether it is Ready.
    pub ready: bool,
    /// The address of a clone of it that was refused lately.
    pub refused_clone: Option<String>,
    /// The message of its condition `UnknownPods`.
    pub unknown_pods: Option<String>,
    /// The message of its condition `ClusterWentBack`.
    pub went_back: Option<String>,
    /// The message of its condition `DiskPressure`, while that is True.
    pub disk_pressure: Option<String>,
    /// Its condition `PodNetworkUnreachable`.
    pub pod_network: Option<ConditionFacts>,
}

/// A condition that is True.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ConditionFacts {
    /// Its reason.
    pub reason: String,
    /// Its message.
    pub message: String,
}

/// Size of the state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct SizeFacts {
    /// Bytes of all objects.
    pub bytes: u64,
    /// Their limit; 0 if it is not reported.
    pub bytes_max: u64,
}

/// The largest [`state::Consumer`] among those that have used up their share or, without any, among all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LargestConsumer {
    /// The resource of the objects.
    pub resource: String,
    /// The namespace of the objects; empty for cluster-scoped ones.
    pub namespace: String,
    /// The workload that creates the objects.
    pub workload: Option<ObjectRef>,
    /// The number of objects.
    pub count: u64,
    /// The size of all objects.
    pub bytes: u64,
    /// Whether more objects are refused, because the share is used up.
    pub stopped: bool,
}

/// The memory of the reporting master, and of the cluster's smallest one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemoryFacts {
    /// The memory that the reporting master may use.
    pub budget_bytes: u64,
    /// The memory that it uses.
    pub resident_bytes: u64,
    /// Whether it has `stateMibMax`, or the smallest master has one that does not fit.
    pub is_limit_configured: bool,
    /// The name of the master with the least memory.
    pub smallest_master: String,
    /// The memory that the smallest master may use.
    pub smallest_budget_bytes: u64,
    /// The size of the state that fits in that memory.
    pub capacity_bytes: u64,
}

impl MemoryFacts {
    /// The problem and its remedy, if a state at this limit does not fit in the smallest master's memory.
    pub fn shortage(&self, limit: u64) -> Option<(String, String)> {
        if limit <= self.capacity_bytes {
            return None;
        }
        let problem = format!(
            "Master {} can run out of memory: its {} MiB hold {}, but the limit is {} MiB.",
            self.smallest_master,
            self.smallest_budget_bytes >> 20,
            describe_capacity(self.capacity_bytes),
            limit >> 20
        );
        let alternative = if self.is_limit_configured {
            "remove `stateMibMax` from the configuration of every master".to_owned()
        } else {
            format!("shrink the objects below {} MiB with `kubectl delete`", (self.capacity_bytes / 4 * 3) >> 20)
        };
        Some((problem, format!("Add memory and restart that master, or {alternative}.")))
    }
}

/// The disk of a data folder.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct DiskFacts {
    /// Free bytes.
    pub free: u64,
    /// Size in bytes; 0 if it is not reported.
    pub size: u64,
    /// What the next compaction needs, in bytes.
    pub compaction: u64,
    /// What the next snapshot needs, in bytes.
    pub snapshot: u64,
    /// How much of that snapshot is on the disk already, in bytes.
    pub snapshot_written: u64,
    /// Whether writes that make the state grow are refused because the disks of most masters are nearly full.
    pub holds_state: bool,
}

impl DiskFacts {
    /// The bytes that the master keeps free for its log, compactions and snapshots.
    pub fn reserve(&self) -> u64 {
        capacity::reserve(self.size, self.compaction, self.snapshot, self.snapshot_written)
    }

    /// The free bytes below which the disk is filling up.
    pub fn filling_below(&self) -> u64 {
        self.reserve() + capacity::margin(self.size)
    }
}

/// The backups of one master.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct BackupFacts {
    /// When the newest one was made.
    pub newest: Option<Timestamp>,
    /// When one was last copied off the master's disk.
    pub elsewhere: Option<Timestamp>,
    /// Why the last backup or its copy failed.
    pub failure: Option<String>,
}

/// Facts that the master collects for monitoring only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// Seconds between its scheduled backups; 0 if there are none.
    pub backup_interval_seconds: u64,
    /// Whether its configuration names a place for copies of backups.
    pub copies_backups: bool,
    /// Whether the present keys of the cluster were saved to a file.
    pub keys_saved: bool,
    /// Validity of the cluster's present certificate authorities, which are created together.
    pub authority: Option<Validity>,
    /// Validity of the master's own certificate that expires first.
    pub certificate: Option<Validity>,
    /// On the leader: for how many seconds each member has lacked an entry, by Raft id.
    pub lag_seconds: BTreeMap<u64, u64>,
    /// On the leader: the nodes whose clocks differ from its own by more than a minute, with the seconds that each is ahead.
    pub node_clock_offsets: BTreeMap<String, i64>,
    /// API URLs of the masters from before a recent restore or rebuild.
    pub former_masters: Vec<String>,
    /// The last elections that it has seen since it started, the oldest first.
    pub elections: Vec<Election>,
    /// Its repairs of the last day, the oldest first.
    pub repairs: Vec<Repair>,
    /// The losses of the last day after which it wrote files again from memory, the oldest first.
    pub rewrites: Vec<Repair>,
}

/// A replacement of a master's damaged data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repair {
    /// When the data was set aside.
    pub at: Timestamp,
    /// The damage.
    pub reason: String,
}

/// The start of a leader's term.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Election {
    /// The term.
    pub term: u64,
    /// The name of the winner.
    pub leader: String,
    /// When the reporting master learned of it.
    pub at: Timestamp,
}

/// The period in which a certificate is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validity {
    /// Its start.
    pub not_before: Timestamp,
    /// Its end.
    pub not_after: Timestamp,
}

impl From<(Timestamp, Timestamp)> for Validity {
    fn from((not_before, not_after): (Timestamp, Timestamp)) -> Self {
        Self { not_before, not_after }
    }
}
