//! Normalization of an object that a policy has changed: types, defaults, canonical form.

use objects::canonical::{self, Warning};
use objects::{Kind, Status, defaulting, lifecycle, patch};
use serde_json::Value;

use crate::request::Request;

/// Most bytes of an object after admission; upstream's largest request.
pub(crate) const GROWN_BYTES_MAX: usize = 3 * 1024 * 1024;

/// Refuses an object that has grown too large.
pub(crate) fn check_size(object: &Value) -> Result<(), String> {
    let bytes = patch::size_bytes(object);
    if bytes > GROWN_BYTES_MAX {
        return Err(format!(
            "the object has grown to {bytes} bytes by admission, at most {GROWN_BYTES_MAX} are allowed"
        ));
    }
    Ok(())
}

/// Checks the types of a patched object, fills in defaults, and brings it into canonical form. Also returns the unknown
/// fields, which are removed.
pub(crate) fn normalize(kind: &Kind, object: Value) -> Result<(Value, Vec<Warning>), Status> {
    let (mut value, unknown) = canonical::decode_value(kind, object)?;
    defaulting::apply(kind, &mut value);
    canonical::canonicalize(kind, &mut value)?;
    Ok((value, unknown))
}

/// Restores the fields of `before` that a policy may not change. Both objects have the version of `request.kind`.
///
/// # Errors
/// As [`lifecycle::restore_after_admission`].
pub fn restore_immutable(request: &Request<'_>, before: &Value, object: &mut Value) -> Result<(), Status> {
    let subresource = Some(request.subresource).filter(|name| !name.is_empty());
    lifecycle::restore_after_admission(request.kind, request.old, before, object, subresource)?;
    canonical::canonicalize(request.kind, object)
}
