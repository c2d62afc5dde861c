//! Changes of a stored object that parse only its status or metadata, and copy the bytes of everything else.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value};

use super::{FieldValues, IndexedMeta, Object, malformed, selectable};
use crate::{Error, Kind, json};

/// The unparsed members of a JSON object whose keys need no escapes.
type Members<'a> = BTreeMap<&'a str, &'a RawValue>;

/// An object of a built-in kind, split into its top-level members.
#[derive(Debug)]
pub struct Parts<'a> {
    meta: &'a IndexedMeta,
    members: Members<'a>,
}

impl<'a> Parts<'a> {
    /// Splits the bytes of an object that is not sealed, and has this indexed metadata.
    ///
    /// # Errors
    /// [`Error::Malformed`] when its bytes are damaged.
    pub fn of(meta: &'a IndexedMeta, bytes: &'a [u8]) -> Result<Self, Error> {
        Ok(Self { meta, members: serde_json::from_slice(bytes).map_err(malformed)? })
    }

    /// The status; null when there is none.
    ///
    /// # Errors
    /// As [`Parts::of`].
    pub fn status(&self) -> Result<Value, Error> {
        self.parse("status")
    }

    /// The metadata.
    ///
    /// # Errors
    /// As [`Parts::of`].
    pub fn metadata(&self) -> Result<Value, Error> {
        self.parse("metadata")
    }

    fn parse(&self, key: &str) -> Result<Value, Error> {
        let Some(member) = self.members.get(key) else { return Ok(Value::Null) };
        json::parse(member.get().as_bytes()).map_err(malformed)
    }

    /// The object with another status in canonical form, and with metadata that differs in its managed fields only.
    ///
    /// # Errors
    /// As [`Parts::of`].
    pub fn with_status(&self, kind: &Kind, metadata: &Value, status: Value) -> Result<Object, Error> {
        let metadata = to_raw_value(metadata).map_err(malformed)?;
        let mut members: Members<'_> = self.members.clone();
        members.insert("metadata", &metadata);
        Parts { meta: self.meta, members }.changed(kind, Map::new(), status)
    }

    /// The object with another status, and with the fields of `spec` set in its spec. Both must be in canonical form.
    ///
    /// # Errors
    /// As [`Parts::of`].
    pub fn changed(&self, kind: &Kind, spec: Map<String, Value>, status: Value) -> Result<Object, Error> {
        let new_spec = if spec.is_empty() { None } else { Some(self.spec_with(&spec).map_err(malformed)?) };
        let new_status = to_raw_value(&status).map_err(malformed)?;
        let mut members: Members<'_> = self.members.clone();
        members.insert("status", &new_status);
        if let Some(new_spec) = &new_spec {
            members.insert("spec", new_spec);
        }
        let changes = Map::from_iter([("spec".to_owned(), Value::Object(spec)), ("status".to_owned(), status)]);
        Object::assemble(self.meta_with(kind, &Value::Object(changes)), members.into_iter(), |out, _, member| {
            out.extend_from_slice(member.get().as_bytes());
            Ok(())
        })
    }

    fn spec_with(&self, fields: &Map<String, Value>) -> serde_json::Result<Box<RawValue>> {
        let values = fields.values().map(to_raw_value).collect::<serde_json::Result<Vec<_>>>()?;
        let mut spec: Members<'_> = serde_json::from_str(self.members.get("spec").map_or("{}", |spec| spec.get()))?;
        spec.extend(fields.keys().zip(&values).map(|(key, value)| (key.as_str(), &**value)));
        to_raw_value(&spec)
    }

    /// The indexed metadata with the selectable fields of `changes`, which has the status and some fields of the spec.
    fn meta_with(&self, kind: &Kind, changes: &Value) -> IndexedMeta {
        let is_changed = |path: &str| {
            let mut steps = path.split('.');
            match (steps.next(), steps.next()) {
                (Some("spec"), Some(field)) => changes["spec"].get(field).is_some(),
                (first, _) => first == Some("status"),
            }
        };
        let mut fields = Vec::with_capacity(kind.field_selectors.len());
        for path in &kind.field_selectors {
            let value = if is_changed(path) {
                selectable(kind, changes, path)
            } else {
                self.meta.fields.get(path).map(Cow::Borrowed)
            };
            fields.extend(value.map(|value| (path.as_str(), value)));
        }
        IndexedMeta { fields: FieldValues::new(&fields), ..self.meta.clone() }
    }
}
