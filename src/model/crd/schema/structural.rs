//! Validation that a schema is structural: which keywords are allowed where.
//!
//! Follows upstream's `pkg/apiserver/schema/{validation,complete}.go`.

use objects::{Cause, CompactSort};
use serde_json::Value;

use super::model::{Additional, Extensions, Schema, Type, ValueValidations};
use crate::faults::Faults;
use crate::field_path::FieldPath;

/// Validates that a schema is structural; the errors are sorted.
pub(crate) fn check(schema: &Schema, path: &FieldPath<'_>) -> Vec<Cause> {
    let mut faults = Faults::default();
    structure(schema, Level::Root, path, &mut faults);
    complete(schema, Some(schema), path, path, &mut faults);
    let mut causes = faults.into_causes();
    causes.compact_sort_by(|a, b| (&a.field, &a.message).cmp(&(&b.field, &b.message)));
    causes
}

/// The position of a schema.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

fn structure(schema: &Schema, level: Level, path: &FieldPath<'_>, faults: &mut Faults) {
    let extensions = &schema.extensions;
    let items = path.field("items");
    match &schema.items {
        Some(child) => structure(child, Level::Item, &items, faults),
        None if schema.ty == Some(Type::Array) => faults.required(&items, "must be specified"),
        None => {}
    }
    let properties = path.field("properties");
    for (name, child) in &schema.properties {
        structure(child, Level::Field, &properties.key(name), faults);
    }
    let additional = path.field("additionalProperties");
    if schema.additional != Additional::Unspecified {
        if level == Level::Root {
            faults.forbidden(&additional, "must not be used at the root");
        }
        if extensions.embedded_resource {
            faults.forbidden(&additional, "must not be used if x-kubernetes-embedded-resource is set");
        }
    }
    if let Additional::Schema(child) = &schema.additional {
        structure(child, Level::Field, &additional, faults);
    }
    exclusions(extensions, path, faults);
    if let Some(validations) = &schema.validations {
        let pattern = is_number_or_text(&validations.any_of);
        let first = validations.all_of.first().and_then(|first| first.validations.as_ref());
        let first_pattern = first.is_some_and(|first| is_number_or_text(&first.any_of));
        values(validations, pattern, first_pattern, path, faults);
    }
    types(schema, level, path, faults);
    if level == Level::Root || extensions.embedded_resource {
        for name in ["kind", "apiVersion"] {
            if let Some(child) = schema.properties.get(name).filter(|child| child.ty != Some(Type::String)) {
                faults.invalid(&properties.key(name).field("type"), &type_name(child), "must be string");
            }
        }
    }
    if let Some(child) = schema.properties.get("metadata") {
        let path = properties.key("metadata");
        if (level == Level::Root || extensions.embedded_resource) && child.ty != Some(Type::Object) {
            faults.invalid(&path.field("type"), &type_name(child), "must be object");
        }
        if level == Level::Root && !names_only(child) {
            let detail =
                "must not specify anything other than name and generateName, but metadata is implicitly specified";
            faults.forbidden(&path, detail);
        }
    }
    if extensions.embedded_resource && !extensions.preserve_unknown_fields && schema.properties.is_empty() {
        let detail =
            "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
        faults.required(&properties, detail);
    }
}

fn types(schema: &Schema, level: Level, path: &FieldPath<'_>, faults: &mut Faults) {
    let extensions = &schema.extensions;
    let path = path.field("type");
    if extensions.embedded_resource && schema.ty != Some(Type::Object) {
        let detail = "must be object if x-kubernetes-embedded-resource is true";
        match schema.ty {
            None => faults.required(&path, detail),
            Some(ty) => faults.invalid_text(&path, ty.name(), detail),
        }
    } else if schema.ty.is_none() && !extensions.int_or_string && !extensions.preserve_unknown_fields {
        let of = match level {
            Level::Root => "at the root",
            Level::Item => "for specified array items",
            Level::Field => "for specified object fields",
        };
        faults.required(&path, format!("must not be empty {of}"));
    }
    if let (Level::Root, Some(ty)) = (level, schema.ty.filter(|ty| *ty != Type::Object)) {
        faults.invalid_text(&path, ty.name(), "must be object at the root");
    }
}

fn type_name(schema: &Schema) -> Value {
    Value::String(schema.ty.map_or("", Type::name).to_owned())
}

/// Whether a schema of the root's metadata specifies nothing but `name` and `generateName`. Its default is validated
/// with the keywords.
fn names_only(metadata: &Schema) -> bool {
    let named = metadata.properties.keys().all(|name| name == "name" || name == "generateName");
    let rest = Schema { ty: None, default: None, properties: Default::default(), ..metadata.clone() };
    named && rest == Schema::default()
}

