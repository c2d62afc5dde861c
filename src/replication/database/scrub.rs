//! Checks of an open storage: of its files, and of its column families in small steps.
//! The engine verifies the checksums of what it reads.

use std::sync::atomic::Ordering;

use crate::engine::Family;
use crate::error::Error;
use crate::storage::{Storage, row_key};

/// RocksDB also reads the blocks before and after a page. With one large row in each, that would triple the reads.
const PAGE_ITEMS_MIN: usize = 4;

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
    /// Checks that the next start would find the files of this storage. Cheap enough for every second.
    ///
    /// # Errors
    /// [`Error::Damaged`] names a file that was deleted, truncated or replaced; [`Error::Disk`] if the check has failed.
    pub fn check_files(&self) -> Result<(), Error> {
        self.engine().check_files()
    }

    /// Makes the following pages come from the disk, not from the page cache.
    pub fn drop_cache(&self) {
        self.engine().drop_cache();
    }

    /// Reads about `bytes_max` bytes, or a few large rows, after the key `after`, or from the beginning if that is
    /// empty. `None` if a snapshot has replaced the rows meanwhile.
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
            if page.bytes >= bytes_max && page.items.len() >= PAGE_ITEMS_MIN {
                page.is_last = false;
                break;
            }
        }
        Ok((generation() == before).then_some(page))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Batch, Durability, Table};

    #[test]
    fn page_of_large_rows_has_several_and_the_next_page_has_the_rest() {
        let folder = tempfile::tempdir().unwrap();
        let (storage, mut batch) = (Storage::open(folder.path()).unwrap(), Batch::new());
        for key in 1..=6 {
            batch.put(Table::Objects, vec![key], vec![0; 1_000]);
        }
        storage.write(&batch, Durability::Synced).unwrap();
        let read = |after: &[u8]| storage.read_page(Family::Rows(Table::Objects), after, 100).unwrap().unwrap();
        let pages = [read(&[]), read(&[4])].map(|page| (page.items.len(), page.is_last));
        assert_eq!(pages, [(4, false), (2, true)]);
    }
}
