//! Decoding of protobuf bodies, as typed Go clients send them, into JSON values.
//!
//! A body is the four bytes `k8s\0` and an envelope (upstream's `runtime.Unknown`) with the kind and the object's
//! message. Answers are JSON, so there is no encoder.
//!
//! **Zero values.** Upstream's protobuf encoder writes every field that is no pointer, zero or not, and leaves out nil
//! pointers; its JSON encoder leaves out the zero values of most plain fields. So a zero in protobuf is kept where JSON
//! would show it, by the same rule as in canonical form (`canonical::omitted`): an object is stored alike, however it
//! was sent.

mod scalars;
mod wire;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use crate::canonical::{WARNINGS_MAX, Warning, omitted};
use crate::fields::{self, Field, Label, Message, SCHEMA, SchemaAlternative, Type};
use crate::{Status, kind, time};
use scalars::{int_or_string, timestamp};
use wire::{Fault, Raw, Reader};

/// First bytes of a body.
pub const MAGIC: &[u8] = b"k8s\0";

/// Largest body; upstream refuses larger requests before decoding.
pub const BYTES_MAX: usize = 3 * 1024 * 1024;

/// Deepest nesting of messages, more than twice that of any served kind.
const DEPTH_MAX: usize = 64;

/// Most values in one object: an element costs two bytes on the wire, but a value here.
const VALUES_MAX: usize = 400_000;

/// Decodes a body into a JSON value with `apiVersion` and `kind`, and warnings about unknown field numbers, as
/// `spec.#99`. Empty unknown fields give no warning: Go's encoder writes zero values too, so a client of a later
/// release sends its new fields whether they are set or not.
///
/// # Errors
/// 400 for a body that is too large, has no envelope, or is of an unknown kind, and for a malformed message: lengths
/// beyond the end, wrong wire types, text that is not UTF-8, numbers out of range, too deep nesting.
pub fn decode(bytes: &[u8]) -> Result<(Value, Vec<Warning>), Status> {
    let mut decoder = Decoder::default();
    let value = decoder.envelope(bytes, 0).map_err(Status::bad_request)?;
    Ok((value, decoder.warnings))
}

#[derive(Default)]
struct Decoder {
    /// Values decoded so far, against [`VALUES_MAX`].
    values: usize,
    /// Path of the message that is decoded: names of fields, and the index in a list.
    path: Vec<(&'static str, Option<usize>)>,
    /// Warnings about unknown fields.
    warnings: Vec<Warning>,
}

impl Decoder {
    fn envelope(&mut self, bytes: &[u8], depth: usize) -> Result<Value, String> {
        if bytes.len() > BYTES_MAX {
            return Err(format!("the protobuf message is larger than {BYTES_MAX} bytes"));
        }
        let Some(unknown) = bytes.strip_prefix(MAGIC) else {
            return Err("provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]".into());
        };
        let (mut api_version, mut kind, mut raw) = (String::new(), String::new(), &[][..]);
        let mut reader = Reader::new(unknown);
        while let Some((number, field)) = reader.next().map_err(fault)? {
            match (number, field) {
                (1, Raw::Bytes(meta)) => {
                    let mut meta = Reader::new(meta);
                    while let Some((number, field)) = meta.next().map_err(fault)? {
                        match (number, field) {
                            (1, Raw::Bytes(text)) => api_version = utf8(text)?.to_owned(),
                            (2, Raw::Bytes(text)) => kind = utf8(text)?.to_owned(),
                            _ => {}
                        }
                    }
                }
                (2, Raw::Bytes(object)) => raw = object,
                (3, Raw::Bytes(encoding)) if !encoding.is_empty() => {
                    return Err("the content encoding of the protobuf envelope is not supported".into());
                }
                _ => {}
            }
        }
        let Some(message) = message_of(&api_version, &kind) else {
            return Err(format!("no kind {kind:?} is registered for version {api_version:?}"));
        };
        let mut map = Map::new();
        self.message(message, raw, depth, &mut map)?;
        map.insert("apiVersion".into(), Value::String(api_version));
        map.insert("kind".into(), Value::String(kind));
        Ok(Value::Object(map))
    }

    fn count(&mut self) -> Result<(), String> {
        self.values += 1;
        if self.values > VALUES_MAX {
            return Err(format!("the protobuf message holds more than {VALUES_MAX} values"));
        }
        Ok(())
    }

