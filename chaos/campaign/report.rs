//! How a campaign ended.

use std::path::PathBuf;

use harness::figures::table;

use super::timeline::Timeline;
use crate::check::{self, Verdict};

/// The headings of [`Report::faults`].
pub(super) const FAULTS: [&str; 3] = ["fault", "times", "recovery, ms (median / worst)"];

/// How a campaign ended.
#[derive(Debug)]
pub struct Report {
    /// Whether every invariant held, as far as the history tells.
    pub verdict: Verdict,
    /// Each fault, how often it happened, and how long the cluster took to recover.
    pub faults: Vec<Vec<String>>,
    /// What the clients did, and how it ended.
    pub operations: Vec<Vec<String>>,
    /// How many terms the campaign took.
    pub terms: u64,
    /// Where the history lies when something was found.
    pub kept: Option<PathBuf>,
    /// Its course, for the page.
    pub timeline: Timeline,
}

impl Report {
    /// Whether it is a pass: everything was decided, and nothing was found.
    pub fn passed(&self) -> bool {
        self.verdict.holds()
    }

    /// The report for people.
    pub fn shown(&self) -> String {
        let faults = table(&FAULTS, &self.faults);
        let operations = table(&check::SUMMARY, &self.operations);
        let end = judged(&self.verdict);
        let kept = self.kept.as_ref().map(|path| format!("\nThe history is kept in {}.", path.display()));
        format!("{faults}\n{operations}\n{} terms.\n{end}{}", self.terms, kept.unwrap_or_default())
    }
}

/// A verdict for people.
pub(super) fn judged(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Holds => "Every invariant held.".to_owned(),
        Verdict::Undecided(why) => format!("UNDECIDED, which counts as a failure: {why}"),
        Verdict::Violated(findings) => {
            let shown: Vec<String> = findings.iter().map(|finding| format!("BROKEN {finding}")).collect();
            shown.join("\n")
        }
    }
}
