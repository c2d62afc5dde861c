//! Workloads: the kinds with a pod template, and the validation, defaults and printed columns that they share.
//!
//! Follows `pkg/apis/apps/validation/validation.go` and `pkg/apis/core/validation/validation.go`.

pub(super) mod controller_revision;
pub(super) mod cron_job;
pub(super) mod daemon_set;
pub(super) mod deployment;
pub(super) mod job;
mod job_tolerated;
pub(super) mod pod_template;
pub(super) mod replica_set;
pub(super) mod replication_controller;
pub(super) mod stateful_set;

use serde_json::{Map, Value, json};

use super::pod;
use crate::columns::{CONTAINERS, Column, IMAGES};
use crate::kinds::label_selector;
use crate::selector::Labels;
use crate::validation::{Faults, is_empty};
use crate::values::{self, object};

/// Columns for containers, images and selector of a workload.
pub(super) const TEMPLATE_COLUMNS: [Column; 3] = [
    CONTAINERS.made(|object, _| json!(containers(&object["spec"]["template"], "name"))),
    IMAGES.made(|object, _| json!(containers(&object["spec"]["template"], "image"))),
    Column::wide("Selector", "Labels by which the pods are found.")
        .made(|object, _| json!(label_selector::text(&object["spec"]["selector"]))),
];

/// Sets the defaults of the pod template in a field.
pub(super) fn fill_template(spec: &mut Map<String, Value>, key: &str) {
    if let Some(spec) = object(spec.get_mut(key)).and_then(|template| object(template.get_mut("spec"))) {
        pod::defaults::spec(spec);
    }
}

pub(super) fn counters(faults: &mut Faults, status: &Value, fields: &[&str]) {
    for field in fields {
        faults.not_negative(&format!("status.{field}"), &status[*field]);
    }
}

/// Validates that a status counts no more pods in any state than there are.
fn replica_counts(faults: &mut Faults, status: &Value) {
    let count = |field: &str| values::number(&status[field]);
    for field in ["fullyLabeledReplicas", "currentReplicas", "updatedReplicas", "readyReplicas", "availableReplicas"] {
        if !status[field].is_null() && count(field) > count("replicas") {
            faults.invalid(&format_args!("status.{field}"), &status[field], "cannot be greater than status.replicas");
        }
    }
    if count("availableReplicas") > count("readyReplicas") {
        faults.invalid(
            "status.availableReplicas",
            &status["availableReplicas"],
            "cannot be greater than readyReplicas",
        );
    }
}

/// Warns about a new status of a workload that only upstream refuses.
fn tolerated_status(faults: &mut Faults, old: &Value, new: &Value) {
    let status = &new["status"];
    faults.tolerate(|faults| {
        replica_counts(faults, status);
        counters(faults, status, &["observedGeneration", "terminatingReplicas", "collisionCount"]);
        if status["collisionCount"].as_i64() < old["status"]["collisionCount"].as_i64() {
            faults.invalid("status.collisionCount", &status["collisionCount"], "cannot be decremented");
        }
    });
}

/// Validates replicas, selector and template of workloads whose pods never complete.
pub(super) fn replicas_and_template(faults: &mut Faults, spec: &Value, kind: &str) {
    faults.not_negative("spec.replicas", &spec["replicas"]);
    let selector = &spec["selector"];
    needed_selector(faults, selector, &kind.to_lowercase());
    let template = &spec["template"];
    if template.is_null() {
        faults.required("spec.template", "");
        return;
    }
    if let Ok(labels) = Labels::from_value(selector)
        && !selector.is_null()
        && !labels.matches_value(&template["metadata"]["labels"])
    {
        mismatch(faults, template);
    }
    lasting_template(faults, template, kind);
}

