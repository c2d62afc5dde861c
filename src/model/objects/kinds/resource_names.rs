//! Names of resources that are requested, limited and counted, as `cpu`: which exist, and where each may be used.
//!
//! Follows `pkg/apis/core/helper/helpers.go` and `pkg/apis/core/validation/validation.go`.

use serde_json::{Value, json};

use crate::pod_resources::HUGE_PAGES;
use crate::quantity::Quantity;
use crate::validation::{Faults, names};

/// Resources without a domain that quotas count, besides huge pages.
const IN_QUOTAS: [&str; 19] = [
    "configmaps",
    "cpu",
    "ephemeral-storage",
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "memory",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
    "requests.storage",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

/// Resources that are counted in whole objects.
const PIECES: [&str; 9] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

const REQUESTS: &str = "requests.";

/// Whether quotas count a resource without a domain.
pub(super) fn is_in_quotas(name: &str) -> bool {
    IN_QUOTAS.contains(&name) || name.strip_prefix(REQUESTS).unwrap_or(name).starts_with(HUGE_PAGES)
}

pub(super) fn is_huge_page(name: &str) -> bool {
    name.starts_with(HUGE_PAGES)
}

/// Whether a resource is one of Kubernetes' own.
fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Whether a resource is an extended one, as `example.com/gpu`.
pub(super) fn is_extended(name: &str) -> bool {
    !is_native(name) && !name.starts_with(REQUESTS) && names::label_key(&format!("{REQUESTS}{name}")).is_empty()
}

/// Whether a resource can be overcommitted.
pub(super) fn is_overcommitted(name: &str) -> bool {
    is_native(name) && !is_huge_page(name)
}

/// Validates the name of any resource; returns whether it is valid.
fn known(faults: &mut Faults, path: &str, name: &str) -> bool {
    let wrong = names::label_key(name);
    if !wrong.is_empty() {
        faults.named(path, name, wrong);
        return false;
    }
    let is_known = name.contains('/') || is_in_quotas(name) || name == "storage";
    if !is_known {
        faults.invalid(path, &json!(name), "must be a standard resource type or fully qualified");
    }
    is_known
}

/// Validates the name of a resource in a quota.
pub(super) fn in_quota(faults: &mut Faults, path: &str, name: &str) {
    known(faults, path, name);
    if !name.contains('/') && !is_in_quotas(name) {
        faults.invalid(path, &json!(name), "must be a standard resource for quota");
    }
}

/// Validates the name of a resource in a container.
pub(super) fn in_container(faults: &mut Faults, path: &str, name: &str) {
    known(faults, path, name);
    if !name.contains('/') {
        if !matches!(name, "cpu" | "memory" | "ephemeral-storage") && !is_huge_page(name) {
            faults.invalid(path, &json!(name), "must be a standard resource for containers");
        }
    } else if !is_native(name) && !is_extended(name) {
        faults.invalid(path, &json!(name), "doesn't follow extended resource name standard");
    }
}

/// Validates the name of a resource in a limit range for objects of a type.
pub(super) fn in_range(faults: &mut Faults, path: &str, kind: &str, name: &str) {
    if matches!(kind, "Pod" | "Container") {
        in_container(faults, path, name);
    } else {
        known(faults, path, name);
    }
}

/// Validates an amount, which must not be negative, and a whole number for objects and extended resources.
pub(super) fn amount(faults: &mut Faults, path: &str, name: &str, amount: &Value) {
    let Ok(quantity) = Quantity::from_value(amount) else { return };
    if quantity.sign() < 0 {
        faults.invalid(path, &json!(quantity.to_string()), "must be greater than or equal to 0");
    }
    if (PIECES.contains(&name) || is_extended(name)) && !quantity.is_whole() {
        faults.invalid(path, &json!(quantity.to_string()), "must be an integer");
    }
}
