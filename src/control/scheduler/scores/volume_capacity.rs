//! Score VolumeBinding: prefers nodes where unbound claims use the smallest part of the existing volumes that they get, or
//! without those of the capacity that storage drivers report (`volumebinding/scorer.go`).

use std::collections::BTreeMap;

use placement::claims;
use serde_json::json;

use super::SCORE_MAX;
use crate::node::NodeInfo;
use crate::storage::{ClaimBinding, Storage, VolumeChoice};

pub(super) fn score(bindings: &[ClaimBinding], node: &NodeInfo, storage: &Storage) -> i64 {
    let has_existing = bindings.iter().any(|binding| matches!(binding.volume, VolumeChoice::Existing(_)));
    let usage = |binding: &ClaimBinding| {
        let claim = storage.claims.get(&binding.claim)?;
        let class = claims::class_of(claim)?;
        let capacity = match &binding.volume {
            VolumeChoice::Existing(name) => claims::capacity_bytes(storage.volumes.get(name)?),
            VolumeChoice::Requested { .. } if !has_existing => {
                let labels = || json!(node.node.metadata.labels);
                storage.drivers.check_room(labels, storage.classes.get(class)?, claim).ok()??
            }
            _ => return None,
        };
        Some((class, i128::from(claims::requested_bytes(claim)), i128::from(capacity)))
    };
    let mut by_class = BTreeMap::<&str, (i128, i128)>::new();
    for (class, requested, capacity) in bindings.iter().filter_map(usage) {
        let sums = by_class.entry(class).or_default();
        // New volumes of a class share one capacity.
        *sums = (sums.0 + requested, if has_existing { sums.1 + capacity } else { capacity });
    }
    let free = by_class.values().filter(|(requested, capacity)| (0..*capacity).contains(requested));
    let free = free.map(|(requested, capacity)| SCORE_MAX - (requested * i128::from(SCORE_MAX) / capacity) as i64);
    (free.sum::<i64>() as f64 / by_class.len().max(1) as f64).round() as i64
}
