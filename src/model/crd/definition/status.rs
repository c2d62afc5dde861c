//! The status of a definition: its accepted names, and the conditions Established and Terminating.
//!
//! Follows upstream's `pkg/controller/{status,establish,nonstructuralschema,finalizer}`. Upstream establishes a
//! definition some time after it has accepted the names, because its servers learn of it one by one. Here every master
//! serves what its replicated state holds, so both happen at once.

use std::collections::BTreeSet;

use jiff::Timestamp;
use objects::{Kind, conditions};
use serde_json::{Map, Value, json};

use crate::Schema;
use crate::field_path::FieldPath;
use crate::json::{list, texts};
use crate::schema::structural;

/// The finalizer that keeps a definition until its objects are gone.
pub const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

/// The names in a group that a definition cannot have, because others have them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TakenNames {
    /// Plurals, singulars and short names.
    resources: BTreeSet<String>,
    /// Kinds and kinds of lists.
    kinds: BTreeSet<String>,
}

impl TakenNames {
    /// The accepted names of the other definitions in the group of `definition`, and those of its built-in kinds.
    pub fn of_others<'a>(
        definition: &Value,
        others: impl IntoIterator<Item = &'a Value>,
        built_in: impl IntoIterator<Item = &'a Kind>,
    ) -> Self {
        let (group, name) = (&definition["spec"]["group"], &definition["metadata"]["name"]);
        let mut taken_names = Self::default();
        for other in others {
            if other["spec"]["group"] != *group || other["metadata"]["name"] == *name {
                continue;
            }
            let names = &other["status"]["acceptedNames"];
            for key in ["plural", "singular"] {
                taken_names.resources.extend(names[key].as_str().map(str::to_owned));
            }
            taken_names.resources.extend(texts(&names["shortNames"]));
            for key in ["kind", "listKind"] {
                taken_names.kinds.extend(names[key].as_str().map(str::to_owned));
            }
        }
        for kind in built_in {
            if *group == *kind.group {
                taken_names.resources.extend([kind.plural.clone(), kind.singular.clone()]);
                taken_names.resources.extend(kind.short_names.iter().cloned());
                taken_names.kinds.extend([kind.kind.clone(), format!("{}List", kind.kind)]);
            }
        }
        taken_names.resources.remove("");
        taken_names.kinds.remove("");
        taken_names
    }
}

/// The new status of a definition: accepted names, and the conditions NamesAccepted, Established and
/// NonStructuralSchema. `None` when the status does not change.
///
/// An established definition stays established and keeps its accepted names, even if it asks for new ones that are
/// taken.
pub fn new_status(definition: &Value, taken_names: &TakenNames, now: Timestamp) -> Option<Value> {
    let mut status = known_status(definition);
    let (accepted, refusal) = accept(&definition["spec"]["names"], &definition["status"]["acceptedNames"], taken_names);
    status["acceptedNames"] = accepted;
    let names = match &refusal {
        None => ("True", "NoConflicts", "no conflicts found".to_owned()),
        Some((reason, message)) => ("False", *reason, message.clone()),
    };
    set(&mut status, "NamesAccepted", names, now);
    if !is_established(definition) {
        let established = match refusal {
            None => ("True", "InitialNamesAccepted", "the initial names have been accepted"),
            Some(_) => ("False", "NotAccepted", "not all names are accepted"),
        };
        set(&mut status, "Established", (established.0, established.1, established.2.to_owned()), now);
    }
    match non_structural(definition) {
        Some(condition) => set(&mut status, "NonStructuralSchema", condition, now),
        None => conditions::remove(&mut status, "NonStructuralSchema"),
    }
    (status != definition["status"]).then_some(status)
}

