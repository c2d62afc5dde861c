//! Validation of the keywords of a schema: which are supported, and which require each other.
//!
//! It works on JSON, because a schema that cannot be parsed needs error messages, too. Follows upstream's
//! `pkg/apis/apiextensions/validation/validation.go` (`ValidateCustomResourceDefinitionOpenAPISchema`).

use std::collections::HashSet;

use serde_json::{Map, Value};

use super::model::Type;
use super::prune::is_meta;
use crate::faults::Faults;
use crate::field_path::FieldPath;
use crate::pattern::Pattern;

/// The surroundings of a schema.
#[derive(Clone, Copy, Default)]
pub(crate) struct Context {
    /// Whether it describes a whole object.
    root: bool,
    /// Whether it is part of `apiVersion`, `kind` or `metadata`, of the object or of an embedded one.
    in_meta: bool,
    /// Why defaults are forbidden here.
    no_defaults: Option<&'static str>,
}

impl Context {
    /// The surroundings of `openAPIV3Schema` itself.
    pub(crate) const ROOT: Self = Self { root: true, in_meta: false, no_defaults: None };
}

/// Keywords that are not supported, and whether an empty value is ignored.
const UNSUPPORTED: [(&str, bool); 6] = [
    ("id", true),
    ("additionalItems", false),
    ("patternProperties", true),
    ("definitions", true),
    ("dependencies", false),
    ("$ref", false),
];

pub(crate) fn check(schema: &Value, context: Context, path: &FieldPath<'_>, faults: &mut Faults) {
    let Some(map) = schema.as_object() else {
        if !schema.is_null() {
            faults.invalid(path, schema, "must be a schema object");
        }
        return;
    };
    let read = Read { map, path };
    own(&read, context, faults);
    if read.flag("uniqueItems") {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        faults.forbidden(&path.field("uniqueItems"), detail);
    }
    below(&read, context, faults);
    if map.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(false)) {
        let path = path.field("x-kubernetes-preserve-unknown-fields");
        faults.invalid(&path, &Value::Bool(false), "must be true or undefined");
    }
    map_type(&read, faults);
    list_type(&read, faults);
}

fn own(read: &Read<'_>, context: Context, faults: &mut Faults) {
    let path = read.path;
    let ty = read.text("type");
    if !ty.is_empty() && Type::of(ty).is_none() {
        faults.not_supported(&path.field("type"), &ty.into(), &Type::NAMES);
    }
    if let (Some(_), Some(reason)) = (read.get("default"), context.no_defaults) {
        faults.forbidden(&path.field("default"), format!("must not be set {reason}"));
    }
    for (keyword, may_be_empty) in UNSUPPORTED {
        let Some(value) = read.get(keyword) else { continue };
        let empty = match value {
            Value::String(text) => text.is_empty(),
            Value::Object(map) => map.is_empty(),
            _ => false,
        };
        if !(empty && may_be_empty) {
            faults.forbidden(&path.field(keyword), format!("{keyword} is not supported"));
        }
    }
    if ty == "null" {
        faults.forbidden(&path.field("type"), "type cannot be set to null, use nullable as an alternative");
    }
    if read.get("items").and_then(Value::as_array).is_some_and(|items| !items.is_empty()) {
        faults.forbidden(&path.field("items"), "items must be a schema object and not an array");
    }
    if context.in_meta && read.flag("x-kubernetes-embedded-resource") {
        faults.forbidden(&path.field("x-kubernetes-embedded-resource"), "must not be used inside of resource meta");
    }
    let pattern = read.text("pattern");
    if let Err(reason) = Pattern::new(pattern) {
        let detail = format!("must be a valid regular expression, but isn't: {reason}");
        faults.invalid_text(&path.field("pattern"), pattern, detail);
    }
}

fn below(read: &Read<'_>, context: Context, faults: &mut Faults) {
    let path = read.path;
    let inner = Context { root: false, ..context };
    let properties = read.object("properties");
    if let Some(additional) = read.get("additionalProperties") {
        let path = path.field("additionalProperties");
        if properties.is_some_and(|map| !map.is_empty()) && additional != &Value::Bool(true) {
            faults.forbidden(&path, "additionalProperties and properties are mutual exclusive");
        }
        if !additional.is_boolean() {
            let mut inner = inner;
            if context.in_meta {
                inner.no_defaults = Some("inside additionalProperties applying to object metadata");
            }
            check(additional, inner, &path, faults);
        }
    }
    let resource = context.root || read.flag("x-kubernetes-embedded-resource");
    let below = path.field("properties");
    for (name, schema) in properties.into_iter().flatten() {
        let mut inner = inner;
        if resource && is_meta(name) {
            inner.in_meta = true;
            if context.root {
                inner.no_defaults = Some(match name.as_str() {
                    "apiVersion" => "in top-level apiVersion",
                    "kind" => "in top-level kind",
                    _ => "in top-level metadata",
                });
            }
        }
        check(schema, inner, &below.key(name), faults);
    }
    if let Some(not) = read.get("not") {
        check(not, inner, &path.field("not"), faults);
    }
    for keyword in ["allOf", "oneOf", "anyOf"] {
        let below = path.field(keyword);
        for (at, schema) in read.list(keyword).iter().enumerate() {
            check(schema, inner, &below.index(at), faults);
        }
    }
    if let Some(items) = read.get("items").filter(|items| !items.is_array()) {
        check(items, inner, &path.field("items"), faults);
    }
}

fn map_type(read: &Read<'_>, faults: &mut Faults) {
    let Some(map_type) = read.get("x-kubernetes-map-type") else { return };
    typed(read, "object", "x-kubernetes-map-type", faults);
    let name = map_type.as_str().unwrap_or_default();
    if !matches!(name, "atomic" | "granular") {
        faults.not_supported(&read.path.field("x-kubernetes-map-type"), map_type, &["atomic", "granular"]);
    }
}

