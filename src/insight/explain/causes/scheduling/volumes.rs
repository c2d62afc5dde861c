//! Explains a pending pod that its volumes keep off the nodes: another pod uses one exclusively, no node has the disk space,
//! or a volume is tied to other nodes. `storage` explains claims that are missing or cannot be bound at all.
//!
//! Terms:
//!
//! - A *finding* of `barque why` is a *problem*, which needs attention, or only a *notice*.
//! - `Subject` is the examined pod, and its `owner` is its workload or the pod itself.
//! - `view` reads the cluster with the permissions of the *caller*, the user who asks. `may_search_for` is false once
//!   the answer has used up its budget of costly searches.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use messages::scheduling::{ClaimInUse, VolumeConflict};
use placement::claims;
use state::Stored;

use super::node_rules::{rules_text, terms_text};
use crate::causes::containers::Subject;
use crate::causes::fields::node_name;
use crate::causes::{candidates, storage};
use crate::finding::{Cause, Finding};
use crate::inspector::Inspector;
use crate::text::names;

/// Builds the finding for the scheduler's `reason` why a node, or every node, cannot have the pod's volumes.
pub(super) fn diagnose(subject: &Subject<'_, '_>, reason: &str) -> Finding {
    let owner = &subject.owner;
    if ClaimInUse::parse(reason).is_some() {
        return Cause::VolumeInUse
            .problem(format!("A volume of {owner} is in use by another pod."))
            .adding(describe_exclusive_use(subject, "ReadWriteOncePod"))
            .because(reason)
            .fix("Stop that pod, or give each pod a claim of its own, as a StatefulSet does.");
    }
    match VolumeConflict::parse(reason) {
        Some(VolumeConflict::NoFreeStorage) => Cause::NoDiskSpace
            .problem(format!("No node has enough disk space for the volumes of {owner}."))
            .because(names(&requested_sizes(subject)))
            .fix("Request less storage, delete unused claims, or add a node with a larger disk."),
        Some(VolumeConflict::InUseElsewhere) => Cause::VolumeInUse
            .problem(format!("A ReadWriteOnce volume of {owner} is in use on another node."))
            .adding(describe_exclusive_use(subject, "ReadWriteOnce"))
            .fix("Stop the pod that uses it, or let both run on one node."),
        Some(VolumeConflict::Other(predicate)) => tied_to_other_nodes(subject, predicate),
        None => Cause::VolumeUnavailable.problem(format!("A volume of {owner} is not available: {reason}.")),
    }
}

/// Builds the finding for volumes that only other nodes can use. `predicate` is the scheduler's complaint about the
/// nodes, worded so that it can follow "they".
fn tied_to_other_nodes(subject: &Subject<'_, '_>, predicate: &str) -> Finding {
    let mut finding = Cause::VolumeUnavailable
        .problem(format!("No suitable node can have the volumes of {}: they {predicate}.", subject.owner))
        .adding(locations(subject))
        .fix("Provide a matching volume, or let the pod run where its volume is.");
    let node_rules = subject.pod.spec.as_ref().map(rules_text).unwrap_or_default();
    if !node_rules.is_empty() {
        finding = finding.because(format!("The pod has the {node_rules}."));
    }
    finding.because_of(describe_exclusive_use(subject, "ReadWriteOnce").map(|clause| format!("{clause}.")))
}

/// Returns a clause with the requested size of each unbound claim of the pod.
fn requested_sizes(subject: &Subject<'_, '_>) -> Vec<String> {
    let mut sizes = Vec::new();
    for (stored, claim) in claims_of(subject) {
        if claims::bound_volume(&claim).is_none() {
            let size = storage::size(claims::requested_bytes(&claim));
            sizes.push(format!("{} requests {size}", subject.view.name(&stored.key)));
        }
    }
    sizes
}

/// A claim of the pending pod, and a scheduled pod that uses it.
pub(super) struct ExclusiveUse<'a> {
    claim: &'a Stored,
    pub pod: &'a Stored,
}

