//! The target of a request for objects.

use std::sync::Arc;

use objects::{Key, Kind, Status, lifecycle};
use serde_json::Value;

/// A collection, one object, or a subresource of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The kind, in the version that is asked for.
    pub kind: Arc<Kind>,
    /// Namespace; empty for cluster-scoped kinds, and for all namespaces.
    pub namespace: String,
    /// Object name; `None` for the collection.
    pub name: Option<String>,
    /// `status`, `scale` and so on; `None` for the object itself.
    pub subresource: Option<String>,
}

impl Target {
    /// The key of the named object; with an empty name for a collection.
    pub fn key(&self) -> Key {
        Key::new(self.kind.resource(), &self.namespace, self.name.as_deref().unwrap_or(""))
    }

    /// Checks that a body names no other object.
    ///
    /// # Errors
    /// 400 for another name or namespace.
    pub fn check_name(&self, body: &Value) -> Result<(), Status> {
        lifecycle::check_name(&self.kind, &self.namespace, self.name.as_deref().unwrap_or(""), body)
    }

    /// 404 about the named object.
    pub fn not_found(&self) -> Status {
        Status::not_found(&self.kind.group, &self.kind.plural, self.name.as_deref().unwrap_or(""))
    }
}
