//! Fake node agents: a certificate, an address, and the responses that a test wants.

use std::net::SocketAddr;

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use identity::{KeyRequest, handshake, tls};
use tokio::net::{TcpListener, TcpStream};

use super::network::own;
use super::*;

/// Starts an agent with a certificate for `node`, and gives its address; `serve` gets each connection of a master.
pub(super) async fn start<F>(
    authority: &Authority,
    node: &str,
    serve: impl Fn(handshake::Accepted<TcpStream>) -> F + Send + 'static,
) -> SocketAddr
where
    F: Future<Output = ()> + Send + 'static,
{
    let key = KeyRequest::generate("test").unwrap();
    let certificate = authority.agent_serving(key.request_pem(), node).unwrap();
    let config = tls::agent_server(&authority.clients().unwrap(), own(key.complete(certificate).unwrap())).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let Ok((stream, _)) = handshake::accept(Arc::clone(&config), stream).await else { continue };
            tokio::spawn(serve(stream));
        }
    });
    address
}

/// Answers the requests of one connection.
pub(super) async fn answer<F>(stream: handshake::Accepted<TcpStream>, answer: fn(Request<Incoming>) -> F)
where
    F: Future<Output = Result<http::Response<Full<Bytes>>, !>> + Send + 'static,
{
    let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer));
    // Masters close as they like.
    let _ = connection.with_upgrades().await;
}

/// Has the cluster know a node, and its agent by this address.
pub(super) async fn register(world: &World, name: &str, address: SocketAddr) {
    let addresses =
        json!([{"type": "Hostname", "address": name}, {"type": "InternalIP", "address": address.ip().to_string()}]);
    let endpoints = json!({"kubeletEndpoint": {"Port": address.port()}});
    let node = json!({"metadata": {"name": name}, "status": {"addresses": addresses, "daemonEndpoints": endpoints}});
    world.post("/api/v1/nodes", &node).await.expect(201);
}
