//! Node restriction: what node agents may create and change. In upstream's words
//! (`plugin/pkg/admission/noderestriction/admission.go`).
//!
//! Unlike upstream, a node may delete its own Node, so that `barque leave` needs no administrator. That is refused
//! while the Node has an administrator's taints or labels, which the node would shed by registering again.

use std::collections::BTreeSet;

use identity::{Caller, node_labels};
use objects::Status;
use objects::lifecycle::{DeleteOptions, Propagation};
use objects::node_claims::Claims;
use serde_json::Value;
use state::Stored;

use crate::Target;

/// Annotations of volumes and snapshots by which the leader grants room (`placement::claims`).
const MOVES_TO: &str = "/metadata/annotations/volumes.barque~1moves-to";
const ROOM_GRANTED: &str = "/metadata/annotations/volumes.barque~1room-granted";
/// Annotations of Nodes by which the leader marks a reboot and its cordon (`maintenance_model::annotations`).
const MAINTENANCE_MARKS: [&str; 2] = ["barque.io/rebooting", "barque.io/cordoned-by-maintenance"];
/// The namespace of node leases.
const LEASES: &str = "kube-node-lease";

/// The parts of a pod's status that name its ResourceClaims.
const RESOURCE_CLAIM_STATUSES: [&str; 3] = [
    "/status/resourceClaimStatuses",
    "/status/extendedResourceClaimStatus",
    "/status/nodeAllocatableResourceClaimStatuses",
];
/// The fields of a claim's status in which a node reports the expansion of its volume.
const EXPANSION_FIELDS: [&str; 4] = ["capacity", "conditions", "allocatedResources", "allocatedResourceStatuses"];

/// The taints that follow from a Node's conditions and its cordon, below `node.kubernetes.io/`.
const DERIVED_TAINTS: [&str; 7] = [
    "unschedulable",
    "not-ready",
    "unreachable",
    "memory-pressure",
    "disk-pressure",
    "pid-pressure",
    "network-unavailable",
];

/// Checks a creation.
///
/// # Errors
/// 403 when an agent creates the Node or Lease of another node, or a Node with labels that attract workloads.
pub fn create(caller: &Caller, target: &Target, value: &Value) -> Result<(), Status> {
    let Some(node) = caller.node() else { return Ok(()) };
    let kind = &target.kind;
    let name = value["metadata"]["name"].as_str().unwrap_or("");
    let why = match kind.kind.as_str() {
        "Node" if name != node => Some(format!("node {node:?} is not allowed to modify node {name:?}")),
        "Node" => of_node(node, None, value),
        "CSINode" if name != node => {
            Some("can only access CSINode with the same name as the requesting node".to_owned())
        }
        "Lease" if name != node || target.namespace != LEASES => {
            Some(format!("can only access node lease with the same name as the requesting node, in {LEASES}"))
        }
        _ => None,
    };
    why.map_or(Ok(()), |why| Err(Status::forbidden(&kind.group, &kind.plural, name, why)))
}

/// Checks the object that an update has read, before any error can reveal its fields. The authorizer has seen an
/// earlier state, which may have had another pod of this name.
///
/// # Errors
/// 403 when an agent is about to write the status of a pod of another node.
pub fn read_for_update(caller: &Caller, target: &Target, stored: &Stored) -> Result<(), Status> {
    let Some(node) = caller.node() else { return Ok(()) };
    let is_pod_status = stored.key.resource.as_str() == "pods" && target.subresource.as_deref() == Some("status");
    if is_pod_status && stored.meta().field("spec.nodeName") != node {
        return Err(Status::forbidden("", "pods", target.name.as_deref().unwrap_or(""), foreign_pod(node)));
    }
    Ok(())
}

fn foreign_pod(node: &str) -> String {
    format!("node {node:?} can only update pod status for pods with spec.nodeName set to itself")
}

