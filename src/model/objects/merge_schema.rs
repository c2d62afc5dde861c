//! The merge schema of a custom resource: how server-side apply owns and merges its fields.
//!
//! It is built once from the structural schema of the definition. Built-in kinds have the field table instead
//! ([`crate::fields`]).

use std::collections::BTreeMap;

use serde_json::Value;

/// The merge schema of one value.
#[derive(Debug, Clone, PartialEq)]
pub enum MergeSchema {
    /// Owned as a whole: scalars, atomic lists and atomic maps.
    Leaf,
    /// Named fields, each owned on its own.
    Struct {
        /// The fields by name.
        fields: BTreeMap<String, MergeSchema>,
        /// Whether `apiVersion`, `kind` and `metadata` are fields as well: the value is an object of the API.
        meta: bool,
        /// Whether other fields are allowed, with any JSON value.
        open: bool,
    },
    /// Free keys with values of one schema, each owned on its own.
    Map(Box<MergeSchema>),
    /// A list of type set or map: each element is owned on its own.
    List {
        /// The map keys, each with its default; empty for a set of scalars.
        keys: Vec<(String, Option<Value>)>,
        /// The schema of an element.
        element: Box<MergeSchema>,
    },
    /// Any JSON value: objects are owned key by key, everything else as a whole.
    Free,
}
