//! A flood of requests on real masters: it gets 429s, while a quiet caller is served, the leader stays, and every node
//! remains Ready.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use client::{Call, Client};
use harness::{Cluster, Shape};
use http::header::RETRY_AFTER;
use http::{HeaderName, HeaderValue, Method};
use serde_json::{Value, json};
use tokio::task::JoinSet;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// Together more requests than one caller may have in flight and queued.
const CONNECTIONS: usize = 4;
const STREAMS: usize = 180;
/// Longer than the grace period of nodes in a test cluster.
const FLOOD_MIN: Duration = Duration::from_secs(15);
/// The back-off of a flooding client after a refusal: shorter than the server asks for.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
const PATIENCE: Duration = Duration::from_secs(120);

fn create_as(user: &'static str, path: &str, bytes: usize) -> Call {
    let object = json!({"metadata": {"generateName": "a-"}, "data": {"a": "x".repeat(bytes)}});
    let call = Call::new(Method::POST, path).json(&object).deadline(PATIENCE);
    call.header(HeaderName::from_static("impersonate-user"), HeaderValue::from_static(user))
}

/// Creates objects until `stop` is set, and counts the 429s.
async fn flood(client: Client, large: bool, refused: Arc<AtomicU32>, stop: Arc<AtomicBool>) {
    let (path, bytes) = if large { (format!("{CONFIG_MAPS}?dryRun=All"), 500_000) } else { (CONFIG_MAPS.into(), 100) };
    while !stop.load(Ordering::Relaxed) {
        let answer = client.request_to(&client.endpoints().current(), create_as("flood", &path, bytes)).await;
        match answer {
            Ok(answer) if answer.status == 201 => continue,
            Ok(answer) if answer.status == 429 => {
                assert_eq!(answer.headers[RETRY_AFTER], "1");
                refused.fetch_add(1, Ordering::Relaxed);
            }
            // A large request can be refused while its body is being sent.
            _ => {}
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

/// Status and last transition of the Ready condition of each node.
async fn readiness(client: &Client) -> Vec<(Value, Value)> {
    let nodes = client.get("/api/v1/nodes").await.expect("the nodes");
    let nodes = nodes["items"].as_array().into_iter().flatten();
    let conditions = nodes.flat_map(|node| node["status"]["conditions"].as_array().into_iter().flatten());
    let ready = conditions.filter(|condition| condition["type"] == "Ready");
    ready.map(|ready| (ready["status"].clone(), ready["lastTransitionTime"].clone())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_flood_gets_429_without_starving_other_clients() {
    let shape = Shape { masters: 3, nodes: 2, runtime: "sim" };
    let cluster = Cluster::start(Path::new(env!("CARGO_BIN_EXE_barque")), shape).expect("a cluster");
    let leader = cluster.leader().expect("a leader").name;
    let connect = || cluster.master_client(&leader).expect("a client");
    let quiet = connect();
    let binding = json!({"metadata": {"name": "users"}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "User", "name": "flood"}, {"kind": "User", "name": "quiet"}]});
    quiet.create("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).await.expect("a binding");
    let (term, nodes) = (cluster.term().expect("a term"), readiness(&quiet).await);
    assert!(nodes.len() == 2 && nodes.iter().all(|(status, _)| status == "True"), "{nodes:?}");

    let (refused, stop) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicBool::new(false)));
    let mut flooding = JoinSet::new();
    for _ in 0..CONNECTIONS {
        let client = connect();
        for stream in 0..STREAMS {
            flooding.spawn(flood(client.clone(), stream % 90 == 0, Arc::clone(&refused), Arc::clone(&stop)));
        }
    }
    let started = Instant::now();
    while started.elapsed() < FLOOD_MIN || refused.load(Ordering::Relaxed) < 100 {
        assert!(started.elapsed() < PATIENCE, "the flood was hardly refused");
        let answer = quiet.request_to(&quiet.endpoints().current(), create_as("quiet", CONFIG_MAPS, 100)).await;
        assert_eq!(answer.expect("an answer").status, 201, "the quiet caller is served at its first attempt");
    }
    stop.store(true, Ordering::Relaxed);
    // Passes on the panic of a 429 without Retry-After.
    flooding.join_all().await;

    assert_eq!(cluster.term().expect("a term"), term);
    assert_eq!(readiness(&quiet).await, nodes);
}
