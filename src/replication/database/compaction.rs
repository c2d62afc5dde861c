//! Disk space for compactions. RocksDB deletes the input files of a compaction only when all of its output is written,
//! and a compaction that finds the disk full makes every later write fail.

use std::sync::{Arc, Weak};

use rocksdb::properties::LIVE_SST_FILES_SIZE;

use crate::database::{COMPACTION_BYTES_MAX, Inner, Storage, family_names};

/// Estimates the disk space that the next compaction needs. Does not keep the database open.
#[derive(Clone)]
pub struct CompactionSpace(Weak<Inner>);

impl Storage {
    /// For asking how much disk space the next compaction needs.
    pub fn compaction_space(&self) -> CompactionSpace {
        CompactionSpace(Arc::downgrade(&self.inner))
    }
}

impl CompactionSpace {
    /// The estimate, in bytes: one compaction runs at a time, and rewrites at most all tables of one column family.
    /// Zero once the database is closed.
    pub fn bytes(&self) -> u64 {
        let Some(inner) = self.0.upgrade() else { return 0 };
        let tables = |name| inner.db.property_int_value_cf(inner.db.cf_handle(name)?, LIVE_SST_FILES_SIZE).ok()?;
        family_names().filter_map(tables).max().unwrap_or(0).min(COMPACTION_BYTES_MAX)
    }
}
