//! The audit events of one request: collected while it is handled, written at its stages.
//!
//! The last stage is written exactly once: by [`AuditContext::finish`], at the end of a long response, or when the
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
use objects::Status;
use rbac::Target;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::attributes::{Attributes, Decision};
use crate::audit::{Exchange, Level, Log, ObjectRef, Record, RequestAuditConfig, ResponseStatus, Stage};
use crate::http::body::{self, Encoding, Incoming};
use crate::http::reply::{self, Body, Response};
use crate::http::yaml;

/// The header with the id of the request, in both directions.
const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
/// Longest id that a client may give.
const ID_BYTES_MAX: usize = 64;
/// Headers in which proxies name the client. Any client can forge them.
const FORWARDED: [&str; 2] = ["x-forwarded-for", "x-real-ip"];
/// Most addresses in one event.
const ADDRESSES_MAX: usize = 16;
/// Largest body in an event.
const BODY_BYTES_MAX: usize = 1024 * 1024;

/// What the audit events of one request contain.
pub struct AuditContext {
    log: Option<Arc<Log>>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    record: Record,
    exchange: Exchange,
    /// The path, which policies match if the record has no object.
    path: String,
    /// Whether another server answers.
    proxied: bool,
    /// How much is logged; decided at the first stage.
    treatment: Option<RequestAuditConfig>,
    /// Whether the body decoded as an object of the kind in the path.
    decoded: bool,
    /// Whether the last stage has been written.
    ended: bool,
}

