//! Users' mistakes overload masters that have little memory. The masters must stay up, and serve everybody else.
//!
//! Each load gets a new cluster. The viewer and the bystander both call the leader, which also runs the controllers.
//!
//! The load `runaway` is a Deployment with a million replicas, which is scaled down at the end. In `lists`, a viewer
//! keeps 200 lists of 45 MB in flight, with and without gzip. In `watches`, the viewer opens 1,000 watches, reads
//! nothing, and replaces them every minute, while one object changes each second. The load `together` is all three.
//!
//! No master may be killed, no election may happen, and no node may become `NotReady`. The bystander does not retry,
//! and none of its writes may fail. Of those writes, 99% must take less than a second, and the replacement of a deleted
//! pod must run within five seconds.

mod bystander;
mod loads;
mod readers;
mod site;

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use harness::figures::{Samples, table};
use harness::fixture::Access;
use harness::{Cluster, Error, Timers, interruption};

use self::bystander::Writes;
use self::loads::Load;
use self::readers::Viewer;
use self::site::Site;
use super::{check, workload};

const MEMORY_MIB: u64 = 1_024;
const WRITE_P99_MS_MAX: f64 = 1_000.0;
const REPLACEMENT_MS_MAX: f64 = 5_000.0;
const PROGRESS_EVERY: Duration = Duration::from_secs(20);

/// The arguments of the scenario.
#[derive(Debug, Clone, clap::Args)]
pub struct Overload {
    /// Duration of each load
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// Only this load; may be repeated
    #[arg(long, value_name = "LOAD")]
    only: Vec<Load>,
    /// Memory of each master
    #[arg(long, default_value_t = MEMORY_MIB)]
    memory_mib: u64,
    /// For a busy machine: use long election timeouts, and ignore the targets for latency
    #[arg(long)]
    untimed: bool,
    /// The `barque` program [default: the one beside this program]
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
}

/// The measurements of one load.
struct Outcome {
    peak_mib: f64,
    elections: u64,
    nodes_stayed_ready: bool,
    writes: Writes,
    replacements: Samples,
    runaway_pods: u64,
    lists: u64,
    watches: u64,
    refusals: u64,
}

impl Overload {
    /// The form that `make chaos` runs without arguments.
    pub fn short() -> Self {
        Self { minutes: 2.0, only: vec![Load::Together], memory_mib: MEMORY_MIB, untimed: true, program: None }
    }

    /// Runs the loads, and returns whether every target was met.
    pub async fn run(&self) -> Result<bool, Error> {
        let program = self.program.clone().map_or_else(Cluster::binary_beside, Ok)?;
        let timers = if self.untimed { Timers::CALM } else { Timers::PRODUCTION };
        let loads = if self.only.is_empty() { Load::value_variants() } else { &self.only };
        site::prepare_world()?;
        let mut all_met = true;
        for &load in loads {
            eprintln!(
                "Overload ({}) for {} minutes, on masters with {} MiB.",
                load.name(),
                self.minutes,
                self.memory_mib
            );
            let mut site = Site::start(&program, self.memory_mib, timers).await?;
            let met = match measure(&mut site, load, crate::minutes_long(self.minutes)).await {
                Ok(outcome) => {
                    outcome.print(load);
                    outcome.meets_targets(load, !self.untimed)
                }
                // A killed master explains any other error.
                Err(error) => check(false, &site.peak_memory().err().unwrap_or(error).to_string()),
            };
            if !met {
                eprintln!("The logs are kept in {}.", site.keep_logs()?.display());
            }
            all_met &= met;
        }
        Ok(all_met)
    }
}

