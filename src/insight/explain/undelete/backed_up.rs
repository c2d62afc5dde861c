//! One object of a namespace in a backup.

use objects::{Resource, kind};
use serde_json::Value;

/// The resources that keep the earlier templates of a workload.
pub(super) const HISTORY: [&str; 2] = ["replicasets.apps", "controllerrevisions.apps"];

/// An object with its resource, such as `deployments.apps`.
#[derive(Debug, Clone)]
pub(super) struct BackedUp {
    pub resource: String,
    pub object: Value,
}

impl BackedUp {
    /// The string at a JSON pointer; empty if there is none.
    pub fn text(&self, path: &str) -> &str {
        self.object.pointer(path).and_then(Value::as_str).unwrap_or_default()
    }

    pub fn name(&self) -> &str {
        self.text("/metadata/name")
    }

    pub fn uid(&self) -> &str {
        self.text("/metadata/uid")
    }

    /// Such as `Deployment web`.
    pub fn title(&self) -> String {
        format!("{} {}", self.text("/kind"), self.name())
    }

    pub fn is_custom(&self) -> bool {
        is_custom(&self.resource)
    }

    /// Whether it is Helm's record of one revision of a release.
    pub fn is_helm_release(&self) -> bool {
        ["secrets", "configmaps"].contains(&self.resource.as_str())
            && self.text("/metadata/labels/owner") == "helm"
            && self.object["data"]["release"].is_string()
    }

    /// The reference to the owner that manages the object.
    pub fn controller(&self) -> Option<&Value> {
        owners(&self.object).find(|owner| owner["controller"] == true)
    }
}

/// Whether a CRD defines a resource.
pub(super) fn is_custom(resource: &str) -> bool {
    kind::by_resource(&Resource::from(resource)).is_none()
}

/// The owner references of an object.
pub(super) fn owners(object: &Value) -> impl Iterator<Item = &Value> {
    elements(&object["metadata"]["ownerReferences"])
}

/// The elements of an array; none for any other value.
pub(super) fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
