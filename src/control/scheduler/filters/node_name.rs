//! Filter NodeName: a pod with a node name only fits on that node.

use super::Reason;
use crate::{NodeInfo, PodInfo};

pub(super) fn check(pod: &PodInfo, node: &NodeInfo) -> Vec<Reason> {
    if pod.node_name.is_empty() || pod.node_name == node.name {
        return Vec::new();
    }
    vec!["node(s) didn't match the requested node name".into()]
}
