//! The result of the decision, and its sentences.
//!
//! Operations store the sentence of a wait, so no sentence has a number that changes while its cause lasts.

use std::fmt;

use super::{Harm, Volume, Workload};

/// Whether a machine may stop now, and at what price.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The obstacles that must end before the machine stops.
    pub obstacles: Vec<Obstacle>,
    /// The outages during the stop, however long one waits before it.
    pub outages: Vec<Outage>,
    /// The volumes whose data leaves the cluster with the machine. Only [`Leave`](super::Action::Leave) has any.
    pub lost_volumes: Vec<Volume>,
}

impl Verdict {
    /// Whether nothing has to pass first. The caller still needs consent to outages and lost volumes.
    pub fn may_stop(&self) -> bool {
        self.obstacles.is_empty()
    }
}

/// Why a machine may not stop now. Its text is a sentence with the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    NoQuorum,
    /// The stopping master is the last one with a vote, and wants to leave.
    LastVoter(String),
    /// This other master has an order to stop.
    MasterStopped(String),
    MasterUnreachable(String),
    MasterBehind(String),
    MasterRepairing(String),
    /// This master's only good copy of the state is in its memory.
    MasterServingFromMemory(String),
    MasterStateDiffers(String),
    /// This master is about to become a voter, which changes the quorum.
    MasterAwaitsVote(String),
    Restore,
    KeyReplacement,
    EvictionsPaused,
    /// The replicated volume of this claim lacks a current copy.
    VolumeNotInSync {
        claim: String,
    },
    /// The node with the other copy of a claim's volume has an order to stop.
    HolderStopped {
        claim: String,
        node: String,
    },
    /// The volume of this claim moves from or to the stopping node.
    VolumeMoving {
        claim: String,
    },
    /// A pod of this workload fits on no other node.
    NoCapacity(Workload),
    /// The disruption budget of this workload allows no eviction.
    BudgetExhausted(Workload),
    /// A webhook for evictions cannot be called. The text is the API server's error.
    WebhookFails(String),
    /// A pod of this workload cannot be evicted for another reason.
    EvictionRefused(Workload),
}

impl Obstacle {
    /// Whether pods of the stopping machine cannot leave it. Other machines may stop nevertheless.
    pub fn is_about_workloads(&self) -> bool {
        matches!(
            self,
            Self::NoCapacity(_) | Self::BudgetExhausted(_) | Self::WebhookFails(_) | Self::EvictionRefused(_)
        )
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::NoQuorum => "There is no leader with a quorum: wait for one, or see `barque status`.".to_owned(),
            Self::LastVoter(name) => {
                format!("Master {name} is the last one with a vote: join masters until there are three.")
            }
            Self::MasterStopped(name) => format!("Master {name} is being restarted: wait until it is back."),
            Self::MasterUnreachable(name) => format!(
                "Master {name} is unreachable: start it, or join another master under its name if it is permanently lost."
            ),
            Self::MasterBehind(name) => format!("Master {name} is behind the leader: wait until it has caught up."),
            Self::MasterRepairing(name) => {
                format!("Master {name} has damaged data: wait until it is repaired, or see `barque status`.")
            }
            Self::MasterServingFromMemory(name) => {
                format!("Master {name} has a damaged disk and serves from memory: see `barque status`.")
            }
            Self::MasterStateDiffers(name) => {
                format!("The state of master {name} differs from that of the others: see `barque status`.")
            }
            Self::MasterAwaitsVote(name) => format!("Master {name} is still a learner: wait until it is a voter."),
            Self::Restore => "Volumes are being restored: wait until `barque status` no longer lists them.".to_owned(),
            Self::KeyReplacement => {
                "The cluster's keys are being replaced: end that with `barque keys replace --finish`.".to_owned()
            }
            Self::EvictionsPaused => {
                "Evictions are paused because most nodes are not Ready: start them, or see `barque status`.".to_owned()
            }
            Self::VolumeNotInSync { claim } => {
                format!("The volume of claim {claim} is not in sync: wait until it is, or see `barque volume list`.")
            }
            Self::HolderStopped { claim, node } => {
                format!("Node {node}, which has the other copy of claim {claim}, is stopping: wait until it is back.")
            }
            Self::VolumeMoving { claim } => {
                format!("The volume of claim {claim} is being moved: wait until the move has ended.")
            }
            Self::NoCapacity(workload) => format!(
                "{} cannot move{}. Add a node, or free capacity on the other ones.",
                workload.name,
                explanation(workload)
            ),
            Self::WebhookFails(error) => format!("Pods cannot be evicted: {error}. Repair or remove that webhook."),
            Self::EvictionRefused(workload) => {
                format!("{} cannot be evicted{}. Correct that first.", workload.name, explanation(workload))
            }
            Self::BudgetExhausted(workload) => format!(
                "{} cannot be evicted{}. Add a replica, or relax its disruption budget.",
                workload.name,
                explanation(workload)
            ),
        };
        formatter.write_str(&text)
    }
}

/// An outage during a stop. Its text is a sentence that also fits a machine that is skipped because of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outage {
    /// The other voters are no majority without this master.
    Api {
        master: String,
        /// The number of voters, including this master.
        voters: usize,
    },
    Workload(Workload),
}

impl fmt::Display for Outage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Api { master, voters: 1 } => {
                write!(formatter, "The API is down while master {master} is stopped: no other master has a vote.")
            }
            Self::Api { master, .. } => {
                write!(formatter, "The API is down while master {master} is stopped: a quorum needs both masters.")
            }
            Self::Workload(workload) => {
                let effect = match workload.harm {
                    Harm::JobFails => "would be aborted",
                    Harm::Deleted => "would be deleted for good",
                    Harm::DownUntilReplaced => "would be down until a replacement is ready",
                    Harm::DownUntilBack => "would be down until its node is back",
                    Harm::LacksPodUntilBack
                    | Harm::NoCapacity
                    | Harm::BudgetExhausted
                    | Harm::WebhookFails
                    | Harm::EvictionRefused => "would lack a pod until its node is back",
                };
                write!(formatter, "{} {effect}{}.", workload.name, explanation(workload))
            }
        }
    }
}

/// Returns a workload's reason after a colon, or nothing if it has none.
fn explanation(workload: &Workload) -> String {
    if workload.reason.is_empty() { String::new() } else { format!(": {}", workload.reason) }
}
