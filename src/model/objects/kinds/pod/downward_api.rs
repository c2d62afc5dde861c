//! Validation of the downward API: `fieldRef` and `resourceFieldRef` in environment variables and volumes.
//!
//! Follows `pkg/apis/core/validation/validation.go` and `pkg/apis/core/pods/helpers.go`.

use serde_json::{Value, json};

use crate::quantity::Quantity;
use crate::validation::{Faults, names, text};

/// Fields of a pod that a `fieldRef` can name.
const FIELDS: [&str; 14] = [
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.restartPolicy",
    "spec.schedulerName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.phase",
    "status.podIP",
    "status.podIPs",
];

/// Fields for environment variables: those that are known when the containers start.
pub(super) const IN_ENVIRONMENTS: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];

/// Fields for volumes: those that can change while the pod runs.
pub(super) const IN_VOLUMES: [&str; 5] =
    ["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];

const AMOUNTS: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];

/// Validates a `fieldRef` to one of the `supported` fields, or to a single label or annotation.
pub(super) fn field(faults: &mut Faults, path: &str, reference: &Value, supported: &[&str]) {
    let (version, given) = (text(reference, "apiVersion"), text(reference, "fieldPath"));
    let at = format!("{path}.fieldPath");
    if given.is_empty() {
        return faults.required(&at, "");
    }
    let entry = given.strip_suffix("']").and_then(|rest| rest.split_once("['"));
    let why = match entry {
        _ if !matches!(version, "" | "v1") => format!("unsupported pod version: {version}"),
        Some(("metadata.annotations", key)) => {
            return faults.named(path, key, names::label_key(&key.to_lowercase()));
        }
        Some(("metadata.labels", key)) => return faults.named(path, key, names::label_key(key)),
        Some(_) => format!("field label does not support subscript: {given}"),
        // The first name of `spec.nodeName`.
        None if given == "spec.host" => return faults.one_of(&at, &json!("spec.nodeName"), supported),
        None if !FIELDS.contains(&given) => format!("field label not supported: {given}"),
        None => return faults.one_of(&at, &reference["fieldPath"], supported),
    };
    faults.invalid(&at, &reference["fieldPath"], format!("error converting fieldPath: {why}"));
}

/// Validates a `resourceFieldRef`; outside of a container it must name one.
pub(super) fn resource(faults: &mut Faults, path: &str, reference: &Value, outside: bool) {
    let name = text(reference, "resource");
    let pages = ["limits.hugepages-", "requests.hugepages-"].iter().any(|prefix| name.starts_with(prefix));
    if outside && text(reference, "containerName").is_empty() {
        faults.required(&format!("{path}.containerName"), "");
    } else if name.is_empty() {
        faults.required(&format!("{path}.resource"), "");
    } else if !pages {
        faults.one_of(&format_args!("{path}.resource"), &reference["resource"], &AMOUNTS);
    }
    let Ok(divisor) = Quantity::from_value(&reference["divisor"]) else { return };
    if divisor.sign() == 0 {
        return;
    }
    const BYTES: &str = "1, 1k, 1M, 1G, 1T, 1P, 1E, 1Ki, 1Mi, 1Gi, 1Ti, 1Pi, 1Ei";
    let (units, what) = match name.split_once('.').map_or("", |(_, what)| what) {
        "cpu" => ("1m and 1", "cpu"),
        "memory" => (BYTES, "memory"),
        "ephemeral-storage" => (BYTES, "local ephemeral storage"),
        _ if pages => (BYTES, "hugepages"),
        _ => return,
    };
    let divisor = divisor.to_string();
    if !units.split([',', ' ']).any(|unit| unit != "and" && unit == divisor) {
        let detail = format!("only divisor's values {units} are supported with the {what} resource");
        faults.invalid(&format!("{path}.divisor"), &json!(name), detail);
    }
}
