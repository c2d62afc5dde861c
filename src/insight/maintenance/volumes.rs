//! Finds the volumes that have data on a node.

use std::collections::{BTreeMap, BTreeSet};

use health::stop_facts;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use maintenance_model::stop::Volume;
use objects::{Key, Resource};
use placement::claims;
use state::{EventKind, Revision, State, Stored};

use crate::nodes;

const RESOURCE: &str = "persistentvolumes";

/// All volumes on the disks of nodes.
pub fn all(state: &State) -> Vec<Volume> {
    state.list(&Resource::from(RESOURCE)).filter_map(|stored| describe(state, stored)).collect()
}

/// Whether a pod uses a lasting volume whose only copy is on a node's disk.
pub fn has_local_volume(state: &State, namespace: &str, pod: &Pod) -> bool {
    let mut lasting = claims::of_pod(pod).filter(|claim| !claim.is_ephemeral);
    lasting.any(|claim| of_claim(state, namespace, &claim.name).is_some_and(|volume| !volume.is_replicated()))
}

fn of_claim(state: &State, namespace: &str, name: &str) -> Option<Volume> {
    let stored = state.get(&Key::new("persistentvolumeclaims", namespace, name))?;
    let claim = stored.typed::<PersistentVolumeClaim>().ok()?;
    describe(state, state.get(&Key::new(RESOURCE, "", claims::bound_volume(&claim)?))?)
}

fn describe(state: &State, stored: &Stored) -> Option<Volume> {
    let volume = stored.typed::<PersistentVolume>().ok()?;
    stop_facts::volume(&volume, &|node| nodes::is_ready(state, node))
}

/// The volumes of each node. The state has no such index, so this one follows the changes of volumes.
#[derive(Default)]
pub struct VolumeIndex {
    /// The revision that the index reflects; `None` before its first use.
    revision: Option<Revision>,
    by_node: BTreeMap<String, BTreeSet<Key>>,
}

impl VolumeIndex {
    /// The volumes that have data on one of these nodes, or move to it.
    pub fn on_nodes(&mut self, state: &State, nodes: &[&str]) -> Vec<Volume> {
        self.follow(state);
        let keys: BTreeSet<&Key> = nodes.iter().filter_map(|node| self.by_node.get(*node)).flatten().collect();
        keys.into_iter().filter_map(|key| describe(state, state.get(key)?)).collect()
    }

    fn follow(&mut self, state: &State) {
        let resource = Resource::from(RESOURCE);
        if let Some(events) = self.revision.and_then(|revision| state.events_after(&resource, revision)) {
            for event in events {
                if let Some(previous) = &event.previous {
                    self.remove(state, previous);
                }
                if event.kind == EventKind::Deleted {
                    self.remove(state, &event.current);
                } else {
                    self.insert(state, &event.current);
                }
            }
        } else {
            self.by_node.clear();
            for stored in state.list(&resource) {
                self.insert(state, stored);
            }
        }
        self.revision = Some(state.revision());
    }

    fn insert(&mut self, state: &State, stored: &Stored) {
        for node in nodes_of(state, stored) {
            self.by_node.entry(node).or_default().insert(stored.key.clone());
        }
    }

    fn remove(&mut self, state: &State, stored: &Stored) {
        for node in nodes_of(state, stored) {
            if let Some(keys) = self.by_node.get_mut(&node) {
                keys.remove(&stored.key);
            }
        }
    }
}

fn nodes_of(state: &State, stored: &Stored) -> Vec<String> {
    let Some(volume) = describe(state, stored) else { return Vec::new() };
    volume.holders.into_iter().map(|holder| holder.node).chain(volume.moves_to).collect()
}
