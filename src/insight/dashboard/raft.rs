//! The Raft group, drawn from what each master says about itself.

use std::f64::consts::TAU;

use explain::text::counted;
use jiff::Timestamp;
use maud::{Html, html};
use objects::columns::human_duration;

use crate::route::{Page, Route};
use crate::widgets::{Tone, empty, pill, prose, tile};

/// The fewest log entries that the bars span.
const WINDOW_MIN: u64 = 20;

/// What the masters report together.
#[derive(Debug, Clone, Default)]
pub struct Group {
    /// The time of the survey.
    pub now: Timestamp,
    /// The name of the leader.
    pub leader: Option<String>,
    /// The current term.
    pub term: u64,
    /// How many more masters may fail.
    pub tolerates: usize,
    /// All masters.
    pub members: Vec<Member>,
    /// The recent elections, the oldest first.
    pub elections: Vec<Election>,
    /// What `barque status` finds about the masters.
    pub warnings: Vec<Warning>,
}

/// A finding of `barque status`.
#[derive(Debug, Clone)]
pub struct Warning {
    /// What is wrong.
    pub message: String,
    /// What to do.
    pub remedy: String,
    /// Whether something has failed; otherwise a precaution is missing.
    pub is_fault: bool,
}

/// One master.
#[derive(Debug, Clone, Default)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// The address of its API.
    pub address: String,
    /// Its own report; `None` if it does not answer.
    pub report: Option<Report>,
    /// The role that it reports, or that the others know; `None` if it is unreachable.
    pub role: Option<String>,
    /// The milliseconds since it last answered the leader.
    pub last_contact_ms: Option<u64>,
}

/// What a master says about itself.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Its term.
    pub term: u64,
    /// The index of the last entry in its log.
    pub written: u64,
    /// The index of the last entry that it has applied.
    pub applied: u64,
    /// The 90th percentile of its recent fsyncs; 0 with too few.
    pub fsync_us: u64,
}

/// The start of a leader's term.
#[derive(Debug, Clone)]
pub struct Election {
    /// The term.
    pub term: u64,
    /// The name of the winner.
    pub leader: String,
    /// When the first master learned of it.
    pub at: Timestamp,
}

impl Member {
    fn role(&self) -> (Tone, &str) {
        match self.role.as_deref() {
            None => (Tone::Bad, "unreachable"),
            Some(role @ "leader") => (Tone::Good, role),
            Some(role @ "follower") => (Tone::Neutral, role),
            Some(role) => (Tone::Warning, role),
        }
    }
}

impl Group {
    fn tone(&self) -> Tone {
        match (&self.leader, self.tolerates) {
            (None, _) => Tone::Bad,
            (_, 0) => Tone::Warning,
            _ => Tone::Good,
        }
    }

    /// The leader, for the top of every page.
    pub fn badge(&self) -> String {
        let text =
            self.leader.as_ref().map_or("No leader".to_owned(), |name| format!("Leader {name} · term {}", self.term));
        html! { a href=(Route::to(Page::Masters).href()) { (pill(self.tone(), text)) } }.into_string()
    }

    /// How many failures are tolerated, for the overview.
    pub fn tolerance(&self) -> String {
        let answering = self.members.iter().filter(|member| member.report.is_some()).count();
        let detail = match self.leader {
            Some(_) => format!("Tolerates {}", counted(self.tolerates, "failure")),
            None => "No leader".to_owned(),
        };
        let figure = (answering, self.members.len());
        tile(&Route::to(Page::Masters).href(), self.tone(), "Masters", figure, detail).into_string()
    }

    /// The faults, or the other warnings; nothing without any.
    pub fn warnings(&self, faults: bool) -> String {
        self.warning_card(faults).into_string()
    }

    fn warning_card(&self, faults: bool) -> Html {
        let warnings: Vec<_> = self.warnings.iter().filter(|one| one.is_fault == faults).collect();
        html! {
            @if !warnings.is_empty() {
                section.card {
                    header { h2 { @if faults { "Control plane" } @else { "Warnings" } } span.muted { code { "barque status" } } }
                    @for Warning { message, remedy, .. } in warnings {
                        details.finding.(if faults { "bad" } else { "warning" }) data-key=(message) {
                            summary { span.headline { (prose(message)) } }
                            dl { dt { "Fix" } dd { (prose(remedy)) } }
                        }
                    }
                }
            }
        }
    }

    /// The page of the masters.
    pub fn page(&self) -> String {
        html! {
            header.heading { h1 { "Masters " (pill(self.tone(), format!("tolerates {}", counted(self.tolerates, "failure")))) } }
            (self.warning_card(true))
            .raft {
                section.card { header { h2 { "Raft group" } span.muted { "term " (self.term) } } (self.ring()) }
                section.card { header { h2 { "Replication" } } (self.logs()) }
            }
            section.card { header { h2 { "Elections" } } (self.time_line()) }
            (self.warning_card(false))
        }
        .into_string()
    }

