//! CREATE.

use objects::Status;

use super::write_options;
use crate::context::RequestContext;
use crate::http::body;
use crate::http::reply::{self, Response};
use registry::Target;

/// Answers a POST to a collection.
///
/// # Errors
/// 400 for bodies that do not fit the path, 429 for too many pods and workloads; and as [`registry::create`].
pub async fn create(context: &RequestContext, target: &Target, bytes: &[u8]) -> Result<Response, Status> {
    context.api.limit_creation(target)?;
    let options = write_options::parse(context, "CreateOptions")?;
    let (value, warnings) = body::object(&target.kind, &context.headers, bytes)?;
    let warnings = options.check(&target.kind, &warnings)?;
    if registry::revision_in(&value)?.is_some() {
        return Err(Status::bad_request("resourceVersion should not be set on objects to be created"));
    }
    let stored = registry::create(context, target, &options, value, true).await?;
    let response = context.reply(&target.kind, 201, &stored)?;
    Ok(reply::warn(response, &warnings))
}
