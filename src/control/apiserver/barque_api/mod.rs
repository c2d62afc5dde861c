//! Barque's own API: status, join, heartbeat, usage, encryption keys. And the other paths that are no resources:
//! health, version, metrics, OpenID discovery.

pub mod access;
mod api_names;
pub mod backup_store;
mod backups;
pub mod config_check;
mod encryption_keys;
pub mod images;
pub mod insight;
pub mod maintenance;
mod network_encryption;
mod notifications;
pub mod openid;
pub mod policies;
mod rebalancing;
mod replicas;
mod sandbox;
mod usage;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use http::{HeaderValue, Method};
use identity::JoinToken;
use objects::Status;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use store::{NodeHeartbeat, RouterProbes, heartbeat_interval};
use tokio::time::Instant;
use tracing::warn;

use crate::access::authorization::is_superuser;
use crate::api::Api;
use crate::context::{RequestContext, for_log};
use crate::describe::version;
use crate::http::body;
use crate::http::reply::{self, Response};
use crate::insight::Topic;
use crate::route::{BarqueApi, Health};
use crate::{ClusterChange, StatusRequest, errors, metrics};

/// Header of `/readyz` on the leader, which gateways prefer.
const LEADS: &str = "barque-leads";
/// Largest join request: two signing requests and a token take a few KiB.
const JOIN_BYTES_MAX: usize = 64 * 1024;
/// Largest request to change the cluster.
const CHANGE_BYTES_MAX: usize = 4 * 1024;
/// Largest heartbeat.
const HEARTBEAT_BYTES_MAX: usize = 4 * 1024;
/// How long a heartbeat may take at the default interval. An agent without a response by then tries another master.
const HEARTBEAT_DEADLINE: Duration = Duration::from_millis(800);

/// Answers `/livez`, `/healthz` and `/readyz`.
pub fn health(api: &Api, which: Health, verbose: bool) -> Response {
    let text = "text/plain; charset=utf-8";
    match which {
        Health::Live => match api.cluster.malfunction() {
            Some(reason) => {
                reply::of(503, text, format!("[+]ping ok\n[-]cluster failed: {reason}\nlivez check failed\n"))
            }
            None if verbose => reply::of(200, text, "[+]ping ok\nlivez check passed\n"),
            None => reply::of(200, text, "ok"),
        },
        Health::Ready => {
            let readiness = api.cluster.readiness();
            let mut reasons = readiness.reasons;
            if api.stopping.is_stopping() {
                reasons.push("this API server is stopping".into());
            }
            if readiness.ready && reasons.is_empty() {
                let words = if verbose { "[+]ping ok\n[+]cluster ok\nreadyz check passed\n" } else { "ok" };
                let mut response = reply::of(200, text, words);
                if readiness.leads {
                    response.headers_mut().insert(LEADS, HeaderValue::from_static("true"));
                }
                return response;
            }
            let lines: String = reasons.iter().map(|reason| format!("[-]cluster failed: {reason}\n")).collect();
            reply::of(503, text, format!("[+]ping ok\n{lines}readyz check failed\n"))
        }
    }
}

/// Answers `/version`.
pub fn version() -> Response {
    reply::value(200, &version::body())
}

/// Answers `/metrics`.
pub fn metrics(context: &RequestContext) -> Response {
    let memory = &context.api.memory;
    context.api.metrics.set_memory(memory.used(), memory.limit(), memory.waiting());
    let audited = context.api.options.audit.as_ref().map(|log| log.exposition()).unwrap_or_default();
    let text = context.api.metrics.exposition(&(context.api.cluster.extra_metrics() + &audited));
    reply::of(200, metrics::CONTENT_TYPE, text)
}

