//! The fields of all kinds as places in their samples, for tests that put something into each.

use std::collections::HashSet;

use serde_json::{Map, Value, json};

use super::samples::samples;
use crate::fields::{self, Field, Label, Type};
use crate::{Kind, kind};

/// A field, and the fields that lead to it from the root of a kind.
pub(super) struct Place {
    pub kind: &'static Kind,
    pub field: &'static Field,
    sample: Value,
    above: Vec<&'static Field>,
}

impl Place {
    /// The sample of the kind with a value in this place.
    pub fn filled(&self, value: Value) -> Value {
        let mut object = self.sample.clone();
        let mut parent = &mut object;
        for field in &self.above {
            let slot = &mut parent[field.json];
            parent = match field.label {
                Label::Single => slot,
                Label::Repeated => {
                    *slot = json!([element(field.ty, 0)]);
                    &mut slot[0]
                }
                Label::Map => &mut slot["a"],
            };
        }
        parent[self.field.json] = value;
        object
    }

    pub fn name(&self) -> String {
        let path: Vec<&str> = self.above.iter().chain([&self.field]).map(|field| field.json).collect();
        format!("{} {}", self.kind.kind, path.join("."))
    }
}

/// The wanted fields of all kinds. A message that several kinds contain is visited in the first of them, unless `in_each`.
pub(super) fn places(wanted: fn(&Field) -> bool, in_each: bool) -> Vec<Place> {
    let (mut found, mut visited) = (Vec::new(), HashSet::new());
    for sample in samples() {
        let kind: &'static Kind =
            kind::by_kind(sample["apiVersion"].as_str().unwrap(), sample["kind"].as_str().unwrap()).unwrap();
        if in_each {
            visited.clear();
        }
        let mut open: Vec<(&'static str, Vec<&'static Field>)> = vec![(kind.message.as_str(), Vec::new())];
        while let Some((message, above)) = open.pop() {
            if !visited.insert(message) {
                continue;
            }
            for field in fields_of(message) {
                if wanted(field) {
                    found.push(Place { kind, field, sample: sample.clone(), above: above.clone() });
                }
                if let Type::Message(inner) = field.ty {
                    open.push((inner, [&above[..], &[field][..]].concat()));
                }
            }
        }
    }
    found
}

fn fields_of(message: &str) -> Vec<&'static Field> {
    let flattened = |field: &'static Field| match field.ty {
        Type::Message(inner) if field.inline => fields_of(inner),
        _ => vec![field],
    };
    fields::message(message).unwrap().fields().iter().flat_map(flattened).collect()
}

/// A value of a type that differs for each index. A message has its strings and numbers.
pub(super) fn element(ty: Type, index: usize) -> Value {
    match ty {
        Type::String => json!(format!("e{index}")),
        Type::Strings => json!([format!("e{index}")]),
        Type::Quantity => json!((index + 1).to_string()),
        Type::Bytes => json!("YQ=="),
        Type::Bool => json!(true),
        Type::Message(name) => {
            let is_plain =
                |field: &&Field| field.label == Label::Single && matches!(field.ty, Type::String | Type::Int32);
            let plain = fields_of(name).into_iter().filter(is_plain);
            Value::Object(plain.map(|field| (field.json.to_owned(), element(field.ty, index))).collect::<Map<_, _>>())
        }
        Type::SchemaOr(_) => json!({}),
        _ => json!(index + 1),
    }
}
