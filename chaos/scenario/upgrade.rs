//! Rolling upgrades: masters of one release are replaced by those of another, one after the other, and back again, while a
//! client writes twenty times a second. Measured is the longest time without a write at each step.

use std::path::Path;
use std::time::Duration;

use harness::figures::{Samples, longest, table};
use harness::{Cluster, Error, Master, Probe, Shape};
use nix::sys::signal::Signal;
use tokio::time::Instant;

use super::check;

/// Longest time without a write that a step may cause, in milliseconds.
const GAP_MAX_MS: f64 = 2_000.0;
/// How long the writer may take to write again after a step.
const PATIENCE: Duration = Duration::from_secs(30);

/// Upgrades a cluster of `old` to `new` and back, until `steps` masters have been replaced in each direction.
pub async fn measure(old: &Path, new: &Path, steps: usize) -> Result<bool, Error> {
    let mut cluster = Cluster::for_failover(old, Shape { masters: 3, nodes: 1, runtime: "sim" })?;
    let (mut there, mut back) = (Samples::default(), Samples::default());
    let mut held = true;
    let mut done = 0;
    while done < steps {
        for (program, gaps) in [(new, &mut there), (old, &mut back)] {
            cluster = cluster.with_program(program);
            let mut masters = cluster.masters()?;
            // As `barque upgrade check` orders them.
            masters.sort_by_key(|master| master.role == "leader");
            for master in masters {
                held &= step(&cluster, &master, gaps, &format!("{done}-{}", gaps.len())).await?;
            }
        }
        done += 3;
    }
    let row = |name: &str, gaps: &Samples| {
        vec![
            name.to_owned(),
            gaps.len().to_string(),
            format!("{:.0}", gaps.quantile(0.5)),
            format!("{:.0}", gaps.worst()),
        ]
    };
    let rows = [row("to the other release", &there), row("back", &back)];
    println!("{}", table(&["masters replaced, one at a time", "steps", "longest gap, ms (median)", "worst"], &rows));
    held &= check(there.worst().max(back.worst()) <= GAP_MAX_MS, "writes never stop for more than 2 s");
    Ok(held)
}

/// Replaces one master, and adds the longest time without a write.
async fn step(cluster: &Cluster, master: &Master, gaps: &mut Samples, name: &str) -> Result<bool, Error> {
    let probe = Probe::steady(cluster.gateway_client()?, &format!("upgrade-{name}-{}", gaps.len()));
    probe.first_after(Instant::now(), PATIENCE).await?;
    cluster.signal(master.pid, Signal::SIGTERM)?;
    cluster.ended(master.pid)?;
    cluster.up()?;
    probe.first_after(Instant::now(), PATIENCE).await?;
    let (written, failures) = probe.finish().await;
    gaps.add(longest(&written));
    Ok(check(failures == 0, "each write succeeds after repeats"))
}