fn exclusions(extensions: &Extensions, path: &FieldPath<'_>, faults: &mut Faults) {
    if !extensions.int_or_string {
        return;
    }
    for (set, key) in [
        (extensions.preserve_unknown_fields, "x-kubernetes-preserve-unknown-fields"),
        (extensions.embedded_resource, "x-kubernetes-embedded-resource"),
    ] {
        if set {
            faults.invalid(&path.field(key), &Value::Bool(true), "must be false if x-kubernetes-int-or-string is true");
        }
    }
}

/// Whether alternatives are exactly "an integer or a string", which is allowed beside int-or-string.
fn is_number_or_text(any_of: &[Schema]) -> bool {
    let only = |ty: Type| Schema { ty: Some(ty), ..Schema::default() };
    matches!(any_of, [first, second] if *first == only(Type::Integer) && *second == only(Type::String))
}

fn values(
    validations: &ValueValidations,
    skip_any_of: bool,
    skip_first: bool,
    path: &FieldPath<'_>,
    faults: &mut Faults,
) {
    if !skip_any_of {
        list(&validations.any_of, &path.field("anyOf"), faults);
    }
    let all_of = path.field("allOf");
    for (at, schema) in validations.all_of.iter().enumerate() {
        nested(schema, skip_first && at == 0, &all_of.index(at), faults);
    }
    list(&validations.one_of, &path.field("oneOf"), faults);
    if let Some(not) = &validations.not {
        nested(not, false, &path.field("not"), faults);
    }
}

fn list(schemas: &[Schema], path: &FieldPath<'_>, faults: &mut Faults) {
    for (at, schema) in schemas.iter().enumerate() {
        nested(schema, false, &path.index(at), faults);
    }
}

/// A schema inside of `allOf`, `anyOf`, `oneOf` or `not`: it may only have value validations.
fn nested(schema: &Schema, skip_any_of: bool, path: &FieldPath<'_>, faults: &mut Faults) {
    if let Some(validations) = &schema.validations {
        values(validations, skip_any_of, false, path, faults);
    }
    if let Some(child) = &schema.items {
        nested(child, false, &path.field("items"), faults);
    }
    let properties = path.field("properties");
    for (name, child) in &schema.properties {
        nested(child, false, &properties.key(name), faults);
    }
    let extensions = &schema.extensions;
    let allows_additional = matches!(schema.additional, Additional::Allowed(true) | Additional::Schema(_));
    for (said, key, should) in [
        (schema.ty.is_some(), "type", "empty"),
        (allows_additional, "additionalProperties", "undefined"),
        (schema.default.is_some(), "default", "undefined"),
        (!schema.title.is_empty(), "title", "empty"),
        (!schema.description.is_empty(), "description", "empty"),
        (schema.nullable, "nullable", "false"),
        (extensions.preserve_unknown_fields, "x-kubernetes-preserve-unknown-fields", "false"),
        (extensions.embedded_resource, "x-kubernetes-embedded-resource", "false"),
        (extensions.int_or_string, "x-kubernetes-int-or-string", "false"),
        (!extensions.list_map_keys.is_empty(), "x-kubernetes-list-map-keys", "empty"),
        (extensions.list_type.is_some(), "x-kubernetes-list-type", "undefined"),
        (extensions.map_type.is_some(), "x-kubernetes-map-type", "undefined"),
        (!extensions.rules.is_empty(), "x-kubernetes-validations", "empty"),
    ] {
        if said {
            faults.forbidden(&path.field(key), format!("must be {should} to be structural"));
        }
    }
    if schema.properties.contains_key("metadata") {
        faults.forbidden(&properties.key("metadata"), "must not be specified in a nested context");
    }
}

/// Validates that the structure specifies all fields that value validations mention. `said` is a schema with value
/// validations, at `by`; `structure` is the schema of the same value, at `path`.
fn complete(said: &Schema, structure: Option<&Schema>, path: &FieldPath<'_>, by: &FieldPath<'_>, faults: &mut Faults) {
    let Some(validations) = &said.validations else { return };
    let junctors = [("allOf", &validations.all_of), ("anyOf", &validations.any_of), ("oneOf", &validations.one_of)];
    for (key, schemas) in junctors {
        let by = by.field(key);
        for (at, schema) in schemas.iter().enumerate() {
            complete_nested(schema, structure, path, &by.index(at), faults);
        }
    }
    if let Some(not) = &validations.not {
        complete_nested(not, structure, path, &by.field("not"), faults);
    }
}

fn complete_nested(
    said: &Schema,
    structure: Option<&Schema>,
    path: &FieldPath<'_>,
    by: &FieldPath<'_>,
    faults: &mut Faults,
) {
    let Some(structure) = structure else {
        return faults.required(path, format!("because it is defined in {by}"));
    };
    complete(said, Some(structure), path, by, faults);
    if let Some(child) = &said.items {
        complete_nested(child, structure.items.as_deref(), &path.field("items"), &by.field("items"), faults);
    }
    let (properties, by_properties) = (path.field("properties"), by.field("properties"));
    for (name, child) in &said.properties {
        let below = structure.properties.get(name);
        complete_nested(child, below, &properties.key(name), &by_properties.key(name), faults);
    }
}
