//! JSON over HTTP/1.1 without TLS, for Nomad and for etcd's gateway.

use std::time::Duration;

use bytes::Bytes;
use harness::Error;
use http::header::{CONTENT_TYPE, HOST};
use http::{Method, Request};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::api::{JSON, failed, refused};

/// Deadline of one request. Nomad holds a request for up to 5 s while it has no leader.
const DEADLINE: Duration = Duration::from_secs(10);

/// A server on loopback. Each request is sent once, on its own connection, so that requests can overlap.
#[derive(Debug, Clone, Copy)]
pub struct Endpoint {
    /// Its HTTP port.
    pub port: u16,
}

impl Endpoint {
    /// Returns the body of a successful GET.
    pub async fn get(self, path: &str) -> Result<Value, Error> {
        timeout(DEADLINE, self.exchange(Method::GET, path, Bytes::new())).await.map_err(failed("get a response"))?
    }

    /// Returns the body of a successful request that carries `body`.
    pub async fn send(self, method: Method, path: &str, body: &Value) -> Result<Value, Error> {
        let body = Bytes::from(body.to_string());
        timeout(DEADLINE, self.exchange(method, path, body)).await.map_err(failed("get a response"))?
    }

    async fn exchange(self, method: Method, path: &str, body: Bytes) -> Result<Value, Error> {
        let address = format!("127.0.0.1:{}", self.port);
        let stream = TcpStream::connect(address.as_str()).await;
        let stream = stream.map_err(Error::system(format!("connect to {address}")))?;
        stream.set_nodelay(true).map_err(Error::system("set up a connection"))?;
        let opened = http1::handshake::<_, Full<Bytes>>(TokioIo::new(stream)).await;
        let (mut sender, connection) = opened.map_err(failed("start HTTP/1.1"))?;
        // Its errors show as a failed request, and it closes when the request is dropped.
        tokio::spawn(connection);
        let request = Request::builder().method(&method).uri(path).header(HOST, address).header(CONTENT_TYPE, JSON);
        let request = request.body(Full::new(body)).map_err(failed("build a request"))?;
        let (head, body) = sender.send_request(request).await.map_err(failed("send a request"))?.into_parts();
        let body = body.collect().await.map_err(failed("read a response"))?.to_bytes();
        if !head.status.is_success() {
            return Err(refused(&method, path, head.status, &body));
        }
        serde_json::from_slice(&body).map_err(failed("parse a response"))
    }
}

/// The elements of a JSON array; none for any other value.
pub fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
