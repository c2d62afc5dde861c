//! What the controllers of nodes read of a Node most often, decoded once per revision. Pure.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use objects::conditions;
use objects::policy_enforcement::{AGENT_TOO_OLD, CONDITION, is_supported};
use serde_json::Value;
use state::Stored;

use super::decide;

/// A summary of a Node.
#[derive(Debug, Default)]
pub(super) struct NodeSummary {
    /// Whether the node has ever reported its `Ready` condition.
    pub has_reported: bool,
    /// `lastHeartbeatTime` of the `Ready` condition, unless that is `Unknown`.
    pub status_heartbeat: Option<Box<str>>,
    /// Whether it is Ready and has the right taints, so that it needs no write while it is reachable.
    pub is_settled: bool,
    /// See [`decide::has_returned`].
    pub has_returned: bool,
    /// See [`decide::lost_since`].
    is_lost: bool,
    /// Whether it has a `NoExecute` taint.
    pub has_no_execute: bool,
    /// Whether it is not ready, and an administrator has confirmed by a taint that it is shut down.
    pub is_out_of_service: bool,
    /// Whether it neither declares support for NetworkPolicies nor is marked as too old for them.
    pub lacks_policy_condition: bool,
}

impl NodeSummary {
    pub fn of(node: &Stored) -> Arc<Self> {
        node.summary(|node| node.decode().map(|value| Self::read(node, &value)).unwrap_or_default())
    }

    fn read(stored: &Stored, node: &Value) -> Self {
        let ready = decide::ready(node);
        let taints = node["spec"]["taints"].as_array().map_or(&[][..], Vec::as_slice);
        let mut tainted =
            serde_json::json!({"spec": node["spec"], "status": {"conditions": node["status"]["conditions"]}});
        decide::taint(&mut tainted, false, Timestamp::UNIX_EPOCH);
        let heartbeat = conditions::field(&node["status"], "Ready", "lastHeartbeatTime");
        Self {
            has_reported: !ready.is_empty() && decide::ready_reason(node) != decide::NEVER_UPDATED,
            status_heartbeat: matches!(ready, "True" | "False").then(|| heartbeat.into()),
            is_settled: ready == "True" && tainted["spec"] == node["spec"],
            lacks_policy_condition: !is_supported(&node["status"])
                && conditions::field(&node["status"], CONDITION, "reason") != AGENT_TOO_OLD,
            has_returned: decide::has_returned(node),
            is_lost: decide::lost_since(node).is_some(),
            has_no_execute: taints.iter().any(|taint| taint["effect"] == "NoExecute"),
            is_out_of_service: taints.iter().any(|taint| taint["key"] == placement::claims::OUT_OF_SERVICE)
                && stored.typed::<Node>().is_ok_and(|node| placement::claims::is_out_of_service(&node)),
        }
    }
}

/// Whether the pods of a node are down, whatever their status still says.
pub(crate) fn is_lost(node: &Stored) -> bool {
    NodeSummary::of(node).is_lost
}
