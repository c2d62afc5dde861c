//! Upgrades, and their returns.

use serde_json::json;

use super::fake::{Defect, Fake, NEW, OLD, failure};
use super::world::{FIVE, World, assert_has, packages};
use crate::api::{Change, State, UpgradeRequest};
use crate::orders::{OrderState, Trial};
use crate::record::{Phase, Step};
use crate::{MachineId, Memory, Standing, standing, watchlist};

fn upgrading(names: &[&str]) -> World {
    let mut world = World::new(names);
    world.upgrade(&packages());
    world
}

#[test]
fn first_master_leads_and_hands_back_and_each_machine_restarts_once() {
    let mut world = upgrading(FIVE);
    world.run_to("m2", Step::Due);
    assert!(world.backups > 0 && world.machines.iter().all(|machine| machine.report.progress.is_some()));
    world.run_to("m2", Step::Leading);
    let began = world.second;
    world.run_to("m2", Step::Passed);
    assert!(world.second - began >= 60 && world.operation().is_on_trial());
    assert_eq!(world.leaders, ["m2", "m1"]);
    assert_eq!(world.operation().order_of(&MachineId::Node("m2".to_owned())), None);

    assert_has(world.finish(State::Succeeded).next.as_ref(), "barque upgrade finish");
    assert_eq!(world.stops, ["m2", "m3", "m1", "n1", "n2"]);
    world.assert_all_run(NEW);
}

#[test]
fn bad_release_is_back_everywhere_within_ten_minutes() {
    for (name, defect, reason) in [
        ("m2", Defect::Exits, "guard has reverted"),
        ("m2", Defect::Hangs, "guard has reverted"),
        ("m2", Defect::ExitsAsLeader, "guard has reverted"),
        ("m2", Defect::Diverges, "another state"),
        ("m1", Defect::Diverges, "another state"),
        ("n1", Defect::Exits, "guard has reverted"),
        ("n1", Defect::StopsContainers, "healthy container"),
        ("n2", Defect::Hangs, "guard has reverted"),
    ] {
        let mut world = upgrading(FIVE);
        world.fake(name).defect = Some(defect);
        let status = world.finish(State::Returned);
        assert_has(status.reason.as_ref(), reason);
        assert_has(status.reason.as_ref(), &format!("Machine {name} "));
        assert_eq!(status.log == ["last line"], reason.contains("guard"), "{defect:?}");
        assert!(world.second < 600, "{name} {defect:?}: {} seconds", world.second);
        world.assert_all_run(OLD);
    }
}

#[test]
fn machines_return_in_reverse_order() {
    let mut world = upgrading(FIVE);
    world.fake("n2").defect = Some(Defect::StopsContainers);
    world.finish(State::Returned);
    assert_eq!(world.stops, ["m2", "m3", "m1", "n1", "n2", "n2", "n1", "m1", "m3", "m2"]);
}

#[test]
fn single_master_upgrades_or_returns_by_itself() {
    for (defect, state, release) in [(None, State::Succeeded, NEW), (Some(Defect::Hangs), State::Returned, OLD)] {
        let mut world = World::new(&["m1", "n1"]);
        world.fake("m1").defect = defect;
        let mut request = packages();
        request.options.allow_downtime = true;
        world.upgrade(&request);
        world.finish(state);
        world.assert_all_run(release);
    }
}

#[test]
fn failure_to_stage_or_to_back_up_restarts_nothing() {
    let mut world = upgrading(FIVE);
    world.fake("n2").defect = Some(Defect::FullDisk);
    assert_has(world.finish(State::Returned).reason.as_ref(), "the disk is full");

    world.fake("n2").defect = None;
    world.backup_error = Some("no space".to_owned());
    world.upgrade(&packages());
    assert_has(world.finish(State::Halted).reason.as_ref(), "no space");
    assert!(world.stops.is_empty());
    world.backup_error = None;
    world.control(Change::Resume).unwrap();
    world.finish(State::Succeeded);
}

#[test]
fn new_leader_cancel_or_loss_of_power_at_any_moment_ends_on_one_release() {
    for second in 1..290 {
        let running = || {
            let mut world = upgrading(FIVE);
            world.run_for(second);
            world
        };
        let mut world = running();
        world.memory = Memory::default();
        world.leader = FIVE[second as usize % 3].to_owned();
        world.finish(State::Succeeded);
        assert!(world.machines.iter().all(|machine| machine.restarts == 1), "{second}");

        let mut world = running();
        let is_cancelled = world.control(Change::Cancel).is_ok();
        world.finish(if is_cancelled { State::Cancelled } else { State::Succeeded });
        world.assert_all_run(if is_cancelled { OLD } else { NEW });

        for name in ["m2", "m1", "n1"] {
            let mut world = running();
            world.fake(name).lose_power();
            let status = world.finish(State::Succeeded);
            if world.machine(name).step == Step::Skipped {
                // The node was down at its turn.
                assert_has(status.next.as_ref(), "Not upgraded to 0.6.0: n1.");
                world.machines.retain(|machine| machine.name != name);
            }
            world.assert_all_run(NEW);
        }
    }
}

