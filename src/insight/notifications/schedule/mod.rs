//! Decides which findings are sent, and when. Pure.
//!
//! The [`Ledger`] has all that is remembered between two looks at the cluster. There is no queue: each message is made from
//! the present findings and the ledger. A message is recorded twice: [`Ledger::begin`] before it is sent, so that the end of
//! a problem is reported even if nobody knows whether its beginning has arrived, and [`Ledger::finish`] afterwards.

mod entry;
mod problem;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use health::finding::{Finding, Severity};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

pub use self::entry::{Entry, Event};
use self::problem::{NOTICE, Problem, ROLLED_BACK, SENT_AT_ONCE, has_lasted, is_sent};

/// For how long after its end a finding that comes back is a relapse.
const RELAPSE_WITHIN: SignedDuration = SignedDuration::from_mins(30);
const REMINDER_AFTER: SignedDuration = SignedDuration::from_hours(24);
/// A reminder includes the findings that were sent this long ago, so that a day has one or two reminders in all.
const JOINS_REMINDER_AFTER: SignedDuration = SignedDuration::from_hours(12);
/// The least time between two messages.
const PAUSE: SignedDuration = SignedDuration::from_mins(1);
/// The pause after [`FAILURES_AT_FULL_PACE`] failures in a row. A receiver that is too slow may show each attempt.
const PAUSE_WHILE_FAILING: SignedDuration = SignedDuration::from_mins(5);
const FAILURES_AT_FULL_PACE: u32 = 5;
/// The longest pause that a receiver can ask for.
const PAUSE_MAX: SignedDuration = SignedDuration::from_hours(1);

/// The most problems in the ledger, which is one object of the state. Warnings leave room for critical findings.
const PROBLEMS_MAX: usize = 500;
const WARNINGS_MAX: usize = 400;

/// These findings describe no fault, so nobody is reminded of them.
const NOT_REPEATED: [&str; 2] = ["single-master", NOTICE];

/// The result of one look at the cluster.
#[derive(Debug, Default)]
pub struct Look {
    pub findings: Vec<Finding>,
    /// Whether the cluster could not be seen, so that no finding has ended.
    pub is_blind: bool,
    /// Whether the findings on workloads are missing, because the leader has only just started.
    pub lacks_workloads: bool,
    /// The names of the masters that have not answered. Their own findings are missing.
    pub silent_masters: BTreeSet<String>,
    /// The findings that the planned stop of a machine explains. They neither begin nor end a problem.
    pub planned: Vec<Finding>,
}

impl Look {
    /// Whether the problem could still exist although it is not among the findings.
    fn may_miss(&self, problem: &Problem) -> bool {
        if self.planned.iter().any(|finding| finding.code == problem.code && finding.subject == problem.subject) {
            return true;
        }
        if problem.code.starts_with("workload-") {
            return self.is_blind || self.lacks_workloads;
        }
        // A machine's master and node have the same name.
        let is_of_silent_master = self.silent_masters.contains(&problem.subject) && !problem.code.starts_with("node-");
        self.is_blind || is_of_silent_master
    }
}

/// Why a receiver has not accepted a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The cause and, where known, the remedy. It has no part of the URL.
    pub reason: String,
    /// The pause that the receiver has asked for.
    pub retry_after: Option<SignedDuration>,
}

/// The record of the findings that were seen, and of the messages that were sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Ledger {
    /// Names the settings and the cluster that the ledger belongs to.
    pub owner: String,
    /// The problems by their [`key`].
    problems: BTreeMap<String, Problem>,
    /// When the recently ended problems were reported as ended, by their [`key`].
    ended: BTreeMap<String, Timestamp>,
    last_attempt: Option<Timestamp>,
    /// The pause after the last attempt that the receiver has asked for.
    retry_after: Option<SignedDuration>,
    failures_in_a_row: u32,
    pub last_delivery: Option<Timestamp>,
    /// Why the last message was not accepted.
    pub failure: Option<String>,
    /// Why the last heartbeat was not accepted.
    pub heartbeat_failure: Option<String>,
}

/// The identity of a finding.
fn key(code: &str, subject: &str) -> String {
    format!("{code} {subject}").trim_end().to_owned()
}

impl Ledger {
    pub fn new(owner: &str) -> Self {
        Self { owner: owner.to_owned(), ..Self::default() }
    }

    /// The keys of the problems that the receiver knows of.
    pub fn reported(&self) -> Vec<String> {
        let delivered =
            self.problems.iter().filter(|(_, problem)| problem.delivered.is_some() && problem.code != NOTICE);
        delivered.map(|(key, _)| key.clone()).collect()
    }

    /// When the oldest problem that still exists began.
    pub fn oldest_problem(&self) -> Option<Timestamp> {
        let present = self.problems.values().filter(|problem| problem.absent_since.is_none() && problem.code != NOTICE);
        present.map(|problem| problem.since).min()
    }

