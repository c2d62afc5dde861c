//! Measures what single requests, large lists and idle watches cost a master.

use std::time::{Duration, Instant};

use client::{Call, Client};
use harness::figures::{Samples, table};
use harness::load::{Outcome, Requests, drive};
use harness::{Cluster, Error};
use http::Method;
use serde_json::json;
use tokio::task::JoinSet;

use super::{Cores, check, resident};

/// Clients of the single requests, and how long they go on.
const CLIENTS: usize = 16;
const WHILE: Duration = Duration::from_secs(5);

/// Slowest request in a hundred, in milliseconds, that is allowed.
const P99_MS_MAX: f64 = 20.0;

/// The large collection: so many objects of so many bytes are 50 MiB.
const OBJECTS: usize = 200;
const OBJECT_BYTES: usize = 256 * 1024;

/// Lists of it at once.
const LISTS: usize = 20;

/// Idle watches, and how many of them share a connection.
const WATCHES: usize = 1_000;
const WATCHES_EACH: usize = 100;

/// Memory of one of them, in KiB, that is allowed.
const WATCH_KIB_MAX: f64 = 20.0;

/// How often memory is looked at while it may rise.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// New definitions, one after the other.
const DEFINITIONS: usize = 10;

/// Until every master serves what one describes, in milliseconds, that is allowed.
const LIVE_MS_MAX: f64 = 1_000.0;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Measures all of it on the leader, and how soon all masters serve a new kind.
///
/// # Errors
/// When the cluster does not answer.
pub async fn measure(cluster: &Cluster) -> Result<bool, Error> {
    let leader = cluster.leader()?;
    let client = || cluster.master_client(&leader.name);

    let cores = Cores::now();
    let creates = single(client, |number| Asker::Create(format!("single-{number}"))).await?;
    let gets = single(client, |number| Asker::Get(format!("{MAPS}/single-{number}-0"))).await?;
    let taken = cores.taken();
    let live = definitions(cluster).await?;
    let idle = watches(&client, leader.pid).await?;
    let (before, most) = lists(&client, leader.pid).await?;

    let row = |what: &str, reading: String, allowed: String| vec![what.to_owned(), reading, allowed];
    let latency = |one: &Outcome| format!("{:.1} / {:.1}", one.p50_ms, one.p99_ms);
    let rows = [
        row("create by 16 clients, ms (median / p99)", latency(&creates), format!("{P99_MS_MAX:.0}")),
        row("get by 16 clients, ms (median / p99)", latency(&gets), format!("{P99_MS_MAX:.0}")),
        // The bounds are for idle cores. Who reads them should know whether these were.
        row("cores taken by others meanwhile, %", format!("{taken:.0}"), String::new()),
        row(
            "a new kind on all masters, ms (median / worst)",
            format!("{:.0} / {:.0}", live.quantile(0.5), live.worst()),
            format!("{LIVE_MS_MAX:.0}"),
        ),
        row("an idle watch, KiB", format!("{idle:.1}"), format!("{WATCH_KIB_MAX:.0}")),
        row("20 lists of 50 MiB at once, MiB (before / most)", format!("{before:.0} / {most:.0}"), "twice".to_owned()),
    ];
    println!("{}", table(&["the leader's API", "reading", "at most"], &rows));
    let mut held = check(creates.failed + gets.failed == 0, "no request fails");
    held &= check(creates.p99_ms <= P99_MS_MAX, "99% of creates take at most 20 ms");
    held &= check(gets.p99_ms <= P99_MS_MAX, "99% of gets take at most 20 ms");
    held &= check(live.worst() <= LIVE_MS_MAX, "all masters serve a new kind within a second");
    held &= check(idle <= WATCH_KIB_MAX, "an idle watch takes at most 20 KiB");
    held &= check(most <= 2.0 * before, "large lists at most double a master's memory");
    Ok(held)
}

/// One request after the other from each client.
async fn single(client: impl Fn() -> Result<Client, Error>, ask: impl Fn(usize) -> Asker) -> Result<Outcome, Error> {
    let mut askers = Vec::new();
    for number in 0..CLIENTS {
        let client = client()?;
        client.get("/version").await?;
        askers.push(Connected { client, asker: ask(number) });
    }
    drive(askers, WHILE).await
}

