//! OpenAPI v2, for kubectl where it finds no v3, and for older tools.
//!
//! Generated at the first request from the documents of v3, one group-version after another. It takes megabytes, so it
//! is kept compressed, and one document is generated at a time. What v2 cannot express is left out as upstream does
//! (`apiextensions-apiserver/pkg/controller/openapi/v2/conversion.go`).

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use http::HeaderMap;
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, HeaderValue, VARY};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use objects::{CompactSort, Kind, Status};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use super::custom::DescribedKinds;
use super::gnostic;
use super::{JSON, group_versions, path_of};
use crate::http::document::{self, CompressedDocument};
use crate::http::reply::{self, Body, Response};

/// The media type of the protobuf form, and the older name that kubectl asks for. Go's parser of `Content-Type` refuses
/// the `@` in that, so every response has this one.
const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const PROTOBUF_OF_OLD: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";

const GVK: &str = "x-kubernetes-group-version-kind";
/// Bytes of a body that are unpacked at once.
const PIECE_BYTES: usize = 64 * 1024;

/// Held while a document is generated, so that there is one at a time, however many clients request it after a change.
static GENERATING: Semaphore = Semaphore::const_new(1);

/// The media types of the document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Json,
    Protobuf,
}

impl Form {
    /// The first of the forms with the highest rank in an `Accept` header.
    fn accepted(accept: &str) -> Option<Self> {
        let mut offers: Vec<(f32, Self)> = accept
            .split(',')
            .filter_map(|offer| {
                let mut parts = offer.split(';').map(str::trim);
                let form = match parts.next()?.to_ascii_lowercase().as_str() {
                    "" | JSON | "application/*" | "*/*" => Self::Json,
                    PROTOBUF | PROTOBUF_OF_OLD => Self::Protobuf,
                    _ => return None,
                };
                let rank =
                    parts.find_map(|part| part.strip_prefix("q=")).map_or(Some(1.0), |rank| rank.parse().ok())?;
                (rank > 0.0).then_some((rank, form))
            })
            .collect();
        // Stable: among equals the first one named wins.
        offers.compact_sort_by(|left, right| right.0.total_cmp(&left.0));
        offers.first().map(|(_, form)| *form)
    }

    fn content_type(self) -> &'static str {
        match self {
            Self::Json => JSON,
            Self::Protobuf => PROTOBUF,
        }
    }
}

/// The media type of the response for an `Accept` header; `None` when it accepts none.
pub fn accepted(accept: &str) -> Option<&'static str> {
    Form::accepted(accept).map(Form::content_type)
}

/// Answers `/openapi/v2`.
///
/// # Errors
/// 406 for media types that it does not have.
pub async fn answer(headers: &HeaderMap, custom: Arc<DescribedKinds>) -> Result<Response, Status> {
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
    let form = Form::accepted(header(ACCEPT)).ok_or_else(|| {
        let message = format!("only the following media types are accepted: {JSON}, {PROTOBUF}");
        Status::new(406, "NotAcceptable", message)
    })?;
    let made = custom.v2[form as usize].get_or_try_init(|| async {
        let turn = GENERATING.acquire().await.map_err(Status::internal)?;
        let custom = Arc::clone(&custom);
        let making = base::spawn_blocking(move || {
            let _turn = turn;
            make(form, custom.all())
        });
        making.await.map_err(Status::internal)?.map_err(Status::internal)
    });
    let CompressedDocument { gzip, etag } = made.await?;
    let unpacked = !header(ACCEPT_ENCODING).split(',').any(|coding| coding.trim() == "gzip");
    let mut response = document::answer(headers, etag, form.content_type(), || {
        let mut response = reply::of(200, form.content_type(), Bytes::new());
        if unpacked {
            *response.body_mut() = unpack(gzip.clone());
        } else {
            *response.body_mut() = reply::full(gzip.clone());
            response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response
    });
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept, Accept-Encoding"));
    Ok(response)
}

/// A body that is unpacked as fast as it is read, so that no request holds the whole.
fn unpack(gzip: Bytes) -> Body {
    let mut packed = GzDecoder::new(Cursor::new(gzip));
    let pieces = std::iter::from_fn(move || {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        match packed.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece) {
            Ok(0) => None,
            Ok(_) => Some(Ok(Frame::data(Bytes::from(piece)))),
            Err(error) => Some(Err(error)),
        }
    });
    StreamBody::new(futures::stream::iter(pieces)).boxed_unsync()
}

