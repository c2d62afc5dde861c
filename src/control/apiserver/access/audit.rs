//! Collects the audit events of one request, and writes them at Kubernetes' audit stages.
//!
//! `router.rs` creates an [`AuditContext`] for each request, and the handlers add what they learn. The audit policy
//! decides which stages are written, and at which level; the log itself is in `crate::audit`. In its *blocking* mode a
//! request waits until its event is written, and otherwise the event is only queued.
//!
//! A request thus gets up to three events: `RequestReceived` before it is executed, `ResponseStarted` if its response
//! is a stream such as a watch, and finally `ResponseComplete` or `Panic`.
//!
//! The last stage is written exactly once: by [`AuditContext::finish`], at the end of a streamed response, or when the
//! context is dropped because the handler panicked or the client closed the connection.

use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt;
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame, SizeHint};
use identity::Caller;
use objects::{Status, yaml};
use rbac::Target;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::attributes::{Attributes, Decision};
use crate::audit::{Exchange, Level, Log, ObjectRef, Record, RequestAuditConfig, ResponseStatus, Stage};
use crate::http::body::{self, Encoding, Incoming};
use crate::http::reply::{self, Body, Response};

/// The header with the request's audit ID. A client may send it, and every response has it.
const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
/// The length limit of an audit ID from a client.
const ID_BYTES_MAX: usize = 64;
/// Headers in which proxies name the client. Any client can forge them.
const FORWARDED: [&str; 2] = ["x-forwarded-for", "x-real-ip"];
/// The maximum number of forwarded addresses in one event.
const ADDRESSES_MAX: usize = 16;
/// The size limit of a body in an event. A larger body is left out.
const BODY_BYTES_MAX: usize = 1024 * 1024;

/// The audit data of one request.
pub struct AuditContext {
    /// `None` if auditing is off.
    log: Option<Arc<Log>>,
    collected: Mutex<Collected>,
}

#[derive(Default)]
struct Collected {
    /// The request's metadata, which every event has.
    record: Record,
    /// The bodies and the response status.
    exchange: Exchange,
    /// The request's path, which the policy matches for a non-resource request.
    path: String,
    /// Whether another server answers the request.
    is_proxied: bool,
    /// The level and the stages that the policy chooses for this request; `None` until the first stage.
    config: Option<RequestAuditConfig>,
    /// Whether the request body has decoded as an object of the kind in the path.
    is_decoded: bool,
    /// Whether the last stage has been written.
    has_ended: bool,
}

impl AuditContext {
    /// Creates the context of a request that has just arrived. `caller` is the subject of the connection's certificate.
    pub fn begin(log: Option<Arc<Log>>, from: SocketAddr, caller: &Caller, request: &Request<Incoming>) -> Arc<Self> {
        let headers = request.headers();
        let mut collected = Collected::default();
        collected.record.id = match header_text(headers, &AUDIT_ID) {
            id if !id.is_empty() && id.len() <= ID_BYTES_MAX => id.to_owned(),
            _ => base::random::uid(),
        };
        if log.is_some() {
            collected.record.received = base::clock::now();
            // With HTTP/2 the whole URI also has a scheme and a host, which Kubernetes does not log.
            collected.record.uri = request.uri().path_and_query().map(ToString::to_string).unwrap_or_default();
            collected.record.source_ips = addresses(headers, from.ip());
            collected.record.user_agent = header_text(headers, &USER_AGENT).to_owned();
        }

        // The request counts as one for a non-resource path until the router has parsed that path. Such a
        // request has no API version, hence the empty string.
        let audit = Arc::new(Self { log, collected: Mutex::new(collected) });
        let method = request.method().as_str().to_ascii_lowercase();
        audit.set_attributes(&Attributes::path(&method, request.uri().path()), "");
        audit.set_user(caller);
        audit
    }

