//! Tests of the agent's port for callers with a bearer token.

use super::server::text;
use super::*;
use bytes::Bytes;
use http::{Request, header};
use http_body_util::Empty;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

/// Sends a request without a client certificate, over HTTP/2 as Go's clients do.
async fn ask(port: u16, method: &str, path: &str, token: Option<&str>) -> (u16, String) {
    let name = identity::names::agent_server_name("n").unwrap();
    let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let connecting = identity::handshake::connect(tls::insecure_client().unwrap(), name, stream, testkit::PATIENCE);
    let stream = TokioIo::new(connecting.await.unwrap());
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let mut request = Request::builder().method(method).uri(format!("https://n{path}"));
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
    }
    text(sender.send_request(request.body(Empty::<Bytes>::new()).unwrap()).await.unwrap()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bearer_token_grants_access_only_to_metrics_that_its_user_may_read() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    cluster.put(POD, pod(server()));
    ready(&cluster).await;
    let reviews = || cluster.reviews.lock().unwrap().clone();

    let (code, body) = ask(agent.port, "GET", "/metrics", Some("may-metrics")).await;
    assert!(code == 200 && body.contains("\nkubelet_desired_pods 1\n"), "{code} {body}");
    let attributes =
        json!({"verb": "get", "version": "v1", "resource": "nodes", "subresource": "metrics", "name": "n"});
    let access = json!({"user": "may-metrics", "groups": ["scrapers"], "resourceAttributes": attributes});
    assert_eq!(reviews(), [json!({"token": "may-metrics"}), access]);

    // None of these needs another review.
    for (method, path, token, wanted) in [
        ("GET", "/metrics", Some("may-metrics"), 200),
        ("GET", "/metrics/resource", Some("may-metrics"), 200),
        ("GET", "/metrics/cadvisor", Some("may-metrics"), 200),
        ("GET", "/metrics", None, 401),
        ("GET", "/pods", None, 401),
        ("POST", "/metrics", Some("may-metrics"), 403),
        ("GET", "/pods", Some("may-metrics"), 403),
        ("GET", "/masters", Some("may-metrics"), 403),
        ("GET", "/containerLogs/ns/p/a", Some("may-metrics"), 403),
        ("POST", "/exec/ns/p/a?command=true&stdout=1", Some("may-proxy"), 403),
        ("GET", "/dial/ns/p/80", Some("may-proxy"), 403),
        ("GET", "/unknown", Some("may-proxy"), 403),
    ] {
        let (code, body) = ask(agent.port, method, path, token).await;
        assert_eq!((code, reviews().len()), (wanted, 2), "{method} {path} {token:?}: {body}");
    }

    for (path, token, wanted, words) in [
        ("/stats/summary?only_cpu_and_memory=true", "may-stats", 200, "nodeName"),
        ("/stats/summary", "may-metrics", 403, "nodes/stats"),
        ("/metrics", "may-stats", 403, "nodes/metrics"),
        ("/metrics", "expired", 401, "Unauthorized"),
        ("/metrics", "old-master", 503, "upgrade all masters"),
    ] {
        let (code, body) = ask(agent.port, "GET", path, Some(token)).await;
        assert!(code == wanted && body.contains(words), "{path} {token}: {code} {body}");
    }
    agent.stop().await;
}
