//! `chaos lease`: faults of supervised agents whose pods have a failover lease, a planted bug, and one timed failover.

use std::time::Duration;

use chaos::lease::{self, Fault, Outcome, Times};
use harness::figures::table;
use harness::{Cluster, Error};

use super::check;

/// The faults, in the order in which they are repeated.
const FAULTS: [Fault; 7] = [
    Fault::CutAndKilled,
    Fault::CutAndFrozen,
    Fault::Cut,
    Fault::CutBriefly,
    Fault::Frozen,
    Fault::CutAndStopped,
    Fault::Killed,
];
/// One run of so many kills the leader, which delays the handovers of all lanes.
const RUNS_PER_NEW_LEADER: usize = 32;
/// How soon a pod is to run elsewhere with the default times.
const TARGET: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, clap::Args)]
pub struct Lease {
    /// Faults in all
    #[arg(long, default_value_t = 8)]
    runs: usize,
    /// StatefulSets that suffer faults at the same time, each on two nodes of its own
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u8).range(1..=20))]
    lanes: u8,
    /// Leave out the failover with the default times, which takes a minute
    #[arg(long)]
    no_timed_run: bool,
}

impl Lease {
    /// Every fault once.
    pub fn short() -> Self {
        Self { runs: FAULTS.len() + 1, lanes: 4, no_timed_run: false }
    }

    /// Whether no pod ran twice, the planted bug was found, and the target was met.
    pub fn run(&self) -> Result<bool, Error> {
        let barque = Cluster::binary_beside()?;
        let mut faults: Vec<Fault> = FAULTS.into_iter().cycle().take(self.runs).collect();
        faults.iter_mut().skip(FAULTS.len()).step_by(RUNS_PER_NEW_LEADER).for_each(|one| *one = Fault::CutAndNewLeader);
        faults.push(Fault::BrokenSupervisor);
        let lanes = usize::from(self.lanes).min(faults.len());
        eprintln!("{} faults and a planted bug, on {lanes} StatefulSets at a time.", self.runs);
        let mut outcomes = lease::run(&barque, 3, lanes, Times::SHORT, &faults)?;
        if !self.no_timed_run {
            eprintln!("A power cut with the default times.");
            outcomes.extend(lease::run(&barque, 3, 1, Times::DEFAULT, &[Fault::PowerCut])?);
        }
        let kinds = FAULTS.into_iter().chain([Fault::CutAndNewLeader, Fault::BrokenSupervisor, Fault::PowerCut]);
        let rows: Vec<_> = kinds.filter_map(|fault| row(fault, &outcomes)).collect();
        println!("{}", table(&["fault", "runs", "moved", "slowest move", "ran twice"], &rows));
        let mut held = true;
        for Outcome { fault, moved_after, overlap } in &outcomes {
            held &= match (fault, overlap) {
                (Fault::BrokenSupervisor, found) => check(found.is_some(), "the planted bug was not found"),
                (_, Some(overlap)) => check(false, &format!("{fault}: {overlap}")),
                (Fault::PowerCut, None) => {
                    check(moved_after.is_some_and(|time| time <= TARGET), "the failover took longer than 60 s")
                }
                (_, None) => true,
            };
        }
        Ok(held)
    }
}

fn row(fault: Fault, outcomes: &[Outcome]) -> Option<Vec<String>> {
    let runs: Vec<&Outcome> = outcomes.iter().filter(|one| one.fault == fault).collect();
    let moves: Vec<Duration> = runs.iter().filter_map(|one| one.moved_after).collect();
    let slowest = moves.iter().max().map(|time| format!("{:.1} s", time.as_secs_f64())).unwrap_or_default();
    let twice = runs.iter().filter(|one| one.overlap.is_some()).count();
    let name = if fault == Fault::PowerCut { format!("{fault}, default times") } else { fault.to_string() };
    (!runs.is_empty()).then(|| vec![name, runs.len().to_string(), moves.len().to_string(), slowest, twice.to_string()])
}
