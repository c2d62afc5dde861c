//! The Node condition that reports whether NetworkPolicies are enforced on the node.
//!
//! The condition is also how an agent declares that it supports them: it writes it with each status, with the same
//! `lastHeartbeatTime` as `Ready`. An older agent keeps conditions that it does not know but does not renew them, so after
//! a downgrade the two times differ from the next second on. An entry in `status.declaredFeatures`
//! would survive a downgrade unnoticed.

use serde_json::Value;

use crate::conditions;

/// The type of the condition.
pub const CONDITION: &str = "NetworkPoliciesNotEnforced";
/// Its reason when the leader has set it, for an agent that does not declare support.
pub const AGENT_TOO_OLD: &str = "AgentTooOld";

const HEARTBEAT: &str = "lastHeartbeatTime";

/// Whether the agent that last wrote this Node status supports NetworkPolicies.
pub fn is_supported(status: &Value) -> bool {
    conditions::find(status, CONDITION).is_some_and(|condition| {
        condition["reason"] != AGENT_TOO_OLD && condition[HEARTBEAT] == conditions::field(status, "Ready", HEARTBEAT)
    })
}

/// Why the node does not enforce NetworkPolicies, according to its condition.
pub fn problem(status: &Value) -> Option<&str> {
    conditions::is_true(status, CONDITION).then(|| conditions::field(status, CONDITION, "message"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn status(condition: Value) -> Value {
        json!({"conditions": [condition, {"type": "Ready", "status": "True", HEARTBEAT: "now"}]})
    }

    #[test]
    fn policy_support_is_declared_by_a_current_node_condition() {
        for (kind, value, reason, time, supported) in [
            (CONDITION, "False", "Supported", "now", true),
            (CONDITION, "True", "NoRouter", "now", true),
            (CONDITION, "False", "Supported", "before a downgrade", false),
            (CONDITION, "True", AGENT_TOO_OLD, "now", false),
            ("Other", "False", "Supported", "now", false),
        ] {
            let status =
                status(json!({"type": kind, "status": value, "reason": reason, "message": "m", HEARTBEAT: time}));
            assert_eq!(is_supported(&status), supported, "{status}");
            assert_eq!(problem(&status), (value == "True").then_some("m"));
        }
        assert!(!is_supported(&Value::Null));
    }
}
