//! The server: accepts connections (TLS, HTTP/1.1, HTTP/2) within limits, and drains them at the end.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::Stopping;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::Request;
use http_body_util::BodyExt;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::GracefulShutdown;
use identity::Caller;
use identity::handshake::Accepted;
use identity::tls::ServerTls;
use objects::Status;
use registry::Registry;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tracing::{debug, error, info, warn};

use crate::access::limiter::{Limiter, Permit};
use crate::api::Api;
use crate::barque_api::access::web;
use crate::cluster::Cluster;
use crate::http::linger::Lingering;
use crate::http::socket::Socket;
use crate::http::unread_body::UnreadBody;
use crate::http::{body, metered, reply};
use crate::memory::{self, Connection};
use crate::options::{NODES_FACTOR, Options, RECEIVE_BUFFER_BYTES, SEND_BUFFER_BYTES};
use crate::router;

/// Most bytes of a request's headers.
const HEADER_BYTES_MAX: u32 = 64 * 1024;
/// Most streams of one HTTP/2 connection; upstream's default. A client-go process has all its watches in one
/// connection.
const STREAMS_MAX: u32 = 250;
/// The connection's window has room for the unread bodies of all streams, so that requests that wait for a permit cannot
/// block the bodies of admitted ones, or heartbeats.
const CONNECTION_WINDOW_BYTES: u32 = RECEIVE_BUFFER_BYTES * STREAMS_MAX;
/// How often an HTTP/2 peer gets a ping, and how long it may take to answer.
const PING_EVERY: Duration = Duration::from_secs(20);
const PING_DEADLINE: Duration = Duration::from_secs(15);
/// Pause after a failed accept, for which there are most likely no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// After this many failures in a row the listener is given up.
const ACCEPT_FAILURES_MAX: u32 = 1200;

/// The API server cannot continue. Not retryable within the process.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The listener does not accept connections any more.
    #[error("cannot accept connections on the API port: {0}; restart this master")]
    Accept(#[source] std::io::Error),
}

