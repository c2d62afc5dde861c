//! Score NodeResourcesFit (`LeastAllocated`): prefers nodes with many free resources
//! (`noderesources/least_allocated.go`).

use super::SCORE_MAX;
use crate::node::NodeInfo;
use crate::pod::Template;

pub(super) fn score(pod: &Template, node: &NodeInfo) -> i64 {
    let left = |used: i64, offered: i64| {
        if offered <= 0 || used > offered { 0 } else { (offered - used).saturating_mul(SCORE_MAX) / offered }
    };
    let cpu = left(node.weight.0.saturating_add(pod.weight.0), node.allocatable.cpu_milli);
    let memory = left(node.weight.1.saturating_add(pod.weight.1), node.allocatable.memory);
    // The mean over the resources that the node has.
    if node.allocatable.cpu_milli > 0 && node.allocatable.memory > 0 { (cpu + memory) / 2 } else { cpu + memory }
}
