//! A count of the objects and events that readers visit. Tests use it to show that work does not grow with the state.

#[cfg(any(test, feature = "testing"))]
use std::sync::Arc;
#[cfg(any(test, feature = "testing"))]
use std::sync::atomic::{AtomicU64, Ordering};

/// Shared by a state and all its copies. Empty outside of tests.
#[derive(Clone, Default)]
pub(crate) struct Visits {
    #[cfg(any(test, feature = "testing"))]
    count: Arc<AtomicU64>,
}

impl Visits {
    /// Counts one visit.
    pub fn count(&self) {
        #[cfg(any(test, feature = "testing"))]
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    /// The visits so far.
    #[cfg(any(test, feature = "testing"))]
    pub fn total(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}
