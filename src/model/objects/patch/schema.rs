//! The schema of server-side apply: which values are atomic, and how fields, map entries and list elements are owned
//! and merged.
//!
//! Upstream derives this schema from its OpenAPI document. Here it is a view of the field table ([`fields`]) for
//! built-in kinds, and of a [`MergeSchema`] for custom resources.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::Kind;
use crate::canonical::{OBJECT_META, omitted, zero};
use crate::fields::{self, Field, Label, ListType, Message, Type};
use crate::fields_v1::{Step, key_step, value_step};
use crate::merge_schema::MergeSchema;

/// Messages that upstream marks `+structType=atomic` on the type itself, where the field table has no column for it.
const ATOMIC_MESSAGES: &[&str] = &[
    "k8s.io.api.admissionregistration.v1.MatchResources",
    "k8s.io.api.admissionregistration.v1.NamedRuleWithOperations",
    "k8s.io.api.admissionregistration.v1.ParamKind",
    "k8s.io.api.admissionregistration.v1.ParamRef",
    "k8s.io.api.admissionregistration.v1.Variable",
    "k8s.io.api.autoscaling.v1.CrossVersionObjectReference",
    "k8s.io.api.core.v1.ConfigMapKeySelector",
    "k8s.io.api.core.v1.EndpointAddress",
    "k8s.io.api.core.v1.EndpointPort",
    "k8s.io.api.core.v1.FileKeySelector",
    "k8s.io.api.core.v1.LocalObjectReference",
    "k8s.io.api.core.v1.NodeSelector",
    "k8s.io.api.core.v1.NodeSelectorTerm",
    "k8s.io.api.core.v1.ObjectFieldSelector",
    "k8s.io.api.core.v1.ObjectReference",
    "k8s.io.api.core.v1.ResourceFieldSelector",
    "k8s.io.api.core.v1.ScopeSelector",
    "k8s.io.api.core.v1.SecretKeySelector",
    "k8s.io.api.core.v1.SecretReference",
    "k8s.io.api.core.v1.TopologySelectorTerm",
    "k8s.io.api.core.v1.TypedLocalObjectReference",
    "k8s.io.api.discovery.v1.EndpointPort",
    "k8s.io.api.networking.v1.ServiceBackendPort",
    "k8s.io.api.rbac.v1.RoleRef",
    "k8s.io.api.rbac.v1.Subject",
    "k8s.io.apimachinery.pkg.apis.meta.v1.LabelSelector",
    "k8s.io.apimachinery.pkg.apis.meta.v1.OwnerReference",
];

/// Optional lists without Go's `omitempty`, with their messages.
const NULLABLE_LISTS: &[(&str, &str)] = &[
    ("conditions", "k8s.io.apiextensions_apiserver.pkg.apis.apiextensions.v1.CustomResourceDefinitionStatus"),
    ("currentMetrics", "k8s.io.api.autoscaling.v2.HorizontalPodAutoscalerStatus"),
    ("endpoints", "k8s.io.api.discovery.v1.EndpointSlice"),
    ("ports", "k8s.io.api.discovery.v1.EndpointSlice"),
    ("rules", "k8s.io.api.rbac.v1.ClusterRole"),
    ("rules", "k8s.io.api.rbac.v1.Role"),
    ("sources", "k8s.io.api.core.v1.ProjectedVolumeSource"),
];

