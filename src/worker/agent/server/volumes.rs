//! Volumes that other nodes send, for moves.

use super::state::{ServerState, error_response};
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use futures::TryStreamExt;
use objects::Status;
use serde::Deserialize;

/// The node that sends, by its certificate.
#[derive(Debug, Clone)]
pub(super) struct Sender(pub String);

#[derive(Debug, Deserialize)]
struct Round {
    /// The size of the whole volume in bytes.
    size: u64,
    /// Whether the transfer starts over.
    first: bool,
    /// Whether it is complete then.
    last: bool,
}

/// What other nodes may ask for.
pub(super) fn router(state: ServerState) -> Router {
    Router::new()
        .route("/volumes/{name}", post(receive))
        .fallback(|| async { error_response(&Status::no_such_path()) })
        .with_state(state)
}

async fn receive(
    State(server): State<ServerState>,
    Extension(Sender(from)): Extension<Sender>,
    Path(name): Path<String>,
    Query(round): Query<Round>,
    body: Body,
) -> Response {
    let data = body.into_data_stream().map_err(|error| error.to_string());
    match volumes::receive(&server.context.volumes, &name, &from, round.size, (round.first, round.last), data).await {
        Ok(()) => StatusCode::OK.into_response(),
        Err(reason) => (StatusCode::CONFLICT, reason).into_response(),
    }
}
