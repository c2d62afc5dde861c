//! Growth from one master to three, while a client writes twenty times a second. Measured is the longest time without a write.

use std::time::Duration;

use harness::figures::{Samples, longest, table};
use harness::{Cluster, Error, Probe, Shape};
use tokio::time::Instant;

use super::check;

/// Longest time without a write that two joins may cause, in milliseconds.
const GAP_MAX_MS: f64 = 2_000.0;
/// How long the new masters may take to vote, and the writer to write again.
const PATIENCE: Duration = Duration::from_secs(30);

/// Lets so many clusters grow.
pub async fn measure(runs: usize) -> Result<bool, Error> {
    let (mut gaps, mut held) = (Samples::default(), true);
    for _ in 0..runs {
        let cluster =
            Cluster::for_failover(&Cluster::binary_beside()?, Shape { masters: 3, nodes: 1, runtime: "sim" })?;
        // A local cluster keeps its shape: `barque up` has the missing masters join again.
        for master in &cluster.masters()?[1..] {
            held &= super::removal::remove(&cluster, &master.name)?;
            cluster.ended(master.pid)?;
            std::fs::remove_dir_all(cluster.dir().join(&master.name)).map_err(Error::system("empty a folder"))?;
        }
        let probe = Probe::steady(cluster.master_client("master-1")?, "growth");
        probe.first_after(Instant::now(), PATIENCE).await?;
        cluster.up()?;
        cluster.wait("three votes", PATIENCE, || Ok((cluster.status()?["tolerates"] == 1).then_some(())))?;
        probe.first_after(Instant::now(), PATIENCE).await?;
        let (written, failures) = probe.finish().await;
        gaps.add(longest(&written));
        let found = cluster.kubectl(&["--context", "master-3", "get", "configmaps", "-o", "name"])?;
        let is_there = |name: &str| found.lines().any(|line| line.strip_prefix("configmap/") == Some(name));
        held &= check(failures == 0 && written.iter().all(|one| is_there(&one.name)), "a new master has each write");
    }
    let row = vec![runs.to_string(), format!("{:.0}", gaps.quantile(0.5)), format!("{:.0}", gaps.worst())];
    println!("{}", table(&["clusters grown", "longest time without a write, ms (median)", "worst"], &[row]));
    Ok(check(gaps.worst() <= GAP_MAX_MS, "writes never stop for more than 2 s") && held)
}
