//! Benchmarks: Barque's control plane beside Kubernetes' and etcd, large clusters of hollow nodes, container starts
//! beside Swarm's, failures beside Nomad's, the pod network, and volumes. docs/internals/benchmarks.md describes them.

mod access;
mod api;
mod autoscaling;
mod backups;
mod cluster;
mod decision;
mod eviction;
mod failover;
mod failures;
mod footprint;
mod insight;
mod manifests;
mod network;
mod operations;
mod options;
mod plane;
mod policies;
mod preemption;
mod rebalancing;
mod regression;
mod report;
mod requests;
mod results;
mod rollout;
mod scale;
mod scheduling;
mod swarm;
mod top;
mod tracker;
mod usage;
mod volumes;
mod watches;
mod writes;

use std::ffi::OsStr;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use harness::{Error, interruption};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::api::failed;
use crate::options::Options;
use crate::results::Results;

/// The allocator of `barque`, so that agents in this process cost what real ones do.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Without a subcommand: requests, scheduling and operations.
#[derive(Debug, Parser)]
#[command(name = "bench", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    what: Option<What>,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    requests: requests::Arguments,
    #[command(flatten)]
    scheduling: scheduling::Arguments,
    #[command(flatten)]
    operations: operations::Arguments,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Creates, updates, gets, lists and watches, beside Kubernetes and etcd
    Requests(With<requests::Arguments>),
    /// The write throughput of two builds, in short turns
    Writes(writes::Arguments),
    /// Pods bound per second, and their CPU and memory, as a cluster fills; beside Kubernetes
    Scheduling(With<scheduling::Arguments>),
    /// The scheduler's decision alone, without a cluster
    Decision(With<decision::Arguments>),
    /// The time until an important pod is nominated in a full cluster, or the choice of victims; beside Kubernetes
    Preemption(With<preemption::Arguments>),
    /// The time of a rebalancing plan, and the scheduler's latency beside it; only prints its results
    Rebalancing(With<rebalancing::Arguments>),
    /// Idle cost, a rolling update and the leader's death, beside Kubernetes
    Operations(With<operations::Arguments>),
    /// Recovery from the failure of the leader and of a node, beside etcd and Nomad; only prints its results
    Failures(With<failures::Arguments>),
    /// Thousands of hollow nodes: start, steady state, and the death of the leader and of nodes
    Scale(With<scale::Arguments>),
    /// What 300 nodes with the traffic of real agents cost, steady and in a rollout; needs Docker and root, or --no-agent
    Cluster(With<cluster::Arguments>),
    /// The time until all pods of a Deployment are ready on real agents; beside Docker Swarm or a kubelet
    Rollout(With<rollout::Arguments>),
    /// The main figures beside an earlier release, in about ten minutes; fails if one is clearly worse
    Regression(regression::Arguments),
    /// Pods that take all memory, CPU, process ids or disk space beside masters; needs Docker and root
    Eviction(eviction::Arguments),
    /// Write the tables and plots from saved results
    Report(Options),
    /// The memory and CPU of an agent that runs 100 pods and is scraped; needs Docker
    Footprint(footprint::Arguments),
    /// How soon `kubectl top` answers, and its error against a known load; needs Docker
    Top(top::Arguments),
    /// `why`, `plan`, the dashboard and the journal among 5,000 pods
    Insight(insight::Arguments),
    /// Rules of Services beside iptables, names, and the throughput of VXLAN; needs root
    Network(network::Network),
    /// What NetworkPolicies add to a new connection, and how soon a change holds on all nodes; needs Docker and root
    Policies(policies::Arguments),
    /// What a claim adds to the start of a pod, and PostgreSQL on a volume; needs Docker and root
    Volumes(volumes::Volumes),
    /// Gets with a session or an ID token among many revocations, and how soon a revocation holds
    Access(access::Arguments),
    /// Backups and restores beside restic, on one S3 server
    Backups(backups::Backups),
    /// The time from a tripled load until an autoscaler has more pods running; needs Docker
    Autoscaling(autoscaling::Autoscaling),
}

