//! Connections to node agents. A master dials only the address that the Node object records, requires the certificate
//! of that node, and follows no redirect.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use base::within;
use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_TYPE, HOST, UPGRADE};
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Incoming};
use hyper_util::rt::TokioIo;
use identity::{handshake, names, node_labels};
use objects::{Key, Status};
use rustls::ClientConfig;
use serde_json::Value;
use state::State;
use tokio::net::TcpStream;

use super::stream::{Bytestream, exchange};
use crate::cluster::Cluster;
use crate::http::query;

/// How long connecting to an agent may take, handshake included.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
/// How long an agent may take to begin its response.
const HEAD_DEADLINE: Duration = Duration::from_secs(15);
/// Most bytes read of an answer in JSON.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;
/// Most bytes read of an error response.
const ERROR_BYTES_MAX: usize = 64 * 1024;

/// A node and the address of its agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentAddress {
    node: String,
    /// IP address and port.
    pub address: SocketAddr,
}

impl AgentAddress {
    /// The agent of a pod's node.
    ///
    /// # Errors
    /// 400 when the pod has no node; 404 and 500 when its node or the address of the agent is not known.
    pub fn of_pod(state: &State, pod: &Value) -> Result<Self, Status> {
        let node = pod["spec"]["nodeName"].as_str().unwrap_or("");
        if node.is_empty() {
            let name = pod["metadata"]["name"].as_str().unwrap_or("");
            return Err(Status::bad_request(format!("pod {name} does not have a host assigned")));
        }
        let stored = state.get(&Key::new("nodes", "", node)).ok_or_else(|| Status::not_found("", "nodes", node))?;
        Self::of_node(&stored.to_value().map_err(Status::internal)?)
    }

    /// The agent of a node.
    ///
    /// # Errors
    /// 400 for a hollow (simulated) node; 500 when the agent has not reported its address yet.
    pub fn of_node(node: &Value) -> Result<Self, Status> {
        let is_hollow = node["metadata"]["labels"][node_labels::HOLLOW].is_string();
        let status = &node["status"];
        let node = node["metadata"]["name"].as_str().unwrap_or("");
        let address = status["addresses"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|entry| {
                let address = entry["address"].as_str()?.parse::<IpAddr>().ok()?;
                (entry["type"] == "InternalIP" || address.is_loopback()).then_some(address)
            })
            // The agent of a local cluster listens on its loopback address, and only relays from the other one.
            .min_by_key(|address| !address.is_loopback());
        let port =
            status["daemonEndpoints"]["kubeletEndpoint"]["Port"].as_u64().and_then(|port| u16::try_from(port).ok());
        match (address, port) {
            (Some(address), Some(port)) if port > 0 => {
                Ok(Self { node: node.to_owned(), address: SocketAddr::new(address, port) })
            }
            _ if is_hollow => Err(Status::bad_request(format!(
                "node {node} is a hollow node: its pods are simulated, and have no logs, exec or ports"
            ))),
            _ => Err(Status::internal(format!("node {node} has not reported its agent's address yet"))),
        }
    }

    /// Connects, and checks that the certificate is that of this node.
    ///
    /// # Errors
    /// 500 when the agent cannot be reached, or another answers.
    pub async fn connect(&self, cluster: &dyn Cluster) -> Result<Bytestream, Status> {
        self.connect_as(cluster.agent_tls()).await
    }

    pub(super) async fn connect_as(&self, tls: Arc<ClientConfig>) -> Result<Bytestream, Status> {
        let address = self.address;
        let stream = within(CONNECT_DEADLINE, format!("connecting to {address}"), TcpStream::connect(address))
            .await
            .map_err(|error| self.unreachable(&error))?
            .map_err(|error| self.unreachable(&error))?;
        let name = names::agent_server_name(&self.node).map_err(|error| self.unreachable(&error))?;
        let stream = handshake::connect(tls, name, stream, CONNECT_DEADLINE).await;
        Ok(Box::pin(stream.map_err(|error| self.unreachable(&error))?))
    }

    /// Sends a request without a body, and waits for the head of the response.
    ///
    /// # Errors
    /// 500 when the agent cannot be reached, or does not answer in time.
    pub async fn request(
        &self,
        cluster: &dyn Cluster,
        method: Method,
        path: &str,
        headers: HeaderMap,
    ) -> Result<Response<Incoming>, Status> {
        let response =
            within(HEAD_DEADLINE, "the agent's response", self.send(cluster.agent_tls(), method, path, headers));
        response.await.map_err(Status::internal)?
    }

    pub(super) async fn send(
        &self,
        tls: Arc<ClientConfig>,
        method: Method,
        path: &str,
        headers: HeaderMap,
    ) -> Result<Response<Incoming>, Status> {
        self.send_body(tls, method, path, headers, Bytes::new()).await
    }

