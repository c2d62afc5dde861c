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
    Ok(reply::warn(store_and_reply(context, target, &options, value, true).await?, &warnings))
}

/// Creates the missing object of a PUT or an apply, which may name a resource version.
///
/// # Errors
/// As [`registry::create`].
pub async fn create_and_reply(
    context: &RequestContext,
    target: &Target,
    options: &WriteOptions,
    mut value: Value,
    track: bool,
) -> Result<Response, Status> {
    if !options.dry_run {
        registry::forget_revision(&mut value);
    }
    store_and_reply(context, target, options, value, track).await
}

/// A dry run assigns no resource version and returns that of the request, as upstream's
/// `registry/generic/registry/dryrun.go` does.
async fn store_and_reply(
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