/// Makes the document of all built-in kinds and these.
fn make(form: Form, custom: &[Arc<Kind>]) -> io::Result<CompressedDocument> {
    let parts = Parts::of(form, custom);
    let head = json!({
        "swagger": "2.0",
        "info": {"title": "Kubernetes", "version": crate::describe::version::git_version()},
        "security": [{"BearerToken": []}],
        "securityDefinitions": {"BearerToken": {
            "type": "apiKey", "name": "authorization", "in": "header", "description": "A bearer token.",
        }},
    });
    let mut packer = Packer { gzip: GzEncoder::new(Vec::new(), Compression::default()), hash: Sha256::new() };
    match form {
        Form::Json => {
            // The head's last brace ends the document.
            let head = head.to_string();
            packer.put(head.strip_suffix('}').unwrap_or(&head).as_bytes())?;
            for (name, pieces) in [("paths", parts.paths), ("definitions", parts.definitions)] {
                packer.put(format!(",{}:{{", Value::from(name)).as_bytes())?;
                for (at, (name, piece)) in pieces.iter().enumerate() {
                    let comma = if at == 0 { "" } else { "," };
                    packer.put(format!("{comma}{}:", Value::from(name.as_str())).as_bytes())?;
                    packer.put(&piece.bytes)?;
                }
                packer.put(b"}")?;
            }
            packer.put(b"}")?;
        }
        Form::Protobuf => {
            packer.put(&gnostic::encode(&gnostic::DOCUMENT, &head))?;
            for ((number, _), pieces) in [(gnostic::PATHS, parts.paths), (gnostic::DEFINITIONS, parts.definitions)] {
                let length = pieces.values().map(|piece| piece.bytes.len()).sum();
                packer.put(&gnostic::head(number, length))?;
                pieces.values().try_for_each(|piece| packer.put(&piece.bytes))?;
            }
        }
    }
    packer.finish()
}

struct Packer {
    gzip: GzEncoder<Vec<u8>>,
    hash: Sha256,
}

impl Packer {
    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hash.update(bytes);
        self.gzip.write_all(bytes)
    }

    fn finish(self) -> io::Result<CompressedDocument> {
        Ok(CompressedDocument { gzip: self.gzip.finish()?.into(), etag: document::tag(&self.hash.finalize()) })
    }
}

/// A path or a definition, written already.
struct Piece {
    bytes: Vec<u8>,
    /// Whether it says of which kind it is.
    is_named: bool,
}

/// All paths and definitions by their names.
struct Parts {
    paths: BTreeMap<String, Piece>,
    definitions: BTreeMap<String, Piece>,
}

impl Parts {
    fn of(form: Form, custom: &[Arc<Kind>]) -> Self {
        let mut versions: BTreeMap<String, (&str, &str)> =
            group_versions().into_iter().map(|(group, version, path)| (path, (group, version))).collect();
        versions.extend(
            custom
                .iter()
                .map(|kind| (path_of(&kind.group, &kind.version), (kind.group.as_str(), kind.version.as_str()))),
        );
        let mut parts = Self { paths: BTreeMap::new(), definitions: BTreeMap::new() };
        for (group, version) in versions.into_values() {
            // Only one group-version at a time lies in memory as a tree.
            let mut document = super::document(group, version, custom);
            for (path, mut item) in taken(&mut document["paths"]) {
                lower_path(&mut item);
                let bytes = match form {
                    Form::Json => item.to_string().into_bytes(),
                    Form::Protobuf => gnostic::entry(gnostic::PATHS.1, &path, &gnostic::PATH_ITEM, &item),
                };
                parts.paths.insert(path, Piece { bytes, is_named: false });
            }
            for (name, mut schema) in taken(&mut document["components"]["schemas"]) {
                // What several group-versions describe says only in its own which kind it is.
                let is_named = schema.get(GVK).is_some();
                if parts.definitions.get(&name).is_some_and(|known| known.is_named || !is_named) {
                    continue;
                }
                lower_definition(&name, &mut schema);
                let bytes = match form {
                    Form::Json => schema.to_string().into_bytes(),
                    Form::Protobuf => gnostic::entry(gnostic::DEFINITIONS.1, &name, &gnostic::SCHEMA, &schema),
                };
                parts.definitions.insert(name, Piece { bytes, is_named });
            }
        }
        parts
    }
}

fn taken(value: &mut Value) -> Map<String, Value> {
    match value.take() {
        Value::Object(map) => map,
        _ => Map::new(),
    }
}

/// Turns a path of v3 into one of v2.
fn lower_path(item: &mut Value) {
    for (key, part) in item.as_object_mut().into_iter().flatten() {
        if key == "parameters" {
            lower_parameters(part);
        } else {
            lower_operation(part);
        }
    }
}

/// The type of a parameter stands in v2 beside its name.
fn lower_parameters(parameters: &mut Value) {
    for parameter in parameters.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        if let Some(Value::Object(schema)) = parameter.remove("schema") {
            parameter.extend(schema);
        }
    }
}

