//! Compares the copy with the state that it was made from.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use explain::images::Consequences;
use explain::summaries::{self, PodHealth, Workload};
use explain::text::{counted, printable};
use explain::{Cause, Finding, Inspector, ObjectRef, Placement, Question};
use jiff::SignedDuration;
use objects::{Key, Status};
use placement::verdict::Verdicts;
use plan_model::{Action, Drain, Group, NodeChange, Plan, Request, Shortfall};
use scheduler::Judge;
use state::{State, Stored};

use crate::agents::{is_up, place};
use crate::warnings;
use crate::world::World;

/// How long after the change findings are sought, so that whatever still waits counts as stuck.
const LATER: SignedDuration = SignedDuration::from_mins(15);

/// The scheduler's filters for explanations. It reads the cluster only if a pod is pending.
struct LazyJudge<'a>(&'a State, OnceCell<RefCell<Judge>>);

impl<'a> LazyJudge<'a> {
    fn new(state: &'a State) -> Self {
        Self(state, OnceCell::new())
    }
}

impl Placement for LazyJudge<'_> {
    fn verdicts(&self, pod: &Key) -> Option<Arc<Verdicts>> {
        self.1.get_or_init(|| RefCell::new(Judge::new(self.0))).borrow_mut().verdicts(pod)
    }

    fn fits_elsewhere(&self, pod: &Key) -> bool {
        self.1.get_or_init(|| RefCell::new(Judge::new(self.0))).borrow_mut().fits_elsewhere(pod)
    }
}

/// Fills in the pods, what would hang, and the verdict.
pub(crate) fn describe(world: &World<'_>, request: &Request, plan: &mut Plan) -> Result<(), Status> {
    let (copy, kinds) = (world.state(), world.custom_kinds());
    let (old, new) = (world.basis.state, &copy);
    let (judges, now) = ([LazyJudge::new(old), LazyJudge::new(new)], base::clock::now() + LATER);
    let before = Inspector::new(old, &kinds, world.basis.access, &judges[0], now);
    let after = Inspector::new(new, &kinds, world.basis.access, &judges[1], now);
    let pods = "pods".into();
    let events = new.events_after(&pods, old.revision()).into_iter().flatten();
    let changed: BTreeSet<&Key> = events.map(|event| event.key()).collect();

    let mut counts = BTreeMap::<&str, BTreeMap<Option<ObjectRef>, [usize; 2]>>::new();
    let mut owners = BTreeSet::new();
    for key in changed {
        let [was, is] = [old, new].map(|state| running(state, key));
        let is_same = was.zip(is).is_some_and(|((was, _), (is, _))| was.meta().uid == is.meta().uid);
        for (view, side, running) in [(&after, 0, is), (&before, 1, was)] {
            let owner = view.lookup(key).found().map(|pod| view.top_owner(pod));
            owners.extend(owner.map(|owner| &owner.key));
            let Some((_, node)) = running.filter(|_| !is_same) else { continue };
            let node = if owner.is_some() || view.may_list("nodes", "") { node } else { "" };
            counts.entry(node).or_default().entry(owner.map(|it| view.name(&it.key))).or_default()[side] += 1;
        }
    }
    let declared: Vec<Key> =
        plan.objects.iter().filter(|one| one.action != Action::Keep).map(|one| one.object.key()).collect();
    owners.extend(&declared);
    let is_apply = matches!(request, Request::Apply(_) | Request::Write { .. });
    owners.retain(|key| !world.deleted.contains(*key));
    plan.shortfalls = owners.into_iter().filter_map(|key| shortfall(&before, &after, key, is_apply)).collect();
    let total = |side: usize| counts.values().flat_map(BTreeMap::values).map(|count| count[side]).sum::<usize>();
    let (starts, stops) = (total(0), total(1));
    let groups = |pods: BTreeMap<Option<ObjectRef>, [usize; 2]>| {
        pods.into_iter().map(|(owner, [start, stop])| Group { owner, start, stop }).collect()
    };
    plan.nodes =
        counts.into_iter().map(|(node, pods)| NodeChange { node: node.to_owned(), pods: groups(pods) }).collect();

    let present = Inspector::new(new, &kinds, world.basis.access, &judges[1], base::clock::now());
    plan.findings = findings([&before, &after, &present], &declared)?;
    // That a lost node is not Ready is the question, not the answer.
    plan.findings.retain(|one| is_apply || one.cause != Cause::NodeNotReady);
    // Nor is it an answer that the drained node is cordoned. The drain's effects name the workloads that wait for it.
    if plan.drain.as_ref().is_some_and(|drain| drain.lasting_loss().is_some()) {
        plan.findings.retain(|one| one.cause != Cause::Cordoned);
    }
    // Addresses depend on endpoints and on agents, which the copy lacks.
    if plan.findings.extract_if(.., |one| one.cause == Cause::NoAddress).count() > 0 {
        plan.notes.push("LoadBalancer Services are assumed to get their addresses.".to_owned());
    }
    // No controller mirrors Endpoints in the copy, and its Jobs never end.
    plan.findings.retain(|one| !matches!(one.cause, Cause::NoEndpoints | Cause::JobBlocks));
    // The copy lacks most of the controllers that finish a deletion.
    let is_leaving = |key: Key| world.deleted.contains(&key) && new.get(&key).is_some_and(|one| one.meta().deleting);
    plan.findings.retain(|one| !one.affected.iter().all(|object| is_leaving(object.key())));
    if is_apply {
        warnings::separate(new, plan);
    }

    plan.notes.extend(Vec::from_iter(plan.objects.iter().filter_map(|one| lasting_rollback(&after, &one.object))));
    plan.peak = world.agents.peak;
    if is_apply && plan.peak > starts.saturating_sub(stops) {
        plan.notes.push(format!("At its peak the rollout has {} than now.", counted(plan.peak, "more pod")));
    }
    let images = world.images.as_ref().map(|forecast| forecast.conclude(new)).unwrap_or_default();
    let assumed = if images.is_complete && starts + images.findings.len() > 0 {
        "New pods that get their images are assumed to become ready"
    } else {
        "New pods are assumed to pull their images and become ready"
    };
    add_images(plan, images);
    plan.notes.push(format!(
        "{assumed}; pods that are starting now stay unready, unless they get what they wait for. Operators and \
         autoscalers do not run."
    ));
    if world.is_cut_short {
        plan.obstacles
            .insert(0, "The simulation reached its limit of time or size, so this plan is incomplete.".to_owned());
    }
    plan.obstacles = plan.obstacles.iter().map(|text| printable(text)).collect();
    conclude(plan, starts, stops, world.is_cut_short);
    Ok(())
}