impl AuditContext {
    /// The context of a request that has just arrived; `caller` is the subject of the connection's certificate.
    pub fn begin(log: Option<Arc<Log>>, from: SocketAddr, caller: &Caller, request: &Request<Incoming>) -> Arc<Self> {
        let mut known = Known::default();
        let headers = request.headers();
        let text = |name: &HeaderName| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
        let given = Some(text(&AUDIT_ID)).filter(|id| !id.is_empty() && id.len() <= ID_BYTES_MAX);
        known.record.id = given.map_or_else(base::random::uid, str::to_owned);
        if log.is_some() {
            known.record.received = base::clock::now();
            known.record.uri = request.uri().to_string();
            known.record.source_ips = addresses(headers, from.ip());
            known.record.user_agent = text(&USER_AGENT).to_owned();
        }
        let audit = Arc::new(Self { log, known: Mutex::new(known) });
        let (method, path) = (request.method().as_str().to_ascii_lowercase(), request.uri().path());
        audit.set_attributes(&Attributes::path(&method, path), "");
        audit.set_user(caller);
        audit
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the user.
    pub fn set_user(&self, caller: &Caller) {
        if self.log.is_some() {
            self.known().record.user = Some(caller.clone());
        }
    }

    /// Sets the user whom the caller impersonates.
    pub fn set_impersonated_user(&self, caller: &Caller) {
        if self.log.is_some() {
            self.known().record.impersonated = Some(caller.clone());
        }
    }

    /// Sets verb and target; `version` is the API version of a resource.
    pub fn set_attributes(&self, wanted: &Attributes<'_>, version: &str) {
        if self.log.is_none() {
            return;
        }
        let mut known = self.known();
        wanted.verb.clone_into(&mut known.record.verb);
        known.record.object = ObjectRef::new(&wanted.target, version);
        if let Target::Path(path) = wanted.target {
            path.clone_into(&mut known.path);
        }
    }

    /// Marks the request as answered by another server: that response is not logged.
    pub fn set_proxied(&self) {
        self.known().proxied = true;
    }

    /// Sets the name of an object that is being created.
    pub fn set_name(&self, name: &str) {
        if let Some(object) = self.known().record.object.as_mut().filter(|object| object.name.is_empty()) {
            name.clone_into(&mut object.name);
        }
    }

    /// Adds an annotation. The first of a key counts.
    pub fn annotate(&self, key: &str, value: impl Into<String>) {
        if self.log.is_some() {
            self.known().record.annotate(key, value.into());
        }
    }

    /// Adds the decision of the authorizers as annotations.
    pub fn record_decision(&self, decision: &Decision) {
        let (word, reason) = match decision {
            Decision::Allow(reason) => ("allow", reason),
            Decision::Deny(reason) => ("forbid", reason),
        };
        self.annotate("authorization.k8s.io/decision", word);
        self.annotate("authorization.k8s.io/reason", reason.as_str());
    }

    /// Writes the stage RequestReceived, and decides how much of the request is logged.
    ///
    /// # Errors
    /// 500 in upstream's words for a write whose event cannot be written, in the blocking mode; the write has not
    /// begun.
    pub async fn request_received(&self, deadline: Instant) -> Result<(), Status> {
        let Some(log) = &self.log else { return Ok(()) };
        let (line, writes) = {
            let mut known = self.known();
            let treatment = known.treat(log);
            if treatment.level == Level::None {
                return Ok(());
            }
            let writes = !matches!(known.record.verb.as_str(), "get" | "list" | "watch" | "head");
            let line = treatment.includes(Stage::RequestReceived).then(|| {
                let received = known.record.received;
                known.record.line(Stage::RequestReceived, received, &treatment, &Exchange::default())
            });
            (line, writes)
        };
        if log.is_blocking() {
            // Also where this stage has no event: a write is not begun while none can be written.
            let written = log.write(line.unwrap_or_default(), deadline).await;
            return if writes { written.map_err(Status::internal) } else { Ok(()) };
        }
        line.into_iter().for_each(|line| log.enqueue(line));
        Ok(())
    }

    /// Adds the body of the request, if it is to be logged.
    pub fn record_request(&self, headers: &HeaderMap, bytes: &[u8]) {
        if self.takes(Level::Request) && !bytes.is_empty() {
            if bytes.len() > BODY_BYTES_MAX {
                return self.annotate("audit.k8s.io/truncated", "true");
            }
            self.known().exchange.request = decoded(headers, bytes).unwrap_or_default();
        }
    }

    fn takes(&self, level: Level) -> bool {
        self.log.is_some() && self.known().treatment.as_ref().is_some_and(|treatment| treatment.level >= level)
    }

    /// Marks the body as an object of the kind in the path, so that it is logged even if the request fails.
    pub fn mark_decoded(&self) {
        self.known().decoded = true;
    }

    /// Adds the Status of a request that failed. A body that did not decode is dropped: it may be a Secret that was
    /// sent to the wrong path.
    pub fn record_error(&self, status: &Status) {
        if self.log.is_some() {
            let mut known = self.known();
            known.exchange.status = Some(ResponseStatus::Object(status.to_value()));
            if !known.decoded && matches!(status.code, 400 | 413 | 415) {
                known.exchange.request = Value::Null;
            }
        }
    }

    /// Adds the id of the request to its response, and writes the last stage; for a long response the stage
    /// ResponseStarted, and the last one at its end.
    pub async fn finish(self: Arc<Self>, mut response: Response, deadline: Instant) -> Response {
        if let Ok(id) = HeaderValue::from_str(&self.known().record.id) {
            response.headers_mut().insert(AUDIT_ID, id);
        }
        let Some(log) = self.log.clone() else { return response };
        let long = response.body().size_hint().exact().is_none();
        if !long && self.takes(Level::RequestResponse) && self.known().has_objects() {
            response = self.record_response(response);
        }
        let line = self.known().respond(&log, response.status().as_u16(), long);
        if log.is_blocking() && !long {
            // The request has taken effect already. The log counts the lost event and reports it.
            let _ = log.write(line.unwrap_or_default(), deadline).await;
        } else {
            line.into_iter().for_each(|line| log.enqueue(line));
        }
        if long { response.map(|body| AuditedBody { body, _audit: self }.boxed_unsync()) } else { response }
    }

    /// Adds the body of a response, which is in memory as a whole.
    fn record_response(&self, response: Response) -> Response {
        let (parts, body) = response.into_parts();
        let bytes = match body.collect().now_or_never() {
            Some(Ok(collected)) => collected.to_bytes(),
            // Bodies of known length that are not in memory are not made by this server.
            _ => Bytes::new(),
        };
        if bytes.len() > BODY_BYTES_MAX {
            self.annotate("audit.k8s.io/truncated", "true");
        } else {
            self.known().exchange.response = views::from_bytes(&bytes).unwrap_or_default();
        }
        Response::from_parts(parts, reply::full(bytes))
    }
}

impl Known {
    /// Whether the response holds objects of the API. Others are never logged: the response to a join holds keys.
    fn has_objects(&self) -> bool {
        !self.proxied && self.record.object.as_ref().is_some_and(|it| !matches!(&*it.subresource, "proxy" | "log"))
    }

