//! Requests of the leader to aggregated API servers: the probe whose result it writes into the APIService, and the
//! requests of its controllers.
//!
//! Upstream: `pkg/controllers/status/remote` of kube-aggregator, with its reasons and messages.

use bytes::Bytes;
use http::Request;
use http::header::{ACCEPT, CONTENT_TYPE};
use k8s_openapi::api::core::v1::Service;
use objects::{Key, Resource, Status};
use serde_json::Value;
use state::Term;

use super::discovery;
use super::server::Server;
use crate::outbound::{Backend, Fault, Outbound, Port, endpoints_of, service_host};

const JSON: &str = "application/json";
/// Lists are requested with metadata only, from servers that can do that, because a list has to fit into one response.
const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";

/// Checks whether the server of an APIService serves its group and version.
///
/// # Errors
/// Reason and message for the condition `Available`.
pub async fn probe(outbound: &Outbound, api_service: &Value) -> Result<(), (&'static str, String)> {
    let Some(server) = Server::read(api_service) else { return Ok(()) };
    let Backend::Service { namespace, name, port } = &server.backend else { return Ok(()) };
    reachable(outbound, namespace, name, *port)?;
    let url = format!("https://{}:{port}{}", service_host(namespace, name), server.path());
    let failed = |why: &dyn std::fmt::Display| {
        ("FailedDiscoveryCheck", format!("failing or missing response from {url}: {why}"))
    };
    let tls = server.tls(outbound.cluster.front_proxy()).map_err(|fault| failed(&fault))?;
    discovery::get(outbound, &server, tls, &server.path()).await.map_err(|fault| failed(&fault))?;
    Ok(())
}

/// Sends a request without a body to the server of an APIService, as the master itself. Returns the JSON of the
/// response, null for any other body.
///
/// # Errors
/// The server's error, a redirect included; 404 for a group that masters serve themselves; 503 or 504 without a
/// response.
pub async fn request(outbound: &Outbound, api_service: &Value, method: &str, path: &str) -> Result<Value, Status> {
    let wanted = if method == "GET" { METADATA } else { JSON };
    let built = Request::builder().method(method).uri(path).header(ACCEPT, wanted).body(Bytes::new());
    exchange(outbound, api_service, built).await
}

/// As [`request`], for whole objects: gets the JSON at a path, or puts `body` there.
///
/// # Errors
/// As [`request`].
pub async fn get_or_put(
    outbound: &Outbound,
    api_service: &Value,
    path: &str,
    body: Option<&Value>,
) -> Result<Value, Status> {
    let built = match body {
        Some(body) => Request::put(path).header(ACCEPT, JSON).header(CONTENT_TYPE, JSON).body(body.to_string().into()),
        None => Request::get(path).header(ACCEPT, JSON).body(Bytes::new()),
    };
    exchange(outbound, api_service, built).await
}

async fn exchange(
    outbound: &Outbound,
    api_service: &Value,
    built: http::Result<Request<Bytes>>,
) -> Result<Value, Status> {
    let server = Server::read(api_service).filter(|server| !server.is_built_in()).ok_or_else(Status::no_such_path)?;
    let tls = server.tls(outbound.cluster.front_proxy()).map_err(Fault::into_status)?;
    let request = built.map_err(|error| Fault::new(error).into_status())?;
    let answer = discovery::send(outbound, &server, tls, request).await.map_err(Fault::into_status)?;
    let value: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
    if answer.status().is_success() {
        return Ok(value);
    }
    let code = answer.status().as_u16();
    let message = value["message"].as_str().map_or_else(|| format!("the server returned {code}"), str::to_owned);
    Err(Status::new(code, value["reason"].as_str().unwrap_or(""), message))
}

/// Checks that the state has a Service with endpoints for the port.
fn reachable(outbound: &Outbound, namespace: &str, name: &str, port: u16) -> Result<(), (&'static str, String)> {
    let state = outbound.store.current();
    let service = state.get(&Key::new("services", namespace, name));
    let service = service
        .and_then(|service| service.typed::<Service>().ok())
        .ok_or_else(|| ("ServiceNotFound", format!("service/{name} in {namespace:?} is not present")))?;
    let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let found = ports.find(|one| one.port == i32::from(port)).ok_or_else(|| {
        ("ServicePortError", format!("service/{name} in {namespace:?} is not listening on port {port}"))
    })?;
    let of_service = Term::Label("kubernetes.io/service-name", name);
    if state.find(&Resource::new("discovery.k8s.io", "endpointslices"), namespace, of_service).next().is_none() {
        let message = format!("cannot find endpointslices for service/{name} in {namespace:?}");
        return Err(("EndpointsNotFound", message));
    }
    endpoints_of(&state, namespace, name, &Port::Number(port)).map(drop).map_err(|_| {
        let port = found.name.as_deref().unwrap_or("");
        let message =
            format!("endpointslices for service/{name} in {namespace:?} have no addresses with port name {port:?}");
        ("MissingEndpoints", message)
    })
}
