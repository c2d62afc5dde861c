//! Finds the [`ImageFacts`] of a cluster. A review visits all pods, but decodes only one for each controller, and those
//! that name an imported image. So the leader runs it in the background.
//!
//! A *shortage* is an image with too few copies. Every new image begins with one, so it is reported only once it has lasted.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use image_model::{Digest, HOLDERS_WANTED, Image, Reference};
use jiff::{SignedDuration, Timestamp};
use objects::CompactSort;
use state::{State, Stored};

use super::facts::{ImageFacts, ImportShortage, WorkloadImage};
use super::needs::{self, Need, StartedImages};
use super::outlook::{Outlook, Source};
use crate::finding::ObjectRef;
use crate::image_advice;
use crate::inspector::{Inspector, Placement};
use crate::outages::{Listed, ObjectReader};
use crate::volumes::is_up;
use crate::walk::sanitize;

/// Enough for the controller to choose a node for a copy, and for nodes to report their images.
const REPORT_AFTER: SignedDuration = SignedDuration::from_secs(20);
/// The same while a node is fetching the image.
const REPORT_COPYING_AFTER: SignedDuration = SignedDuration::from_mins(10);

/// An image's name, with its workload or, for an import, its digest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Shortage {
    OfImport(Reference, Digest),
    OfWorkload(Reference, ObjectRef),
}

/// Remembers since when each shortage has been seen.
#[derive(Default)]
pub struct Reviewer {
    since: BTreeMap<Shortage, Timestamp>,
    has_unreported: bool,
}

/// One review.
struct Review<'v, 'a> {
    view: &'v Inspector<'a>,
    earlier: &'v Reviewer,
    next: Reviewer,
}

impl Reviewer {
    /// Reads the facts from `state`.
    pub fn review(&mut self, state: &State, placement: &dyn Placement, now: Timestamp) -> ImageFacts {
        let view = Inspector::new(state, &[], &ObjectReader, placement, now);
        let mut review = Review { view: &view, earlier: self, next: Self::default() };
        let mut facts = ImageFacts::default();
        review.imports(&mut facts);
        review.workloads(&mut facts);
        *self = review.next;
        facts
    }

    /// Whether a later review of the same state could report more.
    pub fn is_waiting(&self) -> bool {
        self.has_unreported
    }
}

