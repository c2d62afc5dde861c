//! The served versions of a definition as [`Kind`]s, which the API server handles like built-in ones.

use std::sync::Arc;

use jiff::Timestamp;
use objects::canonical::Warning;
use objects::columns::NAME;
use objects::custom::{ConversionWebhook, Replicas};
use objects::merge_schema::MergeSchema;
use objects::{Cause, CustomKind, Kind, Status};
use serde_json::{Value, json};

use crate::definition::{Conversion, Definition, Version, is_established};
use crate::{columns, conversion, object, openapi};

/// Metadata and status of a definition, as far as its kinds depend on them.
#[derive(Debug, Clone, PartialEq)]
pub struct DefinitionState {
    name: String,
    uid: String,
    accepted: Value,
    established: bool,
    ending: bool,
    generation: i64,
}

impl DefinitionState {
    /// Reads a stored definition.
    pub fn read(definition: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let metadata = &definition["metadata"];
        Self {
            name: text(&metadata["name"]),
            uid: text(&metadata["uid"]),
            accepted: definition["status"]["acceptedNames"].clone(),
            established: is_established(definition),
            ending: metadata["deletionTimestamp"].is_string(),
            generation: metadata["generation"].as_i64().unwrap_or(0),
        }
    }
}

/// The kinds of a definition, one for each served version, the preferred one first; none before it is established.
pub fn kinds(definition: &Arc<Definition>, state: &DefinitionState) -> Vec<Arc<Kind>> {
    if !state.established {
        return Vec::new();
    }
    let index = |version: &Version| definition.versions.iter().position(|other| other.name == version.name);
    definition.served().into_iter().filter_map(index).map(|at| kind_at(definition, state, at)).collect()
}

/// The kind of the version with this index.
fn kind_at(definition: &Arc<Definition>, state: &DefinitionState, at: usize) -> Arc<Kind> {
    let stored =
        definition.storage().map_or_else(String::new, |version| format!("{}/{}", definition.group, version.name));
    let converter = match &definition.conversion {
        Conversion::None => None,
        Conversion::Webhook(webhook) => {
            Some(ConversionWebhook { webhook: webhook.clone(), generation: state.generation })
        }
    };
    let mut bare = definition.kind_of(&definition.versions[at]);
    accept(&mut bare, &state.accepted);
    let behaviour = ServedVersion {
        definition: Arc::clone(definition),
        at,
        bare: bare.clone(),
        stored,
        state: state.clone(),
        converter,
    };
    bare.custom = Some(Arc::new(behaviour));
    Arc::new(bare)
}

/// Gives a kind the accepted names, which may differ from those in the spec.
fn accept(kind: &mut Kind, accepted: &Value) {
    let text = |key: &str| accepted[key].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let texts = |key: &str| -> Vec<String> {
        accepted[key].as_array().into_iter().flatten().filter_map(|text| text.as_str().map(str::to_owned)).collect()
    };
    if let Some(name) = text("kind") {
        kind.kind = name;
    }
    if let Some(name) = text("listKind") {
        kind.list_kind = name;
    }
    if let Some(name) = text("singular") {
        kind.singular = name;
    }
    kind.short_names = texts("shortNames");
    kind.categories = texts("categories");
}

struct ServedVersion {
    definition: Arc<Definition>,
    /// Index of the version.
    at: usize,
    /// The kind without this behaviour, for validation that is the same for all kinds.
    bare: Kind,
    /// API version of the storage version.
    stored: String,
    state: DefinitionState,
    converter: Option<ConversionWebhook>,
}

impl ServedVersion {
    fn version(&self) -> &Version {
        &self.definition.versions[self.at]
    }
}

impl CustomKind for ServedVersion {
    fn decode(&self, value: Value) -> Result<(Value, Vec<Warning>), Status> {
        object::decode(&self.bare, &self.version().schema, value)
    }

    fn set_defaults(&self, value: &mut Value) {
        self.version().schema.apply_defaults(value);
    }

    fn prepare_create(&self, value: &mut Value) {
        object::prepare_create(self.version(), value);
    }

    fn convert_stored(&self, value: &mut Value) {
        conversion::set_api_version(value, &self.bare.api_version());
        object::read(&self.version().schema, value);
    }

    fn storage_version(&self) -> &str {
        &self.stored
    }

