//! Finalizers of objects that controllers hold.

use serde_json::{Value, json};

/// Adds a finalizer, unless the object has it.
pub(crate) fn add(object: &mut Value, name: &str) {
    let finalizers = &mut object["metadata"]["finalizers"];
    match finalizers.as_array_mut() {
        Some(list) if list.iter().any(|one| one == name) => {}
        Some(list) => list.push(json!(name)),
        None => *finalizers = json!([name]),
    }
}

/// Removes a finalizer.
pub(crate) fn remove(object: &mut Value, name: &str) {
    if let Some(list) = object["metadata"]["finalizers"].as_array_mut() {
        list.retain(|one| one != name);
    }
}
