//! `/proxy` of pods, services and nodes: forwards HTTP requests of any method and path.
//!
//! Upstream: `ResourceLocation` in pkg/registry/core/{pod/strategy,service/storage/storage,node/strategy}.go, and
//! apimachinery's pkg/util/proxy. Links in pages and redirects are rewritten to lead through the proxy.

use std::net::SocketAddr;
use std::time::Duration;

use http::header::{HOST, LOCATION};
use http::uri::Authority;
use http::{HeaderValue, Method};
use identity::tls;
use objects::Status;
use serde_json::Value;
use spdy::upgrade::{RequestedUpgrade, requested_upgrade};
use tokio::time::Instant;

use super::connect;
use crate::context::RequestContext;
use crate::errors;
use crate::http::query;
use crate::http::reply::{self, Response};
use crate::outbound::agent::AgentAddress;
use crate::outbound::stream::Bytestream;
use crate::outbound::{Endpoint, Fault, IfUnresolved, Port, endpoints_of, service_host};
use crate::proxy::forward::{ClientStream, forward, forwarded_headers};
use crate::proxy::links::Links;
use crate::proxy::pages;
use crate::route::split_proxied;
use registry::Target;

/// The port of a pod that declares none: that of HTTP.
const PORT: u16 = 80;
/// How long connecting may take, however many endpoints are tried.
const CONNECT_DEADLINE: Duration = Duration::from_secs(15);
/// The paths of an agent that clients may read. The others are for masters, which authorize the request first.
const AGENT_PATHS: [&str; 6] = ["healthz", "metrics", "stats", "pods", "containerLogs", "network"];

/// Forwards a request and streams the response. Redirects are returned to the client.
///
/// # Errors
/// 400 for an invalid name, port or path, 404 when there is no such object, 503 when it cannot be reached.
pub async fn proxy(context: &RequestContext, target: &Target, stream: ClientStream) -> Result<Response, Status> {
    let (prefix, path) = split_proxied(context.uri.path());
    let uri = forwarded_uri(path, context.uri.query())?;
    connect::admit(context, target).await?;
    let wanted = ProxyName::read(&target.kind.singular, target.name.as_deref().unwrap_or(""))?;
    if path.is_empty()
        && matches!(context.method, Method::GET | Method::HEAD)
        && requested_upgrade(&context.headers) == RequestedUpgrade::Nothing
    {
        return redirect_to_folder(prefix, context.uri.query());
    }
    let target = Target { name: Some(wanted.name.to_owned()), ..target.clone() };
    let (_, object) = registry::read(context, &target).await?;
    let (host, endpoints, connection) = match &*target.kind.plural {
        "services" => wanted.service(context, &target).await?,
        plural => {
            let (host, connection) = match plural {
                "pods" => wanted.pod(context, &target, &object).await?,
                _ => wanted.node(context, &object, path).await?,
            };
            (host, Vec::new(), connection)
        }
    };
    let mut headers = forwarded_headers(&context.headers);
    headers.insert("x-forwarded-uri", HeaderValue::from_str(context.uri.path()).map_err(Status::internal)?);
    let response = forward(context, connection, &host, &uri, headers, stream).await?;
    if !pages::has_links(&response) {
        return Ok(response);
    }
    pages::rewrite(&context.memory, response, links(context, prefix, host, &endpoints)).await
}

/// Where the links of a response have to lead. The server knows itself as `host`, or by the address of its pod.
fn links(context: &RequestContext, prefix: &str, host: String, endpoints: &[Endpoint]) -> Links {
    let state = context.api.store.current();
    let pods = endpoints.iter().filter_map(|endpoint| match endpoint {
        Endpoint::Pod { key, port } => Some(authority(state.get(key)?.meta().field("status.podIP"), *port)),
        _ => None,
    });
    // HTTP/2 has the host in the URI.
    let header = context.headers.get(HOST).and_then(|host| host.to_str().ok());
    let requested_host = header.or_else(|| context.uri.authority().map(Authority::as_str)).map(str::to_owned);
    Links { prefix: prefix.to_owned(), servers: pods.chain([host]).collect(), requested_host }
}

