//! Attachments of volumes to nodes, which the drivers' own programs carry out, and the volumes that a Node lists as in use.

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use sha2::{Digest, Sha256};

/// The taint by which an administrator confirms that a node is shut down.
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// The name of the VolumeAttachment of a volume and a node, as upstream forms it.
pub fn attachment_name(driver: &str, handle: &str, node: &str) -> String {
    let digest = Sha256::digest(format!("{handle}{driver}{node}"));
    let digits: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("csi-{digits}")
}

/// The name by which a Node's status lists the volume of a driver among those in use.
pub fn volume_in_use(volume: &PersistentVolume) -> Option<String> {
    let source = volume.spec.as_ref()?.csi.as_ref().filter(|_| !crate::claims::is_local(volume))?;
    Some(format!("kubernetes.io/csi/{}^{}", source.driver, source.volume_handle))
}

/// The name by which a Node's status lists a claim's volume on an NFS server among those in use.
pub fn nfs_volume_in_use(volume: &PersistentVolume) -> Option<String> {
    volume.spec.as_ref().filter(|spec| spec.nfs.is_some() && spec.claim_ref.is_some())?;
    Some(format!("kubernetes.io/nfs/{}", volume.metadata.name.as_deref()?))
}

/// Whether a node's status lists the volume of this name as in use.
pub fn lists_in_use(node: &Node, name: &str) -> bool {
    node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten()).any(|listed| listed == name)
}

/// Whether a node has the taint [`OUT_OF_SERVICE`] and is not ready.
pub fn is_out_of_service(node: &Node) -> bool {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    taints.any(|taint| taint.key == OUT_OF_SERVICE)
        && !conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
