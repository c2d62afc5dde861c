//! The program for fault injection: campaigns check invariants under faults, measurements print the tables of
//! `docs/reference/measurements.md`.

mod scenario;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use chaos::Flaw;
use chaos::campaign::{self, Plan};
use chaos::check::Verdict;
use chaos::fleet::Program;
use clap::{Parser, Subcommand};
use harness::{Cluster, Error, Shape, interruption, world};

use scenario::lease::Lease;
use scenario::network::Network;
use scenario::overload::Overload;
use scenario::year::Year;
use scenario::{
    absence, api, backup, busy, database, followers, idle, leader, node, recovery, removal, repair, upgrade,
};

/// Faults on real masters, and what they break or cost.
#[derive(Debug, Parser)]
#[command(name = "chaos")]
struct Cli {
    /// What to do; the pod network, failover leases, a campaign of all faults, rollouts and the planted faults when absent.
    #[command(subcommand)]
    what: Option<What>,
}

#[derive(Debug, Clone, Subcommand)]
enum What {
    /// Three masters in network namespaces are killed, frozen, cut off and lose their power under traffic; then the history
    /// is checked
    Campaign {
        /// How long faults go on
        #[arg(long, default_value_t = 5.0)]
        minutes: f64,
        /// The same seed draws the same faults in the same order
        #[arg(long)]
        seed: Option<u64>,
        /// Number of masters
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=7))]
        masters: u8,
        /// Program of an earlier release, which founds the cluster, and to which masters go at a restart, and back
        #[arg(long)]
        other: Option<PathBuf>,
        /// Only the faults whose name contains this, such as `rebuilt`; may be repeated
        #[arg(long)]
        only: Vec<String>,
        /// Leave out the faults that take long, or whose deadlines a busy machine could miss
        #[arg(long)]
        quick: bool,
        /// Go on after the minutes until all faults have come equally often
        #[arg(long)]
        complete_round: bool,
        /// Average pause of each client between two operations; longer ones let several campaigns share a machine
        #[arg(long, default_value_t = campaign::PAUSE_MS, value_parser = clap::value_parser!(u64).range(1..=1_000))]
        pause_ms: u64,
        /// HTML file for the report [default: barque-campaign-SEED.html in the temporary directory]
        #[arg(long, value_name = "FILE")]
        report: Option<PathBuf>,
    },
    /// Leaders are frozen in the middle of a rollout, replaced and thawed
    Rollout {
        /// How many of them
        #[arg(long, default_value_t = 3)]
        rounds: u64,
    },
    /// Masters with a planted fault: it has to be found
    Planted {
        /// Such as stale-read (chaos/campaign/planted.rs lists them); all of them when absent
        flaw: Option<Flaw>,
        /// Seed of the campaign
        #[arg(long)]
        seed: Option<u64>,
        /// HTML file for the report of the flaw's campaign
        #[arg(long, value_name = "FILE", requires = "flaw")]
        report: Option<PathBuf>,
    },
    /// Informers on every master and through the gateway, while leaders are killed: each sees every change once, in order
    Informers {
        /// How long leaders are killed
        #[arg(long, default_value_t = 5.0)]
        minutes: f64,
        /// The same seed lets the writers draw the same operations
        #[arg(long)]
        seed: Option<u64>,
    },
    /// The pod network of three machines under faults; as root, with Docker
    Network(Network),
    /// StatefulSet pods with a failover lease, whose agents are cut off, frozen and killed: none may run twice; as root,
    /// with Docker
    Lease(Lease),
    /// A shop on five machines lives through a year's releases, mistakes and accidents; as root, with Docker
    Year(Year),
    /// kubectl writes through the floating address of the API while masters die, hang and are cut off
    ApiAddress {
        /// Rounds of all faults
        #[arg(long, default_value_t = 3)]
        rounds: usize,
        /// Only the faults whose row in the table contains this
        #[arg(long, default_value = "")]
        only: String,
        /// Do not fail when a gap is longer than its target, as on a busy machine
        #[arg(long)]
        untimed: bool,
    },
    /// A runaway Deployment, large lists and stalled watches on masters with little memory; as root
    Overload(Overload),
    /// All measurements
    Numbers(Measured),
    /// Measures SIGKILL, SIGSTOP and SIGTERM of the leader
    Leader(Measured),
    /// Measures SIGSTOP for five seconds, and SIGKILL with restart, of each follower
    Followers(Measured),
    /// Measures what happens when an agent and its containers are killed
    Node(Measured),
    /// All masters are killed and stay away: nothing may be evicted or restarted
    Absence {
        /// How long they stay away
        #[arg(long, default_value_t = 10.0)]
        minutes: f64,
    },
    /// Backups of PostgreSQL to S3 and their restores, while agent, leader and server die in each phase; then a planted fault
    Restore {
        /// Only three of the faults
        #[arg(long)]
        quick: bool,
    },
    /// PostgreSQL on a claim, whose clients note each acknowledged row, through the faults of its node and of the masters
    Database {
        /// Rounds of all faults
        #[arg(long, default_value_t = 1)]
        runs: usize,
        /// Only the faults whose name contains this, such as `power`
        #[arg(long, default_value = "")]
        only: String,
    },
    /// Masters of another release are replaced by those of this one and back, under twenty writes a second
    Upgrade {
        /// The other release's program
        from: PathBuf,
        /// Masters that are replaced in each direction
        #[arg(long, default_value_t = 21)]
        steps: usize,
    },
    /// Backups of a large state are made beside writes, and a master with it is restarted
    Backup {
        /// How many objects
        #[arg(long, default_value_t = 150_000)]
        objects: usize,
    },
    /// A follower with a large state loses a row, and is repaired
    Repair {
        /// How many objects
        #[arg(long, default_value_t = 150_000)]
        objects: usize,
    },
    /// Dead masters are replaced, and clusters go on with one survivor, and from a backup
    Recovery {
        /// How often each
        #[arg(long, default_value_t = 20)]
        runs: usize,
        /// Gives the moments and victims of the faults; random without it
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Two masters join one, under twenty writes a second
    Growth {
        /// How often
        #[arg(long, default_value_t = 20)]
        runs: usize,
    },
    /// Leaders are removed from clusters of five masters, under twenty writes a second
    Removal {
        /// How many
        #[arg(long, default_value_t = 20)]
        runs: usize,
    },
    /// Measures failover and needless elections for several timers on disks of several speeds
    Timers {
        /// Latencies of an fsync on every master's disk, in milliseconds and separated by commas
        #[arg(long, value_delimiter = ',', default_values_t = [1, 20, 50, 100, 300])]
        sync_ms: Vec<u64>,
    },
    /// Keeps the processors busy: no leader may change without a failure, as none of etcd's does beside it
    Busy {
        /// How long
        #[arg(long, default_value_t = 2.0)]
        minutes: f64,
        /// Endless loops, each in a session of its own, which the kernel gives as much of the processors as a whole cluster
        #[arg(long, default_value_t = 30)]
        loops: usize,
    },
    /// Measures resident memory of an idle cluster, and the time of `barque up`
    Idle(Measured),
    /// Measures single requests of 16 clients, memory under twenty large lists, and a thousand idle watches
    Api {
        #[command(flatten)]
        how: Measured,
        /// Masters that share this machine; the bounds are for three
        #[arg(long, default_value_t = MASTERS, value_parser = clap::value_parser!(u8).range(1..=7))]
        masters: u8,
    },
}

