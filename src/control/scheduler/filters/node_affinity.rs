//! Filter NodeAffinity: node selector and required node affinity.

use super::Reason;
use crate::{NodeInfo, PodInfo};

pub(super) fn check(pod: &PodInfo, node: &NodeInfo) -> Vec<Reason> {
    if matches_node_affinity(pod, node) {
        Vec::new()
    } else {
        vec!["node(s) didn't match Pod's node affinity/selector".into()]
    }
}

/// Whether the node selector and the required node affinity of the pod match the node.
pub(crate) fn matches_node_affinity(pod: &PodInfo, node: &NodeInfo) -> bool {
    pod.template.node_rules.as_deref().is_none_or(|spec| placement::matches_node_affinity(spec, &node.node))
}