/// A benchmark's own flags and the shared ones.
#[derive(Debug, Args)]
struct With<A: Args> {
    #[command(flatten)]
    own: A,
    #[command(flatten)]
    options: Options,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let outcome = interruption::listen().and_then(|()| dispatch(&cli));
    // A signal in a benchmark's last step must not end in success.
    match interruption::check().and(outcome) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the benchmark that a command line names.
fn run_command(words: &[&OsStr]) -> Result<(), Error> {
    let words = [OsStr::new("bench")].into_iter().chain(words.iter().copied());
    dispatch(&Cli::try_parse_from(words).map_err(failed("parse a benchmark's flags"))?)
}

fn dispatch(cli: &Cli) -> Result<(), Error> {
    match &cli.what {
        Some(What::Requests(With { own, options })) => {
            run(options, async |to| requests::measure(options, own, to).await)
        }
        Some(What::Scheduling(With { own, options })) => {
            run(options, async |to| scheduling::measure(options, own, to).await)
        }
        Some(What::Decision(With { own, options })) => run(options, async |to| decision::measure(options, own, to)),
        Some(What::Preemption(With { own, options })) => {
            run(options, async |to| preemption::measure(options, own, to).await)
        }
        Some(What::Rebalancing(With { own, options })) => {
            run(options, async |_| rebalancing::measure(options, own).await)
        }
        Some(What::Operations(With { own, options })) => {
            run(options, async |to| operations::measure(options, own, to).await)
        }
        Some(What::Failures(With { own, options })) => run(options, async |_| failures::measure(options, own).await),
        Some(What::Scale(With { own, options })) => run(options, async |to| scale::measure(options, own, to).await),
        Some(What::Cluster(With { own, options })) => run(options, async |to| cluster::measure(options, own, to).await),
        Some(What::Rollout(With { own, options })) => run(options, async |to| rollout::measure(options, own, to).await),
        Some(What::Writes(arguments)) => writes::measure(arguments),
        Some(What::Regression(arguments)) => regression::measure(arguments),
        Some(What::Eviction(arguments)) => eviction::measure(arguments),
        Some(What::Report(options)) => report::write(&Results::open(&options.out, options.append)?),
        Some(What::Footprint(arguments)) => footprint::measure(arguments),
        Some(What::Access(arguments)) => access::measure(arguments),
        Some(What::Top(arguments)) => top::measure(arguments),
        Some(What::Insight(arguments)) => insight::measure(arguments),
        Some(What::Network(network)) => network::measure(network),
        Some(What::Policies(arguments)) => policies::measure(arguments),
        Some(What::Volumes(volumes)) => volumes::measure(volumes),
        Some(What::Backups(backups)) => backups::measure(backups),
        Some(What::Autoscaling(autoscaling)) => autoscaling::measure(autoscaling),
        None => run(&cli.options, async |to| {
            Box::pin(requests::measure(&cli.options, &cli.requests, to)).await?;
            Box::pin(scheduling::measure(&cli.options, &cli.scheduling, to)).await?;
            Box::pin(operations::measure(&cli.options, &cli.operations, to)).await
        }),
    }
}

/// Runs a benchmark and reports what it measured, even if it fails. A signal cancels it, which removes its clusters.
fn run(options: &Options, benchmark: impl AsyncFnOnce(&mut Results) -> Result<(), Error>) -> Result<(), Error> {
    // Every client and hollow node has connections of its own; child processes inherit the limit.
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).map_err(failed("read the limit on open files"))?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most).map_err(failed("raise the limit on open files"))?;
    let mut results = Results::open(&options.out, options.append)?;
    // One thread is the cheapest way to generate the load: no response or event has to wake another.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(Error::system("start the runtime"))?;
    let outcome = runtime.block_on(interruption::cancelling(Box::pin(benchmark(&mut results))));
    // The benchmark's remaining tasks end before the report.
    drop(runtime);
    let reported = if results.measured.is_empty() { Ok(()) } else { report::write(&results) };
    outcome.and(reported)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }
}
