//! The announcement of a restart of the agent: it is the reason of the node's `Ready` condition, so that the leader does
//! not take the silence that follows for a dead machine. The next agent's first status overwrites it.

use client::{Call, Client, Error};
use http::Method;
use objects::conditions;
use placement::ready_reason;
use serde_json::{Value, json};

use crate::limits::{ANNOUNCEMENT_DEADLINE, WRITE_PAUSE};

/// Announces that the agent of `node` has stopped and that its containers keep running. Takes three seconds at most.
///
/// To be called after [`crate::run()`] has returned: a running agent would revert it.
pub async fn announce_restart(client: &Client, node: &str) {
    let mut failure = "no master answered in time".to_owned();
    let writing = async {
        while let Err(error) = write(client, node).await {
            // The node has left the cluster, or is locked out.
            if matches!(error.code(), Some(401 | 403 | 404)) {
                return;
            }
            failure = error.to_string();
            tokio::time::sleep(WRITE_PAUSE.0).await;
        }
    };
    if tokio::time::timeout(ANNOUNCEMENT_DEADLINE, writing).await.is_err() {
        tracing::warn!(error = failure, "failed to announce the stop; the node's pods may be evicted early");
    }
}

async fn write(client: &Client, node: &str) -> Result<(), Error> {
    let path = format!("/api/v1/nodes/{node}");
    let mut node = client.get(&path).await?;
    let Some(ready) = ready_condition(&node["status"]) else { return Ok(()) };
    conditions::set(&mut node["status"], ready, base::clock::now());
    let patch = json!({
        "metadata": {"resourceVersion": node["metadata"]["resourceVersion"]},
        "status": {"conditions": node["status"]["conditions"]},
    });
    let call = Call::new(Method::PATCH, format!("{path}/status"));
    client.json(call.body("application/merge-patch+json", patch.to_string()).repeatable()).await.map(drop)
}

/// The `Ready` condition that announces a restart; `None` if the node has already failed, so that its pods are evicted.
/// It keeps the time of the last status, on which [`objects::policy_enforcement`] relies.
fn ready_condition(status: &Value) -> Option<Value> {
    conditions::is_true(status, "Ready").then(|| {
        json!({
            "type": "Ready", "status": "True", "reason": ready_reason::AGENT_RESTARTING,
            "message": "The agent was stopped and is expected back.",
            "lastHeartbeatTime": conditions::find(status, "Ready").map(|ready| &ready["lastHeartbeatTime"]),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_ready_node_announces_a_restart() {
        for (before, expected) in [("True", Some(json!(["True", "AgentRestarting"]))), ("False", None)] {
            let status = json!({"conditions": [{"type": "Ready", "status": before, "lastHeartbeatTime": "then"}]});
            let found = ready_condition(&status);
            assert!(found.iter().all(|ready| ready["lastHeartbeatTime"] == "then"));
            assert_eq!(found.map(|ready| json!([ready["status"], ready["reason"]])), expected, "{before}");
        }
    }
}
