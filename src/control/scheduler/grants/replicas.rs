//! Nodes for the second copies of volumes: new ones, converted ones, and those that have lost a replica.

use std::cmp::Reverse;
use std::collections::HashMap;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use placement::claims::{self, REPLICAS, replicas};
use replica_model::{Record, Replication};

use super::{Grant, room};
use crate::counts::Topologies;
use crate::failover::Failover;
use crate::filters::fits_when_empty;
use crate::selectors::ZONE;
use crate::storage::{ClaimKey, asks_for_replica, claim_key};
use crate::{NodeInfo, PodInfo, Snapshot};

/// Decides about all claims that need a replica.
pub(super) fn place(snapshot: &mut Snapshot) -> Vec<Grant> {
    let (mut decided, mut chosen) = (Vec::new(), HashMap::new());
    let mut topologies = Topologies::default();
    for key in &snapshot.storage.requesting_claims.clone() {
        let Some((claim, volume)) = snapshot.storage.bound(key) else { continue };
        if !asks_for_replica(&claim, &volume) || claims::move_of(&volume).is_some() {
            continue;
        }
        let refuse = |message| Grant::Refuse { about: claim_key(key), reason: "ReplicationFailed", message };
        if let Some(count) = replicas::requested(&claim).filter(|count| *count != "2") {
            decided.push(refuse(format!("{REPLICAS} is {count:.20}: set it to 1 or 2")));
            if !replicas::is_replicated(&volume) || !asks_for_replica(&PersistentVolumeClaim::default(), &volume) {
                continue;
            }
        }
        let choice = choose(key, &volume, snapshot, &chosen, &mut topologies);
        if let Ok((index, Some(obstacle))) = &choice {
            let message = format!("the second copy goes to {}, but {obstacle}", snapshot.nodes[*index].name);
            decided.push(Grant::Refuse { about: claim_key(key), reason: "FailoverUnavailable", message });
        }
        decided.push(match choice {
            Ok((index, _)) => {
                snapshot.hold_volume_room(index, claims::reserved_bytes(&volume));
                let node = &snapshot.nodes[index].name;
                chosen.insert(key.clone(), node.clone());
                grant(&volume, node)
            }
            Err(message) => match departed_secondary(&volume, snapshot) {
                Some(node) => grant(&volume, &node),
                None => refuse(message),
            },
        });
    }
    decided
}

/// Whether no pod can use a volume until it has a second node, as after an undelete or a restore. A node that is down or
/// cordoned then suffices: the primary serves alone, and the leader replaces a secondary that stays away.
fn is_waiting(volume: &PersistentVolume) -> bool {
    replicas::is_replicated(volume) && replicas::active(volume).is_none()
}

/// The secondary that a [waiting](is_waiting) volume had before its deletion, if that node has left the cluster.
fn departed_secondary(volume: &PersistentVolume, snapshot: &Snapshot) -> Option<String> {
    let former = replicas::former_secondary(volume)?;
    let primary = &snapshot.nodes[snapshot.index_of_host(claims::local_node(volume)?)?];
    let can_serve = is_waiting(volume) && snapshot.storage.allows_absent_secondary && replicas::has_drbd(&primary.node);
    (can_serve && snapshot.index_of_host(&former).is_none()).then_some(former)
}

fn grant(volume: &PersistentVolume, node: &str) -> Grant {
    let replication = Box::new(with_node(volume, node));
    Grant::Replica { volume: volume.metadata.name.clone().unwrap_or_default(), replication }
}

fn with_node(volume: &PersistentVolume, node: &str) -> Replication {
    if let Some(active) = replicas::active(volume) {
        return Replication { spare: Some(node.to_owned()), ..active };
    }
    let primary = claims::local_node(volume).unwrap_or_default();
    // A record of the first epoch: restored masters have to ask the nodes whether they know a newer one.
    let record =
        replicas::stored(volume).map_or_else(|| Record::new(0, primary, node), |it| it.record.revived(primary, node));
    Replication::new(volume.metadata.uid.as_deref().unwrap_or_default(), record)
}

/// The index of the best node, and why the pods could not start there now, if so. `chosen` has the nodes that other
/// claims have just got.
fn choose(
    key: &ClaimKey,
    volume: &PersistentVolume,
    snapshot: &Snapshot,
    chosen: &HashMap<ClaimKey, String>,
    topologies: &mut Topologies,
) -> Result<(usize, Option<String>), String> {
    let (storage, bytes) = (&snapshot.storage, claims::reserved_bytes(volume));
    let host = claims::local_node(volume).filter(|_| bytes > 0);
    let host = host.ok_or("only volumes with reserved space, as of the class \"local\", can be replicated")?;
    let primary = snapshot.index_of_host(host).map(|index| &snapshot.nodes[index]);
    let primary = primary.filter(|node| replicas::has_drbd(&node.node));
    let primary = primary.ok_or_else(|| format!("its node {host} has no DRBD: run `barque doctor` there"))?;
    if !storage.may_replicate {
        return Err("replication needs `barque upgrade finish`".to_owned());
    }
    let unplaced = |pod: &PodInfo| PodInfo { node_name: String::new(), ..pod.clone() };
    let pods: Vec<PodInfo> = snapshot.pods.users(key).map(|(_, pod)| unplaced(pod)).collect();
    // A pod fails over only to a node that has all its volumes.
    let mut companions = Vec::new();
    let used = pods.iter().flat_map(|pod| &pod.claims).map(|used| (key.0.clone(), used.name.clone()));
    let likely = pods.is_empty().then(|| storage.claims_on(&key.0, host)).into_iter().flatten();
    for other in used.chain(likely).filter(|other| other != key) {
        companions.extend(chosen.get(&other).cloned());
        companions.extend(storage.bound(&other).into_iter().flat_map(|(_, volume)| replicas::other_nodes(&volume)));
    }
    let class = volume.spec.as_ref().and_then(|spec| storage.classes.get(spec.storage_class_name.as_deref()?));
    let present = replicas::other_nodes(volume);
    let is_urgent = is_waiting(volume) && storage.allows_absent_secondary;
    let is_candidate = |node: &NodeInfo| {
        node.name != primary.name
            && !present.contains(&node.name)
            && (node.accepts_replica(bytes) || (is_urgent && node.could_hold_replica(bytes)))
            && class.is_none_or(|class| class.allows(&node.node))
    };
    let failover = Failover::new(key, snapshot, topologies);
    let best = snapshot.nodes.iter().enumerate().filter(|(_, node)| is_candidate(node)).max_by_key(|(index, node)| {
        // Other pods may leave a node, so its labels and taints count more than they do.
        let could_ever_start = pods.iter().all(|pod| fits_when_empty(pod, node));
        let has_companions = companions.contains(&node.name);
        let could_start_now = failover.obstacle(*index).is_none();
        let is_apart = node.label(ZONE) != primary.label(ZONE);
        let space = node.volume_room;
        let availability = (node.is_ready(), !node.is_cordoned());
        (
            availability,
            could_ever_start,
            has_companions,
            could_start_now,
            node.is_open,
            is_apart,
            space,
            Reverse(&node.name),
        )
    });
    let (index, node) = best.ok_or_else(|| {
        format!("no other schedulable node has DRBD and {} for volumes: run `barque doctor` on the nodes", room(bytes))
    })?;
    companions.retain(|other| !present.contains(other) && *other != primary.name && *other != node.name);
    let apart = companions.first().map(|other| format!("another claim of its pod has its second copy on {other}"));
    Ok((index, failover.obstacle(index).or(apart)))
}