/// The schema of one value.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Schema<'a> {
    /// Owned as a whole, whatever is inside: scalars, atomic lists, maps and structs, free JSON.
    Leaf,
    /// Named fields, each owned on its own.
    Struct(&'static Message),
    /// Free keys with values of one type, each owned on its own.
    Map(Type),
    /// Elements that are owned on their own: a set of scalars, or objects named by their keys.
    List(&'static Field),
    /// A value of a custom resource.
    Custom(&'a MergeSchema),
}

impl<'a> Schema<'a> {
    /// The schema of a kind's objects; `None` for a kind without any.
    pub(crate) fn of_kind(kind: &'a Kind) -> Option<Self> {
        match &kind.custom {
            Some(custom) => Some(Self::Custom(custom.merge_schema())),
            None => fields::message(&kind.message).map(Self::Struct),
        }
    }

    /// As [`Self::of_kind`]. Controllers edit custom resources without their definitions: all but the metadata is then
    /// treated as free-form JSON.
    pub(crate) fn for_tracking(kind: &'a Kind) -> Self {
        static UNKNOWN: MergeSchema = MergeSchema::Struct { fields: BTreeMap::new(), meta: true, open: true };
        Self::of_kind(kind).unwrap_or(Self::Custom(&UNKNOWN))
    }

    /// The fields of a struct that Go writes as null when they are unset, so that upstream tracks them even then.
    pub(crate) fn nullable_fields(self) -> Vec<&'static str> {
        let Self::Struct(message) = self else { return Vec::new() };
        let is_nullable = |field: &&Field| match (field.label, field.ty) {
            (Label::Single, Type::Time | Type::MicroTime) => !field.pointer && field.json != "creationTimestamp",
            (Label::Repeated, _) => NULLABLE_LISTS.contains(&(field.json, message.name)),
            _ => false,
        };
        message.fields().iter().filter(is_nullable).map(|field| field.json).collect()
    }

    /// The schema below a step of a field set, as [`Self::child`].
    pub(crate) fn below(self, step: &str) -> Option<(Self, bool)> {
        match step.strip_prefix("f:") {
            Some(key) => self.child(key),
            None => self.is_list().then(|| (self.element(), false)),
        }
    }

    /// The schema of the value of a field.
    pub(crate) fn of_field(field: &'static Field) -> Self {
        match field.label {
            _ if field.atomic => Self::Leaf,
            Label::Map => Self::Map(field.ty),
            Label::Repeated if field.list == ListType::Atomic => Self::Leaf,
            Label::Repeated => Self::List(field),
            Label::Single => match field.ty {
                Type::Message(name) if field.granular => fields::message(name).map_or(Self::Leaf, Self::Struct),
                ty => Self::of_type(ty),
            },
        }
    }

    /// The schema of one value of a type.
    pub(crate) fn of_type(ty: Type) -> Self {
        match ty {
            Type::Message(name) if !ATOMIC_MESSAGES.contains(&name) => {
                fields::message(name).map_or(Self::Leaf, Self::Struct)
            }
            _ => Self::Leaf,
        }
    }

    /// The schema of the value under a key, and whether the key is a named field; `None` for fields that do not exist.
    pub(crate) fn child(self, key: &str) -> Option<(Self, bool)> {
        match self {
            Self::Struct(message) => match message.field(key) {
                Some(field) => Some((Self::of_field(field), true)),
                // Objects (also those inside of objects, as claim templates) say what they are; the table leaves it
                // out.
                None => (matches!(key, "apiVersion" | "kind") && message.field("metadata").is_some())
                    .then_some((Self::Leaf, true)),
            },
            Self::Map(ty) => Some((Self::of_type(ty), false)),
            Self::Custom(MergeSchema::Struct { meta: true, .. }) if matches!(key, "apiVersion" | "kind") => {
                Some((Self::Leaf, true))
            }
            Self::Custom(MergeSchema::Struct { meta: true, .. }) if key == "metadata" => {
                fields::message(OBJECT_META).map(|message| (Self::Struct(message), true))
            }
            Self::Custom(MergeSchema::Struct { fields, open, .. }) => match fields.get(key) {
                Some(field) => Some((Self::Custom(field), true)),
                None => open.then_some((Self::Custom(&MergeSchema::Free), false)),
            },
            Self::Custom(MergeSchema::Map(value)) => Some((Self::Custom(value), false)),
            Self::Custom(MergeSchema::Free) => Some((self, false)),
            Self::Leaf | Self::List(_) | Self::Custom(MergeSchema::Leaf | MergeSchema::List { .. }) => None,
        }
    }

    /// The schema of the elements of an associative list (list type set or map); a leaf for anything else.
    pub(crate) fn element(self) -> Self {
        match self {
            Self::List(field) => Self::of_type(field.ty),
            Self::Custom(MergeSchema::List { element, .. }) => Self::Custom(element),
            _ => Self::Leaf,
        }
    }

    /// The step to an element of an associative list.
    ///
    /// # Errors
    /// As [`step_of`].
    pub(crate) fn step_of(self, item: &Value) -> Result<Step, String> {
        match self {
            Self::List(field) => step_of(field, item),
            Self::Custom(MergeSchema::List { keys, .. }) if !keys.is_empty() => {
                step_by_keys(keys.iter().map(|(key, default)| {
                    let given = item.get(key).filter(|value| !value.is_null());
                    (key.as_str(), given.or(default.as_ref()).cloned(), None)
                }))
            }
            _ => Ok(value_step(item)),
        }
    }

    /// Whether the value is owned key by key: then it should be an object.
    pub(crate) fn is_map(self) -> bool {
        matches!(
            self,
            Self::Struct(_)
                | Self::Map(_)
                | Self::Custom(MergeSchema::Struct { .. } | MergeSchema::Map(_) | MergeSchema::Free)
        )
    }

    /// Whether the value is owned element by element: then it should be a list.
    pub(crate) fn is_list(self) -> bool {
        matches!(self, Self::List(_) | Self::Custom(MergeSchema::List { .. }))
    }

    /// Whether this very value is owned as a whole.
    pub(crate) fn is_leaf(self, value: &Value) -> bool {
        match self {
            Self::Leaf | Self::Custom(MergeSchema::Leaf) => true,
            Self::Custom(MergeSchema::Free) => !value.is_object(),
            _ => false,
        }
    }
}

/// The step to an element of a list of the field table. It is the same before and after
/// [`canonicalize`](crate::canonical::canonicalize): otherwise a port with `protocol: ""` that is applied twice would
/// become two. (Upstream uses the keys as they were written.)
///
/// # Errors
/// As [`step_by_keys`].
pub(crate) fn step_of(list: &Field, item: &Value) -> Result<Step, String> {
    if list.list != ListType::Map {
        return Ok(value_step(item));
    }
    let element = match list.ty {
        Type::Message(name) => fields::message(name),
        _ => None,
    };
    step_by_keys(list.map_keys.iter().map(|&key| {
        let field = element.and_then(|message| message.field(key));
        let given = item.get(key).filter(|value| !value.is_null() && !field.is_some_and(|field| omitted(field, value)));
        let default = || field.and_then(|field| field.default).and_then(|text| serde_json::from_str(text).ok());
        let empty = field.filter(|field| field.required).map(|field| zero(field.ty));
        (key, given.cloned().or_else(default), empty)
    }))
}

/// The step to an element of a list of type map. For each map key there is its name, its value in the element or by
/// default, and the value of a key that has neither but is always written.
///
/// # Errors
/// Upstream's text for an element that has none of the keys, in which no key has a default.
fn step_by_keys<'a>(
    keys: impl Iterator<Item = (&'a str, Option<Value>, Option<Value>)> + Clone,
) -> Result<Step, String> {
    let (mut values, mut is_named) = (Map::new(), false);
    for (key, value, empty) in keys.clone() {
        is_named |= value.is_some();
        if let Some(value) = value.or(empty) {
            values.insert(key.to_owned(), value);
        }
    }
    if is_named {
        return Ok(key_step(&values));
    }
    let names: Vec<&str> = keys.map(|(key, ..)| key).collect();
    Err(format!(
        "associative list with keys has an element that omits all key fields {names:?} (and doesn't have default values for any \
         key fields)"
    ))
}

/// Upstream's empty Go object of a kind, as far as `value` has fields: what a new object is compared with. Custom
/// resources have no Go type, so theirs is empty.
pub(crate) fn empty_object(schema: Schema<'_>, value: &Value) -> Value {
    match schema {
        Schema::Struct(message) => empty_message(message, value),
        _ => Value::Object(Map::new()),
    }
}

/// Upstream's empty Go struct of a message, as far as `value` has fields.
fn empty_message(message: &'static Message, value: &Value) -> Value {
    let mut empty = Map::new();
    for (key, below) in value.as_object().into_iter().flatten() {
        let Some(field) = message.field(key) else { continue };
        match (field.label, field.ty) {
            (Label::Single, Type::Message(name)) if !field.pointer => {
                if let Some(message) = fields::message(name) {
                    empty.insert(key.clone(), empty_message(message, below));
                }
            }
            (Label::Single, ty) if field.required && !field.pointer => {
                empty.insert(key.clone(), zero(ty));
            }
            (Label::Repeated, _) if field.required => {
                empty.insert(key.clone(), Value::Array(Vec::new()));
            }
            (Label::Map, _) if field.required => {
                empty.insert(key.clone(), Value::Object(Map::new()));
            }
            _ => {}
        }
    }
    Value::Object(empty)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn message(name: &str) -> &'static Message {
        fields::message(name).expect("in the table")
    }

    #[test]
    fn list_elements_are_identified_by_their_keys_with_defaults_for_omitted_ones() {
        let ports = message("k8s.io.api.core.v1.Container").field("ports").expect("ports");
        for (item, step) in [
            (json!({"containerPort": 80}), Ok("k:{\"containerPort\":80,\"protocol\":\"TCP\"}")),
            (json!({"containerPort": 80, "protocol": null}), Ok("k:{\"containerPort\":80,\"protocol\":\"TCP\"}")),
            (json!({"containerPort": 53, "protocol": "UDP"}), Ok("k:{\"containerPort\":53,\"protocol\":\"UDP\"}")),
        ] {
            assert_eq!(step_of(ports, &item), step.map(str::to_owned).map_err(|()| String::new()));
        }
        let env = message("k8s.io.api.core.v1.Container").field("env").expect("env");
        assert!(step_of(env, &json!({"value": "x"})).unwrap_err().contains("omits all key fields [\"name\"]"));
        let finalizers =
            message("k8s.io.apimachinery.pkg.apis.meta.v1.ObjectMeta").field("finalizers").expect("finalizers");
        assert_eq!(step_of(finalizers, &json!("a")), Ok("v:\"a\"".to_owned()));
    }

    #[test]
    fn custom_resource_list_elements_are_identified_by_their_keys_with_defaults() {
        let list = |keys: &[(String, Option<Value>)]| MergeSchema::List {
            keys: keys.to_vec(),
            element: Box::new(MergeSchema::Leaf),
        };
        let keys = [("port".to_owned(), None), ("protocol".to_owned(), Some(json!("TCP")))];
        let ports = list(&keys);
        let step = |item: Value| Schema::Custom(&ports).step_of(&item);
        assert_eq!(step(json!({"port": 80})), Ok("k:{\"port\":80,\"protocol\":\"TCP\"}".to_owned()));
        assert_eq!(step(json!({"port": 80, "protocol": null})), step(json!({"port": 80})));
        assert_eq!(Schema::Custom(&list(&[])).step_of(&json!("a")), Ok("v:\"a\"".to_owned()));
        let error = Schema::Custom(&list(&keys[..1])).step_of(&json!({"name": "x"})).unwrap_err();
        assert!(error.contains("omits all key fields [\"port\"]"), "{error}");
    }

    #[test]
    fn atomic_structs_maps_and_lists_are_leaves_of_the_merge_schema() {
        let deployment = Schema::Struct(message("k8s.io.api.apps.v1.DeploymentSpec"));
        assert!(matches!(deployment.child("selector"), Some((Schema::Leaf, true))));
        assert!(matches!(deployment.child("template"), Some((Schema::Struct(_), true))));
        let pod = Schema::Struct(message("k8s.io.api.core.v1.PodSpec"));
        assert!(matches!(pod.child("nodeSelector"), Some((Schema::Leaf, true))));
        assert!(matches!(pod.child("tolerations"), Some((Schema::Leaf, true))));
        assert!(matches!(pod.child("containers"), Some((Schema::List(_), true))));
        assert!(pod.child("kind").is_none());
        assert!(Schema::Struct(message("k8s.io.api.core.v1.Pod")).child("kind").is_some());
        for name in ATOMIC_MESSAGES.iter().filter(|name| name.contains("core.v1") && name.contains("Selector")) {
            let known = fields::message(name).is_some();
            assert!(known || name.contains("Scope") || name.contains("Topology"), "{name}");
        }
    }
}