/// The name in the path: `[SCHEME:]NAME[:PORT]`, as upstream's `SplitSchemeNamePort`.
#[derive(Debug, PartialEq, Eq)]
struct ProxyName<'a> {
    secure: bool,
    name: &'a str,
    port: &'a str,
}

impl<'a> ProxyName<'a> {
    fn read(kind: &str, text: &'a str) -> Result<Self, Status> {
        let (scheme, name, port) = match text.split(':').collect::<Vec<_>>().as_slice() {
            [name] => ("", *name, ""),
            [name, port] => ("", *name, *port),
            [scheme, name, port] => (*scheme, *name, *port),
            _ => ("", "", ""),
        };
        if name.is_empty() || !matches!(scheme, "" | "http" | "https") {
            return Err(Status::bad_request(format!("invalid {kind} request {text:?}")));
        }
        Ok(Self { secure: scheme == "https", name, port })
    }

    /// The port as a number; `None` where none is named.
    fn number(&self, kind: &str) -> Result<Option<u16>, Status> {
        let invalid = || Status::bad_request(format!("invalid {kind} request: invalid port {:?}", self.port));
        let number =
            (!self.port.is_empty()).then(|| self.port.parse().ok().filter(|port| *port > 0).ok_or_else(invalid));
        number.transpose()
    }

    async fn pod(
        &self,
        context: &RequestContext,
        target: &Target,
        pod: &Value,
    ) -> Result<(String, Bytestream), Status> {
        let port = self.number("pod")?.or_else(|| first_port(pod)).unwrap_or(PORT);
        let host = pod["status"]["podIP"].as_str().unwrap_or(self.name);
        let endpoint = Endpoint::Pod { key: target.key(), port };
        Ok((authority(host, port), self.connect(context, &[endpoint], host).await?))
    }

    /// Only endpoints that are pods are used: a user who may write EndpointSlices must not reach other addresses
    /// through a master.
    async fn service(
        &self,
        context: &RequestContext,
        target: &Target,
    ) -> Result<(String, Vec<Endpoint>, Bytestream), Status> {
        let port = self.port.parse().map_or_else(|_| Port::Name(self.port.to_owned()), Port::Number);
        let unavailable = |why: String| Status::new(503, "ServiceUnavailable", why);
        let mut endpoints = endpoints_of(&context.api.store.current(), &target.namespace, self.name, &port)
            .map_err(|fault| unavailable(fault.to_string()))?;
        endpoints.retain(|endpoint| matches!(endpoint, Endpoint::Pod { .. }));
        if endpoints.is_empty() {
            return Err(unavailable(format!("no endpoints available for service {:?}", self.name)));
        }
        let host = service_host(&target.namespace, self.name);
        let stream = self.connect(context, &endpoints, &host).await?;
        Ok((host, endpoints, stream))
    }

    /// The agent of the node, or another port of the node.
    async fn node(&self, context: &RequestContext, node: &Value, path: &str) -> Result<(String, Bytestream), Status> {
        let agent = AgentAddress::of_node(node)?;
        match self.number("node")?.filter(|port| *port != agent.address.port()) {
            Some(port) => {
                let address = SocketAddr::new(agent.address.ip(), port);
                let stream = self.connect(context, &[Endpoint::Address(address)], &address.ip().to_string()).await?;
                Ok((address.to_string(), stream))
            }
            None => {
                let first = path.trim_start_matches('/').split('/').next().unwrap_or("");
                if !AGENT_PATHS.contains(&first) {
                    return Err(Status::no_such_path());
                }
                if !matches!(context.method, Method::GET | Method::HEAD)
                    || requested_upgrade(&context.headers) != RequestedUpgrade::Nothing
                {
                    return Err(errors::method_not_allowed());
                }
                let stream = agent.connect(&*context.api.cluster).await.map_err(|why| Fault::new(why).into_status())?;
                Ok((agent.address.to_string(), stream))
            }
        }
    }

