//! A deterministic simulator for masters. The real `consensus`, `state`, `store`, `database` (above RocksDB),
//! `registry`, `scheduler` and `controllers` run in one thread, under virtual time and seeded faults.
//! See `docs/internals/simulator.md`.

mod api_address;
mod backups;
mod calls;
mod child;
mod clients;
mod clones;
mod control;
mod damage;
mod disk;
mod expectations;
mod faults;
mod host;
mod images;
mod invariants;
mod liveness;
mod machine;
mod maintenance;
mod network;
mod operator;
mod outcome;
mod plan;
mod probes;
mod properties;
mod replicas;
mod rollback;
mod run;
mod search;
mod seed;
mod shared;
mod shrink;
mod steps;
mod succession;
mod trace;
mod views;
mod workloads;
mod world;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

use outcome::Ending;
use plan::Plan;
use seed::{Scope, Seed};
use shared::Shared;
use trace::Detail;

/// As in `barque`. With glibc's allocator, a sixth of the time of a run is spent on allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
#[command(about = "Deterministic simulation of the replicated log and the control plane")]
enum Command {
    /// Run seeds until one breaks an invariant, and shrink its plan
    Search {
        /// What runs on the masters
        #[arg(long, default_value = "log")]
        scope: Scope,
        /// The first seed [default: a random one]
        #[arg(long)]
        from: Option<u64>,
        /// Stop after so many seeds
        #[arg(long, default_value_t = u32::MAX.into())]
        seeds: u64,
        /// Stop after so many minutes
        #[arg(long, default_value_t = 5)]
        minutes: u32,
        /// Go on after a violation
        #[arg(long)]
        keep_going: bool,
        /// Do not shrink the plans that fail
        #[arg(long)]
        no_shrink: bool,
    },
    /// Print a plan and its trace
    Replay {
        /// A seed such as 7 or c7, or the file of a plan
        plan: String,
        /// How much of the trace to print
        #[arg(long, default_value = "events")]
        trace: Detail,
    },
    /// Shrink a plan that breaks an invariant
    Shrink {
        /// A seed such as 7 or c7, or the file of a plan
        plan: String,
    },
    /// Run plans under several schedules each
    Plans {
        /// Files of plans
        files: Vec<PathBuf>,
        /// Schedules for each plan, beginning with its own
        #[arg(long, default_value_t = 20)]
        schedules: u64,
        /// How many of these schedules to leave out at the beginning
        #[arg(long, default_value_t = 0)]
        skip: u64,
    },
    /// Run seeds of the probes between nodes
    Probes {
        /// The first seed [default: a random one]
        #[arg(long)]
        from: Option<u64>,
        /// How many seeds to run; a single one prints its trace
        #[arg(long, default_value_t = 10_000)]
        seeds: u64,
    },
    /// Run seeds of the claims of cloned nodes
    Clones {
        /// The first seed
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// How many seeds to run
        #[arg(long, default_value_t = 10_000)]
        seeds: u64,
    },
    /// Run seeds of the protocol of backup runs
    Backups {
        /// The first seed
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// How many seeds to run
        #[arg(long, default_value_t = 10_000)]
        seeds: u64,
    },
    /// Run seeds of the protocol of replicated volumes
    Replicas {
        /// The first seed
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// How many seeds to run; a single one prints its trace
        #[arg(long, default_value_t = 20_000)]
        seeds: u64,
        /// Plant a bug, which the seeds should find
        #[arg(long)]
        plant: Option<replicas::Bug>,
    },
    /// Run seeds of imported and exchanged images
    Images {
        /// The first seed
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// How many seeds to run; a single one prints its trace
        #[arg(long, default_value_t = 5_000)]
        seeds: u64,
        /// Plant a bug, which the seeds should find
        #[arg(long)]
        plant: Option<images::Bug>,
    },
    /// Run seeds of rolling reboots and upgrades
    Maintenance {
        /// The first seed
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// How many seeds to run; a single one prints its trace
        #[arg(long, default_value_t = 5_000)]
        seeds: u64,
        /// Plant a bug, which the seeds should find
        #[arg(long)]
        plant: Option<maintenance::Bug>,
    },
    /// Run seeds of the compact watches of agents
    Views {
        /// The first seed
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// How many seeds to run; a single one prints its trace
        #[arg(long, default_value_t = 5_000)]
        seeds: u64,
        /// Plant a bug, which the seeds should find
        #[arg(long)]
        plant: Option<views::Bug>,
    },
    #[command(hide = true)]
    Child { trace: Detail },
}

