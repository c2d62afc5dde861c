//! A campaign's report. Pure.

use std::collections::BTreeSet;
use std::fmt::Write;

use maud::{Html, html};

use super::faults::Fault;
use super::report::{FAULTS, Report};
use super::timeline::{Outcome, Timeline};
use super::{Moment, damaged_snapshots, flipped_bits, half_open, hung_disk, integrity, large_objects, slow_links};
use crate::check::{self, Finding, Verdict};
use crate::fleet::FileKind;
use crate::page::{TimeAxis, WIDTH, document, table};

const LEFT: f64 = 70.0;
const TOP: f64 = 26.0;
const HEIGHT: f64 = 320.0;
const LANE: f64 = 20.0;
/// The latency axis, in powers of ten milliseconds.
const DECADES: (f64, f64) = (-1.0, 4.0);
const OUTCOMES: [(Outcome, &str); 3] =
    [(Outcome::Answered, "answered"), (Outcome::Failed, "failed"), (Outcome::Unknown, "unknown")];

/// A rule: its name, the other names of its findings, and the faults that exercise it; none stands for every campaign.
type Rule = (&'static str, &'static [&'static str], &'static [Fault]);

const RULES: [Rule; 30] = [
    ("linearizability", &[], &[]),
    ("revisions", &["revision-", "value-moved", "stale-read"], &[]),
    ("watches", &["watch-"], &[]),
    ("lists", &["list", "stale-list"], &[]),
    ("copies", &[], &[]),
    ("processes", &[], &[]),
    (integrity::RULE, &[], &[]),
    ("recovery", &[], &[]),
    ("coverage", &[], &[]),
    ("quorum", &[], &[Fault::LoseQuorum]),
    ("removal", &[], &[Fault::RemoveLeader, Fault::RemoveDead]),
    ("addresses", &[], &[Fault::MoveMaster, Fault::MoveAll]),
    ("keys", &[], &[Fault::ReplaceKeys]),
    ("secrets", &[], &[Fault::ReplaceKeys, Fault::Rebuild, Fault::Restore]),
    ("agents", &[], &[Fault::ReplaceKeys, Fault::Rebuild, Fault::Restore]),
    ("rebuild", &[], &[Fault::Rebuild]),
    ("restore", &[], &[Fault::Restore]),
    ("epochs", &[], &[Fault::Rebuild, Fault::Restore]),
    ("gateways", &[], &[Fault::Rebuild]),
    ("younger pods", &[], &[Fault::Restore, Fault::RollBackAll]),
    ("rollback", &[], &[Fault::RollBackOne]),
    ("majority rollback", &[], &[Fault::RollBackMost]),
    ("went back", &[], &[Fault::RollBackAll]),
    ("clones", &[], &[Fault::CloneMaster]),
    (hung_disk::RULE, &[], &[Fault::HungLeaderDisk, Fault::HungFollowerDisk]),
    (half_open::RULE, &[], &[Fault::HalfOpen]),
    (slow_links::RULE, &[], &[Fault::SlowLeaderLinks, Fault::SlowFollowerLinks]),
    (large_objects::RULE, &[], &[Fault::LargeObjects]),
    (
        flipped_bits::RULE,
        &[],
        &[
            Fault::FlipBits(FileKind::Manifest, Moment::Stopped),
            Fault::FlipBits(FileKind::Manifest, Moment::Running),
            Fault::FlipBits(FileKind::WriteAheadLog, Moment::Stopped),
            Fault::FlipBits(FileKind::WriteAheadLog, Moment::Running),
            Fault::FlipBits(FileKind::Table, Moment::Stopped),
            Fault::FlipBits(FileKind::Table, Moment::Running),
        ],
    ),
    (
        damaged_snapshots::RULE,
        &[],
        &[Fault::FlipBits(FileKind::Snapshot, Moment::Stopped), Fault::FlipBits(FileKind::Snapshot, Moment::Running)],
    ),
];

fn is_of((name, others, _): &Rule, finding: &Finding) -> bool {
    finding.rule == *name || others.iter().any(|prefix| finding.rule.starts_with(prefix))
}

/// The class and the words of a rule's result.
fn result(report: &Report, rule: &Rule) -> (&'static str, &'static str) {
    let (name, _, faults) = rule;
    let has_run = report.timeline.faults.iter().any(|one| one.to.is_some() && faults.contains(&one.fault));
    match &report.verdict {
        verdict if verdict.findings().iter().any(|finding| is_of(rule, finding)) => ("violated", "✕ violated"),
        _ if !faults.is_empty() && !has_run => ("muted", "not exercised"),
        Verdict::Holds => ("held", "✓ held"),
        Verdict::Undecided(_) if *name == "linearizability" => ("violated", "? undecided"),
        // The campaign may have ended before the rule's last check.
        _ => ("muted", "nothing found"),
    }
}

/// The page. `subject` says what was run.
pub fn render(report: &Report, subject: &str) -> String {
    let (timeline, findings) = (&report.timeline, report.verdict.findings());
    let unlisted: BTreeSet<&str> =
        findings.iter().filter(|one| !RULES.iter().any(|rule| is_of(rule, one))).map(|one| one.rule).collect();
    let (class, verdict) = match &report.verdict {
        Verdict::Holds => ("held", "✓ Every rule held"),
        Verdict::Violated(_) => ("violated", "✕ A rule was violated"),
        Verdict::Undecided(_) => ("violated", "? Undecided, which counts as a failure"),
    };
    let content = html! {
        p.muted { (subject) ". Operations: " (timeline.points.len()) ". Faults: " (timeline.faults.len()) ". New terms: " (report.terms) "." }
        @if let Verdict::Undecided(why) = &report.verdict { p { (why) } }
        h2 { "Latency, faults and leaders" }
        (chart(timeline))
        p.muted {
            @for (_, name) in OUTCOMES { b.(name) { "●" } " " (name) " " }
            "· Yellow: a numbered fault, until the cluster had recovered. Red: no master claimed to lead."
        }
        h2 { "Rules" }
        .rules {
            @for rule in &RULES { @let (class, words) = result(report, rule); p { span { (rule.0) } span.(class) { (words) } } }
            @for rule in unlisted { p { span { (rule) } span.violated { "✕ violated" } } }
        }
        @for rule in findings.iter().map(|one| one.rule).collect::<BTreeSet<_>>() { (violations(findings, rule)) }
        @if let Some(kept) = &report.kept { p.muted { "The whole history and the logs are in " (kept.display()) "." } }
        h2 { "Operations" } (table(&check::SUMMARY, &report.operations))
        h2 { "Faults in order" }
        .log { (table(&["", "at", "fault"], &fault_rows(timeline))) }
        h2 { "Recovery" } (table(&FAULTS, &report.faults))
    };
    document("campaign", class, verdict, content)
}

/// The violation of a rule with the shortest excerpt, and the others folded.
fn violations(findings: &[Finding], rule: &str) -> Html {
    let mut all: Vec<&Finding> = findings.iter().filter(|one| one.rule == rule).collect();
    all.sort_by_key(|one| (one.excerpt.is_empty(), one.excerpt.len()));
    let shown =
        |one: &Finding| html! { p { (one.text) } @if !one.excerpt.is_empty() { pre { (one.excerpt.join("\n")) } } };
    html! {
        h2.violated { "Violated: " (rule) }
        @if let [first, others @ ..] = &all[..] {
            (shown(first))
            @if !others.is_empty() {
                details { summary.muted { (others.len()) " more" } @for one in others { (shown(one)) } }
            }
        }
    }
}

fn fault_rows(timeline: &Timeline) -> Vec<Vec<String>> {
    let faults = timeline.faults.iter().zip(1_usize..);
    faults.map(|(one, number)| vec![number.to_string(), format!("{:.1} s", one.from), one.fault.to_string()]).collect()
}

fn chart(timeline: &Timeline) -> Html {
    let seconds = timeline.seconds.max(1.0);
    let axis = TimeAxis { left: LEFT, seconds };
    let y =
        |ms: f64| TOP + HEIGHT * (1.0 - ((ms.max(1e-6).log10() - DECADES.0) / (DECADES.1 - DECADES.0)).clamp(0.0, 1.0));
    // One dot for each pixel, so that the size of the file does not follow the length of the campaign.
    let dots = |outcome: Outcome| {
        let points = timeline.points.iter().filter(|point| point.outcome == outcome);
        let pixels: BTreeSet<(u32, u32)> =
            points.map(|point| (axis.x(point.at) as u32, y(point.latency_ms) as u32)).collect();
        pixels.into_iter().fold(String::new(), |mut path, (x, y)| {
            // Writing to a string cannot fail.
            let _ = write!(path, "M{x} {y}h0");
            path
        })
    };
    let lanes = TOP + HEIGHT + 30.0;
    let ends = timeline.tenures.iter().map(|tenure| tenure.to);
    let gaps = ends.zip(timeline.tenures.iter().skip(1).map(|tenure| tenure.from).chain([seconds]));
    html! {
        svg viewBox={ "0 0 " (LEFT + WIDTH + 20.0) " " (lanes + LANE * timeline.masters as f64) } role="img" aria-label="Latency over time" {
            @for (one, number) in timeline.faults.iter().zip(1_usize..) {
                @let to = one.to.unwrap_or(seconds);
                rect.fault x=(axis.x(one.from)) y=(TOP) width=(axis.width(one.from, to)) height=(HEIGHT) { title { (one.fault.to_string()) } }
                @if timeline.faults.len() <= 50 { text x=(axis.x(one.from)) y=(TOP - 8.0) { (number) } }
            }
            @for (from, to) in gaps.filter(|(from, to)| to - from > 0.1) {
                rect.leaderless x=(axis.x(from)) y=(TOP) width=(axis.width(from, to)) height=(lanes - TOP + LANE * timeline.masters as f64) {}
            }
            @for (ms, label) in [(0.1, "0.1 ms"), (1.0, "1 ms"), (10.0, "10 ms"), (100.0, "100 ms"), (1e3, "1 s"), (1e4, "10 s")] {
                line.grid x1=(LEFT) x2=(LEFT + WIDTH) y1=(y(ms)) y2=(y(ms)) {}
                text x=(LEFT - 8.0) y=(y(ms) + 4.0) text-anchor="end" { (label) }
            }
            (axis.labels(TOP + HEIGHT + 18.0))
            @for (outcome, name) in OUTCOMES { path.(name) d=(dots(outcome)) {} }
            @for host in 0..timeline.masters {
                @let top = lanes + LANE * host as f64;
                text x=(LEFT - 8.0) y=(top + 11.0) text-anchor="end" { "master " (host + 1) }
                line.grid x1=(LEFT) x2=(LEFT + WIDTH) y1=(top + 7.0) y2=(top + 7.0) {}
                @for tenure in timeline.tenures.iter().filter(|tenure| tenure.host == host) {
                    rect.tenure x=(axis.x(tenure.from)) y=(top) width=(axis.width(tenure.from, tenure.to)) height="14" rx="2" {
                        title { "Leader in term " (tenure.term) }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::timeline::{Disturbance, Point};
    use super::*;

    fn report(verdict: Verdict, operations: u32) -> Report {
        let point = |at: u32| Point { at: f64::from(at % 10), latency_ms: 5.0, outcome: Outcome::Answered };
        let faults = [(Fault::LoseQuorum, Some(2.0)), (Fault::Rebuild, None)].map(|(fault, to)| Disturbance {
            fault,
            from: 1.0,
            to,
        });
        let timeline = Timeline {
            seconds: 10.0,
            masters: 3,
            points: (0..operations).map(point).collect(),
            faults: faults.into(),
            tenures: Vec::new(),
        };
        Report { verdict, faults: Vec::new(), operations: Vec::new(), terms: 1, kept: None, timeline }
    }

    #[test]
    fn report_marks_only_exercised_rules_as_passed() {
        let results = |verdict| {
            let report = report(verdict, 0);
            ["watches", "quorum", "rebuild"]
                .map(|name| result(&report, RULES.iter().find(|rule| rule.0 == name).unwrap()).1)
        };
        let gap = Finding { rule: "watch-gap", text: String::new(), excerpt: Vec::new() };
        assert_eq!(results(Verdict::Holds), ["✓ held", "✓ held", "not exercised"]);
        assert_eq!(results(vec![gap].into()), ["✕ violated", "nothing found", "not exercised"]);
    }

    #[test]
    fn report_escapes_findings_and_does_not_grow_with_the_operation_count() {
        let finding = Finding { rule: "new rule", text: "<b>".to_owned(), excerpt: vec!["<script>".to_owned()] };
        let [few, many] = [10, 99_999].map(|operations| render(&report(vec![finding.clone()].into(), operations), ""));
        assert!(few.contains("<pre>&lt;script&gt;</pre>") && few.contains("<span>new rule</span>"), "{few}");
        assert_eq!(many.len(), few.len() + 3, "only the count of operations is longer");
    }
}
