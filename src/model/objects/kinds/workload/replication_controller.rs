//! ReplicationControllers.
//!
//! Follows `pkg/apis/core/v1/defaults.go`, `pkg/apis/core/validation/validation.go` and
//! `pkg/registry/core/replicationcontroller/strategy.go`.

use serde_json::{Map, Value, json};

use super::{TEMPLATE_COLUMNS, counters, fill_template, lasting_template, mismatch, tolerated_status, warn};
use crate::columns::{self, AGE, Column, NAME};
use crate::kinds::declaration::Declaration;
use crate::kinds::declaration::DefaultValue::Number;
use crate::validation::{Faults, is_empty};
use crate::values::{ensure_struct, object};

pub(in crate::kinds) static REPLICATION_CONTROLLER: Declaration = Declaration {
    short_names: &["rc"],
    categories: &["all"],
    status: true,
    scale: true,
    generation: true,
    selectable_fields: &["status.replicas"],
    defaults: &[("spec.replicas", Number(1))],
    set_defaults: Some(set_defaults),
    validate: Some(validate),
    validate_update: Some(|faults, old, new| {
        validate(faults, new);
        tolerated_status(faults, old, new);
    }),
    warn: Some(warn),
    prepare_create: Some(|value| value["status"] = json!({"replicas": 0})),
    orphans_dependents: true,
    columns: &[
        NAME,
        Column::integer("Desired", "How many pods there should be.").number("spec.replicas"),
        Column::integer("Current", "How many pods there are.").number("status.replicas"),
        Column::integer("Ready", "How many pods are ready.").number("status.readyReplicas"),
        AGE,
        TEMPLATE_COLUMNS[0],
        TEMPLATE_COLUMNS[1],
        TEMPLATE_COLUMNS[2].made(|object, _| json!(columns::labels(&object["spec"]["selector"]))),
    ],
    ..Declaration::plain("", "v1", "ReplicationController", "replicationcontrollers")
};

/// The selector and the labels default to those of the template.
fn set_defaults(map: &mut Map<String, Value>) {
    let Some(spec) = object(map.get_mut("spec")) else { return };
    fill_template(spec, "template");
    let labels = spec.get("template").map(|template| template["metadata"]["labels"].clone()).unwrap_or_default();
    if is_empty(&labels) {
        return;
    }
    if is_empty(spec.get("selector").unwrap_or(&Value::Null)) {
        spec.insert("selector".into(), labels.clone());
    }
    if let Some(metadata) = ensure_struct(map, "metadata")
        && is_empty(metadata.get("labels").unwrap_or(&Value::Null))
    {
        metadata.insert("labels".into(), labels);
    }
}

fn validate(faults: &mut Faults, value: &Value) {
    let spec = &value["spec"];
    faults.not_negative("spec.minReadySeconds", &spec["minReadySeconds"]);
    faults.not_negative("spec.replicas", &spec["replicas"]);
    let (selector, template) = (&spec["selector"], &spec["template"]);
    if is_empty(selector) {
        faults.required("spec.selector", "");
    }
    faults.labels("spec.selector", selector);
    if template.is_null() {
        faults.required("spec.template", "");
        return;
    }
    let labels = &template["metadata"]["labels"];
    if selector.as_object().into_iter().flatten().any(|(key, wanted)| labels.get(key) != Some(wanted)) {
        mismatch(faults, template);
    }
    lasting_template(faults, template, "ReplicationController");
    let fields = ["replicas", "fullyLabeledReplicas", "readyReplicas", "availableReplicas", "observedGeneration"];
    counters(faults, &value["status"], &fields);
}
