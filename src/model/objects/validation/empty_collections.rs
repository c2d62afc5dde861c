//! Empty lists and maps that upstream refuses, and that Barque takes for absent ones.

use serde_json::Value;

use super::{Faults, is_empty, list};
use crate::Kind;

/// Keywords that the root of a CRD's schema may not have if the kind has `/status`.
const NOT_BESIDE_STATUS: [&str; 8] =
    ["allOf", "anyOf", "definitions", "enum", "not", "oneOf", "patternProperties", "x-kubernetes-list-map-keys"];

/// Validates an object as its writer sent it.
pub(super) fn validate(faults: &mut Faults, kind: &Kind, is_new: bool, sent: &Value) {
    let spec = &sent["spec"];
    if kind.kind == "Pod" {
        // Only the creation checks the overhead.
        if is_new {
            not_empty(faults, "spec", spec, "overhead");
        }
        not_empty(faults, "spec.resources", &spec["resources"], "claims");
    } else if kind.kind == "CustomResourceDefinition" {
        for (path, version) in list("spec.versions", &spec["versions"]) {
            let path = format!("{path}.schema.openAPIV3Schema");
            let schema = &version["schema"]["openAPIV3Schema"];
            if version["subresources"]["status"].is_object() {
                for keyword in NOT_BESIDE_STATUS {
                    not_empty(faults, &path, schema, keyword);
                }
            }
            if has_empty_dependencies(schema) {
                faults.forbidden(&path, "dependencies is not supported at any level");
            }
        }
    }
}

fn not_empty(faults: &mut Faults, path: &str, parent: &Value, key: &str) {
    if !parent[key].is_null() && is_empty(&parent[key]) {
        faults.invalid(&format_args!("{path}.{key}"), &parent[key], "must not be empty; omit the field instead");
    }
}

fn has_empty_dependencies(schema: &Value) -> bool {
    let properties = schema["properties"].as_object().into_iter().flat_map(|map| map.values());
    let mut children = properties.chain(schema.get("items")).chain(schema.get("additionalProperties"));
    schema["dependencies"].as_object().is_some_and(|map| map.is_empty()) || children.any(has_empty_dependencies)
}
