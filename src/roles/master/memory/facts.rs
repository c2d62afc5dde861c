//! The facts about memory in a master's status, and their metrics.

use base::metrics::Exposition;
use objects::records::memory::{ClusterMemory, MasterMemory};
use serde::{Deserialize, Serialize};

use super::budget::{Budget, describe_capacity};

/// The memory of the reporting master, and of the cluster's smallest one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemoryFacts {
    /// The memory that the reporting master may use.
    pub budget_bytes: u64,
    /// The memory that it uses.
    pub resident_bytes: u64,
    /// Whether it has `stateMibMax`, or the smallest master has one that does not fit.
    pub is_limit_configured: bool,
    /// The name of the master with the least memory.
    pub smallest_master: String,
    /// The memory that the smallest master may use.
    pub smallest_budget_bytes: u64,
    /// The size of the state that fits in that memory.
    pub capacity_bytes: u64,
}

impl MemoryFacts {
    /// The facts of the master `own`. `is_configured` says whether it has `stateMibMax`.
    pub(super) fn new(own: &MasterMemory, is_configured: bool, record: &ClusterMemory, resident_bytes: u64) -> Self {
        let smallest = record.masters.values().min_by_key(|master| master.memory_bytes).unwrap_or(own);
        let capacity_bytes = Budget::of(smallest.memory_bytes).state;
        Self {
            budget_bytes: own.memory_bytes,
            resident_bytes,
            is_limit_configured: is_configured || smallest.state_bytes_max > capacity_bytes,
            smallest_master: smallest.name.clone(),
            smallest_budget_bytes: smallest.memory_bytes,
            capacity_bytes,
        }
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    fn master(name: &str, memory_mib: u64, limit_mib: u64) -> MasterMemory {
        MasterMemory { name: name.to_owned(), memory_bytes: memory_mib << 20, state_bytes_max: limit_mib << 20 }
    }

    #[test]
    fn remedy_names_the_configured_limit_of_another_master() {
        let own = master("large", 4096, 565);
        for (small_limit_mib, expected) in [(512, "remove `stateMibMax`"), (30, "shrink the objects")] {
            let masters = [(1, own.clone()), (2, master("small", 400, small_limit_mib))].into();
            let record = ClusterMemory { masters, ..ClusterMemory::default() };
            let (problem, remedy) = MemoryFacts::new(&own, false, &record, 0).shortage(512 << 20).unwrap();
            assert!(problem.starts_with("Master small "), "{problem}");
            assert!(remedy.contains(expected), "{remedy}");
        }
    }
}
