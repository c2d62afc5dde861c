//! `/scale`: the number of replicas, as a Scale for all kinds that have them.

use std::sync::Arc;

use objects::{Kind, Status, kind, patch};
use serde_json::{Value, json};
use state::Stored;

use crate::access::attributes::Verb;
use crate::context::RequestContext;
use crate::describe::object;
use crate::describe::table::{self, Include};
use crate::errors;
use crate::http::body;
use crate::http::negotiate::Form;
use crate::http::reply::{self, Response};
use crate::verbs::patch::{Patch, decoded};
use crate::verbs::{revision, update, write_options};
use registry::Target;
use registry::scale::{self, MESSAGE};
use registry::{Attempts, Replacement, WriteOptions, Written, admission};

/// Answers a request to `/scale`.
///
/// # Errors
/// 404 when there is no such object, 400 and 422 for invalid scales, 409 when the object is newer than the
/// scale's resource version, and when others own the number that is applied.
pub async fn answer(context: &RequestContext, target: &Target, verb: Verb, bytes: &[u8]) -> Result<Response, Status> {
    if verb == Verb::Get {
        let key = target.key();
        let state = revision::state(context, revision::of_get(&context.query)?, &key.resource).await?;
        let stored = Arc::clone(state.get(&key).ok_or_else(|| target.not_found())?);
        let stored = context.api.registry.conversions.read_one(&target.kind, stored, context.deadline).await?;
        return shown(context, &target.kind, &stored);
    }
    let options = write_options::parse(context, if verb == Verb::Patch { "PatchOptions" } else { "UpdateOptions" })?;
    let (change, odd) = if verb == Verb::Patch {
        let (patch, odd) = Patch::read(context, &target.kind, bytes)?;
        patch.check_manager(&options)?;
        (Change::Patch(patch), odd)
    } else {
        let (scale, warnings) = body::object(kind::scale(), &context.headers, bytes)?;
        context.warn(options.check(kind::scale(), &warnings)?);
        target.check_name(&scale)?;
        (Change::Put(scale), Vec::new())
    };
    let mut attempts = Attempts::new(context, target);
    while attempts.begin().await {
        let (old, mut old_value) = registry::read(context, target).await?;
        let path = patch::replicas_path(&target.kind);
        let mut before = scale::of(&target.kind, &old, &old_value)?;
        if change.applies() {
            omit_zero(&mut before);
            patch::owners_to_scale(&old_value, &path, &mut before);
        }
        let mut changed = change.applied(&before, &options)?;
        if let Change::Patch(patch) = &change {
            let warnings;
            (changed, warnings) = decoded(kind::scale(), &options, patch, changed, &odd, bytes)?;
            context.warn(warnings);
            target.check_name(&changed)?;
        }
        let mut after = changed.clone();
        admission::update_subresource(context, target, MESSAGE, &before, &mut after, options.dry_run).await?;
        let replicas = check(target, &old, &after)?;
        if registry::revision_in(&after)?.is_some_and(|given| given != old.revision.0) {
            return Err(errors::modified(&old.key));
        }
        registry::forget_revision(&mut old_value);
        let mut new = old_value.clone();
        scale::set(&target.kind, &mut new, replicas)?;
        if change.applies() {
            patch::owners_from_scale(&changed, &target.kind, &path, &mut new);
        } else {
            patch::track_scale(&target.kind, &old_value, &mut new, &options.manager);
        }
        let replacement = Replacement { old: &old, old_value: &old_value, new, subresource: None, track: false };
        match registry::replace(context, target, &options, replacement).await? {
            Written::Done(stored) => return shown(context, &target.kind, &stored),
            Written::Conflict if matches!(change, Change::Put(_)) && registry::revision_in(&after)?.is_some() => {
                return Err(errors::modified(&old.key));
            }
            Written::Conflict => {}
        }
    }
    Err(registry::contended(target))
}

enum Change {
    Put(Value),
    Patch(Patch),
}

impl Change {
    /// Whether it is a server-side apply, which also decides about the ownership of the number.
    fn applies(&self) -> bool {
        matches!(self, Self::Patch(Patch::Apply(..)))
    }

    fn applied(&self, before: &Value, options: &WriteOptions) -> Result<Value, Status> {
        let after = match self {
            Self::Put(scale) => scale.clone(),
            Self::Patch(Patch::Json(bytes)) => patch::json(before, bytes)?,
            // A Scale has no lists, so both merges are the same.
            Self::Patch(Patch::Merge(value) | Patch::Strategic(value)) => patch::merge(before, value)?,
            Self::Patch(Patch::Apply(value, force)) => {
                let (manager, now) = (&options.manager, registry::now());
                patch::apply(kind::scale(), Some(before), value, manager, *force, &now, Some("scale"))?
            }
        };
        Ok(after)
    }
}

fn check(target: &Target, old: &Stored, scale: &Value) -> Result<i64, Status> {
    let (kind, name) = (&target.kind, &old.key.name);
    let uid = scale["metadata"]["uid"].as_str().unwrap_or("");
    if !uid.is_empty() && *uid != *old.meta().uid {
        let why = format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {}", old.meta().uid);
        return Err(Status::conflict(&kind.group, &kind.plural, name, why));
    }
    // As upstream, a version becomes that of the custom resource, where `0` is invalid, and is checked first.
    if kind.custom.is_some() && scale["metadata"]["resourceVersion"].as_str().is_some_and(|given| !given.is_empty()) {
        update::check_version(target, old, registry::revision_in(scale)?)?;
    }
    let replicas = scale["spec"]["replicas"].as_i64().unwrap_or(0);
    if replicas < 0 {
        let why = objects::validation::invalid("spec.replicas", &json!(replicas), "must be greater than or equal to 0");
        return Err(Status::invalid("autoscaling", "Scale", name, vec![why]));
    }
    Ok(replicas)
}

/// Leaves out zero replicas, as upstream does.
fn omit_zero(scale: &mut Value) {
    if scale["spec"]["replicas"] == 0 {
        scale["spec"] = json!({});
    }
}

/// The scale of an object, in the form that the client accepts.
fn shown(context: &RequestContext, kind: &Kind, stored: &Stored) -> Result<Response, Status> {
    let mut scale = scale::of(kind, stored, &object::shown(kind, stored)?)?;
    omit_zero(&mut scale);
    let value = match context.form {
        Form::Object => scale,
        Form::Metadata(version) => object::partial(version, &scale),
        Form::Table(version) => {
            let rows = vec![table::row(kind::scale(), &scale, Include::parse(&context.query)?, version)];
            let metadata = json!({"resourceVersion": stored.revision.to_string()});
            table::table(kind::scale(), version, metadata, rows, true)
        }
    };
    Ok(reply::value(200, &value))
}
