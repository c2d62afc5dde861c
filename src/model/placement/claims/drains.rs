//! Whether the eviction of a pod has to wait for the second copy of a replicated volume.

use k8s_openapi::api::core::v1::PersistentVolume;

use crate::claims::{Copies, replicas};

/// The copies of a volume, if `node` serves it and no other node could take over. A pod that is evicted from `node` then
/// cannot start elsewhere. `is_up` says whether a node is Ready.
pub fn only_current_copy(volume: &PersistentVolume, node: &str, is_up: &dyn Fn(&str) -> bool) -> Option<Copies> {
    let replication = replicas::active(volume)?;
    let record = &replication.record;
    if record.primary.node != node || record.is_retiring {
        return None;
    }
    let copies = Copies::of(volume, is_up)?;
    let is_current = |node: &str| copies.current.iter().any(|current| current == node);
    let secondary = &record.secondary.node;
    let has_secondary_failed = replication.reports.get(secondary).is_some_and(|report| report.failure.is_some());
    let can_take_over = is_current(secondary) && !has_secondary_failed;
    // If the primary has failed too, the pod does not work, and keeping it protects nothing.
    let must_wait = is_current(node) && !can_take_over;
    must_wait.then_some(copies)
}
