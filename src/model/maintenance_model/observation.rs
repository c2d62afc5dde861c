//! What the leader finds out for one decision.

use std::collections::BTreeMap;

use crate::orders::Report;
use crate::record::{Displaced, MachineId};
use crate::stop;

/// The list of things that the leader observes in the next pass. Its size follows the active machines, not the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Watchlist {
    pub machines: Vec<Watch>,
    /// Whether [`Observation::members`] is needed. That is so in about two passes of an upgrade.
    pub needs_members: bool,
}

/// A machine to observe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watch {
    pub id: MachineId,
    /// The name of its node, if it has one.
    pub node: Option<String>,
    /// Whether [`Observed::plan`] is needed.
    pub needs_plan: bool,
    /// Whether [`Observed::pods_left`] is needed.
    pub needs_pods: bool,
    /// The workloads to check for [`Observed::unavailable`].
    pub displaced: Vec<Displaced>,
}

/// The state of the cluster, as far as a [`Watchlist`] asks for it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observation {
    /// The name of the master that decides.
    pub leader: String,
    /// The cluster's level.
    pub level: u32,
    /// All masters, and for a reboot the volumes of the watched nodes. The stopped machines are taken from the record.
    pub cluster: stop::Cluster,
    /// The masters, other than the leader, that had the leader's state digest in the last comparison.
    pub agreeing: Vec<String>,
    /// The watched machines. Nothing is decided about a machine that is missing here.
    pub machines: BTreeMap<MachineId, Observed>,
    /// All masters and nodes, if they were asked for.
    pub members: Option<Vec<Member>>,
    /// The state backup that [`Decision::back_up`](crate::Decision::back_up) asked this leader for, once it has ended.
    pub backup: Option<Result<(), String>>,
}

/// The state of one machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observed {
    /// The answer of its master, or else of its agent.
    pub answer: Answer,
    /// On a machine with a master and a node, the answer of the agent.
    pub agent: Answer,
    /// `None` if it has no node, or the Node was deleted.
    pub node: Option<NodeFacts>,
    /// The plan of a drain, or why it could not be made. `None` while it is being made.
    pub plan: Option<Result<DrainPlan, String>>,
    /// A clause about the pods that still have to leave the node, without a number that changes in each pass.
    pub pods_left: Option<String>,
    /// The displaced workloads that exist, and lack available pods.
    pub unavailable: Vec<Displaced>,
}

/// The result of an [`Ask`](crate::orders::Ask).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Answer {
    Report(Box<Report>),
    /// The process answers, but its release has no such route.
    TooOld,
    #[default]
    Silent,
}

impl Answer {
    pub fn report(&self) -> Option<&Report> {
        match self {
            Self::Report(report) => Some(report),
            Self::TooOld | Self::Silent => None,
        }
    }
}

/// The facts about a node in the state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeFacts {
    /// Whether it is Ready, and has announced no restart.
    pub is_ready: bool,
    /// Whether its peers' probes of the pod network get no answer.
    pub is_cut_off: bool,
    /// `spec.unschedulable`.
    pub is_cordoned: bool,
    /// Whether it has [`annotations::CORDONED`](crate::annotations::CORDONED).
    pub has_own_cordon: bool,
    /// Whether it has [`annotations::REBOOTING`](crate::annotations::REBOOTING).
    pub is_rebooting: bool,
}

/// The expected effects of a node's drain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DrainPlan {
    /// The workloads that suffer.
    pub harmed: Vec<stop::Workload>,
    /// The workloads with pods to evict that are fully available now.
    pub displaced: Vec<Displaced>,
}

/// A master or a node of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub is_master: bool,
    /// The member's release, as in a [`Report`]; empty if it is not known.
    pub release: String,
}
