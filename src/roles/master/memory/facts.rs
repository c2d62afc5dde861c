//! The facts about memory in a master's status, and their metrics.

use base::metrics::Exposition;
use serde::{Deserialize, Serialize};

use super::budget::describe_capacity;

/// The memory of the reporting master, and of the cluster's smallest one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemoryFacts {
    /// The memory that the reporting master may use.
    pub budget_bytes: u64,
    /// The memory that it uses.
    pub resident_bytes: u64,
    /// Whether its configuration has `stateMibMax`.
    pub is_limit_configured: bool,
    /// The name of the master with the least memory.
    pub smallest_master: String,
    /// The memory that the smallest master may use.
    pub smallest_budget_bytes: u64,
    /// The size of the state that fits in that memory.
    pub capacity_bytes: u64,
}

impl MemoryFacts {
    /// The problem and its remedy, if a state at this limit does not fit in the smallest master's memory.
    pub fn shortage(&self, limit: u64) -> Option<(String, String)> {
        if limit <= self.capacity_bytes {
            return None;
        }
        let problem = format!(
            "Master {} can run out of memory: its {} MiB hold {}, but the limit is {} MiB.",
            self.smallest_master,
            self.smallest_budget_bytes >> 20,
            describe_capacity(self.capacity_bytes),
            limit >> 20
        );
        let alternative = if self.is_limit_configured {
            "remove `stateMibMax` from the configuration of every master".to_owned()
        } else {
            format!("shrink the objects below {} MiB with `kubectl delete`", (self.capacity_bytes / 4 * 3) >> 20)
        };
        Some((problem, format!("Add memory and restart that master, or {alternative}.")))
    }

    /// The facts in the Prometheus text format.
    pub(crate) fn metrics(&self) -> String {
        let mut text = Exposition::default();
        text.gauge("barque_memory_budget_bytes", "Memory that this master may use", self.budget_bytes);
        text.gauge("process_resident_memory_bytes", "Resident memory of this master", self.resident_bytes);
        let help = "Size of the objects that fit in the memory of the smallest master";
        text.gauge("barque_storage_capacity_bytes", help, self.capacity_bytes);
        text.into_families()
    }
}