/// Bodies are parameters in v2, and media types a matter of the whole operation.
fn lower_operation(operation: &mut Value) {
    let Some(map) = operation.as_object_mut() else { return };
    let mut parameters = map.remove("parameters").unwrap_or_else(|| json!([]));
    lower_parameters(&mut parameters);
    let mut consumed = vec!["*/*".to_owned()];
    if let Some(mut body) = map.remove("requestBody") {
        let (media, schema) = lower_content(&mut body);
        consumed = media;
        if let Some(list) = parameters.as_array_mut() {
            list.push(json!({"name": "body", "in": "body", "required": true, "schema": schema}));
        }
    }
    let mut produced = Vec::new();
    for response in map.get_mut("responses").and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut) {
        let (media, schema) = lower_content(response);
        produced.extend(media);
        if !schema.is_null() {
            response["schema"] = schema;
        }
    }
    map.extend([
        ("parameters".to_owned(), parameters),
        ("consumes".to_owned(), json!(consumed)),
        ("produces".to_owned(), json!(produced)),
        ("schemes".to_owned(), json!(["https"])),
    ]);
    map.retain(|_, value| !value.as_array().is_some_and(Vec::is_empty));
}

/// Takes out what a body looks like: its media types, and the schema that they share.
fn lower_content(body: &mut Value) -> (Vec<String>, Value) {
    let content = body.as_object_mut().and_then(|body| body.remove("content")).unwrap_or_default();
    let mut media = Vec::new();
    let mut schema = Value::Null;
    if let Value::Object(content) = content {
        for (name, mut of) in content {
            media.push(name);
            schema = of["schema"].take();
        }
    }
    lower(&mut schema);
    (media, schema)
}

/// Turns a component of v3 into a definition of v2.
fn lower_definition(name: &str, schema: &mut Value) {
    if name == "io.k8s.apimachinery.pkg.util.intstr.IntOrString" {
        schema["type"] = json!("string");
        schema["format"] = json!("int-or-string");
    }
    if schema["x-kubernetes-preserve-unknown-fields"] == true {
        // Clients take the listed fields for all fields, so none are listed.
        *schema = json!({"type": "object", GVK: schema[GVK]});
    }
    lower(schema);
}

