//! Dispatch of requests: authentication, limits, authorization and deadline, then the handler of the verb.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use http::header::ACCEPT;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request};
use hyper::upgrade::OnUpgrade;
use identity::epoch::EPOCH_HEADER;
use identity::{Caller, Epoch};
use objects::selector::Fields;
use objects::{Resource, Status};
use tokio::time::{Instant, timeout_at};
use tracing::{debug, warn};

use crate::access::attributes::{Attributes, Verb};
use crate::access::audit::AuditContext;
use crate::access::{authentication, authorization, impersonation};
use crate::api::{Api, RequestClass};
use crate::barque_api::{self, openid};
use crate::context::{RequestContext, authorize, authorized_target, for_log};
use crate::describe::{discovery, openapi};
use crate::http::body::{self, DECODING_FACTOR, Incoming};
use crate::http::compression::ResponseEncoding;
use crate::http::metered;
use crate::http::negotiate::{self, Form};
use crate::http::query::Query;
use crate::http::reply::{self, Response};
use crate::http::websocket::{self, Framing};
use crate::memory::{Account, Connection};
use crate::outbound::aggregation::discovery::add_to_index;
use crate::outbound::aggregation::request_info::RequestInfo;
use crate::outbound::aggregation::{Delegate, metrics_api};
use crate::proxy::aggregated;
use crate::proxy::forward::ClientStream;
use crate::route::{self, AccessApi, BarqueApi, ImageApi, Route};
use crate::subresource::{self, Subresource};
use crate::verbs::{create, delete, get, list, patch, update, watch};
use crate::{errors, metrics, resource_metrics, reviews};
use registry::Target;
use registry::access::CallerCredential;
use registry::custom_resources::crd;

/// What a handler gets beyond its deadline, so that the clearer error of the store comes first.
const MARGIN: Duration = Duration::from_millis(500);
/// Size from which a request body is decoded off the worker threads.
const LARGE_BODY_BYTES: usize = 128 * 1024;
/// The verb of join requests, for logs and metrics.
const JOIN: &str = "join";

/// Answers one request. Errors are responses too.
pub async fn answer(api: Arc<Api>, from: SocketAddr, caller: Caller, request: Request<Incoming>) -> Response {
    let started = Instant::now();
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let path = uri.path();
    let connection = request.extensions().get::<Arc<Connection>>().cloned();
    let mut summary = Summary { user: caller.user.clone(), verb: "other", connection, ..Summary::default() };
    let _inflight = api.metrics.inflight();
    let encoding = ResponseEncoding::of(&request);
    let audit = AuditContext::begin(api.options.audit.clone(), from, &caller, &request);
    let outcome = dispatch(Arc::clone(&api), from, caller, request, &mut summary, &audit).await;
    let response = match outcome
        .and_then(|response| api.revocations.guard(summary.credential.as_ref(), summary.checked, response))
    {
        Ok(response) => response,
        Err(status) => {
            audit.record_error(&status);
            // A refused join has a log line of its own, with more details.
            if matches!(status.code, 401 | 403) && summary.verb != JOIN {
                let (user, path, reason, code) = (&summary.user, for_log(path), for_log(&status.message), status.code);
                let impersonated = for_log(&summary.impersonated);
                api.refused_requests.line(|left_out| {
                    warn!(%from, %user, impersonated, %method, path, code, reason, left_out, "request denied");
                });
            }
            reply::status(&status)
        }
    };
    let code = response.status().as_u16();
    let elapsed = started.elapsed();
    let (user, verb, impersonated) = (&summary.user, summary.verb, &summary.impersonated);
    debug!(%user, impersonated, verb, %method, %path, code, ms = elapsed.as_millis() as u64, "answered");
    let request = metrics::Request { verb: summary.verb, resource: summary.resource, code };
    api.metrics.answered(request, elapsed.as_secs_f64());
    let memory =
        summary.memory.unwrap_or_else(|| api.memory.connection_account(summary.connection.unwrap_or_default()));
    let response = audit.finish(metered::charge(&memory, response), Instant::now() + store::DEADLINE).await;
    let mut response = encoding.apply(response, &memory, &api.encoding_pacer).await;
    if let Some(epoch) = api.cluster.epoch() {
        response.headers_mut().insert(EPOCH_HEADER, epoch);
    }
    response
}