/// Answers `/barque/v1/…`, apart from `join`.
///
/// # Errors
/// 405 for other methods, 403 for a heartbeat of another caller than the node, 503 when the leader cannot be reached.
pub async fn answer(context: &RequestContext, which: BarqueApi, body: body::Incoming) -> Result<Response, Status> {
    match (which, &context.method) {
        (BarqueApi::Status, &Method::GET) => status(context).await,
        (BarqueApi::Heartbeat, &Method::POST) => heartbeat(context, body).await,
        (BarqueApi::Usage, &Method::POST) => usage::report(context, body).await,
        (BarqueApi::ConfigCheck, &Method::POST) => config_check::answer(context, body).await,
        (BarqueApi::EncryptionKeys, &Method::GET) => encryption_keys::list(context).await,
        (BarqueApi::EncryptionKeys, &Method::POST) => encryption_keys::retire(context, body).await,
        (BarqueApi::Level, &Method::POST) => {
            change(context, body, |Level { level }| ClusterChange::RaiseLevel(level)).await
        }
        (BarqueApi::KeyReplacement, &Method::POST) => {
            change(context, body, |KeyReplacement { finish, dry_run }| ClusterChange::ReplaceKeys { finish, dry_run })
                .await
        }
        (BarqueApi::MasterRemoval, &Method::POST) => {
            change(context, body, |Removal { name, dry_run }| ClusterChange::RemoveMaster { name, dry_run }).await
        }
        (BarqueApi::ApiAddress, &Method::POST) => change(context, body, ApiAddress::into_change).await,
        (BarqueApi::ApiNames, &Method::POST) => Box::pin(api_names::change(context, body)).await,
        (BarqueApi::Notifications, &Method::POST) => Box::pin(notifications::answer(context, body)).await,
        (BarqueApi::NetworkEncryption, &Method::GET) => network_encryption::show(context).await,
        (BarqueApi::NetworkEncryption, &Method::POST) => network_encryption::turn(context, body).await,
        (BarqueApi::Rebalancing, &Method::GET) => Box::pin(rebalancing::show(context)).await,
        (BarqueApi::Rebalancing, &Method::POST) => Box::pin(rebalancing::command(context, body)).await,
        (BarqueApi::Replicas, &Method::POST) => Box::pin(replicas::exchange(context, body)).await,
        (BarqueApi::ReplicaPromotion, &Method::POST) => Box::pin(replicas::promote(context, body)).await,
        (BarqueApi::Why, &Method::POST) => Box::pin(insight::question(context, body, Topic::Why)).await,
        (BarqueApi::History, &Method::POST) => Box::pin(insight::question(context, body, Topic::History)).await,
        (BarqueApi::Undelete, &Method::POST) => Box::pin(insight::question(context, body, Topic::Undelete)).await,
        (BarqueApi::Page, &Method::GET) => Box::pin(insight::page(context)).await,
        (BarqueApi::Backups, &Method::GET) => backups::show(context).await,
        (BarqueApi::Backups, &Method::POST) => {
            Ok(reply::value(200, &context.api.cluster.change(ClusterChange::MakeBackup).await?))
        }
        _ => Err(errors::method_not_allowed()),
    }
}

async fn status(context: &RequestContext) -> Result<Response, Status> {
    // A node lists all volumes anyway, and root on it runs `barque status` with its credential.
    let is_unrestricted = is_superuser(&context.caller) || context.caller.node().is_some();
    let request = StatusRequest {
        allows: if is_unrestricted { None } else { Some(insight::permissions(context)) },
        with_failover: context.query.flag("failover")? == Some(true),
        leaving: context.query.get("leaving").map(str::to_owned),
    };
    Ok(reply::value(200, &context.api.cluster.status_for(request).await?))
}

/// Answers a join request, which its token authenticates.
///
/// # Errors
/// 405 for other methods, 413 for large requests, 429 for too many, and the errors of
/// [`Cluster::admit`](crate::Cluster::admit).
pub async fn join(api: &Api, from: SocketAddr, method: &Method, body: body::Incoming) -> Result<Response, Status> {
    let mut joiner = Joiner::default();
    let outcome = admit(api, method, body, &mut joiner).await;
    if let Err(status) = &outcome {
        let (Joiner { role, name, token }, reason) = (joiner, for_log(&status.message));
        api.refused_joins.line(|left_out| {
            warn!(%from, role, name, token, code = status.code, reason, left_out, "rejected join request");
        });
    }
    outcome
}

/// Who wants to join, for the log.
#[derive(Default)]
struct Joiner {
    role: String,
    name: String,
    /// The token without its secret.
    token: String,
}

impl Joiner {
    fn of(request: &Value) -> Self {
        let text = |field: &str| request[field].as_str().unwrap_or_default();
        // A malformed token may contain most of its secret, so it is not logged.
        let token =
            text("token").parse::<JoinToken>().map_or_else(|_| "malformed".to_owned(), |token| token.to_string());
        Self { role: for_log(text("role")), name: for_log(text("name")), token }
    }
}

async fn admit(api: &Api, method: &Method, body: body::Incoming, joiner: &mut Joiner) -> Result<Response, Status> {
    if method != Method::POST {
        return Err(errors::method_not_allowed());
    }
    api.limit_join()?;
    let bytes = body::read(body, JOIN_BYTES_MAX).await?;
    // The body may contain a token, so the error does not quote it.
    let request: Value =
        serde_json::from_slice(&bytes).map_err(|_| Status::bad_request("the join request is not JSON"))?;
    *joiner = Joiner::of(&request);
    api.cluster.admit(request).await.map(|answer| reply::value(200, &answer))
}

/// The level that an administrator asks for.
#[derive(Deserialize)]
struct Level {
    level: u32,
}

/// The step of a replacement of keys that an administrator wants.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeyReplacement {
    finish: bool,
    #[serde(default)]
    dry_run: bool,
}

