//! `apiVersion`, `kind` and `metadata` of embedded resources.
//!
//! Follows upstream's `pkg/apiserver/schema/objectmeta/{algorithm,coerce,validation}.go`.

use objects::canonical::{self, Warning};
use objects::validation::names::dns_1035_label;
use objects::{Cause, Kind};
use serde_json::{Map, Value, json};

use super::model::Schema;
use super::prune::is_meta;
use crate::faults::Faults;
use crate::field_path::FieldPath;

/// The message of metadata in the field table.
pub(crate) const OBJECT_META: &str = "k8s.io.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// Which metadata is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Meta {
    /// Of embedded resources, as the schema marks them.
    Embedded,
    /// Of embedded resources and of the value itself.
    Own,
}

/// Removes fields that `ObjectMeta` does not have, and returns their paths; see [`Schema::coerce`].
pub(crate) fn coerce(
    schema: &Schema,
    value: &mut Value,
    whose: Meta,
    drop_invalid: bool,
) -> Result<Vec<String>, Cause> {
    let mut walk = Coercion { drop_invalid, unknown: Vec::new() };
    walk.value(schema, value, whose == Meta::Own, &FieldPath::ROOT)?;
    walk.unknown.sort();
    Ok(walk.unknown)
}

struct Coercion {
    drop_invalid: bool,
    unknown: Vec<String>,
}

impl Coercion {
    fn value(&mut self, schema: &Schema, value: &mut Value, own: bool, path: &FieldPath<'_>) -> Result<(), Cause> {
        match value {
            Value::Object(map) => {
                if own || schema.extensions.embedded_resource {
                    self.meta(map, path)?;
                }
                for (key, below) in map.iter_mut() {
                    if let Some(child) = schema.properties.get(key) {
                        self.value(child, below, false, &path.field(key))?;
                    } else if let Some(child) = schema.child(key) {
                        self.value(child, below, false, &path.key(key))?;
                    }
                }
            }
            Value::Array(items) => {
                if let Some(child) = schema.items.as_deref() {
                    for (at, item) in items.iter_mut().enumerate() {
                        self.value(child, item, false, &path.index(at))?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn meta(&mut self, map: &mut Map<String, Value>, path: &FieldPath<'_>) -> Result<(), Cause> {
        for key in ["apiVersion", "kind"] {
            if map.get(key).is_some_and(|value| !value.is_string()) {
                match map.remove(key) {
                    Some(value) if !self.drop_invalid => {
                        return Err(refused(&path.field(key), &value, "must be a string"));
                    }
                    _ => {}
                }
            }
        }
        let path = path.field("metadata");
        let Some(metadata) = map.get_mut("metadata") else { return Ok(()) };
        match canonical::check_message(OBJECT_META, metadata) {
            Ok(warnings) => {
                for warning in warnings {
                    if let (Warning::Unknown(field), true) = (warning, self.unknown.len() < crate::faults::CAUSES_MAX) {
                        self.unknown.push(format!("{path}.{field}"));
                    }
                }
            }
            Err(_) if self.drop_invalid => match metadata.as_object_mut() {
                Some(fields) => fields.retain(|key, value| {
                    canonical::check_message(
                        OBJECT_META,
                        &Value::Object(Map::from_iter([(key.clone(), value.clone())])),
                    )
                    .is_ok()
                }),
                None => {
                    map.remove("metadata");
                    return Ok(());
                }
            },
            Err(status) => return Err(refused(&path, metadata, &status.message)),
        }
        // The type was checked above. Fields that the type omits when they are empty are removed.
        if canonical::canonicalize_message(OBJECT_META, metadata).is_ok()
            && let Some(fields) = metadata.as_object_mut()
        {
            fields.retain(|key, _| !is_meta(key));
        }
        Ok(())
    }
}

fn refused(path: &FieldPath<'_>, value: &Value, detail: &str) -> Cause {
    objects::validation::invalid(&path.to_string(), value, detail)
}

/// Validates the metadata of embedded resources.
pub(crate) fn check(schema: &Schema, value: &Value, whose: Meta, path: &FieldPath<'_>) -> Vec<Cause> {
    let mut faults = Faults::default();
    walk(schema, value, whose == Meta::Own, path, &mut faults);
    faults.into_causes()
}

fn walk(schema: &Schema, value: &Value, own: bool, path: &FieldPath<'_>, faults: &mut Faults) {
    match value {
        Value::Object(map) => {
            if own || schema.extensions.embedded_resource {
                resource(map, path, faults);
            }
            for (key, below) in map {
                if let Some(child) = schema.properties.get(key) {
                    walk(child, below, false, &path.field(key), faults);
                } else if let Some(child) = schema.child(key) {
                    walk(child, below, false, &path.key(key), faults);
                }
            }
        }
        Value::Array(items) => {
            if let Some(child) = schema.items.as_deref() {
                for (at, item) in items.iter().enumerate() {
                    walk(child, item, false, &path.index(at), faults);
                }
            }
        }
        _ => {}
    }
}

fn resource(map: &Map<String, Value>, path: &FieldPath<'_>, faults: &mut Faults) {
    for key in ["apiVersion", "kind"] {
        let path = path.field(key);
        match map.get(key) {
            None => faults.required(&path, ""),
            Some(Value::String(text)) if text.is_empty() => faults.required(&path, ""),
            Some(Value::String(text)) if key == "kind" => {
                let wrong = dns_1035_label(&text.to_lowercase());
                if !wrong.is_empty() {
                    let detail = format!("may have mixed case, but should otherwise match: {}", wrong.join(","));
                    faults.invalid_text(&path, text, detail);
                }
            }
            Some(Value::String(text)) => {
                if text.matches('/').count() > 1 {
                    faults.invalid_text(&path, text, format!("unexpected GroupVersion string: {text}"));
                }
            }
            Some(other) => faults.invalid(&path, other, "must be a string"),
        }
    }
    let Some(metadata) = map.get("metadata") else { return };
    if let Err(status) = canonical::check_message(OBJECT_META, metadata) {
        return faults.invalid(&path.field("metadata"), metadata, status.message);
    }
    object_meta(metadata, path, faults);
}

/// Validates metadata by the rules of all objects, except that the name is optional and may be any path segment.
fn object_meta(metadata: &Value, path: &FieldPath<'_>, faults: &mut Faults) {
    let name = metadata["name"].as_str().unwrap_or_default();
    if !name.is_empty() {
        let path = path.field("metadata");
        let name_path = path.field("name");
        for detail in path_segment(name) {
            faults.invalid_text(&name_path, name, detail);
        }
    }
    let mut anonymous = metadata.clone();
    anonymous["name"] = json!("fakename");
    if let Some(fields) = anonymous.as_object_mut() {
        fields.remove("generateName");
    }
    let namespaced = metadata["namespace"].as_str().is_some_and(|namespace| !namespace.is_empty());
    let kind = Kind::undeclared("", "", "", "", namespaced);
    let above = path.to_string();
    faults.extend(objects::validation::create(&kind, &json!({ "metadata": anonymous })).into_iter().map(
        |mut cause| {
            if !above.is_empty() {
                cause.field = format!("{above}.{}", cause.field);
            }
            cause
        },
    ));
}

/// Why a name is not a valid path segment of a URL (`apimachinery/pkg/api/validation/path/name.go`).
fn path_segment(name: &str) -> Vec<String> {
    if matches!(name, "." | "..") {
        return vec![format!("may not be '{name}'")];
    }
    let held = ['/', '%'].into_iter().filter(|letter| name.contains(*letter));
    held.map(|letter| format!("may not contain '{letter}'")).collect()
}
