//! Findings that come and go, and the messages that they cause.

use health::finding::Severity::{Critical, Info, Warning};

use super::problem::WORKLOAD_DOWN;
use super::*;

const MINUTE: i64 = 60;
const HOUR: i64 = 3_600;

fn finding(severity: Severity, code: &'static str, subject: &str) -> Finding {
    let mut finding = severity.finding(code, "It is broken. This is why.", "Repair it.");
    finding.subject = subject.to_owned();
    finding
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_900_000_000 + second).unwrap()
}

/// A ledger, and the messages that were attempted, as in `60: New a x, Resolved b`.
#[derive(Default)]
struct Timeline {
    ledger: Ledger,
    second: i64,
    failure: Option<Failure>,
    messages: Vec<String>,
}

impl Timeline {
    /// Sees these findings every five seconds, for so many seconds.
    fn see(&mut self, seconds: i64, findings: &[&Finding]) -> &mut Self {
        self.look(seconds, &Look { findings: findings.iter().copied().cloned().collect(), ..Look::default() })
    }

    fn look(&mut self, seconds: i64, look: &Look) -> &mut Self {
        for _ in 0..seconds / 5 {
            let now = at(self.second);
            self.ledger.observe(look, now);
            let entries = self.ledger.due(look, now);
            if !entries.is_empty() {
                self.ledger.begin(&entries, now);
                self.ledger.finish(&entries, self.failure.clone().map_or(Ok(()), Err), now);
                let describe = |entry: &Entry| format!("{:?} {}", entry.event, key(&entry.code, &entry.subject));
                let described: Vec<String> = entries.iter().map(describe).collect();
                self.messages.push(format!("{}: {}", self.second, described.join(", ")));
            }
            self.second += 5;
        }
        self
    }
}

#[test]
fn each_severity_waits_its_time_and_the_end_is_sent_a_minute_later() {
    for (found, expected) in [
        (finding(Critical, "a", ""), vec!["60: New a", "960: Resolved a"]),
        (finding(Warning, "a", "x"), vec!["600: New a x", "960: Resolved a x"]),
        (finding(Info, "a", ""), vec![]),
        (finding(Critical, WORKLOAD_DOWN, ""), vec!["45: New workload-down", "960: Resolved workload-down"]),
        (finding(Warning, ROLLED_BACK, ""), vec!["0: New workload-rolled-back", "960: Resolved workload-rolled-back"]),
        (finding(Warning, "upgrade-returned", ""), vec!["0: New upgrade-returned", "960: Resolved upgrade-returned"]),
        (
            finding(Warning, "maintenance-halted", ""),
            vec!["0: New maintenance-halted", "960: Resolved maintenance-halted"],
        ),
    ] {
        assert_eq!(Timeline::default().see(15 * MINUTE, &[&found]).see(HOUR, &[]).messages, expected);
    }
}

#[test]
fn reboots_of_several_machines_in_a_row_send_nothing() {
    let mut timeline = Timeline::default();
    let tolerance = finding(Warning, "no-fault-tolerance", "");
    for machine in ["m1", "m2", "m3"] {
        let node = finding(Warning, "node-not-ready", machine);
        timeline.see(5, &[&finding(Critical, "no-leader", "")]).see(8 * MINUTE, &[&tolerance, &node]).see(10, &[]);
    }
    assert_eq!(timeline.see(HOUR, &[]).messages, [""; 0]);
    assert_eq!(timeline.ledger, Ledger::default());
}

#[test]
fn planned_stop_neither_begins_nor_ends_a_problem() {
    let degraded = finding(Warning, "volume-degraded", "");
    let planned = Look { planned: vec![degraded.clone()], ..Look::default() };
    assert_eq!(Timeline::default().look(HOUR, &planned).see(HOUR, &[]).messages, [""; 0]);
    let mut known_before = Timeline::default();
    assert_eq!(known_before.see(HOUR, &[&degraded]).look(HOUR, &planned).messages, ["600: New volume-degraded"]);
}

