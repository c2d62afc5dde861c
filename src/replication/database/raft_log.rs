//! Reads of the Raft log, the vote and the last purged log id.

use std::ops::Range;

use crate::engine::{Family, PROGRESS_KEY, PURGED_KEY, VOTE_KEY};
use crate::error::Error;
use crate::storage::Storage;

impl Storage {
    /// The vote, as it was last written.
    ///
    /// # Errors
    /// [`Error::Damaged`] or [`Error::Disk`] when it cannot be read.
    pub fn vote(&self) -> Result<Option<Vec<u8>>, Error> {
        self.engine().get(Family::Raft, VOTE_KEY)
    }

    /// Log id of the last purged entry.
    ///
    /// # Errors
    /// As [`Storage::vote`].
    pub fn last_purged(&self) -> Result<Option<Vec<u8>>, Error> {
        self.engine().get(Family::Raft, PURGED_KEY)
    }

    /// The value of the last [`Batch::progress`](crate::Batch::progress).
    ///
    /// # Errors
    /// As [`Storage::vote`].
    pub fn progress(&self) -> Result<Option<Vec<u8>>, Error> {
        self.engine().get(Family::Raft, PROGRESS_KEY)
    }

    /// First and last index in the log.
    ///
    /// # Errors
    /// As [`Storage::vote`].
    pub fn log_bounds(&self) -> Result<Option<(u64, u64)>, Error> {
        let first = self.engine().scan(Family::Log, &[]).next().transpose()?;
        let Some(((first, _), last)) = first.zip(self.engine().last_key(Family::Log)?) else { return Ok(None) };
        Ok(Some((self.index(&first)?, self.index(&last)?)))
    }

    /// Entries with an index in `range`, in order: at most `bytes_max` bytes of them, but at least one if there is one.
    /// Ends at the first missing index.
    ///
    /// # Errors
    /// As [`Storage::vote`].
    pub fn read_log(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<(u64, Vec<u8>)>, Error> {
        let (mut entries, mut bytes) = (Vec::new(), 0_usize);
        for item in self.engine().scan(Family::Log, &range.start.to_be_bytes()) {
            let (key, value) = item?;
            let index = self.index(&key)?;
            let expected = range.start + entries.len() as u64;
            bytes = bytes.saturating_add(value.len());
            if index >= range.end || index != expected || (bytes > bytes_max && !entries.is_empty()) {
                break;
            }
            entries.push((index, value.into_vec()));
        }
        Ok(entries)
    }

    fn index(&self, key: &[u8]) -> Result<u64, Error> {
        key.try_into().map(u64::from_be_bytes).map_err(|_| Error::Damaged {
            place: self.inner.dir.clone(),
            reason: format!("a log index has {} bytes", key.len()),
        })
    }
}
