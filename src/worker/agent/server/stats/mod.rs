//! The endpoints with resource usage, in the formats of the kubelet and of cAdvisor. The encoders are pure.

mod cadvisor;
#[cfg(test)]
mod fixtures;
mod resource;
mod summary;

use super::state::{ServerState, error_response};
use crate::stats::{self, Details, Summary};
use axum::extract::{RawQuery, State};
use axum::response::{IntoResponse, Response};
use base::metrics;
use http::header::CONTENT_TYPE;
use objects::Status;

/// `/metrics/resource`.
pub(super) async fn resource(State(server): State<ServerState>) -> Response {
    respond(&server, metrics::CONTENT_TYPE, resource::encode).await
}

/// `/metrics/cadvisor`.
pub(super) async fn cadvisor(State(server): State<ServerState>) -> Response {
    respond(&server, metrics::CONTENT_TYPE, cadvisor::encode).await
}

/// `/stats/summary`.
pub(super) async fn summary(State(server): State<ServerState>, RawQuery(query): RawQuery) -> Response {
    let is_brief = query.unwrap_or_default().split('&').any(|pair| pair == "only_cpu_and_memory=true");
    respond(&server, "application/json", if is_brief { summary::encode_cpu_and_memory } else { summary::encode }).await
}

async fn respond(
    server: &ServerState,
    content_type: &'static str,
    encode: fn(&Summary, &Details) -> String,
) -> Response {
    match stats::render(&server.context, encode).await {
        Ok(body) => ([(CONTENT_TYPE, content_type)], body).into_response(),
        Err(reason) => error_response(&Status::unavailable(format!("failed to read resource usage: {reason}"))),
    }
}
