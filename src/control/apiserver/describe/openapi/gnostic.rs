//! OpenAPI v2 in gnostic's protobuf form (`openapi.v2.Document`), the only one in which kubectl reads it.
//!
//! The facts come from gnostic's `openapiv2/OpenAPIv2.proto`: which JSON field is which field of which message.
//! Everything that this server writes into a document is in the tables, which a test checks.

use serde_json::Value;

/// One message: its fields by their JSON names.
pub struct Message {
    fields: &'static [(&'static str, u32, As)],
    /// Number of the field that holds `x-…`; 0 where there is none.
    extensions: u32,
}

/// How a JSON value is written into a field. A list of texts, messages or maps becomes a repeated field.
enum As {
    Text,
    Flag,
    Whole,
    Number,
    /// Any JSON at all, as text: readers take it for YAML.
    Any,
    /// A list of such.
    Anys,
    Message(&'static Message),
    /// Within messages that hold nothing else, outermost first, each by the number of its field.
    Within(&'static [u32], &'static As),
    /// Free keys: a message whose field 1 repeats name and value.
    Named(&'static As),
    /// A schema, or a truth value in its place.
    SchemaOrFlag,
    /// One of five messages, depending on where the parameter is.
    Parameter,
}

/// What a document says besides its paths and definitions, which [`entry`] writes one by one.
pub static DOCUMENT: Message = Message {
    fields: &[
        ("swagger", 1, As::Text),
        ("info", 2, As::Message(&INFO)),
        ("security", 12, As::Named(&As::Within(&[1], &As::Text))),
        ("securityDefinitions", 13, As::Named(&As::Within(&[2], &As::Message(&API_KEY)))),
    ],
    extensions: 16,
};

/// Number of the document's field with the paths, and of the field in it that repeats them.
pub const PATHS: (u32, u32) = (8, 2);
/// The same for definitions.
pub const DEFINITIONS: (u32, u32) = (9, 1);

static INFO: Message = Message { fields: &[("title", 1, As::Text), ("version", 2, As::Text)], extensions: 7 };

static API_KEY: Message = Message {
    fields: &[("type", 1, As::Text), ("name", 2, As::Text), ("in", 3, As::Text), ("description", 4, As::Text)],
    extensions: 5,
};

/// A path with its operations.
pub static PATH_ITEM: Message = Message {
    fields: &[
        ("get", 2, As::Message(&OPERATION)),
        ("put", 3, As::Message(&OPERATION)),
        ("post", 4, As::Message(&OPERATION)),
        ("delete", 5, As::Message(&OPERATION)),
        ("options", 6, As::Message(&OPERATION)),
        ("head", 7, As::Message(&OPERATION)),
        ("patch", 8, As::Message(&OPERATION)),
        ("parameters", 9, As::Parameter),
    ],
    extensions: 10,
};

static OPERATION: Message = Message {
    fields: &[
        ("description", 3, As::Text),
        ("operationId", 5, As::Text),
        ("produces", 6, As::Text),
        ("consumes", 7, As::Text),
        ("parameters", 8, As::Parameter),
        ("responses", 9, As::Named(&As::Within(&[1], &As::Message(&RESPONSE)))),
        ("schemes", 10, As::Text),
    ],
    extensions: 13,
};

static RESPONSE: Message = Message {
    fields: &[("description", 1, As::Text), ("schema", 2, As::Within(&[1], &As::Message(&SCHEMA)))],
    extensions: 5,
};

static BODY: Message = Message {
    fields: &[
        ("description", 1, As::Text),
        ("name", 2, As::Text),
        ("in", 3, As::Text),
        ("required", 4, As::Flag),
        ("schema", 5, As::Message(&SCHEMA)),
    ],
    extensions: 6,
};

static OF_QUERY: Message = Message {
    fields: &[
        ("required", 1, As::Flag),
        ("in", 2, As::Text),
        ("description", 3, As::Text),
        ("name", 4, As::Text),
        ("type", 6, As::Text),
        ("uniqueItems", 20, As::Flag),
    ],
    extensions: 23,
};

static OF_PATH: Message = Message {
    fields: &[
        ("required", 1, As::Flag),
        ("in", 2, As::Text),
        ("description", 3, As::Text),
        ("name", 4, As::Text),
        ("type", 5, As::Text),
        ("uniqueItems", 19, As::Flag),
    ],
    extensions: 22,
};

/// A schema: of a definition, of a field, of a body.
pub static SCHEMA: Message = Message {
    fields: &[
        ("$ref", 1, As::Text),
        ("format", 2, As::Text),
        ("title", 3, As::Text),
        ("description", 4, As::Text),
        ("default", 5, As::Any),
        ("multipleOf", 6, As::Number),
        ("maximum", 7, As::Number),
        ("exclusiveMaximum", 8, As::Flag),
        ("minimum", 9, As::Number),
        ("exclusiveMinimum", 10, As::Flag),
        ("maxLength", 11, As::Whole),
        ("minLength", 12, As::Whole),
        ("pattern", 13, As::Text),
        ("maxItems", 14, As::Whole),
        ("minItems", 15, As::Whole),
        ("uniqueItems", 16, As::Flag),
        ("maxProperties", 17, As::Whole),
        ("minProperties", 18, As::Whole),
        ("required", 19, As::Text),
        ("enum", 20, As::Anys),
        ("additionalProperties", 21, As::SchemaOrFlag),
        ("type", 22, As::Within(&[1], &As::Text)),
        ("items", 23, As::Within(&[1], &As::Message(&SCHEMA))),
        ("properties", 25, As::Named(&As::Message(&SCHEMA))),
        ("externalDocs", 29, As::Message(&DOCS)),
        ("example", 30, As::Any),
    ],
    extensions: 31,
};

static ONE_SCHEMA: As = As::Within(&[1], &As::Message(&SCHEMA));

// The three places of parameters that there are.
static IN_BODY: As = As::Within(&[1, 1], &As::Message(&BODY));
static IN_PATH: As = As::Within(&[1, 2, 4], &As::Message(&OF_PATH));
static IN_QUERY: As = As::Within(&[1, 2, 3], &As::Message(&OF_QUERY));

static DOCS: Message = Message { fields: &[("description", 1, As::Text), ("url", 2, As::Text)], extensions: 3 };

/// A message with the fields of a JSON object, in the order of their numbers.
pub fn encode(message: &Message, value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, number, way) in message.fields {
        if let Some(value) = value.get(name) {
            put(&mut out, *number, way, value);
        }
    }
    if message.extensions > 0 {
        for (name, value) in value.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with("x-")) {
            pair(&mut out, message.extensions, name, &As::Any, value);
        }
    }
    out
}

