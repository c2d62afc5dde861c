//! Reads which images pods and CronJobs need, where those came from, and which nodes have them.

use std::collections::BTreeSet;
use std::sync::Arc;

use image_model::resolve::Logins;
use image_model::{Digest, Origin, Reference};
use image_state::{NodeFacts, PodImage};
use objects::pod_phase;
use serde::Deserialize;
use state::{State, Stored, Term};
use views::View;

use super::outlook::{Nearest, Outlook, Policy, Source, Supply};
use crate::causes::template;
use crate::node_images::{self, NodeImages};
use crate::summaries::{self, Workload};

/// One image of a pod, or of a CronJob's future pods.
pub(super) struct Need<'a> {
    state: &'a State,
    /// The pod or the CronJob.
    pub subject: &'a Stored,
    pub name: Reference,
    pub source: Source,
    policy: Policy,
}

/// The image of a container that has started.
pub(super) struct StartedImage {
    pub name: Reference,
    policy: Policy,
    /// The `imageID` of its status.
    pub id: Box<str>,
}

/// The images of a pod, which are cached with it.
pub(super) struct StartedImages(pub Vec<StartedImage>);

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodView {
    spec: PodSpec,
    status: PodStatus,
}

impl View for PodView {}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodSpec {
    init_containers: Vec<Container>,
    containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    name: String,
    image: String,
    image_pull_policy: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodStatus {
    init_container_statuses: Vec<ContainerStatus>,
    container_statuses: Vec<ContainerStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ContainerStatus {
    name: String,
    #[serde(rename = "imageID")]
    image_id: String,
}

impl StartedImages {
    pub fn of(pod: &Stored) -> Arc<Self> {
        pod.summary(|pod| {
            let PodView { spec, status } = pod.decode().unwrap_or_default();
            let mut images = Vec::new();
            for container in spec.init_containers.iter().chain(&spec.containers) {
                let mut statuses = status.init_container_statuses.iter().chain(&status.container_statuses);
                let started = statuses.find(|status| status.name == container.name && !status.image_id.is_empty());
                if let Some(started) = started
                    && let Ok(name) = container.image.parse()
                {
                    let policy = policy(&container.image_pull_policy);
                    images.push(StartedImage { name, policy, id: started.image_id.as_str().into() });
                }
            }
            Self(images)
        })
    }
}

fn policy(text: &str) -> Policy {
    match text {
        "Always" => Policy::Always,
        "Never" => Policy::Never,
        _ => Policy::IfNotPresent,
    }
}

/// Whether a pod has a node, and has not ended.
pub(super) fn is_placed(pod: &Stored) -> bool {
    let meta = pod.meta();
    !node_of(pod).is_empty() && !meta.deleting && !pod_phase::is_terminal(meta.field("status.phase"))
}

/// The node of a pod; empty for an unscheduled pod, and for a CronJob.
pub(super) fn node_of(pod: &Stored) -> &str {
    pod.meta().field("spec.nodeName")
}

/// The kind of a pod's controller; empty if it has none.
pub(super) fn controller_kind(pod: &Stored) -> &str {
    pod.meta().controller().map_or("", |owner| &*owner.kind)
}

/// The needs of the containers of a pod that have started. The others have no image that could be lost.
pub(super) fn of_pod<'a>(state: &'a State, pod: &'a Stored) -> Vec<Need<'a>> {
    let mut needs: Vec<Need<'a>> = Vec::new();
    for image in &StartedImages::of(pod).0 {
        if needs.iter().all(|need| need.name != image.name) {
            let source = source_in_pod(state, pod, image);
            needs.push(Need { state, subject: pod, name: image.name.clone(), source, policy: image.policy });
        }
    }
    needs
}

fn source_in_pod(state: &State, pod: &Stored, image: &StartedImage) -> Source {
    if image_state::import(state, &image.name).is_some() {
        return Source::Import;
    }
    let architecture = image_state::node(state, node_of(pod)).map(|node| node.architecture.clone()).unwrap_or_default();
    let owner = image_state::owner_of(pod);
    // Someone has pulled such an image by hand, so its registry has it too, unless it was then tagged with another name.
    let pulled_as = image.id.parse::<Reference>().ok().filter(|name| name.digest().is_some());
    let is_in_registry = pulled_as.is_some_and(|name| name.repository() == image.name.repository());
    let can_be_pulled = is_in_registry && image.policy != Policy::Never;
    match image_state::usage(state, &pod.key.namespace, &owner, &image.name, &architecture) {
        Some(usage) if usage.origin == Origin::Machine && !can_be_pulled => Source::Machine,
        Some(_) => Source::Registry,
        // An agent reports `NAME@DIGEST` for an image from a registry, and else the ID. Older ones report `docker://ID`.
        None if image.id.contains('@') => Source::Registry,
        None if image.id.starts_with("sha256:") => Source::Machine,
        None => Source::Unknown,
    }
}

/// The needs of a CronJob's next pods, unless it is suspended or tied to one node. Each Job is a new owner, so it gets
/// no hand-built image from the nodes that earlier Jobs ran on.
pub(super) fn of_cron_job<'a>(state: &'a State, cron_job: &'a Stored) -> Vec<Need<'a>> {
    let Some(spec) = template::pod_spec(cron_job) else { return Vec::new() };
    let selects_host = spec.node_selector.is_some_and(|selector| selector.contains_key("kubernetes.io/hostname"));
    if summaries::of::<Workload>(cron_job).is_suspended() || selects_host || spec.node_name.is_some() {
        return Vec::new();
    }
    let last_pod = last_started_pod(state, cron_job);
    let last_needs = last_pod.map(|pod| of_pod(state, pod)).unwrap_or_default();
    let mut needs: Vec<Need<'a>> = Vec::new();
    for container in spec.init_containers.iter().flatten().chain(&spec.containers) {
        let Some(name) = container.image.as_deref().and_then(|image| image.parse().ok()) else { continue };
        let source = if image_state::import(state, &name).is_some() {
            Source::Import
        } else {
            last_needs.iter().find(|need| need.name == name).map_or(Source::Unknown, |need| need.source)
        };
        let policy = policy(container.image_pull_policy.as_deref().unwrap_or_default());
        needs.push(Need { state, subject: cron_job, name, source, policy });
    }
    needs
}

fn last_started_pod<'a>(state: &'a State, cron_job: &'a Stored) -> Option<&'a Stored> {
    let namespace = &cron_job.key.namespace;
    let jobs = state.find(&"jobs.batch".into(), namespace, Term::Owner(&cron_job.meta().uid));
    let pods = jobs.flat_map(|job| state.find(&"pods".into(), namespace, Term::Owner(&job.meta().uid)));
    pods.filter(|pod| !StartedImages::of(pod).0.is_empty()).max_by_key(|pod| pod.created).map(Arc::as_ref)
}

impl Need<'_> {
    pub fn is_of_pod(&self) -> bool {
        self.subject.key.resource.as_str() == "pods"
    }

    /// Whether a registry is known to provide the image to any node.
    pub fn is_pulled(&self) -> bool {
        self.source == Source::Registry && self.policy != Policy::Never
    }

    /// Whether the image can be missing on a node. If not, the outlook need not be computed.
    pub fn may_be_missing(&self) -> bool {
        matches!(self.source, Source::Import | Source::Machine) || self.policy == Policy::Never
    }

    /// The image that the cluster would hand to such a pod on a node of this architecture.
    pub fn digest(&self, architecture: &str) -> Option<Digest> {
        let image = PodImage { reference: self.name.clone(), always_pulls: self.policy == Policy::Always };
        let choice = image_state::choose(self.state, self.subject, &image, architecture, Logins::OfOwner);
        Some(choice.image()?.digest.clone())
    }

    /// How `node` would get the image while the nodes in `lost` are gone.
    pub fn outlook_on(&self, node: &NodeFacts, lost: &[String]) -> Outlook {
        let digest = if node.is_capable { self.digest(&node.architecture) } else { None };
        // A simulated node has the images of all registries, and lists none of them.
        let is_reporting = node.is_capable && (digest.is_some() || self.source == Source::Machine);
        let listing = NodeImages::of_node(self.state, &node.name).listing(&self.name, is_reporting);
        let nearest = digest.map_or(Nearest::None, |digest| nearest_copy(self.state, &digest, &node.name, lost));
        Supply { source: self.source, policy: self.policy, listing, nearest }.outlook()
    }

    /// The best outlook of the Ready nodes other than those in `left`; `None` if there are no such nodes.
    pub fn best_outlook(&self, left: &[String], lost: &[String]) -> Option<Outlook> {
        let mut best = None;
        for node in image_state::nodes(self.state).filter(|node| node.is_ready && !left.contains(&node.name)) {
            best = best.max(Some(self.outlook_on(&node, lost)));
            if best >= Some(Outlook::Peer) {
                break;
            }
        }
        best
    }

    /// The nodes that are known to have the image, Ready or not.
    pub fn locations(&self) -> Vec<String> {
        let mut nodes = BTreeSet::new();
        if let Some(import) = image_state::import(self.state, &self.name) {
            for image in &import.images {
                nodes.extend(image_state::holders(self.state, &image.digest).map(|holder| holder.name.clone()));
            }
        } else {
            nodes.extend(node_images::nodes_listing(self.state, &self.name));
        }
        if self.is_of_pod() {
            nodes.insert(node_of(self.subject).to_owned());
        }
        nodes.into_iter().collect()
    }
}

fn nearest_copy(state: &State, digest: &Digest, node: &str, lost: &[String]) -> Nearest {
    if image_state::holds(state, digest, node) {
        Nearest::OwnNode
    } else if image_state::ready_holders(state, digest).any(|holder| !lost.contains(&holder.name)) {
        Nearest::Peer
    } else if image_state::is_backed_up(state, digest) {
        Nearest::Backup
    } else {
        Nearest::None
    }
}