    /// Decodes a message into `map`. Several pieces of one message are merged, as protobuf demands.
    fn message(
        &mut self,
        message: &'static Message,
        bytes: &[u8],
        depth: usize,
        map: &mut Map<String, Value>,
    ) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err(format!("the protobuf message nests deeper than {DEPTH_MAX} levels"));
        }
        let mut reader = Reader::new(bytes);
        while let Some((number, raw)) = reader.next().map_err(fault)? {
            match message.by_number(number) {
                Some(field) => self.field(field, raw, depth, map).map_err(|error| at(message, field, &error))?,
                None => self.unknown(number, raw),
            }
        }
        Ok(())
    }

    /// Adds a warning for a field number that the message does not have.
    fn unknown(&mut self, number: u32, raw: Raw<'_>) {
        let empty = matches!(raw, Raw::Varint(0) | Raw::Fixed32(0) | Raw::Fixed64(0) | Raw::Bytes([]));
        if !empty && self.warnings.len() < WARNINGS_MAX {
            let steps = self.path.iter().map(|(name, index)| match index {
                Some(index) => format!("{name}[{index}]."),
                None => format!("{name}."),
            });
            self.warnings.push(Warning::Unknown(steps.collect::<String>() + &format!("#{number}")));
        }
    }

    /// Decodes a value one step further down the path of errors and warnings.
    fn within(
        &mut self,
        step: (&'static str, Option<usize>),
        ty: Type,
        raw: Raw<'_>,
        depth: usize,
        old: Option<Value>,
    ) -> Result<Option<Value>, String> {
        self.path.push(step);
        let value = self.value(ty, raw, depth, old);
        self.path.pop();
        value
    }

    fn field(
        &mut self,
        field: &'static Field,
        raw: Raw<'_>,
        depth: usize,
        map: &mut Map<String, Value>,
    ) -> Result<(), String> {
        if field.inline {
            return match (field.ty, raw) {
                (Type::Message(name), Raw::Bytes(bytes)) => self.message(table(name)?, bytes, depth + 1, map),
                _ => Err("wrong wire type for an inline message".into()),
            };
        }
        match field.label {
            Label::Map => self.map_entry(field, raw, depth, map),
            Label::Repeated => {
                let entry = map.entry(field.json).or_insert_with(|| Value::Array(Vec::new()));
                // No two fields of a message share a name in the table.
                let Value::Array(items) = entry else { return Err("two fields share a name".into()) };
                match (field.ty, raw) {
                    (Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Bool, Raw::Bytes(packed)) => {
                        let mut reader = Reader::new(packed);
                        while !reader.is_empty() {
                            let raw = Raw::Varint(reader.varint().map_err(fault)?);
                            items.extend(self.value(field.ty, raw, depth, None)?);
                        }
                    }
                    (ty, raw) => {
                        let step = (field.json, Some(items.len()));
                        items.push(self.within(step, ty, raw, depth, None)?.unwrap_or(Value::Null));
                    }
                }
                Ok(())
            }
            Label::Single => {
                let old = map.remove(field.json);
                let value = self.within((field.json, None), field.ty, raw, depth, old)?;
                if let Some(value) = value
                    && !omitted(field, &value)
                {
                    map.insert(field.json.into(), value);
                }
                Ok(())
            }
        }
    }

    /// One entry of a map: a message of key and value, either of which may be left out.
    fn map_entry(
        &mut self,
        field: &'static Field,
        raw: Raw<'_>,
        depth: usize,
        map: &mut Map<String, Value>,
    ) -> Result<(), String> {
        let Raw::Bytes(bytes) = raw else { return Err("wrong wire type for a map".into()) };
        let (mut key, mut value) = (String::new(), None);
        let mut reader = Reader::new(bytes);
        while let Some((number, raw)) = reader.next().map_err(fault)? {
            match (number, raw) {
                (1, Raw::Bytes(text)) => key = utf8(text)?.to_owned(),
                (1, _) => return Err("wrong wire type for a key".into()),
                (2, raw) => value = self.within((field.json, None), field.ty, raw, depth, None)?,
                _ => {}
            }
        }
        let value = match value {
            Some(value) => value,
            None => match field.ty {
                Type::String | Type::Bytes => Value::String(String::new()),
                Type::Quantity => Value::String("0".into()),
                Type::Message(_) => Value::Object(Map::new()),
                Type::Strings => Value::Array(Vec::new()),
                _ => Value::Null,
            },
        };
        let entry = map.entry(field.json).or_insert_with(|| Value::Object(Map::new()));
        if let Value::Object(entries) = entry {
            entries.insert(key, value);
        }
        Ok(())
    }

    /// One value; `None` for what JSON writes as null. `old` is what an earlier piece of the same message gave.
    fn value(&mut self, ty: Type, raw: Raw<'_>, depth: usize, old: Option<Value>) -> Result<Option<Value>, String> {
        self.count()?;
        let wrong = || "wrong wire type".to_owned();
        match (ty, raw) {
            (Type::Bool, Raw::Varint(value)) => Ok(Some(Value::Bool(value != 0))),
            // Negative 32-bit numbers are sent as 64 bits, and by old encoders as 32. The low half is the value of
            // both.
            (Type::Int32, Raw::Varint(value)) => Ok(Some(Value::from(value as u32 as i32))),
            (Type::Int64, Raw::Varint(value)) => Ok(Some(Value::from(value as i64))),
            (Type::Uint32, Raw::Varint(value)) => Ok(Some(Value::from(value as u32))),
            (Type::Uint64, Raw::Varint(value)) => Ok(Some(Value::from(value))),
            (Type::Double, Raw::Fixed64(bits)) => serde_json::Number::from_f64(f64::from_bits(bits))
                .map(|number| Some(Value::Number(number)))
                .ok_or_else(|| "not a finite number".to_owned()),
            (Type::String, Raw::Bytes(bytes)) => Ok(Some(Value::String(utf8(bytes)?.to_owned()))),
            (Type::Bytes, Raw::Bytes(bytes)) => Ok(Some(Value::String(STANDARD.encode(bytes)))),
            (Type::Message(name), Raw::Bytes(bytes)) => {
                let mut map = match old {
                    Some(Value::Object(map)) => map,
                    _ => Map::new(),
                };
                self.message(table(name)?, bytes, depth + 1, &mut map)?;
                Ok(Some(Value::Object(map)))
            }
            (Type::Quantity, Raw::Bytes(bytes)) => {
                let text = first_bytes(bytes, 1)?.map(utf8).transpose()?.unwrap_or_default();
                Ok(Some(Value::String(if text.is_empty() { "0".into() } else { text.into() })))
            }
            (Type::IntOrString, Raw::Bytes(bytes)) => int_or_string(bytes).map(Some),
            (Type::Time, Raw::Bytes(bytes)) => Ok(timestamp(bytes)?.map(|at| Value::String(time::format(at)))),
            (Type::MicroTime, Raw::Bytes(bytes)) => {
                Ok(timestamp(bytes)?.map(|at| Value::String(time::format_micro(at))))
            }
            (Type::Duration, Raw::Bytes(bytes)) => {
                let mut nanos = 0;
                let mut reader = Reader::new(bytes);
                while let Some((number, raw)) = reader.next().map_err(fault)? {
                    if let (1, Raw::Varint(value)) = (number, raw) {
                        nanos = value as i64;
                    }
                }
                Ok(Some(Value::String(time::format_duration(jiff::SignedDuration::from_nanos(nanos)))))
            }
            (Type::FieldsV1 | Type::RawExtension, Raw::Bytes(bytes)) => self.free(bytes, depth),
            (Type::SchemaOr(instead), Raw::Bytes(bytes)) => self.schema_or(instead, bytes, depth),
            (Type::Strings, Raw::Bytes(bytes)) => {
                let mut items = Vec::new();
                let mut reader = Reader::new(bytes);
                while let Some((number, raw)) = reader.next().map_err(fault)? {
                    if let (1, Raw::Bytes(text)) = (number, raw) {
                        self.count()?;
                        items.push(Value::String(utf8(text)?.to_owned()));
                    }
                }
                Ok(Some(Value::Array(items)))
            }
            _ => Err(wrong()),
        }
    }

    /// A schema, or the alternative to one.
    fn schema_or(&mut self, instead: SchemaAlternative, bytes: &[u8], depth: usize) -> Result<Option<Value>, String> {
        let (mut schema, mut flag, mut many) = (None, None, Vec::new());
        let mut reader = Reader::new(bytes);
        while let Some((number, raw)) = reader.next().map_err(fault)? {
            match (instead, number) {
                (SchemaAlternative::Flag, 1) => flag = self.value(Type::Bool, raw, depth, None)?,
                (SchemaAlternative::Flag, 2) | (SchemaAlternative::Schemas | SchemaAlternative::Names, 1) => {
                    schema = self.value(Type::Message(SCHEMA), raw, depth, schema.take())?;
                }
                (SchemaAlternative::Schemas, 2) => many.extend(self.value(Type::Message(SCHEMA), raw, depth, None)?),
                (SchemaAlternative::Names, 2) => many.extend(self.value(Type::String, raw, depth, None)?),
                _ => {}
            }
        }
        Ok(Some(match instead {
            _ if schema.is_some() => schema.unwrap_or_default(),
            SchemaAlternative::Flag => flag.unwrap_or(Value::Bool(false)),
            SchemaAlternative::Schemas | SchemaAlternative::Names => Value::Array(many),
        }))
    }

    /// Embedded bytes: JSON, or an object with an envelope of its own.
    fn free(&mut self, bytes: &[u8], depth: usize) -> Result<Option<Value>, String> {
        let Some(bytes) = first_bytes(bytes, 1)?.filter(|bytes| !bytes.is_empty()) else { return Ok(None) };
        if bytes.starts_with(MAGIC) {
            if depth >= DEPTH_MAX {
                return Err(format!("the protobuf message nests deeper than {DEPTH_MAX} levels"));
            }
            return self.envelope(bytes, depth + 1).map(Some);
        }
        let value = crate::json::parse(bytes).map_err(|error| format!("invalid JSON: {error}"))?;
        Ok(Some(value).filter(|value| !value.is_null()))
    }
}

