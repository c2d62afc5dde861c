//! Structural schemas: parsing, validation, and what they do with objects (pruning, defaulting, validation).
//!
//! One type serves both of upstream's (`pkg/apiserver/schema/structural.go`): `Structural`, and the
//! `NestedValueValidation` inside of `allOf`, `anyOf`, `oneOf` and `not`, which is a schema with fewer keywords.
//! `structural` validates which keywords are allowed where.

mod default_validation;
mod defaulting;
pub(crate) mod keywords;
mod lists;
mod metadata;
pub(crate) mod model;
mod parse;
mod prune;
pub(crate) mod structural;
mod value_validation;
mod write;

use serde_json::Value;

use crate::field_path::FieldPath;

pub(crate) use default_validation::check as check_defaults;
pub(crate) use metadata::{Meta, coerce};
pub use model::{
    Additional, Bound, DEPTH_MAX, Extensions, ListType, MapType, NODES_MAX, Schema, Type, ValueValidations,
};
pub(crate) use parse::depth_fits;
pub(crate) use value_validation::check;

impl Schema {
    /// Reads `openAPIV3Schema`.
    ///
    /// Unknown keywords are ignored, as Go's decoder does; unsupported ones are errors. Whether the schema is
    /// structural is not checked here.
    ///
    /// # Errors
    /// A value of the wrong type, an unsupported keyword, an invalid pattern, or a schema beyond [`DEPTH_MAX`] or
    /// [`NODES_MAX`].
    pub fn parse(value: &Value) -> Result<Self, crate::Error> {
        parse::parse(value)
    }

    /// The schema as `openAPIV3Schema`, without `externalDocs` and `example`, which are not kept.
    pub fn to_value(&self) -> Value {
        write::write(self)
    }

    /// Removes fields that the schema does not specify. Returns their paths, sorted, as `spec.a[0].b`.
    ///
    /// The value is a whole object: its `apiVersion`, `kind` and `metadata` stay (`pkg/apiserver/schema/pruning`).
    pub fn prune(&self, object: &mut Value) -> Vec<String> {
        prune::prune(self, object, true)
    }

    /// Fills in defaults, and removes nulls that are neither allowed nor have a default
    /// (`pkg/apiserver/schema/defaulting`).
    ///
    /// Needed on every write and on every read, since defaults may have been added after the object was stored.
    pub fn apply_defaults(&self, object: &mut Value) {
        defaulting::drop_nulls(self, object);
        defaulting::default(self, object);
    }

    /// Removes unknown fields from the `metadata` of embedded resources, and returns their paths.
    ///
    /// With `drop_invalid`, for objects from the store, it also removes fields of the wrong type.
    ///
    /// # Errors
    /// A cause for the first `apiVersion`, `kind` or `metadata` of the wrong type.
    pub fn coerce(&self, object: &mut Value, drop_invalid: bool) -> Result<Vec<String>, objects::Cause> {
        metadata::coerce(self, object, Meta::Embedded, drop_invalid)
    }

    /// Validates types and values of a whole object; not its validation rules, and not the metadata of the root.
    ///
    /// `old` is the object that it replaces: unchanged parts are not validated again, since the schema may have become
    /// stricter (`pkg/apiserver/validation/ratcheting.go`).
    pub fn check(&self, object: &Value, old: Option<&Value>) -> Vec<objects::Cause> {
        check(self, object, old, &FieldPath::ROOT)
    }

    /// Validates the metadata of embedded resources (`pkg/apiserver/schema/objectmeta/validation.go`).
    pub fn check_embedded(&self, object: &Value) -> Vec<objects::Cause> {
        metadata::check(self, object, Meta::Embedded, &FieldPath::ROOT)
    }

    /// Finds duplicate elements in lists of the types set and map (`pkg/apiserver/schema/listtype/validation.go`).
    pub fn check_lists(&self, object: &Value) -> Vec<objects::Cause> {
        lists::check(self, object)
    }
}

#[cfg(test)]
mod tests;
