//! Claims, volumes, classes and copied data of a snapshot, and what a plan binds of them.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use objects::Key;
use placement::claims;
use placement::claims::{Classes, MOVE_TO, SnapshotData, replicas};
use serde_json::Value;

use crate::drivers::Drivers;

pub(crate) const CLAIMS: &str = "persistentvolumeclaims";
pub(crate) const VOLUMES: &str = "persistentvolumes";

/// Namespace and name of a claim.
pub type ClaimKey = (String, String);

/// The key of a claim in the state.
pub(crate) fn claim_key((namespace, name): &ClaimKey) -> Key {
    Key::new(CLAIMS, namespace, name)
}

/// The claims, volumes, classes and snapshots of a cluster. Claims, volumes and contents are changed only through the `set_`
/// methods, which keep the indexes up to date.
#[derive(Debug, Clone, Default)]
pub(crate) struct Storage {
    pub claims: HashMap<ClaimKey, Arc<PersistentVolumeClaim>>,
    pub volumes: HashMap<String, Arc<PersistentVolume>>,
    pub classes: Classes,
    /// The data of snapshots of local volumes by content name, including those that no VolumeSnapshot has any longer.
    pub contents: HashMap<String, SnapshotData>,
    /// The same by the namespace and name of their VolumeSnapshots.
    pub snapshots: HashMap<ClaimKey, SnapshotData>,
    /// What storage drivers say about nodes.
    pub drivers: Drivers,
    /// Whether the cluster's level allows replicated volumes.
    pub may_replicate: bool,
    /// Whether it allows a restored or undeleted volume a secondary that is down, cordoned or deleted.
    pub allows_absent_secondary: bool,
    /// Bound claims that ask for a larger volume, for another node, or for a replica.
    pub requesting_claims: BTreeSet<ClaimKey>,
    /// Contents that have no room yet.
    pub requesting_contents: BTreeSet<String>,
    /// Hosts whose room for volumes has to be computed again.
    pub changed_hosts: HashSet<String>,
    /// Claims and volumes that a plan has changed here, and that have to be read again.
    pub assumed: Vec<Key>,
    /// Free volumes that a nominated pod is to get, by name, each with that pod's claim.
    pub held: HashMap<String, ClaimKey>,
    /// Volume names by the claim that they are reserved for; `None` for free volumes.
    by_claim_ref: BTreeSet<(Option<ClaimKey>, String)>,
    /// Bound and lost claims by the name of their volume.
    by_volume: BTreeSet<(String, ClaimKey)>,
    /// The bytes that volumes, snapshots and nominated pods take, by host.
    reserved: HashMap<String, i128>,
}

/// What is done for a claim once the node of its pod is chosen.
#[derive(Debug, Clone, PartialEq)]
pub struct ClaimBinding {
    /// The claim.
    pub claim: ClaimKey,
    /// Its volume.
    pub volume: VolumeChoice,
}

/// The volume of a claim.
#[derive(Debug, Clone, PartialEq)]
pub enum VolumeChoice {
    /// An existing one.
    Existing(String),
    /// A new local one, to be created.
    New(Value),
    /// Its own, which follows the pod to another node.
    Moved {
        /// The volume.
        volume: String,
        /// The node that gets it.
        to: String,
        /// The room that it takes there.
        bytes: i64,
    },
    /// One that another program has yet to make for the node; the pod waits for it.
    Requested {
        /// The program, by the name in the class.
        provisioner: String,
    },
}

impl Storage {
    /// Adds, replaces or removes a claim.
    pub fn set_claim(&mut self, key: &ClaimKey, claim: Option<PersistentVolumeClaim>) {
        if let Some(volume) = self.claims.remove(key).as_deref().and_then(claims::bound_or_lost_volume) {
            self.by_volume.remove(&(volume.to_owned(), key.clone()));
        }
        if let Some(mut claim) = claim {
            claim.metadata.managed_fields = None;
            self.by_volume.extend(claims::bound_or_lost_volume(&claim).map(|volume| (volume.to_owned(), key.clone())));
            self.claims.insert(key.clone(), Arc::new(claim));
        }
        self.update_request(key.clone());
    }

