//! The write throughput of two clusters, to within a few percent.
//!
//! The speed of a shared machine drifts by more than that, so the clusters take short turns. Work that a
//! master does after its turn slows both; the masters' CPU time per write charges it to the right one, but includes what they
//! use when idle. Both clusters get the same number of writes, so that they compact and flush equally often.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use client::{Client, PatchKind};
use harness::figures::table;
use harness::load::{Requests, drive};
use harness::{Cluster, Error, Shape};
use serde_json::json;

use crate::usage;

const SHAPE: Shape = Shape { masters: 3, nodes: 0, runtime: "sim" };
const TURN: Duration = Duration::from_millis(200);
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The other build of `barque`
    #[arg(long, value_name = "PROGRAM")]
    beside: PathBuf,
    /// The `barque` program to measure [default: the one beside this program]
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    #[command(flatten)]
    volume: Volume,
    /// Runs, each on new clusters
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
}

/// How much is written.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Volume {
    /// Measured writes to each cluster, for each load; the warm-up is in proportion
    #[arg(long, default_value_t = Self::DEFAULT.writes, value_parser = clap::value_parser!(u64).range(1..))]
    writes: u64,
    /// Clients, each with one write in flight
    #[arg(long, default_value_t = Self::DEFAULT.clients, value_parser = clap::value_parser!(u16).range(1..))]
    clients: u16,
}

impl Volume {
    pub const DEFAULT: Self = Self { writes: 200_000, clients: 64 };
}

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

    /// The writes before the measured ones. With [`Volume::DEFAULT`], the journal then drops an entry of this load
    /// for each new one, and the work that the load before has deferred is done.
    fn warm_up(self, measured: u64) -> u64 {
        match self {
            Self::Updates | Self::Mixed => measured / 4,
            Self::Creates => measured * 13 / 20,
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
    async fn new(cluster: &Cluster, clients: u16) -> Result<Self, Error> {
        let pids = usage::idle_masters(cluster).await?;
        Ok(Self {
            client: cluster.master_client(&cluster.leader()?.name)?,
            pids,
            sent: (0..clients).map(|_| Arc::default()).collect(),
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

/// Writes per second and per CPU second of one cluster, relative to those of another: for each load, those of each run.
#[derive(Default)]
pub struct Ratios([Vec<[f64; 2]>; 3]);

impl Ratios {
    /// Measures one run of `subject`, relative to `baseline`.
    pub async fn measure(&mut self, baseline: &Cluster, subject: &Cluster, volume: Volume) -> Result<(), Error> {
        let Volume { writes, clients } = volume;
        for ((load, what), ratios) in Load::ALL.into_iter().zip(&mut self.0) {
            let mut sides: [Side; 2] =
                tokio::try_join!(Side::new(baseline, clients), Side::new(subject, clients))?.into();
            let before = alternate(&mut sides, load, what, load.warm_up(writes)).await?;
            let measured = before.iter().map(|side| side.writes).max().unwrap_or(0) + writes;
            let after = alternate(&mut sides, load, what, measured).await?;
            let [other, own] = [0, 1].map(|side| after[side].rates_since(&before[side]));
            eprintln!(
                "{what}: {:.0} against {:.0} per second, {:.0} against {:.0} per CPU second",
                own[0], other[0], own[1], other[1]
            );
            ratios.push([own[0] / other[0], own[1] / other[1]]);
        }
        Ok(())
    }

    pub fn print(&self, title: &str) {
        let row = |((_, what), ratios): ((Load, &str), &Vec<[f64; 2]>)| {
            let [throughput, cpu] = [0, 1].map(|figure| summary(ratios.iter().map(|ratio| ratio[figure]).collect()));
            vec![what.to_owned(), throughput, cpu]
        };
        let rows: Vec<_> = Load::ALL.into_iter().zip(&self.0).map(row).collect();
        println!("{}", table(&[title, "writes per second", "per CPU second"], &rows));
    }
}

/// Starts two things, in an order that changes with each run, so that neither is always the older one.
pub fn start_both<A, T>(run: u16, mut both: [A; 2], start: impl Fn(A) -> Result<T, Error>) -> Result<[T; 2], Error> {
    both.rotate_left(usize::from(run % 2));
    let [first, second] = both;
    let mut started = [start(first)?, start(second)?];
    started.rotate_left(usize::from(run % 2));
    Ok(started)
}

/// Compares two builds in new clusters for each run, and prints the table.
pub fn measure(arguments: &Arguments) -> Result<(), Error> {
    let runtime = tokio::runtime::Runtime::new().map_err(Error::system("start a runtime"))?;
    let find = |path: &PathBuf| path.canonicalize().map_err(Error::system(format!("find {}", path.display())));
    let (beside, program) =
        (find(&arguments.beside)?, arguments.program.as_ref().map_or_else(Cluster::binary_beside, find)?);
    let mut ratios = Ratios::default();
    for run in 0..arguments.runs {
        let [other, own] = start_both(run, [&beside, &program], |program| Cluster::for_failover(program, SHAPE))?;
        runtime.block_on(ratios.measure(&other, &own, arguments.volume))?;
    }
    ratios.print("this build / the other");
    Ok(())
}

/// The median, and the range.
fn summary(mut ratios: Vec<f64>) -> String {
    ratios.sort_by(f64::total_cmp);
    let last = ratios.len() - 1;
    let median = ratios[last / 2].midpoint(ratios[last.div_ceil(2)]);
    format!("{median:.3} ({:.3} to {:.3})", ratios[0], ratios[last])
}
