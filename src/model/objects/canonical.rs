//! Decoding of JSON bodies, and the canonical form in which objects are stored.
//!
//! [`decode`] checks the types of fields and collects warnings. [`canonicalize`] drops empty values and normalizes the
//! others, so that equal objects have equal bytes. Neither sets defaults (`defaulting`) nor validates (`validation`).

mod bytes;
mod check;
mod parse;
mod path;
mod warning;

use serde_json::{Map, Value};

pub use parse::{BODY_DEPTH_MAX, DEPTH_MAX, check_extent, parse};
pub(crate) use warning::WARNINGS_MAX;
pub use warning::Warning;

use crate::fields::{self, Field, Label, Message, SCHEMA, Type};
use crate::quantity::Quantity;
use crate::values::set_default;
use crate::{Kind, Status, time};

/// The message of metadata in the field table.
pub(crate) const OBJECT_META: &str = "k8s.io.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// Decodes a JSON body as `kind`, with warnings about ignored parts.
///
/// `apiVersion` and `kind` are set where the body lacks them.
///
/// # Errors
/// 400 for text that is no JSON object or nests deeper than [`DEPTH_MAX`], for a body of another kind and for values of
/// the wrong type, in upstream's words; 413 for one that holds more than 100,000 objects.
pub fn decode(kind: &Kind, body: &[u8]) -> Result<(Value, Vec<Warning>), Status> {
    let (value, repeated) = parse(body).map_err(|reason| unrecognized(kind, body, &reason))?;
    let (value, unknown) = decode_value(kind, value)?;
    let mut warnings = if kind.custom.is_some() {
        // For custom resources upstream checks fields after it has parsed the text, and lists unknown ones in the order
        // of their paths.
        repeated.into_iter().chain(unknown).collect()
    } else {
        parse::in_order(body, repeated, unknown)
    };
    warnings.truncate(WARNINGS_MAX);
    Ok((value, warnings))
}

/// As [`decode`], for a body that was parsed already (from YAML or protobuf).
///
/// # Errors
/// As [`decode`].
pub fn decode_value(kind: &Kind, mut value: Value) -> Result<(Value, Vec<Warning>), Status> {
    parse::check_extent(&value)?;
    let Some(map) = value.as_object_mut() else {
        let body = value.to_string();
        return Err(unrecognized(kind, body.as_bytes(), "json: cannot unmarshal into Go value of an object"));
    };
    let api_version = kind.api_version();
    for (key, wanted) in [("apiVersion", &api_version), ("kind", &kind.kind)] {
        set_default(map, key, wanted.as_str());
    }
    if let Some(custom) = &kind.custom {
        return custom.decode(value);
    }
    let (given_version, given_kind) = (&value["apiVersion"], &value["kind"]);
    if given_kind != kind.kind.as_str() {
        let given = given_kind.as_str().unwrap_or("?");
        let version = given_version.as_str().unwrap_or("?");
        let version = version.rsplit('/').next().unwrap_or(version);
        return Err(Status::bad_request(format!(
            "{given} in version \"{version}\" cannot be handled as a {}: the kind in the data ({given}) does not match the \
             expected kind ({})",
            kind.kind, kind.kind
        )));
    }
    if given_version != api_version.as_str() {
        return Err(Status::bad_request(format!(
            "the API version in the data ({}) does not match the expected API version ({api_version})",
            given_version.as_str().unwrap_or("?"),
        )));
    }
    let warnings = check::check(&kind.message, &value)
        .map_err(|fault| Status::bad_request(format!("{}{fault}", handled_as(kind))))?;
    Ok((value, warnings))
}

/// Checks a value against any message of the field table, as options and subresource bodies have them.
///
/// # Errors
/// 400 in upstream's words when a value has the wrong type.
pub fn check_message(message: &str, value: &Value) -> Result<Vec<Warning>, Status> {
    check::check(message, value).map_err(Status::bad_request)
}

/// The error that strict field validation makes of warnings; `None` without warnings.
pub fn strict(kind: &Kind, warnings: &[Warning]) -> Option<Status> {
    if warnings.is_empty() {
        return None;
    }
    let fields = warnings.iter().filter(|one| !matches!(one, Warning::DuplicateInYaml { .. })).map(Warning::to_string);
    let list: Vec<String> = yaml_errors(warnings).into_iter().chain(fields).collect();
    Some(Status::bad_request(format!("{}strict decoding error: {}", handled_as(kind), list.join(", "))))
}

/// The warnings about duplicate keys in YAML as one error, in upstream's words; `None` without any.
pub fn yaml_errors(warnings: &[Warning]) -> Option<String> {
    let duplicates = warnings.iter().filter(|one| matches!(one, Warning::DuplicateInYaml { .. }));
    let lines: Vec<String> = duplicates.map(Warning::to_string).collect();
    (!lines.is_empty()).then(|| format!("yaml: unmarshal errors:\n  {}", lines.join("\n  ")))
}