#[test]
fn finding_that_comes_and_goes_is_sent_once() {
    let mut timeline = Timeline::default();
    let down = finding(Critical, "a", "");
    for _ in 0..100 {
        timeline.see(40, &[&down]).see(30, &[]);
    }
    assert_eq!(timeline.see(HOUR, &[]).messages, ["90: New a", "7030: Resolved a"]);
}

#[test]
fn finding_that_relapses_slowly_is_sent_twice() {
    let mut timeline = Timeline::default();
    let down = finding(Critical, "a", "");
    for _ in 0..20 {
        timeline.see(2 * MINUTE, &[&down]).see(3 * MINUTE, &[]);
    }
    assert_eq!(timeline.see(HOUR, &[]).messages, ["60: New a", "180: Resolved a", "360: New a", "6420: Resolved a"]);
}

#[test]
fn warning_that_becomes_critical_is_sent_again_but_only_once() {
    let warning = finding(Warning, "a", "");
    let critical = finding(Critical, "a", "");
    let mut timeline = Timeline::default();
    for _ in 0..3 {
        timeline.see(15 * MINUTE, &[&warning]).see(5 * MINUTE, &[&critical]);
    }
    assert_eq!(timeline.messages, ["600: New a", "960: New a"]);
}

#[test]
fn list_that_grows_is_sent_again_unless_it_soon_shrinks() {
    let one = finding(Warning, "a", "");
    let two = one.clone().counting(2);
    let mut timeline = Timeline::default();
    timeline.see(HOUR, &[&one]).see(5 * MINUTE, &[&two]).see(55 * MINUTE, &[&one]).see(HOUR, &[&two]);
    assert_eq!(timeline.messages, ["600: New a", "7800: New a"]);
}

#[test]
fn single_master_is_reported_only_once() {
    let single = finding(Warning, "single-master", "");
    assert_eq!(Timeline::default().see(49 * HOUR, &[&single]).messages, ["600: New single-master"]);
}

#[test]
fn receiver_that_keeps_failing_is_tried_less_often() {
    let failure = Failure { reason: "slow".into(), retry_after: None };
    let mut timeline = Timeline { failure: Some(failure), ..Timeline::default() };
    let expected = [60, 120, 180, 240, 300, 600, 900].map(|second| format!("{second}: New a"));
    assert_eq!(timeline.see(1_000, &[&finding(Critical, "a", "")]).messages, expected);
}

#[test]
fn end_of_a_rollback_says_that_it_is_over() {
    let mut timeline = Timeline::default();
    timeline.see(MINUTE, &[&finding(Warning, ROLLED_BACK, "Deployment shop/web")]).see(MINUTE, &[]);
    let entries = timeline.ledger.due(&Look::default(), at(2 * MINUTE));
    assert_eq!(entries[0].message, "Deployment shop/web is no longer rolled back.");
}

#[test]
fn second_rollback_is_sent_even_if_the_first_has_just_ended() {
    let rollback = finding(Warning, ROLLED_BACK, "");
    let mut timeline = Timeline::default();
    timeline.see(2 * MINUTE, &[&rollback]).see(40, &[]).see(MINUTE, &[&rollback]);
    assert_eq!(timeline.messages, ["0: New workload-rolled-back", "160: New workload-rolled-back"]);
}

#[test]
fn reminders_of_several_findings_share_a_daily_message() {
    let first = finding(Warning, "a", "");
    let second = finding(Critical, "b", "");
    let mut timeline = Timeline::default();
    timeline.see(HOUR, &[&first]).see(49 * HOUR, &[&first, &second]);
    let expected = ["600: New a", "3660: New b", "87000: Reminder b, Reminder a", "173400: Reminder b, Reminder a"];
    assert_eq!(timeline.messages, expected);
}

