//! CREATE.

use objects::Status;
use serde_json::Value;

use super::write_options;
use crate::context::RequestContext;
use crate::describe::object;
use crate::http::body;
use crate::http::negotiate::Form;
use crate::http::reply::{self, Response};
use registry::{Target, WriteOptions};

/// Answers a POST to a collection.
///
/// # Errors
/// 400 for bodies that do not fit the path, 429 for too many pods and workloads; and as [`registry::create`].
pub async fn create(context: &RequestContext, target: &Target, bytes: &[u8]) -> Result<Response, Status> {
    context.api.limit_creation(target)?;
    let options = write_options::parse(context, "CreateOptions")?;
    let (value, warnings) = body::object(&target.kind, &context.headers, bytes)?;
    let warnings = options.check(&target.kind, &warnings)?;
    // Upstream checks this in its storage, which a dry run does not reach.
    if registry::revision_in(&value)?.is_some() && !options.dry_run {
        return Err(Status::bad_request("resourceVersion should not be set on objects to be created"));
    }
    Ok(reply::warn(create_and_reply(context, target, &options, value, true).await?, &warnings))
}

/// Creates the object of a POST, a PUT or an apply. A dry run assigns no resource version and returns that of the
/// request, as upstream's `registry/generic/registry/dryrun.go` does.
///
/// # Errors
/// As [`registry::create`].
pub async fn create_and_reply(
    context: &RequestContext,
    target: &Target,
    options: &WriteOptions,
    value: Value,
    track: bool,
) -> Result<Response, Status> {
    let given = value["metadata"]["resourceVersion"].as_str();
    let echoed = given.filter(|version| options.dry_run && !version.is_empty()).map(Value::from);
    let stored = registry::create(context, target, options, value, track).await?;
    if let (Some(version), Form::Object | Form::Metadata(_)) = (echoed, context.form) {
        let mut shown = object::shown(&target.kind, &stored)?;
        shown["metadata"]["resourceVersion"] = version;
        return Ok(context.reply_unstored(201, &shown));
    }
    context.reply(&target.kind, 201, &stored)
}
