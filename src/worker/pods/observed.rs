//! The observed state of a pod: its sandboxes and containers in the container runtime.

use objects::CompactSort;
use runtime::{Container, Listing, PodRef, Sandbox};
use std::collections::BTreeMap;

/// All pods in the container runtime, as they were last listed.
#[derive(Debug, Clone, Default)]
pub struct RuntimeSnapshot {
    /// All requests for a relist up to this number are served; 0 before the first list.
    pub covers: u64,
    /// The pods, by uid.
    pub pods: BTreeMap<String, (PodRef, ObservedPod)>,
    /// Set while the runtime is down; `pods` are then those of the last successful list.
    pub error: Option<String>,
}

/// The sandboxes and containers of one pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedPod {
    /// Sandboxes, the newest first.
    pub sandboxes: Vec<Sandbox>,
    /// Containers, the newest of each name first.
    pub containers: Vec<Container>,
}

impl ObservedPod {
    /// Groups a listing by pod uid.
    pub fn group(listing: Listing) -> BTreeMap<String, (PodRef, ObservedPod)> {
        let mut pods: BTreeMap<String, (PodRef, ObservedPod)> = BTreeMap::new();
        for sandbox in listing.sandboxes {
            let pod = sandbox.pod.clone();
            pods.entry(pod.uid.clone()).or_insert_with(|| (pod, ObservedPod::default())).1.sandboxes.push(sandbox);
        }
        for container in listing.containers {
            let pod = container.pod.clone();
            pods.entry(pod.uid.clone()).or_insert_with(|| (pod, ObservedPod::default())).1.containers.push(container);
        }
        for (_, observed) in pods.values_mut() {
            // Most pods have one of each, and a vector starts with space for four.
            observed.sandboxes.shrink_to_fit();
            observed.containers.shrink_to_fit();
            observed.sandboxes.compact_sort_by(|one, other| (other.attempt, &other.id).cmp(&(one.attempt, &one.id)));
            observed.containers.compact_sort_by(|one, other| {
                (&one.name, other.attempt, other.created, &other.id).cmp(&(
                    &other.name,
                    one.attempt,
                    one.created,
                    &one.id,
                ))
            });
        }
        pods
    }

    /// Whether the pod has neither a sandbox nor a container.
    pub fn is_empty(&self) -> bool {
        self.sandboxes.is_empty() && self.containers.is_empty()
    }

    /// The reference to the pod, from its sandboxes or containers.
    pub fn pod_ref(&self) -> Option<&PodRef> {
        self.sandboxes.first().map(|it| &it.pod).or_else(|| self.containers.first().map(|it| &it.pod))
    }

    /// The newest sandbox, if it runs.
    pub fn sandbox(&self) -> Option<&Sandbox> {
        self.sandboxes.first().filter(|sandbox| sandbox.state.is_running())
    }

    /// The instances of a container, newest first.
    pub fn instances<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Container> {
        self.containers.iter().filter(move |container| container.name == name)
    }

    /// The newest instance of a container.
    pub fn latest(&self, name: &str) -> Option<&Container> {
        self.containers.iter().find(|container| container.name == name)
    }
}
