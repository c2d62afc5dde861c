//! Managed fields: which manager owns which field, on creation, update and patch.
//!
//! The semantics are upstream's (`apimachinery/pkg/util/managedfields`). A write takes ownership of the fields that it
//! changes from all other managers, and removed fields have no owner. An object whose managed fields were reset is not
//! tracked again until something is applied to it. Entries of all served versions are read with one schema. Server-side
//! apply itself is in `patch`.

mod in_place;

use std::collections::HashMap;

use serde_json::{Map, Value};

use crate::fields_v1::{FieldSet, encoded};
use crate::patch::{Diff, Schema, compare, empty_object, overlay};
use crate::{Cause, Kind, Status};

/// Longest manager name, in bytes; upstream's limit.
pub const MANAGER_BYTES_MAX: usize = 128;

/// Most entries with the operation Update. Beyond it, the oldest are merged into one, as upstream does.
pub const UPDATE_ENTRIES_MAX: usize = 10;

/// Manager of the merged entries.
const ANCIENT_CHANGES: &str = "ancient-changes";

/// One entry: the fields that one manager set by one operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) manager: String,
    /// Operation Apply, else Update.
    pub(crate) applied: bool,
    pub(crate) api_version: String,
    /// RFC 3339, to the second.
    pub(crate) time: Option<String>,
    /// Empty for the main resource.
    pub(crate) subresource: String,
    pub(crate) fields: FieldSet,
}

impl Entry {
    /// Whether both are of the same manager: one that applies has one entry for all versions, one that updates has one
    /// for each.
    pub(crate) fn is_same_manager(&self, other: &Entry) -> bool {
        self.identity() == other.identity()
    }

    fn identity(&self) -> Identity<'_> {
        identity(&self.manager, self.applied, &self.subresource, &self.api_version)
    }

    /// As conflicts name the manager: `"kubectl-client-side-apply" using apps/v1`.
    pub(crate) fn shown(&self) -> String {
        let mut text = format!("{:?}", self.manager);
        if !self.subresource.is_empty() {
            text.push_str(&format!(" with subresource {:?}", self.subresource));
        }
        if !self.applied {
            text.push_str(&format!(" using {}", self.api_version));
        }
        text
    }
}

/// What distinguishes entries: manager, operation, subresource and, for updates, the API version.
type Identity<'a> = (&'a str, bool, &'a str, &'a str);

fn identity<'a>(manager: &'a str, applied: bool, subresource: &'a str, api_version: &'a str) -> Identity<'a> {
    (manager, applied, subresource, if applied { "" } else { api_version })
}

/// Records in `new.metadata.managedFields` what `manager` did: `old` is the object as it was (`None` for a creation),
/// `new` the object as it will be, in canonical form. `now` is RFC 3339. A `subresource` is named without a slash.
///
/// Entries in the request replace those of `old` (a client may hand over fields, as kubectl does when it migrates to
/// server-side apply). An empty list, or one empty entry, resets the managed fields. Requests to a subresource cannot
/// do either. Without a change nothing is recorded, and no time is updated.
///
/// # Errors
/// 422 when the request carries entries that cannot be read.
pub fn update(
    kind: &Kind,
    old: Option<&Value>,
    new: &mut Value,
    manager: &str,
    now: &str,
    subresource: Option<&str>,
) -> Result<(), Status> {
    let given = take(new);
    let stored = old.map_or(&Value::Null, |old| &old["metadata"]["managedFields"]);
    let is_unchanged = given.as_ref() == Some(stored);
    let keeps_stored = is_unchanged || given.is_none() || subresource.is_some();
    let stored = stored.as_array().filter(|list| keeps_stored && !now.is_empty() && in_place::is_possible(list));
    let (Some(stored), Some(schema)) = (stored, Schema::of_kind(kind)) else {
        return update_decoded(kind, old, new, given, manager, now, subresource);
    };
    let mut list = match given {
        Some(Value::Array(list)) if is_unchanged => list,
        _ => stored.clone(),
    };
    let diff = changes(schema, old, new);
    in_place::release(&mut list, &diff);
    if let Some(mine) = entry_of(kind, diff, manager, now, subresource) {
        in_place::take_over(&mut list, mine);
    }
    in_place::put(new, list);
    Ok(())
}

