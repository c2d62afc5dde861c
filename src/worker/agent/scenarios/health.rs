//! Tests of what a node tells load balancers.

use super::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The first line of the answer; `None` while nobody listens.
async fn status(port: u16, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: n\r\n\r\n").as_bytes()).await.ok()?;
    let mut answer = String::new();
    // It ends, because each connection has one answer.
    stream.read_to_string(&mut answer).await.ok()?;
    answer.lines().next().map(str::to_owned)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_checks_fail_on_a_node_without_service_networking() {
    let (dir, sim, cluster) = (tempfile::tempdir().unwrap(), sim(), Cluster::at(10));
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let first = eventually("an answer", async || status(agent.health_port, "/healthz").await).await;
    assert_eq!(first, "HTTP/1.1 503 Service Unavailable");
    assert_eq!(status(agent.health_port, "/livez").await.unwrap(), "HTTP/1.1 503 Service Unavailable");
    assert_eq!(status(agent.health_port, "/metrics").await.unwrap(), "HTTP/1.1 404 Not Found");
    agent.stop().await;
}