    /// Adds, replaces or removes a volume.
    pub fn set_volume(&mut self, name: &str, volume: Option<PersistentVolume>) {
        if let Some(known) = self.volumes.remove(name) {
            self.by_claim_ref.remove(&(claim_ref(&known), name.to_owned()));
            self.reserve_volume(&known, -1);
        }
        if let Some(mut volume) = volume {
            volume.metadata.managed_fields = None;
            self.by_claim_ref.insert((claim_ref(&volume), name.to_owned()));
            self.reserve_volume(&volume, 1);
            self.volumes.insert(name.to_owned(), Arc::new(volume));
        }
        let bound: Vec<ClaimKey> = self.claims_bound_to(name).cloned().collect();
        bound.into_iter().for_each(|claim| self.update_request(claim));
    }

    fn claims_bound_to<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a ClaimKey> {
        let entries = self.by_volume.range((name.to_owned(), ClaimKey::default())..);
        entries.take_while(move |(volume, _)| volume == name).map(|(_, claim)| claim)
    }

    /// Whether no other claim holds a volume or is bound to it. One that has lost its `claimRef` still has its claim's data.
    pub fn is_free_for(&self, volume: &str, claim: &ClaimKey) -> bool {
        self.held.get(volume).is_none_or(|held| held == claim) && self.claims_bound_to(volume).next().is_none()
    }

    /// Adds, replaces or removes the data of a VolumeSnapshotContent; returns what it had before.
    pub fn set_content(&mut self, name: &str, data: Option<SnapshotData>) -> Option<SnapshotData> {
        let known = self.contents.remove(name);
        self.requesting_contents.remove(name);
        if let Some(known) = known.as_ref().filter(|known| known.is_granted) {
            self.reserve(&known.node, -i128::from(known.room));
        }
        if let Some(data) = data {
            if data.is_granted {
                self.reserve(&data.node, data.room.into());
            } else if data.volume.is_some() {
                self.requesting_contents.insert(name.to_owned());
            }
            self.contents.insert(name.to_owned(), data);
        }
        known
    }

    /// Whether room is requested without a pending pod: for a volume that is to grow or to move, or for a snapshot.
    pub fn has_requests(&self) -> bool {
        !self.requesting_claims.is_empty() || !self.requesting_contents.is_empty()
    }

    /// Takes over what the cluster's level allows.
    pub fn set_level(&mut self, level: u32) {
        self.may_replicate = level >= state::level::REPLICATED_VOLUMES;
        self.allows_absent_secondary = level >= state::level::CHECKED_RESTORES;
    }

    /// A claim with the volume that it is bound to.
    pub fn bound(&self, key: &ClaimKey) -> Option<(Arc<PersistentVolumeClaim>, Arc<PersistentVolume>)> {
        let claim = self.claims.get(key)?;
        Some((Arc::clone(claim), Arc::clone(self.volumes.get(claims::bound_volume(claim)?)?)))
    }

    /// Whether a claim is unbound, and is to get a volume with two copies.
    pub fn awaits_replicated_volume(&self, key: &ClaimKey) -> bool {
        self.claims.get(key).filter(|claim| claims::bound_volume(claim).is_none()).is_some_and(|claim| {
            let class = claims::class_of(claim).and_then(|name| self.classes.get(name));
            class.is_some_and(|class| class.replicates(replicas::requested(claim)))
        })
    }

    /// The claims of a namespace whose volumes are on a host.
    pub fn claims_on(&self, namespace: &str, host: &str) -> Vec<ClaimKey> {
        let entries = self.by_claim_ref.range((Some((namespace.to_owned(), String::new())), String::new())..);
        let entries = entries.map_while(|(claim, name)| Some((claim.as_ref().filter(|it| it.0 == namespace)?, name)));
        let is_there = |name: &str| self.volumes.get(name).is_some_and(|it| claims::local_node(it) == Some(host));
        entries.filter(|(_, name)| is_there(name)).map(|(claim, _)| claim.clone()).collect()
    }

    /// The volumes whose `claimRef` names a claim; for `None` those without one.
    pub fn volumes_for(&self, claim: Option<ClaimKey>) -> impl Iterator<Item = &Arc<PersistentVolume>> {
        let entries = self.by_claim_ref.range((claim.clone(), String::new())..);
        entries.take_while(move |(known, _)| *known == claim).filter_map(|(_, name)| self.volumes.get(name))
    }

    /// The bytes that volumes and snapshots take on a host.
    pub fn reserved_on(&self, host: &str) -> i64 {
        self.reserved.get(host).map_or(0, |bytes| i64::try_from(*bytes).unwrap_or(i64::MAX))
    }

