//! The images that would be lost with a node, as `plan`, `status` and `leave` see them.

use image_model::{Access, Origin};
use jiff::{SignedDuration, Timestamp};

use super::LONG_AGO;
use super::image_world::image;
use super::world::World;
use crate::Inspector;
use crate::images::{Absence, Consequences, Forecast, ImageFacts, LastCopies, Reviewer, last_copies};

const PUBLIC: Origin = Origin::Registry { manifest: None, access: Access::Public };
const CRON_JOB: &str = "spec: {jobTemplate: {spec: {template: {spec: {containers: [{name: main, image: 'app:1', imagePullPolicy: Never}]}}}}}";

fn now() -> Timestamp {
    LONG_AGO.parse().unwrap()
}

impl World {
    /// The pod runs `app:1`, which was built on its node.
    fn hand_built() -> Self {
        Self::deploying("app:1", "IfNotPresent").running("sha256:1").listing("a", &["app:1"]).listing("b", &["pause:1"])
    }

    fn exchanged() -> Self {
        Self::hand_built().used_by("default", "web-1", "app:1", Origin::Machine).held_by("a")
    }

    fn imported() -> Self {
        Self::deploying("app:1", "IfNotPresent").running(image().digest.as_str()).importing("app:1").held_by("a")
    }

    /// The consequences for the node `a` if `p` is replaced on `b`, and whether that replacement lacks its image.
    fn forecast(&self, absence: Absence) -> (Consequences, bool) {
        let before = self.state();
        let view = Inspector::new(&before, &[], self, self, now());
        let forecast = Forecast::new(&view, vec!["a".to_owned()], absence);
        let after = self.then("Pod q", "spec: {nodeName: b}").owned("Pod q", "ReplicaSet web-1").state();
        let replacement = after.get(&objects::Key::new("pods", "default", "q")).unwrap();
        (forecast.conclude(&after), forecast.lacks_image(replacement))
    }

    /// The facts of a review that follows the first one after so many seconds.
    fn reviewed_after(&self, seconds: i64) -> ImageFacts {
        let state = self.state();
        let mut reviewer = Reviewer::default();
        reviewer.review(&state, self, now());
        reviewer.review(&state, self, now() + SignedDuration::from_secs(seconds))
    }

    fn last_copies_of_a(&self) -> LastCopies {
        last_copies(&self.state(), self, "a", now())
    }
}

#[test]
fn hand_built_image_is_lost_with_its_only_node() {
    for world in [World::hand_built(), World::exchanged()] {
        let (Consequences { findings, .. }, lacks_image) = world.forecast(Absence::Lost);
        assert_eq!(
            findings[0].summary,
            "Deployment default/web could not start on node b: its image \"app:1\" is only on node a."
        );
        assert!(lacks_image && findings[0].remedy.starts_with("On node a, run `barque image import app:1`"));
        assert_eq!(world.reviewed_after(30).at_risk.named[0].remedy, findings[0].remedy);
        assert!(world.with_old_agent("b").reviewed_after(30).at_risk.named[0].remedy.contains("docker save"));
    }
}

#[test]
fn image_that_another_node_has_or_may_have_causes_no_alarm() {
    let full: Vec<String> = (0..50).map(|number| format!("other:{number}")).collect();
    for (world, is_known) in [
        (World::hand_built().listing("b", &["app:1"]), true),
        (World::exchanged().held_by("b"), true),
        (World::imported().held_by("b"), true),
        (World::hand_built().with_old_agent("b").listing("b", &[]), false),
        (World::hand_built().listing("b", &Vec::from_iter(full.iter().map(String::as_str))), false),
        (World::hand_built().running("docker://sha256:1"), false),
    ] {
        let (consequences, lacks_image) = world.forecast(Absence::Lost);
        assert!(consequences.findings.is_empty() && consequences.losses.is_empty() && !lacks_image, "{consequences:?}");
        assert_eq!(consequences.is_complete, is_known, "{consequences:?}");
        assert_eq!(world.reviewed_after(3600), ImageFacts::default());
        assert_eq!(world.last_copies_of_a(), LastCopies::default());
    }
}

#[test]
fn drained_node_sends_its_image_only_to_agents_that_fetch() {
    let (consequences, lacks_image) = World::exchanged().forecast(Absence::Drained);
    assert!(consequences.findings.is_empty() && !lacks_image);
    assert!(consequences.warnings[0].contains("has to fetch its image \"app:1\" from node a"), "{consequences:?}");

    let (consequences, lacks_image) = World::exchanged().with_old_agent("b").forecast(Absence::Drained);
    assert!(lacks_image && consequences.findings[0].remedy.contains("docker save app:1 | ssh b docker load"));
}

#[test]
fn failover_that_needs_the_registry_is_only_noted() {
    let world = World::hand_built().running("docker.io/library/app@sha256:1");
    let (consequences, lacks_image) = world.forecast(Absence::Lost);
    assert!(consequences.findings.is_empty() && !lacks_image);
    assert_eq!(consequences.notes, ["These start only if their registry answers: Deployment default/web (app:1)."]);
    assert_eq!(world.reviewed_after(30), ImageFacts::default());

    let without_standby = world.used_by("default", "web-1", "app:1", PUBLIC).held_by("a");
    let facts = without_standby.reviewed_after(30);
    assert_eq!([facts.needs_registry.count, facts.at_risk.count], [1, 0]);
    let remedy = without_standby.failed_on("b", "no files").reviewed_after(30).needs_registry.named.remove(0).remedy;
    assert!(
        remedy.starts_with("Node b failed to fetch app:1: no files. Fix that, or run `barque image import"),
        "{remedy}"
    );
    assert!(without_standby.held_by("b").forecast(Absence::Lost).0.notes.is_empty());
}

