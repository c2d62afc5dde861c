//! Create, update and delete strategies: the changes to metadata, spec and status that every write brings with it.
//!
//! They hold for API clients and controllers alike. Defaults come from `defaulting`, errors from `validation`; the
//! preconditions of the store decide whether a write takes place.

mod client_update;
mod delete;

use std::collections::HashSet;

use serde_json::{Map, Value, json};

pub use client_update::{check_patched_uid, prepare_client_update, set_phase_time};
pub use delete::{
    DeleteOptions, Deletion, Preconditions, Propagation, as_removed, prepare_delete, should_delete_after_update,
};

use crate::kinds::pod::resize;
use crate::values::{copy_or_remove, ensure_map, ensure_object, set_or_remove};
use crate::{Kind, Status};

/// Length of a generated name: upstream cuts the prefix so that the whole stays a DNS label.
const GENERATED_NAME_MAX: usize = 63;

/// Prepares a new object for storage.
///
/// Generates the name (`generateName` cut to fit, plus `suffix`, five lower-case alphanumerics), sets the uid, creation
/// time (`now`, RFC 3339 to the second) and generation 1, drops what only the server writes, and gives
/// the object the status that its kind starts with. Follows `registry/rest/create.go` and the kinds' strategies.
///
/// # Errors
/// 422 when there is neither a name nor a prefix for one.
pub fn prepare_create(kind: &Kind, value: &mut Value, uid: &str, now: &str, suffix: &str) -> Result<(), Status> {
    let metadata = metadata_of(value);
    for key in ["resourceVersion", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink", "generation"] {
        metadata.remove(key);
    }
    // Upstream names only this kind by itself.
    let is_limit_range = kind.group.is_empty() && kind.kind == "LimitRange";
    if is_limit_range && text(metadata, "name").is_empty() && text(metadata, "generateName").is_empty() {
        metadata.insert("name".into(), Value::from(uid));
    }
    if text(metadata, "name").is_empty() {
        let prefix = text(metadata, "generateName").to_owned();
        if prefix.is_empty() {
            let cause = crate::validation::required("metadata.name", "name or generateName is required");
            return Err(Status::invalid(&kind.group, &kind.kind, "", vec![cause]));
        }
        let mut cut = prefix.len().min(GENERATED_NAME_MAX.saturating_sub(suffix.len()));
        while !prefix.is_char_boundary(cut) {
            cut -= 1;
        }
        metadata.insert("name".into(), Value::String(format!("{}{suffix}", &prefix[..cut])));
    }
    metadata.insert("uid".into(), Value::String(uid.into()));
    metadata.insert("creationTimestamp".into(), Value::String(now.into()));
    if kind.counts_generation {
        metadata.insert("generation".into(), Value::from(1));
    }
    match kind.declared.prepare_create {
        _ if kind.custom.is_some() => kind.custom.iter().for_each(|custom| custom.prepare_create(value)),
        Some(prepare) => prepare(value),
        None if kind.has_status => value["status"] = json!({}),
        None => {}
    }
    Ok(())
}

/// Prepares an update of `old` for storage, and returns whether it changes anything that needs a new revision.
///
/// Keeps fields that clients cannot change (uid, creation and deletion times), keeps the status on updates of the
/// object and everything else on updates of the status, and counts the generation. `subresource` is the last part of
/// the URL: `status`, `finalize`, `scale`, `binding`, `ephemeralcontainers`, `resize`, `approval`, …. Follows
/// `registry/rest/update.go` and the kinds' strategies.
///
/// # Errors
/// 400 for another name or namespace, 409 for another uid, 422 for finalizers added while the object is being deleted.
pub fn prepare_update(kind: &Kind, old: &Value, new: &mut Value, subresource: Option<&str>) -> Result<bool, Status> {
    check_same_object(kind, old, new)?;
    match subresource {
        Some("status") => keep_all_but_status(kind, old, new),
        Some("binding" | "eviction") => {}
        Some("finalize") => keep(old, new, "status"),
        Some("ephemeralcontainers") => keep_all_but(old, new, "spec", "ephemeralContainers"),
        Some("approval") => {
            let metadata = new["metadata"].clone();
            keep_all_but(old, new, "status", "conditions");
            set_or_remove(ensure_object(new), "metadata", metadata);
        }
        Some("resize") => {
            let given = keep_all(old, new);
            resize::copy_resources(&given, new);
        }
        _ => {
            if kind.has_status {
                keep(old, new, "status");
            }
            if let Some(prepare) = kind.declared.prepare_update {
                prepare(old, new);
            }
        }
    }
    let old_metadata = &old["metadata"];
    let metadata = metadata_of(new);
    for key in [
        "name",
        "namespace",
        "uid",
        "creationTimestamp",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "generation",
    ] {
        copy_or_remove(metadata, key, &old_metadata[key]);
    }
    metadata.remove("selfLink");
    if old_metadata["deletionTimestamp"].is_string() {
        no_new_finalizers(kind, old_metadata, metadata)?;
    }
    if kind.counts_generation && subresource != Some("binding") && spec_differs(kind, old, new) {
        let generation = old_metadata["generation"].as_i64().unwrap_or(0) + 1;
        metadata_of(new).insert("generation".into(), Value::from(generation));
    }
    Ok(differs(old, new))
}