/// Validates the type that a keyword requires.
fn typed(read: &Read<'_>, wanted: &str, keyword: &str, faults: &mut Faults) -> bool {
    let path = read.path.field("type");
    let detail = format!("must be {wanted} if {keyword} is specified");
    match read.text("type") {
        ty if ty == wanted => return true,
        "" => faults.required(&path, detail),
        ty => faults.invalid_text(&path, ty, detail),
    }
    false
}

fn list_type(read: &Read<'_>, faults: &mut Faults) {
    let path = read.path;
    let key_path = path.field("x-kubernetes-list-map-keys");
    let type_path = path.field("x-kubernetes-list-type");
    let keys: Vec<&str> = read.list("x-kubernetes-list-map-keys").iter().filter_map(Value::as_str).collect();
    let given = read.get("x-kubernetes-list-type");
    let list_type = given.and_then(Value::as_str).unwrap_or_default();
    let items_path = path.field("items");
    let items = read.object("items").map(|map| Read { map, path: &items_path });
    if let Some(given) = given {
        if typed(read, "array", "x-kubernetes-list-type", faults)
            && let ("set", Some(items)) = (list_type, &items)
        {
            let (keyword, fits) = match items.text("type") {
                "array" => ("x-kubernetes-list-type", matches!(items.text("x-kubernetes-list-type"), "" | "atomic")),
                "object" => ("x-kubernetes-map-type", items.text("x-kubernetes-map-type") == "atomic"),
                _ => ("", true),
            };
            if !fits {
                let value = items.get(keyword).cloned().unwrap_or_default();
                let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
                faults.invalid(&items_path.field(keyword), &value, detail);
            }
        }
        if !matches!(list_type, "atomic" | "set" | "map") {
            faults.not_supported(&type_path, given, &["atomic", "set", "map"]);
        }
    }
    if !keys.is_empty() && list_type != "map" {
        let detail = "must be map if x-kubernetes-list-map-keys is non-empty";
        match given {
            None => faults.required(&type_path, detail),
            Some(given) => faults.invalid(&type_path, given, detail),
        }
    }
    if list_type == "map" {
        if keys.is_empty() {
            faults.required(&key_path, "must not be empty if x-kubernetes-list-type is map");
        }
        match &items {
            None => faults.required(&items_path, "must have a schema if x-kubernetes-list-type is map"),
            Some(items) => map_keys(items, &keys, &key_path, faults),
        }
    }
    if let (true, Some(items)) = (matches!(list_type, "set" | "map"), &items) {
        if items.flag("nullable") {
            let detail = format!("cannot be nullable when x-kubernetes-list-type is {list_type}");
            faults.forbidden(&items_path.field("nullable"), detail);
        }
        if list_type == "map" {
            named_always(items, &keys, faults);
        }
    }
}

/// Validates that the elements of a map list are objects with the key fields.
fn map_keys(items: &Read<'_>, keys: &[&str], key_path: &FieldPath<'_>, faults: &mut Faults) {
    let ty = items.text("type");
    if ty != "object" {
        let detail = "must be object if parent array's x-kubernetes-list-type is map";
        return faults.invalid_text(&items.path.field("type"), ty, detail);
    }
    let properties = items.path.field("properties");
    let all = Value::from(keys.to_vec());
    let mut seen = HashSet::new();
    for key in keys {
        match items.object("properties").and_then(|map| map.get(*key)).and_then(Value::as_object) {
            Some(schema) => {
                let ty = schema.get("type").and_then(Value::as_str).unwrap_or_default();
                if matches!(ty, "array" | "object") {
                    let detail = "must be a scalar type if parent array's x-kubernetes-list-type is map";
                    faults.invalid_text(&properties.key(key).field("type"), ty, detail);
                }
            }
            None => faults.invalid(key_path, &all, "entries must all be names of item properties"),
        }
        if !seen.insert(key) {
            faults.invalid(key_path, &all, "must not contain duplicate entries");
        }
    }
}

/// Validates that every element of a map list has its key fields: they are required or have a default.
fn named_always(items: &Read<'_>, keys: &[&str], faults: &mut Faults) {
    let required: HashSet<&str> = items.list("required").iter().filter_map(Value::as_str).collect();
    let properties = items.path.field("properties");
    for key in keys {
        let Some(schema) = items.object("properties").and_then(|map| map.get(*key)).and_then(Value::as_object) else {
            continue;
        };
        let path = properties.key(key);
        if !required.contains(key) && schema.get("default").is_none_or(Value::is_null) {
            let detail =
                "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property";
            faults.required(&path.field("default"), detail);
        }
        if schema.get("nullable") == Some(&Value::Bool(true)) {
            let detail = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable";
            faults.forbidden(&path.field("nullable"), detail);
        }
    }
}

/// Reads keywords leniently: [`super::Schema::parse`] reports values of the wrong type.
struct Read<'a> {
    map: &'a Map<String, Value>,
    path: &'a FieldPath<'a>,
}

impl<'a> Read<'a> {
    fn get(&self, key: &str) -> Option<&'a Value> {
        self.map.get(key).filter(|value| !value.is_null())
    }

    fn text(&self, key: &str) -> &'a str {
        self.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    fn flag(&self, key: &str) -> bool {
        self.get(key) == Some(&Value::Bool(true))
    }

    fn list(&self, key: &str) -> &'a [Value] {
        self.get(key).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    fn object(&self, key: &str) -> Option<&'a Map<String, Value>> {
        self.get(key).and_then(Value::as_object)
    }
}
