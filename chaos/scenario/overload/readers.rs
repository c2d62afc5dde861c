//! A viewer's large lists and stalled watches, half over HTTP/1.1 and half over HTTP/2.
//!
//! These use hyper directly: Barque's own client would keep each list in memory, and always chooses HTTP/2.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use client::Kubeconfig;
use harness::Error;
use http::header::{ACCEPT_ENCODING, HOST};
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use identity::{ReloadableCert, ReloadableTrust};
use rustls::ClientConfig;
use testkit::PATIENCE;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const LISTS: u32 = 200;
const WATCHES: u32 = 1_000;

/// The pause after a refusal, as the server's `Retry-After` asks.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The time after which a stalled watch is replaced. A client that does not read cannot see that the master has ended it.
const STALL: Duration = Duration::from_secs(60);

/// The pause between the starts of two readers.
const RAMP: Duration = Duration::from_millis(5);

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// One user who reads too much from one master.
pub struct Viewer {
    address: String,
    http1: Arc<ClientConfig>,
    http2: Arc<ClientConfig>,
    /// Lists that were read to their end.
    pub lists: AtomicU64,
    /// Watches that the master has accepted.
    pub watches: AtomicU64,
    /// Requests that were answered with 429.
    pub refusals: AtomicU64,
}

impl Viewer {
    /// The user of a kubeconfig, who calls the master at `address`.
    pub fn new(kubeconfig: &Path, address: &str) -> Result<Arc<Self>, Error> {
        let file = Kubeconfig::load(kubeconfig)?;
        let certificate = file.credential.clone().map(ReloadableCert::new).transpose()?;
        let http2 = identity::tls::api_client(&ReloadableTrust::new(&file.trust)?, certificate)?;
        let mut http1 = ClientConfig::clone(&http2);
        http1.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(Self {
            address: address.to_owned(),
            http1: Arc::new(http1),
            http2,
            lists: AtomicU64::new(0),
            watches: AtomicU64::new(0),
            refusals: AtomicU64::new(0),
        }))
    }

    /// Keeps [`LISTS`] lists of a collection in flight until `end`.
    pub fn start_lists(self: &Arc<Self>, path: &'static str, end: Instant, tasks: &mut JoinSet<()>) {
        for reader in 0..LISTS {
            let viewer = Arc::clone(self);
            tasks.spawn(async move {
                tokio::time::sleep(RAMP * reader).await;
                while Instant::now() < end {
                    if viewer.list(reader, path).await.is_err() {
                        tokio::time::sleep(RETRY_AFTER).await;
                    }
                }
            });
        }
    }

    /// Keeps [`WATCHES`] watches open without reading them until `end`. Each fifth one watches all pods.
    pub fn start_watches(self: &Arc<Self>, path: &'static str, end: Instant, tasks: &mut JoinSet<()>) {
        for reader in 0..WATCHES {
            let viewer = Arc::clone(self);
            let collection = if reader.is_multiple_of(5) { "/api/v1/pods" } else { path };
            tasks.spawn(async move {
                tokio::time::sleep(RAMP * reader).await;
                while Instant::now() < end {
                    if viewer.stall(reader, collection).await.is_err() {
                        tokio::time::sleep(RETRY_AFTER).await;
                    }
                }
            });
        }
    }

    async fn list(&self, reader: u32, path: &str) -> Result<(), AnyError> {
        let mut body = self.get(reader, path).await?;
        while let Some(frame) = body.frame().await {
            frame?;
        }
        self.lists.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn stall(&self, reader: u32, path: &str) -> Result<(), AnyError> {
        let _unread = self.get(reader, &format!("{path}?watch=true")).await?;
        self.watches.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(STALL).await;
        Ok(())
    }

    /// Sends a request on a new connection. The reader's number chooses the protocol and the compression.
    async fn get(&self, reader: u32, path: &str) -> Result<Incoming, AnyError> {
        let uses_http2 = reader.is_multiple_of(2);
        let encoding = if reader % 4 < 2 { "gzip" } else { "identity" };
        let request = Request::builder().header(ACCEPT_ENCODING, encoding);

        let socket = TcpStream::connect(&self.address).await?;
        let server = socket.peer_addr()?.ip().into();
        let tls = Arc::clone(if uses_http2 { &self.http2 } else { &self.http1 });
        let stream = TokioIo::new(identity::handshake::connect(tls, server, socket, PATIENCE).await?);
        let response = if uses_http2 {
            let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
            tokio::spawn(connection);
            sender.send_request(request.uri(format!("https://{}{path}", self.address)).body(String::new())?).await?
        } else {
            let (mut sender, connection) = http1::handshake(stream).await?;
            tokio::spawn(connection);
            sender.send_request(request.uri(path).header(HOST, &self.address).body(String::new())?).await?
        };

        if response.status() == StatusCode::TOO_MANY_REQUESTS {
            self.refusals.fetch_add(1, Ordering::Relaxed);
        }
        if !response.status().is_success() {
            return Err(response.status().to_string().into());
        }
        Ok(response.into_body())
    }
}
