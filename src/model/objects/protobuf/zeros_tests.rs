//! Objects of every kind with absent, empty and zero fields: JSON and protobuf give the same stored object.
//!
//! The encoder here writes what Go's does: every field that is no pointer always, pointers that are set, and elements
//! that exist.

use serde_json::{Map, Value, json};

use super::tests::{Bytes, envelope, message};
use super::*;
use crate::canonical::{canonicalize, decode_value};

/// What a client says of the fields.
#[derive(Clone, Copy, PartialEq)]
enum Said {
    /// Nothing.
    Nothing,
    /// That what is no pointer is zero or empty.
    Empty,
    /// That everything there is is zero: pointers to zero, lists and maps of one zero element.
    Zero,
}

/// An object of a message as JSON and as protobuf. `above` are the messages around it: of a schema in a schema nothing
/// is said.
fn object(of: &'static Message, said: Said, above: &[&str]) -> (Map<String, Value>, Bytes) {
    let (mut map, mut bytes) = (Map::new(), message());
    if above.contains(&of.name) {
        return (map, bytes);
    }
    let above = [above, &[of.name]].concat();
    for field in of.fields() {
        let number = u64::from(field.number);
        if let (true, Type::Message(name)) = (field.inline, field.ty) {
            let (inner, wire) = object(fields::message(name).unwrap(), said, &above);
            map.extend(inner);
            bytes = bytes.message(number, wire);
            continue;
        }
        match (field.label, said) {
            (Label::Single, Said::Nothing | Said::Empty) if field.pointer => {}
            (Label::Single, _) => {
                let (value, wire) = one(field.ty, said, &above);
                bytes = wire.onto(bytes, number);
                map.insert(field.json.into(), value);
            }
            (Label::Repeated, Said::Zero) => {
                let (value, wire) = one(field.ty, said, &above);
                bytes = wire.onto(bytes, number);
                map.insert(field.json.into(), json!([value]));
            }
            (Label::Map, Said::Zero) => {
                let (value, wire) = one(field.ty, said, &above);
                bytes = bytes.message(number, wire.onto(message().text(1, "k"), 2));
                map.insert(field.json.into(), json!({ "k": value }));
            }
            (Label::Repeated, _) => _ = map.insert(field.json.into(), json!([])),
            (Label::Map, _) => _ = map.insert(field.json.into(), json!({})),
        }
    }
    if said == Said::Nothing {
        map.clear();
    }
    (map, bytes)
}

/// A value on the wire.
enum Wire {
    Varint,
    Double,
    Message(Bytes),
    Missing,
}

impl Wire {
    fn onto(self, bytes: Bytes, number: u64) -> Bytes {
        match self {
            Self::Varint => bytes.int(number, 0),
            Self::Double => bytes.double(number, 0.0),
            Self::Message(inner) => bytes.message(number, inner),
            Self::Missing => bytes,
        }
    }
}

/// The zero value of a type as JSON and as protobuf.
fn one(ty: Type, said: Said, above: &[&str]) -> (Value, Wire) {
    let wire = Wire::Message;
    match ty {
        Type::Bool => (json!(false), Wire::Varint),
        Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 => (json!(0), Wire::Varint),
        Type::Double => (json!(0.0), Wire::Double),
        Type::String => (json!(""), wire(message())),
        // Go leaves out bytes that were never set.
        Type::Bytes if said != Said::Zero => (Value::Null, Wire::Missing),
        Type::Bytes => (json!(""), wire(message())),
        Type::Message(name) => {
            let (map, bytes) = object(fields::message(name).unwrap(), said, above);
            (Value::Object(map), wire(bytes))
        }
        Type::Quantity => (json!("0"), wire(message().text(1, "0"))),
        Type::IntOrString => (json!(0), wire(message().int(1, 0).int(2, 0).text(3, ""))),
        Type::Time | Type::MicroTime => (Value::Null, wire(message())),
        Type::Duration => (json!("0s"), wire(message().int(1, 0))),
        Type::FieldsV1 | Type::RawExtension if said != Said::Zero => (Value::Null, wire(message())),
        Type::FieldsV1 => (json!({}), wire(message().text(1, "{}"))),
        Type::RawExtension => (json!(false), wire(message().text(1, "false"))),
        Type::Strings => (json!([""]), wire(message().text(1, ""))),
        Type::SchemaOr(SchemaAlternative::Flag) => (json!(false), wire(message().int(1, 0))),
        Type::SchemaOr(_) => (json!({}), wire(message().message(1, message()))),
    }
}

#[test]
fn empty_values_are_stored_identically_for_every_encoding() {
    for kind in kind::all().iter().filter(|kind| !kind.message.is_empty()) {
        let of = fields::message(&kind.message).unwrap();
        let mut forms = Vec::new();
        for said in [Said::Nothing, Said::Empty, Said::Zero] {
            let (map, bytes) = object(of, said, &[]);
            let (sent, unknown) = decode(&envelope(&kind.api_version(), &kind.kind, bytes)).unwrap();
            assert_eq!(unknown, []);
            let stored = [Value::Object(map), sent].map(|value| {
                let (mut value, warnings) = decode_value(kind, value).unwrap();
                assert_eq!(warnings, [], "{}", kind.kind);
                canonicalize(kind, &mut value).unwrap();
                let once = value.clone();
                canonicalize(kind, &mut value).unwrap();
                assert_eq!(value, once, "{}, a second time", kind.kind);
                value
            });
            assert_same(&kind.kind, &stored[0], &stored[1]);
            forms.extend(stored);
        }
        // What is no pointer is the same, left out or empty.
        assert_same(&kind.kind, &forms[0], &forms[2]);
        assert_ne!(forms[0], forms[4], "{}", kind.kind);
    }
}

/// Names the field that differs: the objects are long.
fn assert_same(path: &str, json: &Value, protobuf: &Value) {
    let (Value::Object(one), Value::Object(other)) = (json, protobuf) else {
        return assert_eq!(json, protobuf, "{path}: JSON, protobuf");
    };
    for (key, value) in one.iter().chain(other) {
        let (one, other) = (one.get(key), other.get(key));
        let (Some(one), Some(other)) = (one, other) else { panic!("{path}.{key} is {value} in one form only") };
        assert_same(&format!("{path}.{key}"), one, other);
    }
}
