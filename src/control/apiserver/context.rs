//! The context of a request: its caller, headers, query and deadline, and what is returned besides the result.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Method, Uri};
use identity::Caller;
use objects::{Kind, Status};
use serde_json::json;
use state::{State, Stored};
use tokio::time::Instant;

use crate::access::attributes::{Attributes, Verb};
use crate::access::audit::AuditContext;
use crate::access::authorization::{Authorizer, enforce};
use crate::access::limiter::Permit;
use crate::api::{Api, RequestClass};
use crate::describe::{object, table};
use crate::errors;
use crate::http::body::{self, DECODING_FACTOR, Incoming};
use crate::http::negotiate::Form;
use crate::http::query::Query;
use crate::http::reply::{self, Response};
use crate::memory::{Account, Reservation};
use registry::Target;
use registry::access::CallerCredential;

/// Most characters of a client's text in a log line.
const LOGGED_CHARS_MAX: usize = 200;

/// A request, as far as every handler needs it.
pub struct RequestContext {
    /// The API server.
    pub api: Arc<Api>,
    /// The caller; the impersonated user where there is one.
    pub caller: Caller,
    /// The user who impersonates the caller.
    pub impersonated_by: Option<String>,
    /// The credential of the request, if it can be revoked.
    pub credential: Option<CallerCredential>,
    /// HTTP method.
    pub method: Method,
    /// Path and query as they were sent.
    pub uri: Uri,
    /// Headers.
    pub headers: HeaderMap,
    /// Query parameters.
    pub query: Query,
    /// The form in which the client accepts objects.
    pub form: Form,
    /// Until when the request has to be answered.
    pub deadline: Instant,
    /// Whether this master is known to have every write that was acknowledged before the request arrived.
    pub caught_up: bool,
    /// Whether it is about an object itself, and not about its status or binding: such a write belongs in the journal.
    pub is_edit: bool,
    /// Warnings for the client, beside the result.
    pub warnings: Mutex<Vec<String>>,
    /// The audit events of the request.
    pub audit: Arc<AuditContext>,
    /// The account that the memory of the request is charged to.
    pub memory: Account,
}

impl RequestContext {
    /// The deadline for one call to the store. It may end before the request's own, so that a client of a master
    /// without a quorum has time to ask another one.
    pub fn store_deadline(&self) -> Instant {
        self.deadline.min(Instant::now() + store::DEADLINE)
    }

    /// A state with every write that was acknowledged before the request arrived.
    ///
    /// # Errors
    /// As [`store::Store::fresh`].
    pub async fn latest(&self) -> Result<State, store::Error> {
        if self.caught_up { Ok(self.api.store.current()) } else { self.api.store.fresh(self.store_deadline()).await }
    }

    /// A permit for the request. A caller whose unread responses exceed its share of the memory has to wait as well.
    ///
    /// # Errors
    /// 429.
    pub async fn acquire(&self, class: RequestClass) -> Result<Permit, Status> {
        let permit = self.api.acquire(class, &self.caller).await?;
        // Heartbeats and failover leases must not wait.
        if !self.memory.fits(0) && self.caller.node().is_none() {
            self.reserve(0).await?;
        }
        Ok(permit)
    }

    /// Reserves memory, and waits a while for it. The request must hold no state meanwhile.
    ///
    /// # Errors
    /// 429.
    pub async fn reserve(&self, bytes: usize) -> Result<Reservation, Status> {
        self.memory.reserve(bytes, self.memory_wait()).await.ok_or_else(|| self.api.refuse_for_memory())
    }

    fn memory_wait(&self) -> Duration {
        self.api.options.memory_wait.min(self.deadline.saturating_duration_since(Instant::now()))
    }

    /// Reads the body within the memory budget. The returned bytes keep the memory for decoding them reserved, and
    /// `work_bytes` more. `waiting` is released when the reading begins.
    ///
    /// # Errors
    /// As [`body::read`] and [`Self::reserve`].
    pub async fn receive(
        &self,
        body: Incoming,
        bytes_max: usize,
        work_bytes: usize,
        waiting: Option<Permit>,
    ) -> Result<Bytes, Status> {
        let expected = body::declared_length(&body, bytes_max).map_or(bytes_max, |length| length * DECODING_FACTOR);
        let reservation = self.reserve(expected + work_bytes).await?;
        drop(waiting);
        let bytes = body::read(body, bytes_max).await?;
        let needed = body::decoding_bytes(&bytes) + work_bytes;
        let exchanged = reservation.exchange(needed, bytes.len(), self.memory_wait()).await;
        let mut reservation = exchanged.ok_or_else(|| self.api.refuse_for_memory())?;
        reservation.set_awaits_client(false);
        Ok(reservation.attach(bytes))
    }

    /// Reads the body, and checks the credential again: a client can delay its body until after a revocation.
    ///
    /// # Errors
    /// As [`Self::receive`] and [`Self::confirm_credential`].
    pub async fn read_body(&self, body: Incoming, bytes_max: usize) -> Result<Bytes, Status> {
        let bytes = self.receive(body, bytes_max, 0, None).await?;
        self.confirm_credential().await.map(|()| bytes)
    }

