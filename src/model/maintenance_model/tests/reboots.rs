//! Rounds of reboots.

use jiff::SignedDuration;

use super::fake::Defect;
use super::world::{FIVE, World, all, assert_has};
use crate::api::{Change, RebootRequest, State};
use crate::record::Step;
use crate::{Memory, watchlist};

fn rebooting(names: &[&str]) -> World {
    let mut world = World::new(names);
    world.reboot(&all());
    world
}

#[track_caller]
fn assert_released(world: &World) {
    for machine in &world.machines {
        assert_eq!(machine.node.unwrap_or_default(), crate::NodeFacts::default(), "{}", machine.name);
    }
}

#[test]
fn masters_reboot_first_with_the_leader_last_and_rebalancing_follows() {
    let mut world = rebooting(&["m1", "c2", "m3", "n1", "n2"]);
    let status = world.finish(State::Succeeded);
    assert_eq!(world.stops, ["c2", "m3", "m1", "n1", "n2"]);
    assert_eq!((world.leaders.len(), world.rebalancings, status.next), (1, 1, None));
    assert!(world.writes < 80, "{} writes in {} seconds", world.writes, world.second);
    assert_released(&world);
}

#[test]
fn one_node_goes_alone_and_then_a_tenth_but_never_both_holders_of_a_volume() {
    let nodes: Vec<String> = (10..40).map(|number| format!("n{number}")).collect();
    let mut names = vec!["c1", "c2", "c3"];
    names.extend(nodes.iter().map(String::as_str));
    let mut world = rebooting(&names);
    world.volume = Some(["n11", "n12"]);
    let mut most = 0;
    while !world.operation().has_ended() {
        assert!(world.operation().halt.is_none() && watchlist(world.operation(), &world.memory).machines.len() <= 3);
        world.tick();
        let cordoned = world.machines.iter().filter(|one| one.node.is_some_and(|node| node.is_rebooting)).count();
        assert!(cordoned <= 1 || world.machine("n10").step == Step::Done);
        most = most.max(cordoned);
    }
    assert_eq!((most, world.stops.len()), (3, 33));
}

#[test]
fn new_leader_at_any_moment_reboots_each_machine_once() {
    for second in 1..300 {
        let mut world = rebooting(&["m1", "m2", "m3"]);
        world.run_for(second);
        world.memory = Memory::default();
        world.leader = ["m1", "m2", "m3"][second as usize % 3].to_owned();
        world.finish(State::Succeeded);
        assert!(world.machines.iter().all(|machine| machine.reboots == 1), "{second}");
    }
}

#[test]
fn cancel_at_any_moment_releases_all_nodes() {
    for second in 1..200 {
        let mut world = rebooting(FIVE);
        world.run_for(second);
        let stops = world.stops.len();
        world.control(Change::Cancel).unwrap();
        let status = world.finish(State::Cancelled);
        assert_eq!((world.stops.len(), world.rebalancings), (stops, 0));
        assert_has(status.next.as_ref(), "m1, n1, n2");
        assert_released(&world);
    }
}

#[test]
fn single_master_reboots_itself() {
    let mut world = World::new(&["m1", "n1"]);
    let mut request = all();
    request.options.allow_downtime = true;
    world.reboot(&request);
    world.finish(State::Succeeded);
    assert_eq!(world.stops, ["m1", "n1"]);
}

#[test]
fn cordon_of_an_administrator_stays() {
    let mut world = World::new(FIVE);
    world.fake("n1").node.as_mut().unwrap().is_cordoned = true;
    world.reboot(&RebootRequest { names: vec!["node/n1".to_owned()], ..RebootRequest::default() });
    world.finish(State::Succeeded);
    let node = world.fake("n1").node.unwrap();
    assert_eq!((node.is_cordoned, node.is_rebooting, world.stops.len()), (true, false, 1));
}

#[test]
fn budget_that_blocks_for_15_minutes_uncordons_and_halts_until_resume() {
    let mut world = rebooting(FIVE);
    world.blocked = Some("n1");
    world.run_to("n1", Step::Draining);
    let began = world.second;
    let status = world.finish(State::Halted);
    assert_eq!(world.second - began, 900);
    assert_has(status.reason.as_ref(), "budget web");
    assert_has(status.next.as_ref(), "barque maintenance skip n1");
    assert_released(&world);

    world.blocked = None;
    world.run_for(600);
    assert_eq!(world.stops.len(), 3);
    world.control(Change::Resume).unwrap();
    world.finish(State::Succeeded);
    assert_eq!(world.stops.len(), 5);
}

