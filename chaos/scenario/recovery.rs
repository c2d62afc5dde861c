//! Recoveries while a client writes: a dead master is replaced, a cluster goes on with one survivor, and comes
//! back from a backup after all disks are lost. Checked is what each of them keeps, measured how long it takes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use client::{Call, Client};
use harness::figures::{Samples, table};
use harness::{Cluster, Error, Master, Probe, Shape, Written};
use nix::sys::signal::Signal;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::check;

const MASTERS: usize = 3;
/// How long a dead master may take to be replaced, and a cluster to go on with its survivor, in milliseconds.
const REPLACED_MS_MAX: f64 = 60_000.0;
const REBUILT_MS_MAX: f64 = 30_000.0;
/// How long a survivor may take to refuse a request for lack of a quorum, in milliseconds.
const TOLD_MS_MAX: f64 = 5_000.0;
/// How long the writer may take to write again.
const PATIENCE: Duration = Duration::from_secs(30);
/// The longest time for which the client writes before a fault.
const WRITING_MS_MAX: u64 = 1_500;

/// Readings of each recovery.
#[derive(Default)]
struct Times {
    replaced: Samples,
    told: Samples,
    rebuilt: Samples,
    restored: Samples,
}

/// Does each of them so many times, in an order of faults that `seed` gives.
pub async fn measure(runs: usize, seed: u64) -> Result<bool, Error> {
    println!("recoveries of seed {seed}");
    let (mut random, mut times, mut held) = (StdRng::seed_from_u64(seed), Times::default(), true);
    for run in 0..runs {
        held &= one(run, &mut random, &mut times).await?;
    }
    let row = |name: &str, times: &Samples, most: &str| {
        let seconds = |part: f64| format!("{:.1}", times.quantile(part) / 1_000.0);
        vec![name.to_owned(), times.len().to_string(), format!("{} / {}", seconds(0.5), seconds(1.0)), most.to_owned()]
    };
    let rows = [
        row("a dead master is replaced, and the new one votes", &times.replaced, "60"),
        row("a survivor refuses a read with \"no quorum\"", &times.told, "5"),
        row("one survivor goes on, and answers a read", &times.rebuilt, "30"),
        row("the same from a backup, on an empty disk", &times.restored, ""),
    ];
    println!("{}", table(&["recovery", "runs", "time, s (median / worst)", "allowed"], &rows));
    held &= check(times.replaced.worst() <= REPLACED_MS_MAX, "a dead master is replaced within 60 s");
    held &= check(times.rebuilt.worst() <= REBUILT_MS_MAX, "a survivor goes on within 30 s");
    held &= check(times.told.worst() <= TOLD_MS_MAX, "a survivor names the lost quorum within 5 s");
    Ok(held)
}

async fn one(run: usize, random: &mut StdRng, times: &mut Times) -> Result<bool, Error> {
    let program = Cluster::binary_beside()?;
    let shape = Shape { masters: u8::try_from(MASTERS).unwrap_or(u8::MAX), nodes: 1, runtime: "sim" };
    let cluster = Cluster::for_failover(&program, shape)?;

    // Its disk is gone, too.
    let masters = cluster.masters()?;
    let dead = &masters[random.random_range(0..MASTERS)];
    let writer = Probe::start(cluster.masters_client()?, &format!("first-{run}"));
    kill(&cluster, dead)?;
    empty(&cluster, &dead.name)?;
    let began = Instant::now();
    cluster.up()?;
    times.replaced.add(began.elapsed());
    let (written, _) = writer.finish().await;
    let mut held =
        check(missing(&written, &names(&cluster).await?).is_empty(), "a replaced master takes nothing with it");

    let folder = tempfile::tempdir().map_err(Error::system("make a folder"))?;
    let (backup, keys) = (folder.path().join("backup"), folder.path().join("keys"));
    let kubeconfig = cluster.kubeconfig();
    barque(&program, &["backup", "file", "create"], &[("--kubeconfig", &kubeconfig), ("--to", &backup)])?;
    barque(&program, &["backup", "file", "keys"], &[("--dir", &cluster.dir().join("master-1")), ("--to", &keys)])?;

    // All are killed at some moment, and all but one disk are lost.
    let writer = Probe::start(cluster.masters_client()?, &format!("second-{run}"));
    writer.first_after(Instant::now(), PATIENCE).await?;
    tokio::time::sleep(Duration::from_millis(random.random_range(0..WRITING_MS_MAX))).await;
    let masters = cluster.masters()?;
    let last = &masters[random.random_range(0..MASTERS)];
    let survivor = last.name.clone();
    for master in masters.iter().filter(|master| master.name != survivor) {
        kill(&cluster, master)?;
    }
    times.told.add(until_told(&cluster.master_client(&survivor)?).await?);
    kill(&cluster, last)?;
    let (written, _) = writer.finish().await;
    let lost: Vec<&str> = masters.iter().map(|master| &*master.name).filter(|name| *name != survivor).collect();
    for name in &lost {
        empty(&cluster, name)?;
    }
    let began = Instant::now();
    let mut arguments = vec!["master", "rebuild"];
    for name in &lost {
        arguments.extend(["--lost", name]);
    }
    barque(&program, &arguments, &[("--config", &config(&cluster, &survivor))])?;
    cluster.up()?;
    let found = names(&cluster).await?;
    times.rebuilt.add(began.elapsed());
    held &= check(is_newest(&written, &missing(&written, &found)), "a survivor lacks nothing but the newest writes");

    // All disks are lost.
    for master in cluster.masters()? {
        kill(&cluster, &master)?;
        if master.name != "master-1" {
            empty(&cluster, &master.name)?;
        }
    }
    let own = config(&cluster, "master-1");
    let text = std::fs::read(&own).map_err(Error::system("read a configuration"))?;
    empty(&cluster, "master-1")?;
    std::fs::create_dir(cluster.dir().join("master-1")).map_err(Error::system("make a folder"))?;
    std::fs::write(&own, text).map_err(Error::system("write a configuration"))?;
    let began = Instant::now();
    barque(&program, &["master", "restore"], &[("--config", &own), ("--backup", &backup), ("--keys", &keys)])?;
    cluster.up()?;
    let found = names(&cluster).await?;
    times.restored.add(began.elapsed());
    held &= check(found.iter().any(|name| name.starts_with("first-")), "what was written before a backup is in it");
    held &= check(!found.iter().any(|name| name.starts_with("second-")), "a restored cluster is that of the backup");
    Ok(held)
}

