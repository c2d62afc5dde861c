//! Validation of `metadata`, which differs between kinds only in the syntax of names.
//!
//! Follows `apimachinery/pkg/api/validation/objectmeta.go`.

use serde_json::{Value, json};

use super::{Faults, list, names, text};
use crate::Kind;

pub(super) fn create(faults: &mut Faults, kind: &Kind, metadata: &Value) {
    let grammar = kind.declared.validate_name;
    let prefix = text(metadata, "generateName");
    if !prefix.is_empty() {
        // The generated suffix is alphanumeric, so the prefix may end with a dash.
        faults.named("metadata.generateName", prefix, grammar(&format!("{}a", prefix.trim_end_matches('-'))));
    }
    match text(metadata, "name") {
        "" => faults.required("metadata.name", "name or generateName is required"),
        name => faults.named("metadata.name", name, grammar(name)),
    }
    match (kind.namespaced, text(metadata, "namespace")) {
        (true, "") => faults.required("metadata.namespace", ""),
        (true, namespace) => faults.named("metadata.namespace", namespace, names::dns_label(namespace)),
        (false, "") => {}
        (false, _) => faults.forbidden("metadata.namespace", "not allowed on this type"),
    }
    common(faults, kind, metadata);
}

pub(super) fn update(faults: &mut Faults, kind: &Kind, old: &Value, new: &Value) {
    for key in ["name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        // An absent field keeps its old value. Cluster-scoped kinds have no namespace.
        let skip = new[key].is_null() || (key == "namespace" && !kind.namespaced);
        if !skip && old[key] != new[key] {
            faults.immutable(&format!("metadata.{key}"), &old[key], &new[key]);
        }
    }
    common(faults, kind, new);
}

/// Groups that allow any finalizer, because upstream validates their metadata separately.
const FREE: [&str; 6] = [
    "admissionregistration.k8s.io",
    "apiextensions.k8s.io",
    "apiregistration.k8s.io",
    "coordination.k8s.io",
    "node.k8s.io",
    "policy",
];

/// Whether finalizers need no domain: in the groups above, for Events and for custom resources.
fn allows_any_finalizer(kind: &Kind) -> bool {
    FREE.contains(&&*kind.group) || kind.kind == "Event" || crate::kind::by_resource(&kind.resource()).is_none()
}

/// Labels, annotations, owners and finalizers.
fn common(faults: &mut Faults, kind: &Kind, metadata: &Value) {
    faults.not_negative("metadata.generation", &metadata["generation"]);
    faults.labels("metadata.labels", &metadata["labels"]);
    faults.annotations("metadata.annotations", &metadata["annotations"]);
    let prefix = text(metadata, "generateName");
    if prefix == "-" || prefix.ends_with('.') {
        faults.tolerate(|faults| faults.named("metadata.generateName", prefix, (kind.declared.validate_name)(prefix)));
    }
    owners(faults, &metadata["ownerReferences"]);
    let mut held = [false; 2];
    for (path, finalizer) in list("metadata.finalizers", &metadata["finalizers"]) {
        let name = finalizer.as_str().unwrap_or("");
        let wrong = names::label_key(name);
        if wrong.is_empty() && !name.contains('/') && !allows_any_finalizer(kind) {
            faults.named(&path, name, names::qualified_finalizer(name));
        }
        faults.named("metadata.finalizers", name, wrong);
        held[0] |= name == "orphan";
        held[1] |= name == "foregroundDeletion";
    }
    if held == [true; 2] {
        let detail = "finalizer orphan and foregroundDeletion cannot be both set";
        faults.invalid("metadata.finalizers", &metadata["finalizers"], detail);
    }
}

fn owners(faults: &mut Faults, owners: &Value) {
    const PATH: &str = "metadata.ownerReferences";
    let mut controller: Option<String> = None;
    for (_, owner) in list(PATH, owners) {
        if faults.is_full() {
            return;
        }
        for (key, detail) in [
            ("apiVersion", "version must not be empty"),
            ("kind", "must not be empty"),
            ("name", "must not be empty"),
            ("uid", "must not be empty"),
        ] {
            if text(owner, key).is_empty() {
                faults.invalid(&format!("{PATH}.{key}"), &json!(""), detail);
            }
        }
        let version = text(owner, "apiVersion").split_once('/').map(|(_, version)| version);
        if version.is_some_and(|version| version.is_empty() || version.contains('/')) {
            let path = format!("{PATH}.apiVersion");
            faults.tolerate(|faults| faults.invalid(&path, &owner["apiVersion"], "must be GROUP/VERSION or VERSION"));
        }
        if (text(owner, "apiVersion"), text(owner, "kind")) == ("v1", "Event") {
            faults.invalid(PATH, owner, "/v1, Kind=Event is disallowed from being an owner");
        }
        if owner["controller"] == true {
            let name = format!("{}/{}", text(owner, "kind"), text(owner, "name"));
            if let Some(first) = &controller {
                let detail = format!(
                    "Only one reference can have Controller set to true. Found \"true\" in references for {first} and {name}"
                );
                faults.invalid(PATH, owners, detail);
            } else {
                controller = Some(name);
            }
        }
    }
}
