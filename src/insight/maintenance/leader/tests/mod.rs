//! The requests and the leader's loop, with the real model and an in-memory store.

mod drains;
mod site;

use std::time::Duration;

use maintenance_model::api::{Change, RebootRequest, Schedule, ScheduleRequest, State, UpgradeRequest};
use maintenance_model::decision::NodeChange;
use maintenance_model::orders::{Allowed, Task};
use maintenance_model::package::{Format, Package};
use maintenance_model::record::{MachineId, Operation, Step};
use maintenance_model::schedule::ScheduleRecord;
use objects::{Resource, Status};
use serde_json::json;

use self::site::{CLUSTER, NEW, Site, pod_key};
use crate::{Environment, nodes, records};

const HOUR: Duration = Duration::from_secs(3600);

/// An upgrade to one package. A master has it if its digest consists of the letter `a`.
fn upgrade_request(digit: &str) -> UpgradeRequest {
    let package = Package {
        version: NEW.to_owned(),
        architecture: "amd64".to_owned(),
        format: Format::Deb,
        sha256: digit.repeat(64),
        bytes: 1_000,
    };
    UpgradeRequest { packages: vec![package], ..UpgradeRequest::default() }
}

fn budget_refusal() -> Status {
    let status =
        Status::new(429, "TooManyRequests", "Cannot evict pod as it would violate the pod's disruption budget.");
    status.because("DisruptionBudget", "The disruption budget shop needs 1 healthy pods and has 1 currently", "")
}

#[tokio::test(start_paused = true)]
async fn round_of_reboots_drains_each_node_and_outlasts_its_leader() {
    let site = Site::running();
    site.put_pod("web", "n1", ("ReplicaSet", "web"));
    site.put_pod("logs", "n1", ("DaemonSet", "logs"));
    site.edit(nodes::key("n2"), |node| node["spec"]["unschedulable"] = json!(true));
    assert!(site.reboot(&[]).await.operation.is_some());
    site.wait_for(State::Succeeded).await;

    let world = site.world();
    assert_eq!(world.who_began(&Task::Reboot), ["m2", "m3", "m1", "n1", "n2"]);
    assert_eq!(world.masters_down_max, 1);
    assert_ne!(world.leader, "m1");
    assert_eq!(world.evicted, ["web"]);
    assert!(!site.is_cordoned("n1"));
    assert!(site.is_cordoned("n2"), "an administrator's cordon stays");
    let state = site.store.current();
    assert!(!nodes::facts(state.get(&nodes::key("n2")).unwrap()).is_rebooting);
    assert!(registry::rebalancing::record(&state).requested);
    assert!(state.count(&Resource::from("events")) > 0);
}

#[tokio::test(start_paused = true)]
async fn budget_that_blocks_a_drain_halts_the_operation_and_lifts_the_cordon() {
    let site = Site::running();
    site.put_pod("web", "n1", ("ReplicaSet", "web"));
    site.world().refusal = Some(budget_refusal());
    site.reboot(&["n1"]).await;
    site.wait_until(|| site.is_cordoned("n1")).await;

    let reason = site.wait_for(State::Halted).await.reason.unwrap();
    assert!(reason.contains("default/web") && reason.contains("budget shop"), "{reason}");
    site.wait_until(|| !site.is_cordoned("n1")).await;
    assert!(site.world().who_began(&Task::Reboot).is_empty());

    site.world().refusal = None;
    site.control(Change::Resume).await;
    site.wait_for(State::Succeeded).await;
    assert_eq!(site.world().who_began(&Task::Reboot), ["n1"]);
}

#[tokio::test(start_paused = true)]
async fn decision_has_no_effect_if_the_record_has_changed_before_it_is_written() {
    let site = Site::running();
    let record = || records::operation(&site.store.current(), CLUSTER).unwrap();
    site.reboot(&["n1"]).await;
    site.wait_until(|| record().machines[0].step == Step::Due).await;
    // Another writer overtakes each attempt of the leader to begin the drain.
    for attempt in 0..3 {
        let mut changed = Operation::clone(&record());
        changed.unknown.insert("attempt".to_owned(), json!(attempt));
        let change = records::put(records::operation_key(), &changed).unwrap();
        site.log.before_next_proposal(move |log| drop(log.write(vec![change])));
        site.wait_until(|| *record() == changed).await;
        assert!(!site.is_cordoned("n1"));
    }
    site.control(Change::Cancel).await;
    site.wait_for(State::Cancelled).await;
    assert!(site.world().who_began(&Task::Reboot).is_empty());
}