    /// As in upstream, the certificate of the server is not verified.
    async fn connect(
        &self,
        context: &RequestContext,
        endpoints: &[Endpoint],
        host: &str,
    ) -> Result<Bytestream, Status> {
        let config = self.secure.then(|| tls::external_client(None, None)).transpose().map_err(Status::internal)?;
        let deadline = Instant::now() + CONNECT_DEADLINE;
        let secured = config.map(|config| (host, config));
        context
            .api
            .outbound
            .connect_any(endpoints, secured, IfUnresolved::Refuse, deadline)
            .await
            .map_err(Fault::into_status)
    }
}

fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn first_port(pod: &Value) -> Option<u16> {
    let containers = pod["spec"]["containers"].as_array()?;
    let mut ports = containers.iter().filter_map(|container| container["ports"][0]["containerPort"].as_u64());
    ports.next().and_then(|port| u16::try_from(port).ok())
}

/// Path and query for the server.
///
/// # Errors
/// 400 for `.`, `..` and control characters, encoded or not.
fn forwarded_uri(path: &str, query: Option<&str>) -> Result<String, Status> {
    let unsafe_path =
        || Status::bad_request("the proxy path must not contain '.' or '..' segments or control characters");
    let decoded = query::decode(path).ok_or_else(unsafe_path)?;
    if decoded.contains(char::is_control) || decoded.split(['/', '\\']).any(|step| matches!(step, "." | "..")) {
        return Err(unsafe_path());
    }
    let path = if path.is_empty() { "/" } else { path };
    Ok(query.map_or_else(|| path.to_owned(), |query| format!("{path}?{query}")))
}

/// Redirects to the path with a trailing slash, without which relative links in pages are wrong.
fn redirect_to_folder(prefix: &str, query: Option<&str>) -> Result<Response, Status> {
    let query = query.map(|query| format!("?{query}")).unwrap_or_default();
    let mut response = reply::of(301, "text/plain", Vec::new());
    let location = HeaderValue::from_str(&format!("{prefix}/{query}")).map_err(Status::internal)?;
    response.headers_mut().insert(LOCATION, location);
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_traversal_and_disguised_paths_are_rejected() {
        for (path, query, expected) in [
            ("", None, "/"),
            ("/", None, "/"),
            ("/a//b%20c", Some("x=%2e%2e&y"), "/a//b%20c?x=%2e%2e&y"),
            ("/a..b/...", None, "/a..b/..."),
        ] {
            assert_eq!(forwarded_uri(path, query).unwrap(), expected);
        }
        for path in
            ["/..", "/a/../b", "/%2e%2e/b", "/a/.%2E", "/%2e%2e%2fb", "/a%5c..%5cb", "/a%00", "/a%0d%0ab", "/%", "/./a"]
        {
            assert_eq!(forwarded_uri(path, None).unwrap_err().code, 400, "{path}");
        }
    }

    #[test]
    fn proxy_target_name_carries_scheme_and_port() {
        for (text, secure, name, port) in [
            ("p", false, "p", ""),
            ("p:80", false, "p", "80"),
            ("http:p:web", false, "p", "web"),
            ("https:p:", true, "p", ""),
            (":p:80", false, "p", "80"),
        ] {
            assert_eq!(ProxyName::read("pod", text).unwrap(), ProxyName { secure, name, port }, "{text}");
        }
        for text in ["", ":", "ftp:p:1", "a:b:c:d", "::1"] {
            assert_eq!(ProxyName::read("pod", text).unwrap_err().message, format!("invalid pod request {text:?}"));
        }
        for text in ["p:0", "p:x", "p:70000"] {
            assert_eq!(ProxyName::read("pod", text).unwrap().number("pod").unwrap_err().code, 400, "{text}");
        }
    }
}
