//! Parsing of JSON that contains stored objects.
//!
//! `serde_json::from_slice` cannot read everything that the API accepts: it stops at 128 levels, and gives one object
//! key a meaning of its own. Code that reads a stored object, or a message that contains one, uses this module.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// Most levels that are parsed: the deepest object with its managed fields, inside a list, a watch event or a review.
pub const DEPTH_MAX: usize = 576;

/// `serde_json` replaces an object that starts with this key by the JSON text in its value.
const RESERVED_KEY: &str = "$serde_json::private::RawValue";

/// Parses JSON text into exactly the value that it spells.
///
/// # Errors
/// For text that is not JSON, or nests deeper than [`DEPTH_MAX`].
pub fn parse(bytes: &[u8]) -> serde_json::Result<Value> {
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    deserializer.disable_recursion_limit();
    let value = Levels(DEPTH_MAX).deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok(value)
}

/// Whether a value has at most so many levels of objects and lists.
pub fn fits(value: &Value, levels: usize) -> bool {
    match value {
        Value::Array(items) => levels > 0 && items.iter().all(|item| fits(item, levels - 1)),
        Value::Object(map) => levels > 0 && map.values().all(|item| fits(item, levels - 1)),
        _ => true,
    }
}

pub(crate) fn remove_reserved_key(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_reserved_key),
        Value::Object(map) => {
            map.remove(RESERVED_KEY);
            map.values_mut().for_each(remove_reserved_key);
        }
        _ => {}
    }
}

/// Reads a value with at most this many levels.
#[derive(Clone, Copy)]
struct Levels(usize);

impl Levels {
    fn below<E: Error>(self) -> Result<Self, E> {
        self.0.checked_sub(1).map(Self).ok_or_else(|| E::custom("recursion limit exceeded"))
    }
}

impl<'de> DeserializeSeed<'de> for Levels {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Levels {
    type Value = Value;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Value, E> {
        Ok(flag.into())
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value, A::Error> {
        let (below, mut list) = (self.below::<A::Error>()?, Vec::new());
        while let Some(element) = elements.next_element_seed(below)? {
            list.push(element);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let (below, mut map) = (self.below::<A::Error>()?, Map::new());
        while let Some(key) = entries.next_key::<String>()? {
            map.insert(key, entries.next_value_seed(below)?);
        }
        Ok(Value::Object(map))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::from_bytes;

    fn nested(levels: usize) -> String {
        format!("{}1{}", "[".repeat(levels), "]".repeat(levels))
    }

    #[test]
    fn nesting_is_parsed_up_to_the_limit() {
        let deepest = nested(DEPTH_MAX);
        for value in [parse(deepest.as_bytes()).unwrap(), from_bytes(deepest.as_bytes()).unwrap()] {
            assert!(fits(&value, DEPTH_MAX) && !fits(&value, DEPTH_MAX - 1));
        }
        for levels in [DEPTH_MAX + 1, 1_000_000] {
            assert!(parse(nested(levels).as_bytes()).unwrap_err().to_string().contains("recursion limit"));
            assert!(from_bytes::<Value>(nested(levels).as_bytes()).is_err());
        }
    }

    #[test]
    fn floating_point_numbers_keep_all_digits() {
        for number in (1..1_000).map(|n| f64::from(n).sqrt() / 7.0) {
            assert_eq!(parse(json!(number).to_string().as_bytes()).unwrap().as_f64(), Some(number));
        }
    }

    #[test]
    fn key_reserved_by_serde_json_is_parsed_as_an_ordinary_key() {
        for inner in [json!(1), json!("[1]")] {
            let value = json!({"a": {RESERVED_KEY: inner, "b": 2}});
            assert_eq!(parse(value.to_string().as_bytes()).unwrap(), value);
            assert_eq!(from_bytes::<Value>(value.to_string().as_bytes()).unwrap()["a"]["b"], 2);
        }
    }
}
