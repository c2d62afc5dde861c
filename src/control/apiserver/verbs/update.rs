//! UPDATE: PUT of a whole object, of its status, or of a namespace's finalizers.

use objects::{Cause, Status, lifecycle};
use serde_json::{Value, json};
use state::Stored;

use super::create::create_and_reply;
use super::write_options;
use crate::context::RequestContext;
use crate::errors;
use crate::http::body;
use crate::http::reply::{self, Response};
use registry::Target;
use registry::{Attempts, Replacement, WriteOptions, Written};

/// Answers a PUT.
///
/// # Errors
/// 400 for bodies that do not fit the path, 404 when there is no such object (a few kinds create it), 409 when it is
/// newer than the body's resource version, 422 for what may not be stored and where a version is missing that the kind
/// wants.
pub async fn update(context: &RequestContext, target: &Target, bytes: &[u8]) -> Result<Response, Status> {
    let options = write_options::parse(context, "UpdateOptions")?;
    let decode = || body::object(&target.kind, &context.headers, bytes);
    let (value, warnings) = decode()?;
    let warnings = options.check(&target.kind, &warnings)?;
    target.check_name(&value)?;
    let given = registry::revision_in(&value)?;
    let subresource = target.subresource.as_deref();
    // The first attempt consumes the value; a retry decodes it again.
    let mut decoded = Some(value);
    let mut attempts = Attempts::new(context, target);
    while attempts.begin().await {
        let new = decoded.take().map_or_else(|| decode().map(|(value, _)| value), Ok)?;
        let (old, mut old_value) = match registry::read(context, target).await {
            Err(status) if status.code == 404 && subresource.is_none() && target.kind.creates_on_update() => {
                match create(context, target, &options, new).await {
                    // Another request created it meanwhile, so it can be updated.
                    Err(status) if status.reason == "AlreadyExists" => continue,
                    created => return Ok(reply::warn(created?, &warnings)),
                }
            }
            outcome => outcome?,
        };
        lifecycle::check_same_object(&target.kind, &old_value, &new)?;
        check_version(target, &old, given)?;
        registry::forget_revision(&mut old_value);
        let replacement = Replacement { old: &old, old_value: &old_value, new, subresource, track: true };
        match registry::replace(context, target, &options, replacement).await? {
            Written::Done(stored) => {
                return Ok(reply::warn(context.reply(&target.kind, 200, &stored)?, &warnings));
            }
            // The conflict may be about a quota. If it is about the object, its version needs no further read.
            Written::Conflict => {
                if let Some(current) = context.api.store.shared().get(&old.key) {
                    check_version(target, current, given)?;
                }
            }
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
) -> Result<Response, Status> {
    let (kind, name) = (&target.kind, target.name.as_deref().unwrap_or_default());
    // A body with a uid is a conflict: the holder of a lease must learn that it was deleted, and not get a new one.
    let missing = json!({"metadata": {"name": name, "namespace": target.namespace}});
    lifecycle::check_same_object(kind, &missing, &value)?;
    context.authorize_creation(target).await?;
    value["metadata"]["name"] = name.into();
    create_and_reply(context, target, options, value, true).await
}

/// Checks the resource version of an update or of a patched object.
///
/// # Errors
/// 409 for another version than the stored one, 422 for none if the kind requires one.
pub fn check_version(target: &Target, old: &Stored, given: Option<u64>) -> Result<(), Status> {
    match given {
        None if target.kind.requires_resource_version() => Err(version_required(target, &old.key.name)),
        Some(given) if given != old.revision.0 => Err(errors::modified(&old.key)),
        _ => Ok(()),
    }
}

/// 422 in upstream's words, which name the resource instead of the kind, and spell the missing version as Go does.
fn version_required(target: &Target, name: &str) -> Status {
    let message = "Invalid value: 0x0: must be specified for an update".to_owned();
    let cause = Cause { reason: "FieldValueInvalid".into(), message, field: "metadata.resourceVersion".into() };
    Status::invalid(&target.kind.group, &target.kind.plural, name, vec![cause])
}
