//! A JSON parser that also reports duplicate keys and the order of keys, and limits how deep the text nests.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt::{self, Write as _};

use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::map::Entry;
use serde_json::{Map, Number, Value};

use super::path::Path;
use super::warning::{WARNINGS_MAX, Warning};
use crate::{CompactSort, Status, json};

/// How deep the objects and lists of an API object may nest, not counting its managed fields.
pub const DEPTH_MAX: usize = 512;

/// How deep a body may nest: managed fields repeat the structure of their object five levels further down, and clients
/// send them back.
pub const BODY_DEPTH_MAX: usize = DEPTH_MAX + 5;

/// Reads JSON text; of duplicate keys the last counts, and each is reported.
///
/// # Errors
/// What is wrong with the text, in the parser's words, or that it nests too deep.
pub fn parse(text: &[u8]) -> Result<(Value, Vec<Warning>), String> {
    if let Some(at) = too_deep(text) {
        return Err(format!("the text nests deeper than {DEPTH_MAX} levels at byte {at}"));
    }
    let (value, state) = read(text, State::default())?;
    Ok((value, state.warnings))
}

fn read(text: &[u8], state: State) -> Result<(Value, State), String> {
    let state = RefCell::new(state);
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    // The scan above limits the depth; serde's own limit of 128 is less than custom resources may need.
    deserializer.disable_recursion_limit();
    let value = Seed(&state, &Path::Root).deserialize(&mut deserializer).map_err(|error| error.to_string())?;
    deserializer.end().map_err(|error| error.to_string())?;
    Ok((value, state.into_inner()))
}

