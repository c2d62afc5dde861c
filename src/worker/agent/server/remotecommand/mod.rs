//! Exec and attach: sessions with the programs of a container, over WebSocket or SPDY.

mod channels;
mod session;
mod spdy_streams;
mod websocket;

use super::query::{Query, is_set};
use super::state::{ContainerPath, ServerState, error_response, find_container, runtime_status};
use super::upgrade::{Protocols, Upgrade, upgrade_to_spdy};
use crate::context::Context;
use axum::extract::{Path, RawQuery, Request, State};
use axum::response::Response;
use objects::Status;
use pods::view;
use runtime::{AttachSpec, ExecSpec, Session};
use session::SessionOptions;
use spdy::remotecommand::{self, StreamOptions, Version};

const PROTOCOLS: Protocols = Protocols { websocket: &channels::PROTOCOLS, spdy: &remotecommand::PROTOCOLS };

/// The streams that a query asks for, in the parameters of the API or in those of upstream's kubelet.
fn requested_streams(query: &Query) -> StreamOptions {
    let tty = is_set(query, &["tty"]);
    StreamOptions {
        stdin: is_set(query, &["stdin", "input"]),
        stdout: is_set(query, &["stdout", "output"]),
        // A terminal has one output.
        stderr: is_set(query, &["stderr", "error"]) && !tty,
        tty,
    }
}

pub(super) async fn exec(
    State(server): State<ServerState>,
    path: ContainerPath,
    RawQuery(query): RawQuery,
    request: Request,
) -> Response {
    let query = Query::parse(&query.unwrap_or_default());
    let streams = requested_streams(&query);
    let command: Vec<String> = query.all("command").map(str::to_owned).collect();
    if command.iter().all(String::is_empty) {
        return error_response(&Status::bad_request("you must specify at least one command for the container"));
    }
    let open = |server: ServerState, id: String| async move {
        let spec = ExecSpec { command, tty: streams.tty, stdin: streams.stdin };
        server.context.runtime.exec(&id, spec).await
    };
    let options = SessionOptions { streams, reports_exit_code: true };
    start_session(server, path, request, options, open).await.unwrap_or_else(|status| error_response(&status))
}

pub(super) async fn attach(
    State(server): State<ServerState>,
    path: ContainerPath,
    RawQuery(query): RawQuery,
    request: Request,
) -> Response {
    let streams = requested_streams(&Query::parse(&query.unwrap_or_default()));
    // Only a container with `stdin: true` reads input.
    let Path((namespace, name, container)) = &path;
    let pod = server.context.pod_by_name(namespace, name);
    let own = pod.as_ref().and_then(|pod| view::container(pod, container));
    let reads = own.as_ref().is_some_and(|it| it.stdin == Some(true));
    let open = |server: ServerState, id: String| async move {
        server.context.runtime.attach(&id, AttachSpec { stdin: streams.stdin && reads }).await
    };
    let options = SessionOptions { streams, reports_exit_code: false };
    start_session(server, path, request, options, open).await.unwrap_or_else(|status| error_response(&status))
}

/// Upgrades the connection and starts the session. All errors are returned before the upgrade, and are the same for
/// WebSocket and SPDY.
async fn start_session<F>(
    server: ServerState,
    path: ContainerPath,
    request: Request,
    options: SessionOptions,
    open: impl FnOnce(ServerState, String) -> F,
) -> Result<Response, Status>
where
    F: Future<Output = runtime::Result<Session>>,
{
    let streams = options.streams;
    if !(streams.stdin || streams.stdout || streams.stderr) {
        return Err(Status::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
    }
    let id = running_container(&server.context, &path)?;
    let upgrade = Upgrade::negotiate(request, &PROTOCOLS).await?;
    let permit = server.session_permit()?;
    let stopping = server.stopping.clone();
    let session = open(server, id).await.map_err(|error| runtime_status(&error))?;
    Ok(match upgrade {
        Upgrade::WebSocket(upgrade, protocol) => upgrade.on_upgrade(move |socket| async move {
            let _permit = permit;
            let protocol = channels::Subprotocol::of(protocol);
            stopping.unless(websocket::serve(socket, session, options, protocol)).await;
        }),
        Upgrade::Spdy(upgrading, protocol) => upgrade_to_spdy(upgrading, protocol, move |io| async move {
            let _permit = permit;
            let version = Version::of(protocol).unwrap_or(Version::V1);
            stopping.unless(spdy_streams::serve(io, session, options, version)).await;
        }),
    })
}

/// The id of the container's running instance.
fn running_container(context: &Context, path: &ContainerPath) -> Result<String, Status> {
    let (_, instances) = find_container(context, path)?;
    let running = instances.into_iter().find(|it| it.state.is_running());
    running.map(|instance| instance.id).ok_or_else(|| {
        let Path((_, _, container)) = path;
        let message = format!("unable to upgrade connection: container not found ({container:?}): it is not running");
        Status::new(500, "InternalError", message)
    })
}
