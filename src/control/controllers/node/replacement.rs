//! Whether the eviction of a pod from a failed node would lead to a replacement on another node. Pure.

use k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim, Pod,
    PodSpec, PodTemplateSpec, ReplicationController,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use objects::Key;
use state::{State, Stored, Term};

/// Why a pod would not be replaced on another node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Irreplaceable {
    #[error("it has no controller")]
    NoController,
    #[error("its StatefulSet replaces it only after the node has confirmed that it stopped")]
    StatefulSet,
    #[error("it cannot run on any other node")]
    Pinned,
    #[error("no other node can use the volume of claim {0:?}")]
    LocalVolume(String),
}

fn controller(pod: &Pod) -> Option<&OwnerReference> {
    pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))
}

/// The node name and the tolerations in the pod template of a pod's controller, if that is a built-in one.
pub(super) fn template(pod: &Pod, state: &State) -> Option<PodSpec> {
    let (owner, namespace) = (controller(pod)?, pod.metadata.namespace.as_deref()?);
    let get = |resource: &str| {
        state.get(&Key::new(resource, namespace, owner.name.as_str())).filter(|found| *found.meta().uid == *owner.uid)
    };
    let excerpt = |template: &PodTemplateSpec| {
        let spec = template.spec.as_ref()?;
        Some(PodSpec { node_name: spec.node_name.clone(), tolerations: spec.tolerations.clone(), ..PodSpec::default() })
    };
    match owner.kind.as_str() {
        "ReplicaSet" => excerpt(get("replicasets.apps")?.typed::<ReplicaSet>().ok()?.spec.template.as_ref()?),
        "StatefulSet" => excerpt(&get("statefulsets.apps")?.typed::<StatefulSet>().ok()?.spec.template),
        "Job" => excerpt(&get("jobs.batch")?.typed::<Job>().ok()?.spec.as_ref()?.template),
        "ReplicationController" => excerpt(
            get("replicationcontrollers")?.typed::<ReplicationController>().ok()?.spec.as_ref()?.template.as_ref()?,
        ),
        _ => None,
    }
}

/// Why nothing would replace a pod on another node; `None` if something would. `template` is that of [`template`].
pub(super) fn obstacle(pod: &Pod, template: Option<&PodSpec>, state: &State) -> Option<Irreplaceable> {
    let (spec, namespace) = (pod.spec.as_ref()?, pod.metadata.namespace.as_deref()?);
    let own = spec.node_name.as_deref().unwrap_or_default();
    // A replacement gets new ephemeral volumes.
    for used in placement::claims::of_pod(pod).filter(|used| !used.is_ephemeral) {
        let claim = state.get(&Key::new("persistentvolumeclaims", namespace, used.name.as_str()));
        let claim = claim.and_then(|claim| claim.typed::<PersistentVolumeClaim>().ok());
        let name = claim.as_deref().and_then(placement::claims::bound_volume);
        let volume = name.and_then(|name| state.get(&Key::new("persistentvolumes", "", name)));
        let Some(volume) = volume.and_then(|volume| volume.typed::<PersistentVolume>().ok()) else { continue };
        let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
        if !placement::claims::replicas::is_replicated(&volume)
            && !any_other_node(state, own, &[], required, |node| placement::claims::reaches(&volume, node))
        {
            return Some(Irreplaceable::LocalVolume(used.name));
        }
    }
    let Some(owner) = controller(pod) else { return Some(Irreplaceable::NoController) };
    let names_node = template.and_then(|spec| spec.node_name.as_deref()).is_some_and(|name| !name.is_empty());
    match (owner.api_version.as_str(), owner.kind.as_str()) {
        ("apps/v1", "StatefulSet") => Some(Irreplaceable::StatefulSet),
        // A Node owns its mirror pods.
        ("apps/v1", "DaemonSet") | ("v1", "Node") => Some(Irreplaceable::Pinned),
        _ if names_node || !fits_elsewhere(spec, own, state) => Some(Irreplaceable::Pinned),
        _ => None,
    }
}

/// Whether a pod that is deleted from a working node gets a successor that may run on another.
pub(crate) fn is_replaced_elsewhere(pod: &Pod, state: &State) -> bool {
    let template = template(pod, state);
    matches!(obstacle(pod, template.as_ref(), state), None | Some(Irreplaceable::StatefulSet))
        && template.is_none_or(|spec| spec.node_name.as_deref().is_none_or(str::is_empty))
}

/// Whether the node selector and affinity of a pod allow another node than `own`.
fn fits_elsewhere(spec: &PodSpec, own: &str, state: &State) -> bool {
    let labels: Vec<Vec<Term<'_>>> =
        spec.node_selector.iter().flatten().map(|(key, value)| vec![Term::Label(key, value)]).collect();
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    any_other_node(state, own, &labels, required, |node| placement::matches_node_affinity(spec, node))
}

/// Whether a node other than `own` is accepted. Reads only nodes that have the `labels`, and the labels and names that
/// a term of `required` lists.
fn any_other_node(
    state: &State,
    own: &str,
    labels: &[Vec<Term<'_>>],
    required: Option<&NodeSelector>,
    accepts: impl Fn(&Node) -> bool,
) -> bool {
    let is_other = |node: &Stored| *node.key.name != *own && node.typed::<Node>().is_ok_and(|node| accepts(&node));
    let any_for = |term: &NodeSelectorTerm| {
        if let Some((_, names)) = listed(term.match_fields.as_deref()).next() {
            return names.iter().filter_map(|name| state.get(&Key::new("nodes", "", name))).any(|node| is_other(node));
        }
        let mut groups = labels.to_vec();
        for (key, values) in listed(term.match_expressions.as_deref()) {
            groups.push(values.iter().map(|value| Term::Label(key, value)).collect());
        }
        state.candidates(Key::new("nodes", "", ""), &groups).any(|node| is_other(node))
    };
    match required {
        Some(selector) => selector.node_selector_terms.iter().any(any_for),
        None => any_for(&NodeSelectorTerm::default()),
    }
}

/// The keys and values of the requirements with the operator `In`.
fn listed(requirements: Option<&[NodeSelectorRequirement]>) -> impl Iterator<Item = (&str, &[String])> {
    let requirements = requirements.unwrap_or_default().iter().filter(|one| one.operator == "In");
    requirements.map(|one| (one.key.as_str(), one.values.as_deref().unwrap_or_default()))
}