    /// Notes which findings have appeared and disappeared. The ledger changes only if some have.
    pub fn observe(&mut self, look: &Look, now: Timestamp) {
        self.follow_clock(now);
        self.ended.retain(|_, ended_at| now.duration_since(*ended_at) < RELAPSE_WITHIN);

        let mut present = BTreeSet::new();
        for finding in look.findings.iter().filter(|finding| is_sent(finding)) {
            let key = key(finding.code, &finding.subject);
            if present.insert(key.clone()) {
                self.note_present(key, finding, now);
            }
        }
        for (key, problem) in &mut self.problems {
            if !present.contains(key) && !look.may_miss(problem) {
                problem.absent_since.get_or_insert(now);
            }
        }
        self.problems.retain(|_, problem| !problem.is_forgotten(now));
    }

    /// Moves times in the future to the present. They come from a clock that was set back, or from another leader's.
    fn follow_clock(&mut self, now: Timestamp) {
        let mut times: Vec<&mut Timestamp> = self.ended.values_mut().chain(&mut self.last_attempt).collect();
        for problem in self.problems.values_mut() {
            times.push(&mut problem.since);
            times.extend(&mut problem.critical_since);
            times.extend(&mut problem.absent_since);
            times.extend(&mut problem.grown_since);
            times.extend(&mut problem.delivered);
        }
        for time in times {
            *time = now.min(*time);
        }
    }

    fn note_present(&mut self, key: String, finding: &Finding, now: Timestamp) {
        let is_urgent = finding.severity == Severity::Critical || SENT_AT_ONCE.contains(&finding.code);
        let limit = if is_urgent { PROBLEMS_MAX } else { WARNINGS_MAX };
        if self.problems.len() >= limit && !self.problems.contains_key(&key) {
            return;
        }
        let is_relapse = self.ended.contains_key(&key);
        let problem = self.problems.entry(key).or_insert_with(|| Problem::new(finding, is_relapse, now));
        problem.note_present(finding, now);
    }

    /// The entries of the message that is due after [`Self::observe`], the most urgent first; empty if none is.
    pub fn due(&self, look: &Look, now: Timestamp) -> Vec<Entry> {
        let least = if self.failures_in_a_row < FAILURES_AT_FULL_PACE { PAUSE } else { PAUSE_WHILE_FAILING };
        let pause = self.retry_after.unwrap_or(least).clamp(least, PAUSE_MAX);
        if self.last_attempt.is_some() && !has_lasted(self.last_attempt, pause, now) {
            return Vec::new();
        }
        // Of two findings with one key, the first counts.
        let findings: BTreeMap<String, &Finding> =
            look.findings.iter().rev().map(|finding| (key(finding.code, &finding.subject), finding)).collect();

        let mut is_due = false;
        let mut entries = Vec::new();
        let mut reminders = Vec::new();
        let mut is_reminder_due = false;
        for (key, problem) in &self.problems {
            if let Some(entry) = problem.end(now) {
                is_due = true;
                entries.push(entry);
            }
            let Some(finding) = findings.get(key).filter(|finding| is_sent(finding)) else { continue };
            if problem.is_news() {
                let is_ripe = problem.is_ripe(now);
                is_due |= is_ripe;
                // A critical finding joins any message, because the pause after that message could delay it too long.
                if is_ripe || problem.critical_since.is_some() {
                    entries.push(Entry::of(Event::New, finding));
                }
            } else if !NOT_REPEATED.contains(&finding.code) && has_lasted(problem.delivered, JOINS_REMINDER_AFTER, now)
            {
                is_reminder_due |= has_lasted(problem.delivered, REMINDER_AFTER, now);
                reminders.push(Entry::of(Event::Reminder, finding));
            }
        }
        if is_reminder_due {
            entries.append(&mut reminders);
        } else if !is_due {
            return Vec::new();
        }
        entries.sort_by_key(|entry| (entry.event, Reverse(entry.severity), entry.code != ROLLED_BACK));
        entries
    }

    /// Records that a message is about to be sent.
    pub fn begin(&mut self, entries: &[Entry], now: Timestamp) {
        self.last_attempt = Some(now);
        self.retry_after = None;
        for entry in entries {
            let Some(problem) = self.problems.get_mut(&key(&entry.code, &entry.subject)) else { continue };
            problem.note_attempt(entry);
        }
    }

    /// Records the receiver's answer to the message of [`Self::begin`].
    pub fn finish(&mut self, entries: &[Entry], outcome: Result<(), Failure>, now: Timestamp) {
        if let Err(failure) = outcome {
            self.failure = Some(failure.reason);
            self.retry_after = failure.retry_after;
            self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
            return;
        }
        self.failure = None;
        self.failures_in_a_row = 0;
        self.last_delivery = Some(now);
        for entry in entries {
            let key = key(&entry.code, &entry.subject);
            if entry.event == Event::Resolved {
                self.problems.remove(&key);
                if self.ended.len() < PROBLEMS_MAX {
                    self.ended.insert(key, now);
                }
            } else if let Some(problem) = self.problems.get_mut(&key) {
                problem.delivered = Some(now);
            }
        }
    }
}
