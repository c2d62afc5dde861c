//! What a backup of a large state costs the writes beside it, and how soon a master with that state is back after a restart.

use std::time::Duration;

use client::{Call, Client};
use futures::StreamExt;
use harness::figures::{Samples, table};
use harness::{Cluster, Error, Probe};
use http::Method;
use nix::sys::signal::Signal;
use serde_json::json;
use tokio::time::Instant;

use super::check;

/// Writers that fill the cluster.
const WRITERS: usize = 64;
/// Rounds with a backup, in alternation with as many of the same length without; and restarts.
const ROUNDS: usize = 20;
/// How much a backup may add to the slowest write, in milliseconds.
const ADDED_MS_MAX: f64 = 50.0;
/// How long a restart may take, in milliseconds.
const RESTART_MS_MAX: f64 = 15_000.0;
/// How long a backup may take.
const DEADLINE: Duration = Duration::from_secs(300);

/// Measures both with so many objects.
pub async fn measure(cluster: &Cluster, objects: usize) -> Result<bool, Error> {
    let leader = cluster.leader()?;
    let client = cluster.master_client(&leader.name)?;
    fill(&client, objects).await?;
    let (mut alone, mut beside, mut took) = (Samples::default(), Samples::default(), Samples::default());
    for round in 0..ROUNDS {
        let probe = Probe::start(client.clone(), &format!("beside-{round}"));
        let began = Instant::now();
        client.json(Call::new(Method::POST, "/barque/v1/backups").deadline(DEADLINE)).await?;
        let lasting = began.elapsed();
        took.add(lasting);
        beside.add(slowest(probe).await?);
        let probe = Probe::start(client.clone(), &format!("alone-{round}"));
        tokio::time::sleep(lasting).await;
        alone.add(slowest(probe).await?);
    }
    let mut restarts = Samples::default();
    for _ in 0..ROUNDS {
        let leader = cluster.leader()?;
        cluster.signal(leader.pid, Signal::SIGKILL)?;
        cluster.ended(leader.pid)?;
        let began = Instant::now();
        cluster.up()?;
        cluster.master_client(&leader.name)?.get("/api/v1/namespaces/default").await?;
        restarts.add(began.elapsed());
    }
    let added = beside.worst() - alone.worst();
    let row = |what: &str, reading: String, most: &str| vec![what.to_owned(), reading, most.to_owned()];
    let both = |samples: &Samples| format!("{:.0} / {:.0}", samples.quantile(0.5), samples.worst());
    let rows = [
        row("slowest write of a round without a backup, ms (median / worst)", both(&alone), ""),
        row("slowest write beside a backup, ms", both(&beside), ""),
        row("added by a backup, ms (difference of the worst)", format!("{added:.0}"), "50"),
        row("a backup, ms", both(&took), ""),
        row("restart of a master, ms", both(&restarts), "15,000"),
    ];
    println!("{}", table(&[&format!("{objects} objects"), "reading", "allowed"], &rows));
    let mut held = check(added <= ADDED_MS_MAX, "a backup adds at most 50 ms to the slowest write");
    held &= check(restarts.worst() <= RESTART_MS_MAX, "a master is back within 15 s");
    Ok(held)
}

/// The time of the slowest write.
async fn slowest(probe: Probe) -> Result<Duration, Error> {
    let (written, failures) = probe.finish().await;
    let slowest = written.iter().map(|one| one.acknowledged - one.began).max().filter(|_| failures == 0);
    slowest.ok_or_else(|| Error::Answer(format!("{failures} writes failed, {} were acknowledged", written.len())))
}

/// Creates so many small ConfigMaps.
pub async fn fill(client: &Client, objects: usize) -> Result<(), Error> {
    let creating = futures::stream::iter(0..objects).map(|number| {
        let client = client.clone();
        async move {
            let name = format!("fill-{number}");
            let text = format!("{number:0>200}");
            let object =
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"t": text}});
            client.create("/api/v1/namespaces/default/configmaps", &object).await
        }
    });
    let mut creating = creating.buffer_unordered(WRITERS);
    let mut done = 0;
    while let Some(created) = creating.next().await {
        created?;
        done += 1;
        if done % 25_000 == 0 {
            println!("{done} objects");
        }
    }
    Ok(())
}