impl<'a> Review<'_, 'a> {
    /// Notes a shortage, and returns whether it has lasted long enough to be reported.
    fn is_due(&mut self, shortage: Shortage, digest: Option<&Digest>) -> bool {
        let now = self.view.now;
        let since = self.earlier.since.get(&shortage).copied().unwrap_or(now);
        self.next.since.insert(shortage, since);
        let is_copying = digest.is_some_and(|digest| is_being_copied(self.view.state, digest));
        let is_due = now.duration_since(since) >= if is_copying { REPORT_COPYING_AFTER } else { REPORT_AFTER };
        self.next.has_unreported |= !is_due;
        is_due
    }

    fn imports(&mut self, facts: &mut ImageFacts) {
        let state = self.view.state;
        let mut imports = image_state::imports(state);
        if imports.is_empty() {
            return;
        }
        imports.compact_sort_by_key(|import| import.name.clone());
        let mut old_agents = Vec::new();
        let mut capable_by_architecture = BTreeMap::<String, usize>::new();
        for node in image_state::nodes(state).filter(|node| node.is_ready) {
            if node.is_capable {
                *capable_by_architecture.entry(node.architecture.clone()).or_default() += 1;
            } else {
                old_agents.push(node.name.clone());
            }
        }

        let mut unavailable = Vec::new();
        let mut degraded = Vec::new();
        for import in &imports {
            for image in &import.images {
                let possible = capable_by_architecture.get(&image.architecture).copied().unwrap_or(0);
                let copies = image_state::ready_holders(state, &image.digest).take(HOLDERS_WANTED).count();
                let is_unavailable = copies == 0 && !image_state::is_backed_up(state, &image.digest);
                if !is_unavailable && copies >= possible.min(HOLDERS_WANTED) {
                    continue;
                }
                if self.is_due(Shortage::OfImport(import.name.clone(), image.digest.clone()), Some(&image.digest)) {
                    let list = if is_unavailable { &mut unavailable } else { &mut degraded };
                    list.push(import_shortage(state, &import.name, image, import.images.len() > 1));
                }
            }
        }
        facts.unavailable = Listed::of(unavailable.into_iter());
        facts.degraded = Listed::of(degraded.into_iter());
        facts.old_agents = Listed::of(old_agents.into_iter());
    }

    fn workloads(&mut self, facts: &mut ImageFacts) {
        let view = self.view;
        let state = view.state;
        let mut candidates = Vec::new();
        let mut outdated = BTreeMap::new();
        for pods in running_pods_by_template(state) {
            let pod_needs = needs::of_pod(state, pods[0]);
            for need in pod_needs.iter().filter(|need| need.source == Source::Import) {
                if let Some(image) = outdated_image(view, &pods, &need.name) {
                    outdated.insert(image.workload.clone(), image);
                }
            }
            let is_on_one_node = pods.iter().all(|pod| needs::node_of(pod) == needs::node_of(pods[0]));
            // The other pods end with their node, whatever becomes of their images.
            if is_on_one_node && !matches!(needs::controller_kind(pods[0]), "" | "DaemonSet") {
                candidates.extend(pod_needs);
            }
        }
        for cron_job in state.list(&"cronjobs.batch".into()) {
            candidates.extend(needs::of_cron_job(state, cron_job));
        }

        let mut at_risk = BTreeMap::new();
        let mut needs_registry = BTreeMap::new();
        for need in &candidates {
            if let Some(image) = self.single_copy(need) {
                let list = if need.is_pulled() { &mut needs_registry } else { &mut at_risk };
                list.insert(image.workload.clone(), image);
            }
        }
        facts.at_risk = Listed::of(at_risk.into_values());
        facts.needs_registry = Listed::of(needs_registry.into_values());
        facts.outdated = Listed::of(outdated.into_values());
    }

    /// Describes a need whose image only one node has, although its pods could run elsewhere.
    fn single_copy(&mut self, need: &Need<'a>) -> Option<WorkloadImage> {
        let view = self.view;
        let gets_standby =
            need.is_pulled() && matches!(needs::controller_kind(need.subject), "ReplicaSet" | "StatefulSet");
        if !need.may_be_missing() && !gets_standby {
            return None;
        }
        let node = if need.is_of_pod() {
            needs::node_of(need.subject).to_owned()
        } else {
            need.locations().into_iter().find(|node| is_up(view.state, node))?
        };
        let digest = need.digest(&image_state::node(view.state, &node)?.architecture);
        // Without a record, the cluster does not try to keep a second copy of a registry's image.
        if gets_standby && digest.is_none() {
            return None;
        }
        let lost = slice::from_ref(&node);
        if need.best_outlook(lost, lost)? > Outlook::Registry || !view.placement.fits_elsewhere(&need.subject.key) {
            return None;
        }

        let workload = view.name(&view.top_owner(need.subject).key);
        if !self.is_due(Shortage::OfWorkload(need.name.clone(), workload.clone()), digest.as_ref()) {
            return None;
        }
        let failure = digest.as_ref().and_then(|digest| last_failure(view.state, &need.name, digest));
        let is_unsendable = digest.as_ref().is_some_and(|digest| image_state::is_unsendable(view.state, digest, &node));
        let remedy = if is_unsendable {
            format!(
                "Before Docker 29.9, the containerd store cannot save a pulled image that shares a layer with a loaded one, \
                 so {node} cannot send it. Run `barque image import {}` on another computer that has it.",
                need.name
            )
        } else if need.is_pulled()
            && let Some(failure) = failure
        {
            format!("{failure} Fix that, or run `barque image import {}` on another computer that has it.", need.name)
        } else if need.is_pulled() || need.source == Source::Import {
            "Check that a second node has room for it: `barque image list` shows the copies.".to_owned()
        } else {
            image_advice::spread(view.state, &need.name, lost, None).remedy
        };
        Some(WorkloadImage { workload, image: need.name.to_string(), node, remedy })
    }
}

