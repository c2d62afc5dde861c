//! Reads and changes the parts of a Node that an operation needs.

use explain::summaries::{self, Basic};
use k8s_openapi::api::core::v1::Node;
use maintenance_model::annotations::{CORDONED, REBOOTING};
use maintenance_model::decision::NodeChange;
use maintenance_model::observation::NodeFacts;
use objects::Key;
use placement::ready_reason::AGENT_RESTARTING;
use rollout_model::annotations;
use serde_json::{Value, json};
use state::{State, Stored};

pub const RESOURCE: &str = "nodes";

pub fn key(name: &str) -> Key {
    Key::new(RESOURCE, "", name)
}

/// Whether a node exists and is Ready.
pub fn is_ready(state: &State, name: &str) -> bool {
    state.get(&key(name)).is_some_and(|node| summaries::of::<summaries::Node>(node).is_ready())
}

pub fn is_cordoned(state: &State, name: &str) -> bool {
    registry::moves::is_cordoned(state, name) == Some(true)
}

pub fn facts(stored: &Stored) -> NodeFacts {
    let summary = summaries::of::<summaries::Node>(stored);
    let basic = summaries::of::<Basic>(stored);
    let ready = basic.status.conditions.with("Ready", "True");
    let node = stored.typed::<Node>().unwrap_or_default();
    NodeFacts {
        is_ready: ready.is_some_and(|condition| condition.reason != AGENT_RESTARTING),
        is_cut_off: summary.is_cut_off(),
        is_cordoned: summary.is_cordoned(),
        has_own_cordon: annotations::value(&node.metadata, CORDONED).is_some(),
        is_rebooting: annotations::value(&node.metadata, REBOOTING).is_some(),
    }
}

/// The release of Barque that a node's agent last reported; empty if it has not.
pub fn release(stored: &Stored) -> String {
    let node = stored.typed::<Node>().unwrap_or_default();
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    let parts = info.and_then(|info| info.kubelet_version.split_once("+barque."));
    parts.map(|(_, release)| release.to_owned()).unwrap_or_default()
}

/// Changes a Node for the operation with this id. Repeating a change does nothing.
pub fn apply(node: &mut Value, change: NodeChange, operation: &str) {
    if change == NodeChange::Cordon {
        node["metadata"]["annotations"][REBOOTING] = json!(operation);
        if node["spec"]["unschedulable"] != true {
            node["spec"]["unschedulable"] = json!(true);
            node["metadata"]["annotations"][CORDONED] = json!(operation);
        }
        return;
    }
    if remove(node, "/metadata/annotations", CORDONED) {
        remove(node, "/spec", "unschedulable");
    }
    if change == NodeChange::Release {
        remove(node, "/metadata/annotations", REBOOTING);
    }
}

/// Removes a field of the map at `pointer`, and returns whether it was there.
fn remove(node: &mut Value, pointer: &str, field: &str) -> bool {
    let map = node.pointer_mut(pointer).and_then(Value::as_object_mut);
    map.is_some_and(|map| map.remove(field).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_lifts_only_the_cordon_that_the_operation_has_set() {
        for spec in [json!({}), json!({"unschedulable": true})] {
            let original = json!({"metadata": {"annotations": {"team": "a"}}, "spec": spec});
            let mut node = original.clone();
            for _ in 0..2 {
                apply(&mut node, NodeChange::Cordon, "op");
                assert_eq!(node["spec"]["unschedulable"], true);
            }
            apply(&mut node, NodeChange::Uncordon, "op");
            assert_eq!(node["spec"], spec);
            assert_eq!(node["metadata"]["annotations"][REBOOTING], "op");
            apply(&mut node, NodeChange::Release, "op");
            assert_eq!(node, original);
        }
    }
}
