//! The files `SEEN` and `WAL` beside the database. Each names a file of RocksDB and a length of it that is on disk.

use std::path::Path;

use crate::error::Error;
use crate::folder::{read_if_present, replace};

/// The number in the name of a file, and its synced length. Later marks are greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    pub number: u64,
    pub bytes: u64,
}

impl Mark {
    /// Reads the mark `name`. It is absent in a new folder, and in that of a release that did not write it.
    ///
    /// # Errors
    /// [`Error::Damaged`] when it cannot be parsed; [`Error::Disk`].
    pub fn read(dir: &Path, name: &str) -> Result<Option<Self>, Error> {
        let file = dir.join(name);
        let parse = |bytes: Vec<u8>| Self::parse(&bytes).ok_or_else(|| Error::damaged(&file, "it cannot be parsed"));
        read_if_present(&file)?.map(parse).transpose()
    }

    /// Stores the mark `name`, unless the stored one is as late: a file that shrank while it was open must be noticed.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn advance(self, dir: &Path, name: &str) -> Result<(), Error> {
        if Self::read(dir, name).is_ok_and(|stored| stored >= Some(self)) {
            return Ok(());
        }
        replace(dir, name, format!("{} {}\n", self.number, self.bytes).as_bytes())
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (number, bytes) = std::str::from_utf8(bytes).ok()?.trim_end().split_once(' ')?;
        Some(Self { number: number.parse().ok()?, bytes: bytes.parse().ok()? })
    }
}
