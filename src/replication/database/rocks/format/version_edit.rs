//! The version edits that are the records of a MANIFEST, and the files that they require.

use std::collections::BTreeMap;

use super::cursor::Cursor;

const COMPARATOR: u64 = 1;
const LOG_NUMBER: u64 = 2;
const NEXT_FILE_NUMBER: u64 = 3;
const LAST_SEQUENCE: u64 = 4;
const COMPACT_CURSOR: u64 = 5;
const DELETED_FILE: u64 = 6;
const PREVIOUS_LOG_NUMBER: u64 = 9;
const MIN_LOG_NUMBER_TO_KEEP: u64 = 10;
const NEW_FILE: u64 = 103;
const COLUMN_FAMILY: u64 = 200;
const COLUMN_FAMILY_ADD: u64 = 201;
const MAX_COLUMN_FAMILY: u64 = 203;
const IN_ATOMIC_GROUP: u64 = 300;
/// Set in the tags of fields that consist of one byte string, and that a reader may skip.
const SKIPPABLE: u64 = 1 << 13;
const WAL_ADDITION: u64 = SKIPPABLE + 7;
/// Ends the nested fields of a new file or of a WAL addition.
const TERMINATE: u64 = 1;
/// A nested field of a WAL addition.
const SYNCED_SIZE: u64 = 2;

/// What the edits of a MANIFEST add up to.
#[derive(Debug, Default)]
pub struct Catalog {
    /// Ids of the column families, by name.
    pub families: BTreeMap<Vec<u8>, u64>,
    /// Sizes of the live table files, by number.
    pub tables: BTreeMap<u64, u64>,
    /// Files of the write-ahead log with a lower number are not replayed.
    pub min_wal: u64,
    /// Synced lengths of closed files of the write-ahead log, by number. Includes obsolete files.
    pub closed_wals: BTreeMap<u64, u64>,
    /// Effects of an atomic group whose last edit has not been added yet.
    pending: Vec<Effect>,
}

#[derive(Debug)]
enum Effect {
    Family { name: Vec<u8>, id: u64 },
    AddTable { number: u64, bytes: u64 },
    DeleteTable(u64),
    MinWal(u64),
    ClosedWal { number: u64, bytes: u64 },
}

impl Catalog {
    /// Adds the next edit. `None` if it cannot be decoded.
    pub fn add(&mut self, edit: &[u8]) -> Option<()> {
        let edits_left_in_group = decode(Cursor(edit), &mut self.pending)?;
        if edits_left_in_group == 0 {
            std::mem::take(&mut self.pending).into_iter().for_each(|effect| self.apply(effect));
        }
        Some(())
    }

    fn apply(&mut self, effect: Effect) {
        match effect {
            Effect::Family { name, id } => _ = self.families.insert(name, id),
            Effect::AddTable { number, bytes } => _ = self.tables.insert(number, bytes),
            Effect::DeleteTable(number) => _ = self.tables.remove(&number),
            Effect::MinWal(number) => self.min_wal = self.min_wal.max(number),
            Effect::ClosedWal { number, bytes } => _ = self.closed_wals.insert(number, bytes),
        }
    }
}

/// Appends the effects of an edit, and returns how many edits of its atomic group follow.
fn decode(mut edit: Cursor<'_>, effects: &mut Vec<Effect>) -> Option<u64> {
    let (mut family, mut edits_left) = (0, 0);
    while !edit.0.is_empty() {
        match edit.varint()? {
            LOG_NUMBER | NEXT_FILE_NUMBER | LAST_SEQUENCE | PREVIOUS_LOG_NUMBER | MAX_COLUMN_FAMILY => {
                edit.varint()?;
            }
            COMPACT_CURSOR => {
                let (_level, _key) = (edit.varint()?, edit.string()?);
            }
            DELETED_FILE => {
                let (_level, number) = (edit.varint()?, edit.varint()?);
                effects.push(Effect::DeleteTable(number));
            }
            NEW_FILE => effects.push(new_table(&mut edit)?),
            MIN_LOG_NUMBER_TO_KEEP => effects.push(Effect::MinWal(edit.varint()?)),
            COLUMN_FAMILY => family = edit.varint()?,
            COLUMN_FAMILY_ADD => effects.push(Effect::Family { name: edit.string()?.to_vec(), id: family }),
            IN_ATOMIC_GROUP => edits_left = edit.varint()?,
            WAL_ADDITION => {
                let mut addition = Cursor(edit.string()?);
                let number = addition.varint()?;
                if addition.varint()? == SYNCED_SIZE {
                    effects.push(Effect::ClosedWal { number, bytes: addition.varint()? });
                }
            }
            tag if tag == COMPARATOR || tag & SKIPPABLE != 0 => _ = edit.string()?,
            _ => return None,
        }
    }
    Some(edits_left)
}

fn new_table(edit: &mut Cursor<'_>) -> Option<Effect> {
    let (_level, number, bytes) = (edit.varint()?, edit.varint()?, edit.varint()?);
    let (_keys, _sequences) = ([edit.string()?, edit.string()?], [edit.varint()?, edit.varint()?]);
    while edit.varint()? != TERMINATE {
        edit.string()?;
    }
    Some(Effect::AddTable { number, bytes })
}
