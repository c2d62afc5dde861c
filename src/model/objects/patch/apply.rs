//! Server-side apply.
//!
//! The semantics are upstream's (`structured-merge-diff/merge`, `apimachinery/pkg/util/managedfields`). A configuration
//! that does not fit its kind gets a 400, where upstream answers 500.

use serde_json::Value;

use super::check_depth;
use super::schema::{Schema, empty_object};
use super::structured_merge::{check, compare, field_set, listed, merge, remove, with_parents};
use crate::canonical::canonicalize;
use crate::fields_v1::{FieldSet, Step, show};
use crate::managed_fields::{self, Entry, ManagedFields, Manager, retain_ownable, untracked};
use crate::validation::{self, ANNOTATIONS_MAX};
use crate::values::text;
use crate::{Kind, Status};

/// The annotation in which client-side apply keeps its last configuration.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The manager for which the server keeps [`LAST_APPLIED`] up to date and accepts ownership by client-side apply, as
/// upstream does.
const KUBECTL: &str = "kubectl";

/// Owner of the fields that an object without managed fields has before its first apply.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// Applies the configuration `applied` to `live` (`None` creates) for `manager`; returns the object in canonical form
/// with its new `managedFields`, not yet defaulted. `force` takes fields that others own. `now` is RFC 3339.
///
/// The live object's resource version is kept unless the configuration names one, which is then a precondition for the
/// caller to check.
///
/// # Errors
/// 422 without a usable manager name; 400 when the configuration is of another version or kind, carries
/// `managedFields`, or does not fit the kind (a quantity that does not parse among others); 409 with a cause per field
/// when others own it and `force` is not set.
pub fn apply(
    kind: &Kind,
    live: Option<&Value>,
    applied: &Value,
    manager: &str,
    force: bool,
    now: &str,
    subresource: Option<&str>,
) -> Result<Value, Status> {
    check_manager(manager)?;
    check_configuration(kind, applied)?;
    let Some(schema) = Schema::of_kind(kind) else {
        return Err(Status::internal(format!("{} is not in the field table", kind.message)));
    };
    let errors = check(schema, applied);
    if !errors.is_empty() {
        return Err(misfit(kind, applied, &errors));
    }

    let mut old = live.map_or_else(|| empty_object(schema, applied), Value::clone);
    let mut managed = ManagedFields::take(&mut old);
    managed.reconcile(kind);
    if live.is_some() && managed.entries.is_empty() {
        managed.record(kind, None, &old, Manager { subresource, ..Manager::updating(BEFORE_FIRST_APPLY) }, now);
    }
    let mut mine =
        Entry::new(kind, Manager { subresource, ..Manager::applying(manager) }, now, field_set(schema, applied));
    let last = managed.entries.iter().position(|entry| entry.identity() == mine.identity());
    let last = last.map(|at| managed.entries.remove(at)).unwrap_or_default();
    let mut merged = merge(schema, &old, applied);
    if !last.fields.is_empty() {
        // The name keeps the metadata, also for a configuration without any.
        let mut owned = FieldSet::of(&["f:metadata".into(), "f:name".into()]);
        managed.entries.iter().chain([&mine]).for_each(|entry| owned.extend(entry.fields.clone()));
        // Pruning can take empty lists and structs along that the configuration has. Upstream loses them.
        merged = merge(schema, &prune(kind, schema, &merged, &last.fields, owned), applied);
    }

    // As upstream, values are compared as they were written: `1000m` changes `1`.
    let mut diff = compare(schema, &old, &merged);
    for set in [&mut diff.changed, &mut diff.removed, &mut mine.fields] {
        retain_ownable(kind, subresource, set);
    }
    if !force {
        let mut conflicts = conflicts(&managed, &diff.changed);
        if manager == KUBECTL && !conflicts.is_empty() {
            let allowed = owned_by_client_side_apply(kind, schema, &old);
            conflicts.retain(|(_, path)| !allowed.has(path));
        }
        if !conflicts.is_empty() {
            return Err(conflict(&conflicts));
        }
    }
    managed.release(&diff);

    let is_noop = merged == old;
    canonicalize(kind, &mut merged)?;
    // A new time could reorder the entries, and so turn a repeated apply into a write.
    if is_noop || (mine.fields == last.fields && is_unchanged(kind, schema, subresource, &old, &merged)) {
        mine.time = last.time;
    }
    if manager == KUBECTL {
        renew_last_applied(&mut merged, applied);
    }
    managed.entries.push(mine);
    managed.put(&mut merged);
    Ok(merged)
}

fn check_manager(manager: &str) -> Result<(), Status> {
    let cause = match manager {
        "" => Some(validation::required("fieldManager", "is required for apply patch")),
        name => managed_fields::validate_manager("fieldManager", name),
    };
    cause.map_or(Ok(()), |cause| Err(Status::invalid("meta.k8s.io", "PatchOptions", "", vec![cause])))
}