/// Brings a value of `kind` into canonical form: equal objects have equal bytes.
///
/// Removes nulls, unknown fields and what Go's `omitempty` leaves out, adds fields that Go always writes, and
/// normalizes quantities and times. Idempotent.
///
/// # Errors
/// 400 when a quantity or a time does not parse (which [`decode`] would have refused).
pub fn canonicalize(kind: &Kind, value: &mut Value) -> Result<(), Status> {
    if kind.message.is_empty() {
        // A kind without field table has a schema of its own; only its metadata is handled here.
        return match value.get_mut("metadata") {
            Some(metadata) if metadata.is_object() => canonicalize_message(OBJECT_META, metadata),
            _ => Ok(()),
        };
    }
    canonicalize_message(&kind.message, value)
}

/// As [`canonicalize`], for a changed copy of `old`, which must be canonical. Skips a spec or status that equals the old
/// one: comparing is cheaper.
///
/// # Errors
/// As [`canonicalize`].
pub fn canonicalize_changes(kind: &Kind, old: &Value, value: &mut Value) -> Result<(), Status> {
    let is_unchanged = |key: &str, value: &Value| matches!(key, "spec" | "status") && old.get(key) == Some(value);
    match (fields::message(&kind.message), value) {
        (Some(message), Value::Object(map)) => object_except(message, map, true, is_unchanged),
        (_, value) => canonicalize(kind, value),
    }
}

/// Like [`canonicalize`], for a value of any message of the field table; `apiVersion` and `kind` stay.
///
/// # Errors
/// 400 as for [`canonicalize`], and for a message that the table lacks.
pub fn canonicalize_message(message: &str, value: &mut Value) -> Result<(), Status> {
    let message = fields::message(message).ok_or_else(|| Status::internal(format!("no field table for {message}")))?;
    match value.as_object_mut() {
        Some(map) => object(message, map, true),
        None => Err(Status::bad_request("the object is not a JSON object")),
    }
}

fn object(message: &Message, map: &mut Map<String, Value>, typed: bool) -> Result<(), Status> {
    object_except(message, map, typed, |_, _| false)
}

fn object_except(
    message: &Message,
    map: &mut Map<String, Value>,
    typed: bool,
    is_canonical: impl Fn(&str, &Value) -> bool,
) -> Result<(), Status> {
    let mut fault = None;
    map.retain(|key, value| {
        if fault.is_some() || is_canonical(key, value) {
            return true;
        }
        let Some(field) = message.field(key) else {
            return typed && is_type_key(key) && value.as_str().is_some_and(|text| !text.is_empty());
        };
        if value.is_null() {
            return false;
        }
        if let Err(status) = one(message, field, value) {
            fault = Some(status);
            return true;
        }
        !omitted(field, value) || is_heard_empty(message, field)
    });
    fill_required(message, map);
    fault.map_or(Ok(()), Err)
}

fn one(message: &Message, field: &Field, value: &mut Value) -> Result<(), Status> {
    if field.ty == Type::String && field.label == Label::Single {
        return Ok(());
    }
    let typed = carries_type(message, field);
    match field.label {
        Label::Single => scalar(field, value, typed),
        Label::Repeated => value.as_array_mut().map_or(Ok(()), |list| {
            list.iter_mut().try_for_each(|element| {
                unnull(field, element);
                scalar(field, element, typed)
            })
        }),
        Label::Map => value.as_object_mut().map_or(Ok(()), |map| {
            map.values_mut().try_for_each(|element| {
                unnull(field, element);
                scalar(field, element, typed)
            })
        }),
    }
}

fn scalar(field: &Field, value: &mut Value, typed: bool) -> Result<(), Status> {
    match field.ty {
        Type::Message(name) => match (fields::message(name), value.as_object_mut()) {
            (Some(message), Some(map)) => object(message, map, typed),
            _ => Ok(()),
        },
        Type::Quantity => {
            let quantity = Quantity::from_value(value).map_err(|error| Status::bad_request(error.to_string()))?;
            *value = Value::String(quantity.to_string());
            Ok(())
        }
        Type::SchemaOr(_) => {
            let Some(schema) = fields::message(SCHEMA) else { return Ok(()) };
            let schemas = match value {
                Value::Array(list) => list.iter_mut().collect(),
                one => vec![one],
            };
            let mut maps = schemas.into_iter().filter_map(Value::as_object_mut);
            maps.try_for_each(|map| object(schema, map, false))
        }
        Type::Bytes => {
            match value {
                Value::String(text) => bytes::respell(text),
                Value::Array(numbers) => *value = Value::String(bytes::encode(numbers).unwrap_or_default()),
                _ => {}
            }
            Ok(())
        }
        Type::Time => respell(value, "0000-00-00T00:00:00Z".len(), time::format),
        Type::MicroTime => respell(value, "0000-00-00T00:00:00.000000Z".len(), time::format_micro),
        _ => Ok(()),
    }
}

