//! Rows of the state: read at the start, and replaced as a whole when a snapshot is installed.

use std::sync::atomic::Ordering;

use crate::batch::{Durability, Table};
use crate::engine::{APPLIED_KEY, Change, Family, GENERATION_KEY};
use crate::error::Error;
use crate::storage::{Storage, row_key};

/// Bytes of rows in one write while the state is replaced: bounds memory, far above the size of any row.
const CHUNK_BYTES: usize = 4 << 20;

/// One row: table, key, value.
pub type Row = (Table, Vec<u8>, Vec<u8>);

impl Storage {
    /// The value of the last [`Batch::applied`](crate::Batch::applied): up to which entry the log is applied to the
    /// rows.
    ///
    /// # Errors
    /// [`Error::Damaged`] or [`Error::Disk`] when it cannot be read.
    pub fn applied(&self) -> Result<Option<Vec<u8>>, Error> {
        self.engine().get(Family::Meta, APPLIED_KEY)
    }

    /// All rows, table by table.
    pub fn rows(&self) -> impl Iterator<Item = Result<Row, Error>> + '_ {
        let generation = self.inner.generation.load(Ordering::SeqCst);
        Table::ALL.into_iter().flat_map(move |table| self.rows_of(table, generation))
    }

    fn rows_of(&self, table: Table, generation: u32) -> impl Iterator<Item = Result<Row, Error>> + '_ {
        let prefix = generation.to_be_bytes();
        let items = self.engine().scan(Family::Rows(table), &prefix);
        items
            .take_while(move |item| item.as_ref().map_or(true, |(key, _)| key.starts_with(&prefix)))
            .map(move |item| item.map(|(key, value)| (table, key[prefix.len()..].to_vec(), value.into_vec())))
    }

    /// Replaces all rows and `applied`. A crash in the middle leaves the old ones: the new rows are written under the
    /// next generation, and count from the synced write that switches to it.
    ///
    /// No other rows may be written meanwhile.
    ///
    /// # Errors
    /// An error that `rows` yields; [`Error::Disk`] or [`Error::Damaged`] when writing fails. The old rows stay then.
    pub fn install<E: From<Error>>(&self, rows: impl Iterator<Item = Result<Row, E>>, applied: &[u8]) -> Result<(), E> {
        let old = self.inner.generation.load(Ordering::SeqCst);
        let new = old.wrapping_add(1);
        self.clear_generation(new)?;
        let (mut changes, mut bytes) = (Vec::new(), 0);
        for row in rows {
            let (table, key, value) = row?;
            let change = Change::put(row_key(new, &key), value);
            bytes += change.size();
            changes.push((Family::Rows(table), change));
            if bytes >= CHUNK_BYTES {
                self.engine().write(&changes, Durability::Ordered)?;
                (changes, bytes) = (Vec::new(), 0);
            }
        }
        changes.push((Family::Meta, Change::put(APPLIED_KEY, applied)));
        changes.push((Family::Meta, Change::put(GENERATION_KEY, new.to_be_bytes().to_vec())));
        self.engine().write(&changes, Durability::Synced)?;
        self.inner.generation.store(new, Ordering::SeqCst);
        self.clear_generation(old)?;
        Ok(())
    }

    /// Reads the present generation and removes the rows of an interrupted installation.
    pub(crate) fn load_generation(&self) -> Result<(), Error> {
        let generation = match self.engine().get(Family::Meta, GENERATION_KEY)? {
            None => 0,
            Some(bytes) => bytes.as_slice().try_into().map(u32::from_be_bytes).map_err(|_| Error::Damaged {
                place: self.inner.dir.clone(),
                reason: "the generation of the rows is not a number".into(),
            })?,
        };
        self.inner.generation.store(generation, Ordering::SeqCst);
        self.clear_generation(generation.wrapping_add(1))?;
        self.clear_generation(generation.wrapping_sub(1))
    }

    fn clear_generation(&self, generation: u32) -> Result<(), Error> {
        let from = generation.to_be_bytes().to_vec();
        let to = generation.checked_add(1).map_or_else(|| vec![0xff; 64], |next| next.to_be_bytes().to_vec());
        let mut changes = Vec::new();
        for table in Table::ALL {
            // A range tombstone costs every later read a little, so none is written where there are no rows.
            if self.rows_of(table, generation).next().transpose()?.is_some() {
                changes.push((Family::Rows(table), Change::DeleteRange(from.clone(), to.clone())));
            }
        }
        if changes.is_empty() { Ok(()) } else { self.engine().write(&changes, Durability::Ordered) }
    }
}
