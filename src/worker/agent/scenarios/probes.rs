//! Tests of probes and hooks: the response decides, not the open port, and no connection is made to a simulated pod's
//! address.

use super::*;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// The response of a gRPC health service with this serving status. It has the service `s` only.
async fn health(request: Request<Incoming>, status: u8) -> Result<Response<Full<bytes::Bytes>>, !> {
    let known = request.uri().path() == "/grpc.health.v1.Health/Check";
    let asked = request.into_body().collect().await.unwrap().to_bytes();
    let status = if known && asked[..] == *b"\0\0\0\0\x03\x0a\x01s" { status } else { 3 };
    Ok(Response::new(Full::new(vec![0, 0, 0, 0, 2, 8, status].into())))
}

async fn is_ready_once(sim: Sim, probe: Value, cluster: &Arc<Cluster>, master: &Master, makes_ready: impl FnOnce()) {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let mut spec = server();
    spec["containers"][0]["readinessProbe"] = probe;
    cluster.put(POD, pod(spec));
    eventually("the pod runs", async || (cluster.get(POD)?["status"]["phase"] == "Running").then_some(())).await;
    eventually("a probe has failed", async || {
        let events = cluster.all("/events/");
        events.iter().any(|event| event["reason"] == "Unhealthy").then_some(())
    })
    .await;
    assert_eq!(cluster.get(POD).unwrap()["status"]["containerStatuses"][0]["ready"], false);
    makes_ready();
    ready(cluster).await;
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn https_probe_result_follows_the_status_code() {
    let cluster = Cluster::at(10);
    let master = Master::start(&cluster).await;
    // The master serves the probe: its object is missing at first.
    let path = "/api/v1/namespaces/ns/configmaps/health";
    let port = master.address.port();
    let probe =
        json!({"periodSeconds": 1, "httpGet": {"scheme": "HTTPS", "host": "127.0.0.1", "port": port, "path": path}});
    is_ready_once(sim(), probe, &cluster, &master, || drop(cluster.put(path, json!({"metadata": {"name": "health"}}))))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_probe_result_follows_the_health_response() {
    let cluster = Cluster::at(10);
    let master = Master::start(&cluster).await;
    let (sim, status) = (sim(), Arc::new(AtomicU8::new(2)));
    let (mut connections, served_status) = (sim.serve(7000), status.clone());
    let serving = tokio::spawn(async move {
        while let Some(stream) = connections.recv().await {
            let status = served_status.load(Ordering::Relaxed);
            let service = service_fn(move |request| health(request, status));
            let builder = auto::Builder::new(TokioExecutor::new());
            let _ = builder.serve_connection(TokioIo::new(stream), service).await;
        }
    });
    let probe = json!({"periodSeconds": 1, "grpc": {"port": 7000, "service": "s"}});
    is_ready_once(sim, probe, &cluster, &master, || status.store(1, Ordering::Relaxed)).await;
    serving.abort();
}

/// Redirects to its own `/health`, which responds with `status`, and from `/away` to another host.
async fn redirecting(request: Request<Incoming>, status: u16) -> Result<Response<Full<bytes::Bytes>>, !> {
    let answer = match request.uri().path() {
        "/health" => Response::builder().status(status),
        "/away" => Response::builder().status(302).header("location", "http://192.0.2.1/"),
        _ => Response::builder().status(302).header("location", "health?really"),
    };
    Ok(answer.body(Full::default()).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_probe_follows_same_host_redirects_and_warns_of_others() {
    let cluster = Cluster::at(10);
    let master = Master::start(&cluster).await;
    let (sim, healthy) = (sim(), Arc::new(AtomicBool::new(false)));
    let (mut connections, said) = (sim.serve(7000), healthy.clone());
    let serving = tokio::spawn(async move {
        while let Some(stream) = connections.recv().await {
            let status = if said.load(Ordering::Relaxed) { 200 } else { 500 };
            let service = service_fn(move |request| redirecting(request, status));
            let builder = auto::Builder::new(TokioExecutor::new());
            let _ = builder.serve_connection(TokioIo::new(stream), service).await;
        }
    });
    let probe = |path: &str| json!({"periodSeconds": 1, "httpGet": {"port": 7000, "path": path}});
    is_ready_once(sim.clone(), probe("/"), &cluster, &master, || healthy.store(true, Ordering::Relaxed)).await;
    cluster.remove(POD);

    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    let mut spec = server();
    spec["containers"][0]["readinessProbe"] = probe("/away");
    cluster.put(POD, with_uid(pod(spec), "away"));
    ready(&cluster).await;
    eventually("a warning", async || {
        cluster.all("/events/").iter().any(|event| event["reason"] == "ProbeWarning").then_some(())
    })
    .await;
    agent.stop().await;
    serving.abort();
}

/// A pod that follows another one of its name has a uid of its own.
fn with_uid(mut pod: Value, uid: &str) -> Value {
    pod["metadata"]["uid"] = json!(uid);
    pod
}

/// The addresses of simulated pods may be those of real machines. Here they are loopback addresses with a server that
/// must get no connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_address_of_a_simulated_pod_is_never_dialed() {
    let cluster = Cluster::at(10);
    let master = Master::start(&cluster).await;
    let stranger = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
    stranger.set_nonblocking(true).unwrap();
    let port = stranger.local_addr().unwrap().port();
    let options = SimOptions { first_address: Some([127, 77, 4, 0].into()), ..SimOptions::default() };
    let sim = Sim::open(Scope::new("scenario", "n").unwrap(), options).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    for host_network in [false, true] {
        let mut spec = server();
        spec["hostNetwork"] = json!(host_network);
        let container = &mut spec["containers"][0];
        container["startupProbe"] = json!({"periodSeconds": 1, "httpGet": {"port": port, "scheme": "HTTPS"}});
        container["readinessProbe"] = json!({"periodSeconds": 1, "grpc": {"port": port}});
        container["livenessProbe"] = json!({"periodSeconds": 1, "tcpSocket": {"port": port}});
        container["lifecycle"] = json!({"postStart": {"httpGet": {"port": port}}});
        cluster.put(POD, with_uid(pod(spec), &format!("u-{host_network}")));
        let up = ready(&cluster).await;
        let address = up["status"]["podIP"].as_str().unwrap();
        assert!(address.starts_with("127."), "{address}");
        cluster.remove(POD);
        eventually("the pod is gone", async || running(&sim).await.is_empty().then_some(())).await;
    }
    let reached = stranger.accept().map(|(_, from)| from);
    assert!(reached.is_err(), "a probe went out into the network: {reached:?}");
    agent.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_reach_a_simulated_server_only_on_its_port() {
    let cluster = Cluster::at(10);
    let master = Master::start(&cluster).await;
    let (dir, sim) = (tempfile::tempdir().unwrap(), sim());
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    for (uid, probe, said) in [
        ("u", json!({"httpGet": {"port": 80, "path": "/gone"}}), "HTTP probe failed with statuscode: 410"),
        ("v", json!({"tcpSocket": {"port": 81}}), "connection refused"),
    ] {
        let mut spec = server();
        spec["containers"][0]["command"] = json!(["web", "80"]);
        spec["containers"][0]["readinessProbe"] = probe;
        cluster.put(POD, with_uid(pod(spec), uid));
        eventually("a probe has failed", async || {
            let events = cluster.all("/events/");
            events.iter().any(|event| event["message"].as_str().is_some_and(|text| text.contains(said))).then_some(())
        })
        .await;
        cluster.remove(POD);
        eventually("the pod is gone", async || running(&sim).await.is_empty().then_some(())).await;
    }
    agent.stop().await;
}