/// Accepts each name that is free or that the definition already has; reports the last conflict.
fn accept(wanted: &Value, had: &Value, taken_names: &TakenNames) -> (Value, Option<(&'static str, String)>) {
    let mut accepted = had.as_object().cloned().unwrap_or_default();
    let mut refusal = None;
    let taken = |name: &str, had: &Value, used: &BTreeSet<String>| *had != *name && used.contains(name);
    let in_use = |name: &str| format!("{name:?} is already in use");
    for (key, reason, used) in [
        ("plural", "PluralConflict", &taken_names.resources),
        ("singular", "SingularConflict", &taken_names.resources),
        ("shortNames", "ShortNamesConflict", &taken_names.resources),
        ("kind", "KindConflict", &taken_names.kinds),
        ("listKind", "ListKindConflict", &taken_names.kinds),
    ] {
        let names = match &wanted[key] {
            Value::Array(_) => texts(&wanted[key]),
            one => one.as_str().map(str::to_owned).into_iter().collect(),
        };
        let kept: BTreeSet<&str> = list(&had[key]).iter().filter_map(Value::as_str).collect();
        let refused: Vec<String> = names
            .iter()
            .filter(|name| taken(name, &had[key], used) && !kept.contains(name.as_str()))
            .map(|name| in_use(name))
            .collect();
        match refused.as_slice() {
            [] => put(&mut accepted, key, &wanted[key]),
            [one] => refusal = Some((reason, one.clone())),
            many => refusal = Some((reason, format!("[{}]", many.join(", ")))),
        }
    }
    put(&mut accepted, "categories", &wanted["categories"]);
    (Value::Object(accepted), refusal)
}

fn put(map: &mut Map<String, Value>, key: &str, value: &Value) {
    if value.is_null() {
        map.remove(key);
    } else {
        map.insert(key.into(), value.clone());
    }
}

/// Only definitions from before structural schemas were required have this condition.
fn non_structural(definition: &Value) -> Option<(&'static str, &'static str, String)> {
    let mut causes = Vec::new();
    for (at, version) in list(&definition["spec"]["versions"]).iter().enumerate() {
        let raw = &version["schema"]["openAPIV3Schema"];
        if raw.is_null() {
            continue;
        }
        match Schema::parse(raw) {
            Ok(schema) => {
                let path = format!("spec.versions[{at}].schema.openAPIV3Schema");
                causes.extend(structural::check(&schema, &FieldPath::at(&path)));
            }
            Err(error) => {
                let name = version["name"].as_str().unwrap_or_default();
                let message = format!("failed to check validation schema for version {name}: {error}");
                return Some(("Unknown", "StructuralError", message));
            }
        }
    }
    let texts: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
    match texts.as_slice() {
        [] => None,
        [one] => Some(("True", "Violations", one.clone())),
        many => Some(("True", "Violations", format!("[{}]", many.join(", ")))),
    }
}

/// Whether a definition is established: then its objects are served, and its kind and scope are immutable.
pub fn is_established(definition: &Value) -> bool {
    conditions::is_true(&definition["status"], "Established")
}

/// The state of removing a definition's objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Removal {
    /// It has begun.
    InProgress,
    /// It has failed, with the reason.
    Failed(String),
    /// All objects have been removed.
    Done,
    /// The definition was never established, so there are no objects.
    NeverEstablished,
}

/// Begins the deletion of a definition: sets the finalizer that waits for its objects, and the condition Terminating.
/// The caller sets the deletion time, as for every kind.
pub fn begin_removal(definition: &mut Value, now: Timestamp) {
    if let Some(metadata) = definition.get_mut("metadata").and_then(Value::as_object_mut) {
        let finalizers = metadata.entry("finalizers").or_insert(Value::Null);
        if finalizers.is_null() {
            *finalizers = json!([]);
        }
        if let Some(finalizers) = finalizers.as_array_mut()
            && !finalizers.iter().any(|finalizer| finalizer == CLEANUP_FINALIZER)
        {
            finalizers.push(json!(CLEANUP_FINALIZER));
        }
    }
    let message = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon".to_owned();
    terminating(definition, ("True", "InstanceDeletionPending", message), now);
}

/// Records the state of a removal; the last one removes the finalizer.
pub fn record_removal(definition: &mut Value, step: &Removal, now: Timestamp) {
    let (status, reason, message) = match step {
        Removal::InProgress => {
            ("True", "InstanceDeletionInProgress", "CustomResource deletion is in progress".to_owned())
        }
        Removal::Failed(why) => ("True", "InstanceDeletionFailed", format!("could not issue all deletes: {why}")),
        Removal::Done => ("False", "InstanceDeletionCompleted", "removed all instances".to_owned()),
        Removal::NeverEstablished => ("False", "NeverEstablished", "resource was never established".to_owned()),
    };
    terminating(definition, (status, reason, message), now);
    if matches!(step, Removal::Done | Removal::NeverEstablished)
        && let Some(metadata) = definition.get_mut("metadata").and_then(Value::as_object_mut)
        && let Some(finalizers) = metadata.get_mut("finalizers").and_then(Value::as_array_mut)
    {
        finalizers.retain(|finalizer| finalizer != CLEANUP_FINALIZER);
        if finalizers.is_empty() {
            metadata.remove("finalizers");
        }
    }
}

fn terminating(definition: &mut Value, condition: (&str, &str, String), now: Timestamp) {
    let mut status = known_status(definition);
    set(&mut status, "Terminating", condition, now);
    definition["status"] = status;
}

/// The status of a definition; an empty one if it has none.
fn known_status(definition: &Value) -> Value {
    if definition["status"].is_object() { definition["status"].clone() } else { json!({}) }
}

fn set(status: &mut Value, ty: &str, (value, reason, message): (&str, &str, String), now: Timestamp) {
    conditions::set(status, json!({"type": ty, "status": value, "reason": reason, "message": message}), now);
}
