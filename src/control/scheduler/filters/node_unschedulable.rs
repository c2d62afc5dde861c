//! Filter NodeUnschedulable: cordoned nodes get no new pods, except those that tolerate the taint of a cordon.

use super::{Reason, tolerates};
use crate::{NodeInfo, PodInfo};

pub(super) fn check(pod: &PodInfo, node: &NodeInfo) -> Vec<Reason> {
    if node.is_open || !node.is_cordoned() || tolerates(pod, "node.kubernetes.io/unschedulable", "", "NoSchedule") {
        return Vec::new();
    }
    vec!["node(s) were unschedulable".into()]
}
