//! The invariants that follow from one change and the objects after it.

use std::collections::BTreeSet;

use serde_json::Value;

use super::model::{Change, Objects, items, kind, name, node_of, number, references, thousandths, title, uid};
use crate::outcome::{Checked, ensure};

/// A pod is bound once, to a node that has the CPU for it.
pub fn check_binding(objects: &Objects, change: &Change<'_>) -> Checked {
    let (pod, before, after) = (change.object, change.old.and_then(node_of), node_of(change.object));
    if kind(pod) != "Pod" || before == after {
        return Ok(());
    }
    ensure!(before.is_none(), "pod-bound-twice", "{} moves from {before:?} to {after:?}", name(pod));
    let free = objects.of("Node").find(|node| Some(name(node)) == after).map(|node| objects.free_cpu(node));
    ensure!(free >= Some(0), "node-overcommitted", "with {}, {after:?} has {free:?} millicores left", name(pod));
    Ok(())
}

/// The cluster IPs and node ports of a Service, or the pod ranges of a Node.
fn addresses(object: &Value) -> impl Iterator<Item = &Value> {
    let spec = &object["spec"];
    let ports = items(&spec["ports"]).iter().map(|port| &port["nodePort"]).filter(|port| number(port) > 0);
    items(&spec["clusterIPs"]).iter().filter(|address| *address != "None").chain(items(&spec["podCIDRs"])).chain(ports)
}

pub fn check_addresses(objects: &Objects, change: &Change<'_>) -> Checked {
    let object = change.object;
    for address in addresses(object) {
        let mut others = objects.of(kind(object)).filter(|other| uid(other) != uid(object));
        let other = others.find(|other| addresses(other).any(|held| held == address)).map(title);
        ensure!(other.is_none(), "address-allocated-twice", "{} and {other:?} have {address}", title(object));
    }
    Ok(())
}

/// No creation exceeds a quota; a quota may be lowered below its usage. Returns whether the creation fills one.
pub fn check_quotas(objects: &Objects, change: &Change<'_>) -> Checked<bool> {
    let (object, mut is_full) = (change.object, false);
    for quota in objects.near("ResourceQuota", object).filter(|_| change.old.is_none()) {
        for (limit, hard) in quota["status"]["hard"].as_object().into_iter().flatten() {
            let Some((_, used)) = objects.usage(quota, limit).filter(|usage| usage.0 == kind(object)) else { continue };
            let (most, title) = (thousandths(hard), title(object));
            ensure!(used <= most, "quota-exceeded", "with {title}, {limit} is {used} of {most} thousandths");
            is_full |= used == most;
        }
    }
    Ok(is_full)
}

/// An object is collected only when each owner is gone, or is among those that have `waited` for their dependents.
/// Owners delete pods and empty ReplicaSets themselves, so these are not checked. Returns whether the change is a
/// collection.
pub fn check_collection(objects: &Objects, waited: &BTreeSet<String>, change: &Change<'_>) -> Checked<bool> {
    let object = change.object;
    let is_checked =
        kind(object) == "ConfigMap" || kind(object) == "ReplicaSet" && number(&object["spec"]["replicas"]) > 0;
    if !(is_checked && change.is_by_leader() && change.begins_deletion()) {
        return Ok(false);
    }
    let title = title(object);
    ensure!(!references(object).is_empty(), "collected-too-early", "{title} is deleted, and has no owner");
    let owner = objects.owners(object).find(|owner| !waited.contains(uid(owner))).map(name);
    ensure!(owner.is_none(), "collected-too-early", "{title} is deleted while its owner {owner:?} exists");
    Ok(true)
}
