//! An audit event (`audit.k8s.io/v1` Event): one line of the log for each logged stage of a request.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use identity::{Caller, UserInfo};
use jiff::Timestamp;
use objects::time;
use rbac::Target;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

use crate::audit::{Level, RequestAuditConfig, Stage};

/// Most bytes of a line. A longer one is written without the bodies and marked as truncated, as upstream does for
/// webhooks.
const LINE_BYTES_MAX: usize = 1024 * 1024;
/// Enough for most lines without bodies.
const LINE_BYTES_TYPICAL: usize = 1024;
/// Most bytes of a text that the client chooses: the URI, the user agent.
const TEXT_BYTES_MAX: usize = 8 * 1024;
/// Most annotations of one request, and bytes of one.
const ANNOTATIONS_MAX: usize = 64;
const ANNOTATION_BYTES_MAX: usize = 32 * 1024;

/// A request before it is answered, with the annotations that are added meanwhile.
#[derive(Debug, Clone, Default)]
pub struct Record {
    /// Audit ID, in the response and in the log.
    pub id: String,
    /// When the request was received.
    pub received: Timestamp,
    /// Path and query.
    pub uri: String,
    /// Verb, as in RBAC rules.
    pub verb: String,
    /// The user.
    pub user: Option<Caller>,
    /// The impersonated user.
    pub impersonated: Option<Caller>,
    /// Addresses of the client and of proxies, that of the connection last.
    pub source_ips: Vec<IpAddr>,
    /// The header `User-Agent`.
    pub user_agent: String,
    /// The object; `None` for a non-resource path.
    pub object: Option<ObjectRef>,
    annotations: BTreeMap<String, String>,
}

/// The object or collection that a request is about.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectRef {
    #[serde(skip_serializing_if = "String::is_empty")]
    api_group: String,
    api_version: String,
    /// Empty for a collection.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace: String,
    resource: String,
    /// Empty for the object itself.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subresource: String,
}

impl ObjectRef {
    /// The reference to a target in this API version; `None` for a non-resource path.
    pub fn new(target: &Target<'_>, version: &str) -> Option<Self> {
        let Target::Resource { group, resource, subresource, namespace, name } = *target else { return None };
        let [api_group, api_version, name, namespace, resource, subresource] =
            [group, version, name, namespace, resource, subresource].map(str::to_owned);
        Some(Self { api_group, api_version, name, namespace, resource, subresource })
    }

    /// The target, as policies match it.
    pub fn target(&self) -> Target<'_> {
        let Self { api_group: group, resource, subresource, namespace, name, .. } = self;
        Target::Resource { group, resource, subresource, namespace, name }
    }
}

/// The bodies of request and response.
#[derive(Debug, Clone, Default)]
pub struct Exchange {
    /// The body of the request; null where it is not logged.
    pub request: Value,
    /// The body of the response; likewise.
    pub response: Value,
    /// The outcome, once it is known.
    pub status: Option<ResponseStatus>,
}

/// The outcome of a request.
#[derive(Debug, Clone)]
pub enum ResponseStatus {
    /// An HTTP status code.
    Code(u16),
    /// A `Status` object.
    Object(Value),
}

impl Serialize for ResponseStatus {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Status {
            code: u16,
            metadata: Map<String, Value>,
        }
        match self {
            Self::Code(code) => Status { code: *code, metadata: Map::new() }.serialize(serializer),
            Self::Object(status) => status.serialize(serializer),
        }
    }
}

impl Record {
    /// Adds an annotation, unless there is one with the key.
    pub fn annotate(&mut self, key: &str, value: String) {
        if self.annotations.len() < ANNOTATIONS_MAX {
            let value =
                if value.len() > ANNOTATION_BYTES_MAX { cut(&value, ANNOTATION_BYTES_MAX).to_owned() } else { value };
            self.annotations.entry(key.to_owned()).or_insert(value);
        }
    }