/// Adds what the loss or the drain of nodes means for images.
fn add_images(plan: &mut Plan, images: Consequences) {
    // The copy's pods that lack an image have no status that says so.
    let lacks_image = |object: &ObjectRef| images.findings.iter().any(|finding| finding.affected.contains(object));
    plan.findings.retain(|finding| {
        let is_symptom = matches!(finding.cause, Cause::Starting | Cause::Unknown | Cause::Moving | Cause::MoveFailed);
        !(is_symptom && finding.affected.iter().any(lacks_image))
    });
    plan.findings.splice(..0, images.findings);
    plan.obstacles.extend(images.losses);
    plan.notes.extend(images.notes);
    if let Some(drain) = &mut plan.drain {
        drain.warnings.extend(images.warnings);
    }
}

/// The problems that the change causes, and those of changed workloads that it does not solve. `present` is `after`
/// without the time skipped, so that a pod that is only starting now is no unsolved problem.
fn findings([before, after, present]: [&Inspector<'_>; 3], declared: &[Key]) -> Result<Vec<Finding>, Status> {
    let survey = |view: &Inspector<'_>| explain::why(view, &Question::default()).map(|report| report.findings);
    let known = survey(before)?;
    let is_new = |one: &Finding| !known.iter().any(|old| is_same_problem(old, one));
    let is_changed = |it: &ObjectRef| declared.contains(&it.key()) && is_unfinished(after, &it.key());
    let mut findings = survey(after)?;
    findings.retain(|one| is_new(one) || one.affected.iter().any(is_changed));
    if !findings.iter().all(is_new) {
        let unsolved = survey(present)?;
        findings.retain(|one| is_new(one) || unsolved.iter().any(|other| other.summary == one.summary));
    }
    Ok(findings)
}

/// Whether a finding from after the change only repeats one from before it.
fn is_same_problem(old: &Finding, new: &Finding) -> bool {
    // The summary of a failed pull names the nodes that have the image, so it changes when one of them is lost.
    let is_same_pull = old.cause == Cause::ImagePull
        && new.cause == Cause::ImagePull
        && !new.affected.is_empty()
        && new.affected.iter().all(|object| old.affected.contains(object));
    (old.summary == new.summary || is_same_pull) && old.affected_count >= new.affected_count
}

/// A note if a Deployment of the manifests is still rolled back after the change.
fn lasting_rollback(after: &Inspector<'_>, object: &ObjectRef) -> Option<String> {
    if object.resource != "deployments.apps" {
        return None;
    }
    let deployment = after.lookup(&object.key()).found()?;
    summaries::of::<Workload>(deployment).is_rolled_back().then(|| {
        printable(&format!(
            "{object} stays rolled back, since it keeps the template that has failed. Waiting for its rollout fails."
        ))
    })
}

/// Whether a workload lacks ready pods. Never for a CronJob, whose next Job is not simulated.
fn is_unfinished(view: &Inspector<'_>, key: &Key) -> bool {
    let workload = view.lookup(key).found().filter(|_| Workload::RESOURCES.contains(&key.resource.as_str()));
    workload.is_some_and(|stored| summaries::of::<Workload>(stored).has_unready_replicas())
}

/// A pod that runs on a Ready node, with that node.
fn running<'a>(state: &'a State, key: &Key) -> Option<(&'a Stored, &'a str)> {
    let pod = state.get(key).filter(|pod| !pod.meta().deleting && pod.meta().field("status.phase") == "Running")?;
    Some((pod, place(pod).filter(|node| is_up(state, node))?))
}