/// [`answer`] for the requests of a plan, which are made while one is being answered.
fn boxed_answer(
    api: Arc<Api>,
    from: SocketAddr,
    caller: Caller,
    request: Request<Incoming>,
) -> BoxFuture<'static, Response> {
    Box::pin(answer(api, from, caller, request))
}

/// Refuses requests for a newer epoch of the cluster: it was rebuilt or restored without this master.
fn check_epoch(api: &Api, headers: &HeaderMap) -> Result<(), Status> {
    // Text is always an epoch.
    let epoch = |value: Option<&HeaderValue>| -> Epoch {
        value.and_then(|value| value.to_str().ok()?.parse().ok()).unwrap_or_default()
    };
    let Some(wanted) = headers.get(EPOCH_HEADER) else { return Ok(()) };
    if epoch(Some(wanted)).is_after(&epoch(api.cluster.epoch().as_ref())) {
        let reason = "the cluster was rebuilt or restored without this master: empty its folder, and join it again";
        return Err(Status::new(421, "", reason));
    }
    Ok(())
}

/// A master without the state would list nothing, and reject valid tokens and roles. So it only reports on itself, to
/// callers who need no role.
fn check_has_state(api: &Api, route: Option<&Route>, caller: &Caller) -> Result<(), Status> {
    let needs_state = match route {
        Some(Route::Health(_) | Route::Version) => false,
        Some(Route::Metrics | Route::Barque(BarqueApi::Status)) => {
            !authorization::is_superuser(caller) && caller.node().is_none()
        }
        _ => true,
    };
    if needs_state && !api.cluster.has_state() {
        return Err(Status::unavailable("this master has not received the cluster's state yet: use another master"));
    }
    Ok(())
}

/// What is known of a request once it is dispatched.
#[derive(Default)]
struct Summary {
    user: String,
    verb: &'static str,
    resource: String,
    /// The impersonated user; empty for none.
    impersonated: String,
    credential: Option<CallerCredential>,
    /// The revision at which that was checked, if a later revocation withholds the response.
    checked: Option<state::Revision>,
    /// `None` for the requests of a plan.
    connection: Option<Arc<Connection>>,
    /// Set once the caller is known.
    memory: Option<Account>,
}

