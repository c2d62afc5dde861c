//! PATCH: JSON patch, merge patch, strategic merge patch, server-side apply.
//!
//! An agent's patch of a pod's status or of its Lease starts from this master's own copy, and requires the object to be
//! unchanged. After a conflict, a refusal or no change it is repeated with a linearizable read.

use std::sync::Arc;

use objects::canonical::{self, Warning};
use objects::{Cause, Kind, Status, lifecycle, patch, yaml};
use serde_json::Value;
use state::Stored;

use super::create::create_and_reply;
use super::{update, write_options};
use crate::context::RequestContext;
use crate::errors::invalid_option;
use crate::http::body;
use crate::http::reply::{self, Response};
use registry::Target;
use registry::{Attempts, FieldValidation, Replacement, WriteOptions, Written};

/// Longest part of a patch that an error quotes.
const QUOTED_MAX: usize = 256;

/// A decoded patch.
#[derive(Debug, Clone, PartialEq)]
pub enum Patch {
    /// RFC 6902, as bytes.
    Json(Vec<u8>),
    /// RFC 7386.
    Merge(Value),
    /// Merge by the kind's keys.
    Strategic(Value),
    /// Server-side apply, with `force`.
    Apply(Value, bool),
}

impl Patch {
    /// Reads a patch by its content type, with warnings about repeated fields.
    ///
    /// # Errors
    /// 415 for unsupported content types, 400 for bodies that do not decode, 422 for `force` outside of apply.
    pub fn read(context: &RequestContext, kind: &Kind, bytes: &[u8]) -> Result<(Self, Vec<Warning>), Status> {
        let force = context.query.flag("force")?;
        let parsed = || {
            canonical::parse(bytes)
                .map_err(|reason| Status::bad_request(format!("failed to decode the patch: {reason}")))
        };
        let media = body::media_type(&context.headers);
        // The schemas of custom resources have no merge keys.
        if media == "application/strategic-merge-patch+json" && kind.custom.is_some() {
            return Err(body::unsupported(
                "application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml",
            ));
        }
        if media != "application/apply-patch+yaml" && force.is_some() {
            let message = "Forbidden: may not be specified for non-apply patch".to_owned();
            return Err(invalid_option("PatchOptions", "force", "FieldValueForbidden", message));
        }
        match media.as_str() {
            "application/json-patch+json" => Ok((Self::Json(bytes.to_vec()), Vec::new())),
            "application/merge-patch+json" => parsed().map(|(value, odd)| (Self::Merge(value), odd)),
            "application/strategic-merge-patch+json" => parsed().map(|(value, odd)| (Self::Strategic(value), odd)),
            "application/apply-patch+yaml" => {
                let force = force.unwrap_or(false);
                yaml::parse(bytes).map(|(value, odd)| (Self::Apply(value, force), odd))
            }
            _ => Err(body::unsupported(
                "application/json-patch+json, application/merge-patch+json, application/strategic-merge-patch+json, \
                 application/apply-patch+yaml",
            )),
        }
    }

    /// Refuses a server-side apply without a field manager.
    ///
    /// # Errors
    /// 422.
    pub fn check_manager(&self, options: &WriteOptions) -> Result<(), Status> {
        if !matches!(self, Self::Apply(..)) || options.manager_named {
            return Ok(());
        }
        let message = "Required value: is required for apply patch".to_owned();
        Err(invalid_option("PatchOptions", "fieldManager", "FieldValueRequired", message))
    }

    /// The patched object.
    fn apply_to(&self, kind: &Kind, old: &Value, manager: &str, subresource: Option<&str>) -> Result<Value, Status> {
        match self {
            Self::Json(bytes) => patch::json(old, bytes),
            Self::Merge(value) => patch::merge(old, value),
            Self::Strategic(value) => patch::strategic(kind, old, value),
            Self::Apply(value, force) => {
                patch::apply(kind, Some(old), value, manager, *force, &registry::now(), subresource)
            }
        }
    }
}

/// Answers a PATCH.
///
/// # Errors
/// 404 when there is no such object (apply creates it), 409 for conflicts, 400, 415 and 422 for invalid patches and
/// results.
pub async fn patch(context: &RequestContext, target: &Target, bytes: &[u8]) -> Result<Response, Status> {
    let options = write_options::parse(context, "PatchOptions")?;
    let (patch, odd) = Patch::read(context, &target.kind, bytes)?;
    patch.check_manager(&options)?;
    let applies = matches!(patch, Patch::Apply(..));
    let kind: &Kind = &target.kind;
    let subresource = target.subresource.as_deref();
    let attempt = Attempt { context, target, options: &options, patch: &patch, odd: &odd, bytes };
    if is_optimistic(context, target, &options)
        && let Ok((old, old_value)) = registry::read_local(context, target).await
    {
        match attempt.run(&old, old_value).await {
            Ok((Written::Done(stored), warnings)) if stored.revision != old.revision => {
                return Ok(reply::warn(context.reply(kind, 200, &stored)?, &warnings));
            }
            // The write may have been applied, or the store cannot take it.
            Err(status) if status.code >= 429 => return Err(status),
            // A conflict, a refusal or the absence of a change may be due to an outdated object.
            _ => {}
        }
    }
    let mut attempts = Attempts::new(context, target);
    while attempts.begin().await {
        let (old, old_value) = match registry::read(context, target).await {
            Err(status) if status.code == 404 && applies && subresource.is_none() => {
                match create_by_apply(context, target, &options, &patch, &odd).await {
                    // Another request created it meanwhile, so it can be patched.
                    Err(status) if status.reason == "AlreadyExists" => continue,
                    outcome => return outcome,
                }
            }
            outcome => outcome?,
        };
        if let (Written::Done(stored), warnings) = attempt.run(&old, old_value).await? {
            return Ok(reply::warn(context.reply(kind, 200, &stored)?, &warnings));
        }
    }
    Err(registry::contended(target))
}

