//! Objects in the form that a request asks for: another version of the kind, or metadata only.

use objects::{Kind, Status};
use serde_json::{Value, json};
use state::Stored;

/// An object in the version of the kind that is asked for.
///
/// # Errors
/// 500 when the stored bytes are damaged.
pub fn shown(kind: &Kind, stored: &Stored) -> Result<Value, Status> {
    let mut value = stored.to_value().map_err(Status::internal)?;
    kind.from_stored(&mut value);
    Ok(value)
}

/// The metadata of an object as a PartialObjectMetadata.
pub fn partial(version: &str, object: &Value) -> Value {
    json!({
        "kind": "PartialObjectMetadata", "apiVersion": format!("meta.k8s.io/{version}"), "metadata": object["metadata"],
    })
}