/// One of the named values that [`PATHS`] and [`DEFINITIONS`] repeat.
pub fn entry(number: u32, name: &str, message: &'static Message, value: &Value) -> Vec<u8> {
    let mut inner = text(1, name);
    bytes(&mut inner, 2, &encode(message, value));
    let mut out = Vec::new();
    bytes(&mut out, number, &inner);
    out
}

/// The head of a field that holds a message of so many bytes.
pub fn head(number: u32, length: usize) -> Vec<u8> {
    let mut out = Vec::new();
    varint(&mut out, (u64::from(number) << 3) | 2);
    varint(&mut out, length as u64);
    out
}

fn put(out: &mut Vec<u8>, number: u32, way: &As, value: &Value) {
    match (way, value) {
        (As::Text | As::Message(_) | As::Named(_) | As::Parameter | As::Anys, Value::Array(items)) => {
            let way = if matches!(way, As::Anys) { &As::Any } else { way };
            items.iter().for_each(|item| put(out, number, way, item));
        }
        (As::Text, Value::String(text)) => bytes(out, number, text.as_bytes()),
        (As::Flag, Value::Bool(flag)) => {
            varint(out, u64::from(number) << 3);
            out.push(u8::from(*flag));
        }
        (As::Whole, Value::Number(count)) => {
            varint(out, u64::from(number) << 3);
            // A negative number is the same 64 bits.
            varint(out, count.as_i64().unwrap_or_default().cast_unsigned());
        }
        (As::Number, Value::Number(amount)) => {
            varint(out, (u64::from(number) << 3) | 1);
            out.extend(amount.as_f64().unwrap_or_default().to_le_bytes());
        }
        (As::Any, value) => bytes(out, number, &text(2, &value.to_string())),
        (As::Message(message), value) => bytes(out, number, &encode(message, value)),
        (As::Within(numbers, inner), value) => {
            let Some((innermost, outer)) = numbers.split_last() else { return put(out, number, inner, value) };
            let mut body = Vec::new();
            put(&mut body, *innermost, inner, value);
            for wrapper in outer.iter().rev() {
                let inside = std::mem::take(&mut body);
                bytes(&mut body, *wrapper, &inside);
            }
            bytes(out, number, &body);
        }
        (As::Named(inner), Value::Object(map)) => {
            let mut body = Vec::new();
            map.iter().for_each(|(name, value)| pair(&mut body, 1, name, inner, value));
            bytes(out, number, &body);
        }
        (As::SchemaOrFlag, Value::Bool(_)) => put(out, number, &As::Within(&[2], &As::Flag), value),
        (As::SchemaOrFlag, value) => put(out, number, &ONE_SCHEMA, value),
        (As::Parameter, value) => {
            let way = match value["in"].as_str() {
                Some("body") => &IN_BODY,
                Some("path") => &IN_PATH,
                _ => &IN_QUERY,
            };
            put(out, number, way, value);
        }
        // Values of other types do not come from this server.
        _ => {}
    }
}