#[test]
fn trial_is_repeated_once_after_a_loss_of_power() {
    for (losses, state) in [(1, State::Succeeded), (2, State::Returned)] {
        let mut world = upgrading(FIVE);
        for loss in 1..=losses {
            world.run_until(|world| world.machine("m3").step == Step::Checking && world.machines[2].restarts == loss);
            world.fake("m3").lose_power();
        }
        world.finish(state);
    }
}

#[test]
fn loss_of_power_during_the_installation_repeats_it_and_restarts_the_old_release() {
    let mut world = upgrading(FIVE);
    world.fake("m3").defect = Some(Defect::PackageHeld);
    world.run_until(|world| {
        matches!(world.machines[2].report.progress.as_ref().map(|it| &it.state), Some(OrderState::Failed(_)))
    });
    world.fake("m3").defect = None;
    world.fake("m3").lose_power();
    world.finish(State::Succeeded);
    world.assert_all_run(NEW);
}

#[test]
fn failed_installation_halts_and_cannot_be_cancelled() {
    let mut world = upgrading(FIVE);
    world.fake("n1").defect = Some(Defect::PackageHeld);
    assert_has(world.finish(State::Halted).reason.as_ref(), "held");
    assert_has(world.control(Change::Cancel).err().as_ref(), "cannot be cancelled");
    world.fake("n1").defect = None;
    world.control(Change::Resume).unwrap();
    world.finish(State::Succeeded);
    world.assert_all_run(NEW);
}

#[test]
fn machine_that_is_skipped_during_the_installation_is_named_as_still_on_trial() {
    let mut world = upgrading(FIVE);
    world.fake("n1").defect = Some(Defect::PackageHeld);
    world.finish(State::Halted);
    world.skip("n1");
    assert_has(world.finish(State::Succeeded).next.as_ref(), "First end the trial on n1");
}

#[test]
fn agent_that_has_left_its_trial_during_the_installation_is_restarted() {
    let mut world = upgrading(FIVE);
    world.fake("m3").defect = Some(Defect::PackageHeld);
    world.finish(State::Halted);
    world.fake("m3").has_old_agent = true;
    world.fake("m3").defect = None;
    world.control(Change::Resume).unwrap();
    world.finish(State::Succeeded);
    assert!(!world.fake("m3").has_old_agent);
}

#[test]
fn crash_after_the_guard_has_ended_returns_all() {
    for name in ["m2", "n1"] {
        let mut world = upgrading(FIVE);
        world.run_to("n2", Step::Confirming);
        world.fake(name).report.trial = Some(Trial::Crashed(failure("it has exited")));
        assert_has(world.finish(State::Returned).reason.as_ref(), "it has exited");
        world.assert_all_run(OLD);
    }
}

#[test]
fn node_that_dies_on_trial_lets_the_others_return_and_is_named() {
    let mut world = upgrading(FIVE);
    world.run_to("n1", Step::Passed);
    world.fake("n1").down_for = u64::MAX;
    assert_has(world.finish(State::Halted).reason.as_ref(), "Machine n1 has not returned");
    assert_eq!(world.machines.iter().filter(|machine| machine.report.release == NEW).count(), 1);
    world.skip("n1");
    assert_has(world.finish(State::Returned).next.as_ref(), "on trial on n1");
}

#[test]
fn skipped_machine_returns_from_its_trial_and_a_second_upgrade_takes_only_it() {
    let mut world = upgrading(FIVE);
    world.run_to("n1", Step::Checking);
    world.skip("n1");
    assert_has(world.finish(State::Succeeded).next.as_ref(), "Not upgraded to 0.6.0: n1.");
    assert_eq!(world.fake("n1").report.release, OLD);

    world.stops.clear();
    world.upgrade(&packages());
    world.finish(State::Succeeded);
    assert_eq!(world.stops, ["n1"]);
    world.assert_all_run(NEW);
}

#[test]
fn node_that_joins_is_upgraded_too_or_else_named() {
    for (phase, architecture, is_upgraded) in
        [(Phase::Roll, "amd64", true), (Phase::Roll, "arm64", false), (Phase::Install, "amd64", false)]
    {
        let mut world = upgrading(FIVE);
        world.run_until(|world| world.operation().phase == phase);
        world.machines.push(Fake::new("n3"));
        world.fake("n3").report.architecture = architecture.to_owned();
        let next = world.finish(State::Succeeded).next;
        assert_has(next.as_ref(), if is_upgraded { "upgrade finish" } else { "Not upgraded to 0.6.0: n3." });
        assert_eq!(world.fake("n3").report.release == NEW, is_upgraded);
    }
}