#[test]
fn image_that_was_pulled_by_hand_is_not_lost_with_its_node() {
    let findings_if_pulled_as = |repository: &str| {
        let world = World::exchanged().running(&format!("{repository}@{}", image().digest));
        world.forecast(Absence::Lost).0.findings.len()
    };
    assert_eq!(findings_if_pulled_as("docker.io/library/app"), 0);
    assert_eq!(findings_if_pulled_as("docker.io/library/nginx"), 1, "no registry has the name that it was tagged with");
}

#[test]
fn cron_job_gets_no_copy_of_a_hand_built_image() {
    let world = World::exchanged().held_by("b").with("CronJob nightly", CRON_JOB);
    for absence in [Absence::Lost, Absence::Drained] {
        let findings = world.forecast(absence).0.findings;
        assert!(findings[0].summary.starts_with("CronJob default/nightly could not start on another node"));
        assert_eq!(findings.len(), 1);
    }
    assert_eq!(world.reviewed_after(30).at_risk.named[0].workload.name, "nightly");
    assert!(world.last_copies_of_a().lost.first().unwrap().contains("CronJob default/nightly"));
    assert_eq!(world.with("CronJob nightly", "spec: {suspend: true}").reviewed_after(30), ImageFacts::default());
}

#[test]
fn cron_job_that_has_not_run_is_noted_if_only_the_lost_node_lists_its_image() {
    let world = World::exchanged().held_by("b").with("CronJob nightly", &CRON_JOB.replace("Never", "IfNotPresent"));
    let Consequences { findings, notes, .. } = world.forecast(Absence::Lost).0;
    assert!(findings.is_empty(), "{findings:?}");
    assert!(notes.iter().any(|note| note.ends_with("import it: CronJob default/nightly (app:1).")), "{notes:?}");
    assert_eq!(world.listing("b", &["app:1"]).forecast(Absence::Lost).0.notes, Vec::<String>::new());
}

#[test]
fn shortage_is_reported_once_it_lasts_and_a_copy_has_had_its_time() {
    let world = World::imported();
    assert_eq!(world.reviewed_after(5), ImageFacts::default());
    let facts = world.reviewed_after(30);
    assert_eq!([facts.degraded.count, facts.at_risk.count, facts.unavailable.count], [1, 1, 0]);
    assert_eq!(world.assigned_to("b").reviewed_after(300), ImageFacts::default());
    assert_eq!(world.assigned_to("b").reviewed_after(900), facts);
}

#[test]
fn workload_that_has_no_other_node_is_not_at_risk_because_of_its_image() {
    let bare_pod = World::hand_built().with("Pod p", "metadata: {ownerReferences: null}");
    for world in [World::hand_built().without_room(), World::imported().with_ready("b", "Unknown"), bare_pod] {
        assert_eq!(world.reviewed_after(30), ImageFacts::default());
    }
}

#[test]
fn import_without_a_ready_holder_is_unavailable_and_old_agents_are_named() {
    let facts = World::imported().with_ready("a", "Unknown").with_old_agent("b").reviewed_after(30);
    assert_eq!(facts.unavailable.named[0].unavailable_nodes, ["a"]);
    assert_eq!(facts.old_agents.named, ["b"]);
    assert_eq!(World::hand_built().with_old_agent("b").reviewed_after(30).old_agents.count, 0);
}

#[test]
fn pod_that_started_before_an_import_is_outdated() {
    let world = World::imported().held_by("b").running("sha256:1");
    let is_same_image = world.used_by("default", "web-1", "app:1", Origin::Machine);
    assert_eq!(is_same_image.reviewed_after(0).outdated.count, 0);
    let outdated = world.reviewed_after(0).outdated;
    assert_eq!(outdated.named[0].remedy, "Run `kubectl rollout restart -n default deployment/web`.");
}

#[test]
fn unused_import_is_lost_with_all_its_holders() {
    let world = World::deploying("web:1", "Always").importing("app:1").held_by("a");
    assert!(world.forecast(Absence::Lost).0.losses[0].contains("the imported app:1"));
    assert!(world.forecast(Absence::Drained).0.losses.is_empty());
}

#[test]
fn leaving_node_waits_for_copies_that_can_be_made_and_loses_the_others() {
    let counts = |world: &World| {
        let LastCopies { lost, copying } = world.last_copies_of_a();
        [lost.len(), copying.len()]
    };
    assert_eq!(counts(&World::imported()), [0, 1]);
    assert_eq!(counts(&World::imported().with_old_agent("b")), [1, 0]);
    assert_eq!(counts(&World::imported().held_by("b").with_ready("b", "Unknown")), [1, 0]);
    assert_eq!(counts(&World::hand_built()), [1, 0]);

    assert_eq!(counts(&World::exchanged()), [0, 0]);
    let drained =
        World::exchanged().with("Pod p", "spec: {nodeName: b}, status: {phase: Pending, containerStatuses: null}");
    assert_eq!(counts(&drained), [0, 1]);
    assert_eq!(counts(&drained.held_by("b")), [0, 0]);
}
