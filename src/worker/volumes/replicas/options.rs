//! The settings of a node's replicas.

use std::time::Duration;

/// The settings of a node's replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaOptions {
    /// The most bytes a second that the node receives in all synchronizations and comparisons together.
    pub sync_rate: u64,
    /// The time between two comparisons of a volume's copies; `None` if they are never compared.
    pub compare_every: Option<Duration>,
}

impl Default for ReplicaOptions {
    fn default() -> Self {
        Self { sync_rate: 60 << 20, compare_every: Some(Duration::from_secs(30 * 24 * 3600)) }
    }
}