    fn ring(&self) -> Html {
        let count = self.members.len();
        let (radius, shift) = match count {
            1 => (0.0, 0.0),
            3 => (115.0, 28.0),
            _ => (105.0, 0.0),
        };
        let place = |index: usize| {
            let angle = TAU * (index as f64 / count as f64 - 0.25);
            ((180.0 + radius * 1.15 * angle.cos()).round(), (150.0 + shift + radius * angle.sin()).round())
        };
        let leader = self.members.iter().position(|member| Some(&member.name) == self.leader.as_ref());
        html! {
            svg.ring viewBox="0 0 360 300" role="img" aria-label="The leader and its followers" {
                @for (index, member) in self.members.iter().enumerate() {
                    @if let Some(leader) = leader.filter(|leader| *leader != index) {
                        @let ((x1, y1), (x2, y2)) = (place(leader), place(index));
                        @let is_live = member.last_contact_ms.is_some_and(|ms| ms < 2000) && member.role.is_some();
                        line.edge.live[is_live] x1=(x1) y1=(y1) x2=(x2) y2=(y2) {}
                    }
                }
                @for (index, member) in self.members.iter().enumerate() {
                    @let ((x, y), (tone, role)) = (place(index), member.role());
                    g.member.(tone.class()) transform={ "translate(" (x) " " (y) ")" } {
                        circle r="42" {}
                        text.name y="-1" { (explain::text::shortened(&member.name, 10)) }
                        text.role y="15" { (role) }
                    }
                }
            }
        }
    }

    /// The end of each log as a bar, all on one scale.
    fn logs(&self) -> Html {
        let reports = || self.members.iter().filter_map(|member| member.report.as_ref());
        let end = reports().map(|report| report.written.max(report.applied)).max().unwrap_or(0);
        let behind = end - reports().map(|report| report.applied).min().unwrap_or(0);
        let start = end.saturating_sub((behind * 2).max(WINDOW_MIN));
        let bar = |report: &Report| {
            let span = |index: u64| i64::try_from(index.saturating_sub(start)).ok();
            crate::widgets::meter(span(report.applied), span(report.written), span(end).unwrap_or(1))
        };
        html! {
            .scroll { table.logs.stacked {
                thead { tr { @for title in ["Master", "Term", "Log", "Lag", "Contact", "fsync p90"] { th { (title) } } } }
                tbody { @for member in &self.members { tr {
                    @let (tone, role) = member.role();
                    td { strong { (member.name) } " " (pill(tone, role)) br; span.muted { (member.address) } }
                    @if let Some(report) = &member.report {
                        td data-label="Term" { (report.term) }
                        td.usage { (bar(report)) span.muted { (report.applied) " applied · " (report.written) " written" } }
                        td data-label="Lag" { (end - report.applied) }
                        td data-label="Contact" { @if let Some(ms) = member.last_contact_ms.filter(|_| role != "leader") { (ms) " ms" } @else { "–" } }
                        td data-label="fsync" { @if report.fsync_us > 0 { (format!("{:.1} ms", report.fsync_us as f64 / 1000.0)) } @else { "–" } }
                    } @else {
                        td.muted colspan="5" { "It does not answer." }
                    }
                } } }
            } }
            p.note { span.swatch.used {} " applied " span.swatch.reserved {} " written · entries " (start) " to " (end) }
        }
    }

    /// One lane for each master, with the terms in which it led.
    fn time_line(&self) -> Html {
        let Some(first) = self.elections.first() else {
            return empty(Tone::Neutral, "No elections", "Each master remembers the last twenty since it started.");
        };
        let span = (self.now.as_millisecond() - first.at.as_millisecond()).max(1);
        let percent = |at: Timestamp| {
            ((at.as_millisecond() - first.at.as_millisecond()) as f64 * 100.0 / span as f64).clamp(0.0, 99.0)
        };
        let ago = |at: Timestamp| human_duration((self.now.as_second() - at.as_second()).max(0));
        html! {
            .lanes {
                @for member in &self.members {
                    span { (member.name) }
                    svg.lane role="img" aria-label={ "The terms of " (member.name) } {
                        rect.track width="100%" y="11" height="2" {}
                        @for (index, election) in self.elections.iter().enumerate().filter(|(_, one)| one.leader == member.name) {
                            @let next = self.elections.get(index + 1);
                            @let (from, to) = (percent(election.at), next.map_or(100.0, |next| percent(next.at)));
                            rect.term.current[next.is_none() && self.leader.is_some()] x=(format!("{from:.2}%"))
                                width=(format!("{:.2}%", (to - from).max(0.4))) height="24" rx="4" {
                                title { "Term " (election.term) ", elected " (ago(election.at)) " ago" }
                            }
                            @if to - from > 12.0 { text x=(format!("{from:.2}%")) dx="8" y="16" { "term " (election.term) } }
                        }
                    }
                }
                span {}
                .axis { span { (ago(first.at)) " ago" } span { "now" } }
            }
        }
    }
}