async fn dispatch(
    api: Arc<Api>,
    from: SocketAddr,
    caller: Caller,
    mut request: Request<Incoming>,
    summary: &mut Summary,
    audit: &Arc<AuditContext>,
) -> Result<Response, Status> {
    check_epoch(&api, request.headers())?;
    let upgrade = hyper::upgrade::on(&mut request);
    let (mut parts, body) = request.into_parts();
    let query = Query::parse(parts.uri.query());
    let find = |group: &str, version: &str, plural: &str| api.kind(group, version, plural);
    let parse = |path: &str| match api.aggregation.find(path) {
        Some(delegate) => Ok(Route::Delegated(delegate)),
        None => route::parse(route::split_proxied(path).0, &find),
    };
    let mut route = parse(parts.uri.path());
    check_has_state(&api, route.as_ref().ok(), &caller)?;
    // Other paths read their timeout below.
    let check_timeout = || query.as_ref().map_or(Ok(None), |query| query.duration("timeout"));
    if matches!(route, Ok(Route::Health(_) | Route::Version | Route::Barque(BarqueApi::Join))) {
        check_timeout()?;
    }
    // Paths without authentication come first: an unknown caller learns nothing else, not even which paths exist.
    match &route {
        Ok(Route::Health(which)) => {
            require_read(&parts.method)?;
            let verbose = query.is_ok_and(|query| query.pairs().any(|(key, _)| key == "verbose"));
            return Ok(barque_api::health(&api, *which, verbose));
        }
        Ok(Route::Version) => {
            require_read(&parts.method)?;
            return Ok(barque_api::version());
        }
        Ok(Route::Barque(BarqueApi::Join)) => {
            summary.verb = JOIN;
            let deadline = Instant::now() + api.options.request_deadline;
            audit.request_received(deadline).await?;
            return within(deadline, Box::pin(barque_api::join(&api, from, &parts.method, body))).await;
        }
        Ok(Route::Access(AccessApi::Login)) => {
            let answering = barque_api::access::login::answer(&api, from.ip(), audit, &parts.method, body);
            return within(Instant::now() + api.options.request_deadline, Box::pin(answering)).await;
        }
        _ => {}
    }
    let store_deadline = Instant::now() + store::DEADLINE.min(api.options.request_deadline);
    audit_attributes(audit, &route, &parts, query.as_ref().ok());
    let has_certificate = !caller.is_anonymous();
    summary.checked = (!may_commit(&route, &parts.method)).then(|| api.store.shared().revision());
    summary.credential =
        parts.extensions.get().map(|shown| api.authenticator.check_certificate(from, shown)).transpose()?;
    let (real, token) = api.authenticator.caller(from, caller, &mut parts.headers, store_deadline).await?;
    if real.is_anonymous() || authentication::is_removed_master(&api.store, &real) {
        return Err(Status::unauthorized());
    }
    if !has_certificate {
        summary.credential = token;
        summary.user.clone_from(&real.user);
        audit.set_user(&real);
    }
    let (caller, impersonated_by) = match impersonation::take(&mut parts.headers)? {
        None => (real, None),
        Some(wanted) => {
            summary.impersonated.clone_from(&wanted.user);
            let other = wanted.authorize(&api.authorizer, store_deadline, &real).await?;
            audit.set_impersonated_user(&other);
            (other, Some(real.user))
        }
    };
    let memory = api.account(&caller, summary.connection.take().unwrap_or_default());
    summary.memory = Some(memory.clone());
    if needs_definitions(&route, parts.uri.path(), &parts.method) {
        api.store.fresh(store_deadline).await.map_err(|error| errors::read(error, &crd::resource()))?;
        route = parse(parts.uri.path());
        audit_attributes(audit, &route, &parts, query.as_ref().ok());
    }
    audit.request_received(store_deadline).await?;
    let (path, method) = (parts.uri.path(), parts.method.as_str().to_ascii_lowercase());
    let of_path = Attributes::path(&method, path);
    let route = match route {
        Ok(route) => route,
        Err(status) => {
            check_timeout()?;
            let unserved = RequestInfo::unserved(&parts.method, path, query.as_ref().ok());
            let wanted = unserved.as_ref().map_or(of_path, RequestInfo::attributes);
            authorize(audit, &api.authorizer, store_deadline, &caller, &wanted).await?;
            return Err(status);
        }
    };
    if matches!(
        route,
        Route::Metrics
            | Route::Document
            | Route::OpenId(_)
            | Route::Barque(
                BarqueApi::Status
                    | BarqueApi::EncryptionKeys
                    | BarqueApi::KeyReplacement
                    | BarqueApi::Level
                    | BarqueApi::MasterRemoval
                    | BarqueApi::ApiAddress
                    | BarqueApi::NetworkEncryption
                    | BarqueApi::Rebalancing
                    | BarqueApi::Backups
                    | BarqueApi::ReplicaPromotion
            )
    ) {
        authorize(audit, &api.authorizer, store_deadline, &caller, &of_path).await?;
    }
    // The query of a proxied request is for the other server.
    let proxied = matches!(&route, Route::Resource(target) if target.subresource.as_deref() == Some("proxy"));
    let query = if proxied { Query::default() } else { query? };
    let options = &api.options;
    let timeout = query.duration("timeout")?.filter(|given| !given.is_zero()).unwrap_or(options.request_deadline);
    let deadline = Instant::now() + timeout.min(options.request_deadline_max);
    let mut context = RequestContext {
        api: Arc::clone(&api),
        caller,
        impersonated_by,
        credential: summary.credential.clone(),
        method: parts.method,
        uri: parts.uri,
        headers: parts.headers,
        query,
        form: Form::Object,
        deadline,
        caught_up: false,
        is_edit: false,
        warnings: Mutex::default(),
        audit: Arc::clone(audit),
        memory,
    };
    // Large handlers are boxed: a future is as large as its largest branch, and is copied several times per request.
    match route {
        Route::Health(_) | Route::Version => Err(Status::no_such_path()),
        Route::Metrics => {
            require_read(&context.method)?;
            Ok(barque_api::metrics(&context))
        }
        Route::Barque(BarqueApi::Policies) => {
            require_read(&context.method)?;
            summary.verb = Verb::Watch.as_str();
            within(deadline, Box::pin(barque_api::policies::answer(&context))).await
        }
        Route::Barque(BarqueApi::Plan) if context.method == Method::POST => {
            let _permit = context.acquire(RequestClass::Longrunning).await?;
            within(deadline, Box::pin(barque_api::insight::plan(&context, body, boxed_answer))).await
        }
        Route::Barque(BarqueApi::BackupStore) => {
            let _permit = context.acquire(RequestClass::Longrunning).await?;
            within(deadline, Box::pin(barque_api::backup_store::answer(&context, body))).await
        }
        // An archive takes as long as its size needs, so these two have deadlines of their own.
        Route::Images(which @ (ImageApi::Upload | ImageApi::FromBackup)) => {
            Box::pin(barque_api::images::answer(&context, which, body)).await
        }
        Route::Images(which) => within(deadline, Box::pin(barque_api::images::answer(&context, which, body))).await,
        Route::Maintenance(which) => {
            within(deadline, Box::pin(barque_api::maintenance::answer(&context, which, body))).await
        }
        Route::Package => Box::pin(barque_api::maintenance::packages::answer(&context, body)).await,
        Route::Access(which) => {
            let class = if context.method == Method::GET { RequestClass::Read } else { RequestClass::Write };
            let _permit = context.acquire(class).await?;
            within(deadline, Box::pin(barque_api::access::answer(&context, which, body))).await
        }
        Route::Barque(which) => {
            let class = if which == BarqueApi::Heartbeat { RequestClass::Heartbeat } else { RequestClass::Read };
            let _permit = context.acquire(class).await?;
            within(deadline, Box::pin(barque_api::answer(&context, which, body))).await
        }
        Route::OpenId(which) => {
            require_read(&context.method)?;
            within(deadline, Box::pin(openid::answer(&context, which))).await
        }
        Route::Document => {
            require_read(&context.method)?;
            let _permit = context.acquire(RequestClass::Read).await?;
            within(deadline, Box::pin(document(&context))).await
        }
        Route::Delegated(Delegate::Metrics(version)) => {
            let request = RequestInfo::read(&context.method, context.uri.path(), &context.query)?;
            summary.verb = request.verb;
            summary.resource = format!("*.{}", metrics_api::GROUP);
            within(deadline, context.authorize(&request.attributes())).await?;
            let permit = context.acquire(RequestClass::Read).await?;
            within(deadline, Box::pin(resource_metrics::answer(&context, &request, version, permit))).await
        }
        Route::Delegated(Delegate::Server(server)) => {
            let request = RequestInfo::read(&context.method, context.uri.path(), &context.query)?;
            summary.verb = request.verb;
            summary.resource = format!("*.{}", server.group);
            let permit = context.acquire(RequestClass::Longrunning).await?;
            Box::pin(aggregated::answer(&context, &request, &server, ClientStream { body, upgrade, permit })).await
        }
        Route::Review(group, plural, namespace) => {
            if context.method != Method::POST {
                return Err(errors::method_not_allowed());
            }
            summary.verb = "create";
            summary.resource = Resource::new(group, plural).to_string();
            let target =
                rbac::Target::Resource { group, resource: plural, subresource: "", namespace: &namespace, name: "" };
            context.authorize(&Attributes::new("create", target)).await?;
            // A client that asks for protobuf alone gets JSON, which it decodes by its content type.
            context.form = negotiate::form_without_table(&context.headers)
                .or_else(|_| negotiate::refuse_conversions_only(&context.headers).map(|()| Form::Object))?;
            let permit = context.acquire(RequestClass::Read).await?;
            within(deadline, async {
                let bytes = context.receive(body, options.body_bytes_max, 0, None).await?;
                context.audit.record_request(&context.headers, &bytes);
                let handler = pin!(Box::pin(reviews::answer(&context, group, plural, &namespace, &bytes)));
                permit.pacer.run(handler, bytes.len() >= LARGE_BODY_BYTES).await
            })
            .await
        }
        Route::Resource(target) => {
            let verb = verb(&context.method, &target, &context.query)?;
            summary.verb = verb.as_str();
            summary.resource = target.kind.resource().to_string();
            resource(&mut context, &target, verb, body, upgrade).await
        }
    }
}