    fn other_versions(&self) -> Vec<Arc<Kind>> {
        let others = (0..self.definition.versions.len()).filter(|at| *at != self.at);
        others.map(|at| kind_at(&self.definition, &self.state, at)).collect()
    }

    fn conversion_webhook(&self) -> Option<&ConversionWebhook> {
        self.converter.as_ref()
    }

    fn validate_create(&self, value: &Value) -> Vec<Cause> {
        object::create(&self.bare, self.version(), value)
    }

    fn validate_update(&self, old: &Value, new: &Value) -> Vec<Cause> {
        object::update(&self.bare, self.version(), old, new, None)
    }

    fn merge_schema(&self) -> &MergeSchema {
        &self.version().structure
    }

    fn columns(&self) -> Vec<Value> {
        let own = self.version().columns.iter().map(|column| {
            json!({
                "name": column.name, "type": column.ty, "format": column.format, "description": column.description,
                "priority": column.priority,
            })
        });
        std::iter::once(NAME.definition()).chain(own).collect()
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        columns::cells(&self.version().columns, object, now)
    }

    fn scale(&self, object: &Value) -> Result<Replicas, String> {
        self.version().scale.as_ref().map_or_else(|| Err(NO_SCALE.to_owned()), |scale| scale.get(object))
    }

    fn set_scale(&self, object: &mut Value, replicas: i64) -> Result<(), String> {
        self.version().scale.as_ref().map_or_else(|| Err(NO_SCALE.to_owned()), |scale| scale.set(object, replicas))
    }

    fn replicas_path(&self) -> Vec<&str> {
        self.version().scale.as_ref().map(|scale| scale.wanted_path().collect()).unwrap_or_default()
    }

    fn openapi_name(&self) -> String {
        openapi::component_name(&self.bare)
    }

    fn openapi_schema(&self) -> Value {
        openapi::component(&self.bare, &self.version().schema)
    }

    fn deprecation_warning(&self) -> Option<&str> {
        self.version().deprecation.as_deref()
    }

    fn definition(&self) -> (&str, &str) {
        (&self.state.name, &self.state.uid)
    }

    fn is_terminating(&self) -> bool {
        self.state.ending
    }
}

const NO_SCALE: &str = "the version has no scale subresource";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crd_is_served_once_it_is_established() {
        let mut value = crate::object::tests::definition();
        let read = |value: &Value| Arc::new(Definition::read(value, None).expect("a definition"));
        assert!(kinds(&read(&value), &DefinitionState::read(&value)).is_empty());
        value["spec"]["versions"][0]["additionalPrinterColumns"] =
            json!([{"name": "Spec", "type": "string", "jsonPath": ".spec.cronSpec"}]);
        value["spec"]["names"]["shortNames"] = json!(["ct", "taken"]);
        value["status"]["acceptedNames"] = json!({"plural": "crontabs", "kind": "CronTab", "shortNames": ["ct"]});
        value["status"]["conditions"] = json!([{"type": "Established", "status": "True"}]);
        let kinds = kinds(&read(&value), &DefinitionState::read(&value));
        let [kind] = kinds.as_slice() else { panic!("{kinds:?}") };
        assert_eq!(kind.api_version(), "stable.example.com/v1");
        assert_eq!((&*kind.list_kind, &*kind.short_names), ("CronTabList", &["ct".to_owned()][..]));
        assert!(kind.is_stored() && !kind.is_served_as_stored());
        let custom = kind.custom.as_ref().expect("a behaviour");
        assert_eq!(custom.storage_version(), "stable.example.com/v1");
        assert_eq!(custom.definition(), ("crontabs.stable.example.com", "u"));
        let mut object = json!({"apiVersion": "stable.example.com/v1beta1", "spec": {"cronSpec": "* * * * *", "odd": 1},
            "metadata": {"name": "a"}});
        kind.from_stored(&mut object);
        assert_eq!(
            object,
            json!({"apiVersion": "stable.example.com/v1", "metadata": {"name": "a"},
            "spec": {"cronSpec": "* * * * *", "replicas": 1}})
        );
        let names: Vec<Value> = custom.columns().into_iter().map(|column| column["name"].clone()).collect();
        assert_eq!(names, ["Name", "Spec"]);
        assert_eq!(custom.cells(&object, Timestamp::UNIX_EPOCH), ["a", "* * * * *"]);
        assert_eq!(custom.scale(&object).map(|replicas| replicas.wanted), Ok(Some(1)));
    }
}
