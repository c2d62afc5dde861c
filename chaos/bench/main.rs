//! Benchmarks: durable writes beside etcd's, rollouts, the pod network, and volumes. The first two can be compared with another
//! build of Barque, in alternation on one machine.

mod barque;
mod network;
mod rollout;
mod volumes;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use chaos::figures::table;
use chaos::load::Outcome;
use chaos::{Cluster, Error, Shape, etcd};
use clap::{Parser, Subcommand};

/// Durable writes by 1, 16, 64 and 256 clients.
#[derive(Debug, Parser)]
#[command(name = "bench", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    what: Option<What>,
    #[command(flatten)]
    writes: Writes,
}

#[derive(Debug, Subcommand)]
enum What {
    /// The time until all pods of a Deployment are ready, with simulated containers
    Rollout(rollout::Rollout),
    /// Rules of Services beside iptables, names, and the throughput of VXLAN; needs root
    Network(network::Network),
    /// What a claim adds to the start of a pod, and PostgreSQL on a volume; needs Docker and root
    Volumes(volumes::Volumes),
}

#[derive(Debug, clap::Args)]
struct Writes {
    /// Seconds of each measurement
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Rounds; medians are shown
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Numbers of clients
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64, 256])]
    clients: Vec<usize>,
    /// Leave etcd out
    #[arg(long)]
    alone: bool,
    /// Another build of `barque` to measure in etcd's place
    #[arg(long, value_name = "PROGRAM", conflicts_with = "alone")]
    beside: Option<PathBuf>,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let outcome = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .worker_threads(2)
        .build()
        .map_err(Error::system("start the runtime"))
        .and_then(|runtime| runtime.block_on(measure(&cli)));
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn measure(cli: &Cli) -> Result<(), Error> {
    match &cli.what {
        Some(What::Rollout(rollout)) => rollout::measure(rollout).await,
        Some(What::Network(network)) => network::measure(network),
        Some(What::Volumes(volumes)) => volumes::measure(volumes),
        None => writes(&cli.writes).await,
    }
}

/// What this build's writes are compared with.
enum Other {
    Etcd(etcd::Trio),
    Build(Cluster),
}

impl Other {
    async fn start(cli: &Writes, shape: Shape) -> Result<Option<Self>, Error> {
        match &cli.beside {
            Some(program) => Ok(Some(Self::Build(Cluster::for_failover(program, shape)?))),
            None if cli.alone => Ok(None),
            None => Ok(Some(Self::Etcd(etcd::Trio::start().await?))),
        }
    }

    async fn writes(&self, clients: usize, duration: Duration, round: usize) -> Result<Outcome, Error> {
        match self {
            Self::Etcd(trio) => trio.puts(clients, duration, round).await,
            Self::Build(cluster) => barque::creates(cluster, clients, duration, round).await,
        }
    }
}

async fn writes(cli: &Writes) -> Result<(), Error> {
    let shape = Shape { masters: 3, nodes: 0, runtime: "sim" };
    let cluster = Cluster::for_failover(&Cluster::binary_beside()?, shape)?;
    let other = Other::start(cli, shape).await?;
    let duration = Duration::from_secs(cli.seconds);
    let mut rows = Vec::new();
    for &clients in &cli.clients {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for round in 0..cli.rounds {
            if let Some(other) = &other {
                theirs.push(other.writes(clients, duration, round).await?);
            }
            ours.push(barque::creates(&cluster, clients, duration, round).await?);
        }
        let (ours, theirs) = (Outcome::median(&ours), Outcome::median(&theirs));
        let ratio = if theirs.rate > 0.0 { format!("{:.2}", ours.rate / theirs.rate) } else { "-".to_owned() };
        rows.push(vec![
            clients.to_string(),
            format!("{:.0}", ours.rate),
            format!("{:.1} / {:.1}", ours.p50_ms, ours.p99_ms),
            format!("{:.0}", theirs.rate),
            format!("{:.1} / {:.1}", theirs.p50_ms, theirs.p99_ms),
            ratio,
            format!("{}", ours.failed + theirs.failed),
        ]);
    }
    let theirs = if cli.beside.is_some() { "beside/s" } else { "etcd/s" };
    let header = ["clients", "barque/s", "p50 / p99 ms", theirs, "p50 / p99 ms", "ratio", "failed"];
    println!("{}", table(&header, &rows));
    Ok(())
}