async fn resource(
    context: &mut RequestContext,
    target: &Target,
    verb: Verb,
    body: Incoming,
    upgrade: OnUpgrade,
) -> Result<Response, Status> {
    let (selected_node, selected_name) = match context.query.get("fieldSelector") {
        Some(text) if matches!(verb, Verb::List | Verb::Watch) => {
            let fields = Fields::parse(&target.kind, text)?;
            let exact = |path: &str| fields.exact(path).map(str::to_owned);
            (exact("spec.nodeName"), exact("metadata.name"))
        }
        _ => (None, None),
    };
    let wanted = Attributes {
        verb: subresource::verb(target, verb),
        target: authorized_target(target, verb, selected_name.as_deref()),
        selected_node: selected_node.as_deref(),
    };
    let deadline = context.deadline;
    within(deadline, context.authorize(&wanted)).await?;
    context.caught_up = authorization::waits_for_latest(&context.caller, &wanted);
    context.is_edit = !matches!(target.subresource.as_deref(), Some("status" | "binding"));
    let sub = target.subresource.as_deref().map(|name| Subresource::of(&target.kind, name)).transpose()?;
    let streams = verb == Verb::Watch || sub.is_some_and(Subresource::streams);
    let class = match verb {
        _ if streams => RequestClass::Longrunning,
        Verb::Get | Verb::List | Verb::Watch => RequestClass::Read,
        // Tokens are not stored, so they need not wait behind writes.
        _ if sub == Some(Subresource::Token) => RequestClass::Read,
        _ => RequestClass::Write,
    };
    let waiting = if class == RequestClass::Write && !body::is_small(&body) {
        Some(context.api.try_wait_with_body(&context.caller).ok_or_else(|| context.api.refuse_for_memory())?)
    } else {
        None
    };
    let permit = context.acquire(class).await?;
    if sub == Some(Subresource::Proxy) {
        return Box::pin(subresource::proxy::proxy(context, target, ClientStream { body, upgrade, permit })).await;
    }
    // The handlers of streams choose the media type themselves.
    if !sub.is_some_and(Subresource::streams) {
        let negotiate =
            if sub.is_none_or(Subresource::has_table) { negotiate::form } else { negotiate::form_without_table };
        context.form = negotiate(&context.headers)?;
    }
    let context = &*context;
    // In a box: the future that holds this one is moved several times.
    let handled = Box::pin(async {
        let bytes = match verb {
            Verb::Get | Verb::List | Verb::Watch => Default::default(),
            _ if streams => Default::default(),
            _ => {
                let work_bytes = stored_bytes(&context.api, target) * DECODING_FACTOR;
                let bytes = context.receive(body, context.api.options.body_bytes_max, work_bytes, waiting).await?;
                context.confirm_credential().await?;
                bytes
            }
        };
        let (pacer, large) = (Arc::clone(&permit.pacer), bytes.len() >= LARGE_BODY_BYTES);
        let handler = pin!(async {
            context.audit.record_request(&context.headers, &bytes);
            match (sub, verb) {
                (Some(sub), _) => {
                    Box::pin(subresource::answer(context, target, sub, verb, &bytes, permit, upgrade)).await
                }
                (None, Verb::Get) => get::get(context, target).await,
                (None, Verb::List) => Box::pin(list::list(context, target, permit)).await,
                (None, Verb::Watch) => {
                    let events = Box::pin(watch::watch(context, target, permit)).await?;
                    websocket::upgrade_if_asked(
                        &context.method,
                        &context.headers,
                        || context.stream_end(),
                        events,
                        upgrade,
                        Framing::Events,
                        &context.memory,
                    )
                    .await
                }
                (None, Verb::Create) => Box::pin(create::create(context, target, &bytes)).await,
                (None, Verb::Update) => Box::pin(update::update(context, target, &bytes)).await,
                (None, Verb::Patch) => Box::pin(patch::patch(context, target, &bytes)).await,
                (None, Verb::Delete) => Box::pin(delete::delete(context, target, &bytes)).await,
                (None, Verb::DeleteCollection) => Box::pin(delete::collection(context, target, &bytes, permit)).await,
                (None, Verb::Options) => Err(errors::method_not_allowed()),
            }
        });
        pacer.run(handler, large).await.map(|response| metered::charge(&context.memory, response))
    });
    let response = within(deadline, handled).await?;
    context.warn(target.kind.deprecation_warning().map(str::to_owned));
    let warnings = context.warnings.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(reply::warn(response, &warnings))
}

