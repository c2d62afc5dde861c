//! A structural schema in a typed form: what `openAPIV3Schema` says about a value and everything below it.

use std::collections::{BTreeMap, HashSet};

use serde_json::Value;

use crate::format::Format;
use crate::pattern::Pattern;
use crate::rules::rule::Rule;

/// Most levels of a schema: more than any that is written by hand or generated from types, and safe on the stack of a
/// small thread.
pub const DEPTH_MAX: usize = 100;

/// Most schemas in one schema; the largest known definitions stay below a third of it.
pub const NODES_MAX: usize = 65_536;

/// The keyword `type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Type {
    /// `array`
    Array,
    /// `boolean`
    Boolean,
    /// `integer`
    Integer,
    /// `number`
    Number,
    /// `object`
    Object,
    /// `string`
    String,
}

impl Type {
    /// The names that exist, sorted.
    pub(crate) const NAMES: [&'static str; 6] = ["array", "boolean", "integer", "number", "object", "string"];

    /// The type of a name.
    pub fn of(name: &str) -> Option<Self> {
        Some(match name {
            "array" => Self::Array,
            "boolean" => Self::Boolean,
            "integer" => Self::Integer,
            "number" => Self::Number,
            "object" => Self::Object,
            "string" => Self::String,
            _ => return None,
        })
    }

    /// As schemas spell it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Array => "array",
            Self::Boolean => "boolean",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::Object => "object",
            Self::String => "string",
        }
    }
}

/// `additionalProperties`: the keys that `properties` does not name.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Additional {
    /// Not specified.
    #[default]
    Unspecified,
    /// Allowed or not.
    Allowed(bool),
    /// Allowed, with the schema of their values.
    Schema(Box<Schema>),
}

/// `x-kubernetes-list-type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListType {
    /// Replaced as a whole.
    Atomic,
    /// Each value once, owned on its own.
    Set,
    /// Objects that are named by their keys.
    Map,
}

/// `x-kubernetes-map-type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MapType {
    /// Replaced as a whole.
    Atomic,
    /// Each field owned on its own.
    Granular,
}

/// The keywords of Kubernetes, `x-kubernetes-…`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Extensions {
    /// Fields that the schema does not name are kept.
    pub preserve_unknown_fields: bool,
    /// The value is a Kubernetes object: it has `apiVersion`, `kind` and `metadata`.
    pub embedded_resource: bool,
    /// A number or a text.
    pub int_or_string: bool,
    /// How a list is merged, and which elements must be unique.
    pub list_type: Option<ListType>,
    /// The keys that name the elements of a [`ListType::Map`].
    pub list_map_keys: Vec<String>,
    /// How an object is merged.
    pub map_type: Option<MapType>,
    /// `x-kubernetes-validations`.
    pub rules: Vec<Rule>,
}

/// A bound of numbers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Bound {
    /// The bound.
    pub limit: f64,
    /// Whether the bound itself is outside.
    pub exclusive: bool,
}

impl ValueValidations {
    /// What a value of `enum` is compared by: numbers are equal whether or not they are written as integers.
    pub(crate) fn enum_key(value: &Value) -> Value {
        value.as_f64().map_or_else(|| value.clone(), Value::from)
    }
}

/// Value validations: keywords that restrict a value without describing its structure.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ValueValidations {
    /// `format`
    pub format: Option<Format>,
    /// `pattern`
    pub pattern: Option<Pattern>,
    /// `maximum`, `exclusiveMaximum`
    pub maximum: Option<Bound>,
    /// `minimum`, `exclusiveMinimum`
    pub minimum: Option<Bound>,
    /// `multipleOf`
    pub multiple_of: Option<f64>,
    /// `maxLength`, in characters
    pub max_length: Option<u64>,
    /// `minLength`, in characters
    pub min_length: Option<u64>,
    /// `maxItems`
    pub max_items: Option<u64>,
    /// `minItems`
    pub min_items: Option<u64>,
    /// `uniqueItems`
    pub unique_items: bool,
    /// `maxProperties`
    pub max_properties: Option<u64>,
    /// `minProperties`
    pub min_properties: Option<u64>,
    /// `required`
    pub required: Vec<String>,
    /// `enum`
    pub one_of_values: Vec<Value>,
    /// The same values for look-up, each as [`ValueValidations::enum_key`] gives it.
    pub(crate) enum_keys: HashSet<Value>,
    /// `allOf`
    pub all_of: Vec<Schema>,
    /// `anyOf`
    pub any_of: Vec<Schema>,
    /// `oneOf`
    pub one_of: Vec<Schema>,
    /// `not`
    pub not: Option<Box<Schema>>,
}

/// The schema of one value.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Schema {
    /// `type`
    pub ty: Option<Type>,
    /// `title`
    pub title: Box<str>,
    /// `description`
    pub description: Box<str>,
    /// `nullable`
    pub nullable: bool,
    /// `default`; `null` is no default.
    pub default: Option<Value>,
    /// `properties`
    pub properties: BTreeMap<String, Schema>,
    /// `additionalProperties`
    pub additional: Additional,
    /// `items`
    pub items: Option<Box<Schema>>,
    /// `x-kubernetes-…`
    pub extensions: Extensions,
    /// Value validations; most schemas have none.
    pub validations: Option<Box<ValueValidations>>,
}

impl Schema {
    /// The schema of the value under a key; `None` when it is not specified.
    pub fn child(&self, key: &str) -> Option<&Schema> {
        self.properties.get(key).or(match &self.additional {
            Additional::Schema(schema) => Some(schema),
            _ => None,
        })
    }

    /// Whether any schema in it has rules.
    pub fn has_rules(&self) -> bool {
        let additional = match &self.additional {
            Additional::Schema(schema) => schema.has_rules(),
            _ => false,
        };
        !self.extensions.rules.is_empty()
            || additional
            || self.items.as_ref().is_some_and(|items| items.has_rules())
            || self.properties.values().any(Schema::has_rules)
    }
}
