//! Which Services select a pod, and whose endpoints a change of a pod affects.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use objects::Key;
use state::{Event, EventKind, State, Stored};

use super::endpoint_builder::EndpointBuilder;
use super::endpoint_pod::EndpointPod;
use super::services;
use crate::framework::runner::versions;
use crate::framework::selector_index::SelectorIndex;

/// The selectors of all Services, kept up to date by one controller.
pub(super) struct ServiceSelectors(SelectorIndex);

impl ServiceSelectors {
    pub fn new() -> Self {
        Self(SelectorIndex::new(|service| {
            let (_, selector) = EndpointBuilder::of(&service.key.name, &*service.typed::<Service>().ok()?)?;
            Some(selector)
        }))
    }

    /// Reads all Services.
    pub fn reset(&self, state: &State) {
        self.0.reset(state.list(&services()));
    }

    /// Records a change of a Service.
    pub fn update(&self, event: &Event) {
        self.0.update(event);
    }

    /// The Services that select a pod.
    pub fn selecting(&self, pod: &Stored) -> Vec<Key> {
        self.0.selecting(pod)
    }

    /// The Services whose endpoints a change of a pod can affect.
    pub fn affected_by(&self, event: &Event) -> Vec<Key> {
        let keys: Vec<Key> = versions(event).flat_map(|pod| self.selecting(pod)).collect();
        if keys.is_empty() || changes_endpoints(event) { keys } else { Vec::new() }
    }
}

/// Whether a change of a pod shows in endpoints. Its creation, its binding and most updates of its status do not.
fn changes_endpoints(event: &Event) -> bool {
    let summaries: Result<Vec<Arc<EndpointPod>>, _> = versions(event).map(|pod| EndpointPod::of(pod)).collect();
    let Ok(summaries) = summaries else { return true };
    let now = event.current.meta();
    let is_same = event.kind == EventKind::Updated
        && summaries.first() == summaries.last()
        && versions(event).all(|pod| pod.meta().labels == now.labels && pod.meta().uid == now.uid);
    !is_same && summaries.iter().any(|pod| pod.has_address())
}