#[test]
fn pause_between_messages_delays_no_critical_finding_beyond_a_minute() {
    let [a, b, c] = ["a", "b", "c"].map(|code| finding(Critical, code, ""));
    let mut timeline = Timeline::default();
    timeline.see(55, &[&a]).see(10, &[&a, &b]).see(5 * MINUTE, &[&a, &b, &c]);
    assert_eq!(timeline.messages, ["60: New a, New b", "125: New c"]);
}

#[test]
fn failed_message_is_retried_after_the_pause_that_the_receiver_asks_for() {
    for (asked, pause) in [(None, MINUTE), (Some(1), MINUTE), (Some(300), 300), (Some(i64::MAX), HOUR)] {
        let down = finding(Critical, "a", "");
        let failure = Failure { reason: "busy".into(), retry_after: asked.map(SignedDuration::from_secs) };
        let mut timeline = Timeline { failure: Some(failure), ..Timeline::default() };
        timeline.see(65, &[&down]).failure = None;
        assert_eq!(timeline.ledger.failure.as_deref(), Some("busy"));
        assert_eq!(timeline.see(2 * HOUR, &[&down]).messages, ["60: New a", &format!("{}: New a", 60 + pause)]);
        assert_eq!(timeline.ledger.failure, None);
    }
}

#[test]
fn problem_that_ends_while_the_receiver_fails_is_still_reported() {
    let failure = Failure { reason: "down".into(), retry_after: None };
    let mut timeline = Timeline { failure: Some(failure), ..Timeline::default() };
    timeline.see(90, &[&finding(Critical, "a", "")]).see(90, &[]).failure = None;
    assert_eq!(timeline.see(HOUR, &[]).messages, ["60: New a", "150: Resolved a", "210: Resolved a"]);
    assert_eq!(timeline.ledger.failure, None);
}

#[test]
fn finding_that_cannot_be_seen_has_not_ended() {
    let disk = finding(Critical, "disk-full", "m2");
    let node = finding(Critical, "node-x", "m2");
    let workload = finding(Critical, WORKLOAD_DOWN, "web");
    let mut timeline = Timeline::default();
    timeline.see(2 * MINUTE, &[&disk, &node, &workload]).messages.clear();
    assert_eq!(timeline.look(HOUR, &Look { is_blind: true, ..Look::default() }).messages, [""; 0]);
    let partial = Look { lacks_workloads: true, silent_masters: ["m2".to_owned()].into(), ..Look::default() };
    assert_eq!(timeline.look(HOUR, &partial).messages, ["3780: Resolved node-x m2"]);
}

#[test]
fn clock_that_is_set_back_delays_a_message_by_at_most_a_minute() {
    let [a, b] = ["a", "b"].map(|code| finding(Critical, code, ""));
    let mut timeline = Timeline::default();
    timeline.see(65, &[&a]).see(30, &[&a, &b]).second = -HOUR;
    assert_eq!(timeline.see(5 * MINUTE, &[&a, &b]).messages, ["60: New a", "-3540: New b"]);
}

#[test]
fn many_warnings_leave_room_for_a_critical_finding() {
    let warnings = (0..2 * PROBLEMS_MAX).map(|number| finding(Warning, "node", &number.to_string()));
    let mut look = Look { findings: warnings.collect(), ..Look::default() };
    look.findings.push(finding(Critical, "a", ""));
    let mut timeline = Timeline::default();
    assert_eq!(timeline.look(65, &look).messages, ["60: New a"]);
    assert_eq!(timeline.ledger.problems.len(), WARNINGS_MAX + 1);
}

#[test]
fn notice_is_sent_once_and_is_no_problem() {
    let notice = finding(Info, NOTICE, "op1");
    let mut timeline = Timeline::default();
    timeline.see(MINUTE, &[&notice]).see(30, &[]).see(25 * HOUR, &[&notice]);
    assert!(timeline.ledger.reported().is_empty() && timeline.ledger.oldest_problem().is_none());
    timeline.see(HOUR, &[]);
    assert_eq!(timeline.messages, ["0: New scheduled-reboots-done op1"]);
    assert!(timeline.ledger.problems.is_empty());
}
