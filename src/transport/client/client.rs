//! Calls to the API, with failover between masters.
//!
//! Which calls are repeated on another master: one of which nothing was sent, always; one that only reads, or is
//! declared repeatable, after any failure and after 503 or 504. Any other call that was sent and has no answer ends as
//! [`Error::Unknown`], because it may have taken effect.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base::Backoff;
use bytes::Bytes;
use egress::{Protocol, Target};
use futures::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, HeaderValue, USER_AGENT};
use http::response::Parts;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use rustls::ClientConfig;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::call::{Call, PatchKind, Response};
use crate::connection::{Connection, Pings, Purpose, SendFailure, explain};
use crate::limits::{ANSWER_BYTES_MAX, CALL_DEADLINE, CONNECT_DEADLINE, ROUND_PAUSE, THROTTLED_MAX};
use crate::streamed::{self, Streamed};
use crate::watch::{Watch, watch_path};
use crate::{Address, Endpoints, Error, NewestEpoch, Proxies, Token};

const PRODUCT: &str = concat!("barque/", env!("CARGO_PKG_VERSION"));

/// The options of a client.
#[derive(Debug, Clone)]
pub struct Options {
    /// How long TCP and TLS together may take until another master is tried.
    pub connect_deadline: Duration,
    /// How long the calls of the JSON methods may take altogether.
    pub call_deadline: Duration,
    /// The largest answer that is read.
    pub answer_bytes_max: usize,
    /// The newest epoch of the cluster that was seen.
    pub epoch: NewestEpoch,
    /// How a frozen master is noticed.
    pub pings: Pings,
    /// Whether watches use the connection of calls instead of their own. Only for callers that read all their watches
    /// without delay, as reflectors do.
    pub single_connection: bool,
    /// Limits the concurrent calls of all clients that share it; a call's deadline starts when it has its permit.
    /// Watches and calls to one master need none.
    pub permits: Option<Arc<Semaphore>>,
    /// The proxies that lead to the masters.
    pub proxies: Proxies,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            connect_deadline: CONNECT_DEADLINE,
            call_deadline: CALL_DEADLINE,
            answer_bytes_max: ANSWER_BYTES_MAX,
            epoch: NewestEpoch::default(),
            pings: Pings::default(),
            single_connection: false,
            permits: None,
            proxies: Proxies::default(),
        }
    }
}

/// A client of one cluster. Clones share connections.
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
    token: Option<Arc<Token>>,
}

#[derive(Debug)]
struct Shared {
    endpoints: Endpoints,
    tls: Arc<ClientConfig>,
    options: Options,
    slots: Mutex<HashMap<(Address, Purpose), Arc<Slot>>>,
    rewatch_spread: Mutex<Duration>,
}

/// A successful response whose body has not been read.
struct Opened {
    body: Incoming,
    /// Whether pings notice a frozen master.
    pinged: bool,
    master: Address,
}

/// The shared HTTP/2 connection to one master. The lock is held while it is opened, so that many
/// callers open one connection, not many.
#[derive(Debug, Default)]
struct Slot {
    state: tokio::sync::Mutex<SlotState>,
}

#[derive(Debug, Default)]
struct SlotState {
    open: Option<Connection>,
    failed: Option<(Instant, String)>,
}

/// How far a call has come, for the case that its time runs out.
#[derive(Debug, Default)]
struct Progress {
    sent: AtomicBool,
    asking: Mutex<Option<Address>>,
}

impl Progress {
    /// Whether a server may have seen it.
    fn sent(&self) -> bool {
        self.sent.load(Ordering::Relaxed)
    }

    fn set_sent(&self, sent: bool) -> bool {
        self.sent.swap(sent, Ordering::Relaxed)
    }

    /// The master that is being asked at the moment.
    fn asking(&self) -> Option<Address> {
        self.asking.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn ask(&self, master: Option<&Address>) {
        *self.asking.lock().unwrap_or_else(PoisonError::into_inner) = master.cloned();
    }
}

/// How one attempt on one master ended.
enum Attempt {
    Answered(Response),
    Failed(SendFailure),
    TooLarge,
}

/// What to do after an attempt.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    Return,
    AnotherMaster,
    GiveUp,
}

