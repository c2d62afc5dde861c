//! Patches: JSON patch, merge patch, strategic merge patch and server-side apply.
//!
//! Each takes the object and the patch as values and returns the changed object, which is neither defaulted nor
//! validated. For the first three, `managed_fields` records the owners of fields. [`apply_configuration()`] is apply
//! without owners, for admission policies.

mod apply;
mod apply_configuration;
mod json;
mod kubectl_apply;
mod merge;
mod pairing;
mod scale;
mod schema;
mod strategic;
mod structured_merge;

pub use apply::apply;
pub use apply_configuration::{apply_configuration, apply_configuration_to_message};
pub use json::{json, json_if_tests_hold, size_bytes};
pub use merge::merge;
pub use scale::{owners_from_scale, owners_to_scale, replicas_path, track_scale};
pub(crate) use schema::{Schema, empty_object};
pub use strategic::{strategic, strategic_message};
pub(crate) use structured_merge::{Diff, collapse_atomic, compare, field_set};

use serde_json::Value;

use crate::Status;

/// Deepest nesting of a patch and of its result, so that every stored object can be patched.
pub const DEPTH_MAX: usize = crate::canonical::BODY_DEPTH_MAX;

/// Most operations in one JSON patch; upstream's limit.
pub const JSON_OPERATIONS_MAX: usize = 10_000;

/// How many bytes the `copy` operations of one JSON patch may add; upstream's limit (its largest request body).
pub const JSON_COPIED_BYTES_MAX: usize = 3 * 1024 * 1024;

/// How many elements of lists the operations of one JSON patch may move. Ten thousand insertions at the head of the
/// longest list that fits into a request would move a hundred times as many.
pub const JSON_MOVED_MAX: usize = 100_000_000;

/// Refuses what nests deeper than [`DEPTH_MAX`].
fn check_depth(value: &Value) -> Result<(), Status> {
    check_depth_below(0, value)
}

/// The same for a value that is placed below so many levels.
fn check_depth_below(levels: usize, value: &Value) -> Result<(), Status> {
    if crate::json::fits(value, DEPTH_MAX.saturating_sub(levels)) {
        Ok(())
    } else {
        Err(Status::bad_request(format!("the patch nests deeper than {} levels", crate::canonical::DEPTH_MAX)))
    }
}

#[cfg(test)]
mod property_tests;