/// Serves the API on `listener` until `stopping`. Then closes watches, waits a while for open requests, and returns.
///
/// # Errors
/// [`Error::Accept`] when the listener fails for good.
pub fn serve(
    options: Options,
    listener: TcpListener,
    tls: Arc<ServerTls>,
    registry: Arc<Registry>,
    cluster: Arc<dyn Cluster>,
    stopping: Stopping,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let api = Api::new(options, registry, cluster, stopping.clone());
        let limits = Arc::new(ConnectionLimits::new(api.options.connections_max));
        let graceful = GracefulShutdown::new();
        let mut connections = JoinSet::new();
        let mut handshakes = Handshakes { most: api.options.connections_max, oldest_first: VecDeque::new() };
        let mut failures = 0;
        // Aborted when the server ends.
        let mut background = JoinSet::new();
        let following = Arc::clone(&api);
        background.spawn(async move {
            tokio::join!(
                following.revocations.run(),
                following.authenticator.id_tokens.fetcher.run(),
                memory::evict_stalled_clients(&following.memory, &following.metrics)
            )
        });
        while let Some(accepted) = stopping.unless(listener.accept()).await {
            while connections.try_join_next().is_some() {}
            match accepted {
                Ok((stream, from)) => {
                    failures = 0;
                    let displaced = handshakes.begin();
                    let (api, tls, watcher) = (Arc::clone(&api), Arc::clone(&tls), graceful.watcher());
                    let limits = Arc::clone(&limits);
                    connections.spawn(async move {
                        let usage = api.memory.connect();
                        let accepted = tokio::select! {
                            accepted = handshake(&api, tls, stream, from, Arc::clone(&usage)) => accepted,
                            _ = displaced => return too_many(&api, from),
                        };
                        let Some((stream, caller)) = accepted else { return };
                        match limits.try_acquire(&caller, from) {
                            Some(_permit) => connection(api, stream, (from, caller), usage, watcher).await,
                            None => too_many(&api, from),
                        }
                    });
                }
                Err(source) => {
                    failures += 1;
                    if failures > ACCEPT_FAILURES_MAX {
                        return Err(Error::Accept(source));
                    }
                    error!(error = %source, "failed to accept connection");
                    stopping.sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        drop(listener);
        info!(connections = connections.len(), "draining API connections");
        let drained = async {
            graceful.shutdown().await;
            while connections.join_next().await.is_some() {}
        };
        if tokio::time::timeout(api.options.drain, drained).await.is_err() {
            debug!("closing connections that did not finish in time");
        }
        Ok(())
    })
}

/// TLS handshakes under way. They take milliseconds. When there are too many, the oldest is dropped, so that
/// connections that never finish their handshake cannot keep others out.
struct Handshakes {
    most: usize,
    oldest_first: VecDeque<oneshot::Sender<!>>,
}

impl Handshakes {
    /// Adds a handshake. The receiver ends when the handshake has to be dropped; its own drop removes the handshake.
    fn begin(&mut self) -> oneshot::Receiver<!> {
        if self.oldest_first.len() >= self.most {
            self.oldest_first.retain(|one| !one.is_closed());
            if self.oldest_first.len() >= self.most {
                self.oldest_first.pop_front();
            }
        }
        let (held, displaced) = oneshot::channel();
        self.oldest_first.push_back(held);
        displaced
    }
}

/// Limits on connections. Pods connect from the address of their node. Agents and users with certificates have limits
/// of their own, so that pods cannot keep them out.
struct ConnectionLimits {
    /// By node.
    agents: Limiter,
    /// By user and address: the same certificate may be in use elsewhere.
    certified: Limiter,
    /// By address.
    others: Limiter,
}

impl ConnectionLimits {
    /// With `most` connections in each group, and more for agents.
    fn new(most: usize) -> Self {
        let agents = Limiter::new(most * NODES_FACTOR).for_many_holders(most.div_ceil(2));
        Self { agents, certified: Limiter::new(most), others: Limiter::new(most) }
    }

    /// A permit for a connection of `caller`; `None` when there are too many.
    fn try_acquire(&self, caller: &Caller, from: SocketAddr) -> Option<Permit> {
        let address = from.ip().to_canonical();
        match caller.node() {
            Some(node) => self.agents.try_acquire(node),
            None if caller.is_anonymous() => self.others.try_acquire(&address.to_string()),
            None => self.certified.try_acquire(&format!("{address} {}", caller.user)),
        }
    }
}

fn too_many(api: &Api, from: SocketAddr) {
    api.failed_handshakes.line(|left_out| warn!(%from, left_out, "too many connections, closing one"));
}

/// Does the TLS handshake, which authenticates the caller; `None` when it fails.
async fn handshake(
    api: &Api,
    tls: Arc<ServerTls>,
    stream: TcpStream,
    from: SocketAddr,
    usage: Arc<Connection>,
) -> Option<(Accepted<Socket>, Caller)> {
    let stream = Socket::new(stream, Arc::clone(&api.memory), usage).ok()?;
    match identity::handshake::accept(tls, stream).await {
        Ok(accepted) => return Some(accepted),
        Err(error) if error.is_hangup() => debug!(%from, %error, "connection closed during the TLS handshake"),
        Err(error) => api.failed_handshakes.line(|left_out| warn!(%from, %error, left_out, "rejected API connection")),
    }
    None
}

async fn connection(
    api: Arc<Api>,
    stream: Accepted<Socket>,
    (from, caller): (SocketAddr, Caller),
    usage: Arc<Connection>,
    watcher: hyper_util::server::graceful::Watcher,
) {
    let certificate = match stream.client_certificate() {
        Ok(certificate) => certificate.map(Arc::new),
        Err(error) => return debug!(%from, %error, "closing a connection with an unreadable certificate"),
    };
    let is_dashboard = stream.server_name() == Some(access_model::dashboard::SERVER_NAME);
    let _counted = api.metrics.connection();
    let head_deadline = api.options.head_deadline;
    let requested = Arc::new(AtomicBool::new(false));
    let idle = idle(Arc::clone(&requested), head_deadline);
    let has_unread_input = Arc::new(AtomicBool::new(false));
    let stream = Lingering::new(stream, Arc::clone(&has_unread_input));
    let service = service_fn(move |request: Request<hyper::body::Incoming>| {
        requested.store(true, Ordering::Relaxed);
        let mut request = request.map(|body| body.map_err(std::io::Error::other).boxed_unsync());
        if let Some(certificate) = &certificate {
            request.extensions_mut().insert(Arc::clone(certificate));
        }
        request.extensions_mut().insert(Arc::clone(&usage));
        let dashboard_memory = is_dashboard.then(|| api.memory.connection_account(Arc::clone(&usage)));
        let unread = UnreadBody::track(&mut request).map(|unread| (unread, Arc::clone(&has_unread_input)));
        let (api, caller) = (Arc::clone(&api), caller.clone());
        // In a box: HTTP/2 keeps the memory of this future until the response's body ends, for a watch its whole life.
        Box::pin(async move {
            let mut response = match dashboard_memory {
                Some(memory) => metered::charge(&memory, Box::pin(web::answer(api, from, request)).await),
                None => answer(api, from, caller, request).await,
            };
            if let Some((unread, has_unread_input)) = unread {
                let is_closing = unread.finish(&mut response).await;
                has_unread_input.store(is_closing, Ordering::Relaxed);
            }
            Ok::<_, !>(response)
        })
    });
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(head_deadline).max_buf_size(HEADER_BYTES_MAX as usize);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_DEADLINE)
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(RECEIVE_BUFFER_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .max_header_list_size(HEADER_BYTES_MAX);
    let serving = watcher.watch(builder.serve_connection_with_upgrades(TokioIo::new(stream), service).into_owned());
    tokio::select! {
        ended = serving => if let Err(error) = ended {
            debug!(%error, "connection ended early");
        },
        () = idle => debug!(%from, "closing a connection without a request"),
    }
}

/// Ends when there was no request within the deadline. hyper has no timeout before it knows the version of HTTP, and
/// none for HTTP/2 before the first request.
async fn idle(requested: Arc<AtomicBool>, deadline: Duration) {
    tokio::time::sleep(deadline).await;
    if requested.load(Ordering::Relaxed) {
        std::future::pending::<()>().await;
    }
}

/// Answers a request. A panic of its handler is a 500, and does not close the connection with all its watches.
async fn answer(api: Arc<Api>, from: SocketAddr, caller: Caller, request: Request<body::Incoming>) -> reply::Response {
    match AssertUnwindSafe(router::answer(api, from, caller, request)).catch_unwind().await {
        Ok(response) => response,
        Err(_) => {
            error!("a request handler panicked");
            reply::status(&Status::internal("the request handler failed"))
        }
    }
}
