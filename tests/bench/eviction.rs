//! The eviction benchmark: pods that take all memory, CPU, process ids or disk space of a node, and what their neighbors
//! and the masters on the same machine and disk notice.

use std::time::{Duration, Instant};

use harness::figures::{Samples, table};
use harness::small_node::{NODE, Size, SmallNode};
use harness::{Cluster, Error, Timers};
use serde_json::{Value, json};

const PATIENCE: Duration = Duration::from_secs(120);
const NEIGHBORS: [&str; 3] = ["neighbor-1", "neighbor-2", "neighbor-3"];
const PIDS: u64 = 2_000;
/// What the slow memory hog takes four times a second.
const STEP_MIB: u64 = 8;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Runs of each hog, on one cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    /// Memory of the node's pods, in MiB
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u64).range(256..))]
    memory_mib: u64,
    /// Size of the disk that the node shares with the masters, in MiB
    #[arg(long, default_value_t = 4096, value_parser = clap::value_parser!(u64).range(1024..))]
    disk_mib: u64,
    /// Seconds for which the CPU hog runs
    #[arg(long, default_value_t = 20)]
    cpu_seconds: u64,
}

/// A pod that takes a resource. Its script creates the file `$BEGUN` when the time starts to count.
struct Hog {
    what: &'static str,
    script: String,
    is_evicted: bool,
}

fn hogs(arguments: &Arguments) -> [Hog; 6] {
    // Two steps before the default threshold, because the neighbors use some memory too.
    let steps = (arguments.memory_mib - (arguments.memory_mib / 10).min(100)) / (STEP_MIB + 1) - 2;
    let slow = format!(
        "i=0; while :; do i=$((i+1)); [ $i = {steps} ] && : >$BEGUN; \
         (busybox dd if=/dev/zero bs={STEP_MIB}M count=1 | sleep 1000) & sleep 0.25; done"
    );
    let spinners = 8 * std::thread::available_parallelism().map_or(1, usize::from);
    let many = |count: u64, what: &str| format!(": >$BEGUN; (for i in $(busybox seq {count}); do {what} & done)");
    let hog = |what, script, is_evicted| Hog { what, script, is_evicted };
    [
        hog("memory, 32 MiB/s", slow, true),
        hog("memory, at full speed", ": >$BEGUN; exec busybox tail /dev/zero".to_owned(), true),
        hog("CPU", many(spinners as u64, "(while :; do :; done)"), false),
        hog("process ids", many(2 * PIDS, "sleep 1000"), true),
        hog("disk space, by writing", ": >$BEGUN; busybox dd if=/dev/zero of=/data/file bs=1M".to_owned(), true),
        // The call fails, and the file keeps every block that was free.
        hog("disk space, by fallocate", ": >$BEGUN; busybox fallocate -l 1000G /data/file".to_owned(), true),
    ]
}

/// What must stay as it is.
struct Calm {
    neighbors: Vec<Value>,
    term: u64,
    ready: Value,
    masters: Vec<i32>,
}

impl Calm {
    fn read(node: &SmallNode) -> Result<Self, Error> {
        let neighbor = |name: &&str| {
            let status = node.status(&format!("pod/{name}"))?;
            Ok(json!([status["phase"], status["containerStatuses"][0]["state"]]))
        };
        let status = node.status(&format!("node/{NODE}"))?;
        let ready = status["conditions"].as_array().into_iter().flatten().find(|it| it["type"] == "Ready");
        Ok(Self {
            neighbors: NEIGHBORS.iter().map(neighbor).collect::<Result<_, Error>>()?,
            term: node.cluster.term()?,
            ready: ready.map(|it| json!([it["status"], it["lastTransitionTime"]])).unwrap_or_default(),
            masters: node.cluster.masters()?.iter().map(|master| master.pid).collect(),
        })
    }

    /// Neighbors that restarted or ended, elections, whether the node was NotReady, and masters that stopped.
    fn faults_until(&self, later: &Self) -> [u64; 4] {
        [
            self.neighbors.iter().zip(&later.neighbors).filter(|(one, other)| one != other).count() as u64,
            later.term.saturating_sub(self.term),
            u64::from(self.ready != later.ready),
            self.masters.iter().filter(|pid| !later.masters.contains(pid)).count() as u64,
        ]
    }
}

/// Runs each hog, and prints a table.
pub fn measure(arguments: &Arguments) -> Result<(), Error> {
    let size = Size { memory_mib: arguments.memory_mib, pids: PIDS, disk_mib: arguments.disk_mib };
    let config = json!({"eviction": {"transitionSeconds": 1}});
    let node = SmallNode::start(&Cluster::binary_beside()?, 3, Timers::PRODUCTION, size, config)?;
    node.run(&NEIGHBORS.map(|name| node.neighbor(name)))?;
    let mut rows = Vec::new();
    for (number, hog) in hogs(arguments).iter().enumerate() {
        let (mut times, mut faults) = (Samples::default(), [0; 4]);
        for run in 0..arguments.runs {
            let before = Calm::read(&node)?;
            times.add(run_hog(&node, &format!("hog-{number}-{run}"), hog, arguments)?);
            for (sum, count) in faults.iter_mut().zip(before.faults_until(&Calm::read(&node)?)) {
                *sum += count;
            }
        }
        let seconds = format!("{:.1} / {:.1}", times.quantile(0.5) / 1_000.0, times.worst() / 1_000.0);
        let first = [hog.what.to_owned(), if hog.is_evicted { seconds } else { "not evicted".to_owned() }];
        let row: Vec<String> = first.into_iter().chain(faults.map(|count| count.to_string())).collect();
        eprintln!("bench: {}", row.join("; "));
        rows.push(row);
    }
    let header = [
        "a pod takes all",
        "Evicted after, s (median / worst)",
        "neighbors restarted",
        "elections",
        "NotReady",
        "masters stopped",
    ];
    println!("{}", table(&header, &rows));
    Ok(())
}

/// Returns the time until the API shows the hog as evicted.
fn run_hog(node: &SmallNode, name: &str, hog: &Hog, arguments: &Arguments) -> Result<Duration, Error> {
    node.run(&[node.pod(name, &format!("BEGUN=/signals/{name}.begun; {}", hog.script))])?;
    node.release(name)?;
    let marker = node.signals().join(format!("{name}.begun"));
    node.cluster.wait("the hog to begin", PATIENCE, || Ok(marker.exists().then_some(())))?;
    let begun = Instant::now();
    if hog.is_evicted {
        let status = node.wait_for_phase(name, "Failed")?;
        if status["reason"] != "Evicted" {
            return Err(Error::Answer(format!("{name} was not evicted: {status}")));
        }
    } else {
        std::thread::sleep(Duration::from_secs(arguments.cpu_seconds));
    }
    let took = begun.elapsed();
    node.cluster.kubectl(&["delete", "pod", name])?;
    node.cluster.wait("the end of the pressure", PATIENCE, || {
        let status = node.status(&format!("node/{NODE}"))?;
        let holds =
            |it: &Value| it["status"] == "True" && it["type"].as_str().is_some_and(|it| it.ends_with("Pressure"));
        Ok((!status["conditions"].as_array().into_iter().flatten().any(holds)).then_some(()))
    })?;
    Ok(took)
}