#[tokio::test(start_paused = true)]
async fn leader_that_was_deposed_without_knowing_it_does_nothing() {
    let site = Site::running();
    site.log.lead(9);
    site.reboot(&["n1"]).await;
    let revision = site.store.current().revision();
    tokio::time::sleep(HOUR).await;
    assert_eq!(site.store.current().revision(), revision);
    assert!(site.world().begun.is_empty());

    site.elect("m2");
    site.wait_for(State::Succeeded).await;
}

#[tokio::test(start_paused = true)]
async fn upgrade_restarts_nothing_until_the_backup_has_succeeded() {
    let site = Site::running();
    site.world().backup_failure = Some("the disk is full".to_owned());
    let refused = site.service("m2").upgrade("admin".to_owned(), upgrade_request("b")).await.unwrap();
    assert!(refused.operation.is_none() && !refused.preview.refusals.is_empty(), "no master has that package");

    site.service("m2").upgrade("admin".to_owned(), upgrade_request("a")).await.unwrap();
    assert!(site.wait_for(State::Halted).await.reason.unwrap().contains("the disk is full"));
    assert!(site.world().who_began(&Task::Try).is_empty());

    site.world().backup_failure = None;
    site.control(Change::Resume).await;
    site.wait_for(State::Succeeded).await;
    let world = site.world();
    assert_eq!(world.backups, 2);
    assert_eq!(world.masters_down_max, 1);
    assert!(world.machines.values().all(|machine| machine.report.installed_release.as_deref() == Some(NEW)));
}

#[tokio::test(start_paused = true)]
async fn only_the_active_machine_is_asked_and_only_it_has_an_order() {
    let site = Site::running();
    tokio::time::sleep(HOUR).await;
    assert_eq!(site.world().asks, 0);

    site.reboot(&["n1"]).await;
    assert!(site.reboot(&["n2"]).await.operation.is_none(), "one operation at a time");
    site.wait_until(|| !site.world().begun.is_empty()).await;
    let service = site.service("m2");
    assert_eq!(service.order_of(MachineId::Node("n1".to_owned())).await.unwrap().unwrap().task, Task::Reboot);
    assert_eq!(service.order_of(MachineId::Node("n2".to_owned())).await.unwrap(), None);
    assert_eq!(service.order_of(MachineId::Master("n1".to_owned())).await.unwrap(), None);

    let asks_before = site.world().asks;
    tokio::time::sleep(10 * super::PASS_PAUSE).await;
    assert!(site.world().asks - asks_before <= 11);
    site.wait_for(State::Succeeded).await;
    let asks_at_end = site.world().asks;
    tokio::time::sleep(HOUR).await;
    assert_eq!(site.world().asks, asks_at_end);
}

#[tokio::test(start_paused = true)]
async fn schedule_reboots_the_machines_that_ask_for_it_once_its_window_opens() {
    let site = Site::running();
    site.world().machines.get_mut("n2").unwrap().report.is_reboot_required = true;
    let schedule = Schedule { cron: "0 3 * * sun".to_owned(), window_seconds: 3600, ..Schedule::default() };
    let invalid = ScheduleRequest { schedule: Some(Schedule { cron: "often".to_owned(), ..schedule.clone() }) };
    assert_eq!(site.service("m2").schedule("admin".to_owned(), invalid).await.unwrap_err().code, 400);
    let status = site.service("m2").schedule("admin".to_owned(), ScheduleRequest { schedule: Some(schedule) }).await;
    let opens = status.unwrap().window.unwrap();
    assert!(opens > site.now());

    let operation = site.wait_for(State::Succeeded).await;
    assert_eq!(operation.started_by, None);
    assert_eq!(operation.started_at.duration_since(opens).as_secs(), 0);
    assert_eq!(site.world().who_began(&Task::Reboot), ["n2"]);

    let status = site.service("m2").schedule("admin".to_owned(), ScheduleRequest::default()).await;
    assert_eq!(status.unwrap().schedule, None);
}

