//! Derives the findings from an observation. Pure.
//!
//! A new finding needs its fact in [`crate::facts::Facts`], a few lines in the file of its subject, a case in `tests.rs`, a row
//! in `docs/reference/findings.md`, and, if a master knows the fact, a metric and a rule in `config/alerts.yaml`.

mod api_address;
mod backup_store;
mod backups;
mod certificates;
mod damage;
mod images;
mod level;
mod maintenance;
mod masters;
mod memory;
mod nodes;
mod notifications;
mod quorum;
mod rollbacks;
mod state_size;
mod storage;
#[cfg(test)]
mod tests;
mod volumes;
mod workloads;

use std::cmp::Reverse;

use objects::CompactSort;

use super::finding::Finding;
use super::observation::Observation;

pub use maintenance::is_planned;
pub use workloads::{IMAGE_AT_RISK, find_workloads};

/// All findings about the cluster itself, the most urgent first.
pub fn find(seen: &Observation) -> Vec<Finding> {
    let subjects = [
        quorum::find,
        masters::find,
        api_address::find,
        level::find,
        rollbacks::find,
        damage::find,
        storage::find,
        memory::find,
        certificates::find,
        backups::find,
        backup_store::find,
        nodes::find,
        volumes::find,
        images::find,
        notifications::find,
        maintenance::find,
    ];
    let mut findings: Vec<Finding> = subjects.iter().flat_map(|subject| subject(seen)).collect();
    findings.compact_sort_by_key(|finding| Reverse(finding.severity));
    findings
}