/// The master that an administrator wants to remove.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Removal {
    name: String,
    #[serde(default)]
    dry_run: bool,
}

/// What an administrator wants done with the floating address of the API.
#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "camelCase")]
enum ApiAddress {
    Check { address: IpAddr },
    Set { address: IpAddr },
    Remove,
}

impl ApiAddress {
    fn into_change(self) -> ClusterChange {
        match self {
            Self::Check { address } => ClusterChange::CheckApiAddress(address),
            Self::Set { address } => ClusterChange::SetApiAddress(address),
            Self::Remove => ClusterChange::RemoveApiAddress,
        }
    }
}

/// Reads what is to be changed in the cluster, and changes it.
async fn change<T: DeserializeOwned>(
    context: &RequestContext,
    body: body::Incoming,
    change: impl FnOnce(T) -> ClusterChange,
) -> Result<Response, Status> {
    let bytes = body::read(body, CHANGE_BYTES_MAX).await?;
    // Only the leader makes these changes, so its own state is recent.
    context.check_credential()?;
    let wanted = serde_json::from_slice(&bytes)
        .map_err(|error| Status::bad_request(format!("invalid request body: {error}")))?;
    Ok(reply::value(200, &context.api.cluster.change(change(wanted)).await?))
}

#[derive(Deserialize)]
struct Heartbeat {
    node: String,
    uid: String,
    /// The version of the authorities that the agent trusts; older agents do not name it.
    #[serde(default)]
    authorities: Option<String>,
    /// Absent if the agent cannot probe the routers of other nodes.
    #[serde(default)]
    probes: Option<RouterProbes>,
    /// The version of the revocations that the agent enforces; older agents enforce none.
    #[serde(default)]
    revocations: Option<String>,
}

async fn heartbeat(context: &RequestContext, body: body::Incoming) -> Result<Response, Status> {
    let bytes = body::read(body, HEARTBEAT_BYTES_MAX).await?;
    let Heartbeat { node, uid, authorities, probes, revocations } = serde_json::from_slice(&bytes)
        .map_err(|error| Status::bad_request(format!("a heartbeat must contain node and uid: {error}")))?;
    if context.caller.node() != Some(node.as_str()) {
        let (user, path) = (&context.caller.user, "/barque/v1/heartbeat");
        return Err(Status::new(403, "Forbidden", format!("forbidden: User {user:?} cannot post path {path:?}")));
    }
    let state = context.api.store.shared();
    let interval = context.api.heartbeat_interval.get(&state);
    let deadline = Instant::now() + HEARTBEAT_DEADLINE + (interval - heartbeat_interval::DEFAULT) / 2;
    // Without a uid the agent has no Node yet, and only needs the masters: the Node of this name may be another
    // machine's.
    let (mut to_probe, mut backup_runs) = (Vec::new(), Vec::new());
    let images_version = image_state::is_enabled(&state).then(|| image_state::version_for(&state, &node));
    if !uid.is_empty() {
        backup_runs = registry::backups::runs_of(&state, &node);
        to_probe =
            context.api.store.heartbeat(NodeHeartbeat { node, uid, probes }, deadline).await.map_err(|error| {
                Status::unavailable(format!("failed to deliver the heartbeat to the leader: {error}"))
            })?;
    }
    // Older masters would log these requests as denied, so agents wait for the invitations.
    let mut answer = json!({
        "masters": context.api.cluster.masters(),
        "acceptsUsage": true,
        "servesPolicies": true,
        objects::config_check::HEARTBEAT_FIELD: true,
    });
    if state.level() >= state::level::RUNTIME_HANDLERS {
        answer["enforcesRuntimeHandlers"] = json!(true);
    }
    if !backup_runs.is_empty() {
        answer[backup_model::api::HEARTBEAT_FIELD] = json!(backup_runs);
    }
    if let Some(version) = images_version {
        answer[image_model::api::HEARTBEAT_FIELD] = json!(version);
    }
    if !to_probe.is_empty() {
        answer["probe"] = json!(to_probe);
    }
    if interval > heartbeat_interval::DEFAULT {
        answer["intervalMs"] = json!(interval.as_millis());
    }
    // Absent until the leader has recorded it.
    if let Some(network) = registry::network(&state) {
        answer["network"] = network.to_value();
    }
    if let Some(switch) = registry::encryption_switch::switch(&state) {
        answer["encryption"] = json!(switch);
    }
    if let Some(newer) = authorities.and_then(|known| context.api.cluster.authorities(&known)) {
        answer["authorities"] = newer;
    }
    if let Some(known) = revocations
        && let Some(list) = context.api.registry.revoked_members.update(&context.api.store, &known, deadline).await
    {
        answer[access_model::MemberRevocations::HEARTBEAT_FIELD] = json!(list);
    }
    Ok(reply::value(200, &answer))
}
