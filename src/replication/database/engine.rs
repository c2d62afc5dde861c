//! The ordered key-value store below [`Storage`](crate::Storage): RocksDB, or the disk of a simulator.

use std::borrow::Cow;

use crate::batch::{Durability, Table};
use crate::error::Error;

/// A column family: a key space of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// Log entries, by their index in big-endian bytes.
    Log,
    /// The vote, the last purged log id and the progress of other masters.
    Raft,
    /// The last applied entry, the generation of the rows and the owner.
    Meta,
    /// Rows of the state, behind their generation.
    Rows(Table),
}

impl Family {
    /// All column families, in the order in which they are created.
    pub fn all() -> impl Iterator<Item = Self> {
        [Self::Log, Self::Raft, Self::Meta].into_iter().chain(Table::ALL.map(Self::Rows))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Raft => "raft",
            Self::Meta => "meta",
            Self::Rows(table) => table.name(),
        }
    }
}

/// Key of the vote in [`Family::Raft`].
pub const VOTE_KEY: &[u8] = b"vote";
/// Key of the last purged log id in [`Family::Raft`].
pub const PURGED_KEY: &[u8] = b"purged";
/// Key of the progress of other masters in [`Family::Raft`].
pub const PROGRESS_KEY: &[u8] = b"progress";
/// Key of the last applied entry in [`Family::Meta`].
pub const APPLIED_KEY: &[u8] = b"applied";
/// Key of the generation of the rows in [`Family::Meta`].
pub const GENERATION_KEY: &[u8] = b"generation";

/// One change within a column family.
#[derive(Debug)]
pub enum Change<'a> {
    /// Inserts or replaces the value of a key.
    Put(Cow<'a, [u8]>, Cow<'a, [u8]>),
    /// Removes a key.
    Delete(Cow<'a, [u8]>),
    /// Removes the keys from the first one up to, but without, the second.
    DeleteRange(Vec<u8>, Vec<u8>),
}

impl<'a> Change<'a> {
    pub(crate) fn put(key: impl Into<Cow<'a, [u8]>>, value: impl Into<Cow<'a, [u8]>>) -> Self {
        Self::Put(key.into(), value.into())
    }

    /// Bytes of its keys and its value.
    pub fn size(&self) -> usize {
        match self {
            Self::Put(key, value) => key.len() + value.len(),
            Self::Delete(key) => key.len(),
            Self::DeleteRange(from, to) => from.len() + to.len(),
        }
    }
}

/// Keys with their values, in order.
pub type Scan<'a> = Box<dyn Iterator<Item = Result<(Box<[u8]>, Box<[u8]>), Error>> + 'a>;

/// An ordered key-value store in which a later write is never durable without the earlier ones. Every call may block,
/// and fails with [`Error::Damaged`] or [`Error::Disk`].
pub trait Engine: Send + Sync {
    /// The value of a key.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error>;

    /// The keys from `from` on.
    fn scan(&self, family: Family, from: &[u8]) -> Scan<'_>;

    /// The highest key.
    fn last_key(&self, family: Family) -> Result<Option<Box<[u8]>>, Error>;

    /// Makes all of the changes, in order, or none.
    fn write(&self, changes: &[(Family, Change<'_>)], durability: Durability) -> Result<(), Error>;

    /// An estimate of the free disk space that the next compaction needs, in bytes.
    fn compaction_bytes(&self) -> u64;

    /// Fails with [`Error::Damaged`] if a file that the next start needs was deleted, truncated or replaced.
    fn check_files(&self) -> Result<(), Error>;

    /// Drops the table files from the page cache, so that the next scans read the disk.
    fn drop_cache(&self) {}
}