/// As [`update`], for any entries. `given` are those that were taken out of `new`.
fn update_decoded(
    kind: &Kind,
    old: Option<&Value>,
    new: &mut Value,
    given: Option<Value>,
    manager: &str,
    now: &str,
    subresource: Option<&str>,
) -> Result<(), Status> {
    let stored = old.map(|old| &old["metadata"]["managedFields"]).unwrap_or(&Value::Null);
    let given = if subresource.is_some() { None } else { given };
    let mut entries = match given.as_ref() {
        Some(given) if is_reset(given) => Vec::new(),
        Some(given) => {
            let entries = decode(given).map_err(|(path, error)| refused(kind, new, &path, &error))?;
            if entries.is_empty() { decode_stored(stored) } else { entries }
        }
        None => decode_stored(stored),
    };
    if entries.is_empty() && old.is_some() {
        return Ok(());
    }
    let Some(schema) = Schema::of_kind(kind) else { return Ok(()) };
    let diff = changes(schema, old, new);
    release(&mut entries, &diff);
    if let Some(mine) = entry_of(kind, diff, manager, now, subresource) {
        take_over(&mut entries, mine);
    }
    fold_oldest(&mut entries);
    put(new, entries);
    Ok(())
}

/// The entry with the fields that a write takes ownership of; `None` when there are none.
fn entry_of(kind: &Kind, diff: Diff, manager: &str, now: &str, subresource: Option<&str>) -> Option<Entry> {
    let mut changed = diff.added;
    changed.extend(&diff.modified);
    let fields = strip(without_ignored(kind, subresource, changed));
    (!fields.is_empty()).then(|| Entry {
        manager: manager.to_owned(),
        applied: false,
        api_version: kind.api_version(),
        time: Some(now.to_owned()),
        subresource: subresource.unwrap_or_default().to_owned(),
        fields,
    })
}

/// What a write changes. As upstream, the structs that Go always has count as present before; `new` has no entries.
fn changes(schema: Schema<'_>, old: Option<&Value>, new: &Value) -> Diff {
    let empty = empty_object(schema, new);
    match old {
        None => compare(schema, &empty, new),
        // An object in canonical form has all of these structs, and need not be copied.
        Some(old) if has_all(old, &empty) => {
            let mut diff = compare(schema, old, new);
            diff.removed.remove(&["f:metadata", "f:managedFields"]);
            diff
        }
        Some(old) => compare(schema, &overlay(schema, &empty, &without_entries(old)), new),
    }
}

/// Whether a value has all structs and lists of an empty object.
fn has_all(value: &Value, empty: &Value) -> bool {
    match empty {
        Value::Object(map) => value.is_object() && map.iter().all(|(key, below)| has_all(&value[key], below)),
        _ => !value.is_null(),
    }
}

/// The manager that a request without `fieldManager` has: its User-Agent up to the first slash, printable characters
/// only, at most [`MANAGER_BYTES_MAX`] bytes.
pub fn manager_from_user_agent(agent: &str) -> String {
    let mut name = String::new();
    for letter in agent.split('/').next().unwrap_or_default().chars() {
        if letter.is_control() {
            continue;
        }
        if name.len() + letter.len_utf8() > MANAGER_BYTES_MAX {
            break;
        }
        name.push(letter);
    }
    name
}

/// Takes the entries out of an object; null and absent are the same.
pub(crate) fn take(object: &mut Value) -> Option<Value> {
    object.get_mut("metadata")?.as_object_mut()?.remove("managedFields").filter(|entries| !entries.is_null())
}

/// A copy without entries.
pub(crate) fn without_entries(object: &Value) -> Value {
    let mut bare = object.clone();
    take(&mut bare);
    bare
}

