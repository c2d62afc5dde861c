//! GET of one object.

use std::sync::Arc;

use objects::Status;

use super::revision;
use crate::context::RequestContext;
use crate::http::reply::Response;
use registry::Target;

/// Answers with the object; the stored bytes are copied where possible.
///
/// # Errors
/// 404 when there is none; and as [`revision::state`].
pub async fn get(context: &RequestContext, target: &Target) -> Result<Response, Status> {
    let key = target.key();
    let state = revision::state(context, revision::of_get(&context.query)?, &key.resource).await?;
    let stored = state.get(&key).ok_or_else(|| target.not_found())?;
    let shown = context.api.registry.conversions.read_one(&target.kind, Arc::clone(stored), context.deadline).await?;
    context.reply(&target.kind, 200, &shown)
}
