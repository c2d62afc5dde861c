//! Callers without a client certificate, such as Prometheus and metrics-server. With a bearer token and the RBAC right
//! they may read metrics and statistics, as from a kubelet (`pkg/kubelet/server/auth.go`), and nothing else. Logs and
//! exec go through a master, which audits them.

mod reviews;
mod verdicts;

use super::state::error_response;
use crate::limits::{
    SCRAPER_CONNECTIONS_MAX, SCRAPER_HEAD_BYTES_MAX, SCRAPER_IDLE_MAX, SCRAPER_REQUEST_DEADLINE, SCRAPER_STREAMS_MAX,
};
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use base::LogLimit;
use client::Client;
use http::{HeaderMap, Method, header};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use objects::Status;
use reviews::Reviews;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;
use verdicts::Verdict;

/// The paths that a token can open, each with the subresource of `nodes` on which it needs the verb `get`.
const OPEN: [(&str, &str); 6] = [
    ("/metrics", "metrics"),
    ("/metrics/cadvisor", "metrics"),
    ("/metrics/probes", "metrics"),
    ("/metrics/resource", "metrics"),
    ("/metrics/slis", "metrics"),
    ("/stats/summary", "stats"),
];

/// What the connections of scrapers share.
pub(super) struct Scrapers {
    node: String,
    reviews: Reviews,
    connections: Semaphore,
    refused_connections: LogLimit,
    denied_requests: LogLimit,
}

/// The state of one connection.
#[derive(Clone)]
struct Connection {
    scrapers: Arc<Scrapers>,
    from: SocketAddr,
    /// Notified by each allowed request.
    allowed: Arc<Notify>,
}

impl Scrapers {
    /// For the node `node`, whose agent asks the masters through `client`.
    pub fn new(client: Arc<Client>, node: &str) -> Arc<Self> {
        Arc::new(Self {
            node: node.to_owned(),
            reviews: Reviews::new(client, node),
            connections: Semaphore::new(SCRAPER_CONNECTIONS_MAX),
            refused_connections: LogLimit::default(),
            denied_requests: LogLimit::default(),
        })
    }

    /// Serves the paths of `router` that are open to tokens on one connection, which cannot be upgraded. Anybody can
    /// connect, so only allowed requests keep it open.
    pub async fn serve<S>(self: Arc<Self>, stream: S, from: SocketAddr, router: Router)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Ok(_permit) = self.connections.try_acquire() else {
            self.refused_connections.line(|left_out| {
                let limit = SCRAPER_CONNECTIONS_MAX;
                tracing::warn!(%from, limit, left_out, "too many connections without a certificate, refusing connection");
            });
            return;
        };
        let allowed = Arc::new(Notify::new());
        let state = Connection { scrapers: self.clone(), from, allowed: allowed.clone() };
        let service = TowerToHyperService::new(router.layer(middleware::from_fn_with_state(state, guard)));
        let mut builder = auto::Builder::new(TokioExecutor::new());
        builder.http1().max_buf_size(usize::from(SCRAPER_HEAD_BYTES_MAX));
        builder.http2().max_concurrent_streams(SCRAPER_STREAMS_MAX).max_header_list_size(SCRAPER_HEAD_BYTES_MAX.into());
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        let mut idle_max = SCRAPER_REQUEST_DEADLINE;
        loop {
            tokio::select! {
                outcome = connection.as_mut() => {
                    if let Err(error) = outcome {
                        tracing::debug!(%from, %error, "connection failed");
                    }
                    return;
                }
                () = allowed.notified() => idle_max = SCRAPER_IDLE_MAX,
                () = tokio::time::sleep(idle_max) => break,
            }
        }
        // A request that has just arrived is still answered.
        connection.as_mut().graceful_shutdown();
        let _ = timeout(SCRAPER_REQUEST_DEADLINE, connection).await;
    }

    /// Refuses a request unless its token may read its path.
    async fn authorize(&self, wanted: Option<&'static str>, token: Option<&str>) -> Result<(), Status> {
        let token = token.ok_or_else(Status::unauthorized)?;
        let Some(subresource) = wanted else {
            let open = OPEN.map(|(path, _)| path).join(", ");
            let message = format!("a node's port allows tokens only to GET {open}; use the API server for the rest");
            return Err(Status::new(403, "Forbidden", message));
        };
        match self.reviews.verdict(token, subresource).await? {
            Verdict::Allowed => Ok(()),
            Verdict::InvalidToken => Err(Status::unauthorized()),
            Verdict::Denied { user } => {
                let why = format!(
                    "User {user:?} cannot get resource \"nodes/{subresource}\": bind it to a ClusterRole with that right"
                );
                Err(Status::forbidden("", "nodes", &self.node, why))
            }
        }
    }
}

