//! The leader's ask about this machine, during a rolling reboot or an upgrade. Only masters reach it.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use maintenance_model::orders::{Ask, Report};
use objects::Status;

use super::state::{ServerState, error_response};

const DEADLINE: Duration = Duration::from_secs(40);

pub(super) async fn report(State(server): State<ServerState>, Json(ask): Json<Ask>) -> Response {
    let context = &server.context;
    let Some(maintainer) = &context.options.maintainer else { return error_response(&Status::no_such_path()) };
    context.self_check.request();
    match base::within(DEADLINE, "the report of this machine", maintainer.answer(ask)).await {
        Ok(report) => Json(Report { agent: Some(context.self_check.result()), ..report }).into_response(),
        Err(elapsed) => error_response(&Status::timeout(elapsed.to_string())),
    }
}