impl Client {
    /// A client that uses these masters with this TLS set-up (as of [`identity::tls::api_client`]).
    pub fn new(endpoints: Endpoints, tls: Arc<ClientConfig>) -> Self {
        Self::with_options(endpoints, tls, Options::default())
    }

    /// As [`new`](Self::new), for a client outside the cluster.
    pub fn with_proxies(endpoints: Endpoints, tls: Arc<ClientConfig>, proxies: Proxies) -> Self {
        Self::with_options(endpoints, tls, Options { proxies, ..Options::default() })
    }

    /// As [`new`](Self::new), with other bounds.
    pub fn with_options(endpoints: Endpoints, tls: Arc<ClientConfig>, options: Options) -> Self {
        Self {
            shared: Arc::new(Shared {
                endpoints,
                tls,
                options,
                slots: Mutex::default(),
                rewatch_spread: Mutex::default(),
            }),
            token: None,
        }
    }

    /// A client that sends this token over the same connections.
    #[must_use]
    pub fn with_token(&self, token: Option<Arc<Token>>) -> Self {
        Self { shared: Arc::clone(&self.shared), token }
    }

    /// Checks a call and renews the token, before the call's deadline begins.
    pub(crate) async fn prepare(&self, call: &Call) -> Result<(), Error> {
        build(call)?;
        match &self.token {
            Some(token) => token.renew_if_due().await,
            None => Ok(()),
        }
    }

    /// The masters that it uses.
    pub fn endpoints(&self) -> &Endpoints {
        &self.shared.endpoints
    }

    /// The newest epoch of the cluster that it has seen; masters of older ones are not used.
    pub fn epoch(&self) -> &NewestEpoch {
        &self.shared.options.epoch
    }

    /// Makes reflectors wait for a random time up to `spread` after a broken watch, so that the many clients of a failed
    /// master do not all connect to the others during their election. Zero by default.
    pub fn set_rewatch_spread(&self, spread: Duration) {
        *self.shared.rewatch_spread.lock().unwrap_or_else(PoisonError::into_inner) = spread;
    }

    /// How long a reflector waits after a broken watch.
    pub(crate) fn rewatch_delay(&self) -> Duration {
        let spread = *self.shared.rewatch_spread.lock().unwrap_or_else(PoisonError::into_inner);
        base::random::jitter(Duration::ZERO..spread)
    }

