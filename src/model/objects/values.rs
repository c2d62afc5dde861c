//! Access to fields of JSON values. A field that is absent or has another type reads as empty.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

/// The value at a dotted path; null where there is none.
pub(crate) fn at<'a>(object: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(object, |value, step| &value[step])
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A text, or `none` where it is absent or empty.
pub(crate) fn text_or<'a>(value: &'a Value, none: &'a str) -> &'a str {
    Some(text(value)).filter(|text| !text.is_empty()).unwrap_or(none)
}

pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The elements of a list by their `name`; of several with one name, the first.
pub(crate) fn by_name(elements: &Value) -> HashMap<&str, &Value> {
    list(elements).iter().rev().map(|element| (text(&element["name"]), element)).collect()
}

pub(crate) fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or(0)
}

/// How many elements a list or a map has.
pub(crate) fn count(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.len(),
        Value::Object(map) => map.len(),
        _ => 0,
    }
}

pub(crate) fn object(value: Option<&mut Value>) -> Option<&mut Map<String, Value>> {
    value.and_then(Value::as_object_mut)
}

/// The objects in a list.
pub(crate) fn objects(value: Option<&mut Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    value.and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

/// Sets a field that is absent, null or the empty string.
pub(crate) fn set_default(map: &mut Map<String, Value>, key: &str, default: impl Into<Value>) {
    if map.get(key).is_none_or(|value| value.is_null() || value == "") {
        map.insert(key.to_owned(), default.into());
    }
}

/// The object in a field, created where the field is absent or null; `None` when it has another type.
pub(crate) fn ensure_struct<'a>(map: &'a mut Map<String, Value>, key: &str) -> Option<&'a mut Map<String, Value>> {
    let value = map.entry(key).or_insert(Value::Null);
    if value.is_null() {
        *value = json!({});
    }
    value.as_object_mut()
}

/// The object in a field, created where the field is absent or has another type.
pub(crate) fn ensure_map<'a>(value: &'a mut Value, key: &str) -> &'a mut Map<String, Value> {
    let map = ensure_object(value);
    if !map.contains_key(key) {
        map.insert(key.to_owned(), Value::Null);
    }
    ensure_object(&mut map[key])
}

/// The value as an object; a value of another type, which decoding has refused before, becomes an empty one.
pub(crate) fn ensure_object(value: &mut Value) -> &mut Map<String, Value> {
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut().expect("made an object just above")
}

/// Sets a field, or removes it where the value is null.
pub(crate) fn set_or_remove(map: &mut Map<String, Value>, key: &str, value: Value) {
    if value.is_null() {
        map.remove(key);
    } else {
        map.insert(key.to_owned(), value);
    }
}

/// As [`set_or_remove`], for a borrowed value, which is copied only if the field differs.
pub(crate) fn copy_or_remove(map: &mut Map<String, Value>, key: &str, value: &Value) {
    if value.is_null() || map.get(key) != Some(value) {
        set_or_remove(map, key, value.clone());
    }
}
