//! One finding over time: when it has lasted long enough to be sent, and when it has ended. Pure.

use health::finding::{Finding, Severity};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::entry::{Entry, Event};

/// How long a critical finding lasts before it is sent.
const CRITICAL_AFTER: SignedDuration = SignedDuration::from_mins(1);
/// The same for a workload that is down, which becomes a finding only after some seconds.
const WORKLOAD_DOWN_AFTER: SignedDuration = SignedDuration::from_secs(45);
/// The same for a warning. A machine is drained and rebooted in less time.
const WARNING_AFTER: SignedDuration = SignedDuration::from_mins(10);
/// How long a finding is absent before it has ended.
const ENDED_AFTER: SignedDuration = SignedDuration::from_mins(1);
/// The same for a finding that has come back soon after its end was sent.
const RELAPSE_ENDED_AFTER: SignedDuration = SignedDuration::from_mins(10);
/// How much of a finding's text is kept for the message about its end.
const REMEMBERED_CHARS_MAX: usize = 200;

pub const WORKLOAD_DOWN: &str = "workload-down";
pub const ROLLED_BACK: &str = "workload-rolled-back";
/// The findings that report a decision of the cluster, and do not pass by themselves. They are sent at once.
pub const SENT_AT_ONCE: [&str; 4] = [ROLLED_BACK, "upgrade-returned", "maintenance-halted", NOTICE];
/// The only finding of severity `info` that is sent: nobody watches scheduled reboots. It gets no reminder, and its end is
/// not reported.
pub const NOTICE: &str = "scheduled-reboots-done";

/// Whether a finding is sent, once it has lasted long enough.
pub fn is_sent(finding: &Finding) -> bool {
    finding.severity > Severity::Info || finding.code == NOTICE
}

/// A finding over time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    pub code: String,
    pub subject: String,
    /// When it began. Short absences move this time forward, so they neither count nor restart the wait.
    pub since: Timestamp,
    /// The same for its being critical.
    pub critical_since: Option<Timestamp>,
    pub absent_since: Option<Timestamp>,
    /// Since when it lists more objects than its last report did.
    pub grown_since: Option<Timestamp>,
    is_relapse: bool,
    /// The last report of it that the receiver may have got.
    attempted: Option<Attempt>,
    /// When the receiver accepted that report. `None` while that is not certain, or a later one may have said otherwise.
    pub delivered: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Attempt {
    /// Whether this report or an earlier one has called the problem critical.
    was_critical: bool,
    /// The number of objects in the report, or the lowest number since.
    count: usize,
    message: String,
}

pub fn has_lasted(since: Option<Timestamp>, duration: SignedDuration, now: Timestamp) -> bool {
    since.is_some_and(|since| now.duration_since(since) >= duration)
}

impl Problem {
    pub fn new(finding: &Finding, is_relapse: bool, now: Timestamp) -> Self {
        Self {
            code: finding.code.to_owned(),
            subject: finding.subject.clone(),
            since: now,
            critical_since: None,
            absent_since: None,
            grown_since: None,
            is_relapse,
            attempted: None,
            delivered: None,
        }
    }

    /// Notes the finding's present form.
    pub fn note_present(&mut self, finding: &Finding, now: Timestamp) {
        if let Some(absent_since) = self.absent_since.take() {
            self.resume(now.duration_since(absent_since));
        }
        if finding.severity == Severity::Critical {
            self.critical_since.get_or_insert(now);
        } else {
            self.critical_since = None;
        }
        let Some(attempt) = &mut self.attempted else { return };
        if finding.count > attempt.count {
            self.grown_since.get_or_insert(now);
        } else {
            attempt.count = finding.count;
            self.grown_since = None;
        }
    }

    /// Notes that a report of the problem, or of its end, is about to be sent.
    pub fn note_attempt(&mut self, entry: &Entry) {
        let was_critical = self.was_sent_as_critical() || entry.severity == Severity::Critical;
        self.attempted = Some(Attempt { was_critical, count: entry.count, message: abridge(entry) });
        self.delivered = None;
        self.grown_since = None;
    }

    /// Continues a problem that is back after an absence.
    fn resume(&mut self, absence: SignedDuration) {
        for time in std::iter::once(&mut self.since).chain(&mut self.critical_since) {
            *time = time.checked_add(absence).unwrap_or(*time);
        }
        // The next release was rolled back too.
        if self.code == ROLLED_BACK {
            self.delivered = None;
        }
    }

    /// Whether the problem has gone before anybody was told. A warning is forgotten at once, so that the reboots of
    /// several machines in a row do not add up.
    pub fn is_forgotten(&self, now: Timestamp) -> bool {
        if self.code == NOTICE {
            return has_lasted(self.absent_since, ENDED_AFTER, now);
        }
        let patience = if self.critical_since.is_some() { ENDED_AFTER } else { SignedDuration::ZERO };
        self.attempted.is_none() && has_lasted(self.absent_since, patience, now)
    }

    fn was_sent_as_critical(&self) -> bool {
        self.attempted.as_ref().is_some_and(|attempt| attempt.was_critical)
    }

    /// Whether the receiver may not know of the problem, of its growth, or of its being critical.
    pub fn is_news(&self) -> bool {
        self.delivered.is_none() || self.grown_since.is_some() || self.has_escalated()
    }

    fn has_escalated(&self) -> bool {
        self.critical_since.is_some() && !self.was_sent_as_critical()
    }

    /// Whether the news has lasted long enough to be sent.
    pub fn is_ripe(&self, now: Timestamp) -> bool {
        let critical_after = if self.code == WORKLOAD_DOWN { WORKLOAD_DOWN_AFTER } else { CRITICAL_AFTER };
        let grown_after = if self.critical_since.is_some() { critical_after } else { WARNING_AFTER };
        if has_lasted(self.grown_since, grown_after, now) {
            return true;
        }
        if self.has_escalated() && has_lasted(self.critical_since, critical_after, now) {
            return true;
        }
        if self.delivered.is_some() {
            return false;
        }
        self.attempted.is_some()
            || SENT_AT_ONCE.contains(&self.code.as_str())
            || has_lasted(Some(self.since), WARNING_AFTER, now)
    }

    /// The entry that reports the end of the problem, if that is due.
    pub fn end(&self, now: Timestamp) -> Option<Entry> {
        let attempt = self.attempted.as_ref()?;
        let patience = if self.is_relapse { RELAPSE_ENDED_AFTER } else { ENDED_AFTER };
        has_lasted(self.absent_since, patience, now).then(|| Entry {
            event: Event::Resolved,
            severity: if attempt.was_critical { Severity::Critical } else { Severity::Warning },
            code: self.code.clone(),
            subject: self.subject.clone(),
            count: 0,
            message: attempt.message.clone(),
            remedy: String::new(),
        })
    }
}

/// The text for the message about a finding's end: its first sentence, within [`REMEMBERED_CHARS_MAX`].
fn abridge(entry: &Entry) -> String {
    // That sentence has the outage's age, which would be taken for its length.
    if entry.code == WORKLOAD_DOWN && !entry.subject.is_empty() {
        return format!("{} was down.", entry.subject);
    }
    // "Has rolled back" would read as if the rollback had solved the problem.
    if entry.code == ROLLED_BACK && !entry.subject.is_empty() {
        return format!("{} is no longer rolled back.", entry.subject);
    }
    let sentence = entry.message.split_inclusive(". ").next().unwrap_or_default().trim_end();
    sentence.chars().take(REMEMBERED_CHARS_MAX).collect()
}