fn fault(fault: Fault) -> String {
    fault.to_string()
}

fn at(message: &Message, field: &Field, error: &str) -> String {
    if error.starts_with("unable to decode") {
        return error.to_owned();
    }
    let name = message.name.rsplit('.').next().unwrap_or_default();
    format!("unable to decode {name}.{}: {error}", if field.json.is_empty() { "(inline)" } else { field.json })
}

fn utf8(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|_| "text is not valid UTF-8".into())
}

fn table(name: &str) -> Result<&'static Message, String> {
    fields::message(name).ok_or_else(|| format!("{name} is not in the field table"))
}

/// The last field of type bytes with a field number.
fn first_bytes(bytes: &[u8], wanted: u32) -> Result<Option<&[u8]>, String> {
    let mut found = None;
    let mut reader = Reader::new(bytes);
    while let Some((number, raw)) = reader.next().map_err(fault)? {
        if let Raw::Bytes(bytes) = raw
            && number == wanted
        {
            found = Some(bytes);
        }
    }
    Ok(found)
}

/// The message that an envelope names: a served kind, an options kind of any version, or another message of the table.
fn message_of(api_version: &str, name: &str) -> Option<&'static Message> {
    if let Some(kind) = kind::by_kind(api_version, name) {
        return fields::message(&kind.message);
    }
    const META: &[&str] = &[
        "APIGroup",
        "APIGroupList",
        "APIResourceList",
        "APIVersions",
        "CreateOptions",
        "DeleteOptions",
        "GetOptions",
        "List",
        "ListOptions",
        "PatchOptions",
        "Status",
        "UpdateOptions",
        "WatchEvent",
    ];
    // Clients send the kinds of `meta.k8s.io` with any group and version.
    if META.contains(&name) {
        return fields::message(&format!("k8s.io.apimachinery.pkg.apis.meta.v1.{name}"));
    }
    // Both versions of Eviction have the same fields.
    if api_version == "policy/v1beta1" && name == "Eviction" {
        return message_of("policy/v1", name);
    }
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let package = match group {
        "" => "core",
        "meta.k8s.io" => return fields::message(&format!("k8s.io.apimachinery.pkg.apis.meta.{version}.{name}")),
        other => other.split('.').next().unwrap_or(other),
    };
    fields::message(&format!("k8s.io.api.{package}.{version}.{name}"))
}

#[cfg(test)]
mod captured_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod zeros_tests;
