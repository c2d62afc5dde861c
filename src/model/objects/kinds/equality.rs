//! Equality of immutable fields, which compares quantities by amount: `1Gi` equals `1073741824`.
//!
//! Follows `Semantic` in `apimachinery/pkg/api/equality`.

use serde_json::Value;

use crate::fields::{self, Label, Type};
use crate::quantity::Quantity;

/// Whether two canonical values of a message of the field table are equal.
pub(super) fn is_equal(message: &str, old: &Value, new: &Value) -> bool {
    has_equal_entries(old, new, |key, old, new| is_equal_field(message, key, old, new))
}

/// Whether two canonical values of the field `key` of a message are equal.
pub(super) fn is_equal_field(message: &str, key: &str, old: &Value, new: &Value) -> bool {
    if old == new {
        return true;
    }
    let Some(field) = fields::message(message).and_then(|message| message.field(key)) else { return false };
    match (field.label, old, new) {
        (Label::Single, ..) => is_equal_value(field.ty, old, new),
        (Label::Map, ..) => has_equal_entries(old, new, |_, old, new| is_equal_value(field.ty, old, new)),
        (Label::Repeated, Value::Array(old), Value::Array(new)) => {
            old.len() == new.len() && old.iter().zip(new).all(|(old, new)| is_equal_value(field.ty, old, new))
        }
        (Label::Repeated, ..) => false,
    }
}

fn is_equal_value(ty: Type, old: &Value, new: &Value) -> bool {
    match ty {
        Type::Message(message) => is_equal(message, old, new),
        Type::Quantity if old.is_string() && new.is_string() => {
            Quantity::from_value(old).is_ok_and(|old| Quantity::from_value(new).is_ok_and(|new| old == new))
        }
        _ => old == new,
    }
}

fn has_equal_entries(old: &Value, new: &Value, is_same: impl Fn(&str, &Value, &Value) -> bool) -> bool {
    let (Value::Object(old), Value::Object(new)) = (old, new) else { return old == new };
    old.len() == new.len() && old.iter().all(|(key, old)| new.get(key).is_some_and(|new| is_same(key, old, new)))
}
