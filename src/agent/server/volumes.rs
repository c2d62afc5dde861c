//! Volumes that other nodes send, for moves.

use super::state::{ServerState, error_response};
use crate::local_volumes::LocalVolume;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::PersistentVolume;
use objects::Status;
use serde::Deserialize;

/// The node that sends, by its certificate.
#[derive(Debug, Clone)]
pub(super) struct Sender(pub String);

#[derive(Debug, Deserialize)]
struct Round {
    /// The size of the whole volume in bytes.
    size: u64,
    /// Whether it begins anew.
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
    let context = &server.context;
    let taken = async {
        let volume = expected(context, &name, &from).await?;
        // The move may have been given up meanwhile. Pods then write to what was sent.
        let still_comes = async { expected(context, &name, &from).await.map(|_| bytes::Bytes::new()) };
        let data =
            body.into_data_stream().map_err(|error| error.to_string()).chain(stream::once(Box::pin(still_comes)));
        context.local_volumes.receive(&volume, round.size, (round.first, round.last), data).await
    };
    match taken.await {
        Ok(()) => StatusCode::OK.into_response(),
        Err(reason) => (StatusCode::CONFLICT, reason).into_response(),
    }
}

/// The volume of this name, if the leader has written down that it moves from that node to this one.
async fn expected(context: &crate::context::Context, name: &str, from: &str) -> Result<LocalVolume, String> {
    if !claims::is_file_name(name) {
        return Err("invalid volume name".to_owned());
    }
    let found = context.client.get(&format!("/api/v1/persistentvolumes/{name}")).await;
    let found = found.map_err(|error| format!("volume {name:?}: {error}"))?;
    let volume: PersistentVolume = serde_json::from_value(found).map_err(|error| error.to_string())?;
    let comes = claims::move_of(&volume)
        .is_some_and(|(to, state)| to == context.options.node && state != claims::MoveState::Copied);
    match LocalVolume::of(&volume).transpose()? {
        Some(local) if comes && claims::local_node(&volume) == Some(from) => Ok(local),
        _ => Err(format!("volume {name:?} is not being moved from {from} to {}", context.options.node)),
    }
}