#[test]
fn installed_release_has_no_trial_and_halts_instead_of_returning() {
    let mut world = World::new(FIVE);
    for machine in &mut world.machines {
        machine.report.installed_release = Some(NEW.to_owned());
    }
    world.fake("n1").defect = Some(Defect::StopsContainers);
    world.upgrade(&UpgradeRequest { installed: true, ..UpgradeRequest::default() });
    assert_has(world.finish(State::Halted).next.as_ref(), "systemctl restart barque-node");
    assert_eq!(world.stops, ["m2", "m3", "m1", "n1"]);
    assert!(!world.operation().is_on_trial());
    world.skip("n1");
    world.finish(State::Succeeded);
    world.assert_all_run(NEW);
}

#[test]
fn lying_node_can_neither_flood_the_log_nor_fill_the_record() {
    let mut world = upgrading(FIVE);
    world.run_until(|world| world.machines[3].report.progress.is_some());
    while world.operation().halt.is_none() {
        let waits_for = Some(format!("\u{1b}{}", world.second).repeat(1000));
        world.fake("n1").report.progress.as_mut().unwrap().state = OrderState::Running { waits_for };
        world.tick();
    }
    assert!(u64::from(world.writes) < world.second / 4);
    let record = json!(world.operation()).to_string();
    assert!(record.len() < 4000 && !record.contains("\\u001b"), "{record}");
}

/// Runs until the operation ends or halts. Meanwhile `is_silent` says which machine misses its ask in which second.
fn run_with_timeouts(world: &mut World, is_silent: impl Fn(&str, u64) -> bool) {
    while !world.operation().has_ended() && world.operation().halt.is_none() {
        assert!(world.second < 1800, "{:#?}", world.operation().status());
        for name in FIVE {
            let has_passed = matches!(world.machine(name).step, Step::Passed | Step::Rechecking);
            world.fake(name).misses_ask = has_passed && is_silent(name, world.second);
        }
        world.tick();
    }
    world.machines.iter_mut().for_each(|machine| machine.misses_ask = false);
}

#[test]
fn asks_that_time_out_neither_fail_nor_hold_an_upgrade() {
    let patterns: [fn(&str, u64) -> bool; 3] = [
        |name, second| name == "n1" && second.is_multiple_of(2),
        |name, second| name == "n1" && !second.is_multiple_of(2),
        |_, second| second.is_multiple_of(7),
    ];
    for is_silent in patterns {
        let mut world = upgrading(FIVE);
        run_with_timeouts(&mut world, is_silent);
        world.finish(State::Succeeded);
    }
}

#[test]
fn machines_that_take_turns_at_not_answering_halt_the_upgrade() {
    let mut world = upgrading(FIVE);
    world.run_to("n1", Step::Due);
    run_with_timeouts(&mut world, |name, second| name == if second.is_multiple_of(2) { "m2" } else { "m3" });
    assert_has(world.finish(State::Halted).reason.as_ref(), "keeps becoming unhealthy");
    world.control(Change::Resume).unwrap();
    world.finish(State::Succeeded);
}

#[test]
fn fields_of_another_release_are_kept() {
    let mut world = upgrading(FIVE);
    let mut record = json!(world.operation());
    record["later"] = json!(1);
    record["machines"][4]["later"] = json!(2);
    world.record = Some(serde_json::from_value(record).unwrap());
    world.finish(State::Succeeded);
    let record = json!(world.operation());
    assert_eq!((&record["later"], &record["machines"][4]["later"]), (&json!(1), &json!(2)));
}

#[test]
fn release_may_be_taken_back_only_until_its_installation_begins() {
    let mut world = upgrading(FIVE);
    world.run_to("m2", Step::Passed);
    assert!(world.operation().may_take_back(NEW) && !world.operation().may_take_back(OLD));
    world.run_until(|world| world.operation().phase == Phase::Install);
    assert!(world.operation().is_on_trial() && !world.operation().may_take_back(NEW));
}

#[test]
fn machine_is_told_that_it_is_watched_only_while_each_pass_asks_it() {
    // One pass rechecks fewer nodes than these.
    let mut world = upgrading(&["m1", "m2", "m3", "n1", "n2", "n3", "n4", "n5", "n6"]);
    let master = MachineId::Master("m2".to_owned());
    while !world.operation().has_ended() {
        let operation = world.operation();
        let asked = watchlist(operation, &Memory::default()).machines;
        for machine in &operation.machines {
            let id = machine.id();
            match standing(Some(operation), &id) {
                Standing::Watched => assert!(asked.iter().any(|watch| watch.id == id), "{machine:?}"),
                Standing::Unwatched => {
                    assert!(!(id == master && machine.is_on_trial && operation.phase == Phase::Roll))
                }
                Standing::Abandoned => assert!(!machine.is_on_trial, "{machine:?}"),
            }
        }
        world.tick();
    }
    assert_eq!(standing(None, &master), Standing::Abandoned);
}
