//! Plain TCP connections to the ports of a pod, by which masters reach webhooks, aggregated API servers and proxied
//! pods.

use super::pod_ports::PodPorts;
use super::state::{ServerState, error_response};
use super::upgrade::switch_protocols;
use axum::extract::{Path, Request, State};
use axum::response::Response;
use http::header::UPGRADE;
use objects::Status;

/// The protocol in the `Upgrade` header: the bytes of a TCP connection as they are.
const PROTOCOL: &str = "tcp";

/// Answers 101 once the port has accepted the connection, and copies bytes both ways.
pub(super) async fn handle(
    State(server): State<ServerState>,
    Path((namespace, name, port)): Path<(String, String, u16)>,
    request: Request,
) -> Response {
    dial(server, &namespace, &name, port, request).await.unwrap_or_else(|status| error_response(&status))
}

async fn dial(
    server: ServerState,
    namespace: &str,
    name: &str,
    port: u16,
    request: Request,
) -> Result<Response, Status> {
    if request.headers().get(UPGRADE).is_none_or(|wanted| wanted != PROTOCOL) {
        return Err(Status::bad_request(format!("unable to upgrade: expected {PROTOCOL}")));
    }
    let pod = server.context.pod_by_name(namespace, name).ok_or_else(|| Status::not_found("", "pods", name))?;
    let stopping = server.stopping.clone();
    let connection = PodPorts::of(server, pod.metadata.uid.clone().unwrap_or_default())
        .dial_from_outside(port)
        .await
        .map_err(Status::unavailable)?;
    Ok(switch_protocols(hyper::upgrade::on(request), PROTOCOL, None, move |master| async move {
        stopping.unless(base::relay(master, connection)).await;
    }))
}
