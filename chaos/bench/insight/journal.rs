//! The journal's cost: the same writes to two clusters of this program, of which one is still at the level of an earlier
//! release and so has no journal.
//!
//! The speed of a shared machine drifts by more than the journal costs, so the clusters take short turns. Work that a
//! master does after its turn slows both; the masters' CPU time per write charges it to the right one, but includes what they
//! use when idle.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use chaos::figures::table;
use chaos::load::{Requests, drive};
use chaos::{Cluster, Error};
use client::{Call, Client, PatchKind};
use http::Method;
use serde_json::json;
use tokio::runtime::Runtime;

use super::{Arguments, PATIENCE, SHAPE, Site};
use crate::usage;

const WRITERS: usize = 64;
const TURN: Duration = Duration::from_millis(400);
/// The turns of each cluster, for each load.
const TURNS: usize = 30;
/// How long masters must be idle before a load begins.
const IDLE_WINDOW: Duration = Duration::from_secs(3);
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
    /// Creates come last, when the journal is full and has to drop an entry for each new one.
    const ALL: [(Self, &str); 3] = [(Self::Updates, "updates"), (Self::Mixed, "mixed"), (Self::Creates, "creates")];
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
    cpu_before: f64,
    busy: Duration,
}

impl Side {
    async fn new(cluster: &Cluster) -> Result<Self, Error> {
        let pids: Vec<i32> = cluster.masters()?.iter().map(|master| master.pid).collect();
        // The nodes report their pods' events for a while after the pods are ready.
        if !usage::wait_until_idle(&pids, IDLE_WINDOW, PATIENCE).await {
            return Err(Error::Answer("the masters did not become idle: measure while nothing else runs".into()));
        }
        Ok(Self {
            client: cluster.master_client(&cluster.leader()?.name)?,
            cpu_before: usage::cpu_seconds(&pids),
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

    /// Writes per second, and per second of the masters' CPU time.
    fn rates(&self) -> [f64; 2] {
        let writes = self.sent.iter().map(|sent| sent.load(Ordering::Relaxed)).sum::<u64>() as f64;
        [writes / self.busy.as_secs_f64(), writes / (usage::cpu_seconds(&self.pids) - self.cpu_before)]
    }

    async fn has_journal(&self) -> Result<bool, Error> {
        match self.client.json(Call::new(Method::POST, "/barque/v1/history").json(&json!({"limit": 1}))).await {
            Err(error) if error.code() == Some(409) => Ok(false),
            answer => Ok(answer.map(|_| true)?),
        }
    }
}

/// The [`Side::rates`] of the second site, relative to those of the first.
async fn compare(sites: &[Site; 2], load: Load, what: &str) -> Result<[f64; 2], Error> {
    let mut sides: [Side; 2] = tokio::try_join!(Side::new(&sites[0].cluster), Side::new(&sites[1].cluster))?.into();
    if sides[0].has_journal().await? || !sides[1].has_journal().await? {
        return Err(Error::Answer("only the second cluster may have a journal: name a release without one".into()));
    }
    for turn in 0..TURNS {
        for index in [turn % 2, 1 - turn % 2] {
            sides[index].turn(load, what).await?;
        }
    }
    sites.iter().try_for_each(|site| site.cluster.settle())?;
    let [without, with] = [sides[0].rates(), sides[1].rates()];
    eprintln!("{what} per second: {:.0} without the journal, {:.0} with it", without[0], with[0]);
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
