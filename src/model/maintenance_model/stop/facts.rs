//! The inputs of the decision. `health::stop_facts` builds them from status answers, PersistentVolumes and plans.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The facts of a cluster that say whether a machine may stop.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Cluster {
    /// Whether there is a leader with a quorum.
    pub has_quorum: bool,
    /// All masters, including learners.
    pub masters: Vec<Master>,
    /// Whether volumes are being restored from the backup store.
    pub is_restoring: bool,
    /// Whether a replacement of the cluster's keys was begun and not finished.
    pub is_replacing_keys: bool,
    /// Whether evictions are paused because most nodes are not Ready.
    pub are_evictions_paused: bool,
    /// The volumes that have data on the stopping node, or move to it. Others are ignored, and a restart needs none.
    pub volumes: Vec<Volume>,
    /// The masters that have an order to stop. They count as down, however healthy they look.
    pub stopped_masters: BTreeSet<String>,
    /// The nodes that have an order to stop, or are being drained for one. They count as down too.
    pub stopped_nodes: BTreeSet<String>,
}

/// A member of the Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Master {
    pub name: String,
    pub is_voter: bool,
    pub condition: Condition,
    /// Whether its state digest differs from that of the majority. It still votes, and acknowledges entries.
    pub has_different_state: bool,
}

impl Master {
    /// Returns a voter that is current.
    pub fn voter(name: &str) -> Self {
        Self { name: name.to_owned(), is_voter: true, ..Self::default() }
    }
}

/// How far a master takes part in the replication of the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Condition {
    /// It follows the leader closely, or is the leader.
    #[default]
    Current,
    /// It does not answer, or has no contact with the leader.
    Unreachable,
    /// It lacks entries, has lost some, or its disk stalls. The quorum may still depend on its acknowledgements.
    Behind,
    /// The master's data is damaged, and it waits for a repair or is being refilled.
    Repairing,
    /// The master's disk is damaged, and it serves from memory because the others cannot do without it.
    ServingFromMemory,
}

/// A volume whose data is on the disks of nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Volume {
    /// The name of the PersistentVolume.
    pub name: String,
    /// The volume's claim, as `NAMESPACE/NAME`.
    pub claim: String,
    /// One for a local volume. Two for a replicated volume, the primary first.
    pub holders: Vec<Holder>,
    /// Whether it is replicated, and both copies are current and free of faults.
    pub is_in_sync: bool,
    /// The node to which it is being moved.
    pub moves_to: Option<String>,
}

/// A node with a copy of a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Holder {
    pub node: String,
    /// Whether the node is Ready, and its copy is known to work and to have every acknowledged write.
    pub is_current: bool,
}

impl Volume {
    /// Whether it has more than one copy.
    pub fn is_replicated(&self) -> bool {
        self.holders.len() > 1
    }

    /// Whether a node has a copy of it.
    pub fn is_on(&self, node: &str) -> bool {
        self.holders.iter().any(|holder| holder.node == node)
    }

    /// Whether it is replicated, and pods use the copy on this node.
    pub fn has_primary_on(&self, node: &str) -> bool {
        self.is_replicated() && self.holders[0].node == node
    }
}

/// The stop of one machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stop {
    pub action: Action,
    /// The name of the machine's master, if it has one.
    pub master: Option<String>,
    /// The name of the machine's node, if it has one.
    pub node: Option<String>,
    /// The workloads that suffer from a drain of the node. Empty without a plan, as after the drain.
    pub workloads: Vec<Workload>,
}

impl Stop {
    /// Returns a stop without workloads.
    pub fn new(action: Action, master: Option<&str>, node: Option<&str>) -> Self {
        Self { action, master: master.map(str::to_owned), node: node.map(str::to_owned), workloads: Vec::new() }
    }
}

/// The way in which a machine stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// The machine's master and agent restart. Containers and volumes keep running.
    Restart,
    /// A restart that takes an upgrade back. Only the quorum can delay it, because the release that it removes may be
    /// the cause of any other problem.
    Return,
    /// The machine's node is drained, and then the whole machine is down for a while.
    Reboot,
    /// It leaves the cluster for good.
    Leave,
}

/// A workload that suffers from a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Workload {
    /// The workload's kind, namespace and name, as plans show them.
    pub name: String,
    pub harm: Harm,
    /// A clause that explains the harm; may be empty.
    pub reason: String,
}

/// The effect of a drain on a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Harm {
    /// The workload's pod could move, but the other nodes lack the capacity.
    NoCapacity,
    /// The workload's disruption budget refuses the eviction of its pod.
    BudgetExhausted,
    /// The eviction of its pod needs a webhook that cannot be called.
    WebhookFails,
    /// The eviction of its pod is refused for another reason.
    EvictionRefused,
    /// It is a Job, or has one, that may not try again after the eviction of its pod.
    JobFails,
    /// It is a pod without a controller, which nothing replaces.
    Deleted,
    /// It has no ready pod until a replacement has started.
    DownUntilReplaced,
    /// It has no ready pod until the node is back.
    DownUntilBack,
    /// A pod with a local volume stops until the node is back, while the workload's other pods serve.
    LacksPodUntilBack,
}
