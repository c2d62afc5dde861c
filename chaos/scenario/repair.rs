//! How soon a follower whose large state differs stops serving, and how soon it is repaired.

use std::time::Duration;

use client::{Call, Client};
use harness::figures::{Samples, table};
use harness::{Cluster, Error, Probe};
use nix::sys::signal::Signal;
use tokio::time::Instant;

use super::backup::fill;
use super::{check, resident};

/// As many as a master allows itself within an hour.
const ROUNDS: usize = 3;
const STOP_MS_MAX: f64 = 5_000.0;
const REPAIR_MS_MAX: f64 = 60_000.0;
const DEADLINE: Duration = Duration::from_secs(300);

/// Measures both with so many objects, while a client writes.
pub async fn measure(cluster: &Cluster, objects: usize) -> Result<bool, Error> {
    let leader = cluster.leader()?;
    let client = cluster.master_client(&leader.name)?;
    fill(&client, objects).await?;
    let probe = Probe::steady(client, "beside");
    let (mut stops, mut repairs, mut memory) = (Samples::default(), Samples::default(), 0.0_f64);
    let follower = || {
        let found = cluster.masters()?.into_iter().find(|master| master.name != leader.name);
        found.ok_or_else(|| Error::Answer("there is no follower".into()))
    };
    for round in 1..=ROUNDS {
        let master = follower()?;
        cluster.signal(master.pid, Signal::SIGTERM)?;
        cluster.ended(master.pid)?;
        chaos::lose_row(&cluster.dir().join(&master.name), false).map_err(|error| Error::Answer(error.to_string()))?;
        let client = cluster.master_client(&master.name)?;
        let watching = std::thread::spawn(move || harness::block_on(async move || watch(client, round).await));
        cluster.up()?;
        let (stop, repair) = watching.join().map_err(|_| Error::Answer("the observer has panicked".into()))??;
        stops.add(stop);
        repairs.add(repair);
        memory = memory.max(resident(follower()?.pid));
        cluster.tolerates(1)?;
    }
    let (_, failures) = probe.finish().await;
    let both = |samples: &Samples| format!("{:.0} / {:.0}", samples.quantile(0.5), samples.worst());
    let row = |what: &str, reading: String, most: &str| vec![what.to_owned(), reading, most.to_owned()];
    let rows = [
        row("from its first answer until it stops serving, ms (median / worst)", both(&stops), "5,000"),
        row("from then until it serves and votes again, ms", both(&repairs), "60,000"),
        row(
            "its memory afterwards / that of the leader, MiB",
            format!("{memory:.0} / {:.0}", resident(leader.pid)),
            "",
        ),
    ];
    println!("{}", table(&[&format!("{objects} objects"), "reading", "allowed"], &rows));
    let mut held = check(stops.worst() <= STOP_MS_MAX, "a follower whose state differs stops serving within 5 s");
    held &= check(repairs.worst() <= REPAIR_MS_MAX, "it is repaired within 60 s");
    held &= check(failures == 0, "no write fails meanwhile");
    Ok(held)
}

/// For how long a master that is starting serves, and how long it then takes for its repair with this number.
async fn watch(client: Client, round: usize) -> Result<(Duration, Duration), Error> {
    // The number of its repairs, while it serves.
    let repairs = async || {
        let answer = client.request_to(&client.endpoints().current(), Call::get("/barque/v1/status")).await.ok()?;
        Some(serde_json::from_slice::<serde_json::Value>(&answer.body).ok()?["health"]["repairs"].as_array()?.len())
    };
    let mut times = Vec::new();
    for (what, expected) in [("its start", Some(round - 1)), ("its stop", None), ("its repair", Some(round))] {
        harness::wait(what, DEADLINE, async || Ok((repairs().await == expected).then_some(()))).await?;
        times.push(Instant::now());
    }
    Ok((times[1] - times[0], times[2] - times[1]))
}