/// Restores the fields that admission must not change, after its patches have made `changed` of `before`: the object as
/// [`prepare_create`] made it, or [`prepare_update`] against `old`. Name, uid, times and managed fields stay; the
/// generation and fields that only the server sets are computed again.
///
/// # Errors
/// 422 for finalizers added while the object is being deleted.
pub fn restore_after_admission(
    kind: &Kind,
    old: Option<&Value>,
    before: &Value,
    changed: &mut Value,
    subresource: Option<&str>,
) -> Result<(), Status> {
    let metadata = metadata_of(changed);
    for key in ["name", "generateName", "namespace", "uid", "resourceVersion", "managedFields"] {
        set_or_remove(metadata, key, before["metadata"][key].clone());
    }
    let said = |key: &str| before["metadata"][key].as_str().unwrap_or("");
    match old {
        None => prepare_create(kind, changed, said("uid"), said("creationTimestamp"), "")?,
        Some(old) => {
            prepare_update(kind, old, changed, subresource)?;
            client_update::count_metadata(kind, old, changed, subresource);
        }
    }
    // These fields are set outside of the strategies: the status of a definition, and the requestor of a certificate.
    match kind.kind.as_str() {
        "CustomResourceDefinition" if subresource.is_none() => keep(before, changed, "status"),
        "CertificateSigningRequest" => {
            let spec = ensure_map(changed, "spec");
            for key in ["username", "uid", "groups", "extra"] {
                set_or_remove(spec, key, before["spec"][key].clone());
            }
        }
        _ => {}
    }
    Ok(())
}