    fn update_request(&mut self, key: ClaimKey) {
        let asks = |(claim, volume): (Arc<PersistentVolumeClaim>, Arc<PersistentVolume>)| {
            asks_for_more(&claim, &volume)
                || asks_for_move(&claim, &volume).is_some()
                || asks_for_replica(&claim, &volume)
        };
        if self.bound(&key).is_some_and(asks) {
            self.requesting_claims.insert(key);
        } else {
            self.requesting_claims.remove(&key);
        }
    }

    /// A volume that is replicated or being moved takes room on all its nodes.
    fn reserve_volume(&mut self, volume: &PersistentVolume, sign: i128) {
        let (others, target) = (replicas::other_nodes(volume), claims::move_of(volume).map(|(to, _)| to));
        for host in claims::local_node(volume).into_iter().chain(target).chain(others.iter().map(String::as_str)) {
            self.reserve(host, sign * i128::from(claims::reserved_bytes(volume)));
        }
    }

    /// Adds to the bytes that are taken on a host.
    pub fn reserve(&mut self, host: &str, bytes: i128) {
        let total = self.reserved.remove(host).unwrap_or(0) + bytes;
        if total != 0 {
            self.reserved.insert(host.to_owned(), total);
        }
        self.changed_hosts.insert(host.to_owned());
    }

    /// Takes a binding into account for the pods that are planned after it.
    pub fn assume(&mut self, binding: &ClaimBinding) {
        let Some(claim) = self.claims.get(&binding.claim) else { return };
        let mut claim_value = serde_json::to_value(&**claim).unwrap_or_default();
        let mut volume = match &binding.volume {
            VolumeChoice::Existing(name) => {
                self.volumes.get(name).and_then(|volume| serde_json::to_value(&**volume).ok()).unwrap_or_default()
            }
            VolumeChoice::New(volume) => volume.clone(),
            VolumeChoice::Moved { volume, to, .. } => {
                let known = self.volumes.get(volume).and_then(|volume| serde_json::to_value(&**volume).ok());
                let mut moved = known.unwrap_or_default();
                claims::begin_move(&mut moved, to);
                if let Ok(moved) = views::from_value(moved) {
                    self.set_volume(volume, Some(moved));
                    self.assumed.push(Key::new(VOLUMES, "", volume));
                }
                return;
            }
            VolumeChoice::Requested { .. } => return,
        };
        claims::bind_volume(&mut volume, &claim_value);
        claims::bind_claim(&mut claim_value, &volume);
        let name = volume["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        if let (Ok(claim), Ok(volume)) = (views::from_value(claim_value), views::from_value(volume)) {
            self.set_claim(&binding.claim, Some(claim));
            self.set_volume(&name, Some(volume));
            self.assumed.extend([claim_key(&binding.claim), Key::new(VOLUMES, "", &name)]);
        }
    }
}

/// Whether a claim asks for more than its local volume has.
pub(crate) fn asks_for_more(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    claims::is_local(volume) && claims::requested_bytes(claim) > claims::capacity_bytes(volume)
}

/// The node to which the volume of a claim is to be moved, if it is elsewhere and not yet moving.
pub(crate) fn asks_for_move<'a>(claim: &'a PersistentVolumeClaim, volume: &PersistentVolume) -> Option<&'a str> {
    let wanted = claim.metadata.annotations.as_ref()?.get(MOVE_TO)?;
    let (own, is_moving) = (claims::local_node(volume), claims::move_of(volume).is_some());
    (own != Some(wanted.as_str()) && !is_moving).then_some(wanted.as_str())
}

/// Whether a volume needs a node for its second copy, or its claim asks for a number of copies that is refused.
pub(crate) fn asks_for_replica(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    match (replicas::requested(claim), replicas::active(volume)) {
        (Some("1"), _) => false,
        (None | Some("2"), Some(replication)) => replication.needs_spare && replication.spare.is_none(),
        (requested, _) => requested.is_some() || replicas::is_replicated(volume),
    }
}

fn claim_ref(volume: &PersistentVolume) -> Option<ClaimKey> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some((claim.namespace.clone().unwrap_or_default(), claim.name.clone().unwrap_or_default()))
}

/// The room that a binding takes of its node.
pub(crate) fn room_of(binding: &ClaimBinding) -> i64 {
    match &binding.volume {
        VolumeChoice::New(volume) => views::from_value(volume).map_or(0, |volume| claims::reserved_bytes(&volume)),
        VolumeChoice::Moved { bytes, .. } => *bytes,
        VolumeChoice::Existing(_) | VolumeChoice::Requested { .. } => 0,
    }
}