fn check_configuration(kind: &Kind, applied: &Value) -> Result<(), Status> {
    let Value::Object(_) = applied else {
        return Err(Status::bad_request("error decoding YAML: an applied configuration is an object"));
    };
    check_depth(applied)?;
    let text = |key: &str| applied.get(key).and_then(Value::as_str).unwrap_or_default();
    if text("apiVersion") != kind.api_version() {
        return Err(Status::bad_request(format!(
            "Incorrect version specified in apply patch. Specified patch version: {}, expected: {}",
            text("apiVersion"),
            kind.api_version()
        )));
    }
    if text("kind") != kind.kind {
        return Err(Status::bad_request(format!(
            "Incorrect kind specified in apply patch. Specified patch kind: {}, expected: {}",
            text("kind"),
            kind.kind
        )));
    }
    if applied.get("metadata").and_then(|metadata| metadata.get("managedFields")).is_some_and(|given| !given.is_null())
    {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    Ok(())
}

fn misfit(kind: &Kind, configuration: &Value, errors: &[String]) -> Status {
    let metadata = configuration.get("metadata");
    let text = |key: &str| metadata.and_then(|metadata| metadata.get(key)).and_then(Value::as_str).unwrap_or_default();
    Status::bad_request(format!(
        "failed to create typed patch object ({}/{}; {}, Kind={}): {}",
        text("namespace"),
        text("name"),
        kind.api_version(),
        kind.kind,
        listed(errors)
    ))
}

/// A manager as messages name it, and a path that it owns.
type Conflict = (String, Vec<Step>);

/// The changed fields that have an owner, sorted by manager.
fn conflicts(managed: &ManagedFields, changed: &FieldSet) -> Vec<Conflict> {
    let mut entries: Vec<&Entry> = managed.entries.iter().collect();
    entries.sort_by_key(|&entry| (&entry.manager, !entry.applied, entry.subresource.is_empty(), &entry.subresource));
    let mut conflicts = Vec::new();
    for entry in entries {
        conflicts.extend(entry.fields.intersection(changed).paths().into_iter().map(|path| (entry.shown(), path)));
    }
    conflicts
}

/// Fields of the last client-side configuration that the live object still has with the same value.
fn owned_by_client_side_apply(kind: &Kind, schema: Schema<'_>, live: &Value) -> FieldSet {
    let last = crate::json::parse(text(&live["metadata"]["annotations"][LAST_APPLIED]).as_bytes()).unwrap_or_default();
    if last["apiVersion"] != kind.api_version() || !check(schema, &last).is_empty() {
        return FieldSet::default();
    }
    let diff = compare(schema, &last, live);
    field_set(schema, &last).difference(&diff.changed.union(diff.removed))
}

/// Whether two objects are equal in all fields that the write can own.
fn is_unchanged(kind: &Kind, schema: Schema<'_>, subresource: Option<&str>, old: &Value, new: &Value) -> bool {
    let diff = compare(schema, old, new);
    let mut touched = diff.changed.union(diff.removed);
    retain_ownable(kind, subresource, &mut touched);
    touched.is_empty()
}

/// Removes what the manager applied `last` time and is no longer `owned`, by it or by another manager.
fn prune(kind: &Kind, schema: Schema<'_>, merged: &Value, last: &FieldSet, owned: FieldSet) -> Value {
    let fields = field_set(schema, merged);
    let untracked = untracked::written_by_controllers(kind, &fields.difference(&owned).difference(last));
    let [all, last, owned] = [&fields, last, &owned.union(untracked)].map(|set| with_parents(schema, set.root()));
    let left_without =
        |gone: &FieldSet| with_parents(schema, field_set(schema, &remove(schema, merged, gone.root())).root());
    // Keep what others own …
    let unowned = all.difference(&left_without(&last).union(owned));
    // … and what never had an owner.
    let dropped = all.difference(&left_without(&unowned)).intersection(&last);
    remove(schema, merged, dropped.root())
}

/// 409, in upstream's words.
fn conflict(conflicts: &[Conflict]) -> Status {
    let message = match conflicts {
        [(manager, path)] => format!("Apply failed with 1 conflict: conflict with {manager}: {}", show(path)),
        many => {
            let mut lines = Vec::new();
            let mut current = None;
            for (manager, path) in many {
                if current != Some(manager) {
                    lines.push(format!("conflicts with {manager}:"));
                    current = Some(manager);
                }
                lines.push(format!("- {}", show(path)));
            }
            format!("Apply failed with {} conflicts: {}", many.len(), lines.join("\n"))
        }
    };
    let mut status = Status::new(409, "Conflict", message);
    for (manager, path) in conflicts {
        status = status.because("FieldManagerConflict", format!("conflict with {manager}"), &show(path));
    }
    status
}

/// Updates the annotation of client-side apply, so that the user can return to it, or removes it if it no longer fits.
fn renew_last_applied(merged: &mut Value, applied: &Value) {
    let Some(Value::Object(annotations)) = merged.pointer_mut("/metadata/annotations") else { return };
    if annotations.get(LAST_APPLIED).is_none_or(|last| text(last).is_empty()) {
        return;
    }
    let mut configuration = applied.clone();
    if let Some(annotations) = configuration
        .get_mut("metadata")
        .and_then(|metadata| metadata.get_mut("annotations"))
        .and_then(Value::as_object_mut)
    {
        annotations.remove(LAST_APPLIED);
    }
    // As Go encodes it, so that client-side apply sees no change.
    let encoded = format!("{configuration}\n").replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
    annotations.insert(LAST_APPLIED.into(), encoded.into());
    if annotations.iter().map(|(key, value)| key.len() + text(value).len()).sum::<usize>() > ANNOTATIONS_MAX {
        annotations.remove(LAST_APPLIED);
    }
}

#[cfg(test)]
#[path = "apply_tests.rs"]
mod tests;