    /// Drops all connections, so that the next calls use a certificate that was replaced meanwhile. Calls under way end
    /// normally.
    pub fn reconnect(&self) {
        self.shared.slots.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Makes a call and returns whatever was answered, refusals too.
    ///
    /// # Errors
    /// [`Error::Unreachable`] when no master could be reached, [`Error::Timeout`] when a repeatable
    /// call had no answer in time, [`Error::Unknown`] when another one was sent and has no answer,
    /// [`Error::Answer`] when the answer is too large, [`Error::Request`] for a malformed call.
    pub fn request(&self, call: Call) -> BoxFuture<'_, Result<Response, Error>> {
        Box::pin(async move {
            self.prepare(&call).await?;
            let _permit = match &self.shared.options.permits {
                Some(permits) => permits.acquire().await.ok(),
                None => None,
            };
            let end = Instant::now() + self.deadline(&call);
            let progress = Progress::default();
            match timeout_at(end, self.rounds(&call, &progress, end)).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    if let Some(master) = progress.asking() {
                        self.endpoints().suspected(&master, &format!("{} timed out", call.what()));
                    }
                    Err(self.out_of_time(&call, progress.sent()))
                }
            }
        })
    }

    /// Makes a call on exactly one master, once, for reports about that master.
    ///
    /// # Errors
    /// As [`request`](Self::request).
    pub fn request_to<'a>(&'a self, master: &'a Address, call: Call) -> BoxFuture<'a, Result<Response, Error>> {
        Box::pin(async move {
            self.prepare(&call).await?;
            let progress = Progress::default();
            let deadline = self.deadline(&call);
            let failed = |sent: bool, reason: String| {
                if sent && !call.repeatable {
                    Error::Unknown { what: call.what(), cause: reason }
                } else {
                    Error::Unreachable { after: deadline, reasons: format!("{master}: {reason}") }
                }
            };
            match tokio::time::timeout(deadline, self.attempt(master, &call, &progress)).await {
                Ok(Attempt::Answered(response)) => Ok(response),
                Ok(Attempt::Failed(failure)) => Err(failed(failure.sent, failure.reason)),
                Ok(Attempt::TooLarge) => Err(self.too_large(&call)),
                Err(_) => Err(failed(progress.sent(), "timed out".to_owned())),
            }
        })
    }

    /// Whether a master's port accepts a connection within `deadline`, through its proxy if it has one.
    pub async fn is_listening(&self, master: &Address, deadline: Duration) -> bool {
        let target = Target { host: master.host().to_owned(), port: master.port(), protocol: Protocol::Tcp };
        let policy = self.shared.options.proxies.policy(master);
        egress::connect(&target, &policy, deadline).await.is_ok()
    }

    /// A TLS connection to a master that is not shared, and does not offer HTTP/2.
    pub(crate) async fn connect_for_http1(&self, master: &Address) -> Result<egress::Stream, egress::Error> {
        let mut tls = ClientConfig::clone(&self.shared.tls);
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let target =
            Target { host: master.host().to_owned(), port: master.port(), protocol: Protocol::Tls(tls.into()) };
        let options = &self.shared.options;
        egress::connect(&target, &options.proxies.policy(master), options.connect_deadline).await
    }

    /// Reads an object or anything else that is JSON.
    ///
    /// # Errors
    /// [`Error::Api`] when the cluster refuses; otherwise as [`request`](Self::request).
    pub async fn get(&self, path: &str) -> Result<Value, Error> {
        self.json(Call::get(path)).await
    }

    /// Creates an object by POST on its collection.
    ///
    /// # Errors
    /// As [`get`](Self::get); [`Error::Unknown`] when it may or may not exist now.
    pub async fn create(&self, path: &str, object: &Value) -> Result<Value, Error> {
        self.json(Call::new(Method::POST, path).json(object)).await
    }

    /// Replaces an object by PUT. With a `resourceVersion` in it, it is repeated where necessary: the
    /// second one finds a conflict instead of overwriting, and its caller reads again.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub async fn update(&self, path: &str, object: &Value) -> Result<Value, Error> {
        let call = Call::new(Method::PUT, path).json(object);
        let guarded =
            object.pointer("/metadata/resourceVersion").and_then(Value::as_str).is_some_and(|it| !it.is_empty());
        self.json(if guarded { call.repeatable() } else { call }).await
    }

    /// Patches an object.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub async fn patch(&self, path: &str, kind: PatchKind, patch: &Value) -> Result<Value, Error> {
        self.json(Call::new(Method::PATCH, path).body(kind.content_type(), patch.to_string())).await
    }

    /// Deletes an object; `options` is a DeleteOptions.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    pub async fn delete(&self, path: &str, options: Option<&Value>) -> Result<Value, Error> {
        let call = Call::new(Method::DELETE, path);
        self.json(match options {
            Some(options) => call.json(options),
            None => call,
        })
        .await
    }

    /// Makes a call and decodes its answer.
    ///
    /// # Errors
    /// [`Error::Api`] when the cluster refuses; otherwise as [`request`](Self::request).
    pub async fn json(&self, call: Call) -> Result<Value, Error> {
        let what = call.what();
        self.request(call).await?.json(&what)
    }

    /// Starts to watch `path` (a collection, with or without a query) for changes after the revision
    /// `from`, with bookmarks.
    ///
    /// # Errors
    /// [`Error::Api`] when the cluster refuses (410: relist), otherwise as
    /// [`request`](Self::request).
    pub fn watch<'a>(&'a self, path: &'a str, from: Option<&'a str>) -> BoxFuture<'a, Result<Watch, Error>> {
        Box::pin(async move {
            let Opened { body, pinged, master } =
                self.open(&Call::get(watch_path(path, from)), Purpose::Watches).await?;
            Ok(Watch::new(body, pinged, master, self.endpoints().clone()))
        })
    }

    /// Reads a response of any size while it arrives. A reader that pauses makes the master pause.
    ///
    /// # Errors
    /// [`Error::Api`] when the cluster refuses, otherwise as [`request`](Self::request).
    pub fn stream<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Streamed, Error>> {
        self.stream_response(Call::get(path))
    }

    /// As [`stream`](Self::stream), for any call that may be repeated.
    ///
    /// # Errors
    /// As [`stream`](Self::stream).
    pub fn stream_response(&self, call: Call) -> BoxFuture<'_, Result<Streamed, Error>> {
        Box::pin(async move {
            let opened = self.open(&call, Purpose::Streams).await?;
            Ok(streamed::chunks(opened.body, call.what()))
        })
    }

    /// Tries master after master until one begins a successful response or refuses the call.
    async fn open(&self, call: &Call, purpose: Purpose) -> Result<Opened, Error> {
        self.prepare(call).await?;
        let end = Instant::now() + self.deadline(call);
        let opening = async {
            let mut pause = Backoff::doubling(ROUND_PAUSE.0, ROUND_PAUSE.1);
            loop {
                for master in self.endpoints().candidates() {
                    let unavailable = match self.open_on(&master, call, purpose).await {
                        Ok(Ok(opened)) => return Ok(opened),
                        Ok(Err(refusal)) if refusal.code() != Some(503) => return Err(refusal),
                        Ok(Err(refusal)) => refusal.to_string(),
                        Err(failure) => failure.reason,
                    };
                    self.endpoints().failed(&master, &unavailable);
                }
                pause.wait().await;
            }
        };
        match timeout_at(end, opening).await {
            Ok(outcome) => outcome,
            Err(_) => Err(self.out_of_time(call, true)),
        }
    }

    async fn open_on(
        &self,
        master: &Address,
        call: &Call,
        purpose: Purpose,
    ) -> Result<Result<Opened, Error>, SendFailure> {
        let mut connection = self.connection(master, purpose).await?;
        let pinged = matches!(connection, Connection::Http2(_));
        let response = connection.send(master, self.build(call)?).await?;
        let (head, body) = response.into_parts();
        self.check_epoch(&head)?;
        if head.status.is_success() {
            self.endpoints().succeeded(master);
            return Ok(Ok(Opened { body, pinged, master: master.clone() }));
        }
        let body = self.collect(body).await.map_err(|_| SendFailure {
            sent: true,
            reason: format!("it returned {} and then closed the connection", head.status),
        })?;
        let response = Response { status: head.status, headers: head.headers, body, master: master.clone() };
        Ok(Err(response.refusal()))
    }

    /// Tries master after master until one gives an answer that counts. Ends only with the deadline
    /// around it.
    async fn rounds(&self, call: &Call, progress: &Progress, end: Instant) -> Result<Response, Error> {
        let mut pause = Backoff::doubling(ROUND_PAUSE.0, ROUND_PAUSE.1);
        let mut throttled = 0;
        loop {
            let mut refusal = None;
            for master in self.endpoints().candidates() {
                let attempt = self.attempt(&master, call, progress).await;
                match (next(&attempt, call.repeatable), attempt) {
                    (Next::Return, Attempt::Answered(response)) => {
                        self.endpoints().succeeded(&master);
                        let wait = response.retry_after().unwrap_or(Duration::from_secs(1));
                        let again = response.status == StatusCode::TOO_MANY_REQUESTS
                            && throttled < THROTTLED_MAX
                            && Instant::now() + wait < end;
                        if !again {
                            return Ok(response);
                        }
                        throttled += 1;
                        tokio::time::sleep(wait).await;
                        break;
                    }
                    (Next::AnotherMaster, Attempt::Answered(response)) => {
                        self.endpoints().failed(&master, &response.refusal().to_string());
                        refusal = Some(response);
                    }
                    (Next::AnotherMaster, Attempt::Failed(failure)) => {
                        self.endpoints().failed(&master, &failure.reason);
                    }
                    (_, Attempt::Failed(failure)) => {
                        self.endpoints().failed(&master, &failure.reason);
                        return Err(Error::Unknown { what: call.what(), cause: failure.reason });
                    }
                    (_, Attempt::TooLarge) => return Err(self.too_large(call)),
                    (Next::GiveUp, Attempt::Answered(response)) => return Ok(response),
                }
            }
            let wait = pause.next_delay();
            if let Some(response) = refusal.filter(|_| Instant::now() + wait >= end) {
                // A master's own response says more than "timed out".
                return Ok(response);
            }
            tokio::time::sleep(wait).await;
        }
    }

    async fn attempt(&self, master: &Address, call: &Call, progress: &Progress) -> Attempt {
        progress.ask(Some(master));
        let start = Instant::now();
        let outcome = self.exchange(master, call, progress).await;
        let status = outcome.as_ref().ok().and_then(|response| Some(response.as_ref()?.status));
        crate::metrics::record(&call.method, status, start.elapsed());
        if let (Some(StatusCode::UNAUTHORIZED), Some(token)) = (status, &self.token) {
            token.mark_refused();
        }
        progress.ask(None);
        match outcome {
            Ok(Some(response)) => Attempt::Answered(response),
            Ok(None) => Attempt::TooLarge,
            Err(failure) => Attempt::Failed(failure),
        }
    }

    /// One exchange; `None` when the answer is too large.
    async fn exchange(
        &self,
        master: &Address,
        call: &Call,
        progress: &Progress,
    ) -> Result<Option<Response>, SendFailure> {
        let mut connection = self.connection(master, Purpose::Calls).await?;
        let request = self.build(call)?;
        let sent_before = progress.set_sent(true);
        let response = match connection.send(master, request).await {
            Ok(response) => response,
            Err(failure) => {
                progress.set_sent(sent_before || failure.sent);
                return Err(failure);
            }
        };
        let (head, body) = response.into_parts();
        if let Err(failure) = self.check_epoch(&head) {
            progress.set_sent(sent_before || failure.sent);
            return Err(failure);
        }
        let body = match self.collect(body).await {
            Ok(body) => body,
            Err(CollectFailure::TooLarge) => return Ok(None),
            Err(CollectFailure::Broken(cause)) => {
                let reason = format!("it returned {} and then the connection failed: {cause}", head.status);
                return Err(SendFailure { sent: true, reason });
            }
        };
        Ok(Some(Response { status: head.status, headers: head.headers, body, master: master.clone() }))
    }

    /// The request, which names the epoch of the cluster that it is for.
    pub(crate) fn build(&self, call: &Call) -> Result<Request<Full<Bytes>>, SendFailure> {
        let mut request = build(call).map_err(malformed)?;
        self.epoch().name_in(request.headers_mut());
        request.headers_mut().extend(self.token.as_ref().and_then(|token| Some((AUTHORIZATION, token.header()?))));
        Ok(request)
    }

    /// A master that knows of epochs does nothing for a newer one than its own; another one may have done it.
    pub(crate) fn check_epoch(&self, head: &Parts) -> Result<(), SendFailure> {
        let sent = head.status != StatusCode::MISDIRECTED_REQUEST;
        self.epoch().check(&head.headers).map_err(|reason| SendFailure { sent, reason })
    }

    async fn collect(&self, body: Incoming) -> Result<Bytes, CollectFailure> {
        match Limited::new(body, self.shared.options.answer_bytes_max).collect().await {
            Ok(collected) => Ok(collected.to_bytes()),
            Err(error) if error.is::<http_body_util::LengthLimitError>() => Err(CollectFailure::TooLarge),
            Err(error) => Err(CollectFailure::Broken(explain(error.as_ref()))),
        }
    }

    async fn connection(&self, master: &Address, purpose: Purpose) -> Result<Connection, SendFailure> {
        let asked = Instant::now();
        let slot = self.slot(master, purpose);
        let mut state = slot.state.lock().await;
        if let Some(Connection::Http2(sender)) = &state.open
            && !sender.is_closed()
        {
            return Ok(Connection::Http2(sender.clone()));
        }
        if let Some((at, reason)) = &state.failed
            && *at >= asked
        {
            // It failed for another caller while this one was waiting for the same.
            return Err(SendFailure { sent: false, reason: reason.clone() });
        }
        state.open = None;
        let Options { connect_deadline, pings, .. } = self.shared.options;
        let policy = self.shared.options.proxies.policy(master);
        match Connection::open(master, &policy, self.shared.tls.clone(), connect_deadline, pings, purpose).await {
            Ok(Connection::Http2(sender)) => {
                state.open = Some(Connection::Http2(sender.clone()));
                Ok(Connection::Http2(sender))
            }
            Ok(connection) => Ok(connection),
            Err(failure) => {
                state.failed = Some((Instant::now(), failure.reason.clone()));
                Err(SendFailure { sent: false, reason: failure.reason })
            }
        }
    }

    fn slot(&self, master: &Address, purpose: Purpose) -> Arc<Slot> {
        let mut slots = self.shared.slots.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (master.clone(), if self.shared.options.single_connection { Purpose::Calls } else { purpose });
        if !slots.contains_key(&key) {
            // Connections to masters that left the list are not kept.
            let known = self.endpoints().addresses();
            slots.retain(|(address, _), _| known.contains(address));
        }
        slots.entry(key).or_default().clone()
    }

    pub(crate) fn deadline(&self, call: &Call) -> Duration {
        call.deadline.unwrap_or(self.shared.options.call_deadline)
    }

    fn out_of_time(&self, call: &Call, sent: bool) -> Error {
        let (reasons, after) = (self.endpoints().reasons(), self.deadline(call));
        match (sent, call.repeatable) {
            (false, _) => Error::Unreachable { after, reasons },
            (true, true) => Error::Timeout { what: call.what(), after, reasons },
            (true, false) => {
                let cause = format!("no response within {after:?}");
                Error::Unknown { what: call.what(), cause }
            }
        }
    }

    fn too_large(&self, call: &Call) -> Error {
        let reason = format!("it is larger than {} bytes", self.shared.options.answer_bytes_max);
        Error::Answer { what: call.what(), reason }
    }
}

