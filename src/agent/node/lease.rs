//! The node's Lease, by which other tools see whether the node is alive. Barque itself uses heartbeats.
//!
//! Only this agent writes it, so it is also the marker that shows a rollback of the cluster ([`client::RevisionFloor`]).

use crate::context::Context;
use crate::limits::{LEASE_INTERVAL, LEASE_PAUSE_SLOWDOWNS, LEASE_SECONDS, WRITE_PAUSE};
use base::Stopping;
use client::{Call, Error};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

/// Renews the Lease until `stopping`. When heartbeats have a `slowdown`, the Lease's interval and duration grow by the
/// same factor as their interval.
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
        let slowdown = *slowdown.borrow();
        let factor = u32::try_from(slowdown.as_secs() + 1).unwrap_or(1);
        match stopping.unless(renew(&context, &owner, LEASE_SECONDS * i64::from(factor))).await {
            None => return,
            Some(Ok(())) => {}
            Some(Err(error)) => tracing::debug!(%error, "failed to renew node lease, retrying"),
        }
        // Pods that come in a burst share a renewal.
        if !stopping.sleep(WRITE_PAUSE.0 + slowdown * LEASE_PAUSE_SLOWDOWNS).await {
            return;
        }
        tokio::select! {
            slept = stopping.sleep(LEASE_INTERVAL * factor) => if !slept { return },
            () = context.lease_due.notified() => {}
            () = context.floor.outdated(generation) => {}
        }
    }
}

/// Writes the Lease with a duration of `seconds`. If it is not as this agent left it, checks for a rollback first.
async fn renew(context: &Context, owner: &str, seconds: i64) -> Result<(), Error> {
    match write(context, owner, seconds).await {
        Err(error) if error.is_conflict() || error.is_not_found() => {
            context.floor.verify(&context.client).await?;
            write(context, owner, seconds).await
        }
        outcome => outcome,
    }
}

async fn write(context: &Context, owner: &str, seconds: i64) -> Result<(), Error> {
    let node = &context.options.node;
    let (generation, marker) = (context.floor.generation(), context.floor.seen().marker);
    let now = objects::time::format_micro(base::clock::now());
    let mut patch = json!({"spec": {"holderIdentity": node, "leaseDurationSeconds": seconds, "renewTime": now}});
    if let Some(marker) = &marker {
        patch["metadata"] = json!({"resourceVersion": marker.revision().to_string()});
    }
    let path = format!("{PATH}/{node}");
    let call = Call::new(Method::PATCH, &*path)
        .body("application/merge-patch+json", patch.to_string())
        .deadline(LEASE_INTERVAL)
        .repeatable();
    let mut response = context.client.request(call).await?;
    if response.status == StatusCode::NOT_FOUND && marker.is_none() {
        response = context.client.request(Call::new(Method::POST, PATH).json(&lease(node, owner, &patch))).await?;
    }
    context.floor.mark(generation, &path, &response)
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
