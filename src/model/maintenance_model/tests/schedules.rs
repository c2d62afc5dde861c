//! The schedule of reboots.

use super::fake::Defect;
use super::world::{FIVE, World, assert_has};
use crate::api::{Schedule, State};
use crate::orders::Allowed;
use crate::record::Step;
use crate::stop::{Harm, Workload};
use crate::{Start, schedule, start, status, table};

fn schedule_of(cron: &str, zone: Option<&str>, window_seconds: u64) -> Schedule {
    Schedule { cron: cron.to_owned(), time_zone: zone.map(str::to_owned), window_seconds, allow_downtime: false }
}

/// Opens a window in which all machines ask for a reboot.
fn open(world: &mut World, schedule: &Schedule) -> Start {
    for machine in &mut world.machines {
        machine.report.is_reboot_required = true;
    }
    let window = schedule::due(schedule, world.record.as_ref(), world.now()).unwrap();
    start::scheduled(schedule, window, &world.survey(), world.record.as_ref(), world.origin())
}

#[test]
fn invalid_schedules_are_refused() {
    let now = World::default().now();
    assert_eq!(schedule::validate(&schedule_of("0 3 * * sun", Some("Europe/Berlin"), 3600), now), Ok(()));
    for (cron, zone, seconds, error) in [
        ("0 3 * *", None, 3600, "5 fields"),
        ("0 3 * * 7", None, 3600, "Sunday is 0 or sun"),
        ("0 3 * * sun#1", None, 3600, "(\"sun#1\" is no number"),
        ("0 3 30 2 *", None, 3600, "no such date"),
        ("@every 1h", None, 3600, "time of day"),
        ("0 3 * * sun", Some("Mars/Base"), 3600, "unknown time zone"),
        ("0 3 * * sun", None, 0, "length"),
        ("0 3 * * sun", None, u64::MAX, "length"),
    ] {
        assert_has(schedule::validate(&schedule_of(cron, zone, seconds), now).err().as_ref(), error);
    }
}

#[test]
fn window_follows_its_time_zone_and_excludes_its_end() {
    let schedule = schedule_of("0 3 * * sun", Some("Europe/Berlin"), 3 * 3600);
    for (now, opens, is_open) in [
        ("2027-01-03T01:59:59Z", "2027-01-03T02:00:00Z", false),
        ("2027-01-03T02:00:00Z", "2027-01-03T02:00:00Z", true),
        ("2027-01-03T04:59:59Z", "2027-01-03T02:00:00Z", true),
        ("2027-01-03T05:00:00Z", "2027-01-10T02:00:00Z", false),
        ("2027-07-01T00:00:00Z", "2027-07-04T01:00:00Z", false),
    ] {
        let now = now.parse().unwrap();
        assert_eq!(schedule::window(&schedule, now).unwrap().opens.to_string(), opens);
        assert_eq!(schedule::due(&schedule, None, now).is_some(), is_open, "{now}");
    }
}

#[test]
fn window_opens_once_on_a_day_when_the_clocks_change() {
    // On 2027-03-28 at 01:00 UTC, Berlin's clocks go from 02:00 to 03:00.
    for (cron, now, opens) in [
        ("30 2 * * sun", "2027-03-27T00:00:00Z", "2027-03-28T01:00:00Z"),
        ("30 2 * * sun", "2027-03-28T01:00:00Z", "2027-03-28T01:00:00Z"),
        ("30 2 * * sun", "2027-03-28T01:59:59Z", "2027-03-28T01:00:00Z"),
        ("30 2 * * sun", "2027-03-28T02:00:00Z", "2027-04-04T00:30:00Z"),
        ("30 3 * * sun", "2027-03-27T00:00:00Z", "2027-03-28T01:30:00Z"),
        ("30 2 * * mon", "2027-03-27T00:00:00Z", "2027-03-29T00:30:00Z"),
        // On 2027-10-31 at 01:00 UTC, they go back from 03:00 to 02:00.
        ("30 2 * * sun", "2027-10-31T01:29:00Z", "2027-10-31T00:30:00Z"),
        ("30 2 * * sun", "2027-10-31T01:31:00Z", "2027-11-07T01:30:00Z"),
        ("0 3 * * sun", "2027-10-30T00:00:00Z", "2027-10-31T02:00:00Z"),
    ] {
        let schedule = schedule_of(cron, Some("Europe/Berlin"), 3600);
        let window = schedule::window(&schedule, now.parse().unwrap()).unwrap();
        assert_eq!(window.opens.to_string(), opens, "{cron} at {now}");
    }
}

