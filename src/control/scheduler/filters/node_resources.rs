//! Filter NodeResourcesFit: the free resources of a node must cover the requests of a pod.

use super::Reason;
use crate::{NodeInfo, PodInfo};

pub(super) fn check(pod: &PodInfo, node: &NodeInfo) -> Vec<Reason> {
    let missing = pod.template.requests.insufficient(&node.requested, &node.allocatable).into_iter();
    missing
        .map(|one| match one.resource.as_str() {
            "pods" => "Too many pods".to_owned(),
            resource => format!("Insufficient {resource}"),
        })
        .collect()
}
