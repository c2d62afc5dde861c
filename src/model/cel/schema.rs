//! Declarations from structural schemas, with the maximum sizes that the cost estimate needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use crate::escaping::escape;
use crate::types::{DeclType, Field, ListSemantics, ListType, ObjectType, Type};

/// Bytes of the largest request: the limit of every size that a schema does not limit.
const REQUEST_MAX: u64 = 3 * 1024 * 1024;
/// Characters of the longest duration, date and time in JSON, quotes included.
const DURATION_MAX: u64 = 32;
const DATE_MAX: u64 = 12;
const TIME_MAX: u64 = 32;

/// The declaration of a structural (OpenAPI v3) `schema`, as upstream derives it; `None` when expressions cannot see
/// such values at all (no type, untyped items, unknown fields only).
///
/// `root` says that the schema is that of a whole resource: `apiVersion`, `kind`, `metadata.name` and
/// `metadata.generateName` are then always there. Object types are named after `name` and their path.
pub fn schema_decl_type(schema: &Value, root: bool, name: &str) -> Option<DeclType> {
    sized(schema, root, name).map(|(decl, _)| decl)
}

/// How many values with this `schema` fit into the largest request: how often a rule is evaluated at most when a list
/// or map around it has no bound. `root` as in [`schema_decl_type`].
pub fn max_cardinality(schema: &Value, root: bool) -> u64 {
    let least = sized(schema, root, "object").map_or(1, |(_, least)| least);
    // Between two of them there is at least a comma.
    REQUEST_MAX / (least + 1)
}

fn flag(schema: &Value, name: &str) -> bool {
    schema[name].as_bool().unwrap_or(false)
}

/// A limit such as `maxItems`; a negative one counts as 0.
fn bound(schema: &Value, name: &str) -> Option<u64> {
    schema[name].as_u64().or_else(|| schema[name].is_number().then_some(0))
}

/// The declaration, and the fewest bytes that such a value takes in JSON.
fn sized(schema: &Value, root: bool, name: &str) -> Option<(DeclType, u64)> {
    let length = || bound(schema, "maxLength");
    if flag(schema, "x-kubernetes-int-or-string") {
        // Whatever length is declared, as upstream.
        return Some((DeclType::bounded(Type::Dyn, REQUEST_MAX - 2), 1));
    }
    match schema["type"].as_str()? {
        "array" => array(schema, name),
        "object" if schema["additionalProperties"].is_object() => {
            let inner = &schema["additionalProperties"];
            let (value, least) = sized(inner, flag(inner, "x-kubernetes-embedded-resource"), &format!("{name}.@elem"))?;
            let max = bound(schema, "maxProperties").unwrap_or((REQUEST_MAX - 2) / (least + 6));
            // Keys count as empty, as upstream.
            Some((DeclType::bounded(Type::map(Type::String, value), max), 2))
        }
        "object" => Some(object(schema, root, name)),
        "string" => Some(match schema["format"].as_str() {
            Some("byte") => (DeclType::bounded(Type::Bytes, length().unwrap_or(REQUEST_MAX - 2)), 2),
            Some("duration") => (DeclType::bounded(Type::Duration, DURATION_MAX), 3),
            Some("date") => (DeclType::bounded(Type::Timestamp, DATE_MAX), DATE_MAX),
            Some("date-time") => (DeclType::bounded(Type::Timestamp, TIME_MAX), 21),
            // A bound counts code points, each of up to four bytes.
            _ => match (length(), schema["enum"].as_array()) {
                (Some(length), _) => (DeclType::bounded(Type::String, length.saturating_mul(4)), 2),
                (None, Some(values)) if !values.is_empty() => {
                    let longest = values.iter().filter_map(Value::as_str).map(str::len).max().unwrap_or(0);
                    (DeclType::bounded(Type::String, longest as u64), 2)
                }
                _ => (DeclType::bounded(Type::String, REQUEST_MAX - 2), 2),
            },
        }),
        "boolean" => Some((Type::Bool.into(), 4)),
        "number" => Some((Type::Double.into(), 1)),
        "integer" => Some((Type::Int.into(), 1)),
        _ => None,
    }
}

fn array(schema: &Value, name: &str) -> Option<(DeclType, u64)> {
    let inner = &schema["items"];
    let (item, least) = sized(inner, flag(inner, "x-kubernetes-embedded-resource"), &format!("{name}.@idx"))?;
    let max = bound(schema, "maxItems").unwrap_or((REQUEST_MAX - 2) / (least + 1));
    let semantics = match schema["x-kubernetes-list-type"].as_str() {
        Some("set") => ListSemantics::Set,
        Some("map") => ListSemantics::Map(
            schema["x-kubernetes-list-map-keys"]
                .as_array()
                .map(|keys| keys.iter().filter_map(Value::as_str).map(str::to_owned).collect())
                .unwrap_or_default(),
        ),
        _ => ListSemantics::Atomic,
    };
    Some((DeclType::bounded(Type::List(Arc::new(ListType { item, semantics })), max), 2))
}

/// Fields that every resource has, whether its schema names them or not.
const ALWAYS: [&str; 3] = ["apiVersion", "kind", "metadata"];

fn object(schema: &Value, root: bool, name: &str) -> (DeclType, u64) {
    let text = json!({"type": "string"});
    let metadata = json!({"type": "object", "properties": {"name": text, "generateName": text}});
    let properties = &schema["properties"];
    let is_text = |value: &Value| value["type"] == "string";
    let named = &properties["metadata"]["properties"];
    let complete = is_text(&properties["kind"])
        && is_text(&properties["apiVersion"])
        && properties["metadata"]["type"] == "object"
        && is_text(&named["name"])
        && is_text(&named["generateName"]);
    let adds = root && !complete;
    let declared = properties.as_object().into_iter().flatten().map(|(name, inner)| (name.as_str(), inner));
    let declared = declared.filter(|(name, _)| !(adds && ALWAYS.contains(name)));
    let added = ALWAYS.into_iter().zip([&text, &text, &metadata]).filter(|_| adds);
    let required: Vec<&str> =
        schema["required"].as_array().map(|names| names.iter().filter_map(Value::as_str).collect()).unwrap_or_default();
    let mut fields = BTreeMap::new();
    let mut least = 2;
    for (property, inner) in declared.chain(added) {
        let embedded = flag(inner, "x-kubernetes-embedded-resource");
        let Some((decl, size)) = sized(inner, embedded, &format!("{name}.{property}")) else { continue };
        // A default is filled in by the server, so a request can do without it.
        if required.contains(&property) && inner.get("default").is_none_or(Value::is_null) {
            least += property.len() as u64 + size + 4;
        }
        if let Some(escaped) = escape(property) {
            fields.insert(escaped, Field { name: property.to_owned(), decl });
        }
    }
    (Type::Object(Arc::new(ObjectType { name: name.to_owned(), fields })).into(), least)
}
