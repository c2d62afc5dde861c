//! The journal on disk and in snapshots.
//!
//! While the history has an entry's event, the entry is only a [`Note`] in the event's row, so that a write costs no
//! further row. It gets a row of its own if it is still there when its event is compacted. Entries of Secrets get one
//! at once, since their content may have to go before their event.
//!
//! A note outlives a dropped entry. Loading skips it again: by the limits of one object, which depend only on that
//! object's later entries, or by the stored revision up to which the journal was trimmed.
//!
//! Most entries of a flood are dropped before they get a row. The rows share the history's table: a new column family
//! would keep releases before 0.3.0 from opening the database.

use std::ops::Bound;
use std::sync::Arc;

use serde::Serialize;

use super::{Entry, Journal, Note};
use crate::event::Event;
use crate::rows::{Row, Table, numbers_after};
use crate::{Error, Revision, command, level};

/// The key of the row with [`Journal::trimmed`], and the first byte of an entry's key. The rows share the table of the
/// history, whose keys are revisions of eight bytes: a table of their own would keep older releases from opening the
/// database before the level is raised.
const PREFIX: u8 = 0xff;
const WHAT: &str = "a journal row";

/// Whether a row of the history's table belongs to the journal.
pub(crate) fn is_row(key: &[u8]) -> bool {
    matches!(key.len(), 1 | 9) && key[0] == PREFIX
}

pub(super) fn key(revision: Revision) -> Vec<u8> {
    [&[PREFIX][..], &revision.0.to_be_bytes()].concat()
}

pub(super) fn of_entry(entry: &Entry) -> Result<Row, Error> {
    row(key(entry.revision), entry)
}

fn row(key: Vec<u8>, value: &impl Serialize) -> Result<Row, Error> {
    Ok(Row {
        table: Table::History,
        key,
        value: command::encode(command::format_of_level(level::JOURNAL), WHAT, value)?,
    })
}

impl Journal {
    pub(super) fn has_row(&self, entry: &Entry) -> bool {
        entry.revision <= self.compacted || entry.is_sealed()
    }

    /// The note for the history's row of a revision.
    pub(crate) fn note(&self, revision: Revision) -> Option<Note> {
        self.entries.get(&revision)?.note()
    }

    /// The rows of the entries whose notes go when the history is compacted up to `until`.
    pub(crate) fn rows_due(&self, until: Revision) -> impl Iterator<Item = Result<Row, Error>> + '_ {
        let later = self.entries.range((Bound::Excluded(self.compacted), Bound::Unbounded)).map(|(_, entry)| entry);
        let due = later.take_while(move |entry| entry.revision <= until).filter(|entry| !entry.is_sealed());
        due.map(|entry| of_entry(entry))
    }

    /// Follows a compaction of the history.
    pub(crate) fn compact(&mut self, until: Revision) {
        self.compacted = self.compacted.max(until);
    }

    /// The row that says how far the journal was trimmed, if that is beyond `known`.
    pub(crate) fn trimmed_row(&self, known: Revision) -> Option<Result<Row, Error>> {
        (self.trimmed > known).then(|| row(vec![PREFIX], &self.trimmed))
    }

    /// The rows after a key of the history's table, in order.
    pub(crate) fn rows(&self, after: &[u8]) -> impl Iterator<Item = Result<Row, Error>> + use<'_> {
        let (trimmed, revision) = match after {
            [PREFIX, revision @ ..] if is_row(after) => (None, revision),
            _ => (self.trimmed_row(Revision::default()), &[][..]),
        };
        let entries = self.entries.range(Revision(numbers_after(revision).start)..).map(|(_, entry)| entry);
        trimmed.into_iter().chain(entries.filter(|entry| self.has_row(entry)).map(|entry| of_entry(entry)))
    }

    /// Rebuilds the journal from its rows, and from the notes of the history, the oldest first.
    pub(crate) fn load(
        rows: Vec<Row>,
        notes: impl Iterator<Item = (Arc<Event>, Note)>,
        compacted: Revision,
    ) -> Result<Self, Error> {
        let mut journal = Self { compacted, ..Self::default() };
        for row in rows {
            if row.key == [PREFIX] {
                journal.trimmed = command::decode(WHAT, &row.value)?;
            } else {
                journal.insert(command::decode(WHAT, &row.value)?, &mut Vec::new());
            }
        }
        let trimmed = journal.trimmed;
        for (event, note) in notes.filter(|(event, _)| event.revision() > trimmed) {
            journal.insert(Entry::new(&event, note), &mut Vec::new());
        }
        Ok(journal)
    }
}
