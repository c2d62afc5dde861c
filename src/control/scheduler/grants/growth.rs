//! Growth of local volumes: a claim that asks for more gets it if each node with a copy has the room.

use placement::claims;

use super::{Grant, room};
use crate::Snapshot;
use crate::storage::{asks_for_more, claim_key};

/// Decides about all claims that ask for more.
pub(super) fn grow(snapshot: &mut Snapshot) -> Vec<Grant> {
    let mut decided = Vec::new();
    for key in &snapshot.storage.requesting_claims.clone() {
        let Some((claim, volume)) = snapshot.storage.bound(key) else { continue };
        let (claim, volume) = (&*claim, &*volume);
        // One that is being moved grows on its new node.
        if !asks_for_more(claim, volume) || claims::move_of(volume).is_some() {
            continue;
        }
        let others = claims::replicas::other_nodes(volume);
        let hosts = claims::local_node(volume).into_iter().chain(others.iter().map(String::as_str));
        let indexes: Vec<usize> = hosts.filter_map(|host| snapshot.index_of_host(host)).collect();
        let nodes = indexes.iter().map(|index| &snapshot.nodes[*index]);
        let Some(node) = nodes.min_by_key(|node| node.volume_room) else { continue };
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
        indexes.into_iter().for_each(|index| snapshot.hold_volume_room(index, more));
        let requests = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
        let size = requests.and_then(|requests| requests.get("storage")).map(|size| size.0.clone()).unwrap_or_default();
        decided.push(Grant::Grow { volume: volume.metadata.name.clone().unwrap_or_default(), size });
    }
    decided
}
