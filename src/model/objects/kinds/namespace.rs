//! Namespaces.
//!
//! Follows `pkg/apis/core/v1/defaults.go`, `pkg/apis/core/validation/validation.go` and
//! `pkg/registry/core/namespace/strategy.go`.

use serde_json::{Map, Value, json};

use super::declaration::{Declaration, Removal, Subresource};
use super::tolerated;
use crate::columns::{AGE, Column, NAME};
use crate::validation::{Faults, list, names};
use crate::values::{ensure_map, ensure_struct, object, set_default, set_or_remove};

pub(super) static NAMESPACE: Declaration = Declaration {
    short_names: &["ns"],
    status: true,
    subresources: &[Subresource { name: "finalize", group: "", version: "v1", kind: "Namespace", verbs: &["update"] }],
    selectable_fields: &["status.phase"],
    validate_name: names::dns_label,
    set_defaults: Some(set_defaults),
    validate: Some(validate),
    prepare_create: Some(prepare_create),
    prepare_update: Some(prepare_update),
    removal: Removal::AfterFinalize,
    deletes_collection: false,
    tolerated: Some(tolerated::cluster::namespace),
    columns: &[NAME, Column::text("Status", "The status of the namespace").showing("status.phase"), AGE],
    ..Declaration::cluster("", "v1", "Namespace", "namespaces")
};

fn set_defaults(map: &mut Map<String, Value>) {
    if let Some(status) = ensure_struct(map, "status") {
        set_default(status, "phase", "Active");
    }
    label(map);
}

/// Sets the label with the name of the namespace, once it has one.
fn label(map: &mut Map<String, Value>) {
    let Some(metadata) = object(map.get_mut("metadata")) else { return };
    let Some(name) = metadata.get("name").and_then(Value::as_str).filter(|name| !name.is_empty()).map(str::to_owned)
    else {
        return;
    };
    if let Some(labels) = ensure_struct(metadata, "labels") {
        labels.insert("kubernetes.io/metadata.name".into(), json!(name));
    }
}

fn prepare_create(value: &mut Value) {
    value["status"] = json!({"phase": "Active"});
    let mut finalizers = value["spec"]["finalizers"].as_array().cloned().unwrap_or_default();
    if !finalizers.iter().any(|finalizer| finalizer == "kubernetes") {
        finalizers.push(json!("kubernetes"));
    }
    ensure_map(value, "spec").insert("finalizers".into(), Value::Array(finalizers));
    if let Some(map) = value.as_object_mut() {
        label(map);
    }
}

/// Only `/finalize` changes the finalizers of the spec.
fn prepare_update(old: &Value, new: &mut Value) {
    let finalizers = old["spec"]["finalizers"].clone();
    set_or_remove(ensure_map(new, "spec"), "finalizers", finalizers);
}

fn validate(faults: &mut Faults, value: &Value) {
    for (path, finalizer) in list("spec.finalizers", &value["spec"]["finalizers"]) {
        let name = finalizer.as_str().unwrap_or("");
        faults.named(&path, name, names::label_key(name));
        faults.named(&path, name, names::qualified_finalizer(name));
    }
    if value["metadata"]["deletionTimestamp"].is_null() && value["status"]["phase"] == "Terminating" {
        let detail = "may only be 'Active' if `deletionTimestamp` is empty";
        faults.invalid("status.phase", &value["status"]["phase"], detail);
    }
}
