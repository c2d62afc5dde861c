//! Steps that several writes share: timestamps, resource versions, the result of the validation.

use std::collections::HashSet;
use std::sync::Arc;

use objects::{Cause, Kind, Object, Status, time};
use serde_json::Value;
use state::{State, level};

use crate::Writer;

/// The warnings about the annotations of moves, rollbacks and rebalancing on an object of a built-in kind.
pub fn annotation_warnings(state: &State, kind: &str, object: &Value) -> Vec<String> {
    rollout_model::warnings(kind, object, state.level() >= level::MOVES)
}

/// The current time as objects carry it.
pub fn now() -> String {
    time::format(base::clock::now())
}

/// Parses a resource version.
///
/// # Errors
/// 400 when it is no number.
pub fn parse_revision(text: &str) -> Result<u64, Status> {
    text.parse().map_err(|_| Status::bad_request(format!("invalid resource version {text:?}: must be an integer")))
}

/// The resource version in a body; `None` when there is none, or `0`.
///
/// # Errors
/// 400 when it is no number.
pub fn revision_in(value: &Value) -> Result<Option<u64>, Status> {
    match value["metadata"]["resourceVersion"].as_str() {
        None | Some("" | "0") => Ok(None),
        Some(text) => parse_revision(text).map(Some),
    }
}

/// Removes the resource version, which is not stored in the object.
pub fn forget_revision(value: &mut Value) {
    if let Some(metadata) = value["metadata"].as_object_mut() {
        metadata.remove("resourceVersion");
    }
}

/// Drops the managed fields of an object that is too large, as upstream does. Server-side apply depends on them, and fails
/// instead.
pub fn shrink_to_limit(writer: &dyn Writer, object: Arc<Object>) -> Arc<Object> {
    if object.size() <= store::OBJECT_BYTES_MAX || writer.is_apply() {
        return object;
    }
    object.without_managed_fields().map_or(object, Arc::new)
}

/// Removes owner references that equal an earlier one, and returns the warning about them.
pub fn remove_duplicate_owners(value: &mut Value) -> Vec<String> {
    let owners = value.get_mut("metadata").and_then(|metadata| metadata.get_mut("ownerReferences")?.as_array_mut());
    let Some(owners) = owners.filter(|owners| owners.len() > 1) else { return Vec::new() };
    let (count, mut seen) = (owners.len(), HashSet::new());
    owners.retain(|owner| seen.insert(owner.to_string()));
    if owners.len() == count {
        return Vec::new();
    }
    vec![".metadata.ownerReferences contains duplicate entries, which were removed".to_owned()]
}

/// Refuses an object that is not valid.
///
/// # Errors
/// 422 with the causes, if there are any.
pub fn refuse_invalid(kind: &Kind, name: &str, causes: Vec<Cause>) -> Result<(), Status> {
    if causes.is_empty() { Ok(()) } else { Err(Status::invalid(&kind.group, &kind.kind, name, causes)) }
}
