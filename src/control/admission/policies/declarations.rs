//! Type declarations of the variables in CEL expressions.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use cel::{DeclType, Field, ListSemantics, ListType as ListOf, ObjectType, Type, escape};
use objects::fields::{self, Label, ListType, Message};

/// The protobuf message of metadata.
const OBJECT_META: &str = "k8s.io.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// An object type with the given fields.
fn object(name: &str, fields: Vec<(&str, Type)>) -> Type {
    DeclType::object(name, fields.into_iter().map(|(field, ty)| (field.to_owned(), ty.into()))).ty
}

fn texts(name: &str, fields: &[&str]) -> Type {
    object(name, fields.iter().map(|field| (*field, Type::String)).collect())
}

/// The type of `request`: upstream's AdmissionRequest without the objects, which have variables of their own.
pub fn request() -> &'static DeclType {
    static DECLARATION: LazyLock<DeclType> = LazyLock::new(|| {
        let kind = texts("kubernetes.GroupVersionKind", &["group", "version", "kind"]);
        let resource = texts("kubernetes.GroupVersionResource", &["group", "version", "resource"]);
        let strings = || Type::list(Type::String);
        let extra = Type::map(Type::String, strings());
        let user = vec![("username", Type::String), ("uid", Type::String), ("groups", strings()), ("extra", extra)];
        let mut fields = vec![
            ("kind", kind.clone()),
            ("requestKind", kind),
            ("resource", resource.clone()),
            ("requestResource", resource),
            ("userInfo", object("kubernetes.UserInfo", user)),
            ("dryRun", Type::Bool),
            ("options", Type::Dyn),
        ];
        let plain = ["subResource", "requestSubResource", "name", "namespace", "operation"];
        fields.extend(plain.map(|name| (name, Type::String)));
        object("kubernetes.AdmissionRequest", fields).into()
    });
    &DECLARATION
}

/// The type of `namespaceObject`: upstream's Namespace without fields such as `ownerReferences`.
pub fn namespace() -> &'static DeclType {
    static DECLARATION: LazyLock<DeclType> = LazyLock::new(|| {
        let strings = || Type::list(Type::String);
        let labels = || Type::map(Type::String, Type::String);
        let mut metadata = vec![
            ("labels", labels()),
            ("annotations", labels()),
            ("creationTimestamp", Type::Timestamp),
            ("deletionTimestamp", Type::Timestamp),
            ("deletionGracePeriodSeconds", Type::Int),
            ("generation", Type::Int),
            ("finalizers", strings()),
        ];
        metadata.extend(["name", "generateName", "namespace", "resourceVersion"].map(|name| (name, Type::String)));
        let mut metadata = object("kubernetes.NamespaceMetadata", metadata);
        if let Type::Object(metadata) = &mut metadata {
            // Upstream declares `uid` by another name.
            let uid = Field { name: "uid".into(), decl: Type::String.into() };
            Arc::make_mut(metadata).fields.insert("UID".into(), uid);
        }
        let mut condition = vec![("lastTransitionTime", Type::Timestamp)];
        condition.extend(["status", "type", "message", "reason"].map(|name| (name, Type::String)));
        let conditions = Type::list(object("kubernetes.NamespaceCondition", condition));
        let status = vec![("conditions", conditions), ("phase", Type::String)];
        let fields = vec![
            ("metadata", metadata),
            ("spec", object("kubernetes.NamespaceSpec", vec![("finalizers", strings())])),
            ("status", object("kubernetes.NamespaceStatus", status)),
        ];
        object("kubernetes.Namespace", fields).into()
    });
    &DECLARATION
}

/// The type of an object whose kind the table of fields describes, as its OpenAPI document would have it.
pub fn of_message(message: &'static Message, name: &str) -> DeclType {
    let mut ty = described(message, name, &mut Vec::new());
    if let Type::Object(object) = &mut ty {
        let object = Arc::make_mut(object);
        for always in ["apiVersion", "kind"] {
            object.fields.insert(always.into(), Field { name: always.into(), decl: Type::String.into() });
        }
    }
    ty.into()
}

/// Adds metadata to the type of a custom resource, whose schema does not describe it.
pub fn with_metadata(mut object: DeclType) -> DeclType {
    if let (Type::Object(object), Some(message)) = (&mut object.ty, fields::message(OBJECT_META)) {
        let ty = described(message, &format!("{}.metadata", object.name), &mut Vec::new());
        Arc::make_mut(object).fields.insert("metadata".into(), Field { name: "metadata".into(), decl: ty.into() });
    }
    object
}

/// `around` are the messages that contain this one: a recursive message, as that of schemas, is described once.
fn described(message: &'static Message, name: &str, around: &mut Vec<&'static str>) -> Type {
    if around.contains(&message.name) {
        return Type::Dyn;
    }
    around.push(message.name);
    let mut object = ObjectType { name: name.to_owned(), fields: BTreeMap::new() };
    for field in message.fields() {
        if let (true, fields::Type::Message(inner)) = (field.inline, field.ty) {
            // Its fields belong to the parent.
            if let Some(Type::Object(inner)) = fields::message(inner).map(|inner| described(inner, name, around)) {
                object.fields.extend(inner.fields.clone());
            }
            continue;
        }
        let Some(escaped) = escape(field.json) else { continue };
        let one = value(field.ty, &format!("{name}.{}", field.json), around);
        let ty = match field.label {
            Label::Single => one,
            Label::Map => Type::map(Type::String, one),
            Label::Repeated => {
                let semantics = match field.list {
                    ListType::Atomic => ListSemantics::Atomic,
                    ListType::Set => ListSemantics::Set,
                    ListType::Map => ListSemantics::Map(field.map_keys.iter().map(|key| (*key).to_owned()).collect()),
                };
                Type::List(Arc::new(ListOf { item: one.into(), semantics }))
            }
        };
        object.fields.insert(escaped, Field { name: field.json.to_owned(), decl: ty.into() });
    }
    around.pop();
    Type::Object(Arc::new(object))
}

fn value(ty: fields::Type, name: &str, around: &mut Vec<&'static str>) -> Type {
    match ty {
        // Durations are strings in OpenAPI.
        fields::Type::String | fields::Type::Quantity | fields::Type::Duration => Type::String,
        fields::Type::Bool => Type::Bool,
        fields::Type::Int32 | fields::Type::Int64 | fields::Type::Uint32 | fields::Type::Uint64 => Type::Int,
        fields::Type::Double => Type::Double,
        fields::Type::Bytes => Type::Bytes,
        fields::Type::Time | fields::Type::MicroTime => Type::Timestamp,
        fields::Type::Strings => Type::list(Type::String),
        fields::Type::Message(inner) => {
            fields::message(inner).map_or(Type::Dyn, |inner| described(inner, name, around))
        }
        fields::Type::IntOrString | fields::Type::FieldsV1 | fields::Type::RawExtension | fields::Type::SchemaOr(_) => {
            Type::Dyn
        }
    }
}

#[cfg(test)]
mod tests {
    use cel::Environment;

    use super::*;

    #[test]
    fn every_built_in_kind_has_a_cel_type_with_kind_api_version_and_name() {
        for kind in objects::kind::all() {
            let message = fields::message(&kind.message).expect("in the table");
            let environment = Environment::default().with("object", of_message(message, &kind.kind));
            let program = environment.compile("object.kind + object.apiVersion + object.metadata.name");
            assert_eq!(program.expect("they are texts").result().ty, Type::String, "{kind:?}");
        }
    }
}
