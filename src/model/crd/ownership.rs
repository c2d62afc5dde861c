//! The structure of a custom resource for server-side apply: which values are owned as a whole, and which field by
//! field or element by element.
//!
//! `objects::patch` derives the same structure from its field table. Follows upstream's `kube-openapi/pkg/schemaconv`
//! and `structured-merge-diff/schema`.

use objects::merge_schema::MergeSchema;
use serde_json::Value;

use crate::schema::model::{Additional, ListType, MapType, Schema, Type};

/// The structure of a whole object.
pub fn of_object(schema: &Schema) -> MergeSchema {
    fields(schema, true)
}

fn fields(schema: &Schema, meta: bool) -> MergeSchema {
    MergeSchema::Struct {
        fields: schema.properties.iter().map(|(name, child)| (name.clone(), of(child))).collect(),
        meta,
        open: schema.extensions.preserve_unknown_fields,
    }
}

/// The structure of the value that a schema describes.
fn of(schema: &Schema) -> MergeSchema {
    let extensions = &schema.extensions;
    match schema.ty {
        _ if extensions.int_or_string => MergeSchema::Leaf,
        Some(Type::Array) => match extensions.list_type {
            Some(ListType::Set | ListType::Map) => list(schema),
            _ => MergeSchema::Leaf,
        },
        Some(Type::Object) => {
            if extensions.map_type == Some(MapType::Atomic) {
                return MergeSchema::Leaf;
            }
            let bare = schema.properties.is_empty();
            match &schema.additional {
                Additional::Schema(child) if bare => MergeSchema::Map(Box::new(of(child))),
                Additional::Allowed(true) if bare => MergeSchema::Free,
                _ if bare && extensions.preserve_unknown_fields && !extensions.embedded_resource => MergeSchema::Free,
                _ => fields(schema, extensions.embedded_resource),
            }
        }
        None if extensions.preserve_unknown_fields => MergeSchema::Free,
        _ => MergeSchema::Leaf,
    }
}

fn list(schema: &Schema) -> MergeSchema {
    let items = schema.items.as_deref();
    let default = |key: &str| -> Option<Value> { items?.properties.get(key)?.default.clone() };
    let keys = match schema.extensions.list_type {
        Some(ListType::Map) => schema.extensions.list_map_keys.iter().map(|key| (key.clone(), default(key))).collect(),
        _ => Vec::new(),
    };
    MergeSchema::List { keys, element: Box::new(items.map_or(MergeSchema::Leaf, of)) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn schema_determines_field_ownership_granularity() {
        let schema = Schema::parse(&json!({
            "type": "object",
            "properties": {
                "spec": {"type": "object", "properties": {
                    "n": {"type": "integer"},
                    "plain": {"type": "array", "items": {"type": "string"}},
                    "set": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
                    "ports": {
                        "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["port", "protocol"],
                        "items": {"type": "object", "required": ["port"], "properties": {
                            "port": {"type": "integer"}, "protocol": {"type": "string", "default": "TCP"},
                        }},
                    },
                    "labels": {"type": "object", "additionalProperties": {"type": "string"}},
                    "ref": {"type": "object", "x-kubernetes-map-type": "atomic", "properties": {"name": {"type": "string"}}},
                    "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
                    "either": {"x-kubernetes-int-or-string": true},
                    "template": {"type": "object", "x-kubernetes-embedded-resource": true,
                        "x-kubernetes-preserve-unknown-fields": true},
                }},
            },
        }))
        .expect("a schema");
        let MergeSchema::Struct { fields: root, meta: true, open: false } = of_object(&schema) else {
            panic!("no object")
        };
        let MergeSchema::Struct { fields: spec, meta: false, open: false } = &root["spec"] else { panic!("no spec") };
        for key in ["n", "plain", "ref", "either"] {
            assert_eq!(spec[key], MergeSchema::Leaf, "{key}");
        }
        assert_eq!(spec["free"], MergeSchema::Free);
        assert_eq!(spec["labels"], MergeSchema::Map(Box::new(MergeSchema::Leaf)));
        assert_eq!(spec["set"], MergeSchema::List { keys: vec![], element: Box::new(MergeSchema::Leaf) });
        let MergeSchema::List { keys, element } = &spec["ports"] else { panic!("no list") };
        assert_eq!(*keys, [("port".to_owned(), None), ("protocol".to_owned(), Some(json!("TCP")))]);
        assert!(matches!(**element, MergeSchema::Struct { .. }));
        assert!(matches!(spec["template"], MergeSchema::Struct { meta: true, open: true, .. }));
    }
}
