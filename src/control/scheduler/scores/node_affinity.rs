//! Score NodeAffinity: preferred affinity to nodes (`nodeaffinity/node_affinity.go`).

use crate::node::NodeInfo;
use crate::pod::Template;

pub(super) fn raw(pod: &Template, node: &NodeInfo) -> i64 {
    let affinity = pod.node_rules.as_ref().and_then(|spec| spec.affinity.as_ref()?.node_affinity.as_ref());
    let preferred = affinity.and_then(|one| one.preferred_during_scheduling_ignored_during_execution.as_deref());
    let matching =
        preferred.unwrap_or_default().iter().filter(|term| placement::matches_term(&term.preference, &node.node));
    matching.map(|term| i64::from(term.weight)).sum()
}
