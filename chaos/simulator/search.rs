//! Runs many seeds, and reports the violations and the rare paths.
//!
//! A run is excused if its plan does something that Barque does not promise to survive. If the plan destroys the
//! quorum, only safety is checked. The run ends early if a master votes before anyone could tell it of its rollback. It
//! also ends if two states differ and a snapshot is sent or withheld, or no third master exists.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use crate::child;
use crate::outcome::{Ending, Outcome, Path, Violation, violation};
use crate::seed::{Scope, Seed};
use crate::shared::Shared;
use crate::trace::Detail;

/// One seed in so many runs twice, and must give the same trace.
const REPEATED: u64 = 20;
const EXCUSED_PERCENT_MAX: u64 = 10;
const PROGRESS_EVERY: Duration = Duration::from_secs(15);
/// Violations of one invariant that are printed.
const SHOWN_MAX: usize = 3;

/// What a search has found so far.
#[derive(Default)]
pub struct Summary {
    runs: u64,
    virtual_ms: u64,
    entries: u64,
    /// How many runs were excused for each reason, or reached each path.
    excused: BTreeMap<String, u64>,
    reached: BTreeMap<Path, u64>,
    /// The seeds that broke each invariant.
    pub violations: BTreeMap<String, Vec<(Seed, Violation)>>,
}

impl Summary {
    fn add(&mut self, seed: Seed, outcome: Outcome) {
        self.runs += 1;
        self.virtual_ms += outcome.virtual_ms;
        self.entries += outcome.entries;
        outcome.reached.iter().for_each(|path| *self.reached.entry(*path).or_default() += 1);
        match outcome.ending {
            None => {}
            Some(Ending::Excused(reason)) => {
                *self.excused.entry(reason.replace(|letter: char| letter.is_ascii_digit(), "N")).or_default() += 1;
            }
            Some(Ending::Violation(violation)) => {
                let known = self.violations.entry(violation.invariant.clone()).or_default();
                if known.len() < SHOWN_MAX {
                    println!("seed {seed}: {}", violation.to_string().lines().next().unwrap_or_default());
                }
                known.push((seed, violation));
            }
        }
    }

    /// Whether so many runs were excused that the search proves too little.
    pub fn has_too_many_excuses(&self) -> bool {
        self.excused.values().sum::<u64>() > (self.runs * EXCUSED_PERCENT_MAX).div_ceil(100)
    }

    /// The rare paths that no run has reached.
    pub fn missed(&self, scope: Scope) -> Vec<String> {
        scope.paths().filter(|path| !self.reached.contains_key(path)).map(|path| path.to_string()).collect()
    }

    fn progress(&self, began: Instant) -> String {
        let failed: usize = self.violations.values().map(Vec::len).sum();
        let (seconds, minutes) = (began.elapsed().as_secs(), self.virtual_ms / 60_000);
        format!(
            "{} seeds in {seconds} s: {minutes} virtual minutes, {} entries, {failed} violations",
            self.runs, self.entries
        )
    }

    fn print(&self, scope: Scope) {
        for path in Path::ALL.iter().filter(|path| scope == Scope::Control || !path.is_of_control_plane()) {
            println!("{:>8}  reached {path}", self.reached.get(path).unwrap_or(&0));
        }
        self.excused.iter().for_each(|(reason, count)| println!("{count:>8}  excused: {reason}"));
        for (invariant, found) in &self.violations {
            let seeds: Vec<String> = found.iter().take(8).map(|(seed, _)| seed.to_string()).collect();
            println!("{:>8}  violated {invariant}: seeds {}", found.len(), seeds.join(", "));
        }
    }
}

/// Runs the seeds, for at most `time`, and unless it `keeps_going` only until the first violation.
pub fn search(scope: Scope, seeds: Range<u64>, time: Duration, keeps_going: bool) -> io::Result<Summary> {
    let began = Instant::now();
    let shared = Shared::new((Summary::default(), began));
    child::on_all_cores(seeds.map(|number| Seed { scope, number }), |seed| {
        let outcome = run_seed(seed)?;
        let (summary, reported) = &mut *shared.lock();
        summary.add(seed, outcome);
        if reported.elapsed() > PROGRESS_EVERY {
            *reported = Instant::now();
            println!("{}", summary.progress(began));
        }
        Ok(began.elapsed() < time && (keeps_going || summary.violations.is_empty()))
    })?;
    let summary = std::mem::take(&mut shared.lock().0);
    println!("{}", summary.progress(began));
    summary.print(scope);
    Ok(summary)
}

fn run_seed(seed: Seed) -> io::Result<Outcome> {
    let plan = seed.plan();
    let outcome = child::run(&plan, Detail::Off)?;
    if seed.number.is_multiple_of(REPEATED) && child::run(&plan, Detail::Off)? != outcome {
        return Ok(Outcome { ending: Some(violation("determinism", "a second run had another trace")), ..outcome });
    }
    Ok(outcome)
}
