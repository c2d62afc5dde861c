//! The node's Lease, by which other tools see whether the node is alive. Barque itself uses heartbeats, except for
//! the failover leases of pods, which need a committed write.
//!
//! Only this agent writes it, so it is also the marker that shows a rollback of the cluster ([`client::RevisionFloor`]).

use crate::context::Context;
use crate::failover::{Renewal, renewal_interval};
use crate::limits::{LEASE_INTERVAL, LEASE_PAUSE_SLOWDOWNS, LEASE_SECONDS, WRITE_PAUSE};
use base::Stopping;
use client::{Call, Error};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// The shortest deadline of a write.
const DEADLINE_MIN: Duration = Duration::from_secs(1);

/// When the Lease is renewed, and for how long.
#[derive(Debug, PartialEq, Eq)]
struct Timing {
    /// The shortest time between two renewals.
    pause: Duration,
    /// The time between two renewals while no pod is added or removed.
    interval: Duration,
    /// The Lease's duration.
    seconds: i64,
}

impl Timing {
    /// Interval and duration grow by the same factor as the interval of heartbeats.
    fn with_slowdown(slowdown: Duration) -> Self {
        let factor = u32::try_from(slowdown.as_secs() + 1).unwrap_or(1);
        Self {
            pause: WRITE_PAUSE.0 + slowdown * LEASE_PAUSE_SLOWDOWNS,
            interval: LEASE_INTERVAL * factor,
            seconds: LEASE_SECONDS * i64::from(factor),
        }
    }
}

/// Renews the Lease until `stopping`, less often while heartbeats have a `slowdown`.
pub(crate) async fn renew_lease(
    context: Arc<Context>,
    mut uid: watch::Receiver<Option<String>>,
    slowdown: watch::Receiver<Duration>,
    stopping: Stopping,
) {
    // The Node owns the Lease, so it must exist first.
    if !matches!(stopping.unless(uid.wait_for(Option::is_some)).await, Some(Ok(_))) {
        return;
    }
    loop {
        let owner = uid.borrow().clone().unwrap_or_default();
        let generation = context.floor.generation();
        let mut timing = Timing::with_slowdown(*slowdown.borrow());
        let Some(outcome) = stopping.unless(Box::pin(renew(&context, &owner, timing.seconds))).await else { return };
        if let Err(error) = &outcome {
            tracing::debug!(%error, "failed to renew node lease, retrying");
        }
        if let Some(interval) = renewal_interval(&context) {
            timing.interval = if outcome.is_ok() { interval } else { interval / 8 };
            timing.pause = timing.pause.min(timing.interval);
        }
        // Pods that come in a burst share a renewal.
        if !stopping.sleep(timing.pause).await {
            return;
        }
        tokio::select! {
            slept = stopping.sleep(timing.interval.saturating_sub(timing.pause)) => if !slept { return },
            () = context.lease_due.notified() => {}
            () = context.floor.outdated(generation) => {}
        }
    }
}

/// Writes the Lease with a duration of `seconds`. If it is not as this agent left it, checks for a rollback first.
async fn renew(context: &Context, owner: &str, seconds: i64) -> Result<(), Error> {
    // A master that hangs must leave time to renew a failover lease through another.
    let deadline = renewal_interval(context).map_or(LEASE_INTERVAL, |interval| interval.max(DEADLINE_MIN));
    match write(context, owner, seconds, deadline).await {
        Err(error) if error.is_conflict() || error.is_not_found() => {
            context.options.clone_signs.send_modify(|signs| signs.lease_conflicts += 1);
            tokio::time::timeout(deadline, context.floor.verify(&context.client)).await.map_err(|_| error)??;
            write(context, owner, seconds, deadline).await
        }
        outcome => outcome,
    }
}

async fn write(context: &Context, owner: &str, seconds: i64, deadline: Duration) -> Result<(), Error> {
    let node = &context.options.node;
    let (generation, marker) = (context.floor.generation(), context.floor.seen().marker);
    let now = objects::time::format_micro(base::clock::now());
    let mut patch = json!({"spec": {"holderIdentity": node, "leaseDurationSeconds": seconds, "renewTime": now}});
    if let Some(marker) = &marker {
        patch["metadata"] = json!({"resourceVersion": marker.revision().to_string()});
    }
    let renewal = Box::pin(Renewal::prepare(context, marker.is_some())).await;
    if let Some(renewal) = &renewal {
        patch["metadata"]["annotations"] = renewal.annotations(&now);
    }
    let path = format!("{PATH}/{node}");
    let call = Call::new(Method::PATCH, &*path)
        .body("application/merge-patch+json", patch.to_string())
        .deadline(deadline)
        .repeatable();
    let mut response = context.client.request(call).await?;
    if response.status == StatusCode::NOT_FOUND && marker.is_none() {
        response = context.client.request(Call::new(Method::POST, PATH).json(&lease(node, owner, &patch))).await?;
    }
    context.floor.mark(generation, &path, &response)?;
    if let Some(renewal) = renewal {
        Box::pin(renewal.confirm(context)).await;
    }
    Ok(())
}

fn lease(node: &str, owner: &str, patch: &Value) -> Value {
    json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {
            "name": node,
            "namespace": "kube-node-lease",
            "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": node, "uid": owner}],
        },
        "spec": patch["spec"],
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::HEARTBEAT_SLOWDOWN_MAX;

    #[test]
    fn default_lease_interval_and_duration_match_the_kubelet() {
        let expected = Timing { pause: Duration::from_millis(100), interval: Duration::from_secs(10), seconds: 40 };
        assert_eq!(Timing::with_slowdown(Duration::ZERO), expected);
    }

    #[test]
    fn minimum_gap_between_renewals_is_always_shorter_than_the_renewal_interval() {
        for seconds in 0..=HEARTBEAT_SLOWDOWN_MAX.as_secs() {
            let Timing { pause, interval, seconds: duration } = Timing::with_slowdown(Duration::from_secs(seconds));
            assert!(pause < interval, "{seconds}");
            assert_eq!(u64::try_from(duration).unwrap(), 4 * interval.as_secs(), "{seconds}");
        }
    }
}