/// Writes the entries in upstream's order: by operation, time, manager, version, subresource; none leaves nothing.
pub(crate) fn put(object: &mut Value, mut entries: Vec<Entry>) {
    entries.retain(|entry| !entry.fields.is_empty());
    let Some(map) = object.as_object_mut() else { return };
    if entries.is_empty() {
        return;
    }
    fn order(entry: &Entry) -> (bool, &str, &str, &str, &str) {
        (!entry.applied, entry.time.as_deref().unwrap_or(""), &entry.manager, &entry.api_version, &entry.subresource)
    }
    entries.sort_by(|a, b| order(a).cmp(&order(b)));
    let list = entries.into_iter().map(encode).collect();
    let metadata = map.entry("metadata").or_insert_with(|| Value::Object(Map::new()));
    if let Some(metadata) = metadata.as_object_mut() {
        metadata.insert("managedFields".into(), Value::Array(list));
    }
}

fn encode(entry: Entry) -> Value {
    let mut map = Map::new();
    let operation = if entry.applied { "Apply" } else { "Update" };
    for (key, text) in [
        ("manager", entry.manager.as_str()),
        ("operation", operation),
        ("apiVersion", entry.api_version.as_str()),
        ("time", entry.time.as_deref().unwrap_or_default()),
        ("fieldsType", "FieldsV1"),
        ("subresource", entry.subresource.as_str()),
    ] {
        if !text.is_empty() {
            map.insert(key.into(), Value::String(text.into()));
        }
    }
    let mut fields = Map::new();
    encoded::extend(&mut fields, entry.fields);
    map.insert("fieldsV1".into(), Value::Object(fields));
    Value::Object(map)
}

/// Reads entries.
///
/// # Errors
/// The path of the field that is wrong, and upstream's reason.
pub(crate) fn decode(list: &Value) -> Result<Vec<Entry>, (String, String)> {
    const PATH: &str = "metadata.managedFields";
    let items = match list {
        Value::Null => return Ok(Vec::new()),
        Value::Array(items) => items,
        _ => return Err((PATH.into(), "must be a list".into())),
    };
    let mut entries: Vec<Entry> = Vec::with_capacity(items.len());
    let mut positions = HashMap::new();
    for (at, item) in items.iter().enumerate() {
        let text = |key: &str| item.get(key).and_then(Value::as_str).unwrap_or_default();
        let fault = |key: &str, reason: String| (format!("{PATH}[{at}]{key}"), reason);
        let applied = match text("operation") {
            "Apply" => true,
            "Update" => false,
            _ => return Err(fault(".operation", "must be `Apply` or `Update`".into())),
        };
        if text("apiVersion").is_empty() {
            return Err(fault(".apiVersion", "apiVersion must not be empty".into()));
        }
        if text("fieldsType") != "FieldsV1" {
            return Err(fault(".fieldsType", "must be `FieldsV1`".into()));
        }
        if text("manager").len() > MANAGER_BYTES_MAX {
            return Err(fault(".manager", format!("may not be more than {MANAGER_BYTES_MAX} bytes")));
        }
        let fields = match item.get("fieldsV1") {
            None | Some(Value::Null) => FieldSet::default(),
            Some(value) => {
                FieldSet::decode(value).map_err(|error| fault(".fieldsV1", format!("error decoding set: {error}")))?
            }
        };
        let entry = Entry {
            manager: text("manager").to_owned(),
            applied,
            api_version: text("apiVersion").to_owned(),
            time: Some(text("time")).filter(|time| !time.is_empty()).map(str::to_owned),
            subresource: text("subresource").to_owned(),
            fields,
        };
        let identity = identity(text("manager"), applied, text("subresource"), text("apiVersion"));
        let position = *positions.entry(identity).or_insert(entries.len());
        match entries.get_mut(position) {
            Some(other) => other.fields.extend(&entry.fields),
            None => entries.push(entry),
        }
    }
    Ok(entries)
}

/// Entries of a stored object: what cannot be read counts as none, so that no object gets stuck.
pub(crate) fn decode_stored(list: &Value) -> Vec<Entry> {
    decode(list).unwrap_or_default()
}