enum Asker {
    /// Creates objects whose names begin so.
    Create(String),
    /// Reads this path.
    Get(String),
}

struct Connected {
    client: Client,
    asker: Asker,
}

impl Requests for Connected {
    async fn send(&mut self, number: u64) -> bool {
        match &self.asker {
            Asker::Get(path) => self.client.get(path).await.is_ok(),
            Asker::Create(prefix) => {
                let map =
                    json!({"metadata": {"name": format!("{prefix}-{number}")}, "data": {"value": "x".repeat(1_024)}});
                self.client.create(MAPS, &map).await.is_ok()
            }
        }
    }
}

/// How long it takes from the request for a definition until every master lists its objects.
async fn definitions(cluster: &Cluster) -> Result<Samples, Error> {
    const PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let masters = cluster.masters()?;
    let clients =
        masters.iter().map(|master| cluster.master_client(&master.name)).collect::<Result<Vec<_>, Error>>()?;
    for client in &clients {
        client.get("/version").await?;
    }
    let mut took = Samples::default();
    for number in 0..DEFINITIONS {
        let group = format!("g{number}.example.com");
        let name = format!("ships.{group}");
        let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": name}, "spec": {"group": group, "scope": "Namespaced",
                "names": {"plural": "ships", "singular": "ship", "kind": "Ship"},
                "versions": [{"name": "v1", "served": true, "storage": true,
                    "schema": {"openAPIV3Schema": {"type": "object"}}}]}});
        let began = Instant::now();
        clients[0].create(PATH, &definition).await?;
        for client in &clients {
            let path = format!("/apis/{group}/v1/ships");
            testkit::Wait::new(&path).every(LOOK_EVERY).poll_async(async || client.get(&path).await).await?;
        }
        took.add(began.elapsed());
        clients[0].json(Call::new(Method::DELETE, format!("{PATH}/{name}"))).await?;
    }
    Ok(took)
}

/// What one idle watch adds to a process, in KiB.
async fn watches(client: &impl Fn() -> Result<Client, Error>, pid: i32) -> Result<f64, Error> {
    let clients = (0..WATCHES / WATCHES_EACH).map(|_| client()).collect::<Result<Vec<_>, Error>>()?;
    // What the first use of the path costs is not a watch's.
    let from = clients[0].get("/api/v1/secrets?limit=1").await?;
    let from = from["metadata"]["resourceVersion"].as_str().unwrap_or("").to_owned();
    drop(clients[0].watch("/api/v1/secrets", Some(&from)).await?);
    let before = resident(pid);
    let mut open = Vec::new();
    for client in &clients {
        for _ in 0..WATCHES_EACH {
            open.push(client.watch("/api/v1/secrets", Some(&from)).await?);
        }
    }
    let after = resident(pid);
    Ok((after - before) * 1_024.0 / open.len() as f64)
}

/// Memory of a process before the lists, and the most during them, in MiB.
async fn lists(client: &impl Fn() -> Result<Client, Error>, pid: i32) -> Result<(f64, f64), Error> {
    let writer = client()?;
    for number in 0..OBJECTS {
        let name = format!("large-{number}");
        let map = json!({"metadata": {"name": name, "labels": {"large": "yes"}}, "data": {"value": "x".repeat(OBJECT_BYTES)}});
        writer.create(MAPS, &map).await?;
    }
    let path = format!("{MAPS}?labelSelector=large");
    let before = resident(pid);
    let mut reading = JoinSet::new();
    for _ in 0..LISTS {
        let (client, call) = (client()?, Call::get(&path).deadline(Duration::from_secs(60)));
        reading.spawn(async move { client.request(call).await.map(|answer| answer.body.len()) });
    }
    let mut most = before;
    while !reading.is_empty() {
        most = most.max(resident(pid));
        match tokio::time::timeout(LOOK_EVERY, reading.join_next()).await {
            Err(_) | Ok(None) => {}
            Ok(Some(read)) => {
                let bytes = read.map_err(|error| Error::Answer(format!("a list has ended: {error}")))??;
                if bytes < OBJECTS * OBJECT_BYTES {
                    return Err(Error::Answer(format!("a list had {bytes} bytes")));
                }
            }
        }
    }
    writer.json(Call::new(Method::DELETE, path).deadline(Duration::from_secs(60))).await?;
    Ok((before, most))
}