/// Whether a patch is first tried without a read barrier: the frequent ones of agents, which are almost the only writers
/// of these objects. Not where a webhook may be called: it would be called twice for a refused or unchanged object.
fn is_optimistic(context: &RequestContext, target: &Target, options: &WriteOptions) -> bool {
    let written = (target.kind.group.as_str(), target.kind.plural.as_str(), target.subresource.as_deref());
    context.caller.node().is_some()
        && !options.dry_run
        && matches!(written, ("", "pods", Some("status")) | ("coordination.k8s.io", "leases", None))
        && !::admission::webhooks::any_names(&context.api.store.shared(), written.1, written.2.unwrap_or(""))
}

/// What all attempts of one request share.
struct Attempt<'a> {
    context: &'a RequestContext,
    target: &'a Target,
    options: &'a WriteOptions,
    patch: &'a Patch,
    /// Warnings from parsing the patch.
    odd: &'a [Warning],
    bytes: &'a [u8],
}

impl Attempt<'_> {
    /// Patches the object as it was read; also returns the warnings for the client.
    async fn run(&self, old: &Arc<Stored>, mut old_value: Value) -> Result<(Written, Vec<String>), Status> {
        let Self { context, target, options, patch, odd, bytes } = *self;
        let kind: &Kind = &target.kind;
        let subresource = target.subresource.as_deref();
        if !kind.is_stored() {
            kind.from_stored(&mut old_value);
            canonical::canonicalize(kind, &mut old_value)?;
        }
        let changed = patch.apply_to(kind, &old_value, &options.manager, subresource)?;
        let (mut new, warnings) = decoded(kind, options, patch, changed, odd, bytes)?;
        target.check_name(&new)?;
        update::check_version(target, old, registry::revision_in(&new)?)?;
        // For agents the uid is a precondition: they recognize a replaced pod by the 409.
        if context.caller.node().is_none() {
            lifecycle::check_patched_uid(kind, &old_value, &mut new, subresource)?;
        }
        registry::forget_revision(&mut old_value);
        let track = !matches!(patch, Patch::Apply(..));
        let replacement = Replacement { old, old_value: &old_value, new, subresource, track };
        Ok((registry::replace(context, target, options, replacement).await?, warnings))
    }
}

async fn create_by_apply(
    context: &RequestContext,
    target: &Target,
    options: &WriteOptions,
    patch: &Patch,
    odd: &[Warning],
) -> Result<Response, Status> {
    let Patch::Apply(value, force) = patch else { return Err(target.not_found()) };
    // Permission to patch does not include permission to create.
    context.authorize_creation(target).await?;
    let made = objects::patch::apply(&target.kind, None, value, &options.manager, *force, &registry::now(), None)?;
    let (mut made, warnings) = decoded(&target.kind, options, patch, made, odd, &[])?;
    // Controllers name the uid so that they do not recreate a deleted object.
    if let Some(uid) = made["metadata"]["uid"].as_str().filter(|uid| !uid.is_empty()) {
        let why = format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
        return Err(Status::conflict(&target.kind.group, &target.kind.plural, &target.key().name, why));
    }
    target.check_name(&made)?;
    made["metadata"]["name"] = Value::String(target.name.clone().unwrap_or_default());
    Ok(reply::warn(create_and_reply(context, target, options, made, false).await?, &warnings))
}

/// Checks the types of the result, and handles unknown and repeated fields.
///
/// # Errors
/// 422, or 400 for an apply.
pub fn decoded(
    kind: &Kind,
    options: &WriteOptions,
    patch: &Patch,
    value: Value,
    odd: &[Warning],
    bytes: &[u8],
) -> Result<(Value, Vec<String>), Status> {
    let (value, found) = match (canonical::decode_value(kind, value), patch) {
        (Ok(decoded), _) => decoded,
        (Err(status), Patch::Apply(..)) => return Err(status),
        // As upstream: 422 for a patch whose result does not decode.
        (Err(status), _) => return Err(unprocessable(kind, bytes, &status.message)),
    };
    let warnings: Vec<Warning> = odd.iter().cloned().chain(found).collect();
    match (options.validation, patch) {
        (FieldValidation::Strict, Patch::Apply(..)) => {
            if let Some(errors) = canonical::yaml_errors(&warnings) {
                let message = format!("error strict decoding YAML: error converting YAML to JSON: {errors}");
                return Err(Status::bad_request(message));
            }
        }
        (FieldValidation::Strict, _) if !warnings.is_empty() => {
            let list: Vec<String> = warnings.iter().map(Warning::to_string).collect();
            return Err(unprocessable(kind, bytes, &format!("strict decoding error: {}", list.join(", "))));
        }
        _ => {}
    }
    let warnings = options.check(kind, &warnings)?;
    Ok((value, warnings))
}

fn unprocessable(kind: &Kind, bytes: &[u8], why: &str) -> Status {
    // Messages end up in logs, so they do not quote patches of Secrets.
    let quoted = if kind.group.is_empty() && kind.kind == "Secret" {
        "(hidden)".to_owned()
    } else {
        String::from_utf8_lossy(bytes).chars().take(QUOTED_MAX).collect()
    };
    let cause = Cause {
        reason: "FieldValueInvalid".into(),
        message: format!("Invalid value: {quoted:?}: {why}"),
        field: "patch".into(),
    };
    Status::invalid("", "", "", vec![cause])
}