/// Checks an update.
///
/// # Errors
/// 403 when an agent changes fields of its Node that decide about scheduling, labels of its pods, what a volume is, or
/// more of a claim than the progress of its expansion.
pub fn update(caller: &Caller, target: &Target, old: &Value, new: &Value) -> Result<(), Status> {
    let Some(node) = caller.node() else { return Ok(()) };
    let kind = &target.kind;
    let differs = |path: &str| old.pointer(path) != new.pointer(path);
    let why = match kind.kind.as_str() {
        "Node" => of_node(node, Some(old), new),
        // The authorizer has seen an earlier state, which may have had another pod of this name.
        "Pod" if old["spec"]["nodeName"] != node => Some(foreign_pod(node)),
        // Agents update pods through the subresource status only, which includes metadata.
        "Pod" if differs("/metadata/labels") => Some(format!("node {node:?} cannot update labels through pod status")),
        "Pod" if RESOURCE_CLAIM_STATUSES.into_iter().any(differs) => {
            Some(format!("node {node:?} cannot update resource claim statuses"))
        }
        "PersistentVolumeClaim" if without_expansion(old) != without_expansion(new) => Some(format!(
            "node {node:?} is not allowed to update fields other than status.{}",
            EXPANSION_FIELDS.join(", status.")
        )),
        // The leader says where a volume goes, and which snapshots have room.
        "PersistentVolume" | "VolumeSnapshotContent"
            if ["/spec", "/metadata/labels", MOVES_TO, ROOM_GRANTED].into_iter().any(differs) =>
        {
            Some(format!("node {node:?} may change only the state of its volumes and snapshots"))
        }
        _ => None,
    };
    let name = target.name.as_deref().unwrap_or("");
    why.map_or(Ok(()), |why| Err(Status::forbidden(&kind.group, &kind.plural, name, why)))
}

/// A claim without the fields that a node's update may change.
fn without_expansion(claim: &Value) -> Value {
    let mut claim = claim.clone();
    for (part, fields) in [("status", &EXPANSION_FIELDS[..]), ("metadata", &["managedFields", "resourceVersion"])] {
        if let Some(map) = claim[part].as_object_mut() {
            map.retain(|key, _| !fields.contains(&key.as_str()));
        }
    }
    claim
}

/// Checks a deletion. Upstream lets no node delete its Node, because it could register again without the taints and labels
/// of administrators. Here it may, to leave the cluster, as long as the Node has none.
///
/// # Errors
/// 403 when an agent deletes a Node with anything that it could not remove by an update, or a pod of another node.
pub fn delete(caller: &Caller, target: &Target, old: &Value, options: &DeleteOptions) -> Result<(), Status> {
    let (kind, Some(node)) = (&target.kind, caller.node()) else { return Ok(()) };
    let name = target.name.as_deref().unwrap_or("");
    let why = match kind.kind.as_str() {
        _ if !kind.group.is_empty() => None,
        "Node" if name != node => Some(format!("node {node:?} is not allowed to modify node {name:?}")),
        // Both add a finalizer, and the Node could be tainted while its deletion is pending.
        "Node"
            if matches!(options.propagation, Some(Propagation::Foreground | Propagation::Orphan))
                || options.orphan_dependents == Some(true) =>
        {
            Some(format!("node {node:?} can only delete its Node with the propagation policy Background"))
        }
        "Node" => {
            let is_derived =
                |key: &str| key.strip_prefix("node.kubernetes.io/").is_some_and(|rest| DERIVED_TAINTS.contains(&rest));
            let taints = old["spec"]["taints"].as_array().into_iter().flatten().filter_map(|it| it["key"].as_str());
            let labels = old["metadata"]["labels"].as_object().into_iter().flatten().map(|(key, _)| key.as_str());
            let protected: Vec<&str> = taints
                .filter(|key| !is_derived(key))
                .chain(labels.filter(|key| !node_labels::agent_may_set(key)))
                .collect();
            (!protected.is_empty()).then(|| {
                format!(
                    "node {node:?} cannot delete its Node, which has taints or labels of an administrator: {}",
                    protected.join(", ")
                )
            })
        }
        // The authorizer has seen an earlier state, in which the pod may not have existed.
        "Pod" if old["spec"]["nodeName"] != node => {
            Some(format!("node {node:?} can only delete or evict pods with spec.nodeName set to itself"))
        }
        _ => None,
    };
    why.map_or(Ok(()), |why| Err(Status::forbidden(&kind.group, &kind.plural, name, why)))
}

