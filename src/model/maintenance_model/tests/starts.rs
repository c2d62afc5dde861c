//! Previews and refusals.

use super::fake::{Defect, NEW};
use super::world::{FIVE, World, all, assert_has, package, packages};
use crate::api::{Change, Control, RebootRequest, UpgradeRequest};
use crate::orders::{Allowed, Report, Trial};
use crate::package::{Format, Package};
use crate::stop::{Condition, Harm, Workload};
use crate::{Answer, Start, Survey, SurveyedNode, control, start};

fn node<'a>(survey: &'a mut Survey, name: &str) -> &'a mut SurveyedNode {
    survey.nodes.get_mut(name).unwrap()
}

fn report<'a>(survey: &'a mut Survey, name: &str) -> &'a mut Report {
    let Answer::Report(report) = &mut node(survey, name).answer else { panic!("{name} is down") };
    report
}

#[track_caller]
fn assert_refused(start: &Start, part: &str) {
    assert!(start.operation.is_none());
    assert_has(Some(&start.preview.refusals.join("\n")), part);
}

#[test]
fn problems_of_the_cluster_refuse_reboots_and_upgrades() {
    type Problem = fn(&mut Survey);
    let cases: [(Problem, &str); 8] = [
        (|survey| survey.level = 3, "level 3"),
        (|survey| survey.cluster.masters[1].condition = Condition::Unreachable, "m2 is unreachable"),
        (|survey| survey.cluster.masters[1].has_different_state = true, "state of master m2 differs"),
        (|survey| node(survey, "n1").answer = Answer::TooOld, "0.4.0"),
        (|survey| node(survey, "m2").answer = Answer::TooOld, "0.4.0"),
        (|survey| node(survey, "n1").answer = Answer::Silent, "add --skip n1"),
        (|survey| report(survey, "n1").allowed = Allowed::None, "`maintenance`"),
        (|survey| report(survey, "n1").unmanaged = Some("a local cluster".to_owned()), "a local cluster"),
    ];
    for (problem, refusal) in cases {
        let world = World::new(FIVE);
        let mut survey = world.survey();
        problem(&mut survey);
        assert_refused(&start::reboot(&all(), &survey, None, world.origin()), refusal);
        assert_refused(&start::upgrade(&packages(), &survey, None, world.origin()), refusal);
    }
}

#[test]
fn unmanaged_machine_is_refused_and_not_taken_as_needing_no_reboot() {
    let world = World::new(FIVE);
    let mut survey = world.survey();
    report(&mut survey, "n1").unmanaged = Some("a local cluster".to_owned());
    report(&mut survey, "n1").is_reboot_required = false;
    let request = RebootRequest { if_required: true, ..all() };
    assert_refused(&start::reboot(&request, &survey, None, world.origin()), "a local cluster");
}

#[test]
fn packages_that_do_not_fit_are_refused() {
    type Problem = fn(&mut Survey, &mut UpgradeRequest);
    let cases: [(Problem, &str); 12] = [
        (|survey, _| report(survey, "n1").architecture = "arm64".to_owned(), "Debian package for arm64"),
        (|survey, _| report(survey, "n1").format = Some(Format::Tarball), "tarball for amd64"),
        (|survey, _| report(survey, "n1").format = None, "not installed there from a package"),
        (|survey, _| report(survey, "n1").allowed = Allowed::Restart, "no uploaded programs"),
        (|survey, _| report(survey, "n1").trial = Some(Trial::Confirmed), "left a release on trial"),
        (|survey, _| report(survey, "n1").installed_release = Some("0.5.1".to_owned()), "restart its services"),
        (|survey, _| survey.missing_packages.push(package().sha256), "No master has"),
        (|_, request| request.packages.push(package()), "twice"),
        (
            |_, request| request.packages.push(Package { version: "0.7.0".to_owned(), ..package() }),
            "different releases",
        ),
        (|_, request| request.packages[0].version = "0.4.0".to_owned(), "cannot read level 4"),
        (|_, request| request.packages[0].sha256 = "../x".to_owned(), "invalid"),
        (|_, request| request.installed = true, "either"),
    ];
    for (problem, refusal) in cases {
        let world = World::new(FIVE);
        let mut survey = world.survey();
        let mut request = packages();
        problem(&mut survey, &mut request);
        assert_refused(&start::upgrade(&request, &survey, None, world.origin()), refusal);
    }
}

#[test]
fn installed_releases_must_be_the_same_and_differ_from_the_running_one() {
    let mut world = World::new(FIVE);
    let request = UpgradeRequest { installed: true, ..UpgradeRequest::default() };
    let start = start::upgrade(&request, &world.survey(), None, world.origin());
    assert_eq!((start.operation, start.preview.refusals.len(), start.preview.skipped.len()), (None, 0, 5));

    world.fake("n1").report.installed_release = Some(NEW.to_owned());
    assert_refused(&start::upgrade(&request, &world.survey(), None, world.origin()), "0.6.0 on n1");
}

