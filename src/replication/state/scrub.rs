//! Comparison of rows that were read from disk with the state in memory.

use std::cmp::Ordering;

use crate::history::without_note;
use crate::rows::key_of_object;
use crate::{Error, Row, State, Table, digest};

/// Most differences that one comparison returns.
const DIFFERENCES_MAX: usize = 256;

/// Consecutive rows of one table, as they are on disk.
#[derive(Debug, Clone, Copy)]
pub struct StoredRows<'a> {
    /// Their table.
    pub table: Table,
    /// They are the first ones after this key; empty for the beginning of the table.
    pub after: &'a [u8],
    /// Keys and values, in order.
    pub rows: &'a [(Vec<u8>, Vec<u8>)],
    /// Whether the table ends with them.
    pub is_last: bool,
}

/// A row that is missing, superfluous or changed on disk. Two are equal only if both versions of the row are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    table: Table,
    key: Vec<u8>,
    /// Hashes of the values.
    on_disk: Option<u64>,
    in_memory: Option<u64>,
    /// The object in memory has changed since it was stored.
    is_memory_corrupted: bool,
}

impl std::fmt::Display for Difference {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.table {
            Table::Objects => {
                let key = String::from_utf8_lossy(&self.key);
                let parts: Vec<&str> = key.split('\0').filter(|part| !part.is_empty()).collect();
                write!(out, "the row of {}", parts.join("/").escape_debug())?;
            }
            Table::History => out.write_str("a row of the history")?,
            Table::Requests => out.write_str("the row of a recent request")?,
            Table::Machine => out.write_str("the row of the revision")?,
        }
        out.write_str(match (self.on_disk, self.in_memory) {
            _ if self.is_memory_corrupted => " is corrupted in memory, not on disk: a restart loads it again",
            (None, _) => " is missing on disk",
            (_, None) => " is on disk, but not in memory",
            _ => " differs between disk and memory",
        })
    }
}

impl State {
    /// The first differences between these rows and the same range of this state.
    ///
    /// # Errors
    /// [`Error::Damaged`] when a row of this state cannot be encoded.
    pub fn differences(&self, stored: StoredRows<'_>) -> Result<Vec<Difference>, Error> {
        let StoredRows { table, after, rows, is_last } = stored;
        // Before the first command, only a snapshot has this row.
        if table == Table::Machine && self.tenure().is_none() {
            return Ok(Vec::new());
        }
        let (mut on_disk, mut in_memory) = (rows.iter().peekable(), self.rows_after(table, after));
        let (mut expected, mut found) = (in_memory.next().transpose()?, Vec::new());
        while found.len() < DIFFERENCES_MAX {
            let order = match (on_disk.peek(), &expected) {
                (Some((key, _)), Some(row)) => key.cmp(&row.key),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) if is_last => Ordering::Greater,
                (None, _) => break,
            };
            let stored = on_disk.next_if(|_| order.is_le());
            let own = match order {
                Ordering::Less => None,
                _ => std::mem::replace(&mut expected, in_memory.next().transpose()?),
            };
            if !stored.zip(own.as_ref()).is_some_and(|((_, value), own)| is_same(value, own)) {
                let on_disk = stored.map(|(_, value)| digest::hash(value));
                let in_memory = own.as_ref().map(|row| digest::hash(&row.value));
                let key = own.map(|row| row.key).or_else(|| stored.map(|(key, _)| key.clone())).unwrap_or_default();
                let object = key_of_object(&key).filter(|_| table == Table::Objects).and_then(|key| self.get(&key));
                let is_memory_corrupted = object.is_some_and(|stored| !digest::is_intact(&stored.object));
                found.push(Difference { table, key, on_disk, in_memory, is_memory_corrupted });
            }
        }
        Ok(found)
    }
}

/// On disk, a row of the history keeps the note of a journal entry that was dropped.
fn is_same(on_disk: &[u8], own: &Row) -> bool {
    on_disk == own.value || own.table == Table::History && without_note(on_disk).is_some_and(|bare| bare == own.value)
}
