//! Type checks of decoded values against the field table, and detection of unknown fields.

use serde_json::{Map, Value};

use super::path::Path;
use super::warning::{WARNINGS_MAX, Warning};
use super::{bytes, carries_type, is_type_key};
use crate::fields::{self, Label, Message, SCHEMA, SchemaAlternative, Type};
use crate::quantity::Quantity;
use crate::time;

/// Checks a value against a message; returns its unknown fields. The error is upstream's text for the first value of a
/// wrong type.
pub(super) fn check(message: &str, value: &Value) -> Result<Vec<Warning>, String> {
    let message = fields::message(message).ok_or_else(|| format!("no field table for {message}"))?;
    let mut warnings = Vec::new();
    let map = value.as_object().ok_or_else(|| wrong(message, &Path::Root, value, message.name))?;
    object(message, &Path::Root, map, true, &mut warnings)?;
    Ok(warnings)
}

fn object(
    message: &Message,
    parent: &Path<'_>,
    map: &Map<String, Value>,
    typed: bool,
    warnings: &mut Vec<Warning>,
) -> Result<(), String> {
    for (key, value) in map {
        let path = Path::Field(parent, key);
        let Some(field) = message.field(key) else {
            if typed && is_type_key(key) {
                if !value.is_string() && !value.is_null() {
                    return Err(wrong(message, &path, value, "string"));
                }
            } else if warnings.len() < WARNINGS_MAX {
                warnings.push(Warning::Unknown(path.text()));
            }
            continue;
        };
        if value.is_null() {
            continue;
        }
        let (ty, inner) = (field.ty, carries_type(message, field));
        match (field.label, value) {
            (Label::Single, value) => one(message, ty, &path, value, inner, warnings)?,
            (Label::Repeated, Value::Array(list)) => {
                for (index, element) in list.iter().enumerate() {
                    one(message, ty, &Path::Index(&path, index), element, inner, warnings)?;
                }
            }
            (Label::Map, Value::Object(map)) => {
                for (name, element) in map {
                    one(message, ty, &Path::Entry(&path, name), element, inner, warnings)?;
                }
            }
            (Label::Repeated, value) => return Err(wrong(message, &path, value, &format!("[]{}", go_type(ty)))),
            (Label::Map, value) => return Err(wrong(message, &path, value, &format!("map[string]{}", go_type(ty)))),
        }
    }
    Ok(())
}

/// Checks one value of a field of `message`.
fn one(
    message: &Message,
    ty: Type,
    path: &Path<'_>,
    value: &Value,
    typed: bool,
    warnings: &mut Vec<Warning>,
) -> Result<(), String> {
    let fits = match (ty, value) {
        (_, Value::Null) => true,
        (Type::Message(name), Value::Object(map)) => {
            let inner = fields::message(name).ok_or_else(|| format!("no field table for {name}"))?;
            return object(inner, path, map, typed, warnings);
        }
        (Type::SchemaOr(_), Value::Object(_)) => {
            return one(message, Type::Message(SCHEMA), path, value, typed, warnings);
        }
        (Type::SchemaOr(SchemaAlternative::Schemas), Value::Array(list)) => {
            return list.iter().enumerate().try_for_each(|(index, element)| {
                one(message, ty, &Path::Index(path, index), element, typed, warnings)
            });
        }
        (Type::SchemaOr(SchemaAlternative::Flag), Value::Bool(_)) => true,
        (Type::SchemaOr(SchemaAlternative::Names), Value::Array(list)) => list.iter().all(Value::is_string),
        (Type::String | Type::Duration, Value::String(_)) | (Type::Bool, Value::Bool(_)) => true,
        (Type::Int32 | Type::IntOrString, Value::Number(number)) => {
            number.as_i64().is_some_and(|number| i32::try_from(number).is_ok())
        }
        (Type::Int64, Value::Number(number)) => number.is_i64(),
        (Type::Uint32, Value::Number(number)) => number.as_u64().is_some_and(|number| u32::try_from(number).is_ok()),
        (Type::Uint64, Value::Number(number)) => number.is_u64(),
        (Type::Double, Value::Number(_)) | (Type::IntOrString, Value::String(_)) => true,
        (Type::Bytes, Value::String(text)) => {
            bytes::check(text).map_err(|error| {
                format!("error decoding from json: illegal base64 data in field {}: {error}", path.text())
            })?;
            true
        }
        (Type::Bytes, Value::Array(numbers)) => bytes::encode(numbers).is_some(),
        (Type::Quantity, Value::String(_) | Value::Number(_)) => {
            Quantity::from_value(value).map_err(|error| format!("field {}: {error}", path.text()))?;
            true
        }
        (Type::Time | Type::MicroTime, Value::String(text)) => {
            time::parse(text).map_err(|error| format!("field {}: {error}", path.text()))?;
            true
        }
        (Type::FieldsV1, Value::Object(_)) | (Type::RawExtension, _) => true,
        (Type::Strings, Value::Array(list)) => list.iter().all(Value::is_string),
        _ => false,
    };
    if fits { Ok(()) } else { Err(wrong(message, path, value, go_type(ty))) }
}

/// `json: cannot unmarshal string into Go struct field Container.spec.containers.ports of type int32`.
fn wrong(message: &Message, path: &Path<'_>, value: &Value, expected: &str) -> String {
    let found = match value {
        Value::Null => "null".to_owned(),
        Value::Bool(_) => "bool".to_owned(),
        Value::Number(number)
            if matches!(expected, "string" | "bool") || !number.is_f64() && number.as_i64().is_none() =>
        {
            "number".to_owned()
        }
        Value::Number(number) => format!("number {number}"),
        Value::String(_) => "string".to_owned(),
        Value::Array(_) => "array".to_owned(),
        Value::Object(_) => "object".to_owned(),
    };
    let structure = short(message.name);
    format!("json: cannot unmarshal {found} into Go struct field {structure}.{} of type {expected}", path.go_text())
}

fn go_type(ty: Type) -> &'static str {
    match ty {
        Type::String => "string",
        Type::Bool => "bool",
        Type::Int32 => "int32",
        Type::Int64 => "int64",
        Type::Uint32 => "uint32",
        Type::Uint64 => "uint64",
        Type::Double => "float64",
        Type::Bytes => "[]uint8",
        Type::Message(name) => qualified(name),
        Type::Quantity => "resource.Quantity",
        Type::IntOrString => "intstr.IntOrString",
        Type::Time => "v1.Time",
        Type::MicroTime => "v1.MicroTime",
        Type::FieldsV1 => "v1.FieldsV1",
        Type::RawExtension => "runtime.RawExtension",
        Type::SchemaOr(_) => "v1.JSONSchemaProps",
        Type::Duration => "v1.Duration",
        Type::Strings => "[]string",
    }
}

/// `v1.Pod` of `k8s.io.api.core.v1.Pod`.
fn qualified(name: &'static str) -> &'static str {
    let mut dots = name.rmatch_indices('.');
    dots.next();
    dots.next().map_or(name, |(at, _)| &name[at + 1..])
}

fn short(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}
