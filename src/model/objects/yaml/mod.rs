//! YAML bodies and files, read into the JSON values that kubectl would send for the same text.
//!
//! What a plain word means is in `words.rs`. Here lists and maps are put together: keys become text, aliases are
//! copied, merge keys bring in the entries of other maps, and of a repeated key the last counts.

mod words;

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};

use granit_parser::{Event, Marker, Parser, ScalarStyle};
use serde_json::{Map, Value};

use self::words::Word;
use crate::Status;
use crate::canonical::{self, Warning};

/// How much may be copied for anchors and aliases, in bytes: no more than a request may have without any.
const COPIED_BYTES_MAX: usize = 3 << 20;
/// The same for the dashboard's editor, whose texts a master parses outside the memory budget of requests.
const TYPED_COPIED_BYTES_MAX: usize = 256 << 10;
/// How deep a document may nest once its aliases are replaced; the parser holds the text itself to it.
const DEPTH_MAX: usize = 255;
/// How many repeated keys are reported.
const WARNINGS_MAX: usize = 100;
/// The longest key, in bytes, as in JSON.
const KEY_BYTES_MAX: usize = 64 * 1024;
/// The merge key.
const MERGE: &str = "<<";
/// The prefix of YAML's own tags, as `!!str`.
const TAGS: &str = "tag:yaml.org,2002:";

/// Reads the one YAML document of a body, which may be JSON, and which keys it repeats. Documents without content do
/// not count.
///
/// # Errors
/// 400 when the text is no YAML, nests deeper than 255 levels, needs more than 3 MiB for copies of what is anchored,
/// holds what JSON cannot say, or a second document.
pub fn parse(bytes: &[u8]) -> Result<(Value, Vec<Warning>), Status> {
    // Clients send JSON as YAML; some of its escapes are none in YAML.
    if bytes.trim_ascii_start().starts_with(b"{")
        && let Ok((value, duplicates)) = canonical::parse(bytes)
    {
        // Only the YAML parser knows the lines of duplicate keys.
        let text = std::str::from_utf8(bytes).ok().filter(|_| !duplicates.is_empty());
        let with_lines =
            text.and_then(|text| read(text).ok()).map(|(_, found)| found).filter(|found| !found.is_empty());
        return Ok((value, with_lines.unwrap_or(duplicates)));
    }
    read(&text(bytes)?).map_err(|fault| Status::bad_request(format!("error decoding YAML: {fault}")))
}

/// The text of a body, which a byte order mark may say to be UTF-16.
fn text(bytes: &[u8]) -> Result<Cow<'_, str>, Status> {
    let wide = |unit: fn([u8; 2]) -> u16| -> Result<Cow<'static, str>, Status> {
        let units = bytes[2..].chunks(2).map(|pair| unit([pair[0], pair.get(1).copied().unwrap_or(0)]));
        let text: Result<String, _> = char::decode_utf16(units).collect();
        text.map(Cow::Owned).map_err(|_| Status::bad_request("error decoding YAML: the body is not UTF-16"))
    };
    let text = match bytes {
        [0xff, 0xfe, ..] => wide(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] => wide(u16::from_be_bytes)?,
        _ => {
            let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
            let text = std::str::from_utf8(bytes);
            Cow::Borrowed(text.map_err(|error| {
                Status::bad_request(format!("error decoding YAML: byte {} is not UTF-8", error.valid_up_to()))
            })?)
        }
    };
    Ok(text)
}

fn read(text: &str) -> Result<(Value, Vec<Warning>), String> {
    let mut found = Value::Null;
    let mut reader = Reader::new(COPIED_BYTES_MAX);
    let mut begin = Marker::default();
    for next in Parser::new_from_str(text) {
        let (event, span) = next.map_err(|error| at(error.marker(), error.info()))?;
        if reader.open.is_empty() {
            begin = span.start;
        }
        reader.line = span.start.line();
        let Some(document) = reader.take(event).map_err(|fault| at(&span.start, fault))? else { continue };
        if !found.is_null() && !document.is_null() {
            return Err(at(&begin, "a second document begins here; send each in a separate request"));
        }
        found = if found.is_null() { document } else { found };
    }
    Ok((found, reader.warnings))
}

/// All documents of a file that have content, each with the line at which it begins.
///
/// # Errors
/// The line and the reason, when the text is no YAML or exceeds the limits of a body.
pub fn documents(text: &str) -> Result<Vec<(usize, Value)>, String> {
    read_documents(text, &mut Reader::new(COPIED_BYTES_MAX))
}

