//! Floods of requests on real masters: they get 429s, while a quiet caller is served, the leader stays, every node
//! remains Ready, and the memory is bounded.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use client::{Call, Client};
use harness::cgroup::MemoryCgroup;
use harness::fixture::{self, Access, Admin, Founding, MasterConfig, Process};
use harness::{Cluster, Shape, Timers};
use http::header::{ACCEPT_ENCODING, RETRY_AFTER};
use http::{HeaderName, HeaderValue, Method};
use serde_json::{Value, json};
use testkit::require;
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

/// Starts a single master in a cgroup.
async fn start_master(cgroup: &MemoryCgroup, folder: &Path) -> (Process, Access) {
    let program = Path::new(env!("CARGO_BIN_EXE_barque"));
    let [api_port, peer_port] = base::ports::for_process().expect("free ports");
    let config = MasterConfig {
        name: "small".into(),
        dir: folder.join("data"),
        api: format!("127.0.0.1:{api_port}"),
        peers: format!("127.0.0.1:{peer_port}"),
        timers: Timers::PRODUCTION,
        join: None,
    };
    let file = folder.join("master.yaml");
    let log = folder.join("master.log");
    fixture::write_config(&file, &config.minimal()).expect("a configuration");
    let process =
        Process::start(cgroup.command(program).args(["master", "--config"]).arg(file), &log).expect("a master");
    let founding = Founding {
        admin: Admin { barque: program.to_owned(), kubeconfig: folder.join("kubeconfig") },
        apis: vec![config.api],
        dir: config.dir,
        log,
        ready_within: PATIENCE,
        patience: PATIENCE,
    };
    (process, founding.found().await.expect("a ready master"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_master_survives_large_lists_and_stalled_watches_and_serves_another_user() {
    require!(let Ok(cgroup) = MemoryCgroup::create(400), "root and the memory cgroup controller");
    let folder = tempfile::tempdir().expect("a folder");
    let (mut master, access) = start_master(&cgroup, folder.path()).await;
    let connect = || access.client(|_| true).expect("a client");
    let quiet = connect();
    let binding = json!({"metadata": {"name": "quiet"}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "User", "name": "quiet"}]});
    quiet.create("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).await.expect("a binding");
    for _ in 0..15 {
        let create = async || Ok(Some(quiet.json(create_as("quiet", CONFIG_MAPS, 900_000)).await?));
        harness::wait_paced("a large ConfigMap", PATIENCE, create).await.expect("the built-in roles");
    }

    let mut load = JoinSet::new();
    for _ in 0..10 {
        let client = connect();
        for _ in 0..40 {
            let client = client.clone();
            load.spawn(async move {
                let _unread = client.watch(CONFIG_MAPS, None).await;
                std::future::pending::<()>().await;
            });
        }
    }
    let reader = connect();
    for _ in 0..100 {
        let reader = reader.clone();
        load.spawn(async move {
            let list = Call::get(CONFIG_MAPS).header(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
            // It is served or refused.
            let _ = reader.request_to(&reader.endpoints().current(), list.deadline(PATIENCE)).await;
        });
    }

    let address = quiet.endpoints().current();
    let overload = harness::wait_paced("refused requests and closed connections", PATIENCE, async || {
        for call in
            [create_as("quiet", CONFIG_MAPS, 100), create_as("quiet", &format!("{CONFIG_MAPS}?dryRun=All"), 900_000)]
        {
            let answer = quiet.request_to(&address, call).await;
            assert_eq!(answer.expect("the master answers the quiet user").status, 201);
        }
        let metrics = quiet.request(Call::get("/metrics")).await?;
        let metrics = String::from_utf8_lossy(&metrics.body);
        let has_counted = |name: &str| metrics.lines().any(|line| line.starts_with(name) && !line.ends_with(" 0"));
        let counters = ["apiserver_rejected_requests_total", "apiserver_evicted_connections_total"];
        Ok(counters.into_iter().all(has_counted).then_some(()))
    });
    overload.await.expect("an overload");
    assert_eq!(master.ended().expect("the master's status"), None);
}