/// The size of the object that a write changes; 0 if there is none.
fn stored_bytes(api: &Api, target: &Target) -> usize {
    if target.name.is_none() {
        return 0;
    }
    api.store.shared().get(&target.key()).map_or(0, |stored| stored.object.size())
}

fn verb(method: &Method, target: &Target, query: &Query) -> Result<Verb, Status> {
    // Collections over all namespaces are only read.
    let everywhere = target.kind.namespaced && target.namespace.is_empty();
    match (method.as_str(), &target.name, &target.subresource) {
        ("GET", None, _) if query.flag("watch")?.unwrap_or(false) => Ok(Verb::Watch),
        ("GET", None, _) => Ok(Verb::List),
        ("POST", None, _) if !everywhere => Ok(Verb::Create),
        ("DELETE", None, None) if !everywhere && target.kind.deletes_collection() => Ok(Verb::DeleteCollection),
        ("GET", Some(_), _) => Ok(Verb::Get),
        ("PUT", Some(_), _) => Ok(Verb::Update),
        ("PATCH", Some(_), _) => Ok(Verb::Patch),
        ("DELETE", Some(_), None) => Ok(Verb::Delete),
        ("DELETE", Some(_), Some(sub)) if sub == "proxy" => Ok(Verb::Delete),
        ("HEAD", Some(_), Some(sub)) if sub == "proxy" => Ok(Verb::Get),
        ("OPTIONS", Some(_), Some(sub)) if sub == "proxy" => Ok(Verb::Options),
        ("POST", Some(_), Some(_)) => Ok(Verb::Create),
        _ => Err(errors::method_not_allowed()),
    }
}