/// A name and its value, as one field.
fn pair(out: &mut Vec<u8>, number: u32, name: &str, way: &As, value: &Value) {
    let mut body = text(1, name);
    put(&mut body, 2, way, value);
    bytes(out, number, &body);
}

fn text(number: u32, text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    bytes(&mut out, number, text.as_bytes());
    out
}

fn bytes(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    out.extend(head(number, bytes.len()));
    out.extend(bytes);
}

fn varint(out: &mut Vec<u8>, mut value: u64) {
    while value > 0x7f {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use serde_json::json;

    /// The places of a value that the tables do not know.
    pub fn unknown(message: &Message, value: &Value, at: &str, found: &mut Vec<String>) {
        for (key, value) in value.as_object().into_iter().flatten() {
            match message.fields.iter().find(|(name, ..)| name == key) {
                Some((_, _, way)) => within(way, value, &format!("{at}.{key}"), found),
                None if key.starts_with("x-") && message.extensions > 0 => {}
                None => found.push(format!("{at}.{key}")),
            }
        }
    }

    fn within(way: &As, value: &Value, at: &str, found: &mut Vec<String>) {
        match (way, value) {
            (As::Any | As::Anys, _) => {}
            (As::Within(_, inner), value) => within(inner, value, at, found),
            (As::Named(inner), Value::Object(map)) => {
                map.iter().for_each(|(name, value)| within(inner, value, &format!("{at}.{name}"), found));
            }
            (_, Value::Array(items)) => items.iter().for_each(|item| within(way, item, at, found)),
            (As::Message(message), value) => unknown(message, value, at, found),
            (As::SchemaOrFlag, value) => unknown(&SCHEMA, value, at, found),
            (As::Parameter, value) => match value["in"].as_str() {
                Some("body") => unknown(&BODY, value, at, found),
                Some("path") => unknown(&OF_PATH, value, at, found),
                _ => unknown(&OF_QUERY, value, at, found),
            },
            (As::Text, Value::String(_)) | (As::Flag, Value::Bool(_)) | (As::Whole | As::Number, Value::Number(_)) => {}
            _ => found.push(format!("{at} has another type: {value}")),
        }
    }

    #[test]
    fn protobuf_field_numbers_match_gnostic() {
        let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        for (message, value, expected) in [
            // Schema{description: "a", type: {value: ["object"]}}
            (&SCHEMA, json!({"description": "a", "type": "object"}), "220161b201080a066f626a656374"),
            // Schema{additional_properties: {boolean: true}}
            (&SCHEMA, json!({"additionalProperties": true}), "aa01021001"),
            // Schema{properties: {additional_properties: [{name: "b", value: {_ref: "c"}}]}}
            (&SCHEMA, json!({"properties": {"b": {"$ref": "c"}}}), "ca010a0a080a016212030a0163"),
            // Schema{maximum: 1, min_length: 300}
            (&SCHEMA, json!({"maximum": 1, "minLength": 300}), "39000000000000f03f60ac02"),
            // Schema{vendor_extension: [{name: "x-a", value: {yaml: "[1]"}}]}
            (&SCHEMA, json!({"x-a": [1]}), "fa010c0a03782d61120512035b315d"),
            // Operation{parameters: [{parameter: {non_body_parameter: {query_parameter_sub_schema: {name: "d"}}}}]}
            (&OPERATION, json!({"parameters": [{"name": "d"}]}), "42090a0712051a03220164"),
            // Operation{parameters: [{parameter: {body_parameter: {in: "body"}}}]}
            (&OPERATION, json!({"parameters": [{"in": "body"}]}), "420a0a080a061a04626f6479"),
            // Document{security: [{additional_properties: [{name: "e", value: {}}]}]}
            (&DOCUMENT, json!({"security": [{"e": []}]}), "62070a050a01651200"),
        ] {
            let found = hex(encode(message, &value));
            assert_eq!(found, expected, "{value}");
        }
    }
}
