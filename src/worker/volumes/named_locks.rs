//! Locks by name, so that slow work on one thing delays no other.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// One lock for each name. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct NamedLocks {
    locks: Arc<Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>>,
}

impl NamedLocks {
    /// The lock of a name. Those that nobody holds are forgotten.
    pub fn of(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|known, lock| known == name || Arc::strong_count(lock) > 1);
        locks.entry(name.to_owned()).or_default().clone()
    }
}