/// Why an agent may not write this form of its own Node; `old` is `None` for a new one.
fn of_node(node: &str, old: Option<&Value>, new: &Value) -> Option<String> {
    let before = old.map_or(&Value::Null, |old| &old["metadata"]["labels"]);
    let after = &new["metadata"]["labels"];
    let keys = [before, after].into_iter().filter_map(Value::as_object).flat_map(|labels| labels.keys());
    let changed = keys.filter(|key| before[key.as_str()] != after[key.as_str()] && !node_labels::agent_may_set(key));
    let labels = changed.map(String::as_str).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(", ");
    match old {
        None if !labels.is_empty() => {
            Some(format!("node {node:?} is not allowed to set the following labels: {labels}"))
        }
        Some(_) if !labels.is_empty() => Some(format!("is not allowed to modify labels: {labels}")),
        Some(old) if old["spec"]["taints"] != new["spec"]["taints"] => {
            Some(format!("node {node:?} is not allowed to modify taints"))
        }
        Some(old) if is_alive_elsewhere(old, new) => Some(format!(
            "node {node:?} is already running on another machine: join this one with a token and a different name"
        )),
        // With an owner that does not exist the Node would be garbage-collected, and recreated without the labels of
        // administrators.
        _ if old.map_or(&Value::Null, |old| &old["metadata"]["ownerReferences"])
            != &new["metadata"]["ownerReferences"] =>
        {
            Some(format!("node {node:?} is not allowed to modify ownerReferences"))
        }
        // With a finalizer it could delete its Node now, and complete that after an administrator has tainted it.
        _ if finalizers(old.unwrap_or(&Value::Null)) != finalizers(new) => {
            Some(format!("node {node:?} is not allowed to modify finalizers"))
        }
        // With them it could delay the rebuilding of its replicas, or have an administrator's cordon lifted.
        _ => changed_maintenance_mark(old.unwrap_or(&Value::Null), new)
            .map(|key| format!("node {node:?} is not allowed to modify the annotation {key}")),
    }
}

fn changed_maintenance_mark(old: &Value, new: &Value) -> Option<&'static str> {
    let before = &old["metadata"]["annotations"];
    let after = &new["metadata"]["annotations"];
    MAINTENANCE_MARKS.into_iter().find(|key| before[key] != after[key])
}

fn finalizers(object: &Value) -> &[Value] {
    object["metadata"]["finalizers"].as_array().map_or(&[], Vec::as_slice)
}

/// Whether the update comes from another machine while the node is alive. A cloned disk has the same certificate, and
/// both machines would keep overwriting the Node. After a reboot or a new address it is still the same machine; when
/// both differ, the update has to wait until the leader has marked the node as not ready.
fn is_alive_elsewhere(old: &Value, new: &Value) -> bool {
    let mut conditions = old["status"]["conditions"].as_array().into_iter().flatten();
    let ready = conditions.find(|condition| condition["type"] == "Ready");
    let differs = |path: &str| old.pointer(path).is_some_and(|known| new.pointer(path) != Some(known));
    ready.is_some_and(|ready| ready["status"] != "Unknown")
        && differs("/status/nodeInfo/bootID")
        && differs("/status/addresses")
        // Some addresses are reported only once the node's router exists again.
        && !own_ips(old).any(|known| own_ips(new).any(|address| address == known))
        && !is_from_senior_machine(old, new)
}

/// Whether the update has the address of the senior claim, as when a machine takes its Node back from a clone.
fn is_from_senior_machine(old: &Value, new: &Value) -> bool {
    let senior = Claims::of(old).senior().map(|location| location.address.to_string());
    senior.is_some_and(|senior| own_ips(new).any(|address| *address == senior))
}

/// A node's internal addresses, and its loopback address, which a node of a local cluster lists as external.
fn own_ips(node: &Value) -> impl Iterator<Item = &Value> {
    let addresses = node["status"]["addresses"].as_array().into_iter().flatten();
    let is_loopback = |address: &Value| address.as_str().is_some_and(|text| text.starts_with("127."));
    addresses
        .filter(move |address| address["type"] == "InternalIP" || is_loopback(&address["address"]))
        .map(|address| &address["address"])
}

#[cfg(test)]
mod tests {
    use objects::node_claims::CLAIMS;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_senior_machine_may_overwrite_the_status_of_a_live_node() {
        let claim = |address: &str| {
            let location = json!({"hardware": address, "dir": "/data", "address": address});
            json!({"id": address, "location": location})
        };
        let claims = json!({"agents": [claim("10.0.0.1"), claim("10.0.0.2"), claim("10.0.0.3")]});
        let written_at = |address: &str| {
            json!({
                "metadata": {"annotations": {CLAIMS: claims.to_string()}},
                "status": {
                    "conditions": [{"type": "Ready", "status": "True"}],
                    "addresses": [{"type": "InternalIP", "address": address}],
                    "nodeInfo": {"bootID": address},
                },
            })
        };
        let old = written_at("10.0.0.2");
        for (address, is_refused) in [("10.0.0.1", false), ("10.0.0.2", false), ("10.0.0.3", true)] {
            assert_eq!(of_node("n", Some(&old), &written_at(address)).is_some(), is_refused, "{address}");
        }
    }
}
