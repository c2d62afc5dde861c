//! CustomResourceDefinitions (`apiextensions.k8s.io/v1`): decoding, defaults, validation and status.
//!
//! [`decode`], [`default`], [`prepare_create`] and [`prepare_update`] turn a request's body into the object that is
//! stored, [`create`] and [`update`] validate it, [`new_status`] computes its status. [`Definition::read`] gives a
//! validated definition in a typed form, by which the API server serves it.

mod decoding;
mod defaulting;
mod model;
mod paths;
mod status;
mod validation;
mod webhook;

pub use decoding::decode;
pub use defaulting::{default, prepare_create, prepare_update};
pub use model::{Conversion, Definition, Version, kind, version_order};
pub use paths::{unsupported_columns, unsupported_scale_paths};
pub use status::{CLEANUP_FINALIZER, Removal, TakenNames, begin_removal, is_established, new_status, record_removal};
pub use validation::{create, update, update_status};

#[cfg(test)]
mod tests;