/// Finds a claim of the pod with this access mode, ReadWriteOnce or ReadWriteOncePod, that a scheduled pod uses.
pub(super) fn exclusive_use<'a>(subject: &Subject<'_, 'a>, access_mode: &str) -> Option<ExclusiveUse<'a>> {
    let view = subject.view;
    for (stored, claim) in claims_of(subject) {
        let modes = claim.spec.and_then(|spec| spec.access_modes).unwrap_or_default();
        if modes.iter().any(|mode| mode == access_mode)
            && view.may_search_for(&stored.key)
            && let Some(pod) = storage::users(view, stored).into_iter().find(|pod| !node_name(pod).is_empty())
        {
            return Some(ExclusiveUse { claim: stored, pod });
        }
    }
    None
}

fn describe_exclusive_use(subject: &Subject<'_, '_>, access_mode: &str) -> Option<String> {
    let ExclusiveUse { claim, pod } = exclusive_use(subject, access_mode)?;
    let name = subject.view.name(&pod.key);
    Some(format!("{name} on {} holds the {access_mode} claim {}", node_name(pod), claim.key.name))
}

/// Returns a clause that says to which nodes the pod's volumes are tied.
pub(super) fn locations(subject: &Subject<'_, '_>) -> Option<String> {
    let view = subject.view;
    if !view.may_search_for(&subject.stored.key) {
        return None;
    }
    let locations: Vec<String> = claims_of(subject).iter().filter_map(|(_, claim)| location(view, claim)).collect();
    if locations.is_empty() { None } else { Some(locations.join(", and ")) }
}

/// Returns the name of a claim of the pod whose local volume is being moved to another node.
pub(super) fn moving_claim(subject: &Subject<'_, '_>) -> Option<String> {
    claims_of(subject).into_iter().find_map(|(stored, claim)| {
        let volume = subject.view.get("persistentvolumes", "", claims::bound_volume(&claim)?).found()?;
        claims::move_of(&*volume.typed::<PersistentVolume>().ok()?)?;
        Some(stored.key.name.to_string())
    })
}

/// Says to which nodes the volume of one claim is tied. An unbound claim is judged by the existing volume that it would
/// get, or else by where its StorageClass may provision one.
fn location(view: &Inspector<'_>, claim: &PersistentVolumeClaim) -> Option<String> {
    let volume: Arc<PersistentVolume> = if let Some(name) = claims::bound_volume(claim) {
        view.get("persistentvolumes", "", name).found()?.typed().ok()?
    } else if let Some(best_match) = claims::best(claim, storage::volumes(view), |_| true) {
        Arc::clone(best_match)
    } else {
        return allowed_topologies(view, claim);
    };
    let terms = &volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms;

    let mut nodes = view.list("nodes", "");
    nodes.retain(|node| node.typed::<Node>().is_ok_and(|node| claims::reaches(&volume, &node)));
    let matching_nodes = if !view.may_list("nodes", "") {
        String::new()
    } else if nodes.is_empty() {
        ", which no node matches".to_owned()
    } else {
        format!(", which ties it to {}", candidates::listed(view, &nodes))
    };
    Some(format!(
        "PersistentVolume {} for claim {} has the node affinity {}{matching_nodes}",
        volume.metadata.name.as_ref()?,
        claim.metadata.name.as_ref()?,
        terms_text(terms)
    ))
}

/// Returns a clause about where the StorageClass of a claim may provision a volume, if it restricts that.
fn allowed_topologies(view: &Inspector<'_>, claim: &PersistentVolumeClaim) -> Option<String> {
    let stored = view.get("storageclasses.storage.k8s.io", "", claims::class_of(claim)?).found()?;
    let class = claims::Class::of(&stored.decode().ok()?);
    let labels: Vec<String> =
        class.topologies.iter().flatten().map(|(key, values)| format!("{key}={}", values.join("|"))).collect();
    if labels.is_empty() {
        return None;
    }
    Some(format!("the allowedTopologies of StorageClass {} are {}", class.name, names(&labels)))
}

/// Returns the claims of the pod that exist and that the caller may read, each as stored and as decoded.
fn claims_of<'a>(Subject { view, stored, pod, .. }: &Subject<'_, 'a>) -> Vec<(&'a Stored, PersistentVolumeClaim)> {
    claims::of_pod(pod)
        .filter_map(|used| view.get("persistentvolumeclaims", &stored.key.namespace, &used.name).found())
        .filter_map(|claim| Some((claim, claim.decode().ok()?)))
        .collect()
}
