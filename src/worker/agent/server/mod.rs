//! The agent's HTTP server, with the endpoints of a kubelet: logs, exec, attach, port-forward, pods, metrics, and
//! connections to pods. These are for masters only. Other nodes may send volumes that are to belong to this one, and
//! fetch images. Callers with a bearer token may read metrics.

mod batches;
mod dial;
mod images;
mod last_lines;
mod logs;
mod maintenance;
mod metrics;
mod network;
mod pod_ports;
mod portforward;
mod query;
mod remotecommand;
mod scrapers;
mod state;
mod stats;
mod upgrade;
mod volumes;

use crate::context::Context;
use crate::limits::{CONNECTIONS_MAX, POD_CONNECTIONS_MAX, SESSIONS_MAX};
use crate::node::until_revoked;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use base::{Backoff, LogLimit, Stopping, TaskGroup};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use identity::tls::ServerTls;
use objects::Status;
use scrapers::Scrapers;
use state::{ServerState, error_response};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

/// Serves on `listener` until `stopping`.
pub(crate) async fn serve(context: Arc<Context>, listener: TcpListener, tls: Arc<ServerTls>, stopping: Stopping) {
    let scrapers = Scrapers::new(context.client.clone(), &context.options.node);
    let state = ServerState {
        context: Arc::clone(&context),
        sessions: Arc::new(Semaphore::new(SESSIONS_MAX)),
        pod_connections: Arc::new(Semaphore::new(POD_CONNECTIONS_MAX)),
        stopping: stopping.clone(),
    };
    let for_masters = router(state.clone()).merge(images::for_masters(state.clone()));
    let for_nodes = volumes::router(state.clone()).merge(images::for_nodes(state));
    let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let tasks = TaskGroup::new("agent server");
    let (handshake_errors, limit_errors) = (Arc::new(LogLimit::default()), LogLimit::default());
    let mut pause = Backoff::doubling(Duration::from_millis(10), Duration::from_secs(1));
    while let Some(accepted) = stopping.unless(listener.accept()).await {
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "failed to accept connection");
                stopping.unless(pause.wait()).await;
                continue;
            }
        };
        pause.reset();
        let Ok(permit) = connections.clone().try_acquire_owned() else {
            limit_errors.line(|left_out| {
                tracing::warn!(%from, limit = CONNECTIONS_MAX, left_out, "too many connections, refusing connection");
            });
            continue;
        };
        let (tls, handshake_errors, context) = (tls.clone(), Arc::clone(&handshake_errors), Arc::clone(&context));
        let (for_masters, for_nodes, scrapers) = (for_masters.clone(), for_nodes.clone(), scrapers.clone());
        tasks.spawn("connection", async move {
            let _permit = permit;
            let (stream, caller) = match identity::handshake::accept(tls, stream).await {
                Ok(accepted) => accepted,
                Err(error) if error.is_hangup() => {
                    tracing::debug!(%from, %error, "client disconnected during TLS handshake");
                    return;
                }
                Err(error) => {
                    handshake_errors
                        .line(|left_out| tracing::warn!(%from, %error, left_out, "rejected client connection"));
                    return;
                }
            };
            let router = match caller.node() {
                Some(node) => for_nodes.layer(Extension(volumes::Sender(node.to_owned()))),
                None if caller.master().is_some() => for_masters,
                None if caller.is_anonymous() => return Box::pin(scrapers.serve(stream, from, for_masters)).await,
                None => return,
            };
            let Some(revoked) = stream.client_certificate().ok().and_then(|shown| until_revoked(&context, shown))
            else {
                let user = caller.user;
                return handshake_errors
                    .line(|left_out| tracing::warn!(%from, user, left_out, "rejected revoked client"));
            };
            let stream = identity::Revocable::new(stream, revoked);
            let service = TowerToHyperService::new(router);
            let builder = auto::Builder::new(TokioExecutor::new());
            if let Err(error) = builder.serve_connection_with_upgrades(TokioIo::new(stream), service).await {
                tracing::debug!(%error, "connection failed");
            }
        });
    }
    tasks.abort_and_join().await;
}

fn router(state: ServerState) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok" }))
        .route("/metrics", get(metrics::handle))
        .route("/metrics/cadvisor", get(stats::cadvisor))
        .route("/metrics/probes", get(metrics::probes))
        .route("/metrics/resource", get(stats::resource))
        .route("/metrics/slis", get(metrics::slis))
        .route("/stats/summary", get(stats::summary))
        .route("/pods", get(pods))
        .route("/masters", get(masters))
        .route(maintenance_model::api::AGENT_REPORT, post(maintenance::report))
        .route("/containerLogs/{namespace}/{pod}/{container}", get(logs::handle))
        .route("/lastLines/{namespace}/{pod}/{container}", get(last_lines::handle))
        .route("/exec/{namespace}/{pod}/{container}", get(remotecommand::exec).post(remotecommand::exec))
        .route("/attach/{namespace}/{pod}/{container}", get(remotecommand::attach).post(remotecommand::attach))
        .route("/portForward/{namespace}/{pod}", get(portforward::handle).post(portforward::handle))
        .route("/dial/{namespace}/{pod}/{port}", get(dial::handle))
        .route("/network/check", get(network::check))
        .route("/network/drops", get(network::drops))
        .route("/network/way/{namespace}/{pod}/{service_namespace}/{service}", get(network::way))
        .fallback(|| async { error_response(&Status::no_such_path()) })
        .with_state(state)
}

/// The masters that this agent knows, and how they answer: for one that wants to know whether others live.
async fn masters(State(server): State<ServerState>) -> Response {
    let client = &server.context.client;
    let mut view = serde_json::to_value(client.endpoints().view()).unwrap_or_default();
    view["now"] = serde_json::json!(base::clock::now());
    view["epoch"] = serde_json::json!(client.epoch().get().to_string());
    view["revision"] = serde_json::json!(server.context.floor.get());
    axum::Json(view).into_response()
}

async fn pods(State(server): State<ServerState>) -> Response {
    // Through text, as in the data folder, so that a pod's serializer is compiled once.
    let items: Vec<serde_json::Value> = server
        .context
        .pods()
        .iter()
        .filter_map(|pod| objects::json::parse(&serde_json::to_vec(pod.as_ref()).ok()?).ok())
        .collect();
    axum::Json(serde_json::json!({"apiVersion": "v1", "kind": "PodList", "metadata": {}, "items": items}))
        .into_response()
}
