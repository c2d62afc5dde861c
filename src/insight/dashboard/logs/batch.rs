//! The answer to a query: the lines of all its pods, merged by time.

use std::collections::BTreeMap;

use maud::{Html, html};
use objects::log_text;
use regex::Regex;
use serde_json::{Value, json};

use super::line::Position;
use super::newest::Newest;
use super::query::Query;
use super::scan::Scan;

/// The pause between two polls grows with the number of pods, so that a tab reads at most five logs in a second.
const PAUSE_MS_PER_POD: usize = 200;
const PAUSE_MS_MIN: usize = 1000;

/// Collects the results of the pods' scans.
#[derive(Debug)]
pub struct Batch {
    query: Query,
    search: Option<Regex>,
    lines_max: usize,
    pub(super) found: Newest,
    /// The last position of each pod.
    ends: Vec<Position>,
    /// Why a pod's log could not be read, by pod.
    pub(super) problems: BTreeMap<String, String>,
    has_long_lines: bool,
    is_rewound: bool,
}

impl Batch {
    /// An empty answer, which will have at most `lines_max` lines.
    ///
    /// # Errors
    /// The limit that the query exceeds.
    pub fn new(query: Query, lines_max: usize) -> Result<Self, String> {
        query.selection.check()?;
        Ok(Self {
            search: query.pattern()?,
            query,
            lines_max,
            found: Newest::new(lines_max),
            ends: Vec::new(),
            problems: BTreeMap::new(),
            has_long_lines: false,
            is_rewound: false,
        })
    }

    /// A scan for each pod.
    pub fn scans(&self) -> Vec<Scan> {
        let pods = self.query.selection.pods.iter();
        pods.map(|pod| Scan::new(pod, &self.query, self.search.clone(), self.lines_max)).collect()
    }

    /// Adds a scan that is done.
    pub fn add(&mut self, scan: Scan) {
        self.found.merge(scan.found);
        self.ends.extend(scan.end);
        self.has_long_lines |= scan.has_long_lines;
        self.is_rewound |= scan.is_rewound;
    }

    /// Records why a pod's log could not be read.
    pub fn add_problem(&mut self, pod: &str, reason: &str) {
        self.problems.insert(pod.to_owned(), log_text::one_line(reason));
    }

    pub(super) fn lines(&self) -> Html {
        html! { @for (position, line) in &self.found.lines { (line.render(position, self.search.as_ref())) } }
    }

    /// The answer as `logs.js` reads it.
    pub fn to_json(&self) -> Value {
        json!({
            "html": self.lines().into_string(),
            "completeFrom": self.found.complete_from,
            "ends": self.ends,
            "problems": self.problems,
            "hasLongLines": self.has_long_lines,
            "isRewound": self.is_rewound,
            "pauseMs": (PAUSE_MS_PER_POD * self.query.selection.pods.len()).max(PAUSE_MS_MIN),
        })
    }
}