/// Masters of a cluster that nothing else is said of.
const MASTERS: u8 = 3;

#[derive(Debug, Clone, clap::Args)]
struct Measured {
    /// `docker` or `sim`
    #[arg(long, default_value = "docker", value_parser = ["docker", "sim"])]
    runtime: String,
    /// Runs of each fault; worst and median are shown
    #[arg(long)]
    runs: Option<usize>,
    /// Only the faults of the leader whose row in the table contains this
    #[arg(long)]
    only: Option<String>,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let apart = matches!(
        cli.what,
        None | Some(
            What::Campaign { .. }
                | What::Rollout { .. }
                | What::Planted { .. }
                | What::Timers { .. }
                | What::Database { .. }
                | What::Restore { .. }
                | What::ApiAddress { .. }
                | What::Overload(_)
        )
    );
    let outcome = interruption::listen().and_then(|()| with_docker(cli.what.as_ref())).and_then(|held| {
        // The machine's engine is out of reach from a world of its own: what needs it comes before.
        if !held || matches!(cli.what, Some(What::Network(_) | What::Lease(_) | What::Year(_))) {
            return Ok(held);
        }
        interruption::check()?;
        if apart {
            world::enter()?;
        }
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().worker_threads(2).build();
        runtime.map_err(Error::system("start the runtime"))?.block_on(interruption::cancelling(Box::pin(run(cli.what))))
    });
    // A scenario may have taken the interruption for a broken invariant.
    match interruption::check().and(outcome) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => {
            eprintln!("chaos: an invariant was broken; see above");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("chaos: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the scenarios that need this machine's Docker, if they are wanted.
fn with_docker(what: Option<&What>) -> Result<bool, Error> {
    match what {
        Some(What::Network(network)) => network.run(),
        Some(What::Lease(lease)) => lease.run(),
        Some(What::Year(year)) => year.run(),
        None if !world::is_entered() => Ok(Network::short().run()? && Lease::short().run()?),
        _ => Ok(true),
    }
}

/// Whether every invariant held.
async fn run(what: Option<What>) -> Result<bool, Error> {
    let Some(what) = what else {
        let held = campaign(&Plan { completes_round: true, ..Plan::new(minutes_long(2.0), drawn(None))? }).await?
            & rollout(3).await?
            & planted(None, None, None).await?
            & scenario::api_address::run(1, "", true).await?
            & Overload::short().run().await?;
        return Ok(held & busy(2.0, 30).await?);
    };
    match &what {
        What::Campaign { minutes, seed, masters, other, only, quick, complete_round, pause_ms, report } => {
            let mut plan = Plan::new(minutes_long(*minutes), drawn(*seed))?;
            (plan.masters, plan.pause) = (usize::from(*masters), Duration::from_millis(*pause_ms));
            plan.completes_round = *complete_round;
            plan.page.clone_from(report);
            plan.other = other.clone().map(Program::barque);
            plan.faults.retain(|fault| only.is_empty() || only.iter().any(|part| fault.to_string().contains(part)));
            plan.faults.retain(|fault| !quick || fault.is_quick());
            if other.is_some() {
                plan.faults.retain(|fault| !(fault.begins_epoch() || fault.uses_snapshots() || fault.damages_files()));
            }
            if plan.faults.is_empty() {
                return Err(Error::Answer(format!("no fault of this campaign has one of {only:?} in its name")));
            }
            campaign(&plan).await
        }
        What::Rollout { rounds } => rollout(*rounds).await,
        What::Planted { flaw, seed, report } => planted(*flaw, *seed, report.as_ref()).await,
        What::Informers { minutes, seed } => {
            let cluster = cluster(MASTERS, "sim")?;
            kept(&cluster, informers(&cluster, *minutes, *seed).await)
        }
        What::Absence { minutes } => {
            harness::ensure_image()?;
            absence::measure(&cluster(MASTERS, "docker")?, minutes_long(*minutes)).await
        }
        What::ApiAddress { rounds, only, untimed } => scenario::api_address::run(*rounds, only, !untimed).await,
        What::Overload(overload) => overload.run().await,
        What::Restore { quick } => database::backups::run(*quick),
        What::Database { runs, only } => database::run(*runs, only).await,
        What::Upgrade { from, steps } => upgrade::measure(from, &Cluster::binary_beside()?, *steps).await,
        What::Backup { objects } => {
            let shape = Shape { masters: MASTERS, nodes: 0, runtime: "sim" };
            backup::measure(&Cluster::for_failover(&Cluster::binary_beside()?, shape)?, *objects).await
        }
        What::Repair { objects } => {
            let shape = Shape { masters: MASTERS, nodes: 0, runtime: "sim" };
            repair::measure(&Cluster::for_failover(&Cluster::binary_beside()?, shape)?, *objects).await
        }
        What::Recovery { runs, seed } => recovery::measure(*runs, seed.unwrap_or_else(rand::random)).await,
        What::Growth { runs } => scenario::growth::measure(*runs).await,
        What::Removal { runs } => removal::measure(*runs).await,
        What::Busy { minutes, loops } => busy(*minutes, *loops).await,
        // It has run already.
        What::Network(_) | What::Lease(_) | What::Year(_) => Ok(true),
        What::Timers { sync_ms } => campaign::sweep(sync_ms).await,
        What::Numbers(how)
        | What::Leader(how)
        | What::Followers(how)
        | What::Node(how)
        | What::Idle(how)
        | What::Api { how, .. } => measure(&what, how).await,
    }
}

async fn busy(minutes: f64, loops: usize) -> Result<bool, Error> {
    let cluster = cluster(MASTERS, "sim")?;
    kept(&cluster, busy::measure(&cluster, minutes_long(minutes), loops).await)
}

async fn campaign(plan: &Plan) -> Result<bool, Error> {
    let build = std::process::Command::new(&plan.program.path).arg("version").output();
    let build = String::from_utf8_lossy(&build.map_err(Error::system("run barque"))?.stdout).into_owned();
    let (minutes, least) = (plan.lasting.as_secs_f64() / 60.0, if plan.completes_round { "at least " } else { "" });
    eprintln!("A campaign of {least}{minutes} minutes, seed {}, with {}", plan.seed, build.trim());
    let page =
        plan.page.clone().unwrap_or_else(|| std::env::temp_dir().join(format!("barque-campaign-{}.html", plan.seed)));
    // Before the minutes of the campaign are spent.
    std::fs::write(&page, "").map_err(Error::system("create the report"))?;
    let report = campaign::run(&Plan { page: Some(page.clone()), ..plan.clone() }).await?;
    println!("{}\nThe report is in {}.", report.shown(), page.display());
    Ok(report.passed())
}

async fn informers(cluster: &Cluster, minutes: f64, seed: Option<u64>) -> Result<bool, Error> {
    let seed = drawn(seed);
    eprintln!("Informers for {minutes} minutes while leaders are killed, seed {seed}.");
    let report = campaign::informers(cluster, minutes_long(minutes), seed).await?;
    println!("{}", report.shown());
    Ok(report.passed())
}

async fn rollout(rounds: u64) -> Result<bool, Error> {
    eprintln!("{rounds} leaders frozen in the middle of a rollout, replaced and thawed.");
    let verdict = campaign::rollout(Plan::new(Duration::ZERO, 0)?.program, rounds).await?;
    if let Verdict::Violated(findings) = &verdict {
        findings.iter().for_each(|finding| println!("BROKEN {finding}"));
    }
    Ok(matches!(verdict, Verdict::Holds))
}

async fn planted(flaw: Option<Flaw>, seed: Option<u64>, page: Option<&PathBuf>) -> Result<bool, Error> {
    let mut found = true;
    for flaw in flaw.map_or(Flaw::ALL.to_vec(), |one| vec![one]) {
        found &= campaign::prove(flaw, drawn(seed), page.cloned()).await?;
    }
    Ok(found)
}

fn minutes_long(minutes: f64) -> Duration {
    Duration::try_from_secs_f64(60.0 * minutes).unwrap_or_default()
}

fn cluster(masters: u8, runtime: &'static str) -> Result<Cluster, Error> {
    Cluster::for_failover(&Cluster::binary_beside()?, Shape { masters, nodes: 3, runtime })
}

fn drawn(seed: Option<u64>) -> u64 {
    // Short enough to be typed again.
    seed.unwrap_or_else(|| u64::try_from(base::random::u128() % 1_000_000).unwrap_or(0))
}

/// Whether every bound was kept.
async fn measure(what: &What, how: &Measured) -> Result<bool, Error> {
    let runtime: &'static str = if how.runtime == "sim" { "sim" } else { "docker" };
    if runtime == "docker" {
        harness::ensure_image()?;
    }
    if matches!(what, What::Idle(_) | What::Numbers(_)) {
        harness::fixture::drop_from_cache(&Cluster::binary_beside()?)?;
    }
    let masters = if let What::Api { masters, .. } = what { *masters } else { MASTERS };
    let cluster = cluster(masters, runtime)?;
    kept(&cluster, readings(what, how, &cluster).await)
}

/// Keeps the logs of a cluster that did not do well: what the processes said is worth more than the error alone.
fn kept(cluster: &Cluster, outcome: Result<bool, Error>) -> Result<bool, Error> {
    interruption::check()?;
    if !matches!(outcome, Ok(true)) {
        eprintln!("The logs are kept in {}.", cluster.keep_logs()?.display());
    }
    outcome
}

async fn readings(what: &What, how: &Measured, cluster: &Cluster) -> Result<bool, Error> {
    let all = matches!(what, What::Numbers(_));
    let mut held = true;
    if all || matches!(what, What::Idle(_)) {
        held &= idle::measure(cluster).await?;
    }
    if all || matches!(what, What::Api { .. }) {
        held &= api::measure(cluster).await?;
    }
    if all || matches!(what, What::Leader(_)) {
        held &= leader::measure(cluster, how.runs.unwrap_or(20), how.only.as_deref().unwrap_or("")).await?;
    }
    if all || matches!(what, What::Followers(_)) {
        held &= followers::measure(cluster, how.runs.unwrap_or(20)).await?;
    }
    if all || matches!(what, What::Node(_)) {
        held &= node::measure(cluster, how.runs.unwrap_or(10)).await?;
    }
    Ok(held)
}
