//! The usage reports of agents.

use std::time::Duration;

use objects::{Key, Status};
use serde_json::json;
use store::UsageRequest;
use store::usage::{PodUsage, UsageReport};
use tokio::time::Instant;

use crate::context::RequestContext;
use crate::http::body;
use crate::http::reply::{self, Response};

/// Largest report: a pod takes about 250 bytes.
const REPORT_BYTES_MAX: usize = 1 << 20;
/// How long a report waits for a leader: an election, but less than the time until the next report.
const REPORT_DEADLINE: Duration = Duration::from_secs(3);

/// Passes a node's report on to the leader, without the pods that are not bound to that node.
///
/// # Errors
/// 400 for a malformed report, 403 for another caller than the node, 503 when the leader cannot be reached.
pub async fn report(context: &RequestContext, body: body::Incoming) -> Result<Response, Status> {
    let forbidden = || {
        let (user, path) = (&context.caller.user, "/barque/v1/usage");
        Status::new(403, "Forbidden", format!("forbidden: User {user:?} cannot post path {path:?}"))
    };
    let node = context.caller.node().ok_or_else(forbidden)?;
    let bytes = body::read(body, REPORT_BYTES_MAX).await?;
    let mut report: UsageReport = serde_json::from_slice(&bytes)
        .map_err(|error| Status::bad_request(format!("invalid usage report: {error}")))?;
    if report.node != node {
        return Err(forbidden());
    }
    let state = context.api.store.shared();
    let is_bound = |usage: &PodUsage| {
        let pod = state.get(&Key::new("pods", &usage.namespace, &usage.name));
        pod.is_some_and(|pod| *pod.meta().uid == *usage.uid && pod.meta().field("spec.nodeName") == node)
    };
    report.pods.retain(is_bound);
    // Repetitions would take the room of other nodes in the leader's table.
    report.pods.sort_unstable_by(|left, right| left.uid.cmp(&right.uid));
    report.pods.dedup_by(|left, right| left.uid == right.uid);
    let recorded = context.api.store.usage(UsageRequest::Record(report), Instant::now() + REPORT_DEADLINE).await;
    recorded.map_err(|error| Status::unavailable(format!("failed to deliver the usage to the leader: {error}")))?;
    Ok(reply::value(200, &json!({})))
}