fn is_reset(list: &Value) -> bool {
    match list.as_array().map(Vec::as_slice) {
        Some([]) => true,
        Some([only]) => only.as_object().is_some_and(|entry| entry.values().all(Value::is_null)),
        _ => false,
    }
}

fn refused(kind: &Kind, object: &Value, path: &str, reason: &str) -> Status {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    Status::invalid(
        &kind.group,
        &kind.kind,
        name,
        vec![Cause {
            reason: "FieldValueInvalid".into(),
            message: format!("Invalid value: {reason}"),
            field: path.into(),
        }],
    )
}

/// Removes changed and deleted fields from all entries.
pub(crate) fn release(entries: &mut Vec<Entry>, diff: &Diff) {
    for entry in entries.iter_mut() {
        for lost in [&diff.added, &diff.modified, &diff.removed] {
            entry.fields.subtract(lost);
        }
    }
    entries.retain(|entry| !entry.fields.is_empty());
}

/// Adds fields to the entry of a manager, or the entry itself.
fn take_over(entries: &mut Vec<Entry>, mine: Entry) {
    match entries.iter_mut().find(|entry| entry.is_same_manager(&mine)) {
        Some(entry) => {
            entry.fields.extend(&mine.fields);
            entry.time = mine.time;
        }
        None => entries.push(mine),
    }
}

/// Removes the fields that are never owned; upstream's list.
pub(crate) fn strip(mut set: FieldSet) -> FieldSet {
    const METADATA: &[&str] = &[
        "f:name",
        "f:namespace",
        "f:creationTimestamp",
        "f:selfLink",
        "f:uid",
        "f:clusterName",
        "f:generation",
        "f:managedFields",
        "f:resourceVersion",
    ];
    for step in ["f:apiVersion", "f:kind", "f:metadata"] {
        set.remove(&[step]);
    }
    for step in METADATA {
        set.remove(&["f:metadata", step]);
    }
    set
}

/// The part of an object that a write to the object or a subresource cannot change, and so cannot own.
pub(crate) fn ignored(kind: &Kind, subresource: Option<&str>) -> Option<&'static str> {
    match subresource {
        None if kind.has_status => Some("status"),
        Some("status") => Some("spec"),
        _ => None,
    }
}

/// Removes the fields that such a write cannot own.
pub(crate) fn without_ignored(kind: &Kind, subresource: Option<&str>, set: FieldSet) -> FieldSet {
    match ignored(kind, subresource) {
        Some(key) => set.without(&format!("f:{key}")),
        None => set,
    }
}

/// Merges the oldest entries of operation Update of one version while there are more than [`UPDATE_ENTRIES_MAX`].
fn fold_oldest(entries: &mut Vec<Entry>) {
    let mut excess = entries.iter().filter(|entry| !entry.applied).count().saturating_sub(UPDATE_ENTRIES_MAX);
    if excess == 0 {
        return;
    }
    let (applied, mut updates): (Vec<Entry>, Vec<Entry>) = entries.drain(..).partition(|entry| entry.applied);
    *entries = applied;
    // The result of an earlier merge is the oldest of its version.
    updates.sort_by_cached_key(|entry| {
        (entry.manager != ANCIENT_CHANGES, entry.time.clone(), entry.manager.clone(), entry.subresource.clone())
    });
    let mut oldest: HashMap<String, usize> = HashMap::new();
    for entry in updates {
        let position = *oldest.entry(entry.api_version.clone()).or_insert(entries.len());
        match entries.get_mut(position).filter(|_| excess > 0) {
            Some(merged) => {
                merged.fields.extend(&entry.fields);
                merged.manager = ANCIENT_CHANGES.into();
                merged.subresource.clear();
                merged.time = merged.time.take().max(entry.time);
                excess -= 1;
            }
            None => entries.push(entry),
        }
    }
}

#[cfg(test)]
#[path = "managed_fields_tests.rs"]
mod tests;
