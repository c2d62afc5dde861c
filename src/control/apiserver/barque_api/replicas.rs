//! The requests about replicated volumes.

use identity::Epoch;
use objects::Status;
use placement::claims::replicas;
use registry::{Writer, volume_replicas};
use replica_model::Replication;
use replica_model::api::{Answer, EXCHANGE, Promotion};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::context::RequestContext;
use crate::http::body::{self, Incoming};
use crate::http::reply::{self, Response};

/// The largest request: a record and a report take about 1 KiB.
const BYTES_MAX: usize = 8 << 10;

/// Answers a node's message.
///
/// # Errors
/// 400 for a malformed one, 403 for other callers, 503 without a quorum.
pub async fn exchange(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    let node = context.caller.node().ok_or_else(|| {
        Status::new(
            403,
            "Forbidden",
            format!("forbidden: User {:?} cannot post path {EXCHANGE:?}", context.caller.user),
        )
    })?;
    let (message, epoch) = (decode(context, body).await?, epoch(context));
    let stored = volume_replicas::exchange(&context.api.store, epoch, node, &message, context.store_deadline()).await?;
    let mut answer = Answer { epoch, volume: None, secret: None };
    if let Some(stored) = stored {
        answer.volume = Some(stored.to_value().map_err(Status::internal)?);
        if let Some(Replication { uid, record, .. }) = replicas::active(&*stored.typed().map_err(Status::internal)?)
            && let Some(pairing) = record.replica(node).and(record.phase.pairing())
        {
            let purpose = format!("replica {uid} {} {}", pairing.epoch, pairing.number);
            let secret = context.api.cluster.signing_seal().secret_for(&purpose).map_err(Status::internal)?;
            answer.secret = Some((pairing, format!("{secret:032x}")));
        }
    }
    Ok(reply::value(200, &json!(answer)))
}

/// Accepts the loss of the writes that a copy lacks.
///
/// # Errors
/// As [`volume_replicas::promote`].
pub async fn promote(context: &RequestContext, body: Incoming) -> Result<Response, Status> {
    let (promotion, deadline): (Promotion, _) = (decode(context, body).await?, context.store_deadline());
    volume_replicas::promote(&context.api.store, epoch(context), context.origin(), &promotion, deadline).await?;
    let Promotion { volume, node, .. } = &promotion;
    tracing::warn!(volume, node, user = %context.caller.user, "promoted a replica that may lack writes");
    Ok(reply::value(200, &json!({"volume": volume, "node": node})))
}

/// Reads a request without reserving memory for it: like a heartbeat, a failover lease must not wait.
async fn decode<T: DeserializeOwned>(context: &RequestContext, body: Incoming) -> Result<T, Status> {
    let bytes = body::read(body, BYTES_MAX).await?;
    context.confirm_credential().await?;
    serde_json::from_slice(&bytes).map_err(|error| Status::bad_request(format!("invalid request body: {error}")))
}

fn epoch(context: &RequestContext) -> u64 {
    context
        .api
        .cluster
        .epoch()
        .and_then(|header| header.to_str().ok()?.parse::<Epoch>().ok())
        .unwrap_or_default()
        .number()
}
