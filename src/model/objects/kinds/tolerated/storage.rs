//! Tolerated errors of volumes, claims, StorageClasses and the kinds of CSI.

use serde_json::{Value, json};

use crate::validation::{Faults, is_empty, list, names, text};
use crate::values::by_name;

const CSI_SECRETS: [&str; 4] =
    ["controllerExpandSecretRef", "controllerPublishSecretRef", "nodeExpandSecretRef", "nodePublishSecretRef"];

const RESIZE_STATUSES: [&str; 5] = [
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

pub(crate) fn volume(faults: &mut Faults, old: Option<&Value>, new: &Value) {
    let spec = &new["spec"];
    if text(&spec["local"], "path").split('/').any(|segment| segment == "..") {
        faults.invalid("spec.local.path", &spec["local"]["path"], "must not contain '..'");
    }
    faults.may_be_named("spec.csi.driver", &spec["csi"]["driver"], names::driver_name);
    for key in CSI_SECRETS {
        let secret = &spec["csi"][key];
        if !secret.is_null() {
            faults.needs_name(&format_args!("spec.csi.{key}.name"), &secret["name"], names::dns_subdomain);
            faults.needs_name(&format_args!("spec.csi.{key}.namespace"), &secret["namespace"], names::dns_label);
        }
    }
    let has_attributes = |volume: &Value| !volume["spec"]["volumeAttributesClassName"].is_null();
    if has_attributes(new) || old.is_some_and(has_attributes) {
        faults.needs("spec.volumeAttributesClassName", &spec["volumeAttributesClassName"]);
        if spec["csi"].is_null() {
            faults.required("spec.csi", "must be set together with `volumeAttributesClassName`");
        }
    }
}

pub(crate) fn claim(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    let source = &new["spec"]["dataSource"];
    let reference = &new["spec"]["dataSourceRef"];
    faults.may_be_named("spec.dataSourceRef.apiGroup", &reference["apiGroup"], names::dns_subdomain);
    if !source.is_null() && ["apiGroup", "kind", "name"].into_iter().any(|key| source[key] != reference[key]) {
        faults.invalid("spec.dataSource", source, "must match dataSourceRef");
    }
    let status = &new["status"];
    faults.amounts("status.allocatedResources", &status["allocatedResources"]);
    if text(&status["capacity"], "storage").starts_with('-') {
        faults.invalid("status.capacity[storage]", &status["capacity"]["storage"], "must not be negative");
    }
    for key in ["allocatedResources", "allocatedResourceStatuses"] {
        for (name, _) in status[key].as_object().into_iter().flatten() {
            if !name.contains('/') {
                faults.one_of(&format_args!("status.{key}"), &json!(name), &["storage"]);
            }
        }
    }
    for (name, resize) in status["allocatedResourceStatuses"].as_object().into_iter().flatten() {
        faults.one_of(&format_args!("status.allocatedResourceStatuses[{name}]"), resize, &RESIZE_STATUSES);
    }
}

pub(crate) fn class(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    faults.unique("allowedTopologies", &new["allowedTopologies"], |term| term);
    for (path, term) in list("allowedTopologies", &new["allowedTopologies"]) {
        let path = format!("{path}.matchLabelExpressions");
        let expressions = &term["matchLabelExpressions"];
        if is_empty(expressions) {
            faults.required(&path, "");
        }
        faults.unique(&path, expressions, |expression| &expression["key"]);
        for (path, expression) in list(&path, expressions) {
            faults.unique(&format_args!("{path}.values"), &expression["values"], |value| value);
        }
    }
}

pub(crate) fn attachment(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    for key in ["attachError", "detachError"] {
        faults.not_negative(&format_args!("status.{key}.errorCode"), &new["status"][key]["errorCode"]);
    }
}

pub(crate) fn csi_driver(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    let period = &new["spec"]["nodeAllocatableUpdatePeriodSeconds"];
    if period.as_i64().is_some_and(|seconds| seconds < 10) {
        faults.invalid("spec.nodeAllocatableUpdatePeriodSeconds", period, "must be at least 10");
    }
}

pub(crate) fn csi_node(faults: &mut Faults, old: Option<&Value>, new: &Value) {
    let Some(old) = old else { return };
    let registered = by_name(&old["spec"]["drivers"]);
    for (path, driver) in list("spec.drivers", &new["spec"]["drivers"]) {
        let Some(before) = registered.get(text(driver, "name")) else { continue };
        for key in ["nodeID", "topologyKeys"] {
            faults.immutable(&format!("{path}.{key}"), &before[key], &driver[key]);
        }
    }
}
