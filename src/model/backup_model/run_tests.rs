//! Tests of how runs begin and end: their times, their cancellation, their groups, and the heirs of their records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::inheritance::subject_of;
use crate::schedule::{Holder, Joining, SCHEDULE, Situation, Timetable, advance, is_obsolete, join};
use crate::{Backup, Outcome, Record, Settings, Subject, Summary, Task};

const DAY: i64 = 1_440;

/// Minutes after the creation of the claims, at noon.
fn at(minutes: i64) -> Timestamp {
    "2026-12-01T12:00:00Z".parse::<Timestamp>().unwrap() + SignedDuration::from_mins(minutes)
}

fn record(uid: &str) -> Record {
    Record::new(Subject::from_id(&format!("shop_data_{uid}")), "")
}

fn situation<'a>(settings: &'a Settings, uid: &str, schedule: Option<&str>, minute: i64) -> Situation<'a> {
    let annotations: Value = schedule.into_iter().map(|text| (SCHEDULE, text)).collect();
    let metadata = json!({"namespace": "shop", "uid": uid, "creationTimestamp": at(0), "annotations": annotations});
    Situation {
        settings,
        timetable: Timetable::of_claim(&views::from_value(json!({"metadata": metadata})).unwrap()),
        holder: Holder::Executor("node".into()),
        jumps: objects::time::Jumps::NONE,
        is_busy: &|_| false,
        pinned: BTreeSet::new(),
        silence: Duration::ZERO,
        run_id: minute.to_string(),
        now: at(minute),
    }
}

fn settings() -> Settings {
    let mut settings = Settings { enabled: true, ..Settings::default() };
    settings.policy.drill_days = 0;
    settings
}

/// Returns the task that runs afterwards.
fn decide(record: &mut Record, schedule: Option<&str>, minute: i64) -> Option<Task> {
    let uid = record.subject.uid.clone();
    advance(record, &situation(&settings(), &uid, schedule, minute));
    record.run.as_ref().map(|run| run.task)
}

fn backed_up(time: Timestamp) -> Outcome {
    Outcome::BackedUp(Backup { time, snapshot: "0".repeat(64), ..Backup::default() }, None)
}

#[test]
fn daily_prune_waits_for_a_real_day_and_for_a_steady_clock() {
    let settings = Settings { enabled: true, ..Settings::default() };
    let jump = 1_000 * 1_440;
    let corrected = |stamp| stamp + SignedDuration::from_mins(jump);
    for (jumped_after, passed, is_due) in [(10, 1_400, false), (10, 1_440, true), (1_430, 1_440, false)] {
        let mut record = Record { pruned: Some(at(0)), ..record("1") };
        let jumps = objects::time::Jumps { last: at(jump + jumped_after), corrected: &corrected };
        advance(&mut record, &Situation { jumps, ..situation(&settings, "1", Some("never"), jump + passed) });
        assert_eq!(record.run.map(|run| run.task), is_due.then_some(Task::Prune), "{jumped_after}, {passed}");
    }
}

#[test]
fn backup_has_the_time_that_its_node_reports_only_if_that_is_within_its_run() {
    for (reported, stored) in [(at(20), at(20)), (Timestamp::default(), at(30)), (at(9), at(30)), (at(31), at(30))] {
        let mut record = record("1");
        assert_eq!(decide(&mut record, None, 10), Some(Task::Backup));
        record.finish(Ok(backed_up(reported)), at(30));
        assert_eq!(record.backups[0].time, stored);
    }
}

#[test]
fn cancelled_backup_adds_nothing_and_waits_for_its_next_time_or_a_request() {
    let hourly = Some("0 * * * *");
    let mut record = record("1");
    assert_eq!(decide(&mut record, hourly, 10), Some(Task::Backup));
    assert_eq!(record.cancel(at(11)), [Task::Backup].into());
    assert_eq!(decide(&mut record, hourly, 11), Some(Task::Backup), "it stays until its node has cleaned up");
    record.finish(Ok(backed_up(at(11))), at(12));
    assert!(record.backups.is_empty() && record.failures.is_empty());
    assert_eq!(decide(&mut record, hourly, 59), None);
    assert_eq!(record.due, Some(at(60)));
    assert_eq!(decide(&mut record.clone(), hourly, 60), Some(Task::Backup));
    record.requested.insert(Task::Backup);
    assert_eq!(decide(&mut record, hourly, 59), Some(Task::Backup));
}

#[test]
fn failures_never_delay_a_backup_beyond_its_next_scheduled_time() {
    let every_five_minutes = Some("*/5 * * * *");
    let mut record = record("1");
    for minute in (10..120).step_by(5) {
        assert_eq!(decide(&mut record, every_five_minutes, minute), Some(Task::Backup), "at minute {minute}");
        record.finish(Err("the store is unreachable".to_owned().into()), at(minute));
    }
    assert_eq!(decide(&mut record, every_five_minutes, 119), None);
}

