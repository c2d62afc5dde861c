//! Growth of local volumes: a claim that asks for more gets it if its node has the room.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

use super::{Grant, room};
use crate::Snapshot;
use crate::storage::claim_key;

/// Whether a claim asks for more than its local volume has.
pub(crate) fn asks_for_more(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    claims::is_local(volume) && claims::requested_bytes(claim) > claims::capacity_bytes(volume)
}

/// Decides about all claims that ask for more.
pub(super) fn grow(snapshot: &mut Snapshot) -> Vec<Grant> {
    let Snapshot { nodes, storage, .. } = snapshot;
    let mut decided = Vec::new();
    for (key, claim) in &storage.claims {
        let Some(volume) = claims::bound_volume(claim).and_then(|name| storage.volumes.get(name)) else { continue };
        // One that is being moved grows on its new node.
        if !asks_for_more(claim, volume) || claims::move_of(volume).is_some() {
            continue;
        }
        let host = claims::local_node(volume);
        let Some(node) = nodes.iter_mut().find(|node| host == Some(node.host())) else { continue };
        let reserves = claims::reserved_bytes(volume) > 0;
        let more = if reserves { claims::requested_bytes(claim) - claims::capacity_bytes(volume) } else { 0 };
        let left = node.volume_room.unwrap_or(0);
        if more > left {
            let message = format!(
                "the volume cannot grow by {}: {} has {} available for volumes",
                room(more),
                node.name,
                room(left)
            );
            decided.push(Grant::Refuse { about: claim_key(key), reason: "VolumeResizeFailed", message });
            continue;
        }
        node.volume_room = Some(left - more);
        let requests = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
        let size = requests.and_then(|requests| requests.get("storage")).map(|size| size.0.clone()).unwrap_or_default();
        decided.push(Grant::Grow { volume: volume.metadata.name.clone().unwrap_or_default(), size });
    }
    decided
}