    async fn send_body(
        &self,
        tls: Arc<ClientConfig>,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Incoming>, Status> {
        let stream = self.connect_as(tls).await?;
        let request = Request::builder().method(method).uri(path).header(HOST, self.address.to_string());
        let mut request = request.body(Full::new(body)).map_err(|error| self.unreachable(&error))?;
        request.headers_mut().extend(headers);
        exchange(stream, request).await.map_err(|fault| self.unreachable(&fault))
    }

    pub(super) fn unreachable(&self, error: &dyn std::fmt::Display) -> Status {
        let Self { node, address } = self;
        Status::internal(format!("the agent of node {node} at {address} cannot be reached: {error}"))
    }
}

/// Gets the JSON at `path` from the agent of a node. `tls` is the configuration from [`Cluster::agent_tls`], so this
/// works without a running API server.
///
/// # Errors
/// 500 when the agent cannot be reached or does not answer in time, and the agent's own error.
pub async fn ask(node: &Value, tls: Arc<ClientConfig>, path: &str) -> Result<Value, Status> {
    let agent = AgentAddress::of_node(node)?;
    read_json(agent.send(tls, Method::GET, path, HeaderMap::new()), ANSWER_BYTES_MAX).await
}

/// As [`ask`], but posts `body` as JSON, and reads at most `answer_bytes_max` of the answer.
///
/// # Errors
/// As [`ask`]; an agent that does not know the path answers 404.
pub async fn post(
    node: &Value,
    tls: Arc<ClientConfig>,
    path: &str,
    body: &Value,
    answer_bytes_max: usize,
) -> Result<Value, Status> {
    let agent = AgentAddress::of_node(node)?;
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    read_json(agent.send_body(tls, Method::POST, path, headers, body.to_string().into()), answer_bytes_max).await
}

async fn read_json(
    sending: impl Future<Output = Result<Response<Incoming>, Status>>,
    bytes_max: usize,
) -> Result<Value, Status> {
    let response = within(HEAD_DEADLINE, "the agent's response", sending).await.map_err(Status::internal)??;
    if response.status() != http::StatusCode::OK {
        return Err(read_error(response).await);
    }
    parse_body(response.into_body(), bytes_max).await
}

/// Parses a body as JSON. A larger body than `bytes_max` is neither read to its end nor parsed.
async fn parse_body<B>(body: B, bytes_max: usize) -> Result<Value, Status>
where
    B: Body<Data = Bytes>,
    B::Error: std::error::Error + Send + Sync + 'static,
{
    let body = within(HEAD_DEADLINE, "the agent's response", Limited::new(body, bytes_max).collect());
    let bytes = body.await.map_err(Status::internal)?.map_err(Status::internal)?.to_bytes();
    serde_json::from_slice(&bytes).map_err(Status::internal)
}

/// Connects to a port of a pod through the agent of its node. The agent dials the address that the container engine
/// reports: no address from an object is dialed.
///
/// # Errors
/// 400 when the pod has no node; 404 and 500 when its node is not known or not reachable; the agent's error for a
/// closed port.
pub async fn dial(cluster: &dyn Cluster, state: &State, pod: &Value, port: u16) -> Result<Bytestream, Status> {
    let agent = AgentAddress::of_pod(state, pod)?;
    let text = |key: &str| query::encode(pod["metadata"][key].as_str().unwrap_or(""));
    let path = format!("/dial/{}/{}/{port}", text("namespace"), text("name"));
    let upgrade = [(CONNECTION, HeaderValue::from_static("Upgrade")), (UPGRADE, HeaderValue::from_static("tcp"))];
    let response = agent.request(cluster, Method::GET, &path, upgrade.into_iter().collect()).await?;
    if response.status() != 101 {
        return Err(read_error(response).await);
    }
    Ok(Box::pin(TokioIo::new(hyper::upgrade::on(response).await.map_err(Status::internal)?)))
}

/// The error in an agent's response: its own Status, or its text in one of ours.
pub async fn read_error(response: Response<Incoming>) -> Status {
    let code = response.status().as_u16();
    parse_error(code, &read_error_body(response).await)
}

/// The body of an agent's error response; empty if it cannot be read.
pub(super) async fn read_error_body(response: Response<Incoming>) -> Bytes {
    let read = within(
        HEAD_DEADLINE,
        "the agent's error response",
        Limited::new(response.into_body(), ERROR_BYTES_MAX).collect(),
    );
    match read.await {
        Ok(Ok(collected)) => collected.to_bytes(),
        _ => Bytes::new(),
    }
}

/// The Status for an agent's response with this code and body.
pub fn parse_error(code: u16, bytes: &[u8]) -> Status {
    let body: Value = serde_json::from_slice(bytes).unwrap_or_default();
    if body["kind"] == "Status" {
        let text = |key: &str| body[key].as_str().unwrap_or("").to_owned();
        return Status::new(if code < 400 { 500 } else { code }, &text("reason"), text("message"));
    }
    let text: String = String::from_utf8_lossy(bytes).trim().chars().take(1024).collect();
    match code {
        400 => Status::bad_request(text),
        404 => Status::new(404, "NotFound", text),
        429 | 503 => Status::unavailable(text),
        // Any other response, a redirect included, is an error of the agent.
        _ => Status::internal(format!("the agent returned {code}: {text}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn answer_beyond_its_limit_is_refused_before_it_is_parsed() {
        let body = |text: &'static str| Full::new(Bytes::from(text));
        assert_eq!(parse_body(body("[1]"), 3).await.unwrap(), serde_json::json!([1]));
        let error = parse_body(body("no JSON"), 3).await.unwrap_err();
        assert!(error.message.contains("length limit"), "{}", error.message);
    }
}
