//! A minimal HTTP/2 client for the Kubernetes API. It parses nothing that its caller does not ask for, because it
//! shares the cores with the servers, and it does not fail over, so that both systems are driven alike.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use harness::Error;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::uri::Authority;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ClientConfig;
use serde_json::Value;
use testkit::Wait;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::timeout;

/// The media type of objects.
pub const JSON: &str = "application/json";
/// Deadline of one request, and of opening a watch.
const DEADLINE: Duration = Duration::from_secs(30);
/// How long [`Api::call`] retries.
const RETRY_FOR: Duration = Duration::from_secs(60);
/// Longest pause between its attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A client of one API server on loopback. Clones share one connection, which is opened on demand.
#[derive(Clone)]
pub struct Api {
    authority: Authority,
    tls: Arc<ClientConfig>,
    authorization: Option<HeaderValue>,
    connection: Arc<Mutex<Option<SendRequest<Full<Bytes>>>>>,
}

impl Api {
    /// A client that authenticates with the certificate in `tls` or with a bearer token.
    pub fn new(port: u16, tls: &ClientConfig, token: Option<&str>) -> Result<Self, Error> {
        let mut tls = tls.clone();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let authorization = token.map(|token| HeaderValue::try_from(format!("Bearer {token}"))).transpose();
        Ok(Self {
            authority: format!("127.0.0.1:{port}").parse().map_err(failed("parse the server's address"))?,
            tls: Arc::new(tls),
            authorization: authorization.map_err(failed("use the token"))?,
            connection: Arc::default(),
        })
    }

    /// A client of the same server with an open connection of its own.
    pub async fn connect(&self) -> Result<Self, Error> {
        let api = Self { connection: Arc::default(), ..self.clone() };
        api.get("/version").await?;
        Ok(api)
    }

    /// Sends a request once and returns the body of a successful response.
    pub async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes, Error> {
        let (status, answer) = self.exchange(&method, path, JSON, body).await?;
        if status.is_success() { Ok(answer) } else { Err(refused(&method, path, status, &answer)) }
    }

    /// Sends a request until it succeeds or fails permanently. A create counts as successful if the object exists,
    /// because an earlier attempt may have taken effect.
    pub async fn call(&self, method: Method, path: &str, accept: &'static str, body: Bytes) -> Result<Bytes, Error> {
        let attempt = || self.attempt(&method, path, accept, body.clone());
        Wait::new(path).within(RETRY_FOR).every(RETRY_PAUSE).poll_async(attempt).await?
    }

    /// One attempt of [`Api::call`]. The outer error is worth another attempt.
    pub async fn attempt(
        &self,
        method: &Method,
        path: &str,
        accept: &'static str,
        body: Bytes,
    ) -> Result<Result<Bytes, Error>, Error> {
        let (status, answer) = self.exchange(method, path, accept, body).await?;
        if status.is_success() || (status == StatusCode::CONFLICT && method == Method::POST) {
            return Ok(Ok(answer));
        }
        let error = refused(method, path, status, &answer);
        if status.is_server_error() || matches!(status.as_u16(), 409 | 429) { Err(error) } else { Ok(Err(error)) }
    }

    /// Reads an object, with retries.
    pub async fn get(&self, path: &str) -> Result<Value, Error> {
        let answer = self.call(Method::GET, path, JSON, Bytes::new()).await?;
        serde_json::from_slice(&answer).map_err(failed("parse a response"))
    }

    /// Creates an object, with retries.
    pub async fn create(&self, path: &str, object: &Value) -> Result<(), Error> {
        self.call(Method::POST, path, JSON, object.to_string().into()).await.map(drop)
    }

    /// Applies a merge patch, with retries.
    pub async fn patch(&self, path: &str, patch: &Value) -> Result<(), Error> {
        self.call(Method::PATCH, path, JSON, patch.to_string().into()).await.map(drop)
    }

    /// Opens a watch; `path` includes the query.
    pub async fn watch(&self, path: &str, accept: &'static str) -> Result<Lines, Error> {
        let opening = timeout(DEADLINE, self.open(&Method::GET, path, accept, Bytes::new()));
        let response = opening.await.map_err(failed("open a watch"))??;
        if !response.status().is_success() {
            return Err(refused(&Method::GET, path, response.status(), &[]));
        }
        Ok(Lines { body: response.into_body(), buffer: LineBuffer::default() })
    }

