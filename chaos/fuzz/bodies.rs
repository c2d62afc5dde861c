//! Fuzz targets for request bodies: objects in each encoding, through all steps of a create, definitions of custom
//! resources, and the bodies of deletions, subresources and reviews.

use std::sync::LazyLock;

use apiserver::decoders;
use crd::{Definition, definition as rules};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use jiff::Timestamp;
use objects::canonical::{self, Warning};
use objects::{Kind, Object, Status, columns, defaulting, kind, lifecycle, protobuf as wire, validation};
use serde_json::Value;

const POD: &[u8] = br#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a","labels":{"x":"y"}},"spec":{"containers":[{"name":"c","image":"i:1",
"ports":[{"containerPort":80,"hostPort":81}],"env":[{"name":"A","value":"$(B)"}],"resources":{"limits":{"cpu":"100m","memory":"1Gi"}},
"livenessProbe":{"httpGet":{"path":"/","port":"http"},"periodSeconds":1}}],"tolerations":[{"operator":"Exists"}],"terminationGracePeriodSeconds":5}}"#;

pub const JSON: &[&[u8]] = &[
    POD,
    br#"{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"generateName":"d-"},"spec":{"replicas":3,"selector":{"matchLabels":{"a":"b"}},
"strategy":{"rollingUpdate":{"maxSurge":"25%"}},"template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i"}]}}}}"#,
    br#"{"apiVersion":"v1","kind":"Service","metadata":{"name":"s"},"spec":{"type":"NodePort","selector":{"a":"b"},"ports":[{"port":80,"targetPort":"x","nodePort":30000}]}}"#,
    br#"{"apiVersion":"v1","kind":"Secret","metadata":{"name":"s"},"stringData":{"a":"b"},"data":{"c":"ZA=="}}"#,
    br#"{"apiVersion":"batch/v1","kind":"CronJob","metadata":{"name":"s"},"spec":{"schedule":"*/5 * * * *","jobTemplate":{"spec":{"template":{"spec":{"restartPolicy":"Never","containers":[{"name":"c","image":"i"}]}}}}}}"#,
    br#"{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"s"},"spec":{"rules":[{"host":"*.a.b","http":{"paths":[{"path":"/","pathType":"Prefix","backend":{"service":{"name":"x","port":{"number":1}}}}]}}]}}"#,
    br#"{"apiVersion":"rbac.authorization.k8s.io/v1","kind":"Role","metadata":{"name":"s"},"rules":[{"apiGroups":[""],"resources":["pods"],"verbs":["get"]}]}"#,
];

pub const YAML: &[&[u8]] = &[
    b"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  a: &x |\n    text\n  b: *x\n  c: 'no'\n  \"d\": 0x10\n",
    b"apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\n  <<: {labels: {a: b}}\nbinaryData: {a: !!binary aGk=}\n",
];

pub const PROTOBUF: &[&[u8]] = &[
    b"k8s\0\n\x0f\n\x02v1\x12\tConfigMap\x12\x14\n\x05\n\x01a\x12\0\x12\x06\n\x01b\x12\x01c\x12\x03\n\x01d\x1a\0\"\0",
    b"k8s\0\n\x09\n\x02v1\x12\x03Pod\x12\x1c\n\x05\n\x01a\x12\0\x12\x13\x12\x0b\n\x01c\x12\x01i\x1a\x03a b\x1a\x04Neve \x05\x1a\0\"\0",
];