/// What a workload lacks in the end, unless it lacked that before. A pod without a workload counts as one.
fn shortfall(before: &Inspector<'_>, after: &Inspector<'_>, key: &Key, is_apply: bool) -> Option<Shortfall> {
    let resource = key.resource.as_str();
    let readiness = |view: &Inspector<'_>| match (view.lookup(key).found(), resource) {
        (Some(pod), "pods") if pod.meta().field("status.phase") == "Succeeded" => None,
        (pod, "pods") => Some((usize::from(pod.is_some_and(|pod| PodHealth::of(pod).is_ready)), 1)),
        // It belongs to its node.
        (_, "daemonsets.apps") if !is_apply => None,
        (workload, _) => {
            summaries::of::<Workload>(workload.filter(|_| Workload::RESOURCES.contains(&resource))?).readiness()
        }
    };
    let (ready, wanted) = readiness(after)?;
    let lacked =
        before.lookup(key).found().and(readiness(before)).map_or(0, |(ready, wanted)| wanted.saturating_sub(ready));
    (wanted.saturating_sub(ready) > lacked).then(|| Shortfall { workload: after.name(key), ready, wanted })
}

fn conclude(plan: &mut Plan, starts: usize, stops: usize, is_cut_short: bool) {
    let count = |action: Action| plan.objects.iter().filter(|one| one.action == action).count();
    let refused =
        plan.objects.iter().find(|one| one.action == Action::Refuse).map(|one| format!("{} is refused.", one.object));
    let short = plan
        .shortfalls
        .first()
        .map(|one| format!("{} has {} of {} ready.", one.workload, one.ready, counted(one.wanted, "pod")));
    let problem = plan
        .obstacles
        .first()
        .filter(|_| is_cut_short)
        .cloned()
        .or(refused)
        .or(plan.findings.first().map(|one| one.summary.clone()))
        .or(plan.obstacles.first().cloned())
        .or(plan.drain.as_ref().and_then(|drain| drain.holdup().or(drain.lasting_loss())))
        .or(short);
    let deletions =
        if plan.deletions.is_empty() { String::new() } else { format!(", {} to delete", plan.deletions.len()) };
    let verdict = match plan.drain.as_ref().and_then(Drain::outages) {
        Some(outages) => format!("succeeds, but {outages}"),
        None if plan.dependencies.is_empty() => "succeeds".to_owned(),
        None => "depends on a hook or an operator".to_owned(),
    };
    let objects = format!(
        "{} to create, {} to change{deletions}; ",
        counted(count(Action::Create), "object"),
        count(Action::Change)
    );
    let objects = if plan.objects.is_empty() { "" } else { &objects };
    plan.ok = problem.is_none();
    plan.summary = printable(&match problem {
        Some(problem) => format!("The plan has problems: {problem}"),
        None => format!("The plan {verdict}: {objects}{} to start, {stops} to stop.", counted(starts, "pod")),
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn failed_pull(summary: &str, pod: &str) -> Finding {
        let affected = ObjectRef::built_in(&Key::new("pods", "default", pod));
        let finding = json!({
            "cause": "image-pull", "severity": "problem", "summary": summary, "evidence": [], "log": [], "remedy": "",
            "affected": [affected], "affectedCount": 1,
        });
        serde_json::from_value(finding).unwrap()
    }

    #[test]
    fn pull_that_fails_already_is_not_blamed_on_a_lost_node() {
        let old = failed_pull("It is only on node b.", "p");
        let reworded = "It is only on node b, which is not Ready.";
        assert!(is_same_problem(&old, &failed_pull(reworded, "p")));
        assert!(!is_same_problem(&old, &failed_pull(reworded, "q")));
    }
}
