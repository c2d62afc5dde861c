//! Score NodeResourcesBalancedAllocation: prefers nodes whose use of CPU and memory the pod makes more even
//! (`noderesources/balanced_allocation.go`).

use placement::Amounts;

use super::SCORE_MAX;
use crate::node::NodeInfo;
use crate::pod::Template;

pub(super) fn score(pod: &Template, node: &NodeInfo) -> i64 {
    let Amounts { cpu_milli, memory, .. } = pod.requests;
    if cpu_milli == 0 && memory == 0 {
        return 0;
    }
    SCORE_MAX / 2 + (SCORE_MAX / 2 + balance(node, cpu_milli, memory) - balance(node, 0, 0)) / 2
}

/// How evenly a node is used with additional requests, from 50 to 100.
pub(crate) fn balance(node: &NodeInfo, cpu_milli: i64, memory: i64) -> i64 {
    let (used, offered) = (&node.requested, &node.allocatable);
    if offered.cpu_milli <= 0 || offered.memory <= 0 {
        return SCORE_MAX;
    }
    let share = |used: i64, offered: i64| used.clamp(0, offered) as f64 / offered as f64;
    let cpu = share(used.cpu_milli.saturating_add(cpu_milli), offered.cpu_milli);
    let memory = share(used.memory.saturating_add(memory), offered.memory);
    // The standard deviation of two values is half their distance.
    ((1.0 - (cpu - memory).abs() / 2.0) * SCORE_MAX as f64) as i64
}