pub const DEFINITION: &[&[u8]] = &[
    br#"[{"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition","metadata":{"name":"boats.sea.io"},"spec":{"group":"sea.io","scope":"Namespaced",
"names":{"plural":"boats","kind":"Boat"},"versions":[{"name":"v1","served":true,"storage":true,"subresources":{"status":{}},"additionalPrinterColumns":[{"name":"L","type":"integer","jsonPath":".spec.length"}],
"schema":{"openAPIV3Schema":{"type":"object","properties":{"spec":{"type":"object","x-kubernetes-validations":[{"rule":"self.length > 0"}],
"properties":{"length":{"type":"integer","default":3,"minimum":1},"sails":{"type":"array","maxItems":5,"x-kubernetes-list-type":"map","x-kubernetes-list-map-keys":["n"],"items":{"type":"object","required":["n"],"properties":{"n":{"type":"string","pattern":"^a+$","format":"date"}}}}}}}}}}]}},
{"apiVersion":"sea.io/v1","kind":"Boat","metadata":{"name":"b"},"spec":{"length":7,"sails":[{"n":"a"}],"more":1}}]"#,
];

pub const DELETION: &[&[u8]] = &[
    b"gracePeriodSeconds=5&propagationPolicy=Orphan&dryRun=All\n",
    br#"gracePeriodSeconds=5&orphanDependents=false
{"kind":"DeleteOptions","apiVersion":"v1","gracePeriodSeconds":0,"propagationPolicy":"Foreground","preconditions":{"uid":"u","resourceVersion":"7"},"dryRun":["All"]}"#,
    b"\nk8s\0\n\x13\n\x02v1\x12\x0dDeleteOptions\x12\x18\x08\0\x12\x03\n\x01u\"\nBackground*\x03All\x1a\0\"\0",
];

pub const SUBRESOURCE: &[&[u8]] = &[
    br#"{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"a"},"deleteOptions":{"gracePeriodSeconds":0,"preconditions":{"uid":"u"}}}"#,
    br#"{"spec":{"audiences":["a"],"expirationSeconds":600,"boundObjectRef":{"apiVersion":"v1","kind":"Pod","name":"b","uid":"c"}}}"#,
    br#"{"apiVersion":"authorization.k8s.io/v1","kind":"SubjectAccessReview","spec":{"user":"a","groups":["b"],"extra":{"c":["d"]},
"resourceAttributes":{"namespace":"e","verb":"get","resource":"pods","name":"f"}}}"#,
    b"kind: Binding\nmetadata: {name: a}\ntarget: {kind: Node, name: b}\n",
    b"k8s\0\n\x17\n\x0eautoscaling/v1\x12\x05Scale\x12\x09\n\x03\n\x01a\x12\x02\x08\x03\x1a\0\"\0",
];

/// What some subresources and reviews read: a message of the field table, of this API version and this kind.
const READ: [(&str, &str, &str); 5] = [
    ("k8s.io.api.core.v1.Binding", "v1", "Binding"),
    ("k8s.io.api.autoscaling.v1.Scale", "autoscaling/v1", "Scale"),
    ("k8s.io.api.policy.v1.Eviction", "policy/v1", "Eviction"),
    ("k8s.io.api.authentication.v1.TokenRequest", "authentication.k8s.io/v1", "TokenRequest"),
    ("k8s.io.api.authorization.v1.SubjectAccessReview", "authorization.k8s.io/v1", "SubjectAccessReview"),
];

/// Headers of a request for each encoding that its body may be in, JSON first.
static ENCODED: LazyLock<[HeaderMap; 3]> = LazyLock::new(|| {
    ["application/json", "application/yaml", "application/vnd.kubernetes.protobuf"]
        .map(|encoding| HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(encoding))]))
});

/// The kind that a value says it is of.
fn kind_of(value: &Value) -> Option<&'static Kind> {
    let said = |key: &str| value[key].as_str();
    kind::by_kind(said("apiVersion")?, said("kind")?).map(|kind| &**kind)
}

/// JSON as a kind's object, on the way that a creation takes.
pub fn json(data: &[u8]) {
    let Some(kind) = serde_json::from_slice(data).ok().as_ref().and_then(kind_of) else { return };
    create(kind, canonical::decode(kind, data));
}

