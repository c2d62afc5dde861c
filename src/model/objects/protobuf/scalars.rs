//! Types that are messages in protobuf and scalars in JSON: IntOrString, times and durations.

use serde_json::Value;

use super::wire::{Raw, Reader};
use super::{fault, utf8};

/// A number or a text: which of them, then both.
pub(super) fn int_or_string(bytes: &[u8]) -> Result<Value, String> {
    let (mut is_text, mut number_value, mut text) = (false, 0, "");
    let mut reader = Reader::new(bytes);
    while let Some((number, raw)) = reader.next().map_err(fault)? {
        match (number, raw) {
            (1, Raw::Varint(kind)) => is_text = kind == 1,
            (2, Raw::Varint(value)) => number_value = value as u32 as i32,
            (3, Raw::Bytes(bytes)) => text = utf8(bytes)?,
            _ => {}
        }
    }
    Ok(if is_text { Value::String(text.into()) } else { Value::from(number_value) })
}

/// Seconds and nanos; an empty message is no time at all.
pub(super) fn timestamp(bytes: &[u8]) -> Result<Option<jiff::Timestamp>, String> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let (mut seconds, mut nanos) = (0, 0);
    let mut reader = Reader::new(bytes);
    while let Some((number, raw)) = reader.next().map_err(fault)? {
        match (number, raw) {
            (1, Raw::Varint(value)) => seconds = value as i64,
            (2, Raw::Varint(value)) => nanos = value as u32 as i32,
            _ => {}
        }
    }
    jiff::Timestamp::new(seconds, nanos).map(Some).map_err(|_| "a time is out of range".to_owned())
}