    /// Checks the credential against a recent state, before a write. A master that was cut off would otherwise pass on the
    /// waiting requests of a revoked user once it is back.
    ///
    /// # Errors
    /// 401; 503 without a quorum.
    pub async fn confirm_credential(&self) -> Result<(), Status> {
        if self.credential.is_some() {
            let confirmed = self.api.confirm_recent(self.store_deadline()).await;
            confirmed.map_err(|error| errors::read(error, &"credentials".into())).map_err(|mut status| {
                status.message = status.message.replace("cannot serve reads", "cannot accept writes");
                status
            })?;
        }
        self.check_credential()
    }

    /// Checks the credential against this master's state.
    ///
    /// # Errors
    /// 401.
    pub fn check_credential(&self) -> Result<(), Status> {
        self.credential
            .iter()
            .try_for_each(|credential| credential.check(&self.api.store.shared()))
            .map_err(errors::unauthorized)
    }

    /// Ends when an upgraded connection must: the server stops, or the credential is revoked.
    pub fn stream_end(&self) -> BoxFuture<'static, ()> {
        let (stopping, revoked) = (self.api.stopping.clone(), self.api.revocations.revoked(self.credential.as_ref()));
        Box::pin(async move { drop(stopping.unless(revoked).await) })
    }

    /// Refuses what the caller may not do, and adds the decision to the audit log.
    ///
    /// # Errors
    /// 403; and as [`Authorizer::decide`].
    pub async fn authorize(&self, wanted: &Attributes<'_>) -> Result<(), Status> {
        authorize(&self.audit, &self.api.authorizer, self.store_deadline(), &self.caller, wanted).await
    }

    /// Checks that the caller may create the target, for an update or patch of an object that does not exist.
    ///
    /// # Errors
    /// As [`Self::authorize`] and [`Api::limit_creation`].
    pub async fn authorize_creation(&self, target: &Target) -> Result<(), Status> {
        self.authorize(&Attributes::new(Verb::Create.as_str(), authorized_target(target, Verb::Create, None))).await?;
        self.api.limit_creation(target)
    }

    /// Adds an annotation to the audit log; the first of a key counts.
    pub fn annotate(&self, key: &str, value: impl Into<String>) {
        self.audit.annotate(key, value);
    }

    /// Adds warnings for the client, each once.
    pub fn warn(&self, texts: impl IntoIterator<Item = String>) {
        let mut warnings = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        for text in texts {
            if warnings.len() < reply::WARNINGS_MAX && !warnings.contains(&text) {
                warnings.push(text);
            }
        }
    }

    /// The response with an object that is not stored and has no table form, as a review.
    pub fn reply_unstored(&self, code: u16, value: &serde_json::Value) -> Response {
        match self.form {
            Form::Metadata(version) => reply::value(code, &object::partial(version, value)),
            Form::Object | Form::Table(_) => reply::value(code, value),
        }
    }

    /// The response with one object, in the form that the client accepts.
    ///
    /// # Errors
    /// 400 for table options that do not exist, 500 when the stored bytes are damaged.
    pub fn reply(&self, kind: &Kind, code: u16, stored: &Stored) -> Result<Response, Status> {
        let bytes = match self.form {
            Form::Object if !kind.is_served_as_stored() => object::shown(kind, stored)?.to_string().into(),
            Form::Object if stored.revision.0 == 0 => {
                stored.content().map_err(Status::internal)?.bytes().into_owned().into()
            }
            Form::Object => stored.to_json().map_err(Status::internal)?,
            Form::Metadata(version) => {
                object::partial(version, &stored.to_value().map_err(Status::internal)?).to_string().into()
            }
            Form::Table(version) => {
                let include = table::Include::parse(&self.query)?;
                let rows = vec![table::row(kind, &stored.to_value().map_err(Status::internal)?, include, version)];
                let meta = json!({"resourceVersion": stored.revision.to_string()});
                table::table(kind, version, meta, rows, true).to_string().into()
            }
        };
        Ok(reply::json(code, bytes))
    }
}

/// The target of a request as roles name it. Follows upstream's `apiserver/pkg/endpoints/request/requestinfo.go`, for
/// which a namespace is in itself, so that a role in a namespace can cover the namespace.
pub fn authorized_target<'a>(target: &'a Target, verb: Verb, selected_name: Option<&'a str>) -> rbac::Target<'a> {
    let name = target.name.as_deref().unwrap_or("");
    let is_namespace = target.kind.group.is_empty() && target.kind.plural == "namespaces";
    let (resource, subresource) = match target.subresource.as_deref() {
        // The deprecated collection of bindings; the pod is in the body.
        Some("binding") if target.name.is_none() => ("bindings", ""),
        subresource => (target.kind.plural.as_str(), subresource.unwrap_or("")),
    };
    rbac::Target::Resource {
        group: &target.kind.group,
        resource,
        subresource,
        namespace: if is_namespace { name } else { &target.namespace },
        name: rbac::request::object_name(verb.as_str(), name, selected_name),
    }
}

/// As [`RequestContext::authorize`], before there is a context.
///
/// # Errors
/// As [`RequestContext::authorize`].
pub async fn authorize(
    audit: &AuditContext,
    authorizer: &Authorizer,
    deadline: Instant,
    caller: &Caller,
    wanted: &Attributes<'_>,
) -> Result<(), Status> {
    let decision = authorizer.decide(deadline, caller, wanted).await?;
    audit.record_decision(&decision);
    enforce(caller, wanted, &decision)
}

/// The beginning of a client's text, for a log line. The log quotes and escapes it.
pub fn for_log(text: &str) -> String {
    text.chars().take(LOGGED_CHARS_MAX).collect()
}