#[tokio::test(start_paused = true)]
async fn operation_of_another_epoch_is_discarded_with_its_cordon() {
    let site = Site::running();
    site.put_pod("web", "n1", ("ReplicaSet", "web"));
    site.reboot(&["n1"]).await;
    let mut restored = Operation::clone(&records::operation(&site.store.current(), CLUSTER).unwrap());
    restored.cluster = "former".to_owned();
    site.edit(nodes::key("n1"), |node| nodes::apply(node, NodeChange::Cordon, &restored.id));
    site.log.write(vec![records::put(records::operation_key(), &restored).unwrap()]);

    site.wait_until(|| site.store.current().get(&records::operation_key()).is_none()).await;
    assert!(!site.is_cordoned("n1"));
    assert!(site.world().begun.is_empty());
    assert!(site.store.current().get(&pod_key("web")).is_some());
}

#[tokio::test(start_paused = true)]
async fn nothing_starts_below_the_level_or_over_an_operation_that_cannot_be_read() {
    let unreadable = Site::running();
    let record = json!({"cluster": CLUSTER, "kind": "ofALaterRelease"});
    unreadable.log.write(vec![records::put(records::operation_key(), &record).unwrap()]);
    for (site, remedy) in [(Site::new(), "barque upgrade finish"), (unreadable, "newer release")] {
        let request = RebootRequest { all: true, ..RebootRequest::default() };
        let refusal = site.service("m1").reboot("admin".to_owned(), request).await.unwrap_err();
        assert!(refusal.code == 409 && refusal.message.contains(remedy), "{refusal:?}");
    }
}

fn weekly() -> Schedule {
    Schedule { cron: "0 3 * * sun".to_owned(), window_seconds: 60, ..Schedule::default() }
}

#[tokio::test(start_paused = true)]
async fn no_schedule_is_written_below_the_level() {
    let site = Site::new();
    let request = ScheduleRequest { schedule: Some(weekly()) };
    assert_eq!(site.service("m1").schedule("admin".to_owned(), request).await.unwrap_err().code, 409);
    assert!(site.store.current().get(&records::schedule_key()).is_none());
}

#[tokio::test(start_paused = true)]
async fn machine_that_the_schedule_leaves_out_remains_a_problem_after_the_others_have_rebooted() {
    let site = Site::running();
    for (name, allowed) in [("n1", Allowed::All), ("n2", Allowed::None)] {
        let mut world = site.world();
        let report = &mut world.machines.get_mut(name).unwrap().report;
        report.is_reboot_required = true;
        report.allowed = allowed;
    }
    let request = ScheduleRequest { schedule: Some(Schedule { window_seconds: 7 * 24 * 3600, ..weekly() }) };
    site.service("m1").schedule("admin".to_owned(), request).await.unwrap();
    site.wait_until(|| records::operation(&site.store.current(), CLUSTER).is_some_and(|last| last.has_ended())).await;
    tokio::time::sleep(10 * super::PASS_PAUSE).await;

    assert_eq!(site.world().who_began(&Task::Reboot), ["n1"]);
    let problem = site.service("m2").status().await.unwrap().schedule_problem.unwrap();
    assert!(problem.starts_with("Machine n2 was left out"), "{problem}");
}

#[tokio::test(start_paused = true)]
async fn problem_of_the_schedule_ends_with_a_later_reboot_that_succeeds() {
    let site = Site::running();
    let earlier = site.reboot(&["n1"]).await.operation;
    site.wait_for(State::Succeeded).await;
    let record = ScheduleRecord {
        cluster: CLUSTER.to_owned(),
        schedule: weekly(),
        problem: Some("Machine n2 was left out.".to_owned()),
        problem_follows: earlier,
        ..ScheduleRecord::default()
    };
    site.log.write(vec![records::put(records::schedule_key(), &record).unwrap()]);
    let has_problem = || records::schedule(&site.store.current(), CLUSTER).unwrap().problem.is_some();
    tokio::time::sleep(10 * super::PASS_PAUSE).await;
    assert!(has_problem());

    site.reboot(&["n2"]).await;
    site.wait_until(|| !has_problem()).await;
    assert!(site.now() < site.service("m2").status().await.unwrap().window.unwrap());
}

#[tokio::test(start_paused = true)]
async fn status_says_that_a_schedule_of_another_epoch_has_ended() {
    let site = Site::running();
    let record = ScheduleRecord { cluster: "former".to_owned(), schedule: weekly(), ..ScheduleRecord::default() };
    site.log.write(vec![records::put(records::schedule_key(), &record).unwrap()]);
    let status = site.service("m2").status().await.unwrap();
    assert!(status.schedule.is_none() && status.schedule_problem.unwrap().contains("restored"));

    let removed = site.service("m2").schedule("admin".to_owned(), ScheduleRequest::default()).await;
    assert_eq!(removed.unwrap().schedule_problem, None);
}
