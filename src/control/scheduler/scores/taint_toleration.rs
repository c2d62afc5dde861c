//! Score TaintToleration: prefers nodes with fewer `PreferNoSchedule` taints that the pod does not tolerate
//! (`tainttoleration`).

use crate::filters::tolerates;
use crate::{NodeInfo, PodInfo};

pub(super) fn raw(pod: &PodInfo, node: &NodeInfo) -> i64 {
    if node.is_open {
        return 0;
    }
    let taints = node.node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    let unwanted = taints.iter().filter(|taint| {
        taint.effect == "PreferNoSchedule"
            && !tolerates(pod, &taint.key, taint.value.as_deref().unwrap_or(""), &taint.effect)
    });
    unwanted.count() as i64
}