/// Whether two values differ in more than the resource version and the times of managed fields. Only such a write gets
/// a revision.
pub fn differs(old: &Value, new: &Value) -> bool {
    let same_entry = |(old, new): (&Value, &Value)| equal_by(old, new, &["time"], |_, old, new| old == new);
    let same_metadata = |key: &str, old: &Value, new: &Value| match (key, old, new) {
        ("managedFields", Value::Array(old), Value::Array(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(same_entry)
        }
        _ => old == new,
    };
    !equal_by(old, new, &["metadata"], |_, old, new| old == new)
        || !equal_by(&old["metadata"], &new["metadata"], &["resourceVersion"], same_metadata)
}

/// Whether two objects have the same keys, apart from `ignored`, with values for which `same` holds. Other values are
/// compared as they are.
fn equal_by(old: &Value, new: &Value, ignored: &[&str], same: impl Fn(&str, &Value, &Value) -> bool) -> bool {
    let (Value::Object(old), Value::Object(new)) = (old, new) else { return old == new };
    let counts = |(key, _): &(&String, &Value)| !ignored.contains(&key.as_str());
    // Maps are sorted by key.
    let mut news = new.iter().filter(counts);
    let mut olds = old.iter().filter(counts);
    olds.all(|(key, old)| news.next().is_some_and(|(other, new)| key == other && same(key, old, new)))
        && news.next().is_none()
}

/// Checks that a body has the name and namespace of its path, if it has any. That of a cluster-scoped object is ignored.
///
/// # Errors
/// 400.
pub fn check_name(kind: &Kind, namespace: &str, name: &str, body: &Value) -> Result<(), Status> {
    let other =
        |key: &str, wanted: &str| body["metadata"][key].as_str().filter(|given| !given.is_empty() && *given != wanted);
    if let Some(given) = other("name", name) {
        return Err(Status::bad_request(format!(
            "the name of the object ({given}) does not match the name on the URL ({name})"
        )));
    }
    if let Some(given) = other("namespace", namespace).filter(|_| kind.namespaced) {
        return Err(Status::bad_request(format!(
            "the namespace of the object ({given}) does not match the namespace on the request ({namespace})"
        )));
    }
    Ok(())
}

/// Checks that an update is about the object that its path names.
///
/// # Errors
/// 400 for another name or namespace, 409 for another uid.
pub fn check_same_object(kind: &Kind, old: &Value, new: &Value) -> Result<(), Status> {
    let given = |key: &str| new["metadata"][key].as_str().unwrap_or("");
    let stored = |key: &str| old["metadata"][key].as_str().unwrap_or("");
    check_name(kind, stored("namespace"), stored("name"), new)?;
    if !given("uid").is_empty() && given("uid") != stored("uid") {
        let why = format!(
            "Precondition failed: UID in precondition: {}, UID in object meta: {}",
            given("uid"),
            stored("uid")
        );
        return Err(Status::conflict(&kind.group, &kind.plural, stored("name"), why));
    }
    Ok(())
}

/// An update of the status changes the status, and the metadata that upstream's strategies allow.
fn keep_all_but_status(kind: &Kind, old: &Value, new: &mut Value) {
    let is_written = |key: &str| key == "status" || key == "metadata";
    let map = ensure_object(new);
    map.retain(|key, value| if is_written(key) { !value.is_null() } else { old.get(key).is_some() });
    for (key, value) in old.as_object().into_iter().flatten() {
        if !is_written(key) && map.get(key) != Some(value) {
            map.insert(key.clone(), value.clone());
        }
    }
    let metadata = metadata_of(new);
    for key in kind.declared.reset_on_status_update {
        copy_or_remove(metadata, key, &old["metadata"][*key]);
    }
    if let Some(prepare) = kind.declared.prepare_status_update {
        prepare(old, new);
    }
}

/// Some subresources change only one field, `inner` of `outer`.
fn keep_all_but(old: &Value, new: &mut Value, outer: &str, inner: &str) {
    let given = keep_all(old, new);
    set_or_remove(ensure_map(new, outer), inner, given[outer][inner].clone());
}

/// Resets `new` to `old`, except for the managed fields and, as upstream, `generateName`. Returns what it was.
fn keep_all(old: &Value, new: &mut Value) -> Value {
    let given = std::mem::replace(new, old.clone());
    let managers = given["metadata"]["managedFields"].clone();
    if !managers.is_null() {
        metadata_of(new).insert("managedFields".into(), managers);
    }
    copy_or_remove(metadata_of(new), "generateName", &given["metadata"]["generateName"]);
    given
}

fn no_new_finalizers(kind: &Kind, old: &Value, new: &Map<String, Value>) -> Result<(), Status> {
    let before: HashSet<&str> = strings(&old["finalizers"]).into_iter().collect();
    let added: Vec<&str> = new
        .get("finalizers")
        .map(strings)
        .unwrap_or_default()
        .into_iter()
        .filter(|name| !before.contains(name))
        .collect();
    if added.is_empty() {
        return Ok(());
    }
    let list: Vec<String> = added.iter().map(|name| format!("{name:?}")).collect();
    let cause = crate::validation::forbidden(
        "metadata.finalizers",
        format!(
            "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
            list.join(", ")
        ),
    );
    Err(Status::invalid(&kind.group, &kind.kind, old["name"].as_str().unwrap_or(""), vec![cause]))
}

fn spec_differs(kind: &Kind, old: &Value, new: &Value) -> bool {
    // Without the subresource `/status`, the status of a custom resource is a field like any other.
    let ignored: &[&str] = if kind.custom.is_some() && !kind.has_status {
        &["metadata", "apiVersion", "kind"]
    } else {
        &["metadata", "apiVersion", "kind", "status"]
    };
    !equal_by(old, new, ignored, |_, old, new| old == new)
}

fn strings(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

fn keep(old: &Value, new: &mut Value, key: &str) {
    copy_or_remove(ensure_object(new), key, &old[key]);
}

fn text<'a>(map: &'a Map<String, Value>, key: &str) -> &'a str {
    map.get(key).and_then(Value::as_str).unwrap_or("")
}

fn metadata_of(value: &mut Value) -> &mut Map<String, Value> {
    ensure_map(value, "metadata")
}

#[cfg(test)]
mod pipeline_tests;
#[cfg(test)]
mod tests;