enum CollectFailure {
    TooLarge,
    Broken(String),
}

/// Decides whether an attempt settles the call.
fn next(attempt: &Attempt, repeatable: bool) -> Next {
    match attempt {
        Attempt::Answered(response)
            if repeatable
                && matches!(response.status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT) =>
        {
            Next::AnotherMaster
        }
        Attempt::Answered(_) => Next::Return,
        Attempt::Failed(failure) if !failure.sent || repeatable => Next::AnotherMaster,
        Attempt::Failed(_) | Attempt::TooLarge => Next::GiveUp,
    }
}

fn build(call: &Call) -> Result<Request<Full<Bytes>>, Error> {
    let malformed = |error: &dyn std::fmt::Display| Error::Request(format!("{}: {error}", call.what()));
    if !call.path.starts_with('/') {
        return Err(malformed(&"the path does not start with /"));
    }
    let mut request = Request::builder()
        .method(call.method.clone())
        .uri(call.path.as_str())
        .body(Full::new(call.body.clone()))
        .map_err(|error| malformed(&error))?;
    *request.headers_mut() = call.headers.clone();
    let headers = request.headers_mut();
    headers.entry(ACCEPT).or_insert(HeaderValue::from_static("application/json"));
    headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(PRODUCT));
    Ok(request)
}

