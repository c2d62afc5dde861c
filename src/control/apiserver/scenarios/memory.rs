//! The memory of requests: large ones wait or get 429, slow ones keep no old state, and stalled ones are closed.

use futures::FutureExt;
use futures::future::join_all;
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::network::{Served, served_with, text};
use super::refusal_table::CM;
use super::*;

const BUDGET: usize = 16 << 20;
const OBJECT_BYTES: usize = 400_000;
const OBJECTS: usize = 40;

fn options() -> Options {
    Options { in_flight_bytes_max: BUDGET, ..Options::default() }
}

fn other_user() -> Caller {
    Caller::authenticated("other", ["system:masters".to_owned()])
}

fn key(number: usize) -> Key {
    Key::new("configmaps", "d", &format!("m{number:02}"))
}

/// Writes all large ConfigMaps, filled with one letter.
fn write_maps(world: &World, letter: &str) {
    for key in (0..OBJECTS).map(key) {
        let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": letter.repeat(OBJECT_BYTES)},
            "metadata": {"name": &*key.name, "namespace": "d", "uid": &*key.name}});
        let object = Arc::new(Object::new(kind::by_kind("v1", "ConfigMap").unwrap(), &value).unwrap());
        world.direct.write(vec![Change::Put { key, object }]);
    }
}

fn compact(world: &World) {
    world.direct.apply(&Command::Compact { until: world.api.store.shared().revision() });
}

async fn filled() -> World {
    let world = World::with(options(), Stopping::never()).await;
    write_maps(&world, "a");
    world
}