fn main() -> ExitCode {
    let passed = match Command::parse() {
        Command::Search { scope, from, seeds, minutes, keep_going, no_shrink } => {
            let from = from.unwrap_or_else(|| base::random::below(1 << 30) as u64);
            search(
                scope,
                from..from.saturating_add(seeds),
                Duration::from_secs(60 * u64::from(minutes)),
                keep_going,
                !no_shrink,
            )
        }
        Command::Replay { plan, trace } => load(&plan).and_then(|plan| replay(&plan, trace)),
        Command::Shrink { plan } => load(&plan).and_then(shrink),
        Command::Plans { files, schedules, skip } => run_plans(&files, skip..schedules),
        Command::Probes { from, seeds } => {
            Ok(probes::search(from.unwrap_or_else(|| base::random::below(1 << 30) as u64), seeds))
        }
        Command::Clones { from, seeds } => Ok(clones::search(from, seeds)),
        Command::Backups { from, seeds } => Ok(backups::search(from, seeds)),
        Command::Replicas { from, seeds, plant } => Ok(replicas::search(from, seeds, plant)),
        Command::Images { from, seeds, plant } => Ok(images::search(from, seeds, plant)),
        Command::Maintenance { from, seeds, plant } => Ok(maintenance::search(from, seeds, plant)),
        Command::Views { from, seeds, plant } => Ok(views::search(from, seeds, plant)),
        Command::Child { trace } => child::serve(trace).map(|()| true),
    };
    match passed {
        Ok(passed) => ExitCode::from(u8::from(!passed)),
        Err(error) => {
            eprintln!("simulator: {error}");
            ExitCode::from(2)
        }
    }
}

/// The plan of a seed, or that in a file.
fn load(source: &str) -> io::Result<Plan> {
    source.parse().map_or_else(|_| read(Path::new(source)), |seed: Seed| Ok(seed.plan()))
}

fn read(file: &Path) -> io::Result<Plan> {
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string());
    let plan = text.and_then(|text| text.parse());
    plan.map_err(|reason| io::Error::other(format!("failed to read the plan {}: {reason}", file.display())))
}

fn search(
    scope: Scope,
    seeds: std::ops::Range<u64>,
    time: Duration,
    keeps_going: bool,
    shrinks: bool,
) -> io::Result<bool> {
    println!("searching from seed {}", Seed { scope, number: seeds.start });
    let summary = search::search(scope, seeds, time, keeps_going)?;
    for (seed, violation) in summary.violations.values().filter_map(|found| found.first()).filter(|_| shrinks) {
        println!("\nshrinking the plan of seed {seed}; to see its trace: make simulate SEED={seed}");
        let plan = shrink::shrink(seed.plan(), &violation.invariant)?;
        println!("\n# {}\n{plan}", violation.invariant);
    }
    let missed = summary.missed(scope);
    if summary.violations.is_empty() && !missed.is_empty() {
        println!("no seed has reached {}: run more seeds", missed.join(", "));
    }
    if summary.has_too_many_excuses() {
        println!("too many runs were excused: replay some of them to see why");
    }
    Ok(summary.violations.is_empty() && missed.is_empty() && !summary.has_too_many_excuses())
}

fn replay(plan: &Plan, detail: Detail) -> io::Result<bool> {
    println!("{plan}");
    let outcome = child::run(plan, detail)?;
    println!("\n{} entries in {} virtual ms; trace {:016x}", outcome.entries, outcome.virtual_ms, outcome.trace);
    match &outcome.ending {
        None => println!("all invariants hold"),
        Some(Ending::Excused(reason)) => println!("excused: {reason}"),
        Some(Ending::Violation(violation)) => println!("VIOLATION {violation}"),
    }
    Ok(outcome.violation().is_none())
}

fn shrink(plan: Plan) -> io::Result<bool> {
    let outcome = child::run(&plan, Detail::Off)?;
    let violation = outcome.violation().ok_or_else(|| io::Error::other("this plan breaks no invariant"))?;
    println!("\n# {}\n{}", violation.invariant, shrink::shrink(plan, &violation.invariant)?);
    Ok(true)
}

/// Runs each plan once for each offset from its own schedule. A plan passes if no schedule breaks an invariant or is excused.
fn run_plans(files: &[PathBuf], offsets: std::ops::Range<u64>) -> io::Result<bool> {
    if offsets.is_empty() {
        return Err(io::Error::other("no schedule is left to run: --schedules must be greater than --skip"));
    }
    let mut passed = true;
    for file in files {
        let (plan, endings) = (read(file)?, Shared::new(Vec::new()));
        child::on_all_cores(offsets.clone(), |offset| {
            let mut plan = plan.clone();
            plan.settings.schedule += offset;
            let ending = child::run(&plan, Detail::Off)?.ending;
            endings.lock().extend(ending.map(|ending| (plan.settings.schedule, ending)));
            Ok(true)
        })?;
        let endings = endings.lock();
        let holds = endings.is_empty();
        println!("{} {}", if holds { "ok    " } else { "FAILED" }, file.display());
        for (schedule, ending) in endings.iter() {
            println!("       schedule {schedule}: {ending:?}");
        }
        passed &= holds;
    }
    Ok(passed)
}