    /// The line for a stage that was reached at the time `at`, with its line break.
    pub fn line(&self, stage: Stage, at: Timestamp, config: &RequestAuditConfig, exchange: &Exchange) -> Vec<u8> {
        let body = |value, least| if config.level >= least { shown(value, config) } else { Cow::Owned(Value::Null) };
        let mut event = Event {
            kind: "Event",
            api_version: "audit.k8s.io/v1",
            level: named(config.level),
            audit_id: &self.id,
            stage: staged(stage),
            request_uri: cut(&self.uri, TEXT_BYTES_MAX),
            verb: &self.verb,
            user: self.user.as_ref().map(Caller::user_info),
            impersonated_user: self.impersonated.as_ref().map(Caller::user_info),
            source_ips: &self.source_ips,
            user_agent: cut(&self.user_agent, TEXT_BYTES_MAX),
            object_ref: self.object.as_ref(),
            response_status: exchange.status.as_ref(),
            request_object: body(&exchange.request, Level::Request),
            response_object: body(&exchange.response, Level::RequestResponse),
            request_received_timestamp: time::format_micro(self.received),
            stage_timestamp: time::format_micro(at),
            annotations: Cow::Borrowed(&self.annotations),
        };
        let mut line = event.to_json();
        if line.len() >= LINE_BYTES_MAX {
            event.shorten();
            line = event.to_json();
        }
        line.push(b'\n');
        line
    }
}

/// The event as it is written. Empty fields are left out.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Event<'a> {
    kind: &'static str,
    api_version: &'static str,
    level: &'static str,
    #[serde(rename = "auditID")]
    audit_id: &'a str,
    stage: &'static str,
    #[serde(rename = "requestURI")]
    request_uri: &'a str,
    verb: &'a str,
    user: Option<UserInfo<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    impersonated_user: Option<UserInfo<'a>>,
    #[serde(rename = "sourceIPs", skip_serializing_if = "<[IpAddr]>::is_empty")]
    source_ips: &'a [IpAddr],
    #[serde(skip_serializing_if = "str::is_empty")]
    user_agent: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_ref: Option<&'a ObjectRef>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_status: Option<&'a ResponseStatus>,
    #[serde(skip_serializing_if = "is_empty")]
    request_object: Cow<'a, Value>,
    #[serde(skip_serializing_if = "is_empty")]
    response_object: Cow<'a, Value>,
    request_received_timestamp: String,
    stage_timestamp: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: Cow<'a, BTreeMap<String, String>>,
}

impl Event<'_> {
    fn to_json(&self) -> Vec<u8> {
        let mut line = Vec::with_capacity(LINE_BYTES_TYPICAL);
        // Strings, and values that were JSON already: this cannot fail.
        serde_json::to_writer(&mut line, self).map(|()| line).unwrap_or_default()
    }

    /// Leaves the bodies out, as upstream's truncating backend does.
    fn shorten(&mut self) {
        self.request_object = Cow::Owned(Value::Null);
        self.response_object = Cow::Owned(Value::Null);
        self.annotations.to_mut().insert("audit.k8s.io/truncated".into(), "true".into());
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    }
}

/// A body as it is logged.
fn shown<'a>(value: &'a Value, config: &RequestAuditConfig) -> Cow<'a, Value> {
    if !config.omit_managed_fields {
        return Cow::Borrowed(value);
    }
    let mut value = value.clone();
    remove_managed_fields(&mut value);
    Cow::Owned(value)
}

/// Removes `managedFields` from an object, or from the objects of a list.
fn remove_managed_fields(object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    object.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten().for_each(remove_managed_fields);
}

fn named(level: Level) -> &'static str {
    match level {
        Level::None => "None",
        Level::Metadata => "Metadata",
        Level::Request => "Request",
        Level::RequestResponse => "RequestResponse",
    }
}