/// As [`documents`], for text that a person has just typed.
///
/// # Errors
/// Also a repeated key in YAML, whose first value would be dropped, and more than 256 KiB of copies for aliases.
pub fn strict_documents(text: &str) -> Result<Vec<(usize, Value)>, String> {
    let mut reader = Reader::new(TYPED_COPIED_BYTES_MAX);
    let found = read_documents(text, &mut reader)?;
    match reader.warnings.first() {
        Some(repeated) => Err(repeated.to_string()),
        None => Ok(found),
    }
}

fn read_documents(text: &str, reader: &mut Reader) -> Result<Vec<(usize, Value)>, String> {
    let text = text.trim_start_matches('\u{feff}');
    // kubectl takes JSON objects in a row, and some escapes of JSON are none in YAML.
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<serde_json::Map<String, Value>>();
    let (mut json, mut line, mut offset) = (Vec::new(), 1, 0);
    while let Some(Ok(object)) = values.next() {
        let own = &text[offset..values.byte_offset()];
        json.push((line + own[..own.len() - own.trim_start().len()].matches('\n').count(), Value::Object(object)));
        (line, offset) = (line + own.matches('\n').count(), values.byte_offset());
    }
    if text[offset..].trim().is_empty() {
        return Ok(json);
    }
    let mut found = Vec::new();
    let mut begin = 0;
    for next in Parser::new_from_str(text) {
        let (event, span) = next.map_err(|error| at(error.marker(), error.info()))?;
        reader.line = span.start.line();
        if reader.open.is_empty() {
            begin = reader.line;
        }
        let document = reader.take(event).map_err(|fault| at(&span.start, fault))?;
        found.extend(document.filter(|document| !document.is_null()).map(|document| (begin, document)));
    }
    Ok(found)
}

fn at(place: &Marker, fault: impl std::fmt::Display) -> String {
    format!("line {}: {fault}", place.line())
}

/// A list or map that is not complete.
struct Open {
    anchor: usize,
    /// The line at which it begins.
    line: usize,
    inside: Inside,
}

enum Inside {
    List(Vec<Value>),
    Map {
        map: Map<String, Value>,
        /// The key whose value comes next.
        key: Option<Key>,
        /// Keys from merged maps, which this map may override.
        merged: BTreeSet<String>,
    },
}

enum Key {
    /// `is_text` is false for a number or a boolean, which messages show without quotes.
    Name {
        name: String,
        is_text: bool,
    },
    Merge,
}

/// The value of an anchor.
struct Anchored {
    value: Value,
    extent: Extent,
}

/// About how many bytes a value takes as JSON, and how deep it nests.
#[derive(Clone, Copy)]
struct Extent {
    bytes: usize,
    depth: usize,
}

struct Reader {
    open: Vec<Open>,
    anchors: HashMap<usize, Anchored>,
    copied: usize,
    copied_max: usize,
    /// The line at which the value begins that is read, or was just completed.
    line: usize,
    warnings: Vec<Warning>,
}

impl Reader {
    fn new(copied_max: usize) -> Self {
        Self { open: Vec::new(), anchors: HashMap::new(), copied: 0, copied_max, line: 0, warnings: Vec::new() }
    }