#[test]
fn no_reboot_begins_after_the_window_has_closed() {
    for seconds in 60..200 {
        let mut world = World::new(FIVE);
        let start = open(&mut world, &schedule_of("0 0 * * *", None, seconds));
        world.start(start);
        world.run_for(seconds - 1);
        let stops = world.stops.len();
        assert_has(world.finish(State::Succeeded).machines[4].note.as_ref(), "window has closed");
        assert_eq!(world.stops.len(), stops);
        assert!(world.machines.iter().all(|machine| !machine.node.unwrap().is_cordoned));
    }
}

#[test]
fn closing_window_skips_no_machine_of_a_halted_operation_until_it_goes_on() {
    let mut world = World::new(FIVE);
    world.fake("n1").defect = Some(Defect::DoesNotBoot);
    let start = open(&mut world, &schedule_of("0 0 * * *", None, 3600));
    world.start(start);
    world.finish(State::Halted);
    world.run_for(3600);
    assert_eq!(world.machine("n2").step, Step::Queued);

    world.skip("n1");
    world.finish(State::Succeeded);
    assert_has(world.machine("n2").skipped.as_ref(), "window has closed");
    assert_eq!(world.fake("n2").reboots, 0);
}

#[test]
fn operation_that_has_skipped_every_machine_claims_no_success() {
    let mut world = World::new(FIVE);
    let start = open(&mut world, &schedule_of("0 0 * * *", None, 3600));
    world.start(start);
    world.second += 3600;
    let status = world.finish(State::Succeeded);
    assert_eq!(table::headline(&status), "The reboot has ended with every machine skipped.");
}

#[test]
fn window_starts_one_operation_and_none_while_one_has_halted() {
    let schedule = schedule_of("0 0 * * *", None, 3 * 3600);
    for (defect, state) in [(None, State::Succeeded), (Some(Defect::DoesNotBoot), State::Halted)] {
        let mut world = World::new(FIVE);
        world.fake("n1").defect = defect;
        let start = open(&mut world, &schedule);
        world.start(start);
        world.finish(state);
        assert_eq!(schedule::due(&schedule, world.record.as_ref(), world.now()), None);
        world.second += 24 * 3600;
        assert_eq!(schedule::due(&schedule, world.record.as_ref(), world.now()).is_some(), defect.is_none());
    }
}

#[test]
fn machines_that_opt_out_or_cause_an_outage_are_left_out() {
    let schedule = schedule_of("0 0 * * *", None, 3600);
    let mut world = World::new(&["m1", "n1", "n2"]);
    world.fake("n1").report.allowed = Allowed::None;
    let start = open(&mut world, &schedule);
    assert_eq!(start.preview.machines.len(), 1);
    assert_has(start::schedule_problem(&start).as_ref(), "was left out");

    world.machines.pop();
    assert_has(start::schedule_problem(&open(&mut world, &schedule)).as_ref(), "--allow-downtime");
}

#[test]
fn workload_that_cannot_leave_one_machine_holds_up_no_other() {
    let schedule = schedule_of("0 0 * * *", None, 3600);
    let mut world = World::new(FIVE);
    world.fake("n1").report.is_reboot_required = true;
    world.fake("n2").report.is_reboot_required = true;
    let mut survey = world.survey();
    let window = schedule::due(&schedule, None, world.now()).unwrap();
    let mut block = |node: &str| {
        let workload = Workload { name: "db".into(), harm: Harm::BudgetExhausted, reason: String::new() };
        survey.nodes.get_mut(node).unwrap().harmed.push(workload);
        start::scheduled(&schedule, window, &survey, None, world.origin())
    };

    let operation = block("n1").operation.unwrap();
    let rebooted = operation.machines.iter().filter(|machine| machine.skipped.is_none());
    assert_eq!(rebooted.map(|machine| machine.name()).collect::<Vec<_>>(), ["n2"]);
    assert_has(start::schedule_problem(&block("n2")).as_ref(), "Machine n1 was left out: db cannot be evicted");
}

#[test]
fn open_window_says_that_it_has_had_its_operation() {
    let schedule = schedule_of("0 0 * * *", None, 3 * 3600);
    let mut world = World::new(FIVE);
    let start = open(&mut world, &schedule);
    world.start(start);
    world.finish(State::Succeeded);
    world.record.as_mut().unwrap().started_by = None;
    let record = schedule::ScheduleRecord { schedule, ..Default::default() };
    for (seconds_later, is_used) in [(0, true), (24 * 3600, false)] {
        world.second += seconds_later;
        let status = status::of(world.record.as_ref(), Some(&record), world.now());
        let text = table::schedule_sentences(&status, world.now()).join(" ");
        assert_eq!(text.contains("wait for the next window"), is_used, "{text}");
    }
}