#[test]
fn machine_waits_for_replacements_before_its_reboot_and_for_volumes_after_it() {
    let mut world = rebooting(FIVE);
    world.volume = Some(["m2", "n2"]);
    world.lacks_pods = true;
    world.run_for(120);
    assert_has(world.machine("m2").note.as_ref(), "Deployment shop/web");
    assert!(world.stops.is_empty());

    world.lacks_pods = false;
    world.run_to("m2", Step::Settling);
    world.run_for(10);
    assert_has(world.machine("m2").note.as_ref(), "shop/db is not in sync");
    let node = world.fake("m2").node.unwrap();
    assert!(node.is_rebooting && !node.is_cordoned);
    world.finish(State::Succeeded);
}

#[test]
fn node_is_uncordoned_during_its_soak_only_if_a_workload_waits_for_it() {
    for (waits_for_node, lacks_pods, is_cordoned) in [(true, true, false), (true, false, true), (false, true, true)] {
        let mut world = rebooting(FIVE);
        world.waits_for_node = waits_for_node;
        world.run_to("n1", Step::Checking);
        world.lacks_pods = lacks_pods;
        world.run_for(20);
        assert_eq!(world.machine("n1").step, Step::Checking);
        let node = world.fake("n1").node.unwrap();
        assert_eq!((node.is_rebooting, node.is_cordoned), (true, is_cordoned), "{waits_for_node} {lacks_pods}");
        world.lacks_pods = false;
        world.finish(State::Succeeded);
        assert_released(&world);
    }
}

#[test]
fn machine_that_does_not_boot_or_only_says_so_halts_and_can_be_skipped() {
    for (defect, reason) in [(Defect::DoesNotBoot, "does not answer"), (Defect::PretendsToReboot, "same boot ID")] {
        let mut world = rebooting(FIVE);
        world.fake("n1").defect = Some(defect);
        assert_has(world.finish(State::Halted).reason.as_ref(), reason);
        assert_eq!(world.fake("n2").reboots, 0);
        world.skip("n1");
        assert_has(world.finish(State::Succeeded).next.as_ref(), "Not rebooted: n1.");
        assert_released(&world);
    }
}

#[test]
fn machine_that_boots_after_the_halt_is_uncordoned_and_the_next_waits_for_resume() {
    let mut world = rebooting(FIVE);
    world.fake("m2").defect = Some(Defect::DoesNotBoot);
    world.finish(State::Halted);
    world.fake("m2").down_for = 0;
    world.run_for(600);
    assert_eq!((world.machine("m2").step, world.stops.len()), (Step::Done, 1));
    assert_released(&world);
    world.control(Change::Resume).unwrap();
    world.finish(State::Succeeded);
}

#[test]
fn master_that_dies_during_a_drain_holds_up_the_reboot() {
    let mut world = rebooting(FIVE);
    world.run_to("m2", Step::Draining);
    world.fake("m3").down_for = 300;
    world.run_for(290);
    assert_has(world.machine("m2").note.as_ref(), "m3 is unreachable");
    assert!(world.stops.is_empty());
    world.finish(State::Succeeded);
}

#[test]
fn nodes_that_go_down_or_are_removed_meanwhile_are_skipped() {
    let mut world = rebooting(FIVE);
    world.fake("n2").down_for = u64::MAX;
    world.run_to("n1", Step::Restarting);
    world.machines.retain(|machine| machine.name != "n1");
    let status = world.finish(State::Succeeded);
    assert_has(status.machines[3].note.as_ref(), "removed");
    assert_has(status.machines[4].note.as_ref(), "down");
    assert_has(status.next.as_ref(), "Not rebooted: n2.");
}

#[test]
fn jumps_of_the_wall_clock_neither_end_a_short_wait_nor_prolong_a_deadline() {
    let mut world = rebooting(FIVE);
    world.run_to("m2", Step::Checking);
    world.clock_error = SignedDuration::from_hours(24);
    world.blocked = Some("m3");
    world.run_to("m3", Step::Draining);
    world.clock_error = SignedDuration::ZERO;
    let began = world.second;
    world.finish(State::Halted);
    assert!(world.second - began < 910);
}

#[test]
fn deadline_holds_across_leaders() {
    let mut world = rebooting(FIVE);
    world.blocked = Some("m2");
    for _ in 0..10 {
        world.memory = Memory::default();
        world.run_for(100);
    }
    assert_eq!(world.operation().state(), State::Halted);
}

#[test]
fn replacement_that_never_comes_delays_a_reboot_with_downtime_by_two_minutes() {
    let mut world = World::new(FIVE);
    let mut request = all();
    request.options.allow_downtime = true;
    world.reboot(&request);
    world.lacks_pods = true;
    world.run_to("m2", Step::Draining);
    let began = world.second;
    world.run_until(|world| !world.stops.is_empty());
    assert!((120..150).contains(&(world.second - began)), "{}", world.second - began);
}
