//! Tests of the periodic refresh of mounted ConfigMaps, and of the requests that it takes.

use super::fake_cluster::CONFIG_CHECK;
use super::*;
use pods::CONFIG_AGE;
use pods::config::{ConfigCache, ConfigRef, Freshness};
use std::collections::BTreeSet;

fn path(name: &str) -> String {
    format!("/api/v1/namespaces/ns/configmaps/{name}")
}

fn set_colour(cluster: &Cluster, name: &str, colour: &str) {
    cluster.put(&path(name), json!({"metadata": {"name": name, "uid": name}, "data": {"colour": colour}}));
}

fn take_requests(cluster: &Cluster) -> Vec<String> {
    std::mem::take(&mut cluster.config_requests.lock().unwrap())
}

/// Lets a refresh interval pass at once. The clock runs otherwise, because the tests use real sockets.
async fn skip_interval() {
    tokio::time::pause();
    tokio::time::advance(CONFIG_AGE).await;
    tokio::time::resume();
}

/// A cache, and a master with the red ConfigMaps `a` and `b`.
struct Site {
    cluster: Arc<Cluster>,
    master: Master,
    cache: ConfigCache,
}

impl Site {
    /// Starts with both ConfigMaps in the cache.
    async fn start(history: Option<&str>) -> Self {
        let cluster = Cluster::at(10);
        let master = Master::start(&cluster).await;
        let endpoints = Endpoints::in_order([master.address.into()]).unwrap();
        let client = Client::new(endpoints, tls::api_client(&CLUSTER.serving().unwrap(), None).unwrap());
        let cache = ConfigCache::new(Arc::new(client));
        cache.set_history(history.map(str::to_owned));
        for name in ["a", "b"] {
            set_colour(&cluster, name, "red");
            colour(&cache, name).await;
        }
        take_requests(&cluster);
        Self { cluster, master, cache }
    }

    /// The colours of both ConfigMaps after an interval, as two pods ask for them at once, and the requests for that.
    async fn refresh(&self) -> ([String; 2], Vec<String>) {
        skip_interval().await;
        let colours = tokio::join!(colour(&self.cache, "a"), colour(&self.cache, "b"));
        let mut requests = take_requests(&self.cluster);
        requests.sort();
        (colours.into(), requests)
    }
}

/// The colour that a refresh would mount; `absent` if the ConfigMap does not exist.
async fn colour(cache: &ConfigCache, name: &str) -> String {
    let references = BTreeSet::from([ConfigRef::ConfigMap(name.to_owned())]);
    let bundle = cache.bundle("ns", &references, Freshness::Recent).await.unwrap();
    bundle.config_map(name).map_or("absent".into(), |data| String::from_utf8(data["colour"].clone()).unwrap())
}

#[tokio::test]
async fn refresh_takes_one_request_and_one_more_for_each_changed_config_map() {
    let site = Site::start(Some("first")).await;
    for _ in 0..3 {
        assert_eq!(site.refresh().await, (["red".into(), "red".into()], vec![CONFIG_CHECK.into()]));
    }
    set_colour(&site.cluster, "b", "green");
    assert_eq!(site.refresh().await, (["red".into(), "green".into()], vec![path("b"), CONFIG_CHECK.into()]));
    site.cluster.remove(&path("a"));
    assert_eq!(site.refresh().await, (["absent".into(), "green".into()], vec![path("a"), CONFIG_CHECK.into()]));
}

#[tokio::test]
async fn each_config_map_is_read_from_masters_that_offer_no_check() {
    let site = Site::start(None).await;
    assert_eq!(site.refresh().await.1, [path("a"), path("b")]);
}

#[tokio::test]
async fn each_config_map_is_read_after_a_failed_check() {
    let site = Site::start(Some("first")).await;
    site.cluster.failing_paths.lock().unwrap().push(CONFIG_CHECK);
    assert_eq!(site.refresh().await.1, [path("a"), path("b")]);
    set_colour(&site.cluster, "b", "green");
    assert_eq!(site.refresh().await, (["red".into(), "green".into()], vec![path("a"), path("b")]));
    assert_eq!(site.cluster.failed_requests.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn each_config_map_is_read_after_a_check_without_a_response() {
    let site = Site::start(Some("first")).await;
    site.cluster.ignores_config_checks.store(true, Ordering::Relaxed);
    assert_eq!(site.refresh().await.1, [path("a"), path("b")]);
}

#[tokio::test]
async fn each_config_map_is_read_once_after_a_rollback() {
    let site = Site::start(Some("first")).await;
    site.cache.set_history(Some("second".to_owned()));
    assert_eq!(site.refresh().await.1, [path("a"), path("b")]);
    assert_eq!(site.refresh().await.1, [CONFIG_CHECK]);
}

#[tokio::test]
async fn unused_config_map_is_not_checked_and_is_read_when_it_is_used_again() {
    let site = Site::start(Some("first")).await;
    for _ in 0..2 {
        skip_interval().await;
        colour(&site.cache, "a").await;
    }
    take_requests(&site.cluster);
    colour(&site.cache, "b").await;
    assert_eq!(take_requests(&site.cluster), [path("b")]);
}

#[tokio::test]
async fn refresh_keeps_the_last_values_while_no_master_answers() {
    let Site { master, cache, .. } = Site::start(Some("first")).await;
    master.kill().await;
    skip_interval().await;
    // No socket is left to wait for, so the deadlines may pass at once.
    tokio::time::pause();
    assert_eq!(colour(&cache, "a").await, "red");
}

#[tokio::test]
async fn agent_checks_a_mounted_config_map_and_mounts_its_change() {
    let dir = tempfile::tempdir().unwrap();
    let sim = sim();
    let cluster = Cluster::at(10);
    let master = Master::start(&cluster).await;
    let agent = Agent::start(dir.path(), &sim, &[master.address]).await;
    // The second heartbeat follows the response to the first, which offers the check.
    heartbeats(&cluster, 2).await;
    set_colour(&cluster, "a", "red");
    let mut spec = server();
    spec["volumes"] = json!([{"name": "v", "configMap": {"name": "a"}}]);
    let pod = cluster.put(POD, pod(spec));
    ready(&cluster).await;
    let file = dir.path().join("pods").join(pod["metadata"]["uid"].as_str().unwrap()).join("volumes/v/colour");
    // The file can be missing while the volume is being replaced.
    let mounted = || std::fs::read_to_string(&file).unwrap_or_default();
    assert_eq!(mounted(), "red");

    set_colour(&cluster, "a", "green");
    take_requests(&cluster);
    skip_interval().await;
    eventually("the new colour", async || mounted() == "green").await;
    assert_eq!(take_requests(&cluster), [CONFIG_CHECK.to_owned(), path("a")]);
    agent.stop().await;
}