/// Sorts warnings about a text by their place in it. Duplicate keys in unknown fields are left out.
pub(super) fn in_order(text: &[u8], repeated: Vec<Warning>, unknown: Vec<Warning>) -> Vec<Warning> {
    let is_inside = |path: &str| {
        let mut rests = unknown.iter().filter_map(|one| path.strip_prefix(one.path()));
        rests.any(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    };
    let mut warnings: Vec<Warning> = Vec::new();
    for one in repeated {
        if !is_inside(one.path()) && !warnings.contains(&one) {
            warnings.push(one);
        }
    }
    warnings.extend(unknown);
    if warnings.len() > 1 {
        let sought = warnings.iter().map(|one| (one.path().to_owned(), Vec::new())).collect();
        // It was read once, so it can be read again.
        let found = read(text, State { sought, ..State::default() }).map(|(_, state)| state.sought).unwrap_or_default();
        warnings.compact_sort_by_key(|one| {
            // A key is repeated where it stands for the second time.
            let which = usize::from(matches!(one, Warning::Duplicate(_)));
            found.get(one.path()).and_then(|places| places.get(which).copied())
        });
    }
    warnings
}

/// Most objects in one object. An empty one takes three bytes in a body and, after defaulting, a thousand times as many
/// in memory: a million empty containers would take gigabytes.
const OBJECTS_MAX: usize = 100_000;

/// Refuses a value that nests deeper than [`DEPTH_MAX`], or contains more than 100,000 objects. The field sets in its
/// managed fields do not count: the server adds them, and must accept what it has stored.
///
/// # Errors
/// 400 for the depth, 413 for the number.
pub fn check_extent(value: &Value) -> Result<(), Status> {
    let too_deep = || Status::bad_request(format!("the object nests deeper than {DEPTH_MAX} levels"));
    let entries = &value["metadata"]["managedFields"];
    let (mut objects, mut open) = (0, vec![(value, 0, false)]);
    while let Some((value, depth, is_entry)) = open.pop() {
        match value {
            Value::Array(_) | Value::Object(_) if depth >= DEPTH_MAX => return Err(too_deep()),
            Value::Array(list) => {
                let are_entries = std::ptr::eq(value, entries);
                open.extend(list.iter().map(|element| (element, depth + 1, are_entries)));
            }
            Value::Object(map) => {
                objects += 1;
                for (key, element) in map {
                    if !is_entry || key != "fieldsV1" {
                        open.push((element, depth + 1, false));
                    } else if !json::fits(element, BODY_DEPTH_MAX - depth - 1) {
                        return Err(too_deep());
                    }
                }
            }
            // In a list of objects it becomes an empty one.
            Value::Null => objects += 1,
            _ => {}
        }
        if objects > OBJECTS_MAX {
            let message = format!(
                "Request entity too large: the object holds more than {OBJECTS_MAX} objects; split it into smaller ones"
            );
            return Err(Status::new(413, "RequestEntityTooLarge", message));
        }
    }
    Ok(())
}

/// The head of a body for error texts, as upstream shows it: text for JSON, hexadecimal for anything else.
pub(super) fn summary(body: &[u8]) -> String {
    const SHOWN: usize = 30;
    let head = &body[..body.len().min(SHOWN)];
    let more = if body.len() > SHOWN { " ..." } else { "" };
    match body.first() {
        None => "<empty>".into(),
        Some(b'{') => format!("{}{more}", String::from_utf8_lossy(head)),
        Some(_) => {
            let mut hex = String::with_capacity(SHOWN * 2);
            for byte in head {
                // Writing to a String cannot fail.
                let _ = write!(hex, "{byte:02x}");
            }
            hex + more
        }
    }
}

/// Where the text first nests deeper than [`BODY_DEPTH_MAX`] levels. Text that is no JSON is left to the parser.
fn too_deep(text: &[u8]) -> Option<usize> {
    // Counting is much faster than the scan, and few bodies have that many brackets at all.
    if text.iter().filter(|byte| matches!(byte, b'{' | b'[')).count() <= BODY_DEPTH_MAX {
        return None;
    }
    let mut depth = 0_usize;
    let (mut quoted, mut escaped) = (false, false);
    for (at, &byte) in text.iter().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            b'{' | b'[' if !quoted => {
                depth += 1;
                if depth > BODY_DEPTH_MAX {
                    return Some(at);
                }
            }
            b'}' | b']' if !quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    None
}

#[derive(Default)]
struct State {
    warnings: Vec<Warning>,
    /// Paths of keys whose places are looked for, with those found so far.
    sought: HashMap<String, Vec<usize>>,
    /// How many keys were read, where places are looked for.
    keys: usize,
}

impl State {
    fn pass(&mut self, path: &Path<'_>) {
        if !self.sought.is_empty() {
            self.keys += 1;
            if let Some(places) = self.sought.get_mut(&path.text()) {
                places.push(self.keys);
            }
        }
    }
}

/// Reads the value at a path.
struct Seed<'a>(&'a RefCell<State>, &'a Path<'a>);

impl<'de> DeserializeSeed<'de> for Seed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Seed<'_> {
    type Value = Value;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Value, E> {
        Ok(Value::Bool(flag))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(number.into())
    }

    fn visit_f64<E: serde::de::Error>(self, number: f64) -> Result<Value, E> {
        Number::from_f64(number).map(Value::Number).ok_or_else(|| E::custom("the number is not finite"))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::String(text.to_owned()))
    }

    fn visit_string<E>(self, text: String) -> Result<Value, E> {
        Ok(Value::String(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(element) = elements.next_element_seed(Seed(self.0, &Path::Index(self.1, list.len())))? {
            list.push(element);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            if key.len() > 64 * 1024 {
                return Err(A::Error::custom("a key is longer than 64 KiB"));
            }
            let entry = map.entry(key);
            let path = Path::Field(self.1, entry.key());
            self.0.borrow_mut().pass(&path);
            if matches!(entry, Entry::Occupied(_)) {
                let mut state = self.0.borrow_mut();
                if state.warnings.len() < WARNINGS_MAX {
                    state.warnings.push(Warning::Duplicate(path.text()));
                }
            }
            let value = entries.next_value_seed(Seed(self.0, &path))?;
            *entry.or_insert(Value::Null) = value;
        }
        Ok(Value::Object(map))
    }
}