    async fn exchange(
        &self,
        method: &Method,
        path: &str,
        accept: &'static str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), Error> {
        let exchange = async {
            let (head, body) = self.open(method, path, accept, body).await?.into_parts();
            Ok((head.status, body.collect().await.map_err(failed("read a response"))?.to_bytes()))
        };
        let late = |_| Error::Aborted(format!("{method} {path} got no response within {DEADLINE:?}"));
        timeout(DEADLINE, exchange).await.map_err(late)?
    }

    async fn open(
        &self,
        method: &Method,
        path: &str,
        accept: &'static str,
        body: Bytes,
    ) -> Result<Response<Incoming>, Error> {
        let uri = Uri::builder().scheme("https").authority(self.authority.clone()).path_and_query(path).build();
        let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { JSON };
        let mut request = Request::builder()
            .method(method)
            .uri(uri.map_err(failed("build a request"))?)
            .header(USER_AGENT, HeaderValue::from_static("bench"))
            .header(ACCEPT, HeaderValue::from_static(accept))
            .header(CONTENT_TYPE, HeaderValue::from_static(content_type));
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(Full::new(body)).map_err(failed("build a request"))?;
        let mut sender = self.sender().await?;
        sender.send_request(request).await.map_err(failed("send a request"))
    }

    async fn sender(&self) -> Result<SendRequest<Full<Bytes>>, Error> {
        let mut connection = self.connection.lock().await;
        if let Some(sender) = connection.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(sender.clone());
        }
        Ok(connection.insert(Box::pin(self.handshake()).await?).clone())
    }

    async fn handshake(&self) -> Result<SendRequest<Full<Bytes>>, Error> {
        let stream = TcpStream::connect(self.authority.as_str()).await;
        let stream = stream.map_err(Error::system(format!("connect to {}", self.authority)))?;
        stream.set_nodelay(true).map_err(Error::system("set up a connection"))?;
        let name = identity::names::host_server_name(self.authority.host())?;
        let stream = identity::handshake::connect(Arc::clone(&self.tls), name, stream, DEADLINE).await?;
        let opened = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
        let (sender, connection) = opened.map_err(failed("start HTTP/2"))?;
        // Its errors show as failed requests.
        tokio::spawn(connection);
        Ok(sender)
    }
}

/// The events of a watch, one per line.
pub struct Lines {
    body: Incoming,
    buffer: LineBuffer,
}

impl Lines {
    /// Waits for more data and returns its complete lines, which may be none. `None` when the watch has ended.
    pub async fn next(&mut self) -> Option<impl Iterator<Item = &[u8]>> {
        let frame = self.body.frame().await?.ok()?;
        Some(self.buffer.push(&frame.into_data().unwrap_or_default()))
    }
}

/// Splits chunks into lines.
#[derive(Default)]
struct LineBuffer {
    bytes: Vec<u8>,
    returned: usize,
}

impl LineBuffer {
    fn push<'a>(&'a mut self, chunk: &[u8]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.bytes.drain(..self.returned);
        self.bytes.extend_from_slice(chunk);
        self.returned = self.bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        self.bytes[..self.returned].split(|byte| *byte == b'\n').filter(|line| !line.is_empty())
    }
}

/// For `map_err` on errors of libraries.
pub fn failed<E: std::fmt::Display>(action: &'static str) -> impl FnOnce(E) -> Error {
    move |error| Error::Aborted(format!("failed to {action}: {error}"))
}

/// The error for a response with an unsuccessful status.
pub fn refused(method: &Method, path: &str, status: StatusCode, body: &[u8]) -> Error {
    let body = String::from_utf8_lossy(&body[..body.len().min(500)]);
    Error::Client(client::Error::Api {
        code: status.as_u16(),
        reason: status.canonical_reason().unwrap_or_default().to_owned(),
        message: format!("{method} {path} failed: {body}"),
        retry_after: None,
    })
}

/// Whether a request failed with this status.
pub fn has_status(error: &Error, status: StatusCode) -> bool {
    matches!(error, Error::Client(error) if error.code() == Some(status.as_u16()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_reassembled_across_chunks() {
        let mut buffer = LineBuffer::default();
        let mut push =
            |chunk: &str| buffer.push(chunk.as_bytes()).map(String::from_utf8_lossy).collect::<Vec<_>>().join("|");
        assert_eq!([push("a"), push("b\nc\nd"), push(""), push("\n")], ["", "ab|c", "", "d"]);
    }
}