    fn attributes(&self) -> rbac::Attributes<'_> {
        let target = self.record.object.as_ref().map_or(Target::Path(&self.path), ObjectRef::target);
        rbac::Attributes { verb: &self.record.verb, target }
    }

    fn treat(&mut self, log: &Log) -> RequestAuditConfig {
        let (name, groups) = self.record.user.as_ref().map(|it| (&it.user[..], &it.groups[..])).unwrap_or_default();
        let treatment =
            self.treatment.unwrap_or_else(|| log.evaluate(&rbac::User { name, groups }, &self.attributes()));
        *self.treatment.insert(treatment)
    }

    /// The event for a response that is complete, or `begun`, if there is to be one.
    fn respond(&mut self, log: &Log, code: u16, begun: bool) -> Option<Vec<u8>> {
        let treatment = self.treat(log);
        if treatment.level == Level::None {
            self.ended = true;
            return None;
        }
        self.exchange.status.get_or_insert(ResponseStatus::Code(code));
        // The message of an error may quote the body.
        if crate::audit::is_confidential(&self.attributes())
            && let Some(ResponseStatus::Object(Value::Object(status))) = &mut self.exchange.status
        {
            status.retain(|key, _| !matches!(key.as_str(), "message" | "details"));
        }
        self.ended = !begun;
        self.line(if begun { Stage::ResponseStarted } else { Stage::ResponseComplete }, &treatment)
    }

    fn line(&self, stage: Stage, treatment: &RequestAuditConfig) -> Option<Vec<u8>> {
        treatment.includes(stage).then(|| self.record.line(stage, base::clock::now(), treatment, &self.exchange))
    }
}

/// Writes the last stage if that has not been done.
impl Drop for AuditContext {
    fn drop(&mut self) {
        let Some(log) = &self.log else { return };
        let known = self.known.get_mut().unwrap_or_else(PoisonError::into_inner);
        if known.ended {
            return;
        }
        let treatment = known.treat(log);
        let panicked = std::thread::panicking();
        if panicked {
            known.exchange.status =
                Some(ResponseStatus::Object(Status::internal("the request handler failed").to_value()));
        } else if known.exchange.status.is_none() {
            let closed =
                json!({"metadata": {}, "code": 200, "status": "Success", "message": "Connection closed early"});
            known.exchange.status = Some(ResponseStatus::Object(closed));
        }
        let stage = if panicked { Stage::Panic } else { Stage::ResponseComplete };
        known.line(stage, &treatment).into_iter().for_each(|line| log.enqueue(line));
    }
}

/// The body of a long response. The last stage is written when it is dropped.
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

/// The source addresses of a request, as upstream's `apimachinery/pkg/util/net/http.go` has them: those that proxies
/// name, then that of the connection.
pub fn addresses(headers: &HeaderMap, from: IpAddr) -> Vec<IpAddr> {
    let mut found: Vec<IpAddr> = Vec::new();
    let named = FORWARDED.iter().flat_map(|name| headers.get_all(*name)).filter_map(|value| value.to_str().ok());
    for address in named.flat_map(|text| text.split(',')).filter_map(|one| one.trim().parse().ok()) {
        if found.len() < ADDRESSES_MAX && !found.contains(&address) {
            found.push(address);
        }
    }
    if found.last() != Some(&from) {
        found.push(from);
    }
    found
}

/// A body as JSON; `None` for one that does not decode, which the handler refuses.
fn decoded(headers: &HeaderMap, bytes: &[u8]) -> Option<Value> {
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
