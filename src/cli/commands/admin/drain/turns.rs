//! Evicts the replicas of a workload one at a time when their replacements were refused.
//!
//! A full quota refuses an additional pod, so no replica can move. It does admit a new pod once an old one is gone.
//! Evicting the next replica only after that new pod is available keeps the workload up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::Client;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::Pod;
use maintenance_model::stop::REPLACEMENT_WAIT_MAX;
use rollout_model::{Cause, Failure, Mark};
use tokio::time::Instant;

use super::controller;

/// The ReplicaSet of a pod whose replacement was refused.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RefusedSet {
    namespace: String,
    name: String,
}

impl RefusedSet {
    pub fn of(pod: &Pod) -> Option<Self> {
        let Mark { request, failure, .. } = Mark::of(pod)?;
        if request.cause != Cause::Drain || !matches!(failure, Some((Failure::Refused, _))) {
            return None;
        }
        Some(Self { namespace: pod.metadata.namespace.clone()?, name: controller(pod)?.name.clone() })
    }

    /// Whether the set has fewer available pods than it wants. A node may not read sets, so for `leave` this is false.
    async fn lacks_pods(&self, client: &Client) -> bool {
        let path = format!("/apis/apps/v1/namespaces/{}/replicasets/{}", self.namespace, self.name);
        let Ok(value) = client.get(&path).await else { return false };
        let Ok(set) = views::from_value::<ReplicaSet>(value) else { return false };
        let wanted = set.spec.replicas.unwrap_or(1);
        let available = set.status.and_then(|status| status.available_replicas).unwrap_or(0);
        available < wanted
    }
}

/// Remembers since when the next pod of each set has waited for its turn.
pub struct Turns {
    waiting_since: BTreeMap<RefusedSet, Instant>,
    wait_max: Duration,
}

impl Turns {
    /// A drain that `spares_last_working_pods` waits for each new pod until its own timeout.
    pub fn new(spares_last_working_pods: bool) -> Self {
        let wait_max = if spares_last_working_pods { Duration::MAX } else { REPLACEMENT_WAIT_MAX };
        Self { waiting_since: BTreeMap::new(), wait_max }
    }

    pub fn note_eviction(&mut self, set: RefusedSet) {
        self.waiting_since.insert(set, Instant::now());
    }

    /// Returns the sets whose next pod has to wait, because an earlier one has not been replaced yet.
    /// `pods` are the pods that are still on the node.
    pub async fn waiting_sets(&mut self, client: &Client, pods: &[Pod]) -> BTreeSet<RefusedSet> {
        let mut has_terminating_pod = BTreeMap::<RefusedSet, bool>::new();
        for pod in pods {
            if let Some(set) = RefusedSet::of(pod) {
                *has_terminating_pod.entry(set).or_default() |= pod.metadata.deletion_timestamp.is_some();
            }
        }

        let mut waiting = BTreeSet::new();
        for (set, is_terminating) in has_terminating_pod {
            let since = *self.waiting_since.entry(set.clone()).or_insert_with(Instant::now);
            if since.elapsed() < self.wait_max && (is_terminating || set.lacks_pods(client).await) {
                waiting.insert(set);
            }
        }
        waiting
    }
}
