//! Endpoints on nodes that are lost, or cut off from the pod network. They count as not ready, because ingress controllers
//! and clients of headless Services connect to pods directly.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use objects::Key;
use state::{Event, State, Stored};

use super::endpoint_pod::EndpointPod;
use crate::Error;
use crate::framework::relations::is_local;
use crate::node::is_lost;
use crate::reachability::{changes_cut_off, is_cut_off};

/// A pod that a Service selects.
pub(super) struct Selected<'a> {
    pub uid: &'a str,
    pub pod: Arc<EndpointPod>,
    /// Its node, if it has one and that exists.
    pub node: Option<&'a Arc<Stored>>,
}

impl Selected<'_> {
    fn is_unreachable(&self) -> bool {
        !self.pod.is_in_host_network && self.node.is_some_and(|node| is_cut_off(node))
    }
}

/// Whether a change of a Node can change the readiness of its endpoints.
pub(super) fn changes_readiness(event: &Event) -> bool {
    changes_cut_off(event) || event.previous.as_ref().is_some_and(|before| is_lost(before) != is_lost(&event.current))
}

/// Reads the `pods` of a Service. Those on nodes that are cut off stay ready only if no other pod is, or if a traffic
/// policy lets their node use no others.
pub(super) fn read_pods<'a>(
    state: &'a State,
    service: &Service,
    pods: impl IntoIterator<Item = &'a Arc<Stored>>,
) -> Result<Vec<Selected<'a>>, Error> {
    let mut all = Vec::new();
    for stored in pods {
        let mut pod = EndpointPod::of(stored)?;
        let node = pod.node.as_deref().and_then(|name| state.get(&Key::new("nodes", "", name)));
        if pod.is_ready && node.is_some_and(|node| is_lost(node)) {
            Arc::make_mut(&mut pod).is_ready = false;
        }
        all.push(Selected { uid: &stored.meta().uid, pod, node });
    }
    let internal = service.spec.as_ref().and_then(|spec| spec.internal_traffic_policy.as_deref());
    let serves = |one: &Selected<'_>| one.pod.is_ready && !one.pod.is_terminating && !one.is_unreachable();
    if internal != Some("Local") && !is_local(service) && all.iter().any(serves) {
        for one in all.iter_mut().filter(|one| one.is_unreachable()) {
            Arc::make_mut(&mut one.pod).is_ready = false;
        }
    }
    Ok(all)
}