/// The running pods of Ready nodes, in groups that have one controller and one revision. No group is empty.
fn running_pods_by_template(state: &State) -> Vec<Vec<&Stored>> {
    let ready: BTreeSet<String> =
        image_state::nodes(state).filter(|node| node.is_ready).map(|node| node.name.clone()).collect();
    let mut groups = BTreeMap::<(&str, &str, &str), Vec<&Stored>>::new();
    for pod in state.list(&"pods".into()) {
        let meta = pod.meta();
        if meta.field("status.phase") == "Running" && !meta.deleting && ready.contains(needs::node_of(pod)) {
            let owner = meta.controller().map_or(&*meta.uid, |controller| &*controller.uid);
            let revision = meta.label("controller-revision-hash").unwrap_or_default();
            groups.entry((&*pod.key.namespace, owner, revision)).or_default().push(pod);
        }
    }
    groups.into_values().collect()
}

/// Describes the workload of `pods` if one of them has started from another image than the imported `name` means.
fn outdated_image<'a>(view: &Inspector<'a>, pods: &[&'a Stored], name: &Reference) -> Option<WorkloadImage> {
    let import = image_state::import(view.state, name)?;
    let is_current = |id: &str| import.images.iter().any(|image| id.ends_with(image.digest.as_str()));
    let pod = pods.iter().copied().find(|pod| {
        // A restart would not help on a node whose agent ignores imports.
        let node = image_state::node(view.state, needs::node_of(pod));
        let Some(node) = node.filter(|node| node.is_capable) else { return false };
        if StartedImages::of(pod).0.iter().all(|image| image.name != *name || is_current(&image.id)) {
            return false;
        }
        // A pod from before the first import reports another kind of ID, also for the same image.
        let owner = image_state::owner_of(pod);
        let usage = image_state::usage(view.state, &pod.key.namespace, &owner, name, &node.architecture);
        !usage.is_some_and(|usage| is_current(usage.image.digest.as_str()))
    })?;
    let workload = view.name(&view.top_owner(pod).key);
    let remedy = match workload.kind.as_str() {
        "Deployment" | "StatefulSet" | "DaemonSet" => format!("Run `{}`.", workload.kubectl("rollout restart")),
        // The next run gets the new image.
        "Job" | "CronJob" => return None,
        _ => "Replace its pods.".to_owned(),
    };
    Some(WorkloadImage { workload, image: name.to_string(), node: needs::node_of(pod).to_owned(), remedy })
}

/// Whether a Ready node is to fetch an image, has a source for it, and has not failed yet.
fn is_being_copied(state: &State, digest: &Digest) -> bool {
    let has_source =
        image_state::ready_holders(state, digest).next().is_some() || image_state::is_backed_up(state, digest);
    has_source
        && image_state::assignments_of_digest(state, digest).iter().any(|assignment| {
            let node = &assignment.node;
            is_up(state, node)
                && !image_state::holds(state, digest, node)
                && image_state::failure(state, digest, node).is_none()
        })
}

/// A sentence that says why a node has last failed to fetch an image.
fn last_failure(state: &State, name: &Reference, digest: &Digest) -> Option<String> {
    let failures = image_state::failures_of_digest(state, digest);
    let failure = failures.iter().max_by_key(|failure| failure.time)?;
    let reason = sanitize(&failure.reason);
    Some(format!("Node {} failed to fetch {name}: {}.", failure.node, reason.trim_end_matches('.')))
}

fn import_shortage(state: &State, name: &Reference, image: &Image, has_other_architectures: bool) -> ImportShortage {
    let mut nodes = Vec::new();
    let mut unavailable_nodes = Vec::new();
    for holder in image_state::holders(state, &image.digest) {
        let list = if holder.is_ready { &mut nodes } else { &mut unavailable_nodes };
        list.push(holder.name.clone());
    }
    let failure = last_failure(state, name, &image.digest);
    let name = if has_other_architectures { format!("{name} for {}", image.architecture) } else { name.to_string() };
    ImportShortage { name, nodes, unavailable_nodes, failure }
}
