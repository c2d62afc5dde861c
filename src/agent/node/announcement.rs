//! The last write of an agent that is stopped: it announces why in its Node's `Ready` condition, so that the leader can
//! tell a restart from a failure. The next agent overwrites the condition.

use crate::limits::{ANNOUNCEMENT_DEADLINE, WRITE_PAUSE};
use client::{Call, Client, Error};
use fit::ready_reason;
use http::Method;
use jiff::Timestamp;
use objects::{conditions, time};
use serde_json::{Value, json};

/// Why the agent stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopCause {
    /// Only the agent stops; its containers keep running.
    AgentRestart,
    /// The machine reboots.
    Reboot,
    /// The machine is powered off or halted.
    Shutdown,
}

/// Announces why the agent of `node` has stopped. If the machine goes down, also waits until its pods are no longer
/// ready, so that Services drop them before the container engine stops them. Takes three seconds at most.
///
/// To be called after [`crate::run()`] has returned: a running agent would revert both.
pub async fn announce_stop(client: &Client, node: &str, cause: StopCause) {
    let deadline = tokio::time::Instant::now() + ANNOUNCEMENT_DEADLINE;
    let mut failure = "no master answered in time".to_owned();
    let writing = async {
        while let Err(error) = write(client, node, cause).await {
            // The node has left the cluster, or is locked out.
            if matches!(error.code(), Some(401 | 403 | 404)) {
                return;
            }
            failure = error.to_string();
            tokio::time::sleep(WRITE_PAUSE.0).await;
        }
    };
    if tokio::time::timeout_at(deadline, writing).await.is_err() {
        tracing::warn!(?cause, error = failure, "failed to announce the stop; the node's pods may be evicted early");
        return;
    }
    if cause != StopCause::AgentRestart && tokio::time::timeout_at(deadline, until_unready(client, node)).await.is_err()
    {
        tracing::warn!("timed out waiting for the node's pods to be removed from Service endpoints");
    }
}

async fn write(client: &Client, node: &str, cause: StopCause) -> Result<(), Error> {
    let path = format!("/api/v1/nodes/{node}");
    let mut node = client.get(&path).await?;
    let Some(ready) = ready_condition(&node["status"], cause, base::clock::now()) else { return Ok(()) };
    conditions::set(&mut node["status"], ready, base::clock::now());
    let patch = json!({
        "metadata": {"resourceVersion": node["metadata"]["resourceVersion"]},
        "status": {"conditions": node["status"]["conditions"]},
    });
    let call = Call::new(Method::PATCH, format!("{path}/status"));
    client.json(call.body("application/merge-patch+json", patch.to_string()).repeatable()).await.map(drop)
}

async fn until_unready(client: &Client, node: &str) {
    let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}");
    let is_ready = |pod: &Value| conditions::is_true(&pod["status"], "Ready");
    while client.get(&path).await.is_ok_and(|list| list["items"].as_array().into_iter().flatten().any(is_ready)) {
        tokio::time::sleep(WRITE_PAUSE.0).await;
    }
}

/// The `Ready` condition that announces a stop. A restart of the agent is no reason to keep the pods of a node that has
/// already failed.
fn ready_condition(status: &Value, cause: StopCause, now: Timestamp) -> Option<Value> {
    let (ready, reason, message) = match cause {
        StopCause::AgentRestart if !conditions::is_true(status, "Ready") => return None,
        StopCause::AgentRestart => {
            ("True", ready_reason::AGENT_RESTARTING, "The agent was stopped and is expected back.")
        }
        StopCause::Reboot => ("False", ready_reason::REBOOTING, "The machine is rebooting."),
        StopCause::Shutdown => ("False", ready_reason::SHUTTING_DOWN, "The machine is shutting down."),
    };
    let now = time::format(now);
    Some(json!({"type": "Ready", "status": ready, "reason": reason, "message": message, "lastHeartbeatTime": now}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restart_of_the_agent_leaves_the_node_ready() {
        for (before, cause, expected) in [
            ("True", StopCause::AgentRestart, Some(json!(["True", "AgentRestarting"]))),
            ("False", StopCause::AgentRestart, None),
            ("True", StopCause::Reboot, Some(json!(["False", "NodeRebooting"]))),
            ("False", StopCause::Reboot, Some(json!(["False", "NodeRebooting"]))),
            ("True", StopCause::Shutdown, Some(json!(["False", "NodeShuttingDown"]))),
        ] {
            let status = json!({"conditions": [{"type": "Ready", "status": before}]});
            let found = ready_condition(&status, cause, Timestamp::UNIX_EPOCH);
            assert_eq!(found.map(|ready| json!([ready["status"], ready["reason"]])), expected, "{before} {cause:?}");
        }
    }
}