#[test]
fn claim_whose_backups_all_fail_is_pruned_daily() {
    let mut record = record("1");
    let mut prunes = 0;
    for minute in (0..3 * DAY + 120).step_by(10) {
        match decide(&mut record, None, minute) {
            Some(Task::Prune) => {
                prunes += 1;
                record.finish(Ok(Outcome::Done), at(minute));
            }
            _ => record.finish(Err("the pre hook has failed".to_owned().into()), at(minute)),
        }
    }
    assert_eq!(prunes, 3);
}

#[test]
fn deleted_claim_without_backups_is_pruned_once() {
    let settings = settings();
    let deleted = Situation { holder: Holder::Deleted, ..situation(&settings, "1", None, 10) };
    let mut record = record("1");
    advance(&mut record, &deleted);
    assert_eq!(record.run.as_ref().map(|run| run.task), Some(Task::Prune));
    record.finish(Ok(Outcome::Done), at(10));
    advance(&mut record, &deleted);
    assert!(is_obsolete(&record), "{record:?}");
}

#[test]
fn claims_of_a_namespace_are_due_at_the_same_time() {
    let due = ["1", "2a", "3bc"].map(|uid| {
        let mut record = record(uid);
        decide(&mut record, None, 10);
        record.finish(Ok(backed_up(at(10))), at(10));
        decide(&mut record, None, 11);
        record.due.unwrap()
    });
    assert_eq!(due, [due[0]; 3]);
}

#[test]
fn claim_joins_a_group_if_it_has_the_same_schedule_or_is_requested() {
    let settings = settings();
    let mut first = record("1");
    decide(&mut first, None, 10);
    let first = first.run.unwrap();
    for (schedule, is_same, is_requested, node, expected) in [
        (None, true, false, "node", Joining::Joined),
        (None, true, false, "other", Joining::Apart),
        (Some("0 0 1 1 *"), false, false, "node", Joining::Apart),
        (Some("never"), true, false, "node", Joining::Apart),
        (Some("never"), false, true, "node", Joining::Joined),
    ] {
        let mut record = record("2");
        record.requested.extend(is_requested.then_some(Task::Backup));
        let situation = Situation { holder: Holder::Executor(node.into()), ..situation(&settings, "2", schedule, 5) };
        assert_eq!(join(&mut record, &situation, &first, is_same), expected, "{schedule:?} {node}");
        assert_eq!(record.run.is_some(), expected == Joining::Joined);
    }
}

#[test]
fn only_a_claim_with_the_former_volume_or_an_heir_has_the_backups_of_a_deleted_one() {
    let old = "pvc-0b9c1f6e-52d7-4c3a-9e41-7a8d2f60c5b3";
    let mut deleted = Record { volume: Some(old.into()), backups: vec![Backup::default()], ..record("1") };
    let owner = |records: &[&Record], volume: &str| {
        let named: Vec<Arc<Summary>> = records.iter().map(|record| Arc::new((*record).clone().into())).collect();
        subject_of(record("2").subject, Some(volume), None, &named).uid
    };
    let with_backups = Record { backups: vec![Backup::default()], ..record("2") };
    assert_eq!(owner(&[&deleted, &record("2")], old), "1");
    assert_eq!(owner(&[&deleted], "new"), "2");
    assert_eq!(owner(&[&deleted, &with_backups], old), "2");
    for name in ["nfs-1", "pvc-data"] {
        let with_static_volume = Record { volume: Some(name.into()), ..deleted.clone() };
        assert_eq!(owner(&[&with_static_volume], name), "2");
    }
    deleted.pass_to("2");
    deleted.withdraw_tentative_heir();
    assert_eq!(owner(&[&deleted], "new"), "1");
    deleted.has_tentative_heir = true;
    deleted.withdraw_tentative_heir();
    assert_eq!(owner(&[&deleted], "new"), "2");
}

#[test]
fn claim_with_a_static_volume_inherits_only_from_the_last_claim_that_it_names() {
    let mut deleted = Record { volume: Some("nfs".into()), backups: vec![Backup::default()], ..record("1") };
    let owner = |deleted: &Record, volume: &str, former_uid: &str| {
        subject_of(record("3").subject, Some(volume), Some(former_uid), &[Arc::new(deleted.clone().into())]).uid
    };
    assert_eq!(owner(&deleted, "nfs", "1"), "1");
    assert_eq!(owner(&deleted, "other", "1"), "3");
    deleted.pass_to("2");
    assert_eq!(owner(&deleted, "nfs", "2"), "1");
    assert_eq!(owner(&deleted, "nfs", "1"), "3");
}

#[test]
fn claim_that_comes_back_does_not_write_to_a_repository_that_a_prune_was_deleting() {
    let backups = vec![Backup { generation: 1, ..Backup::default() }];
    let mut record = Record { generation: 2, backups, deleted: Some(at(0)), prunes_since_deletion: 9, ..record("1") };
    let deleting = record.unused_generations();
    decide(&mut record, None, 10);
    assert_eq!((deleting, record.generation), (vec![2], 3));
    assert_eq!((record.deleted, record.prunes_since_deletion), (None, 0));
}