/// Validates a selector that is required and must not be empty.
pub(super) fn needed_selector(faults: &mut Faults, selector: &Value, which: &str) {
    if selector.is_null() {
        faults.required("spec.selector", "");
        return;
    }
    label_selector::validate(faults, "spec.selector", selector);
    if is_empty(&selector["matchLabels"]) && is_empty(&selector["matchExpressions"]) {
        faults.invalid("spec.selector", selector, format!("empty selector is invalid for {which}"));
    }
}

/// Adds the error for a template that the selector does not match.
pub(super) fn mismatch(faults: &mut Faults, template: &Value) {
    let labels = &template["metadata"]["labels"];
    let shown = if labels.is_null() { json!({}) } else { labels.clone() };
    faults.invalid("spec.template.metadata.labels", &shown, "`selector` does not match template `labels`");
}

/// Validates a template of pods that are always restarted.
pub(super) fn lasting_template(faults: &mut Faults, template: &Value, kind: &str) {
    pod_template(faults, "spec.template", template);
    faults.one_of("spec.template.spec.restartPolicy", &template["spec"]["restartPolicy"], &["Always"]);
    if !template["spec"]["activeDeadlineSeconds"].is_null() {
        faults.forbidden(
            "spec.template.spec.activeDeadlineSeconds",
            format!("activeDeadlineSeconds in {kind} is not Supported"),
        );
    }
    no_ephemeral(faults, "spec.template", template);
}

/// Validates a pod template.
pub(super) fn pod_template(faults: &mut Faults, path: &str, template: &Value) {
    faults.labels(&format!("{path}.metadata.labels"), &template["metadata"]["labels"]);
    faults.annotations(&format!("{path}.metadata.annotations"), &template["metadata"]["annotations"]);
    let annotations = &template["metadata"]["annotations"];
    pod::validation::annotations(faults, &format!("{path}.metadata.annotations"), annotations);
    let prefix = format!("{path}.");
    pod::app_armor::validate(faults, &prefix, template);
    faults.tolerate(|faults| pod::tolerated::validate(faults, &prefix, template));
    pod::validation::spec(faults, &format!("{path}.spec"), &template["spec"], false);
}

pub(super) fn no_ephemeral(faults: &mut Faults, path: &str, template: &Value) {
    if !is_empty(&template["spec"]["ephemeralContainers"]) {
        let path = format!("{path}.spec.ephemeralContainers");
        faults.forbidden(&path, "ephemeral containers not allowed in pod template");
    }
}

/// Adds the warnings about a workload: about the name of a new one, and about the template after every change.
pub(super) fn warn(warnings: &mut Vec<String>, old: Option<&Value>, object: &Value) {
    if old.is_none() && object["kind"] != "DaemonSet" && object["kind"] != "StatefulSet" {
        pod::warnings::host_name(warnings, object, "Pod names and hostnames");
    }
    if old.is_none_or(|old| old["metadata"]["generation"] != object["metadata"]["generation"]) {
        pod::warnings::pod(warnings, "spec.template", &object["spec"]["template"]);
    }
}

/// The number in a percentage; `None` for other values.
pub(super) fn percent(value: &Value) -> Option<i64> {
    value.as_str()?.strip_suffix('%').filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))?.parse().ok()
}

pub(super) fn is_zero(value: &Value) -> bool {
    value.as_i64() == Some(0) || percent(value) == Some(0)
}

pub(super) fn number_or_percent(faults: &mut Faults, path: &str, value: &Value, at_most_all: bool) {
    match (value.as_i64(), percent(value)) {
        (Some(_), _) => faults.not_negative(path, value),
        (None, Some(percent)) if at_most_all && percent > 100 => faults.invalid(path, value, "must not be greater than 100%"),
        (None, None) if value.is_string() => faults.invalid(
            path,
            value,
            "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for \
             validation is '[0-9]+%')",
        ),
        _ => {}
    }
}

/// Names or images of a template's containers.
pub(super) fn containers(template: &Value, key: &str) -> String {
    let containers = values::list(&template["spec"]["containers"]);
    containers.iter().map(|container| values::text(&container[key])).collect::<Vec<_>>().join(",")
}
