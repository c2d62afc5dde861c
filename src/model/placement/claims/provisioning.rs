//! New local volumes.

use k8s_openapi::api::core::v1::PersistentVolume;
use objects::quantity::Quantity;
use serde_json::{Value, json};

use crate::claims::binding::claim_reference;
use crate::claims::restores::{RESTORE, restored_volume};
use crate::claims::{Class, DATA_FINALIZER, DRIVER, MADE, NODE_LABEL, REPLICAS, SIZE, capacity_bytes};

/// The annotation that names the provisioner of a volume.
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

/// The attribute of a volume that takes no room before it is used.
const RESERVED: &str = "reserved";

/// The attribute of a volume that begins as a copy, with the name of the file that is copied.
pub const COPY_OF: &str = "copyOf";

/// The attribute of such a volume with the bytes that this file has at least, unless somebody has cut it.
pub const COPY_BYTES: &str = "copyBytes";

/// The data that a new volume begins with, on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Copied {
    /// The name of their file.
    pub handle: String,
    /// The node that has them.
    pub node: String,
    /// The file system in them.
    pub file_system: String,
    /// The size that their file has had.
    pub bytes: i64,
}

/// Only these nodes can use a volume.
pub(crate) fn only_on(nodes: &[&str]) -> Value {
    let hostname = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": nodes});
    json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [hostname]}]}})
}

/// The volume for a claim on a node. It is bound to the claim from the beginning; the node makes its data when a pod comes.
pub fn new_volume(claim: &Value, class: &Class, node: &str, copied: Option<&Copied>) -> Value {
    let (metadata, spec) = (&claim["metadata"], &claim["spec"]);
    let (uid, restore) = (metadata["uid"].as_str().unwrap_or_default(), metadata["annotations"][RESTORE].as_str());
    let name = restore.map_or_else(|| format!("pvc-{uid}"), |restore| restored_volume(uid, restore));
    let mut volume = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {
            "name": name,
            "labels": {NODE_LABEL: node},
            "annotations": {PROVISIONED_BY: DRIVER},
            "finalizers": ["kubernetes.io/pv-protection", DATA_FINALIZER],
        },
        "spec": {
            "capacity": {"storage": spec["resources"]["requests"]["storage"]},
            "accessModes": spec["accessModes"],
            "persistentVolumeReclaimPolicy": class.reclaim_policy,
            "storageClassName": class.name,
            "volumeMode": spec["volumeMode"].as_str().unwrap_or("Filesystem"),
            "claimRef": claim_reference(claim),
            "csi": {
                "driver": DRIVER,
                "volumeHandle": name,
                "fsType": class.file_system(),
                "volumeAttributes": {RESERVED: class.reserves().to_string()},
            },
            "nodeAffinity": only_on(&[node]),
        },
    });
    if restore.is_some() {
        // Its data counts as existing, so no agent of any release creates it empty.
        let bytes = Quantity::from_value(&volume["spec"]["capacity"]["storage"]).map_or(0, Quantity::to_bytes);
        volume["metadata"]["annotations"][MADE] = json!("restore");
        volume["metadata"]["annotations"][SIZE] = json!(bytes.to_string());
    }
    if class.replicates(metadata["annotations"][REPLICAS].as_str()) {
        volume["metadata"]["annotations"][REPLICAS] = json!("2");
    }
    if let Some(copied) = copied {
        volume["spec"]["csi"]["fsType"] = json!(copied.file_system);
        volume["spec"]["csi"]["volumeAttributes"][COPY_OF] = json!(copied.handle);
        volume["spec"]["csi"]["volumeAttributes"][COPY_BYTES] = json!(copied.bytes.to_string());
    }
    if !class.mount_options.is_empty() {
        volume["spec"]["mountOptions"] = json!(class.mount_options);
    }
    volume
}

/// Whether a provisioner created the volume, rather than a person.
pub fn is_provisioned(volume: &PersistentVolume) -> bool {
    volume.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(PROVISIONED_BY))
}

/// Whether a volume is a local one of an agent.
pub fn is_local(volume: &PersistentVolume) -> bool {
    let source = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());
    source.is_some_and(|source| source.driver == DRIVER)
}

/// The node that has the data of a local volume.
pub fn local_node(volume: &PersistentVolume) -> Option<&str> {
    let label = volume.metadata.labels.as_ref().and_then(|labels| labels.get(NODE_LABEL));
    label.map(String::as_str).filter(|_| is_local(volume))
}

/// The room that a local volume takes of its node's disk from the beginning.
pub fn reserved_bytes(volume: &PersistentVolume) -> i64 {
    let source = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());
    let attribute = source.and_then(|source| source.volume_attributes.as_ref()?.get(RESERVED));
    if is_local(volume) && attribute.is_none_or(|value| value != "false") { capacity_bytes(volume) } else { 0 }
}
