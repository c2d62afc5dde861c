//! Defaults, validation and deletion of CustomResourceDefinitions, by the rules of the crate `crd`. Other kinds pass.

use crd::definition;
use jiff::Timestamp;
use objects::validation::{self, Findings};
use objects::{Cause, Kind, Resource, Status};
use serde_json::Value;
use state::State;

use super::crd_cel::CEL;

/// The resource of the definitions.
pub fn resource() -> Resource {
    Resource::new("apiextensions.k8s.io", "customresourcedefinitions")
}

fn is_definition(kind: &Kind) -> bool {
    kind.kind == "CustomResourceDefinition" && kind.group == "apiextensions.k8s.io"
}

/// Fills in defaults.
pub fn default(kind: &Kind, value: &mut Value) {
    if is_definition(kind) {
        definition::default(value);
    }
}

/// Sets the initial status of a new definition.
pub fn prepare_create(kind: &Kind, value: &mut Value) {
    if is_definition(kind) {
        definition::prepare_create(value);
    }
}

/// Keeps the fields of the old definition that an update may not change.
pub fn prepare_update(kind: &Kind, old: &Value, new: &mut Value, subresource: Option<&str>) {
    if is_definition(kind) && subresource.is_none() {
        definition::prepare_update(old, new);
    }
}

/// Marks a definition as terminating: it is deleted after its objects.
pub fn prepare_delete(kind: &Kind, value: &mut Value, now: Timestamp) {
    if is_definition(kind) && !value["metadata"]["deletionTimestamp"].is_string() {
        definition::begin_removal(value, now);
    }
}

/// Validates a new object of any kind.
///
/// # Errors
/// 500 when the validation panicked.
pub async fn validate_create(kind: &Kind, value: &Value) -> Result<Findings, Status> {
    if !is_definition(kind) {
        return Ok(validation::check_create(kind, value));
    }
    let value = value.clone();
    blocking(move || definition::create(&value, Some(CEL))).await
}

/// Validates an update of an object of any kind.
///
/// # Errors
/// As [`validate_create`].
pub async fn validate_update(
    kind: &Kind,
    old: &Value,
    new: &Value,
    subresource: Option<&str>,
) -> Result<Findings, Status> {
    if !is_definition(kind) {
        return Ok(match subresource {
            Some("ephemeralcontainers") => validation::ephemeral_containers(old, new).into(),
            Some("resize") => validation::resize(old, new).into(),
            _ => validation::check_update(kind, old, new),
        });
    }
    if subresource == Some("status") {
        return Ok(definition::update_status(old, new).into());
    }
    let (old, new) = (old.clone(), new.clone());
    blocking(move || definition::update(&old, &new, Some(CEL))).await
}

/// The warnings about JSON paths of a definition that find no value.
///
/// # Errors
/// 422 for such a path in a printed column, while the cluster's level allows masters that cannot read it.
pub fn check_paths(kind: &Kind, value: &Value, state: &State) -> Result<Vec<String>, Status> {
    if !is_definition(kind) {
        return Ok(Vec::new());
    }
    let mut causes = definition::unsupported_columns(value);
    if !causes.is_empty() && state.level() < state::level::UNSUPPORTED_COLUMNS {
        for cause in &mut causes {
            cause.message.push_str("; correct the path, or run `barque upgrade finish` to have it accepted");
        }
        return Err(Status::invalid(&kind.group, &kind.kind, value["metadata"]["name"].as_str().unwrap_or(""), causes));
    }
    causes.extend(definition::unsupported_scale_paths(value));
    Ok(causes.iter().map(|cause| format!("{}: {}, so the path finds no value", cause.field, cause.message)).collect())
}

/// Validates an update by the control plane, which changes the status and the metadata of definitions only.
pub fn validate_edit(kind: &Kind, old: &Value, new: &Value) -> Vec<Cause> {
    if is_definition(kind) {
        return definition::update_status(old, new);
    }
    // `immutable` binds clients: the control plane renews the tokens and certificates that it keeps in Secrets and ConfigMaps.
    if old["immutable"] == true {
        let mut open = old.clone();
        open["immutable"] = Value::Null;
        return validation::update(kind, &open, new);
    }
    validation::update(kind, old, new)
}

/// Validates on a thread for blocking work: large schemas with many rules take long.
async fn blocking(validate: impl FnOnce() -> Vec<Cause> + Send + 'static) -> Result<Findings, Status> {
    base::spawn_blocking(validate).await.map(Findings::from).map_err(Status::internal)
}