/// Sets the attributes of a request in its audit events, as far as they are known before it is authorized.
fn audit_attributes(audit: &AuditContext, route: &Result<Route, Status>, parts: &Parts, query: Option<&Query>) {
    let (method, path) = (&parts.method, parts.uri.path());
    match route {
        Ok(Route::Review(group, resource, namespace)) => {
            let target = rbac::Target::Resource { group, resource, subresource: "", namespace, name: "" };
            audit.set_attributes(&Attributes::new("create", target), "v1");
        }
        Ok(Route::Resource(target)) => {
            if let Some(Ok(verb)) = query.map(|query| verb(method, target, query)) {
                let wanted = Attributes::new(subresource::verb(target, verb), authorized_target(target, verb, None));
                audit.set_attributes(&wanted, &target.kind.version);
            }
        }
        Ok(Route::Delegated(_)) => {
            audit.set_proxied();
            if let Some(Ok(request)) = query.map(|query| RequestInfo::read(method, path, query)) {
                // `/apis/GROUP/VERSION/…`.
                audit.set_attributes(&request.attributes(), path.split('/').nth(3).unwrap_or(""));
            }
        }
        Err(_) => {
            if let Some(request) = RequestInfo::unserved(method, path, query) {
                let version = path.split('/').nth(if path.starts_with("/apis/") { 3 } else { 2 });
                audit.set_attributes(&request.attributes(), version.unwrap_or(""));
            }
        }
        Ok(_) => {}
    }
}

