//! Reads a column family in small steps, for the scrub. The engine verifies the checksums of what it reads.

use std::sync::atomic::Ordering;

use crate::engine::Family;
use crate::error::Error;
use crate::storage::{Storage, row_key};

/// Consecutive keys of a column family, with their values.
#[derive(Debug, Default)]
pub struct Page {
    /// Rows are without the prefix of their generation.
    pub items: Vec<(Vec<u8>, Vec<u8>)>,
    /// Bytes of the keys and values.
    pub bytes: usize,
    /// Whether nothing follows.
    pub is_last: bool,
}

impl Storage {
    /// Reads about `bytes_max` bytes after the key `after`, or from the beginning if that is empty. `None` if a
    /// snapshot has replaced the rows meanwhile.
    ///
    /// # Errors
    /// [`Error::Damaged`] or [`Error::Disk`].
    pub fn read_page(&self, family: Family, after: &[u8], bytes_max: usize) -> Result<Option<Page>, Error> {
        let generation = || self.inner.generation.load(Ordering::SeqCst);
        let before = generation();
        let prefix = if matches!(family, Family::Rows(_)) { row_key(before, &[]) } else { Vec::new() };
        let mut page = Page { is_last: true, ..Page::default() };
        for item in self.engine().scan(family, &[&prefix, after, &[0]].concat()) {
            let (key, value) = item?;
            let Some(key) = key.strip_prefix(&prefix[..]) else { break };
            page.bytes += key.len() + value.len();
            page.items.push((key.to_vec(), value.into_vec()));
            if page.bytes >= bytes_max {
                page.is_last = false;
                break;
            }
        }
        Ok((generation() == before).then_some(page))
    }
}
