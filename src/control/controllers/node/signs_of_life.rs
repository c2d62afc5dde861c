//! How a node shows that it is alive: Barque's agent by heartbeats, any other node by renewing its Lease or by posting
//! its status. Pure.
//!
//! As in upstream's `controller/nodelifecycle`, a renewal counts from when the leader sees it, so the node's clock does
//! not matter.

use std::time::Duration;

use objects::Key;
use serde_json::Value;
use state::{State, Stored};
use store::heartbeat_interval::has_agent;

use super::summary::NodeSummary;

pub(super) const LEASES: &str = "leases.coordination.k8s.io";
pub(super) const LEASE_NAMESPACE: &str = "kube-node-lease";
/// The grace period of a node without Barque's agent: upstream's default `--node-monitor-grace-period`.
pub(super) const LEASE_GRACE: Duration = Duration::from_secs(50);
/// The grace period of a node that has never posted its status: upstream's default `--node-startup-grace-period`.
const STARTUP_GRACE: Duration = Duration::from_secs(60);

/// The signs of life that the state has of a node. Any change of them is a contact with the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Signs {
    /// None: its agent's heartbeats are not stored. Its Lease is ignored, so that a failure is detected in seconds.
    Agent,
    /// The times that it wrote.
    Lease {
        /// Whether it has ever posted its status.
        has_reported: bool,
        /// `renewTime` of its Lease.
        renewed: Option<Box<str>>,
        /// `lastHeartbeatTime` of its status.
        posted: Option<Box<str>>,
    },
}

impl Signs {
    /// Reads the signs of a node.
    pub fn of(state: &State, node: &Stored) -> Self {
        if has_agent(node) {
            return Self::Agent;
        }
        let summary = NodeSummary::of(node);
        let lease = state.get(&Key::new(LEASES, LEASE_NAMESPACE, &node.key.name));
        let lease = lease.and_then(|lease| lease.decode::<Value>().ok()).unwrap_or_default();
        Self::Lease {
            has_reported: summary.has_reported,
            renewed: lease["spec"]["renewTime"].as_str().map(Box::from),
            posted: summary.status_heartbeat.clone(),
        }
    }

    /// Whether the node has made contact since the `earlier` signs. A deleted Lease, or a status that the leader has set
    /// to `Unknown`, is no contact.
    pub fn is_contact_since(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            (Self::Lease { renewed, posted, .. }, Self::Lease { renewed: was_renewed, posted: was_posted, .. }) => {
                renewed.is_some() && renewed != was_renewed || posted.is_some() && posted != was_posted
            }
            _ => self != earlier,
        }
    }

    /// How long the node may be silent; `of_agents` is the present grace period of agents.
    pub fn grace(&self, of_agents: Duration) -> Duration {
        match self {
            Self::Agent => of_agents,
            Self::Lease { has_reported: true, .. } => LEASE_GRACE.max(of_agents),
            Self::Lease { has_reported: false, .. } => STARTUP_GRACE.max(of_agents),
        }
    }
}