/// Whether a request may change something. Its caller must then learn the result, even if its credential has ended since.
fn may_commit(route: &Result<Route, Status>, method: &Method) -> bool {
    use BarqueApi::{BackupStore, ConfigCheck, Heartbeat, History, Plan, Undelete, Usage, Why};
    match route {
        Ok(Route::Resource(target)) if target.subresource.as_deref() == Some("token") => false,
        // The backup store hands out passwords.
        Ok(Route::Review(..) | Route::Barque(Why | Plan | History | Undelete | BackupStore)) => false,
        Ok(Route::Barque(Heartbeat | Usage | ConfigCheck)) => false,
        Ok(Route::Images(which)) if *which != ImageApi::Imports => false,
        _ => !method.is_safe(),
    }
}

fn require_read(method: &Method) -> Result<(), Status> {
    if matches!(*method, Method::GET | Method::HEAD) { Ok(()) } else { Err(errors::method_not_allowed()) }
}

/// Whether a request needs the newest custom resource definitions: for a path that is not known yet, and for writes of
/// custom resources. Reads of known kinds wait for the newest state themselves, if the client asks for it.
fn needs_definitions(route: &Result<Route, Status>, path: &str, method: &Method) -> bool {
    match route {
        Err(status) => status.code == 404 && path.starts_with("/apis/"),
        Ok(Route::Resource(target)) => target.kind.custom.is_some() && !matches!(*method, Method::GET | Method::HEAD),
        Ok(_) => false,
    }
}

/// Answers discovery and OpenAPI.
async fn document(context: &RequestContext) -> Result<Response, Status> {
    let (api, path) = (&context.api, context.uri.path());
    negotiate::refuse_conversions_only(&context.headers)?;
    if path == "/openapi/v2" {
        return openapi::v2(&context.headers, api.custom_kinds()).await;
    }
    let accept = context.headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let is_index = path.trim_end_matches('/') == "/openapi/v3";
    let others = if is_index || path.starts_with("/apis") { api.aggregation.discover().await } else { Vec::new() };
    let custom = api.custom_kinds();
    let mut document = match discovery::answer(path, accept, custom.all(), &others) {
        Some(document) => document,
        None => {
            // The first request generates all schemas, which would block other requests for too long.
            let path = path.to_owned();
            let making = base::spawn_blocking(move || openapi::answer(&path, &custom));
            making.await.map_err(Status::internal)?.ok_or_else(Status::no_such_path)?
        }
    };
    if is_index {
        document = add_to_index(document, &others);
    }
    Ok(document.answer(&context.headers))
}

/// Runs a handler until a little after the deadline; its own errors are clearer than this one.
async fn within<T>(deadline: Instant, handler: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout_at(deadline + MARGIN, handler).await.unwrap_or_else(|_| {
        Err(Status::timeout(
            "Timeout: request did not complete within its deadline; a write may or may not have been applied",
        ))
    })
}