fn staged(stage: Stage) -> &'static str {
    match stage {
        Stage::RequestReceived => "RequestReceived",
        Stage::ResponseStarted => "ResponseStarted",
        Stage::ResponseComplete => "ResponseComplete",
        Stage::Panic => "Panic",
    }
}

fn cut(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

#[cfg(test)]
mod tests {
    use rbac::{Attributes, User};
    use serde_json::json;

    use super::*;
    use crate::audit::Policy;

    fn config(level: &str) -> RequestAuditConfig {
        let policy = json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitManagedFields": true, "rules": [{"level": level}]});
        let policy: Policy = serde_json::from_value(policy).unwrap();
        policy.evaluate(&User { name: "u", groups: &[] }, &Attributes { verb: "get", target: Target::Path("/") })
    }

    fn event(level: &str, record: &Record, exchange: &Exchange) -> Value {
        let line = record.line(Stage::ResponseComplete, Timestamp::UNIX_EPOCH, &config(level), exchange);
        assert_eq!(line.iter().filter(|byte| **byte == b'\n').count(), 1);
        serde_json::from_slice(&line).unwrap()
    }

    #[test]
    fn event_detail_follows_the_audit_level() {
        let mut record = Record {
            id: "i".into(),
            uri: "/a\n?b".into(),
            verb: "get".into(),
            user: Some(Caller { user: "u".into(), groups: vec!["g".into()], ..Caller::anonymous() }),
            source_ips: vec![IpAddr::from([10, 0, 0, 1])],
            object: ObjectRef::new(
                &Target::Resource { group: "", resource: "pods", subresource: "", namespace: "n", name: "" },
                "v1",
            ),
            ..Record::default()
        };
        record.annotate("k", "first".into());
        record.annotate("k", "second".into());
        let object =
            json!({"metadata": {"name": "n", "managedFields": [1]}, "items": [{"metadata": {"managedFields": [1]}}]});
        let bare = json!({"metadata": {"name": "n"}, "items": [{"metadata": {}}]});
        let exchange = Exchange { request: object.clone(), response: object, status: Some(ResponseStatus::Code(200)) };
        let found = event("Metadata", &record, &exchange);
        let wanted = json!({
            "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Metadata", "auditID": "i", "stage": "ResponseComplete",
            "requestURI": "/a\n?b", "verb": "get", "user": {"username": "u", "groups": ["g"]}, "sourceIPs": ["10.0.0.1"],
            "objectRef": {"apiVersion": "v1", "resource": "pods", "namespace": "n"},
            "responseStatus": {"metadata": {}, "code": 200}, "annotations": {"k": "first"},
            "requestReceivedTimestamp": "1970-01-01T00:00:00.000000Z", "stageTimestamp": "1970-01-01T00:00:00.000000Z",
        });
        assert_eq!(found, wanted);
        let found = event("Request", &record, &exchange);
        assert_eq!((&found["requestObject"], &found["responseObject"]), (&bare, &Value::Null));
        let found = event("RequestResponse", &record, &exchange);
        assert_eq!((&found["requestObject"], &found["responseObject"]), (&bare, &bare));
    }

    #[test]
    fn oversized_audit_event_is_truncated_to_the_line_limit() {
        let long = "x".repeat(2 * LINE_BYTES_MAX);
        let mut record = Record { uri: long.clone(), user_agent: long.clone(), ..Record::default() };
        for at in 0..1000 {
            record.annotate(&format!("k{at}"), "y".repeat(1000));
        }
        record.annotate("k0", long.clone());
        let exchange = Exchange { request: json!({ "a": long }), ..Exchange::default() };
        let found = event("Request", &record, &exchange);
        assert_eq!(
            (&found["requestObject"], &found["annotations"]["audit.k8s.io/truncated"]),
            (&Value::Null, &json!("true"))
        );
        assert!(found.to_string().len() < LINE_BYTES_MAX);
    }
}
