//! UPDATE: PUT of a whole object, of its status, or of a namespace's finalizers.

use std::sync::Arc;

use objects::{Cause, Status, lifecycle};
use serde_json::{Value, json};
use state::Stored;

use super::write_options;
use crate::context::RequestContext;
use crate::errors;
use crate::http::body;
use crate::http::reply::{self, Response};
use registry::Target;
use registry::{ATTEMPTS_MAX, Replacement, WriteOptions, Written};

/// Answers a PUT.
///
/// # Errors
/// 400 for bodies that do not fit the path, 404 when there is no such object (a few kinds create it), 409 when it is
/// newer than the body's resource version, 422 for what may not be stored and where a version is missing that the kind
/// wants.
pub async fn update(context: &RequestContext, target: &Target, bytes: &[u8]) -> Result<Response, Status> {
    let options = write_options::parse(context, "UpdateOptions")?;
    let (mut value, warnings) = body::object(&target.kind, &context.headers, bytes)?;
    let warnings = options.check(&target.kind, &warnings)?;
    let given = registry::revision_in(&value)?;
    let subresource = target.subresource.as_deref();
    for _ in 0..ATTEMPTS_MAX {
        let (old, mut old_value) = match registry::read(context, target).await {
            Err(status) if status.code == 404 && subresource.is_none() && target.kind.creates_on_update() => {
                match create(context, target, &options, value.clone()).await {
                    // Another request created it meanwhile, so it can be updated.
                    Err(status) if status.reason == "AlreadyExists" => continue,
                    created => {
                        let created = created?;
                        return Ok(reply::warn(context.reply(&target.kind, 201, &created)?, &warnings));
                    }
                }
            }
            outcome => outcome?,
        };
        if given.is_none() && target.kind.requires_resource_version() {
            return Err(version_required(target, &old.key.name));
        }
        if given.is_some_and(|given| given != old.revision.0) {
            return Err(errors::modified(&old.key));
        }
        registry::forget_revision(&mut old_value);
        // With a resource version there is no further attempt.
        let new = if given.is_some() { value.take() } else { value.clone() };
        let replacement = Replacement { old: &old, old_value: &old_value, new, subresource, track: true };
        match registry::replace(context, target, &options, replacement).await? {
            Written::Done(stored) => {
                return Ok(reply::warn(context.reply(&target.kind, 200, &stored)?, &warnings));
            }
            Written::Conflict if given.is_some() => return Err(errors::modified(&old.key)),
            Written::Conflict => {}
        }
    }
    Err(registry::contended(target))
}

/// Creates the object that was to be replaced.
async fn create(
    context: &RequestContext,
    target: &Target,
    options: &WriteOptions,
    mut value: Value,
) -> Result<Arc<Stored>, Status> {
    let (kind, name) = (&target.kind, target.name.as_deref().unwrap_or_default());
    // A body with a uid is a conflict: the holder of a lease must learn that it was deleted, and not get a new one.
    let missing = json!({"metadata": {"name": name, "namespace": target.namespace}});
    lifecycle::check_same_object(kind, &missing, &value)?;
    context.authorize_creation(target).await?;
    registry::forget_revision(&mut value);
    value["metadata"]["name"] = name.into();
    registry::create(context, target, options, value, true).await
}

/// 422 in upstream's words, which name the resource instead of the kind, and spell the missing version as Go does.
fn version_required(target: &Target, name: &str) -> Status {
    let message = "Invalid value: 0x0: must be specified for an update".to_owned();
    let cause = Cause { reason: "FieldValueInvalid".into(), message, field: "metadata.resourceVersion".into() };
    Status::invalid(&target.kind.group, &target.kind.plural, name, vec![cause])
}
