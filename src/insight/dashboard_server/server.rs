//! The HTTP server on loopback.

use std::sync::Arc;
use std::time::{Duration, Instant};

use access_model::dashboard::{EDITOR, EDITOR_BODY_BYTES_MAX};
use client::Client;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::Commands;
use crate::gate::{Gate, is_local};
use crate::logs::DOWNLOAD_PATH;
use crate::response::{Response, respond, text};
use crate::routes::Routes;
use crate::user::User;

const CONNECTIONS_MAX: usize = 128;
const BODY_BYTES_MAX: usize = 16 * 1024;
/// How long a client may take to send a request, or stay idle.
const READ_DEADLINE: Duration = Duration::from_secs(30);
/// The pause after a connection could not be accepted, as when no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub struct Server {
    pub gate: Gate,
    routes: Routes,
}

/// `None` if the body is too large or too slow.
async fn read(body: Incoming, bytes_max: usize) -> Option<Bytes> {
    let collected = tokio::time::timeout(READ_DEADLINE, Limited::new(body, bytes_max).collect()).await;
    collected.ok().and_then(Result::ok).map(http_body_util::Collected::to_bytes)
}

impl Server {
    pub fn new(client: Client, commands: &'static dyn Commands, gate: Gate) -> Self {
        Self { gate, routes: Routes::new(User { client, commands }) }
    }

    /// Never returns.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(permit) = Arc::clone(&connections).acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let server = Arc::clone(&self);
            tokio::spawn(async move {
                let service = service_fn(|request| async { Ok::<_, !>(Box::pin(server.answer(request)).await) });
                let mut builder = http1::Builder::new();
                builder.timer(TokioTimer::new()).header_read_timeout(READ_DEADLINE);
                // Browsers drop connections at any time.
                let _ = builder.serve_connection(TokioIo::new(stream), service).await;
                drop(permit);
            });
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Response {
        let (request, body) = request.into_parts();
        if !is_local(&request.headers) {
            return text(StatusCode::FORBIDDEN, "the dashboard serves only its own pages, at 127.0.0.1 or localhost");
        }
        if request.method == Method::GET
            && let Some((media_type, content)) = dashboard::asset(request.uri.path())
        {
            return respond(StatusCode::OK, media_type, content);
        }
        match (&request.method, request.uri.path()) {
            (&Method::POST, "/login") => {
                match self.gate.log_in(&read(body, BODY_BYTES_MAX).await.unwrap_or_default(), Instant::now()) {
                    Some(token) => text(StatusCode::OK, token),
                    None => text(StatusCode::UNAUTHORIZED, "this link has expired or was used"),
                }
            }
            (&Method::GET, DOWNLOAD_PATH) if self.gate.redeem_ticket(&request.uri, Instant::now()) => {
                self.routes.answer(&request.method, &request.uri, &[], Box::new(())).await
            }
            _ if !self.gate.admits(&request.headers) => {
                text(StatusCode::UNAUTHORIZED, "open a link of `barque dashboard`")
            }
            (&Method::POST, "/ticket") => text(StatusCode::OK, self.gate.new_ticket(Instant::now())),
            (_, path) => {
                let bytes_max = if path.starts_with(EDITOR) { EDITOR_BODY_BYTES_MAX } else { BODY_BYTES_MAX };
                let Some(body) = read(body, bytes_max).await else {
                    let reason =
                        format!("the request has more than {} KiB, or did not arrive in time", bytes_max >> 10);
                    return text(StatusCode::PAYLOAD_TOO_LARGE, reason);
                };
                self.routes.answer(&request.method, &request.uri, &body, Box::new(())).await
            }
        }
    }
}
