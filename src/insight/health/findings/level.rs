//! The finding about an upgrade that was not finished.

use crate::finding::Finding;
use crate::finding::Severity::Warning;
use crate::maintenance::OperationState;
use crate::observation::Observation;

/// Whether all masters that answer support a higher level than the cluster has, also after a restore of an older backup.
pub fn find(seen: &Observation) -> Vec<Finding> {
    let level = seen.cluster.level.cluster;
    let known = seen.answering().map(|(_, facts)| facts.level.known).min().unwrap_or(0);
    if level == 0 || known <= level || seen.has_hidden() {
        return Vec::new();
    }
    // The level cannot be raised before the operation has ended, which has a finding of its own.
    let operation = seen.cluster.maintenance.operation.as_ref();
    if operation.is_some_and(|operation| operation.is_advancing() || operation.state == OperationState::Halted) {
        return Vec::new();
    }
    let effect = if level < state::level::NETWORK_POLICIES { ": NetworkPolicies are not enforced" } else { "" };
    vec![Warning.finding(
        "upgrade-unfinished",
        format!("The cluster is at level {level}, although its masters support level {known}{effect}."),
        "Run `barque upgrade check`, then `barque upgrade finish`.",
    )]
}
