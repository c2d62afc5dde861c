//! ReplicaSets.
//!
//! Follows `pkg/apis/apps/v1/defaults.go`, `pkg/apis/apps/validation/validation.go` and
//! `pkg/registry/apps/replicaset/strategy.go`.

use serde_json::{Map, Value, json};

use super::{TEMPLATE_COLUMNS, counters, fill_template, replica_counts, replicas_and_template, tolerated_status, warn};
use crate::columns::{AGE, Column, NAME};
use crate::kinds::declaration::Declaration;
use crate::kinds::declaration::DefaultValue::Number;
use crate::kinds::label_selector;
use crate::validation::Faults;
use crate::values::object;

pub(in crate::kinds) static REPLICA_SET: Declaration = Declaration {
    short_names: &["rs"],
    categories: &["all"],
    status: true,
    scale: true,
    generation: true,
    selectable_fields: &["status.replicas"],
    defaults: &[("spec.replicas", Number(1))],
    set_defaults: Some(set_defaults),
    validate: Some(validate),
    validate_without_spec: Some(|faults, old, new| {
        validate_status(faults, new);
        tolerated_status(faults, old, new);
    }),
    warn: Some(warn),
    immutable: &["spec.selector"],
    prepare_create: Some(|value| value["status"] = json!({"replicas": 0})),
    columns: &[
        NAME,
        Column::integer("Desired", "How many pods there should be.").number("spec.replicas"),
        Column::integer("Current", "How many pods there are.").number("status.replicas"),
        Column::integer("Ready", "How many pods are ready.").number("status.readyReplicas"),
        AGE,
        TEMPLATE_COLUMNS[0],
        TEMPLATE_COLUMNS[1],
        TEMPLATE_COLUMNS[2].made(|object, _| json!(label_selector::text_or_none(object))),
    ],
    ..Declaration::plain("apps", "v1", "ReplicaSet", "replicasets")
};

fn set_defaults(map: &mut Map<String, Value>) {
    if let Some(spec) = object(map.get_mut("spec")) {
        fill_template(spec, "template");
    }
}

fn validate(faults: &mut Faults, value: &Value) {
    let spec = &value["spec"];
    replicas_and_template(faults, spec, "ReplicaSet");
    faults.not_negative("spec.minReadySeconds", &spec["minReadySeconds"]);
    validate_status(faults, value);
}

fn validate_status(faults: &mut Faults, value: &Value) {
    let status = &value["status"];
    counters(
        faults,
        status,
        &["replicas", "fullyLabeledReplicas", "readyReplicas", "availableReplicas", "observedGeneration"],
    );
    replica_counts(faults, status);
}