    fn collected(&self) -> MutexGuard<'_, Collected> {
        self.collected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the authenticated user.
    pub fn set_user(&self, caller: &Caller) {
        if self.log.is_some() {
            self.collected().record.user = Some(caller.clone());
        }
    }

    /// Sets the user whom the caller impersonates.
    pub fn set_impersonated_user(&self, caller: &Caller) {
        if self.log.is_some() {
            self.collected().record.impersonated = Some(caller.clone());
        }
    }

    /// Sets verb and target; `version` is the API version of a resource.
    pub fn set_attributes(&self, attributes: &Attributes<'_>, version: &str) {
        if self.log.is_none() {
            return;
        }
        let mut collected = self.collected();
        attributes.verb.clone_into(&mut collected.record.verb);
        collected.record.object = ObjectRef::new(&attributes.target, version);
        if let Target::Path(path) = attributes.target {
            path.clone_into(&mut collected.path);
        }
    }

    /// Marks the request as answered by another server, whose response body is not logged.
    pub fn set_proxied(&self) {
        self.collected().is_proxied = true;
    }

    /// Sets the name of an object that is being created, unless the path has already named it.
    pub fn set_name(&self, name: &str) {
        if let Some(object) = self.collected().record.object.as_mut().filter(|object| object.name.is_empty()) {
            name.clone_into(&mut object.name);
        }
    }

    /// Adds an annotation. If the key is already set, its first value stays.
    pub fn annotate(&self, key: &str, value: impl Into<String>) {
        if self.log.is_some() {
            self.collected().record.annotate(key, value.into());
        }
    }

    /// Adds the decision of the authorizers as annotations.
    pub fn record_decision(&self, decision: &Decision) {
        let (outcome, reason) = match decision {
            Decision::Allow(reason) => ("allow", reason),
            Decision::Deny(reason) => ("forbid", reason),
        };
        self.annotate("authorization.k8s.io/decision", outcome);
        self.annotate("authorization.k8s.io/reason", reason.as_str());
    }

    /// Evaluates the audit policy for the request, and writes the stage RequestReceived.
    ///
    /// # Errors
    /// In the blocking mode, returns 500 for a mutating request whose event cannot be written, as Kubernetes does. The
    /// caller must then not execute the request.
    pub async fn request_received(&self, deadline: Instant) -> Result<(), Status> {
        let Some(log) = &self.log else { return Ok(()) };
        let line;
        let is_mutating;
        {
            let mut collected = self.collected();
            let config = collected.evaluate_policy(log);
            if config.level == Level::None {
                return Ok(());
            }
            let record = &collected.record;
            is_mutating = !matches!(record.verb.as_str(), "get" | "list" | "watch" | "head");
            line = config
                .includes(Stage::RequestReceived)
                .then(|| record.line(Stage::RequestReceived, record.received, &config, &Exchange::default()));
        }

        if log.is_blocking() {
            // If the policy omits this stage, an empty line is written, which still shows whether the log works.
            let written = log.write(line.unwrap_or_default(), deadline).await;
            // A request that only reads is executed even if the write has failed.
            if is_mutating {
                written.map_err(Status::internal)?;
            }
        } else if let Some(line) = line {
            log.enqueue(line);
        }
        Ok(())
    }

    /// Adds the body of the request, if the policy's level includes it.
    pub fn record_request(&self, headers: &HeaderMap, bytes: &[u8]) {
        if !self.logs_at(Level::Request) || bytes.is_empty() {
            return;
        }
        if bytes.len() > BODY_BYTES_MAX {
            self.annotate("audit.k8s.io/truncated", "true");
        } else {
            self.collected().exchange.request = decode_body(headers, bytes).unwrap_or_default();
        }
    }

    /// Returns whether the policy has chosen at least this level for the request.
    fn logs_at(&self, level: Level) -> bool {
        self.log.is_some() && self.collected().config.as_ref().is_some_and(|config| config.level >= level)
    }

