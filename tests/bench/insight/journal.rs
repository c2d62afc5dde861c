//! The journal's cost: the same writes to two clusters of this program, of which one is still at the level of an earlier
//! release and so has no journal.
//!
//! The speed of a shared machine drifts by more than the journal costs, so the clusters take short turns. Work that a
//! master does after its turn slows both; the masters' CPU time per write charges it to the right one, but includes what they
//! use when idle. Both clusters get the same number of writes, so that they compact and flush equally often.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use client::{Call, Client, PatchKind};
use harness::figures::table;
use harness::load::{Requests, drive};
use harness::{Cluster, Error};
use http::Method;
use serde_json::json;
use tokio::runtime::Runtime;

use super::{Arguments, SHAPE, Site, idle_masters};
use crate::usage;

const WRITERS: usize = 64;
const TURN: Duration = Duration::from_millis(200);
/// The measured writes to each cluster, for each load.
const WRITES: u64 = 200_000;
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// What the writers do with ConfigMaps of 1 KiB.
#[derive(Clone, Copy)]
enum Load {
    /// Each changes its own.
    Updates,
    /// Each creates one, changes it twice, and deletes it.
    Mixed,
    Creates,
}

impl Load {
    /// Creates come last, because their objects stay.
    const ALL: [(Self, &str); 3] = [(Self::Updates, "updates"), (Self::Mixed, "mixed"), (Self::Creates, "creates")];

    /// The writes before the measurement. After them the journal drops an entry of this load for each new one, and the
    /// work that the load before has deferred is done.
    fn warm_up(self) -> u64 {
        match self {
            Self::Updates | Self::Mixed => 50_000,
            Self::Creates => 130_000,
        }
    }
}

struct Writer {
    client: Client,
    name: String,
    load: Load,
    /// The writes of this and earlier turns.
    sent: Arc<AtomicU64>,
}

impl Requests for Writer {
    async fn send(&mut self, _: u64) -> bool {
        let number = self.sent.fetch_add(1, Ordering::Relaxed);
        let (object, step) = match self.load {
            Load::Updates => (0, number.min(1)),
            Load::Mixed => (number / 4, number % 4),
            Load::Creates => (number, 0),
        };
        let name = format!("{}-{object}", self.name);
        let path = format!("{CONFIG_MAPS}/{name}");
        match step {
            0 => {
                let (metadata, data) = (json!({"name": name}), json!({"text": "x".repeat(1024)}));
                let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
                self.client.create(CONFIG_MAPS, &map).await.is_ok()
            }
            3 => self.client.delete(&path, None).await.is_ok(),
            _ => {
                let patch = json!({"data": {"count": number.to_string()}});
                self.client.patch(&path, PatchKind::Merge, &patch).await.is_ok()
            }
        }
    }
}

/// One cluster under one load.
struct Side {
    client: Client,
    pids: Vec<i32>,
    sent: Vec<Arc<AtomicU64>>,
    busy: Duration,
}

impl Side {
    async fn new(cluster: &Cluster) -> Result<Self, Error> {
        let pids = idle_masters(cluster).await?;
        Ok(Self {
            client: cluster.master_client(&cluster.leader()?.name)?,
            pids,
            sent: (0..WRITERS).map(|_| Arc::default()).collect(),
            busy: Duration::ZERO,
        })
    }

    async fn turn(&mut self, load: Load, what: &str) -> Result<(), Error> {
        let writer = |(id, sent)| Writer {
            client: self.client.clone(),
            name: format!("{what}-{id}"),
            load,
            sent: Arc::clone(sent),
        };
        let began = Instant::now();
        let outcome = drive(self.sent.iter().enumerate().map(writer).collect(), TURN).await?;
        self.busy += began.elapsed();
        if outcome.failed > 0 {
            Err(Error::Answer(format!("{} writes of {what} failed", outcome.failed)))
        } else {
            Ok(())
        }
    }

    fn writes(&self) -> u64 {
        self.sent.iter().map(|sent| sent.load(Ordering::Relaxed)).sum()
    }

    fn totals(&self) -> Totals {
        Totals { writes: self.writes(), busy: self.busy, cpu_seconds: usage::cpu_seconds(&self.pids) }
    }

