//! Normalization of an object that a policy has changed: types, defaults, canonical form.

use objects::canonical::{self, Warning};
use objects::{Status, defaulting, lifecycle, patch};
use serde_json::Value;

use crate::request::Request;

/// Most bytes of an object after admission; upstream's largest request.
pub(crate) const GROWN_BYTES_MAX: usize = 3 * 1024 * 1024;

/// Normalizes an object after a patch of `before`: checks types, fills in defaults, brings it into canonical form, and
/// restores immutable fields. Returns the unknown fields, which are removed.
///
/// # Errors
/// 400 when it is no longer an object of the kind, 413 when it is too large, 422 as [`lifecycle::restore_after_admission`].
pub(crate) fn normalize(request: &Request<'_>, before: &Value, object: &mut Value) -> Result<Vec<Warning>, Status> {
    let bytes = patch::size_bytes(object);
    if bytes > GROWN_BYTES_MAX {
        let message =
            format!("the object has grown to {bytes} bytes by admission, at most {GROWN_BYTES_MAX} are allowed");
        return Err(Status::new(413, "RequestEntityTooLarge", message));
    }
    let kind = request.kind;
    let (mut value, unknown) = canonical::decode_value(kind, object.take())?;
    defaulting::apply(kind, &mut value);
    canonical::canonicalize(kind, &mut value)?;
    let subresource = Some(request.subresource).filter(|name| !name.is_empty());
    lifecycle::restore_after_admission(kind, request.old, before, &mut value, subresource)?;
    canonical::canonicalize(kind, &mut value)?;
    *object = value;
    Ok(unknown)
}
