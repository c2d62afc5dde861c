//! Replicated volumes in the API. Such a volume is a local one of its primary's node, and its node affinity lists the
//! replicas that are current.

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use replica_model::{Phase, Replication};
use serde_json::{Value, json};

use crate::claims::provisioning::only_on;
use crate::claims::{DATA_FINALIZER, DRIVER, NODE_LABEL, REPLICAS, is_local};

/// The annotation of a volume with its [`Replication`] as JSON. Only masters write it.
pub const REPLICATION: &str = "volumes.barque/replication";
/// The label of a volume with its secondary's node.
pub const SECONDARY_LABEL: &str = "volumes.barque/secondary";
/// The annotation of a Node that can have replicas, with its version of DRBD.
pub const DRBD: &str = "volumes.barque/drbd";
/// How an agent's message begins if a pod needs a volume that its node does not serve.
pub const NOT_SERVING: &str = "this node is not serving the replicated volume";

/// Whether a node can have replicas.
pub fn has_drbd(node: &Node) -> bool {
    node.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(DRBD))
}

/// The number of copies that a claim asks for, as its user wrote it.
pub fn requested(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.metadata.annotations.as_ref()?.get(REPLICAS).map(String::as_str)
}

/// Whether pods may use a volume only through DRBD. It may still wait for its second node.
pub fn is_replicated(volume: &PersistentVolume) -> bool {
    is_local(volume) && volume.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(REPLICAS))
}

/// The replication of a volume, even if that is retired.
pub fn stored(volume: &PersistentVolume) -> Option<Replication> {
    annotated(volume).filter(|found| volume.metadata.uid.as_ref() == Some(&found.uid))
}

/// The secondary's node in the manifest from which a deleted volume was created again.
pub fn former_secondary(volume: &PersistentVolume) -> Option<String> {
    annotated(volume).map(|found| found.record.secondary.node)
}

fn annotated(volume: &PersistentVolume) -> Option<Replication> {
    serde_json::from_str(volume.metadata.annotations.as_ref()?.get(REPLICATION)?).ok()
}

/// The replication of a volume that has two replicas.
pub fn active(volume: &PersistentVolume) -> Option<Replication> {
    stored(volume).filter(|found| found.record.phase != Phase::Retired)
}

/// Whether a volume keeps every write if its primary's node is lost.
pub fn has_current_secondary(volume: &PersistentVolume) -> bool {
    active(volume).is_some_and(|it| it.record.has_current_secondary())
}

/// The nodes besides the primary's on which a volume takes space.
pub fn other_nodes(volume: &PersistentVolume) -> Vec<String> {
    active(volume).map_or_else(Vec::new, |it| [it.record.secondary.node].into_iter().chain(it.spare).collect())
}

/// Stores a replication in its volume, with the labels and the node affinity that follow from it.
pub fn store(volume: &mut Value, replication: &Replication) {
    let record = &replication.record;
    let (primary, secondary) = (record.primary.node.as_str(), record.secondary.node.as_str());
    volume["metadata"]["annotations"][REPLICATION] = json!(json!(replication).to_string());
    volume["metadata"]["labels"][NODE_LABEL] = json!(primary);
    if record.phase == Phase::Retired {
        return make_local(volume);
    }
    volume["metadata"]["annotations"][REPLICAS] = json!("2");
    volume["metadata"]["labels"][SECONDARY_LABEL] = json!(secondary);
    volume["spec"]["nodeAffinity"] =
        if record.has_current_secondary() { only_on(&[primary, secondary]) } else { only_on(&[primary]) };
}

/// Lets pods use a volume without DRBD. A deleted one keeps its annotation, for `barque undelete`.
pub fn make_local(volume: &mut Value) {
    let metadata = &mut volume["metadata"];
    let annotation = metadata["deletionTimestamp"].is_null().then_some(("annotations", REPLICAS));
    for (map, key) in [("labels", SECONDARY_LABEL)].into_iter().chain(annotation) {
        if let Some(map) = metadata[map].as_object_mut() {
            map.remove(key);
        }
    }
    volume["spec"]["nodeAffinity"] = only_on(&[metadata["labels"][NODE_LABEL].as_str().unwrap_or_default()]);
}

/// The handle under which a node keeps a replica's image among its deleted volumes.
pub fn replaced_handle(handle: &str) -> String {
    format!("{handle}-replica")
}

/// A local volume with the image that `node` has kept of a replicated volume, reserved for the claim `claim_name` in the
/// same namespace. `None` for a volume without a claim.
pub fn replaced_volume(volume: &PersistentVolume, node: &str, claim_name: &str) -> Option<Value> {
    let spec = volume.spec.as_ref()?;
    let source = spec.csi.as_ref()?;
    let handle = replaced_handle(&source.volume_handle);
    Some(json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": handle, "labels": {NODE_LABEL: node}, "finalizers": [DATA_FINALIZER]},
        "spec": {
            "capacity": spec.capacity,
            "accessModes": spec.access_modes,
            "persistentVolumeReclaimPolicy": spec.persistent_volume_reclaim_policy,
            "storageClassName": spec.storage_class_name,
            "volumeMode": spec.volume_mode,
            "mountOptions": spec.mount_options,
            "claimRef": {"namespace": spec.claim_ref.as_ref()?.namespace, "name": claim_name},
            "csi": {"driver": DRIVER, "volumeHandle": handle, "fsType": source.fs_type},
            "nodeAffinity": only_on(&[node]),
        },
    }))
}

/// Whether an update of a volume changes what only [`store`] may.
pub fn changes_replication(old: &Value, new: &Value) -> bool {
    let differs = |map: &str, key: &str| old["metadata"][map][key] != new["metadata"][map][key];
    differs("annotations", REPLICATION)
        || differs("annotations", REPLICAS)
        || differs("labels", SECONDARY_LABEL)
        || differs("labels", NODE_LABEL) && !old["metadata"]["labels"][SECONDARY_LABEL].is_null()
}