    async fn has_journal(&self) -> Result<bool, Error> {
        match self.client.json(Call::new(Method::POST, "/barque/v1/history").json(&json!({"limit": 1}))).await {
            Err(error) if error.code() == Some(409) => Ok(false),
            answer => Ok(answer.map(|_| true)?),
        }
    }
}

/// What a [`Side`] has done and used so far.
struct Totals {
    writes: u64,
    busy: Duration,
    cpu_seconds: f64,
}

impl Totals {
    /// Writes per second, and per second of the masters' CPU time.
    fn rates_since(&self, earlier: &Self) -> [f64; 2] {
        let seconds = [(self.busy - earlier.busy).as_secs_f64(), self.cpu_seconds - earlier.cpu_seconds];
        seconds.map(|seconds| (self.writes - earlier.writes) as f64 / seconds)
    }
}

/// Gives each turn to the side that is behind, until both have reached `writes`.
async fn alternate(sides: &mut [Side; 2], load: Load, what: &str, writes: u64) -> Result<[Totals; 2], Error> {
    while let Some(behind) = sides.iter_mut().filter(|side| side.writes() < writes).min_by_key(|side| side.writes()) {
        behind.turn(load, what).await?;
    }
    Ok(sides.each_ref().map(Side::totals))
}

/// The rates of the second site, relative to those of the first.
async fn compare(sites: &[Site; 2], load: Load, what: &str) -> Result<[f64; 2], Error> {
    let mut sides: [Side; 2] = tokio::try_join!(Side::new(&sites[0].cluster), Side::new(&sites[1].cluster))?.into();
    if sides[0].has_journal().await? || !sides[1].has_journal().await? {
        return Err(Error::Answer("only the second cluster may have a journal: name a release without one".into()));
    }
    let before = alternate(&mut sides, load, what, load.warm_up()).await?;
    let after = alternate(&mut sides, load, what, load.warm_up() + WRITES).await?;
    let [without, with] = [0, 1].map(|side| after[side].rates_since(&before[side]));
    eprintln!(
        "{what} without and with the journal: {:.0} and {:.0} per second, {:.0} and {:.0} per CPU second",
        without[0], with[0], without[1], with[1]
    );
    Ok([with[0] / without[0], with[1] / without[1]])
}

/// Measures in new clusters for each run, and prints the table.
pub fn measure(runtime: &Runtime, program: &Path, earlier: &Path, arguments: &Arguments) -> Result<(), Error> {
    let mut ratios = Load::ALL.map(|_| Vec::new());
    for run in 0..arguments.runs {
        let without = Cluster::for_failover(earlier, SHAPE)?;
        without.barque(&["down"])?;
        let without = without.with_program(program);
        without.up()?;
        let fill = |cluster| Site::start(cluster, program.to_owned(), arguments.pods);
        let mut clusters = [without, Cluster::for_failover(program, SHAPE)?];
        // Neither is always the older one.
        clusters.rotate_left(usize::from(run % 2));
        let [first, second] = clusters;
        let mut sites = [fill(first)?, fill(second)?];
        sites.rotate_left(usize::from(run % 2));
        for ((load, what), ratios) in Load::ALL.into_iter().zip(&mut ratios) {
            ratios.push(runtime.block_on(compare(&sites, load, what))?);
        }
    }
    let row = |((_, what), ratios): ((Load, &str), &Vec<[f64; 2]>)| {
        let [throughput, cpu] = [0, 1].map(|figure| summary(ratios.iter().map(|ratio| ratio[figure]).collect()));
        vec![what.to_owned(), throughput, cpu, "0.95".to_owned()]
    };
    let rows: Vec<_> = Load::ALL.into_iter().zip(&ratios).map(row).collect();
    println!("{}", table(&["with the journal / without", "writes per second", "per CPU second", "allowed"], &rows));
    Ok(())
}

/// The median, and the range.
fn summary(mut ratios: Vec<f64>) -> String {
    ratios.sort_by(f64::total_cmp);
    let last = ratios.len() - 1;
    let median = ratios[last / 2].midpoint(ratios[last.div_ceil(2)]);
    format!("{median:.3} ({:.3} to {:.3})", ratios[0], ratios[last])
}