/// The same from YAML.
pub fn yaml(data: &[u8]) {
    let Ok(value) = decoders::yaml(data) else { return };
    if let Some(kind) = kind_of(&value) {
        create(kind, canonical::decode_value(kind, value));
    }
}

/// The same from protobuf.
pub fn protobuf(data: &[u8]) {
    let Ok((value, _)) = wire::decode(data) else { return };
    if let Some(kind) = kind_of(&value) {
        create(kind, canonical::decode_value(kind, value));
    }
}

fn create(kind: &Kind, decoded: Result<(Value, Vec<Warning>), Status>) {
    let Ok((mut value, _)) = decoded else { return };
    if canonical::canonicalize(kind, &mut value).is_err() {
        return;
    }
    let once = value.clone();
    canonical::canonicalize(kind, &mut value).expect("what is canonical stays decodable");
    assert_eq!(once, value, "the canonical form is its own");
    defaulting::apply(kind, &mut value);
    if lifecycle::prepare_create(kind, &mut value, "uid", "2026-01-01T00:00:00Z", "abcde").is_err() {
        return;
    }
    defaulting::admission_defaults(kind, &mut value);
    if canonical::canonicalize(kind, &mut value).is_err() {
        return;
    }
    let faults = validation::create(kind, &value);
    columns::cells(kind, &value, Timestamp::UNIX_EPOCH);
    if faults.is_empty() {
        let stored = Object::new(kind, &value).expect("a valid object can be stored");
        stored.to_value(7).expect("and read again");
        let again = validation::update(kind, &value, &value);
        assert!(again.is_empty(), "an object may stay as it is: {again:?}");
    }
}

/// A definition, and an object for its first version: `[definition, object]`.
pub fn definition(data: &[u8]) {
    let Ok(Value::Array(parts)) = serde_json::from_slice(data) else { return };
    let mut parts = parts.into_iter();
    let Some(Ok((mut value, _))) = parts.next().map(rules::decode) else { return };
    rules::default(&mut value);
    rules::prepare_create(&mut value);
    if !rules::create(&value, Some(decoders::CEL)).is_empty() {
        return;
    }
    let read = Definition::read(&value, Some(decoders::CEL)).expect("a definition that passed can be read");
    let (Some(version), Some(object)) = (read.versions.first(), parts.next()) else { return };
    let kind = read.kind_of(version);
    let schema = &*version.schema;
    let Ok((mut object, _)) = crd::object::decode(&kind, schema, object) else { return };
    crd::object::prepare_create(version, &mut object);
    schema.apply_defaults(&mut object);
    crd::object::create(&kind, version, &object);
}

/// What a deletion is asked for: its query on the first line, and its body. A dry run stays a dry run.
pub fn deletion(data: &[u8]) {
    let Some(end) = data.iter().position(|byte| *byte == b'\n') else { return };
    let (Ok(query), body) = (std::str::from_utf8(&data[..end]), &data[end + 1..]) else { return };
    for headers in &*ENCODED {
        if let Ok(options) = decoders::deletion(headers, query, body) {
            assert!(options.propagation.is_none() || options.orphan_dependents.is_none(), "{options:?}");
        }
        if let Ok(options) = decoders::deletion(headers, &format!("{query}&dryRun=All"), body) {
            assert!(options.dry_run, "{options:?}");
        }
    }
}

/// What subresources and reviews are asked with: a body of one kind, which says so from then on and can be read again.
pub fn subresource(data: &[u8]) {
    let [plain, ..] = &*ENCODED;
    for (message, api_version, kind) in READ {
        for headers in &*ENCODED {
            let Ok(value) = decoders::of_kind(headers, data, message, api_version, kind) else { continue };
            assert!(value["apiVersion"] == api_version && value["kind"] == kind, "{value}");
            let again = decoders::of_kind(plain, value.to_string().as_bytes(), message, api_version, kind);
            assert!(again.is_ok(), "{again:?} for {value}");
        }
    }
}
