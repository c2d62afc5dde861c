//! Objects in the form that a request asks for: another version of the kind, or metadata only.

use bytes::{BufMut, BytesMut};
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
    // An object that a dry run has created has no version.
    if stored.revision.0 == 0 {
        registry::forget_revision(&mut value);
    }
    Ok(value)
}

/// Appends an item of a list. Only custom resources repeat their `apiVersion` and `kind` there.
///
/// # Errors
/// 500 when the stored bytes are damaged.
pub fn write_item(kind: &Kind, stored: &Stored, out: &mut BytesMut) -> Result<(), Status> {
    match (kind.is_served_as_stored(), kind.custom.is_some()) {
        (true, _) => stored.content().map_err(Status::internal)?.write_list_item(stored.revision.0, out),
        (false, true) => out.put_slice(shown(kind, stored)?.to_string().as_bytes()),
        (false, false) => out.put_slice(without_type(shown(kind, stored)?).to_string().as_bytes()),
    }
    Ok(())
}

/// An object without `apiVersion` and `kind`.
pub fn without_type(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.remove("apiVersion");
        fields.remove("kind");
    }
    object
}

/// The metadata of an object as a PartialObjectMetadata.
pub fn partial(version: &str, object: &Value) -> Value {
    json!({
        "kind": "PartialObjectMetadata", "apiVersion": format!("meta.k8s.io/{version}"), "metadata": object["metadata"],
    })
}
