//! The deprecated annotations that name the AppArmor profile of a container.
//!
//! Follows `applyAppArmorVersionSkew` in `pkg/registry/core/pod/strategy.go`, and
//! `pkg/apis/core/validation/validation.go`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::validation::{Faults, list, text};
use crate::values::{ensure_struct, objects};

/// The key of an annotation, without the container's name.
const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
const CONTAINERS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// The annotations of a pod or template, by the name of their container.
fn annotations(pod: &Value) -> BTreeMap<&str, &str> {
    let all = pod["metadata"]["annotations"].as_object().into_iter().flatten();
    all.filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?, value.as_str()?))).collect()
}

/// The `appArmorProfile` that an annotation stands for.
fn profile(annotation: &str) -> Option<Value> {
    match annotation {
        "runtime/default" => Some(json!({"type": "RuntimeDefault"})),
        "unconfined" => Some(json!({"type": "Unconfined"})),
        other => {
            let name = other.strip_prefix("localhost/").filter(|name| !name.is_empty() && name.trim() == *name)?;
            Some(json!({"type": "Localhost", "localhostProfile": name}))
        }
    }
}

/// Copies the annotations of a new pod to the containers that have no `appArmorProfile`.
pub(super) fn copy_to_fields(pod: &mut Value) {
    let of_pod = &pod["spec"]["securityContext"]["appArmorProfile"];
    let mut profiles: BTreeMap<String, Value> = annotations(pod)
        .into_iter()
        .filter_map(|(name, annotation)| Some((name.to_owned(), profile(annotation)?)))
        .filter(|(_, profile)| profile != of_pod)
        .collect();
    let Some(spec) = pod.get_mut("spec") else { return };
    for kind in CONTAINERS {
        for container in objects(spec.get_mut(kind)) {
            let name = container.get("name").and_then(Value::as_str).unwrap_or_default();
            if let Some(profile) = profiles.remove(name)
                && let Some(context) = ensure_struct(container, "securityContext")
            {
                context.entry("appArmorProfile").or_insert(profile);
            }
        }
    }
}

/// Validates the annotations of a pod, or of a template whose path with a final dot is `prefix`.
pub(in crate::kinds) fn validate(faults: &mut Faults, prefix: &str, pod: &Value) {
    let annotations = annotations(pod);
    if annotations.is_empty() {
        return;
    }
    let containers: BTreeMap<&str, (String, &Value)> = CONTAINERS
        .into_iter()
        .flat_map(|kind| list(&format!("{prefix}spec.{kind}"), &pod["spec"][kind]))
        .map(|(path, container)| (text(container, "name"), (path, container)))
        .collect();
    for (name, annotation) in annotations {
        let at = format!("{prefix}metadata.annotations[{PREFIX}{name}]");
        let (container, wanted) = (containers.get(name), profile(annotation));
        if container.is_none() {
            faults.invalid(&at, &json!(name), "container not found");
        }
        if wanted.is_none() && !annotation.is_empty() && !annotation.starts_with("localhost/") {
            faults.invalid(&at, &json!(annotation), format!("invalid AppArmor profile name: {annotation:?}"));
        }
        let (Some((path, container)), Some(wanted)) = (container, wanted) else { continue };
        let given = &container["securityContext"]["appArmorProfile"];
        let differing = [("type", "type"), ("localhostProfile", "profile")]
            .into_iter()
            .find(|(field, _)| !given.is_null() && given[*field] != wanted[*field]);
        if let Some((field, what)) = differing {
            let at = format!("{path}.securityContext.appArmorProfile.{field}");
            faults.forbidden(&at, format!("apparmor {what} in annotation and field must match"));
        }
    }
}

/// Validates an update of a pod, whose annotations are immutable.
pub(super) fn validate_update(faults: &mut Faults, old: &Value, new: &Value) {
    let (old, new) = (annotations(old), annotations(new));
    let at = |name: &str| format!("metadata.annotations[{PREFIX}{name}]");
    for (name, _) in old.iter().filter(|(name, value)| new.get(*name) != Some(*value)) {
        faults.forbidden(&at(name), "may not remove or update AppArmor annotations");
    }
    for name in new.keys().filter(|name| !old.contains_key(*name)) {
        faults.forbidden(&at(name), "may not add AppArmor annotations");
    }
}

/// Warns about the annotations at `path`, except those that repeat the pod's `appArmorProfile`.
pub(super) fn warn(warnings: &mut Vec<String>, path: &str, pod: &Value) {
    let of_pod = &pod["spec"]["securityContext"]["appArmorProfile"];
    for (name, _) in annotations(pod).into_iter().filter(|(_, value)| profile(value).as_ref() != Some(of_pod)) {
        warnings
            .push(format!("{path}[{PREFIX}{name}]: deprecated since v1.30; use the \"appArmorProfile\" field instead"));
    }
}
