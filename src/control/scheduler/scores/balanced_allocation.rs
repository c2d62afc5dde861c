//! Score NodeResourcesBalancedAllocation: prefers nodes whose CPU and memory are used evenly
//! (`noderesources/balanced_allocation.go`).

use super::SCORE_MAX;
use crate::node::NodeInfo;
use crate::pod::Template;

pub(super) fn score(pod: &Template, node: &NodeInfo) -> i64 {
    // In thousandths, so that the same inputs give the same answer on every machine.
    let share =
        |used: i64, offered: i64| if offered <= 0 { 1000 } else { (used.saturating_mul(1000) / offered).min(1000) };
    let cpu = share(node.requested.cpu_milli.saturating_add(pod.requests.cpu_milli), node.allocatable.cpu_milli);
    let memory = share(node.requested.memory.saturating_add(pod.requests.memory), node.allocatable.memory);
    // The deviation of two values is half their distance.
    SCORE_MAX - (cpu - memory).abs() * SCORE_MAX / 2000
}
