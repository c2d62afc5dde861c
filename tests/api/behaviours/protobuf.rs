//! Encodes objects as typed Go clients send them: protobuf in Kubernetes' envelope, by the table of fields.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use objects::fields::{self, Label, Message, SCHEMA, SchemaAlternative, Type};
use objects::{Kind, time};
use serde_json::Value;

/// The body of a request.
pub fn body(kind: &Kind, object: &Value) -> Vec<u8> {
    enveloped((&kind.api_version(), &kind.kind), fields_of(table(&kind.message), object))
}

/// The same from a client of a later release, which has set a field that is not known here.
pub fn newer(kind: &Kind, object: &Value, number: u32) -> Vec<u8> {
    let mut fields = fields_of(table(&kind.message), object);
    bytes(&mut fields, number, b"later");
    enveloped((&kind.api_version(), &kind.kind), fields)
}

/// The options of a deletion.
pub fn delete_options(options: &Value) -> Vec<u8> {
    let message = table("k8s.io.apimachinery.pkg.apis.meta.v1.DeleteOptions");
    enveloped(("v1", "DeleteOptions"), fields_of(message, options))
}

fn enveloped((api_version, kind): (&str, &str), fields: Vec<u8>) -> Vec<u8> {
    let mut types = Vec::new();
    bytes(&mut types, 1, api_version.as_bytes());
    bytes(&mut types, 2, kind.as_bytes());
    let mut out = b"k8s\0".to_vec();
    bytes(&mut out, 1, &types);
    bytes(&mut out, 2, &fields);
    out
}

fn table(name: &str) -> &'static Message {
    fields::message(name).unwrap_or_else(|| panic!("{name} is not in the table"))
}

fn fields_of(message: &Message, object: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    for field in message.fields() {
        if let (true, Type::Message(name)) = (field.inline, field.ty) {
            let inner = fields_of(table(name), object);
            if !inner.is_empty() {
                bytes(&mut out, field.number, &inner);
            }
            continue;
        }
        match (field.label, &object[field.json]) {
            (_, Value::Null) => {}
            (Label::Repeated, Value::Array(all)) => {
                all.iter().for_each(|one| value(&mut out, field.number, field.ty, one))
            }
            (Label::Map, Value::Object(all)) => {
                for (key, one) in all {
                    let mut entry = Vec::new();
                    bytes(&mut entry, 1, key.as_bytes());
                    value(&mut entry, 2, field.ty, one);
                    bytes(&mut out, field.number, &entry);
                }
            }
            (_, one) => value(&mut out, field.number, field.ty, one),
        }
    }
    out
}

fn value(out: &mut Vec<u8>, number: u32, ty: Type, value: &Value) {
    let text = || value.as_str().unwrap_or_else(|| panic!("{value} is no text"));
    let mut inner = Vec::new();
    match ty {
        Type::String => return bytes(out, number, text().as_bytes()),
        Type::Bytes => return bytes(out, number, &STANDARD.decode(text()).expect("base64")),
        Type::Bool => return varint(out, number, value.as_bool().expect("a boolean").into()),
        Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 => {
            return varint(out, number, value.as_i64().expect("a whole number") as u64);
        }
        Type::Double => {
            tag(out, number, 1);
            return out.extend(value.as_f64().expect("a number").to_le_bytes());
        }
        Type::Message(name) => inner = fields_of(table(name), value),
        Type::Quantity => {
            let shown = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            bytes(&mut inner, 1, shown.as_bytes());
        }
        Type::IntOrString => match value.as_i64() {
            Some(whole) => varint(&mut inner, 2, whole as u64),
            None => {
                varint(&mut inner, 1, 1);
                bytes(&mut inner, 3, text().as_bytes());
            }
        },
        Type::Time | Type::MicroTime => {
            let at = time::parse(text()).expect("a time");
            varint(&mut inner, 1, at.as_second() as u64);
            varint(&mut inner, 2, at.subsec_nanosecond() as u64);
        }
        Type::FieldsV1 | Type::RawExtension => bytes(&mut inner, 1, value.to_string().as_bytes()),
        Type::Strings => {
            for one in value.as_array().expect("a list") {
                bytes(&mut inner, 1, one.as_str().expect("a text").as_bytes());
            }
        }
        Type::SchemaOr(instead) => match (instead, value) {
            (SchemaAlternative::Flag, Value::Bool(flag)) => varint(&mut inner, 1, (*flag).into()),
            (SchemaAlternative::Flag, schema) => bytes(&mut inner, 2, &fields_of(table(SCHEMA), schema)),
            (_, schema) => bytes(&mut inner, 1, &fields_of(table(SCHEMA), schema)),
        },
        Type::Duration => panic!("no sample has a duration"),
    }
    bytes(out, number, &inner);
}

fn tag(out: &mut Vec<u8>, number: u32, wire_type: u64) {
    plain(out, u64::from(number) << 3 | wire_type);
}

fn varint(out: &mut Vec<u8>, number: u32, value: u64) {
    tag(out, number, 0);
    plain(out, value);
}

fn bytes(out: &mut Vec<u8>, number: u32, value: &[u8]) {
    tag(out, number, 2);
    plain(out, value.len() as u64);
    out.extend_from_slice(value);
}

fn plain(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}