/// The time until a master refuses a read because there is no quorum.
async fn until_told(client: &Client) -> Result<Duration, Error> {
    let began = Instant::now();
    chaos::fleet::wait("a refusal that names the quorum", PATIENCE, async || {
        let answer = client.request_to(&client.endpoints().current(), Call::get("/api/v1/namespaces")).await?;
        Ok(String::from_utf8_lossy(&answer.body).contains("no quorum").then(|| began.elapsed()))
    })
    .await
}

/// The acknowledged writes of which nothing is found.
fn missing<'a>(written: &'a [Written], found: &BTreeSet<String>) -> Vec<&'a str> {
    written.iter().map(|one| &*one.name).filter(|name| !found.contains(*name)).collect()
}

/// Whether these writes are the newest of all.
fn is_newest(written: &[Written], some: &[&str]) -> bool {
    written.iter().rev().zip(some.iter().rev()).all(|(newest, one)| newest.name == *one)
}

async fn names(cluster: &Cluster) -> Result<BTreeSet<String>, Error> {
    let list = cluster.masters_client()?.list("/api/v1/namespaces/default/configmaps").await?;
    let items = list["items"].as_array().into_iter().flatten();
    Ok(items.filter_map(|item| item["metadata"]["name"].as_str().map(str::to_owned)).collect())
}

fn kill(cluster: &Cluster, master: &Master) -> Result<(), Error> {
    cluster.signal(master.pid, Signal::SIGKILL)?;
    cluster.ended(master.pid)
}

fn config(cluster: &Cluster, master: &str) -> PathBuf {
    cluster.dir().join(master).join("config.json")
}

/// Removes everything that a master has on its disk.
fn empty(cluster: &Cluster, master: &str) -> Result<(), Error> {
    std::fs::remove_dir_all(cluster.dir().join(master)).map_err(Error::system("empty a folder"))
}

fn barque(program: &Path, arguments: &[&str], paths: &[(&str, &Path)]) -> Result<(), Error> {
    let mut command = Command::new(program);
    command.args(arguments);
    for (flag, path) in paths {
        command.arg(flag).arg(path);
    }
    let output = command.output().map_err(Error::system("run barque"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(Error::Answer(format!("barque {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_lost_in_the_middle_of_the_history_is_detected() {
        let now = Instant::now();
        let written = ["a", "b", "c", "d"].map(|name| Written { name: name.into(), began: now, acknowledged: now });
        let lost = |found: &[&str]| missing(&written, &found.iter().map(|name| (*name).to_owned()).collect());
        assert_eq!(lost(&["a", "b", "x"]), ["c", "d"]);
        for (found, sound) in
            [(&["a", "b", "c", "d"][..], true), (&["a"], true), (&[], true), (&["a", "b", "d"], false)]
        {
            assert_eq!(is_newest(&written, &lost(found)), sound, "{found:?}");
        }
    }
}
