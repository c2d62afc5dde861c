//! The benchmark of `kubectl top`: how soon it answers, and how far its figures are from a known load.

use std::path::Path;
use std::time::{Duration, Instant};

use harness::figures::{Samples, table};
use harness::{Cluster, Error, IMAGE, Shape};
use nix::sys::signal::Signal;
use serde_json::json;

const SHAPE: Shape = Shape { masters: 3, nodes: 3, runtime: "docker" };
const PATIENCE: Duration = Duration::from_secs(120);
/// The load: the CPU limit of a container that spins, and what it keeps in a volume in memory.
const MILLICORES: f64 = 500.0;
const MEBIBYTES: f64 = 256.0;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Runs, each on a new cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    /// Samples of the load in each run
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    samples: u16,
}

#[derive(Default)]
struct Measured {
    start: Samples,
    new_pod: Samples,
    failover: Samples,
    /// Millicores and mebibytes of each sample.
    loads: Vec<(f64, f64)>,
}

/// Measures all runs, and prints a table of times and one of errors.
pub fn measure(arguments: &Arguments) -> Result<(), Error> {
    harness::ensure_image()?;
    let (program, mut measured) = (Cluster::binary_beside()?, Measured::default());
    for _ in 0..arguments.runs {
        run(&program, arguments.samples, &mut measured)?;
    }
    let time = |what: &str, samples: &Samples| {
        let seconds = format!("{:.1} / {:.1}", samples.quantile(0.5) / 1_000.0, samples.worst() / 1_000.0);
        vec![what.to_owned(), seconds, "15".to_owned()]
    };
    let rows = [
        time("all nodes, from barque up", &measured.start),
        time("a new pod, from kubectl create", &measured.new_pod),
        time("all nodes and the pod, from the leader's death", &measured.failover),
    ];
    println!("{}", table(&["until kubectl top shows", "s (median / worst)", "allowed, s"], &rows));
    let error = |what: &str, known: f64, figure: fn(&(f64, f64)) -> f64| {
        let errors = measured.loads.iter().map(|load| (figure(load) - known).abs() / known * 100.0);
        vec![what.to_owned(), known.to_string(), format!("{:.1}", errors.fold(0.0, f64::max)), "10".to_owned()]
    };
    let rows = [error("CPU, millicores", MILLICORES, |load| load.0), error("memory, MiB", MEBIBYTES, |load| load.1)];
    println!("{}", table(&["kubectl top pod", "known load", "worst error, %", "allowed, %"], &rows));
    Ok(())
}

fn run(program: &Path, samples: u16, measured: &mut Measured) -> Result<(), Error> {
    let began = Instant::now();
    let cluster = Cluster::for_failover(program, SHAPE)?;
    wait_for_nodes(&cluster)?;
    measured.start.add(began.elapsed());

    let began = Instant::now();
    create_load(&cluster)?;
    wait_for_load(&cluster)?;
    measured.new_pod.add(began.elapsed());

    // The first sample may cover the start of the container.
    let mut sampled = wait_for_sample_after(&cluster, "")?;
    for _ in 0..samples {
        sampled = wait_for_sample_after(&cluster, &sampled)?;
        measured.loads.push(wait_for_load(&cluster)?);
    }

    let leader = cluster.leader()?;
    let began = Instant::now();
    cluster.signal(leader.pid, Signal::SIGKILL)?;
    cluster.ended(leader.pid)?;
    wait_for_nodes(&cluster)?;
    wait_for_load(&cluster)?;
    measured.failover.add(began.elapsed());
    Ok(())
}

fn create_load(cluster: &Cluster) -> Result<(), Error> {
    let script = format!("busybox dd if=/dev/zero of=/memory/ballast bs=1M count={MEBIBYTES} && while :; do :; done");
    let limits = json!({"cpu": format!("{MILLICORES}m"), "memory": format!("{}Mi", 2.0 * MEBIBYTES)});
    let container = json!({"name": "main", "image": IMAGE, "command": ["sh", "-c", script],
        "resources": {"limits": limits}, "volumeMounts": [{"name": "memory", "mountPath": "/memory"}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "load"}, "spec": {
        "terminationGracePeriodSeconds": 1, "containers": [container],
        "volumes": [{"name": "memory", "emptyDir": {"medium": "Memory"}}]}});
    let path = cluster.dir().join("load.json");
    std::fs::write(&path, pod.to_string()).map_err(Error::system("write the manifest"))?;
    cluster.kubectl(&["create", "-f", &path.display().to_string()]).map(drop)
}

/// The millicores and mebibytes of each row of `kubectl top` that has them.
fn top(cluster: &Cluster, what: &str) -> Result<Vec<(f64, f64)>, Error> {
    let figures = |row: &str| {
        let figure = |unit: &str| row.split_whitespace().find_map(|word| word.strip_suffix(unit)?.parse::<f64>().ok());
        figure("m").zip(figure("Mi"))
    };
    Ok(cluster.kubectl(&["top", what, "--no-headers"])?.lines().filter_map(figures).collect())
}

fn wait_for_nodes(cluster: &Cluster) -> Result<(), Error> {
    let is_complete = |rows: Vec<(f64, f64)>| rows.len() == usize::from(SHAPE.nodes);
    cluster.wait("the usage of all nodes", PATIENCE, || Ok(is_complete(top(cluster, "nodes")?).then_some(())))
}

fn wait_for_load(cluster: &Cluster) -> Result<(f64, f64), Error> {
    cluster.wait("the usage of the pod", PATIENCE, || Ok(top(cluster, "pods")?.pop()))
}

/// The timestamp of the pod's next sample.
fn wait_for_sample_after(cluster: &Cluster, previous: &str) -> Result<String, Error> {
    let wait = testkit::Wait::new("the next sample").within(PATIENCE).every(Duration::from_secs(1));
    Ok(wait.poll(|| {
        let timestamp = cluster.kubectl(&["get", "podmetrics", "load", "-o", "jsonpath={.timestamp}"]);
        timestamp.ok().filter(|timestamp| timestamp != previous)
    })?)
}
