//! Removal of leaders: `barque master remove` while a client writes twenty times a second. Measured is the longest time
//! without a write.

use std::process::Command;
use std::time::Duration;

use harness::figures::{Samples, longest, table};
use harness::{Cluster, Error, Probe, Shape};
use tokio::time::Instant;

use super::check;

/// Longest time without a write that a removal may cause, in milliseconds.
const GAP_MAX_MS: f64 = 1_000.0;
/// Masters of a cluster, and how many of them are removed before the next cluster is made.
const MASTERS: u8 = 5;
const REMOVED: usize = 3;
/// How long the writer may take to write again.
const PATIENCE: Duration = Duration::from_secs(30);

/// Removes so many leaders, or a few more.
pub async fn measure(runs: usize) -> Result<bool, Error> {
    let (mut gaps, mut held) = (Samples::default(), true);
    while gaps.len() < runs {
        let program = Cluster::binary_beside()?;
        let cluster = Cluster::for_failover(&program, Shape { masters: MASTERS, nodes: 1, runtime: "sim" })?;
        for _ in 0..REMOVED {
            let leader = cluster.leader()?;
            let probe = Probe::steady(cluster.gateway_client()?, &format!("removal-{}", gaps.len()));
            probe.first_after(Instant::now(), PATIENCE).await?;
            held &= remove(&cluster, &leader.name)?;
            probe.first_after(Instant::now(), PATIENCE).await?;
            let (written, failures) = probe.finish().await;
            gaps.add(longest(&written));
            held &= check(failures == 0, "each write succeeds after repeats");
        }
    }
    let row = [gaps.len().to_string(), format!("{:.0}", gaps.quantile(0.5)), format!("{:.0}", gaps.worst())];
    println!("{}", table(&["leaders removed", "longest time without a write, ms (median)", "worst"], &[row.to_vec()]));
    held &= check(gaps.worst() <= GAP_MAX_MS, "writes never stop for more than 1 s");
    Ok(held)
}

/// Runs `barque master remove`, and tells whether it succeeded.
pub fn remove(cluster: &Cluster, master: &str) -> Result<bool, Error> {
    let mut remove = Command::new(Cluster::binary_beside()?);
    remove.args(["master", "remove", master, "--kubeconfig"]).arg(cluster.kubeconfig());
    let output = remove.output().map_err(Error::system("run barque"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    Ok(check(output.status.success(), &format!("{master} is removed: {said}")))
}