    /// Marks the body as an object of the kind in the path, so that it is logged even if the request fails.
    pub fn mark_decoded(&self) {
        self.collected().is_decoded = true;
    }

    /// Adds the Status of a request that failed. A body that did not decode is dropped: it may be a Secret that was
    /// sent to the wrong path.
    pub fn record_error(&self, status: &Status) {
        if self.log.is_some() {
            let mut collected = self.collected();
            collected.exchange.status = Some(ResponseStatus::Object(status.to_value()));
            // These are the codes for a body that is malformed, too large, or of an unsupported type.
            if !collected.is_decoded && matches!(status.code, 400 | 413 | 415) {
                collected.exchange.request = Value::Null;
            }
        }
    }

    /// Adds the audit ID to the response, and writes the stage ResponseComplete. For a streamed response, such as a
    /// watch, writes ResponseStarted instead, and leaves the last stage until the body is dropped.
    pub async fn finish(self: Arc<Self>, mut response: Response, deadline: Instant) -> Response {
        if let Ok(id) = HeaderValue::from_str(&self.collected().record.id) {
            response.headers_mut().insert(AUDIT_ID, id);
        }
        let Some(log) = self.log.clone() else { return response };

        // Only a streamed body has no known length.
        let is_stream = response.body().size_hint().exact().is_none();
        if !is_stream && self.logs_at(Level::RequestResponse) && self.collected().responds_with_objects() {
            response = self.record_response(response);
        }

        let stage = if is_stream { Stage::ResponseStarted } else { Stage::ResponseComplete };
        let line = self.collected().response_line(&log, response.status().as_u16(), stage);
        if log.is_blocking() && !is_stream {
            // The request has already taken effect, so a failure cannot refuse it. The log counts and reports lost
            // events.
            let _ = log.write(line.unwrap_or_default(), deadline).await;
        } else if let Some(line) = line {
            log.enqueue(line);
        }

        if is_stream { response.map(|body| AuditedBody { body, _audit: self }.boxed_unsync()) } else { response }
    }

    /// Adds the body of a response of fixed length, and returns an equal response.
    fn record_response(&self, response: Response) -> Response {
        let (parts, body) = response.into_parts();
        // `now_or_never` polls the body once, without waiting.
        let bytes = match body.collect().now_or_never() {
            Some(Ok(whole_body)) => whole_body.to_bytes(),
            // Unreachable in practice: this server keeps every body of fixed length in memory.
            _ => Bytes::new(),
        };
        if bytes.len() > BODY_BYTES_MAX {
            self.annotate("audit.k8s.io/truncated", "true");
        } else {
            self.collected().exchange.response = views::from_bytes(&bytes).unwrap_or_default();
        }
        Response::from_parts(parts, reply::full(bytes))
    }
}

impl Collected {
    /// Returns whether the response holds API objects. Other bodies are never logged: the response to a machine that
    /// joins the cluster, for example, holds keys.
    fn responds_with_objects(&self) -> bool {
        let Some(object) = &self.record.object else { return false };
        !self.is_proxied && !matches!(&*object.subresource, "proxy" | "log")
    }

