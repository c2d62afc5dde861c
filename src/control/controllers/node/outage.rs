//! Why a node is not Ready, and what that means for its pods. Pure.
//!
//! The verdict is stored as the reason of the node's `Ready` condition, so users see it and the next leader inherits it.

use std::time::Duration;

use placement::ready_reason::{AGENT_RESTARTING, AGENT_UNREACHABLE, REBOOTING, RUNTIME_UNREACHABLE, SHUTTING_DOWN};

/// How long pods wait for a node that is expected back: upstream's default `tolerationSeconds`.
pub(super) const LONG_TOLERATION: Duration = Duration::from_secs(300);

/// Upstream's reason for a silent node.
const STATUS_UNKNOWN: &str = "NodeStatusUnknown";

/// The state of a node that is not Ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outage {
    /// Only the agent or the container engine is missing: pods stay, and stay ready.
    Serving,
    /// Pods stay, but are not ready.
    Rebooting,
    /// Pods are not ready, and are replaced elsewhere.
    Down,
}

impl Outage {
    /// By the reason of the `Ready` condition.
    pub fn of(reason: &str) -> Self {
        match reason {
            AGENT_RESTARTING | AGENT_UNREACHABLE | RUNTIME_UNREACHABLE => Self::Serving,
            REBOOTING => Self::Rebooting,
            _ => Self::Down,
        }
    }
}

/// What other nodes report about a silent node's router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Router {
    /// It answered within the grace period.
    Reachable,
    /// It did not, although it was probed.
    Unreachable,
    /// Nobody has probed it: it has none, or no other agent can.
    Unknown,
}

impl Router {
    /// By the age of the last successful and of the last failed probe. A success counts as long as a heartbeat does, so
    /// the failure of a machine is detected equally fast with and without its agent.
    pub fn of(reached: Option<Duration>, failed: Option<Duration>, grace: Duration) -> Self {
        match (reached, failed) {
            (Some(reached), _) if reached < grace => Self::Reachable,
            // One lost packet, after which the reports ended.
            (Some(reached), Some(failed)) if reached < failed + grace / 2 => Self::Unknown,
            (_, Some(_)) => Self::Unreachable,
            (_, None) => Self::Unknown,
        }
    }
}

/// The reason and message for the `Ready` condition of a silent node, which has the reason `previous` and has been
/// `Unknown` for `elapsed`.
pub(super) fn verdict(previous: &str, router: Router, elapsed: Duration) -> (&'static str, &'static str) {
    let down = (STATUS_UNKNOWN, "Kubelet stopped posting node status.");
    match (previous, router) {
        (SHUTTING_DOWN, _) => (SHUTTING_DOWN, "The machine was shut down."),
        _ if elapsed >= LONG_TOLERATION => down,
        (REBOOTING, _) => (REBOOTING, "The machine is rebooting. Its pods are kept for up to five minutes."),
        (AGENT_RESTARTING, Router::Reachable | Router::Unknown) => {
            (AGENT_RESTARTING, "The agent was stopped and is expected back. Its pods are kept for up to five minutes.")
        }
        (_, Router::Reachable) | (AGENT_UNREACHABLE, Router::Unknown) => (
            AGENT_UNREACHABLE,
            "The agent sends no heartbeats, but other nodes reach the machine. Its pods are kept for up to five minutes.",
        ),
        _ => down,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successful_probe_marks_a_router_reachable_for_one_grace_period() {
        // Ages in seconds.
        for (reached, failed, expected) in [
            (None, None, Router::Unknown),
            (Some(0), None, Router::Reachable),
            (Some(3), Some(0), Router::Reachable),
            (Some(4), Some(0), Router::Unreachable),
            (None, Some(1), Router::Unreachable),
            (Some(9), None, Router::Unknown),
            (Some(9), Some(8), Router::Unknown),
            (Some(9), Some(60), Router::Unknown),
        ] {
            let [reached, failed] = [reached, failed].map(|age| age.map(Duration::from_secs));
            assert_eq!(Router::of(reached, failed, Duration::from_secs(4)), expected, "{reached:?} {failed:?}");
        }
    }

    #[test]
    fn silent_nodes_ready_reason_depends_on_its_announced_outage_and_router_probes() {
        // The verdicts for a reachable, an unreachable and an unknown router.
        for (previous, seconds, expected) in [
            ("KubeletReady", 0, [AGENT_UNREACHABLE, STATUS_UNKNOWN, STATUS_UNKNOWN]),
            (STATUS_UNKNOWN, 1, [AGENT_UNREACHABLE, STATUS_UNKNOWN, STATUS_UNKNOWN]),
            (AGENT_UNREACHABLE, 299, [AGENT_UNREACHABLE, STATUS_UNKNOWN, AGENT_UNREACHABLE]),
            (AGENT_RESTARTING, 299, [AGENT_RESTARTING, STATUS_UNKNOWN, AGENT_RESTARTING]),
            (REBOOTING, 299, [REBOOTING; 3]),
            (SHUTTING_DOWN, 0, [SHUTTING_DOWN; 3]),
            (AGENT_UNREACHABLE, 300, [STATUS_UNKNOWN; 3]),
            (AGENT_RESTARTING, 300, [STATUS_UNKNOWN; 3]),
            (REBOOTING, 300, [STATUS_UNKNOWN; 3]),
        ] {
            let routers = [Router::Reachable, Router::Unreachable, Router::Unknown];
            let found = routers.map(|router| verdict(previous, router, Duration::from_secs(seconds)).0);
            assert_eq!(found, expected, "{previous} after {seconds} s");
        }
    }
}