async fn measure(site: &mut Site, load: Load, duration: Duration) -> Result<Outcome, Error> {
    let admin = site.client()?;
    workload::ensure_with(&admin).await?;
    let leader = site.leader().await?;
    let viewer = Viewer::new(&site.add_user("viewer", "view")?, &leader)?;
    let bystander = Access::load(&site.add_user("bystander", "edit")?)?.client_at(&leader, None)?;
    let term = site.term().await?;
    let readiness = workload::readiness(&admin).await?;

    load.create_objects(&admin).await?;
    let end = Instant::now() + duration;
    let mut tasks = load.start_requests(&admin, &viewer, end);
    // The bystander has a runtime of its own, so that its latencies include no waiting behind the viewer's tasks.
    let bystanding = tokio::task::spawn_blocking(move || {
        harness::block_on(async || {
            let observing = async {
                let writing = bystander::write_until(&bystander, end);
                let (writes, replacements) = tokio::join!(writing, bystander::replace_pods_until(&bystander, end));
                Ok((writes, replacements?))
            };
            interruption::cancelling(Box::pin(observing)).await
        })
    });
    let survived = show_progress(site, end).await;
    tasks.shutdown().await;
    let observed = bystanding.await.map_err(|error| Error::Aborted(format!("the bystander failed: {error}")))?;
    survived?;
    let (writes, replacements) = observed?;

    let runaway_pods = if load.includes(Load::Runaway) { loads::scale_runaway_down(&admin).await? } else { 0 };
    Ok(Outcome {
        peak_mib: site.peak_memory()?,
        elections: site.term().await?.saturating_sub(term),
        nodes_stayed_ready: workload::readiness(&admin).await? == readiness,
        writes,
        replacements,
        runaway_pods,
        lists: viewer.lists.load(Ordering::Relaxed),
        watches: viewer.watches.load(Ordering::Relaxed),
        refusals: viewer.refusals.load(Ordering::Relaxed),
    })
}

/// Prints the masters' memory until `end`, and fails when one of them exits.
async fn show_progress(site: &mut Site, end: Instant) -> Result<(), Error> {
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        eprintln!("  {:>4} s left, peak memory {:.0} MiB", left.as_secs(), site.peak_memory()?);
        tokio::time::sleep(left.min(PROGRESS_EVERY)).await;
    }
    Ok(())
}

impl Outcome {
    fn print(&self, load: Load) {
        let latencies = &self.writes.latencies;
        let rows = [
            ("peak memory of a master, MiB", format!("{:.0}", self.peak_mib)),
            ("elections", self.elections.to_string()),
            ("pods of the runaway", self.runaway_pods.to_string()),
            ("viewer: lists / watches / 429s", format!("{} / {} / {}", self.lists, self.watches, self.refusals)),
            ("bystander: failed writes", format!("{} of {}", self.writes.failures.len(), latencies.len())),
            (
                "bystander: median / p99, ms",
                format!("{:.0} / {:.0}", latencies.quantile(0.5), latencies.quantile(0.99)),
            ),
            ("slowest replacement of a pod, ms", format!("{:.0}", self.replacements.worst())),
        ];
        println!("{}", table(&["load", &load.name()], &rows.map(|(name, value)| vec![name.to_owned(), value])));
    }

    fn meets_targets(&self, load: Load, timed: bool) -> bool {
        let mut met = check(self.elections == 0, "there is no election");
        met &= check(self.nodes_stayed_ready, "no node becomes NotReady");
        if let Some(first) = self.writes.failures.first() {
            met &= check(false, &format!("no write in another namespace fails; the first error: {first}"));
        }
        // These also show that the load has reached the master.
        met &= check(!load.includes(Load::Runaway) || self.runaway_pods > 0, "the runaway gets pods");
        met &= check(!load.includes(Load::Lists) || self.lists > 0, "some of the viewer's lists are served");
        met &= check(!load.includes(Load::Watches) || self.watches > 0, "some of the viewer's watches are accepted");
        if timed {
            met &= check(self.writes.latencies.quantile(0.99) < WRITE_P99_MS_MAX, "99% of writes take less than 1 s");
            met &= check(self.replacements.worst() <= REPLACEMENT_MS_MAX, "a deleted pod is replaced within 5 s");
        }
        met
    }
}