fn malformed(error: Error) -> SendFailure {
    SendFailure { sent: false, reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_retried_only_when_safe() {
        let failed = |sent| Attempt::Failed(SendFailure { sent, reason: String::new() });
        let answered = |status: u16| {
            Attempt::Answered(Response {
                status: StatusCode::from_u16(status).unwrap(),
                headers: http::HeaderMap::new(),
                body: Bytes::new(),
                master: "m:1".parse().unwrap(),
            })
        };
        assert_eq!(next(&failed(false), false), Next::AnotherMaster, "nothing was sent");
        assert_eq!(next(&failed(true), true), Next::AnotherMaster);
        assert_eq!(next(&failed(true), false), Next::GiveUp, "a write may have happened");
        assert_eq!(next(&answered(503), true), Next::AnotherMaster);
        assert_eq!(next(&answered(503), false), Next::Return);
        assert_eq!(next(&answered(404), true), Next::Return);
        assert_eq!(next(&Attempt::TooLarge, true), Next::GiveUp);
    }

    #[test]
    fn request_with_a_malformed_path_is_rejected() {
        assert!(matches!(build(&Call::get("pods")), Err(Error::Request(_))));
        assert!(matches!(build(&Call::get("/pods with space")), Err(Error::Request(_))));
        let request = build(&Call::get("/pods").json(&serde_json::json!({}))).unwrap();
        assert_eq!(request.headers()[USER_AGENT], PRODUCT);
        assert_eq!(request.headers()[http::header::CONTENT_TYPE], "application/json");
    }
}
