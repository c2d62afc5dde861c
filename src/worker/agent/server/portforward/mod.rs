//! Port-forward: connections to a pod's ports over SPDY, over SPDY in a WebSocket, or over the channels of a WebSocket.

mod tunnel;
mod websocket;

use super::pod_ports::PodPorts;
use super::query::Query;
use super::state::{ServerState, error_response};
use super::upgrade::{Protocols, Upgrade, serve_spdy, upgrade_to_spdy};
use crate::limits::{FORWARD_STREAMS_MAX, SESSION_IDLE_MAX, SPDY_UNREAD_MAX};
use axum::extract::{Path, RawQuery, Request, State};
use axum::response::Response;
use objects::Status;
use spdy::portforward::{self, Options};
use spdy::{Limits, Tunnel};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tunnel::TunnelMessages;

const PROTOCOLS: Protocols =
    Protocols { websocket: &[portforward::TUNNEL, websocket::PROTOCOL], spdy: &[portforward::PROTOCOL] };

pub(super) async fn handle(
    State(server): State<ServerState>,
    Path((namespace, name)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    request: Request,
) -> Response {
    let query = Query::parse(&query.unwrap_or_default());
    start_session(server, &namespace, &name, &query, request).await.unwrap_or_else(|status| error_response(&status))
}

async fn start_session(
    server: ServerState,
    namespace: &str,
    name: &str,
    query: &Query,
    request: Request,
) -> Result<Response, Status> {
    let pod = server.context.pod_by_name(namespace, name).ok_or_else(|| Status::not_found("", "pods", name))?;
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    if server.context.sandbox(&uid).is_none() {
        let full = format!("{name}_{namespace}");
        let message = format!("unable to upgrade connection: pod not found ({full:?}): it is not running");
        return Err(Status::new(500, "InternalError", message));
    }
    let upgrade = Upgrade::negotiate(request, &PROTOCOLS).await?;
    let permit = server.session_permit()?;
    let stopping = server.stopping.clone();
    let target = format!("pod {name}, uid {uid}");
    let ports = PodPorts::of(server, uid);
    Ok(match upgrade {
        Upgrade::WebSocket(upgrade, websocket::PROTOCOL) => {
            let numbers = websocket::requested_ports(query)?;
            upgrade.on_upgrade(move |socket| async move {
                let _permit = permit;
                stopping.unless(websocket::serve(socket, target, numbers, ports, SESSION_IDLE_MAX)).await;
            })
        }
        Upgrade::WebSocket(upgrade, _) => upgrade.on_upgrade(move |socket| async move {
            let _permit = permit;
            let io = Tunnel::new(TunnelMessages::new(socket));
            stopping.unless(serve(io, target, ports, SESSION_IDLE_MAX)).await;
        }),
        Upgrade::Spdy(upgrading, protocol) => upgrade_to_spdy(upgrading, protocol, move |io| async move {
            let _permit = permit;
            stopping.unless(serve(io, target, ports, SESSION_IDLE_MAX)).await;
        }),
    })
}

/// Forwards connections over SPDY until the client ends, or no byte was carried for `idle`.
async fn serve<Io: AsyncRead + AsyncWrite>(io: Io, target: String, ports: PodPorts, idle: Duration) {
    let limits = Limits { streams: FORWARD_STREAMS_MAX, unread_in_all: SPDY_UNREAD_MAX, ..Limits::default() };
    let activity = Arc::clone(ports.activity());
    let ports = Arc::new(ports);
    serve_spdy(io, limits, async |mut incoming| {
        let dial = move |port| {
            let ports = Arc::clone(&ports);
            async move { ports.dial_from_inside(port).await }
        };
        let idling = async { while tokio::time::timeout(idle, activity.notified()).await.is_ok() {} };
        tokio::select! {
            () = portforward::serve(&mut incoming, Options::new(target), dial) => {}
            () = idling => tracing::debug!("closing idle port-forward"),
        }
    })
    .await;
}
