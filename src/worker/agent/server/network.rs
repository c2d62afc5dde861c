//! What the node finds out about its network, for `barque net`.

use super::state::{ServerState, error_response};
use crate::network_context::network_context;
use axum::Json;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use network_model::findings::WayQuery;
use objects::Status;

/// The ways to other nodes, to the name server and to the API.
pub(super) async fn check(State(server): State<ServerState>) -> Response {
    match server.session_permit() {
        Ok(_permit) => Json(pod_network::check(&network_context(&server.context)).await).into_response(),
        Err(status) => error_response(&status),
    }
}

/// The way from a pod to a Service: the path has namespace and name of both.
pub(super) async fn way(
    State(server): State<ServerState>,
    Path((namespace, pod, service_namespace, service)): Path<(String, String, String, String)>,
    Query(query): Query<WayQuery>,
) -> Response {
    let _permit = match server.session_permit() {
        Ok(permit) => permit,
        Err(status) => return error_response(&status),
    };
    let service = format!("{service_namespace}/{service}");
    match pod_network::way(&network_context(&server.context), &namespace, &pod, &service, &query).await {
        Some(findings) => Json(findings).into_response(),
        None => error_response(&Status::not_found("", "pods", &pod)),
    }
}

/// The packets that NetworkPolicies have dropped on this node recently.
pub(super) async fn drops(State(server): State<ServerState>) -> Response {
    let _permit = match server.session_permit() {
        Ok(permit) => permit,
        Err(status) => return error_response(&status),
    };
    match pod_network::recent_drops(&network_context(&server.context)).await {
        Ok(drops) => Json(drops).into_response(),
        Err(error) => error_response(&Status::internal(format!("failed to read recent drops: {error}"))),
    }
}
