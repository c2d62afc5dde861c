//! The entries of `metadata.managedFields`. Their field sets move between JSON and [`Entry`] without being copied.

use serde_json::{Map, Value};

use crate::Kind;
use crate::fields_v1::FieldSet;

use super::Manager;

/// The fields that one manager set by one operation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) manager: String,
    /// Operation Apply, else Update.
    pub(crate) applied: bool,
    pub(crate) api_version: String,
    /// RFC 3339, to the second; empty without one.
    pub(crate) time: String,
    /// Empty for the main resource.
    pub(crate) subresource: String,
    pub(crate) fields: FieldSet,
}

impl Entry {
    pub(crate) fn new(kind: &Kind, manager: Manager<'_>, now: &str, fields: FieldSet) -> Self {
        Self {
            manager: manager.name.to_owned(),
            applied: manager.applies,
            api_version: kind.api_version(),
            time: now.to_owned(),
            subresource: manager.subresource.unwrap_or_default().to_owned(),
            fields,
        }
    }

    /// What distinguishes entries. A manager that applies has one entry for all API versions, and one that updates has
    /// one for each.
    pub(crate) fn identity(&self) -> (&str, bool, &str, &str) {
        (&self.manager, self.applied, &self.subresource, if self.applied { "" } else { &self.api_version })
    }

    /// The key by which upstream sorts entries.
    pub(super) fn order(&self) -> (bool, &str, &str, &str, &str) {
        (!self.applied, &self.time, &self.manager, &self.api_version, &self.subresource)
    }

    /// As conflicts name the manager: `"kubectl-client-side-apply" using apps/v1`.
    pub(crate) fn shown(&self) -> String {
        let mut text = format!("{:?}", self.manager);
        if !self.subresource.is_empty() {
            text.push_str(&format!(" with subresource {:?}", self.subresource));
        }
        if !self.applied {
            text.push_str(&format!(" using {}", self.api_version));
        }
        text
    }

    /// `None` for an entry that is incomplete, or whose field set `read_fields` refuses.
    pub(super) fn decode(value: Value, read_fields: fn(Value) -> Option<FieldSet>) -> Option<Self> {
        let Value::Object(map) = value else { return None };
        let (mut entry, mut has_operation, mut has_type) = (Self::default(), false, false);
        for (key, value) in map {
            match (key.as_str(), value) {
                ("fieldsV1", fields) if !fields.is_null() => entry.fields = read_fields(fields)?,
                ("fieldsType", name) => has_type = name == "FieldsV1",
                ("operation", name) => {
                    entry.applied = name == "Apply";
                    has_operation = entry.applied || name == "Update";
                }
                ("manager", Value::String(text)) => entry.manager = text,
                ("apiVersion", Value::String(text)) => entry.api_version = text,
                ("time", Value::String(text)) => entry.time = text,
                ("subresource", Value::String(text)) => entry.subresource = text,
                _ => {}
            }
        }
        (has_operation && has_type && !entry.api_version.is_empty()).then_some(entry)
    }

    pub(super) fn encode(self) -> Value {
        let mut map = Map::new();
        map.insert("fieldsV1".into(), self.fields.into_value());
        for (key, text) in [
            ("apiVersion", self.api_version),
            ("fieldsType", "FieldsV1".into()),
            ("manager", self.manager),
            ("operation", if self.applied { "Apply" } else { "Update" }.into()),
            ("subresource", self.subresource),
            ("time", self.time),
        ] {
            if !text.is_empty() {
                map.insert(key.into(), Value::String(text));
            }
        }
        Value::Object(map)
    }
}