/// Rewrites a time, unless it is in UTC and has the canonical length already.
fn respell(value: &mut Value, length: usize, format: fn(jiff::Timestamp) -> String) -> Result<(), Status> {
    if let Some(text) = value.as_str() {
        let time = time::parse(text).map_err(|error| Status::bad_request(error.to_string()))?;
        if text.len() != length || !text.ends_with('Z') {
            *value = Value::String(format(time));
        }
    }
    Ok(())
}

/// Go decodes a null inside a list or a map as the zero value.
fn unnull(field: &Field, value: &mut Value) {
    if value.is_null() {
        *value = zero(field.ty);
    }
}

/// Go's zero value of a type.
pub(crate) fn zero(ty: Type) -> Value {
    match ty {
        Type::String | Type::Bytes => Value::String(String::new()),
        Type::Duration => Value::String("0s".into()),
        Type::Bool => Value::Bool(false),
        Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Double | Type::IntOrString => Value::from(0),
        Type::Quantity => Value::String("0".into()),
        Type::Message(_) => Value::Object(Map::new()),
        Type::Strings => Value::Array(Vec::new()),
        Type::Time | Type::MicroTime | Type::FieldsV1 | Type::RawExtension | Type::SchemaOr(_) => Value::Null,
    }
}

/// Whether Go's `omitempty` leaves the value out. Structs are kept even when empty: `emptyDir: {}` has a meaning, and
/// so has `maxUnavailable: 0`.
pub(crate) fn omitted(field: &Field, value: &Value) -> bool {
    if field.required {
        return false;
    }
    match (field.label, value) {
        // Go writes its zero time as null.
        (Label::Single, Value::String(text)) if matches!(field.ty, Type::Time | Type::MicroTime) => {
            matches!(text.as_str(), "0001-01-01T00:00:00Z" | "0001-01-01T00:00:00.000000Z")
        }
        (Label::Single, Value::String(text)) => {
            text.is_empty() && !field.pointer && matches!(field.ty, Type::String | Type::Bytes)
        }
        (Label::Single, Value::Bool(false)) => !field.pointer && field.ty == Type::Bool,
        (Label::Single, Value::Number(number)) => {
            let counts = matches!(field.ty, Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Double);
            counts && !field.pointer && number.as_f64() == Some(0.0)
        }
        (Label::Repeated, Value::Array(list)) => list.is_empty(),
        (Label::Map, Value::Object(map)) => map.is_empty(),
        _ => false,
    }
}

/// Whether an empty list differs from an absent one: defaulting fills the absent list, and validation refuses the empty
/// one, so that none is ever stored.
fn is_heard_empty(message: &Message, field: &Field) -> bool {
    (message.name, field.json) == ("k8s.io.api.autoscaling.v2.HPAScalingRules", "policies")
}

/// Adds the fields that upstream always writes, so that clients can rely on them, and an absent field is stored like an
/// empty one: required scalars and lists (`replicas: 0`), and structs that are no pointers (`status: {}`).
fn fill_required(message: &Message, map: &mut Map<String, Value>) {
    for field in message.always_written() {
        if !map.contains_key(field.json) {
            map.insert(field.json.to_owned(), filling(field));
        }
    }
}

/// The value of an absent field.
fn filling(field: &Field) -> Value {
    let mut value = match field.label {
        Label::Single => zero(field.ty),
        Label::Repeated => Value::Array(Vec::new()),
        Label::Map => Value::Object(Map::new()),
    };
    if let (Label::Single, Type::Message(name), Value::Object(map)) = (field.label, field.ty, &mut value)
        && let Some(message) = fields::message(name)
    {
        fill_required(message, map);
    }
    value
}

fn is_type_key(key: &str) -> bool {
    key == "apiVersion" || key == "kind"
}

/// Whether the objects in a field carry `apiVersion` and `kind` of their own: items of lists, embedded options, and the
/// claims of a stateful set.
fn carries_type(message: &Message, field: &Field) -> bool {
    (field.json == "items" && message.name.ends_with("List"))
        || field.json == "volumeClaimTemplates"
        || matches!(field.ty, Type::Message(name) if name.ends_with(".DeleteOptions"))
}

fn handled_as(kind: &Kind) -> String {
    format!("{} in version \"{}\" cannot be handled as a {}: ", kind.kind, kind.version, kind.kind)
}

fn unrecognized(kind: &Kind, body: &[u8], reason: &str) -> Status {
    Status::bad_request(format!(
        "the object provided is unrecognized (must be of type {}): couldn't get version/kind; json parse error: {reason} ({})",
        kind.kind,
        parse::summary(body),
    ))
}

#[cfg(test)]
mod tests;