#[test]
fn second_operation_and_late_control_are_refused() {
    let mut world = World::new(FIVE);
    world.reboot(&all());
    assert_refused(&start::upgrade(&packages(), &world.survey(), world.record.as_ref(), world.origin()), "is running");
    let late = Control { operation: "earlier".to_owned(), change: Change::Cancel };
    assert!(control::apply(world.operation(), &late, "ann", world.now()).is_err());
    assert_has(world.control(Change::Skip { name: "n9".to_owned() }).err().as_ref(), "n9 was not found");

    world.fake("m2").defect = Some(Defect::DoesNotBoot);
    world.finish(crate::api::State::Halted);
    assert_refused(&start::reboot(&all(), &world.survey(), world.record.as_ref(), world.origin()), "has halted");
}

#[test]
fn unknown_and_ambiguous_names_are_refused() {
    let mut world = World::new(FIVE);
    world.fake("m2").report.node = None;
    for (names, refusal) in
        [(&["n9"][..], "n9 was not found"), (&["m2"], "write master/m2 or node/m2"), (&[], "either")]
    {
        let request =
            RebootRequest { names: names.iter().map(|&name| name.to_owned()).collect(), ..Default::default() };
        assert_refused(&start::reboot(&request, &world.survey(), None, world.origin()), refusal);
    }
}

#[test]
fn outages_are_listed_and_need_consent() {
    let world = World::new(&["m1", "n1"]);
    let mut survey = world.survey();
    let database =
        Workload { name: "StatefulSet shop/db".to_owned(), harm: Harm::DownUntilBack, reason: String::new() };
    node(&mut survey, "n1").harmed.push(database);
    let mut request = all();
    assert_refused(&start::reboot(&request, &survey, None, world.origin()), "--allow-downtime");

    request.options.allow_downtime = true;
    let start = start::reboot(&request, &survey, None, world.origin());
    assert_eq!((start.operation.is_some(), start.preview.outages.len()), (true, 2));
}

#[test]
fn workload_that_cannot_leave_is_refused_with_the_name_of_its_machine() {
    let world = World::new(FIVE);
    let mut survey = world.survey();
    let workload = Workload { name: "db".into(), harm: Harm::BudgetExhausted, reason: String::new() };
    node(&mut survey, "n2").harmed.push(workload);
    assert_refused(&start::reboot(&all(), &survey, None, world.origin()), "add --skip n2");
    let only = RebootRequest { names: vec!["n2".to_owned()], ..RebootRequest::default() };
    let refusals = start::reboot(&only, &survey, None, world.origin()).preview.refusals;
    assert!(!refusals.is_empty() && !refusals.concat().contains("--skip"), "{refusals:?}");
}

#[test]
fn losses_of_the_rebooted_machines_are_listed_and_need_no_consent() {
    let world = World::new(FIVE);
    let mut survey = world.survey();
    for name in ["n1", "n2"] {
        node(&mut survey, name).losses.push(format!("the emptyDir on {name}"));
    }
    let mut request = all();
    request.options.skip.push("n2".to_owned());
    let start = start::reboot(&request, &survey, None, world.origin());
    assert_eq!(start.preview.losses, ["the emptyDir on n1"]);
    assert!(start.operation.is_some());
}

#[test]
fn dry_run_names_the_skipped_machines_and_starts_nothing() {
    let mut world = World::new(FIVE);
    world.fake("n1").down_for = 100;
    world.fake("m2").report.is_reboot_required = true;
    world.fake("m3").report.is_reboot_required = true;
    // Only a master can say which node is on its machine.
    world.fake("n2").report.node = Some("n1".to_owned());
    let mut request = RebootRequest { if_required: true, ..all() };
    request.options.skip.push("m3".to_owned());
    request.options.dry_run = true;
    let start = start::reboot(&request, &world.survey(), None, world.origin());
    let skipped: Vec<String> =
        start.preview.skipped.iter().map(|row| format!("{}: {}", row.name, row.note.as_ref().unwrap())).collect();
    let expected = [
        "m3: it was left out with --skip",
        "m1: it does not ask for a reboot",
        "n1: its node is down",
        "n2: it does not ask for a reboot",
    ];
    assert_eq!(skipped, expected);
    assert_eq!((start.operation, start.preview.refusals.len()), (None, 0));
    assert_eq!(start::nodes_to_plan(&request, &world.survey()), ["m2"]);
}
