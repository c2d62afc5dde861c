//! The objects that recorded clients write: objects of one kind in one namespace, each with a value.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::{Value, json};

/// What all objects of a campaign are labelled with, and how lists and watches ask for them.
const LABEL: (&str, &str) = ("app", "chaos");
const SELECTOR: &str = "labelSelector=app%3Dchaos";
/// The annotation that holds the value.
const VALUE: &str = "value";
/// After so many seconds a server ends a watch in order. client-go asks for five to ten minutes, which no test lasts.
const WATCH_SECONDS: u64 = 20;

/// Value and revision of objects, by name.
pub type Items = BTreeMap<String, (u64, u64)>;

/// One kind of objects, in one namespace.
#[derive(Debug)]
pub struct Subject {
    /// Their name in tables.
    pub name: &'static str,
    /// Their `apiVersion`.
    pub api_version: &'static str,
    /// Their `kind`.
    pub kind: &'static str,
    /// Path of the collection.
    pub path: &'static str,
    /// The `spec` that one cannot do without, as JSON.
    pub spec: Option<&'static str>,
    /// Whether upstream lets one be replaced without a word about its version.
    pub replaceable: bool,
    /// Whether the recorded clients alone write them. The value then names the attempt that wrote it; else it is a
    /// checksum of the object.
    pub ours: bool,
}

/// What campaigns have always worked on.
pub const CONFIG_MAPS: Subject = Subject {
    name: "configmaps",
    api_version: "v1",
    kind: "ConfigMap",
    path: "/api/v1/namespaces/default/configmaps",
    spec: None,
    replaceable: true,
    ours: true,
};

impl Subject {
    /// An object with this value; with a revision it only replaces the object of that revision.
    pub fn object(&self, key: &str, value: u64, revision: Option<u64>) -> Value {
        let mut object = json!({
            "apiVersion": self.api_version, "kind": self.kind,
            "metadata": {"name": key, "labels": {LABEL.0: LABEL.1}, "annotations": {VALUE: value.to_string()}},
        });
        if let Some(spec) = self.spec {
            object["spec"] = serde_json::from_str(spec).expect("a constant that is JSON");
        }
        if let Some(revision) = revision {
            object["metadata"]["resourceVersion"] = json!(revision.to_string());
        }
        object
    }

    /// A merge patch that writes the value, whatever was there.
    pub fn patch(&self, value: u64) -> Value {
        json!({"metadata": {"annotations": {VALUE: value.to_string()}}})
    }

    /// Path and query that list them.
    pub fn listed(&self) -> String {
        format!("{}?{SELECTOR}", self.path)
    }

    /// Path and query that watch them.
    pub fn watched(&self) -> String {
        format!("{}?{SELECTOR}&timeoutSeconds={WATCH_SECONDS}", self.path)
    }

    /// The objects in a list.
    pub fn items_of(&self, list: &Value) -> Items {
        let item = |item| Some((name_of(item)?, (self.value_of(item)?, revision_of(item)?)));
        list["items"].as_array().into_iter().flatten().filter_map(item).collect()
    }

    /// The value of an object.
    pub fn value_of(&self, object: &Value) -> Option<u64> {
        if self.ours {
            return object["metadata"]["annotations"][VALUE].as_str()?.parse().ok();
        }
        // Items of a list say neither `apiVersion` nor `kind`, events do.
        let mut hasher = DefaultHasher::new();
        for part in ["metadata", "spec", "status"] {
            object[part].to_string().hash(&mut hasher);
        }
        Some(hasher.finish())
    }
}

/// Whether a campaign has written an object.
pub fn is_ours(object: &Value) -> bool {
    object["metadata"]["labels"][LABEL.0] == LABEL.1
}

/// An object's name.
pub fn name_of(object: &Value) -> Option<String> {
    object["metadata"]["name"].as_str().map(str::to_owned)
}

/// The revision of an object or a list.
pub fn revision_of(object: &Value) -> Option<u64> {
    object["metadata"]["resourceVersion"].as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_value_round_trips_through_objects_and_patches() {
        let object = CONFIG_MAPS.object("a", 7, Some(3));
        assert_eq!(
            (name_of(&object), CONFIG_MAPS.value_of(&object), revision_of(&object)),
            (Some("a".into()), Some(7), Some(3))
        );
        assert_eq!(CONFIG_MAPS.value_of(&CONFIG_MAPS.patch(8)), Some(8));
        let pods = Subject { ours: false, spec: Some(r#"{"nodeName": "one"}"#), ..CONFIG_MAPS };
        let (mut object, other) = (pods.object("a", 7, None), pods.object("a", 8, None));
        assert_ne!(pods.value_of(&object), pods.value_of(&other));
        let before = pods.value_of(&object);
        object["kind"] = Value::Null;
        assert_eq!(pods.value_of(&object), before, "an item of a list");
    }
}
