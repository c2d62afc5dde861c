//! Moves that people ask for at a claim. Those of a drained node are planned with its pods (`volumes.rs`).

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolume;
use placement::claims;

use super::{Grant, room};
use crate::filters::fits;
use crate::storage::{ClaimKey, asks_for_move, claim_key};
use crate::{PodInfo, Snapshot};

/// Begins the moves that are possible.
pub(super) fn begin(snapshot: &mut Snapshot) -> Vec<Grant> {
    let wishes = snapshot.storage.requesting_claims.iter().filter_map(|key| {
        let (claim, volume) = snapshot.storage.bound(key)?;
        let node = asks_for_move(&claim, &volume)?.to_owned();
        Some((key.clone(), node, volume))
    });
    let wishes: Vec<(ClaimKey, String, Arc<PersistentVolume>)> = wishes.collect();
    let mut decided = Vec::new();
    for (key, wanted, volume) in wishes {
        let refuse = |message: String| Grant::Refuse { about: claim_key(&key), reason: "VolumeMoveRefused", message };
        if !claims::is_local(&volume) {
            decided.push(refuse("only local volumes can be moved".to_owned()));
            continue;
        }
        let users: Vec<_> = snapshot.pods.users(&key).map(|(_, pod)| Arc::clone(pod)).collect();
        // What the same pods use beside it has to be on the same node.
        let together = together(&key, &users, &volume, snapshot);
        if together.iter().any(|volume| claims::replicas::is_replicated(volume)) {
            decided.push(refuse(format!("replicated volumes cannot be moved: set {}=1 first", claims::REPLICAS)));
            continue;
        }
        let bytes: i64 = together.iter().map(|volume| claims::reserved_bytes(volume)).sum();
        match target(&wanted, bytes, &users, snapshot) {
            Err(reason) => decided.push(refuse(reason)),
            Ok(index) => {
                snapshot.hold_volume_room(index, bytes);
                let host = snapshot.nodes[index].host().to_owned();
                let name = |volume: &PersistentVolume| volume.metadata.name.clone().unwrap_or_default();
                decided.extend(together.iter().map(|one| Grant::Move { volume: name(one), node: host.clone() }));
            }
        }
    }
    // Two claims of one pod may both have asked.
    decided.dedup();
    decided
}

/// The index of the node that is asked for, if volumes of this size and their pods can be there.
fn target(wanted: &str, bytes: i64, users: &[Arc<PodInfo>], snapshot: &Snapshot) -> Result<usize, String> {
    let index = snapshot.index_of_host(wanted).ok_or_else(|| format!("target node {wanted:?} not found"))?;
    let node = &snapshot.nodes[index];
    let left = node.volume_room.unwrap_or(0);
    if node.volume_room.is_none() || !node.is_ready() {
        return Err(format!("{wanted} cannot accept volumes: it is not ready, or its agent runs an older release"));
    }
    if bytes > left {
        return Err(format!("it needs {}, but {wanted} has {} available for volumes", room(bytes), room(left)));
    }
    for pod in users {
        // They have a node now, and get another.
        let free = PodInfo { node_name: String::new(), ..PodInfo::clone(pod) };
        if let Err(reasons) = fits(&free, node) {
            return Err(format!("its pod {} cannot run on {wanted}: {}", pod.name, reasons.join(", ")));
        }
    }
    Ok(index)
}

/// The volume of a claim, and the local ones that its pods use beside it on the same node.
fn together(
    key: &ClaimKey,
    users: &[Arc<PodInfo>],
    volume: &Arc<PersistentVolume>,
    snapshot: &Snapshot,
) -> Vec<Arc<PersistentVolume>> {
    let mut found = vec![Arc::clone(volume)];
    for used in users.iter().flat_map(|pod| &pod.claims) {
        let claim = snapshot.storage.claims.get(&(key.0.clone(), used.name.clone()));
        let other = claim.and_then(|claim| snapshot.storage.volumes.get(claims::bound_volume(claim)?));
        if let Some(other) = other
            && claims::local_node(other).is_some_and(|node| Some(node) == claims::local_node(volume))
            && claims::move_of(other).is_none()
            && !found.iter().any(|known| known.metadata.name == other.metadata.name)
        {
            found.push(Arc::clone(other));
        }
    }
    found
}