/// Leaves out of a schema what v2 does not know, or what kubectl stumbles over in it.
fn lower(schema: &mut Value) {
    let Some(map) = schema.as_object_mut() else { return };
    // Beside other words, v3 wraps a reference.
    let wrapped = match map.get("allOf").and_then(Value::as_array).map(Vec::as_slice) {
        Some([only]) => only.get("$ref").cloned(),
        _ => None,
    };
    for junctor in ["allOf", "anyOf", "oneOf", "not"] {
        map.remove(junctor);
    }
    if let Some(target) = wrapped.or_else(|| map.remove("$ref")) {
        let target = target.as_str().unwrap_or_default().replace("#/components/schemas/", "#/definitions/");
        map.insert("$ref".into(), target.into());
        map.remove("type");
    }
    let nullable = map.remove("nullable") == Some(Value::Bool(true));
    if nullable {
        map.remove("type");
    }
    if nullable || map.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(true)) {
        map.remove("items");
        map.remove("properties");
    }
    if !map.contains_key("items") && map.get("type").is_some_and(|of| of == "array") {
        map.remove("type");
    }
    let can_be_null = |schema: &Value| schema["nullable"] == true;
    let properties = map.get("properties").and_then(Value::as_object);
    let absent: Vec<Value> = properties
        .into_iter()
        .flatten()
        .filter(|(_, property)| can_be_null(property))
        .map(|(name, _)| json!(name))
        .collect();
    if let Some(Value::Array(required)) = map.get_mut("required") {
        required.retain(|name| !absent.contains(name));
        if required.is_empty() {
            map.remove("required");
        }
    }
    map.get_mut("properties").and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut).for_each(lower);
    for below in ["items", "additionalProperties"] {
        map.get_mut(below).into_iter().for_each(lower);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use objects::kind;

    fn unpacked(form: Form) -> Vec<u8> {
        let mut bytes = Vec::new();
        let packed = make(form, &[]).unwrap();
        GzDecoder::new(&packed.gzip[..]).read_to_end(&mut bytes).unwrap();
        assert_eq!(document::tag(&Sha256::digest(&bytes)), packed.etag);
        assert!(packed.gzip.len() < 1_000_000, "{} bytes are kept", packed.gzip.len());
        bytes
    }

    #[test]
    fn format_follows_the_accept_header() {
        for (accept, form) in [
            ("", Some(Form::Json)),
            ("application/json, */*", Some(Form::Json)),
            (PROTOBUF, Some(Form::Protobuf)),
            (PROTOBUF_OF_OLD, Some(Form::Protobuf)),
            (
                "application/com.github.proto-openapi.spec.v2@v1.0+protobuf, application/json;q=0.5",
                Some(Form::Protobuf),
            ),
            ("application/json;q=0.5,application/com.github.proto-openapi.spec.v2.v1.0+protobuf", Some(Form::Protobuf)),
            ("text/html", None),
            ("application/json;q=0", None),
        ] {
            assert_eq!(Form::accepted(accept), form, "{accept}");
        }
    }

    #[test]
    fn schemas_are_reduced_to_openapi_v2_features() {
        for (before, after) in [
            (
                json!({"description": "a", "allOf": [{"$ref": "#/components/schemas/b"}]}),
                json!({"description": "a", "$ref": "#/definitions/b"}),
            ),
            (json!({"anyOf": [{"type": "integer"}, {"type": "string"}], "pattern": "a"}), json!({"pattern": "a"})),
            (json!({"type": "object", "nullable": true, "properties": {"a": {"type": "string"}}}), json!({})),
            (
                json!({"type": "object", "required": ["a"], "properties": {"a": {"type": "string", "nullable": true}}}),
                json!({"type": "object", "properties": {"a": {}}}),
            ),
            (
                json!({"type": "array", "items": {"type": "object", "x-kubernetes-preserve-unknown-fields": true,
                    "properties": {"a": {}}}}),
                json!({"type": "array", "items": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}),
            ),
            (json!({"type": "array"}), json!({})),
            (
                json!({"type": "object", "additionalProperties": {"$ref": "#/components/schemas/b"}}),
                json!({"type": "object", "additionalProperties": {"$ref": "#/definitions/b"}}),
            ),
        ] {
            let mut found = before.clone();
            lower(&mut found);
            assert_eq!(found, after, "{before}");
        }
    }

    #[test]
    fn document_has_every_kind_and_no_dangling_references() {
        let text = String::from_utf8(unpacked(Form::Json)).unwrap();
        // What upstream's own test script looks for.
        for words in ["list of returned", "List of services", "Watch for changes to the described resources"] {
            assert!(text.contains(words), "{words}");
        }
        let document: Value = serde_json::from_str(&text).unwrap();
        let definitions = document["definitions"].as_object().unwrap();
        for kind in kind::all() {
            let gvk = json!([{"group": kind.group, "version": kind.version, "kind": kind.kind}]);
            let found = definitions.iter().filter(|(_, schema)| schema[GVK] == gvk).count();
            assert_eq!(found, 1, "{kind:?}");
        }
        for reference in text.split("\"#/definitions/").skip(1) {
            let name = reference.split('"').next().unwrap();
            assert!(definitions.contains_key(name), "{name}");
        }
        assert!(!text.contains("#/components/"));
        let mut ids = std::collections::BTreeSet::new();
        for (path, item) in document["paths"].as_object().unwrap() {
            for (method, operation) in item.as_object().unwrap().iter().filter(|(key, _)| *key != "parameters") {
                let id = operation["operationId"].as_str().unwrap();
                assert!(ids.insert(id.to_owned()), "{id} stands twice, at {method} {path} too");
            }
        }
        for id in [
            "listCoreV1NamespacedPod",
            "listCoreV1PodForAllNamespaces",
            "deleteAppsV1CollectionNamespacedDeployment",
            "replaceAppsV1NamespacedDeploymentScale",
            "readRbacAuthorizationV1ClusterRole",
            "connectCoreV1PostNamespacedPodExec",
            "createCoreV1NamespacedPodBinding",
            "createAuthorizationV1NamespacedLocalSubjectAccessReview",
        ] {
            assert!(ids.contains(id), "{id}");
        }
        let patch = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"]["patch"];
        assert!(patch["consumes"].as_array().unwrap().contains(&json!("application/strategic-merge-patch+json")));
        let container = &document["definitions"]["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"];
        assert_eq!(container["x-kubernetes-patch-merge-key"], "name");
    }

    #[test]
    fn every_field_of_the_document_is_known_to_the_protobuf_encoder() {
        let document: Value = serde_json::from_slice(&unpacked(Form::Json)).unwrap();
        let mut unknown = Vec::new();
        for item in document["paths"].as_object().unwrap().values() {
            gnostic::tests::unknown(&gnostic::PATH_ITEM, item, "path", &mut unknown);
        }
        for (name, schema) in document["definitions"].as_object().unwrap() {
            gnostic::tests::unknown(&gnostic::SCHEMA, schema, name, &mut unknown);
        }
        let mut head = document.clone();
        for part in ["paths", "definitions"] {
            head.as_object_mut().unwrap().remove(part);
        }
        gnostic::tests::unknown(&gnostic::DOCUMENT, &head, "document", &mut unknown);
        assert!(unknown.is_empty(), "{unknown:#?}");
        assert!(unpacked(Form::Protobuf).len() > 1_000_000);
    }
}