async fn guard(State(connection): State<Connection>, request: Request, next: Next) -> Response {
    let Connection { scrapers, from, allowed } = &connection;
    let wanted = subresource(request.method(), request.uri().path());
    let token = bearer_token(request.headers());
    match scrapers.authorize(wanted, token).await {
        Ok(()) => {
            allowed.notify_one();
            next.run(request).await
        }
        Err(status) => {
            scrapers.denied_requests.line(|left_out| {
                tracing::warn!(%from, code = status.code, reason = %status.message, left_out, "request denied");
            });
            error_response(&status)
        }
    }
}

/// The subresource of `nodes` that a request reads; `None` if no token may make it.
fn subresource(method: &Method, path: &str) -> Option<&'static str> {
    OPEN.iter().find(|(open, _)| *open == path && method == Method::GET).map(|(_, subresource)| *subresource)
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    Some(token.trim()).filter(|token| scheme.eq_ignore_ascii_case("bearer") && !token.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::Endpoints;
    use futures::FutureExt;
    use tokio::io::duplex;

    #[test]
    fn token_access_is_limited_to_get_on_exact_metrics_and_stats_paths() {
        for (method, path, wanted) in [
            (Method::GET, "/metrics", Some("metrics")),
            (Method::GET, "/metrics/resource", Some("metrics")),
            (Method::GET, "/metrics/cadvisor", Some("metrics")),
            (Method::GET, "/stats/summary", Some("stats")),
            (Method::POST, "/metrics", None),
            (Method::GET, "/metrics/../pods", None),
            (Method::GET, "/metricsx", None),
            (Method::GET, "/containerLogs/ns/p/c", None),
        ] {
            assert_eq!(subresource(&method, path), wanted, "{method} {path}");
        }
    }

    #[test]
    fn authorization_header_yields_a_token_only_for_the_bearer_scheme() {
        for (value, token) in
            [("Bearer a.b", Some("a.b")), ("bearer  a", Some("a")), ("Bearer ", None), ("Basic a", None), ("a", None)]
        {
            let headers = HeaderMap::from_iter([(header::AUTHORIZATION, http::HeaderValue::from_static(value))]);
            assert_eq!(bearer_token(&headers), token, "{value}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn idle_scraper_connections_are_capped_and_time_out() {
        // No request arrives, so the client is never used.
        let client = Client::new(Endpoints::parse("127.0.0.1:1").unwrap(), identity::tls::insecure_client().unwrap());
        let scrapers = Scrapers::new(Arc::new(client), "n");
        let mut clients = Vec::new();
        let mut connect = || {
            let (client, server) = duplex(64);
            clients.push(client);
            Box::pin(scrapers.clone().serve(server, ([127, 0, 0, 1], 2).into(), Router::new()))
        };
        let mut open: Vec<_> = (0..SCRAPER_CONNECTIONS_MAX).map(|_| connect()).collect();
        assert!(open.iter_mut().all(|connection| connection.now_or_never().is_none()));
        assert!(connect().now_or_never().is_some(), "one more is refused");
        timeout(3 * SCRAPER_REQUEST_DEADLINE, futures::future::join_all(open)).await.unwrap();
        assert!(connect().now_or_never().is_none(), "there is capacity again");
    }
}