/// Sends requests without reading their responses, until one is refused.
async fn exhaust(world: &World, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<Response> {
    let mut unread = Vec::new();
    loop {
        let response = world.open(admin(), method, path, headers, body).await;
        if response.status() == 429 {
            assert_eq!(response.headers()["retry-after"], "1");
            return unread;
        }
        assert_eq!(response.status(), 200);
        unread.push(response);
        assert!(unread.len() * OBJECT_BYTES < BUDGET, "{method} {path} is never refused");
    }
}

#[tokio::test(start_paused = true)]
async fn unread_responses_lead_to_429_for_large_requests_of_their_user_only() {
    let world = filled().await;
    let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    for (method, suffix, headers, body) in [
        ("GET", "", &[][..], ""),
        ("GET", "", &[("accept-encoding", "gzip")], ""),
        ("GET", "?includeObject=Object", &table, ""),
        ("GET", "?watch=1", &[], ""),
        ("GET", "/m00", &[], ""),
        ("GET", "/m00?pretty=true", &[], ""),
        ("PATCH", "/m00", &[("content-type", "application/merge-patch+json")], "{}"),
        ("DELETE", "?dryRun=All", &[], ""),
    ] {
        let unread = exhaust(&world, method, &format!("{CM}{suffix}"), headers, body.as_bytes()).await;
        assert!(!unread.is_empty(), "{method} {suffix}");
        assert_eq!(world.send(other_user(), "GET", CM, &[], b"").await.code, 200, "{method} {suffix}");
        world.post(&format!("{CM}?dryRun=All"), &config_map("small")).await.expect(201);
        drop(unread);
        // The paused clock advances only once the tasks of the lists have ended.
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert_eq!(world.api.memory.used(), 0, "{method} {suffix}");
    }
}

#[tokio::test(start_paused = true)]
async fn response_to_a_small_get_is_charged_until_it_is_read() {
    let world = World::with(options(), Stopping::never()).await;
    world.post(CM, &config_map("small")).await.expect(201);
    let response = world.open(admin(), "GET", &format!("{CM}/small"), &[], b"").await;
    let charged = world.api.memory.used();
    let length = response.into_body().collect().await.unwrap().to_bytes().len();
    assert_eq!(charged, length);
    assert_eq!(world.api.memory.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn lists_beyond_the_budget_wait_and_are_complete() {
    let world = filled().await;
    let expected = world.get(CM).await.text;
    let lists = join_all((0..10).map(async |_| world.get(CM).await.text == expected)).await;
    assert_eq!(lists, [true; 10]);
}

#[tokio::test(start_paused = true)]
async fn health_checks_and_nodes_are_served_while_the_budget_is_exceeded() {
    let world = World::with(options(), Stopping::never()).await;
    let account = world.api.account(&admin(), Arc::default());
    let _held = [BUDGET; 3].map(|bytes| account.charge(bytes));
    assert_eq!(world.get("/apis").await.code, 429);
    assert_eq!(world.get("/readyz").await.code, 200);
    world.send(other_user(), "POST", CM, &[], config_map("a").to_string().as_bytes()).await.expect(201);
    let path = "/api/v1/services?watch=1";
    let watches =
        join_all((0..2_000).map(|at| world.open(node(&format!("n{}", at % 300)), "GET", path, &[], b""))).await;
    assert!(watches.iter().all(|watch| watch.status() == 200));
}

#[tokio::test(start_paused = true)]
async fn failover_message_of_a_node_beyond_its_share_is_read() {
    let world = World::with(options(), Stopping::never()).await;
    let account = world.api.account(&node("n"), Arc::default());
    let _held = [BUDGET; 3].map(|bytes| account.charge(bytes));
    let answer = world.send(node("n"), "POST", replica_model::api::EXCHANGE, &[], b"malformed").await;
    assert_eq!(answer.code, 400, "{}", answer.text);
}

#[tokio::test(start_paused = true)]
async fn watch_that_waits_for_memory_delivers_each_change_once_in_bounded_batches() {
    let world = filled().await;
    let path = format!("{CM}?watch=1&resourceVersion={}", world.api.store.shared().revision());
    let mut lines = Lines::of(world.open(admin(), "GET", &path, &[], b"").await);
    let unread = exhaust(&world, "GET", &format!("{CM}/m00"), &[], b"").await;
    write_maps(&world, "b");
    assert!(tokio::time::timeout(Duration::from_secs(10), lines.next()).await.is_err());
    drop(unread);
    for number in 0..OBJECTS {
        assert_eq!(lines.short().await, format!("MODIFIED m{number:02}"));
        assert!(lines.rest.is_empty(), "a batch has one large change");
    }
    assert!(lines.next().now_or_never().is_none());
    assert_eq!(world.api.memory.used(), 0, "an idle watch reserves nothing");
}

#[tokio::test(start_paused = true)]
async fn slow_readers_keep_only_the_old_objects_that_fit_into_the_budget() {
    let world = filled().await;
    let old = Arc::downgrade(world.api.store.shared().get(&key(OBJECTS - 1)).unwrap());
    let open = async |query: &str| world.open(admin(), "GET", &format!("{CM}{query}"), &[], b"").await;
    let mut small = Lines::of(open("?watch=1&fieldSelector=metadata.name%3Dm00").await);
    world.get(&format!("{CM}?limit=1")).await.expect(200);
    let timely_list = open("").await;
    let late_list = open("").await;
    let mut late_watch = Lines::of(open("?watch=1").await);

    write_maps(&world, "b");
    let list = objects::json::parse(&timely_list.into_body().collect().await.unwrap().to_bytes()).unwrap();
    assert!(list["items"][OBJECTS - 1]["data"]["a"].as_str().unwrap().starts_with('a'), "the history has the object");

    compact(&world);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(old.strong_count(), 0);
    assert_eq!(small.short().await, "ADDED m00");
    assert!(late_list.into_body().collect().await.is_err());
    assert_eq!(late_watch.next().await.unwrap()["object"]["code"], 410);
}

#[tokio::test(start_paused = true)]
async fn only_a_few_large_writes_wait_for_memory() {
    let world = filled().await;
    let unread = exhaust(&world, "GET", CM, &[], b"").await;
    let large = json!({"metadata": {"generateName": "a-"}, "data": {"a": "x".repeat(OBJECT_BYTES)}});
    let writes = join_all((0..12).map(async |_| world.post(CM, &large).await.code));
    let (codes, ()) = futures::join!(writes, async { drop(unread) });
    assert_eq!(codes, [&[201; 8][..], &[429; 4]].concat());
}

#[tokio::test]
async fn deleted_collection_larger_than_the_budget_is_returned_whole() {
    let world = filled().await;
    let response = world.open(admin(), "DELETE", CM, &[], b"").await;
    compact(&world);
    let list = objects::json::parse(&response.into_body().collect().await.unwrap().to_bytes()).unwrap();
    assert_eq!(list["items"].as_array().unwrap().len(), OBJECTS);
    assert_eq!(world.get(CM).await.expect(200)["items"], json!([]));
}

/// Sends a GET on a new connection.
async fn get(served: &Served, uses_http2: bool, path: &str) -> http::Response<Incoming> {
    let request = Request::get(format!("https://test{path}")).header("host", "test").body(Full::default()).unwrap();
    if !uses_http2 {
        return served.over_http1(true, request).await;
    }
    let stream = TokioIo::new(served.dial(true, true).await);
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    sender.send_request(request).await.unwrap()
}

async fn stalled_watch_is_closed_when_a_list_needs_its_memory(uses_http2: bool) {
    let served = served_with(Options { memory_wait: Duration::from_secs(30), ..options() }).await;
    write_maps(&served.world, "a");
    let mut idle = get(&served, uses_http2, "/api/v1/pods?watch=1").await.into_body();
    let mut stalled = Vec::new();
    // So many fill one user's share.
    for _ in 0..4 {
        stalled.push(get(&served, uses_http2, &format!("{CM}?watch=1")).await);
    }
    assert_eq!(text(get(&served, uses_http2, CM).await).await.0, 200);

    let (_, metrics) = text(get(&served, uses_http2, "/metrics").await).await;
    let evicted = metrics.lines().find_map(|line| line.strip_prefix("apiserver_evicted_connections_total "));
    assert_ne!(evicted.unwrap(), "0");
    let reads = stalled.into_iter().map(|watch| Box::pin(watch.into_body().collect()));
    assert!(futures::future::select_all(reads).await.0.is_err(), "the client sees that its watch broke off");
    served.world.post("/api/v1/namespaces/d/pods", &pod("a")).await.expect(201);
    idle.frame().await.unwrap().unwrap();
}

#[tokio::test]
async fn stalled_http1_watch_is_closed_when_a_list_needs_its_memory() {
    stalled_watch_is_closed_when_a_list_needs_its_memory(false).await;
}

#[tokio::test]
async fn stalled_http2_watch_is_closed_when_a_list_needs_its_memory() {
    stalled_watch_is_closed_when_a_list_needs_its_memory(true).await;
}