    fn attributes(&self) -> rbac::Attributes<'_> {
        let target = self.record.object.as_ref().map_or(Target::Path(&self.path), ObjectRef::target);
        rbac::Attributes { verb: &self.record.verb, target }
    }

    /// Returns the policy's choice for this request. The first call decides, and later ones return the same.
    fn evaluate_policy(&mut self, log: &Log) -> RequestAuditConfig {
        if let Some(config) = self.config {
            return config;
        }
        let user = match &self.record.user {
            Some(caller) => rbac::User { name: &caller.user, groups: &caller.groups },
            None => rbac::User { name: "", groups: &[] },
        };
        let config = log.evaluate(&user, &self.attributes());
        self.config = Some(config);
        config
    }

    /// Records the response's status, and returns the log line for `stage`, or `None` if the policy omits it.
    fn response_line(&mut self, log: &Log, code: u16, stage: Stage) -> Option<Vec<u8>> {
        let config = self.evaluate_policy(log);
        if config.level == Level::None {
            self.has_ended = true;
            return None;
        }
        // An error has recorded its whole Status already. Otherwise the HTTP code is all there is.
        self.exchange.status.get_or_insert(ResponseStatus::Code(code));
        // The message of an error may quote the body, which for a Secret must not be logged.
        if crate::audit::is_confidential(&self.attributes())
            && let Some(ResponseStatus::Object(Value::Object(status))) = &mut self.exchange.status
        {
            status.retain(|key, _| !matches!(key.as_str(), "message" | "details"));
        }
        self.has_ended = matches!(stage, Stage::ResponseComplete);
        self.line(stage, &config)
    }

    /// Returns the log line for `stage`, or `None` if the policy omits it.
    fn line(&self, stage: Stage, config: &RequestAuditConfig) -> Option<Vec<u8>> {
        config.includes(stage).then(|| self.record.line(stage, base::clock::now(), config, &self.exchange))
    }
}

/// Writes the last stage if that has not been done.
impl Drop for AuditContext {
    fn drop(&mut self) {
        let Some(log) = &self.log else { return };
        let collected = self.collected.get_mut().unwrap_or_else(PoisonError::into_inner);
        if collected.has_ended {
            return;
        }

        let config = collected.evaluate_policy(log);
        let panicked = std::thread::panicking();
        if panicked {
            collected.exchange.status =
                Some(ResponseStatus::Object(Status::internal("the request handler failed").to_value()));
        } else if collected.exchange.status.is_none() {
            let closed =
                json!({"metadata": {}, "code": 200, "status": "Success", "message": "Connection closed early"});
            collected.exchange.status = Some(ResponseStatus::Object(closed));
        }
        let stage = if panicked { Stage::Panic } else { Stage::ResponseComplete };
        // `drop` cannot wait, so this event is queued even in the blocking mode.
        if let Some(line) = collected.line(stage, &config) {
            log.enqueue(line);
        }
    }
}

/// The body of a streamed response. It keeps the context alive, so the last stage is written when the body is dropped.
struct AuditedBody {
    body: Body,
    _audit: Arc<AuditContext>,
}

impl hyper::body::Body for AuditedBody {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Returns the source addresses of a request as Kubernetes lists them: first those that proxies name in headers, and
/// last the address of the connection.
pub fn addresses(headers: &HeaderMap, from: IpAddr) -> Vec<IpAddr> {
    let mut source_addresses: Vec<IpAddr> = Vec::new();
    let lists = FORWARDED.iter().flat_map(|name| headers.get_all(*name)).filter_map(|value| value.to_str().ok());
    for item in lists.flat_map(|list| list.split(',')) {
        let Ok(address) = item.trim().parse() else { continue };
        if source_addresses.len() < ADDRESSES_MAX && !source_addresses.contains(&address) {
            source_addresses.push(address);
        }
    }
    if source_addresses.last() != Some(&from) {
        source_addresses.push(from);
    }
    source_addresses
}

/// Returns the value of a header, or the empty string if it is absent or not text.
fn header_text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("")
}

/// Decodes a request body to JSON by its content type. Returns `None` if that fails; the handler then refuses the body.
fn decode_body(headers: &HeaderMap, bytes: &[u8]) -> Option<Value> {
    match body::media_type(headers).as_str() {
        "application/apply-patch+yaml" => yaml::parse(bytes).ok().map(|(value, _)| value),
        media if media.ends_with("+json") => objects::json::parse(bytes).ok(),
        _ => match body::encoding(headers).ok()? {
            Encoding::Json => objects::json::parse(bytes).ok(),
            Encoding::Yaml => yaml::parse(bytes).ok().map(|(value, _)| value),
            Encoding::Protobuf => objects::protobuf::decode(bytes).ok().map(|(value, _)| value),
        },
    }
}
