//! The hash of an object, which is no part of its value: all are equal, and a clone, which may be changed, has none.

use std::sync::atomic::{AtomicU64, Ordering};

/// Zero until it is computed.
#[derive(Debug, Default)]
pub struct CachedHash(AtomicU64);

impl CachedHash {
    pub fn get_or(&self, compute: impl FnOnce() -> u64) -> u64 {
        match self.0.load(Ordering::Relaxed) {
            0 => {
                let hash = compute();
                self.0.store(hash, Ordering::Relaxed);
                hash
            }
            hash => hash,
        }
    }

    /// A copy that keeps the hash.
    pub fn for_equal_object(&self) -> Self {
        Self(AtomicU64::new(self.0.load(Ordering::Relaxed)))
    }
}

impl Clone for CachedHash {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for CachedHash {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for CachedHash {}
