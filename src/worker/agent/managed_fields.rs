//! Removes `managedFields` from cached objects: they take half of an object's memory, and the agent never reads them.

use serde_json::Value;

/// The object without `metadata.managedFields`.
pub(crate) fn without_managed_fields(mut object: Value) -> Value {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    object
}