    /// Handles one event. Returns the document when it is complete.
    fn take(&mut self, event: Event<'_>) -> Result<Option<Value>, String> {
        match event {
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                // Empty for a tag that is not YAML's own.
                let tag = tag.as_deref().map(|tag| tag.suffix_in_namespace(TAGS).unwrap_or_default());
                let tag = tag.as_deref();
                let plain = matches!(style, ScalarStyle::Plain { .. });
                if self.wants_key() && plain && text == MERGE && tag.is_none_or(|tag| tag == "merge") {
                    self.key(Key::Merge);
                    return Ok(None);
                }
                let word = words::read(&text, plain, tag)?;
                if self.wants_key() {
                    if anchor != 0 {
                        self.name(anchor, &word.clone().value()?)?;
                    }
                    self.key(key(word)?);
                    return Ok(None);
                }
                self.value(anchor, word.value()?)
            }
            Event::Alias { anchor_id: anchor, .. } => {
                let Anchored { value, extent } =
                    self.anchors.get(&anchor).ok_or("an anchor's value contains itself")?;
                if self.open.len() + extent.depth > DEPTH_MAX {
                    return Err(format!(
                        "with its aliases replaced, the document nests deeper than {DEPTH_MAX} levels"
                    ));
                }
                self.copied = copied(self.copied, *extent, self.copied_max)?;
                let value = value.clone();
                if self.wants_key() {
                    self.key(key(Word::from(value))?);
                    return Ok(None);
                }
                self.value(0, value)
            }
            Event::SequenceStart { anchor_id, .. } => self.begin(anchor_id, Inside::List(Vec::new())),
            Event::MappingStart { anchor_id, .. } => {
                self.begin(anchor_id, Inside::Map { map: Map::new(), key: None, merged: BTreeSet::new() })
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(Open { anchor, line, inside }) = self.open.pop() else { return Ok(None) };
                self.line = line;
                match inside {
                    Inside::List(items) => self.value(anchor, Value::Array(items)),
                    Inside::Map { map, .. } => self.value(anchor, Value::Object(map)),
                }
            }
            _ => Ok(None),
        }
    }

    fn begin(&mut self, anchor: usize, inside: Inside) -> Result<Option<Value>, String> {
        if self.wants_key() {
            return Err("a list or map cannot be a key".into());
        }
        self.open.push(Open { anchor, line: self.line, inside });
        Ok(None)
    }

    fn wants_key(&self) -> bool {
        matches!(self.open.last(), Some(Open { inside: Inside::Map { key: None, .. }, .. }))
    }

    fn key(&mut self, found: Key) {
        if let Some(Open { inside: Inside::Map { key, .. }, .. }) = self.open.last_mut() {
            *key = Some(found);
        }
    }

    fn name(&mut self, anchor: usize, value: &Value) -> Result<(), String> {
        let extent = extent(value);
        self.copied = copied(self.copied, extent, self.copied_max)?;
        self.anchors.insert(anchor, Anchored { value: value.clone(), extent });
        Ok(())
    }

    /// Adds a complete value to the list or map around it; returns it when it is the document.
    fn value(&mut self, anchor: usize, value: Value) -> Result<Option<Value>, String> {
        if anchor != 0 {
            self.name(anchor, &value)?;
        }
        let Some(open) = self.open.last_mut() else { return Ok(Some(value)) };
        match &mut open.inside {
            Inside::List(items) => items.push(value),
            Inside::Map { map, key, merged } => match key.take() {
                Some(Key::Merge) => merge(map, merged, value)?,
                Some(Key::Name { name, is_text }) => {
                    let repeated = map.insert(name.clone(), value).is_some() && !merged.remove(&name);
                    if repeated && self.warnings.len() < WARNINGS_MAX {
                        let key = if is_text { format!("{name:?}") } else { name };
                        self.warnings.push(Warning::DuplicateInYaml { line: self.line, key });
                    }
                }
                None => return Err("a value has no key".into()),
            },
        }
        Ok(None)
    }
}

/// Adds the entries of a map, or of a list of them whose first counts most; they replace what came before.
fn merge(map: &mut Map<String, Value>, merged: &mut BTreeSet<String>, value: Value) -> Result<(), String> {
    let maps = match value {
        Value::Array(maps) => maps,
        value => vec![value],
    };
    for other in maps.into_iter().rev() {
        let Value::Object(other) = other else { return Err("a merge key takes a map or a list of maps".into()) };
        for (name, value) in other {
            merged.insert(name.clone());
            map.insert(name, value);
        }
    }
    Ok(())
}

fn key(word: Word) -> Result<Key, String> {
    let is_text = word.clone().value().is_ok_and(|value| value.is_string());
    let name = word.key().ok_or("null, a list or a map cannot be a key")?;
    if name.len() > KEY_BYTES_MAX { Err("a key is longer than 64 KiB".into()) } else { Ok(Key::Name { name, is_text }) }
}

/// How many bytes are copied once there is one more copy.
fn copied(before: usize, copy: Extent, limit: usize) -> Result<usize, String> {
    let after = before.saturating_add(copy.bytes);
    if after > limit {
        return Err(format!("its anchors and aliases take more than {limit} bytes"));
    }
    Ok(after)
}

fn extent(value: &Value) -> Extent {
    let (mut extent, mut open) = (Extent { bytes: 0, depth: 0 }, vec![(value, 0)]);
    while let Some((value, above)) = open.pop() {
        extent.bytes += 4;
        match value {
            Value::String(text) => extent.bytes += text.len(),
            Value::Array(items) => {
                extent.depth = extent.depth.max(above + 1);
                open.extend(items.iter().map(|item| (item, above + 1)));
            }
            Value::Object(map) => {
                extent.depth = extent.depth.max(above + 1);
                extent.bytes += map.keys().map(|key| key.len() + 4).sum::<usize>();
                open.extend(map.values().map(|item| (item, above + 1)));
            }
            _ => {}
        }
    }
    extent
}

#[cfg(test)]
mod tests;
