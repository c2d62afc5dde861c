//! Requests about the backup store: authorized and read here, answered by the master.

use backup_model::api::{FILE_BYTES_MAX, FILES, STORE};
use bytes::Bytes;
use http::Method;
use objects::Status;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::access::attributes::Attributes;
use crate::cluster::StoreRequest;
use crate::context::RequestContext;
use crate::http::body;
use crate::http::reply::{self, Response};

/// The largest request that is not a file. It may have CA certificates.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Limits the files that are in memory at once.
static TRANSFERS: Semaphore = Semaphore::const_new(8);

/// Answers the paths of [`backup_model::api`].
///
/// # Errors
/// 403 unless the caller is a node, whose run the master checks, or may post to [`STORE`]; and the master's errors.
pub async fn answer(context: &RequestContext, body: body::Incoming) -> Result<Response, Status> {
    let (path, method) = (context.uri.path(), &context.method);
    let node = context.caller.node().filter(|_| path != STORE);
    if node.is_none() {
        let verb = if path == STORE && method == Method::GET { "get" } else { "post" };
        context.authorize(&Attributes::path(verb, STORE)).await?;
    }
    let is_transfer = path == FILES && method != Method::POST;
    // Before a large body is read.
    if let Some(node) = node.filter(|_| method == Method::PUT) {
        let state =
            context.api.store.fresh(context.deadline).await.map_err(|it| Status::unavailable(it.to_string()))?;
        if registry::backups::runs_of(&state, node).is_empty() {
            return Err(Status::new(409, "Conflict", "the run has ended or was revoked"));
        }
    }
    let _permit = if is_transfer { TRANSFERS.acquire().await.ok() } else { None };
    let body =
        if is_transfer { read_file(context, body).await? } else { context.read_body(body, REQUEST_BYTES_MAX).await? };
    let query = base::Query::parse(context.uri.query().unwrap_or_default());
    let content = context.api.cluster.backup_store(StoreRequest { node, method, path, query, body }).await?;
    Ok(reply::of(200, if is_transfer { "application/octet-stream" } else { "application/json" }, content))
}

/// Reads the body of a transfer. It is not decoded, and it waits for memory until the request's deadline: a backup is in
/// no hurry.
async fn read_file(context: &RequestContext, body: body::Incoming) -> Result<Bytes, Status> {
    let length = body::declared_length(&body, FILE_BYTES_MAX).unwrap_or(FILE_BYTES_MAX);
    let patience = context.deadline.saturating_duration_since(Instant::now());
    // The received chunks are copied into one buffer.
    let reserved = context.memory.reserve(2 * length, patience).await;
    let mut reservation = reserved.ok_or_else(|| context.api.refuse_for_memory())?;
    let bytes = body::read(body, FILE_BYTES_MAX).await?;
    reservation.resize(bytes.len());
    reservation.set_awaits_client(false);
    context.confirm_credential().await?;
    Ok(reservation.attach(bytes))
}
