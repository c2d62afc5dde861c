//! Moves that people ask for at a claim. Those of a drained node are planned with its pods (`volumes.rs`).

use std::sync::Arc;

use claims::MOVE_TO;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

use super::{Grant, room};
use crate::storage::{ClaimKey, claim_key};
use crate::{NodeInfo, PodInfo, Snapshot, fits};

/// The node on which a person wants the volume of a claim that is elsewhere.
pub(crate) fn asks_for_move<'a>(claim: &'a PersistentVolumeClaim, volume: &PersistentVolume) -> Option<&'a str> {
    let wanted = claim.metadata.annotations.as_ref()?.get(MOVE_TO)?;
    let (own, is_moving) = (claims::local_node(volume), claims::move_of(volume).is_some());
    (own != Some(wanted.as_str()) && !is_moving).then_some(wanted.as_str())
}

/// Begins the moves that are possible.
pub(super) fn begin(snapshot: &mut Snapshot) -> Vec<Grant> {
    let bound = |claim: &PersistentVolumeClaim| snapshot.storage.volumes.get(claims::bound_volume(claim)?).cloned();
    let wishes = snapshot.storage.claims.iter().filter_map(|(key, claim)| {
        let volume = bound(claim)?;
        asks_for_move(claim, &volume).map(|node| (key.clone(), node.to_owned(), volume))
    });
    let wishes: Vec<(ClaimKey, String, Arc<PersistentVolume>)> = wishes.collect();
    let mut decided = Vec::new();
    for (key, wanted, volume) in wishes {
        let refuse = |message: String| Grant::Refuse { about: claim_key(&key), reason: "VolumeMoveRefused", message };
        if !claims::is_local(&volume) {
            decided.push(refuse("only local volumes can be moved".to_owned()));
            continue;
        }
        let users = users(&key, snapshot);
        // What the same pods use beside it has to be on the same node.
        let together = together(&key, &users, &volume, snapshot);
        let bytes: i64 = together.iter().map(|volume| claims::reserved_bytes(volume)).sum();
        match target(&wanted, bytes, &users, snapshot) {
            Err(reason) => decided.push(refuse(reason)),
            Ok(index) => {
                let node = &mut snapshot.nodes[index];
                node.volume_room = node.volume_room.map(|left| left - bytes);
                let host = node.host().to_owned();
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
    let found = snapshot.nodes.iter().enumerate().find(|(_, node)| node.host() == wanted);
    let (index, node) = found.ok_or_else(|| format!("target node {wanted:?} not found"))?;
    let left = node.volume_room.unwrap_or(0);
    if node.volume_room.is_none() || node.condition("Ready") != "True" {
        return Err(format!("{wanted} cannot accept volumes: it is not ready, or its agent runs an older release"));
    }
    if bytes > left {
        return Err(format!("it needs {}, but {wanted} has {} available for volumes", room(bytes), room(left)));
    }
    for pod in users {
        // They have a node now, and get another.
        let mut free = (*pod.pod).clone();
        free.spec.iter_mut().for_each(|spec| spec.node_name = None);
        if let Err(reasons) = fits(&PodInfo::of(Arc::new(free)), node) {
            return Err(format!("its pod {} cannot run on {wanted}: {}", pod.name, reasons.join(", ")));
        }
    }
    Ok(index)
}

/// The pods that have a node and use a claim.
fn users((namespace, name): &ClaimKey, snapshot: &Snapshot) -> Vec<Arc<PodInfo>> {
    let pods = snapshot.nodes.iter().flat_map(|node: &NodeInfo| &node.pods);
    let uses = |pod: &&Arc<PodInfo>| pod.namespace == *namespace && pod.claims.iter().any(|claim| claim.name == *name);
    pods.filter(uses).cloned().collect()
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
